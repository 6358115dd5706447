//! Servers that do not list their keys, as at ElastiCache: keys in use move, and the operator learns the rest.

use std::thread;
use std::time::Duration;

use serde_json::Value;
use tests::{
    client::Client,
    clock::pause,
    cluster::Layout,
    eventually,
    fleet::{Agreement, Fleet, Plan},
    process::{Process, Program},
};

use crate::operator::{hearth, is_well};

const TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two rounds of reads, which keeps the load low.
const PACE: Duration = Duration::from_millis(250);

/// Two routers with the first two of four `memcached -X`.
fn fleet(args: &[&str]) -> Fleet {
    let plan = Plan {
        layout: Layout::Sharded,
        server: Program::Memcached,
        server_args: vec!["-X".to_owned()],
        servers: 4,
        routers: 2,
        agreement: Agreement::First,
        args: args.iter().map(|arg| (*arg).to_owned()).collect(),
    };
    let fleet = Fleet::start(plan, &[0, 1]);
    is_well(&fleet);
    fleet
}

fn stored(router: &Process, kind: &str) -> Vec<String> {
    let keys = Vec::from_iter((0..100).map(|number| format!("{kind}:{number}")));
    let mut client = Client::connect(router.addr());
    keys.iter().for_each(|key| client.set(key, "v"));
    keys
}

fn hits(client: &mut Client, keys: &[String]) -> usize {
    let values = client.try_get_all(keys).expect("a reply").expect("no error");
    values.iter().flatten().count()
}

/// Replaces a server, while only the router that does not lead has a client. That client reads the keys `used`.
fn replace(fleet: &Fleet, server: usize, used: &[String]) {
    let first = fleet.router(0).expect("it runs");
    let command = format!("replace n{server}={}", fleet.link(server + 2).addr());
    let (code, said) = hearth(first, &format!("{command} --dry-run"));
    assert!(code == 0 && said.contains("only keys in use will move"), "{said}");
    let (code, said) = thread::scope(|scope| {
        let replacing = scope.spawn(|| hearth(first, &format!("{command} --yes --within 5m")));
        let leads = |router: &Process| Fleet::change(router)["on_demand"].is_object();
        let leader = eventually(TIMEOUT, "the change waits for reads", || {
            let leader = fleet.running().position(leads);
            leader.ok_or_else(|| "no router says so".to_owned())
        });
        let [leader, other] = [leader, 1 - leader].map(|place| fleet.router(place).expect("it runs"));
        let mut client = Client::connect(other.addr());
        let mut share = Value::Null;
        while !replacing.is_finished() {
            assert_eq!(hits(&mut client, used), used.len());
            if share.is_null() {
                share = Fleet::change(leader)["on_demand"]["old_share"].take();
            }
            pause(PACE);
        }
        assert!(
            share.is_number(),
            "the leader counts the hits of the other router"
        );
        replacing.join().expect("no panic")
    });
    assert!(code == 0 && said.contains("Idle keys stayed behind"), "{said}");
}

fn replace_both(fleet: &Fleet) {
    let first = fleet.router(0).expect("it runs");
    let (used, idle) = (stored(first, "used"), stored(first, "idle"));
    (0..2).for_each(|server| replace(fleet, server, &used));
    let mut client = Client::connect(first.addr());
    assert_eq!(
        [hits(&mut client, &used), hits(&mut client, &idle)],
        [used.len(), 0]
    );
}

#[test]
#[ignore = "needs memcached"]
fn keys_in_use_move_and_the_change_ends_by_itself() {
    if crate::lacks("memcached") {
        return;
    }
    replace_both(&fleet(&[]));
}

#[test]
#[ignore = "needs memcached"]
fn keys_in_use_also_move_in_a_pool_with_replicas() {
    if crate::lacks("memcached") {
        return;
    }
    replace_both(&fleet(&["--copies", "2"]));
}

#[test]
#[ignore = "needs memcached"]
fn the_dry_run_warns_before_a_server_is_emptied() {
    if crate::lacks("memcached") {
        return;
    }
    let fleet = fleet(&[]);
    let router = fleet.router(0).expect("it runs");
    stored(router, "key");
    let (code, said) = hearth(router, &format!("add n2={} --cold --yes", fleet.link(2).addr()));
    assert_eq!(code, 0, "{said}");
    let (code, said) = hearth(router, "remove n2 --dry-run");
    assert!(
        code == 0 && said.contains("of n0, n1. Such a server is EMPTIED"),
        "{said}"
    );
}

#[test]
#[ignore = "needs memcached"]
fn the_cure_for_a_refill_without_a_key_list_is_not_to_wait() {
    if crate::lacks("memcached") {
        return;
    }
    let mut fleet = fleet(&["--copies", "2"]);
    stored(fleet.router(0).expect("it runs"), "key");
    fleet.kill_server(1);
    fleet.restart_server(1);
    for router in fleet.running() {
        eventually(TIMEOUT, "the cure names the server", || {
            let (code, said) = hearth(router, "status");
            let is_right = code == 1 && said.contains("no key list of n0") && !said.contains("Wait");
            is_right.then_some(()).ok_or(said)
        });
    }
}
