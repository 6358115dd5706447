//! Reboots, and memory that is short or unequal.

use std::fs;
use std::path::Path;
use std::process::Command;

use tests::client::Client;
use tests::process::{Process, Program};
use tests::{eventually, ports};

use super::site::{PATIENCE, Site, run, start, stop, store, words};

#[test]
#[ignore = "needs namespaces"]
fn a_server_names_a_full_file_system_and_grows_again_when_it_has_room() {
    let site = Site::new(&[]);
    let (tmpfs, port) = (site.path("tmpfs"), ports::unused().to_string());
    fs::create_dir(&tmpfs).expect("a directory");
    let with_tmpfs = || {
        let mut command = Command::new("unshare");
        command.args([
            "-rm",
            "sh",
            "-c",
            r#"mount -t tmpfs -o size=24m,mode=700 tmpfs "$0" && exec "$@""#,
            &tmpfs,
        ]);
        command
    };
    if !with_tmpfs()
        .arg("true")
        .status()
        .is_ok_and(|status| status.success())
    {
        return crate::skipped("a full tmpfs", "no mount namespace");
    }
    let log = fs::File::create(site.path("log")).expect("a file");
    let mut command = with_tmpfs();
    command.arg(Program::CacheNode.locate().expect("built"));
    command.args(words(&format!(
        "-l 127.0.0.1 -p {port} -v -t 1 -m 16 --persist {tmpfs}/items"
    )));
    let server = Killed(command.stderr(log).spawn().expect("it starts"));
    let address = format!("127.0.0.1:{port}");
    let logs = |words: &str| {
        eventually(PATIENCE, words, || {
            let log = fs::read_to_string(site.path("log")).expect("the log");
            log.contains(words).then_some(()).ok_or(log)
        });
    };
    eventually(PATIENCE, "the server listens", || {
        std::net::TcpStream::connect(&address).map_err(|error| error.to_string())
    });
    let router = Process::start(Program::Router, &["--sharded", &format!("a={address}")]);
    let status = || run(&words(&format!("status --router {}", router.admin())));
    let mut client = Client::connect(address.parse().expect("an address"));
    let mut kept_of_4_mb = || {
        let keys = Vec::from_iter((0..400).map(|key| format!("page:{key}")));
        for key in &keys {
            client.try_set(key, 0, &[b'p'; 10_000]).expect("a reply");
        }
        keys.iter().filter(|key| client.get(key).is_some()).count()
    };

    let other = format!("/proc/{}/root{tmpfs}/other", server.0.id());
    fs::write(&other, vec![0; 24 << 20]).expect_err("the file system is full");
    assert!(kept_of_4_mb() < 100);
    logs("no space is left");
    let (code, said) = status();
    assert!(code == 1 && said.contains("no space is left"), "{said}");

    fs::remove_file(other).expect("removed");
    logs("can grow to its memory limit again");
    assert_eq!(kept_of_4_mb(), 400);
    let (code, said) = status();
    assert_eq!(code, 0, "{said}");
}

/// A process that ends with its test.
struct Killed(std::process::Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _has_ended = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn persist_off_frees_the_items_of_an_earlier_start() {
    let site = Site::new(&[]);
    let line = format!(
        "serve -m 16 --advertise {} -p {} --server-args=-p{} --state {}",
        site.admin(1),
        ports::unused(),
        site.server(1).port(),
        site.path("state")
    );
    let member = start(&words(&line));
    let log = member.stderr();
    let items = (log.split(['=', ' ', '\n'])).find(|word| word.starts_with("/dev/shm/hearth-serve-"));
    let items = Path::new(items.expect("the log names the items"));
    site.status_says(1, 0, &["All is well."]);
    store(&mut Client::behind_router(member.addr()), "1");
    stop(member);
    assert!(items.exists());
    let _member = start(&words(&format!("{line} --persist off")));
    assert!(fs::remove_dir_all(items).is_err(), "{items:?} was left");
}
