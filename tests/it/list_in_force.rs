//! A router without a coordinator keeps the servers in force until their list is edited, or until `POST /reload`.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    eventually, files,
    process::{Process, Program},
    scrape, settle,
};

use crate::operator::hearth;

const TIMEOUT: Duration = Duration::from_secs(60);

fn config(router: &Process) -> Value {
    serde_json::from_str(&scrape::get(router.admin(), "/config").1).expect("JSON")
}

/// Waits until the router has loaded the file with this `edition`, and has `server` in force.
#[track_caller]
fn expect(router: &Process, edition: u64, server: &Process) {
    eventually(TIMEOUT, "the pool has this edition and this server", || {
        let pool = config(router)["config"]["pools"]["main"].clone();
        let is_it = pool["server_timeout"] == 30_000 + edition && pool["servers"] == json!([entry(server)]);
        is_it.then_some(()).ok_or(pool.to_string())
    });
    settle(router);
    let topology = scrape::get(router.admin(), "/topology").1;
    assert!(topology.contains(&server.addr().to_string()), "{topology}");
}

fn entry(server: &Process) -> String {
    format!("a={}", server.addr())
}

#[test]
#[ignore = "restarts a router several times"]
fn only_an_edit_of_the_list_and_post_reload_undo_a_replacement() {
    let [written, replacement, edited] = [(); 3].map(|()| Process::start(Program::CacheNode, &["-t", "1"]));
    let directory = TempDir::new().expect("a folder");
    let (path, state) = (
        directory.path().join("router.json"),
        directory.path().join("state"),
    );
    let write = |edition: u64, server: &Process| {
        let pool =
            json!({"servers": [entry(server)], "hash": "rendezvous", "server_timeout": 30_000 + edition});
        files::replace(
            &path,
            json!({"pools": {"main": pool}, "route": "PoolRoute|main"}).to_string(),
        );
    };
    let [file, state] = [&path, &state].map(|path| path.to_str().expect("a plain path"));
    let start = || Process::start(Program::Router, &["-c", file, "--state", state]);
    let stop = |mut router: Process| {
        router.signal(Signal::TERM);
        assert!(router.wait(TIMEOUT).success());
    };
    let replace = |router: &Process| {
        let (code, text) = hearth(router, &format!("replace {} --yes", entry(&replacement)));
        assert_eq!(code, 0, "{text}");
    };
    write(0, &written);
    let router = start();
    settle(&router);
    replace(&router);

    write(1, &written);
    router.signal(Signal::HUP);
    expect(&router, 1, &replacement);

    stop(router);
    write(2, &written);
    let router = start();
    expect(&router, 2, &replacement);

    // The router starts from its last good configuration, whose list is not that of the file.
    stop(router);
    files::replace(&path, "{");
    let router = start();
    expect(&router, 2, &replacement);
    write(3, &written);
    expect(&router, 3, &replacement);

    assert_eq!(scrape::post(router.admin(), "/reload", "").0, 200);
    expect(&router, 3, &written);

    replace(&router);
    write(4, &edited);
    expect(&router, 4, &edited);
}
