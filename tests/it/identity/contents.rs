//! Routers judge a server's items by what their cluster has accepted.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use rustix::process::Signal;
use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
    scrape,
};

use super::{KEYS, TIMEOUT, read, status_says, stores, until};
use crate::operator::hearth;

fn node(address: Option<SocketAddr>, items: &Path) -> Process {
    let port = address.map_or(0, |address| address.port()).to_string();
    let args = [
        "-l",
        "127.0.0.1",
        "-p",
        &port,
        "-m",
        "64",
        "-t",
        "1",
        "--persist",
        items.to_str().expect("the path is text"),
    ];
    eventually(TIMEOUT, "the port is free", || {
        Process::try_start(Program::CacheNode, &args)
    })
}

fn stop(mut process: Process) {
    process.signal(Signal::TERM);
    process.wait(TIMEOUT);
}

fn router(server: SocketAddr, coordinator: &str) -> Process {
    let args = ["--sharded", &format!("a={server}"), "--coordinator", coordinator];
    Process::start(Program::Router, &args)
}

#[test]
#[ignore = "slow"]
fn unknown_items_at_a_server_s_address_are_left_alone_until_the_operator_confirms() {
    let [ours, theirs] = [(); 2].map(|()| TempDir::new().unwrap());
    let stranger = node(None, theirs.path());
    stores(&stranger, "theirs");
    stop(stranger);
    let own = node(None, ours.path());
    let address = own.addr();
    let first = router(address, "own");
    let second = router(address, &format!("http://{}", first.admin()));
    stores(&first, "ours");
    stop(own);

    let stranger = node(Some(address), theirs.path());
    status_says(&second, 1, "hearth confirm");
    assert_eq!([read(&first, "ours"), read(&second, "ours")], [(0, 0); 2]);
    let _ = Client::connect(first.addr()).ask("delete k1");
    // Each new pod has an empty state directory, and asks the server before it has read the record.
    let new = router(address, &format!("http://{}", first.admin()));
    status_says(&new, 1, "hearth confirm");
    assert_eq!(read(&new, "ours"), (0, 0));
    assert_eq!(read(&stranger, "theirs"), (KEYS, 0));

    let (code, text) = hearth(&second, "confirm --yes");
    assert!(
        code == 0 && text.contains("All items on a will be deleted"),
        "{text}"
    );
    until("the server is emptied", || read(&stranger, "theirs").0 == 0);
    stores(&first, "new");
    status_says(&first, 0, "");
}

#[test]
#[ignore = "needs etcd"]
fn a_new_router_notices_a_snapshot_that_is_older_than_what_another_one_has_seen() {
    let Ok(etcd) = tests::etcd::Etcd::start() else {
        return crate::skipped("a snapshot", "etcd is not installed");
    };
    let [items, snapshot] = [(); 2].map(|()| TempDir::new().unwrap());
    let server = node(None, items.path());
    let address = server.addr();
    stores(&server, "old");
    stop(server);
    for file in fs::read_dir(items.path()).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), snapshot.path().join(file.file_name())).unwrap();
    }
    let server = node(Some(address), items.path());
    let first = router(address, &etcd.url());
    stores(&first, "new");
    // A router records the contents after its first changes to the cluster, and serves meanwhile.
    until("the record has the server's contents", || {
        etcd.values()
            .iter()
            .any(|record| record.contains(r#""contents":"#))
    });
    stop(first);
    stop(server);

    let _server = node(Some(address), snapshot.path());
    let second = router(address, &etcd.url());
    until("the router serves", || {
        scrape::get(second.admin(), "/readyz").0 == 200
    });
    assert_eq!(read(&second, "new"), (0, 0));
    stores(&second, "later");
}

#[test]
fn the_cluster_s_saved_items_at_a_new_address_need_no_confirmation() {
    let items = TempDir::new().expect("a folder");
    let before = node(None, items.path());
    let router = router(before.addr(), "own");
    stores(&router, "old");
    stop(before);
    let after = node(None, items.path());
    let list = format!(r#"{{"servers": ["b={}"]}}"#, after.addr());
    scrape::post(router.admin(), "/topology", &list);
    stores(&router, "new");
    assert_eq!(read(&router, "new"), (KEYS, 0));
}

#[test]
fn another_spelling_of_an_address_keeps_the_items_and_needs_no_confirmation() {
    let items = TempDir::new().expect("a folder");
    let server = node(None, items.path());
    let router = router(server.addr(), "own");
    stores(&router, "kept");
    for force in [false, true] {
        let servers = [format!("a=localhost:{}", server.addr().port())];
        let list = serde_json::json!({"servers": servers, "force": force}).to_string();
        assert_eq!(scrape::post(router.admin(), "/topology", &list).0, 200);
        status_says(&router, 0, "");
        assert_eq!(read(&router, "kept"), (KEYS, 0));
    }
}

#[test]
#[ignore = "slow"]
fn a_new_cluster_of_two_servers_leaves_the_items_of_another_application() {
    let servers = [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let list = format!("a={},b={}", servers[0].addr(), servers[1].addr());
    // A first router shows which keys belong to `a`. Of those at `b`, a little less than half are such keys.
    let (mut at_a, mut at_b) = (
        Client::connect(servers[0].addr()),
        Client::connect(servers[1].addr()),
    );
    let placing = Process::start(Program::Router, &["--sharded", &list]);
    stores(&placing, "theirs");
    drop(placing);
    let keys = (0..KEYS).map(|key| format!("k{key}"));
    let (of_a, of_b): (Vec<_>, Vec<_>) = keys.partition(|key| at_a.get(key).is_some());
    let misplaced = &of_a[..of_a.len().min(of_b.len() - 1)];
    assert!(misplaced.len() * 3 > of_b.len() * 2);
    for key in misplaced {
        at_b.set(key, "theirs");
    }
    let args = ["--sharded", &list, "--coordinator", "own"];
    let router = Process::start(Program::Router, &args);
    // `b` must be clean before it gets the keys of `a`.
    let only_b = serde_json::json!({"servers": [format!("b={}", servers[1].addr())]}).to_string();
    until("the change is accepted", || {
        scrape::post(router.admin(), "/topology", &only_b).0 < 300
    });
    status_says(&router, 1, "items of b");
    assert!(misplaced.iter().all(|key| at_b.get(key).is_some()));
}
