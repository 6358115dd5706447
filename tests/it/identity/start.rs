//! A router that starts serves its first requests.

use std::{net::TcpStream, process::Command, thread};

use tempfile::TempDir;
use tests::{
    client::Client,
    fleet::Agreement,
    ports,
    process::{Process, Program},
};

use super::{TIMEOUT, records::fleet, stores};

#[test]
fn the_first_requests_wait_for_the_start() {
    let fleet = fleet(Agreement::First, 1, &[], &[0]);
    stores(fleet.router(0).unwrap(), "1");
    let coordinator = format!("http://{}", fleet.router(0).unwrap().admin());
    let list = fleet.listed(&[0]).join(",");
    for more in [&[][..], &["--coordinator", &coordinator]].repeat(5) {
        let port = ports::unused();
        let client = thread::spawn(move || {
            let deadline = tests::clock::now() + TIMEOUT;
            while TcpStream::connect(("127.0.0.1", port)).is_err() {
                assert!(tests::clock::now() < deadline);
                thread::yield_now();
            }
            let mut client = Client::connect(([127, 0, 0, 1], port).into());
            let route = client.get("__mcrouter__.route(get,k)");
            (route, client.try_set("k", 0, b"v").unwrap())
        });
        let args = ["-l", "127.0.0.1", "-p", &port.to_string(), "--sharded", &list];
        let _router = Process::try_start(Program::Router, &[&args, more].concat()).unwrap();
        assert_eq!(
            client.join().unwrap(),
            (Some(b"n0".to_vec()), "STORED".to_owned()),
            "{more:?}"
        );
    }
}

#[test]
#[ignore = "needs namespaces"]
fn a_router_starts_on_a_disk_that_takes_no_writes_and_says_so() {
    const SCRIPT: &str = r#"
        mount -t tmpfs -o size=256k tmpfs "$1"
        eval "$4"
        exec "$2" -l 127.0.0.1 -p "$5" --admin "127.0.0.1:$6" --sharded "$3" --state "$1/state""#;
    if !Command::new("unshare")
        .args(["-rm", "true"])
        .status()
        .is_ok_and(|status| status.success())
    {
        return crate::skipped("a full disk", "unshare cannot make a namespace");
    }
    let node = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
    for spoil in [
        r#"cat /dev/zero > "$1/log" || true"#,
        r#"mount -o remount,ro,bind "$1""#,
    ] {
        let directory = TempDir::new().unwrap();
        let port = ports::unused();
        let admin = ports::unused();
        let mut router = Command::new("unshare")
            .args(["-rm", "sh", "-euc", SCRIPT, "sh"])
            .args([directory.path(), &Program::Router.locate().unwrap()])
            .args([
                &node.addr().to_string(),
                spoil,
                &port.to_string(),
                &admin.to_string(),
            ])
            .spawn()
            .unwrap();
        let served = std::panic::catch_unwind(|| {
            super::until("the router listens", || {
                TcpStream::connect(("127.0.0.1", admin)).is_ok()
            });
            let mut client = Client::connect(([127, 0, 0, 1], port).into());
            client.set("k", "v");
            assert_eq!(client.get("k").as_deref(), Some(&b"v"[..]));
            super::until("the router reports its disk", || {
                let (_, pending) = tests::scrape::get(([127, 0, 0, 1], admin).into(), "/invalidations");
                pending.contains(r#""write_error": ""#)
            });
        });
        router.kill().unwrap();
        router.wait().unwrap();
        assert!(served.is_ok(), "{spoil}");
    }
}
