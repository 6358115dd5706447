//! Tests several regions, and other routers that have routers as servers.

mod circles;
mod deletes;
mod failover;

use std::{net::SocketAddr, process::Command, time::Duration};

use serde_json::{Value, json};
use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The configuration with these words on the manual's page.
fn manuals_block(words: &str) -> Value {
    let script = crate::manual::root().join("tests/recipes/manual.py");
    let block = Command::new(script)
        .args(["operate/regions.md", words])
        .output()
        .expect("it runs");
    serde_json::from_slice(&block.stdout).expect("JSON")
}

/// The manual's file for two regions, with other addresses.
pub(crate) fn manuals_file(here: &[SocketAddr], there: &[SocketAddr]) -> Value {
    let mut file = manuals_block("/other/region/");
    let here = here
        .iter()
        .zip(["a", "b"])
        .map(|(server, zone)| format!("{server}@{zone}"));
    file["pools"]["here"]["servers"] = here.collect();
    file["pools"]["there"]["servers"] = json!(there);
    file
}

fn manuals_file_for_purges() -> Value {
    manuals_block("/east/wan/")
}

fn node() -> Process {
    Process::start(Program::CacheNode, &["-t", "1"])
}

/// Starts a router at an address that others know already. A busy test machine must not cause timeouts.
fn router_at(address: SocketAddr, file: &Value, args: &[&str]) -> Process {
    let (port, file) = (address.port().to_string(), file.to_string());
    let admin = tests::ports::unused_address().to_string();
    let usual = [
        "-l",
        "127.0.0.1",
        "-p",
        &port,
        "--admin",
        &admin,
        "-t",
        "1",
        "-c",
        &file,
    ];
    let patient = [
        "--server-timeout",
        "10s",
        "--connect-timeout",
        "10s",
        "--flush-all-policy",
        "broadcast",
    ];
    let router =
        Process::try_start(Program::Router, &[&usual[..], &patient, args].concat()).expect("a router");
    until("the router is ready", || {
        scrape::get(router.admin(), "/readyz").0 == 200
    });
    router
}

#[track_caller]
fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    eventually(TIMEOUT, what, || is_so().then_some(()).ok_or_else(String::new));
}

fn metric(router: &Process, name: &str) -> f64 {
    scrape::sum(&scrape::metrics(router.admin()), name, &[])
}

/// Stores the keys. A router that has just started may refuse that at first.
fn fill(router: &Process, keys: &[String]) {
    let mut client = Client::connect(router.addr());
    for key in keys {
        until("the key is stored", || {
            client
                .try_set(key, 0, b"old")
                .is_ok_and(|reply| reply.starts_with("STORED"))
                && client.get(key).is_some()
        });
    }
}

/// How many of the keys a cache server has.
fn held(server: &Process, keys: &[String]) -> usize {
    let mut client = Client::connect(server.addr());
    keys.iter().filter(|key| client.get(key).is_some()).count()
}

fn keys(name: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{name}:{number}")).collect()
}
