//! Tests a cluster of several routers. A server list change at one router applies to all of them, and none
//! returns a stale value.

mod kinds;

use std::{collections::BTreeSet, time::Duration};

use tests::{
    client::Client,
    clock::{now, pause},
    cluster::server_list,
    etcd::Etcd,
    eventually,
    process::{Process, Program},
    scrape,
};

use crate::rejoining_servers::{KEYS, list, read, used, write};

/// A long timeout, because a resize may have to wait until a killed router is declared dead.
const TIMEOUT: Duration = Duration::from_secs(90);

struct Routers {
    servers: Vec<Process>,
    routers: Vec<Process>,
}

impl Routers {
    /// Starts one router per entry of `coordinators`, each using the first three servers. The entry `first`
    /// means the first router's built-in coordinator.
    fn start(program: Program, servers: usize, coordinators: &[String], more: &[&str]) -> Self {
        let servers: Vec<Process> = (0..servers)
            .map(|_| Process::start(program, &["-m", "64", "-t", "1"]))
            .collect();
        let first = server_list(&servers[..3]);
        let mut routers: Vec<Process> = Vec::new();
        for coordinator in coordinators {
            let coordinator = match (coordinator.as_str(), routers.first()) {
                ("first", Some(first)) => format!("http://{}", first.admin()),
                _ => coordinator.clone(),
            };
            let args = ["--sharded", &first, "--coordinator", &coordinator, "-t", "2"];
            let args: Vec<&str> = args.into_iter().chain(more.iter().copied()).collect();
            routers.push(Process::start(Program::Router, &args));
        }
        Self { servers, routers }
    }

    fn client(&self, router: usize) -> Client {
        Client::connect(self.routers[router].addr())
    }

    /// Posts a new server list to router `at`, and waits until all of `routers` use it.
    #[track_caller]
    fn change(&self, at: usize, to: &[usize], routers: &[usize]) {
        let body = format!(r#"{{"servers": [{}], "force": true}}"#, list(&self.servers, to));
        let (status, answer) = scrape::post(self.routers[at].admin(), "/topology", &body);
        assert!([200, 202].contains(&status), "{answer}");
        let names: BTreeSet<String> = to.iter().map(|server| format!("n{server}")).collect();
        for router in routers {
            let router = &self.routers[*router];
            eventually(TIMEOUT, "the routers use the new list", || match used(router) {
                used if used == names => Ok(()),
                _ => Err(scrape::get(router.admin(), "/change").1),
            });
        }
    }
}

/// Adds and removes servers through two routers in turn. After each change, checks both routers for hits and
/// stale values.
fn check(routers: &Routers) {
    let all = [0, 1];
    let mut clients = all.map(|router| routers.client(router));
    let mut see = |value: &str, when: &str| {
        let [first, second] = &mut clients;
        let found = [read(first, value, when), read(second, value, when)];
        assert!(found.iter().all(|found| *found > KEYS / 4), "{found:?} {when}");
    };
    write(&mut routers.client(0), "first");
    see("first", "at first");
    routers.change(0, &[0, 1, 2, 3], &all);
    see("first", "after a server was added");
    write(&mut routers.client(1), "second");
    routers.change(1, &[0, 1, 2], &all);
    see("second", "after it was taken out by the other router");
    write(&mut routers.client(0), "third");
    routers.change(0, &[0, 1, 2, 3], &all);
    see("third", "after it has returned");
    write(&mut routers.client(1), "fourth");
    routers.change(1, &[1, 2, 3], &all);
    see("fourth", "after another one has left");
}

#[test]
#[ignore = "needs memcached and etcd"]
fn two_routers_agree_through_etcd_which_may_be_killed() {
    let (Ok(mut etcd), Ok(_)) = (Etcd::start(), Program::Memcached.locate()) else {
        return crate::skipped("routers that agree", "no etcd or no memcached");
    };
    let coordinators = [etcd.url(), etcd.url(), etcd.url()];
    let more = ["--cluster", "test", "--router-dead-after", "3s"];
    let mut routers = Routers::start(Program::Memcached, 4, &coordinators, &more);
    check(&routers);

    // A killed router only delays a resize until it is declared dead.
    write(&mut routers.client(2), "fifth");
    routers.routers[2].kill();
    read(&mut routers.client(0), "fifth", "after a router was killed");
    routers.change(0, &[0, 1, 2], &[0, 1]);
    read(&mut routers.client(1), "fifth", "after a change without it");

    // While the coordinator is down, reads and writes still work. Only resizes must wait.
    etcd.kill();
    write(&mut routers.client(0), "sixth");
    read(&mut routers.client(1), "sixth", "while etcd is down");
    etcd.restart();
    routers.change(1, &[0, 1, 2, 3], &[0, 1]);
    read(&mut routers.client(0), "sixth", "after a change once it is back");
}

#[test]
#[ignore = "slow"]
fn two_routers_agree_through_one_of_them() {
    let coordinators = ["own", "first"].map(str::to_owned);
    check(&Routers::start(Program::CacheNode, 4, &coordinators, &[]));
}

#[test]
#[ignore = "slow"]
fn a_router_in_touch_with_its_coordinator_never_stops_answering() {
    let coordinators = ["own", "first"].map(str::to_owned);
    let routers = Routers::start(Program::CacheNode, 3, &coordinators, &["--on-partition", "miss"]);
    let mut client = routers.client(1);
    eventually(TIMEOUT, "it takes part", || {
        client
            .try_set("key", 0, b"v")
            .map_err(|error| error.to_string())
            .and_then(|reply| match reply.as_str() {
                "STORED" => Ok(()),
                _ => Err(reply),
            })
    });
    // Keep reading across several renewals of the router's session, which happen every two seconds.
    let began = now();
    while began.elapsed() < Duration::from_secs(7) {
        assert!(client.get("key").is_some(), "a miss after {:?}", began.elapsed());
        pause(Duration::from_millis(5));
    }
}
