//! The coordinator's role moves by itself, and a minority serves nothing stale.

use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tests::client::Client;
use tests::network::Network;
use tests::{eventually, scrape};

use super::site::{KEYS, Site, TIMEOUT, hits, run, start, store, words};

fn role(site: &Site, at: u8) -> Value {
    serde_json::from_str(&scrape::get(site.running[&at].admin(), "/coordinator").1).expect("JSON")
}

/// Waits until a running member is the coordinator, with these voters.
#[track_caller]
pub(super) fn await_voters(site: &Site, expected: &str) {
    let expected = Value::from_iter(expected.split(' '));
    eventually(TIMEOUT, "the voters have a coordinator", || {
        let found = Vec::from_iter(site.running.keys().map(|at| role(site, *at)["voters"].take()));
        found
            .contains(&expected)
            .then_some(())
            .ok_or(format!("{found:?}"))
    });
}

#[test]
fn a_majority_replaces_a_dead_coordinator_and_its_machine_is_one_problem() {
    let mut site = Site::warm(&[2, 3, 4]);
    site.hearth(2, "wait --safe");
    let voters = [2, 3, 4].map(|at| role(&site, at)["voters"].as_array().map_or(0, Vec::len));
    assert_eq!(voters.into_iter().max(), Some(3));
    site.hearth(2, "promote --yes");
    site.crash(2);
    site.has_keys("1");
    await_voters(&site, "web2 web3 web4");
    // At the moment of an election, the routers report that they have yet to reach the new coordinator.
    eventually(TIMEOUT, "there is one problem", || {
        let said = site.status_says(4, 1, &["`hearth remove web2`", "Its keys lack a replica"]);
        let is_one = said.matches("Problem:").count() == 1 && !said.contains("coordinator on web2");
        is_one.then_some(()).ok_or(said)
    });
    site.has_keys("1");
    let said = site.hearth(3, "remove web2 --yes");
    assert!(said.contains("no longer uses web2"), "{said}");
    site.has_servers("web3=3 web4=4");
    eventually(TIMEOUT, "two members need no voters", || {
        let has_log = |at: &u8| Path::new(&site.path(&format!("state{at}/router/raft"))).exists();
        site.running
            .keys()
            .find(|at| has_log(at))
            .map_or(Ok(()), |at| Err(format!("web{at} has a log")))
    });
    site.has_keys("1");
    site.store(4, "2");

    site.boot(&[(2, "")]);
    site.status_says(2, 0, &["`hearth add web2`", "3 machines"]);
    site.has_keys("2");
}

#[test]
fn a_sole_survivor_serves_only_by_order_and_until_another_member_answers() {
    let mut site = Site::warm(&[2, 3, 4]);
    site.crash(3);
    site.crash(4);
    eventually(TIMEOUT, "the survivor has left the role", || {
        let said = site.status_says(2, 1, &["than half of the servers", "`hearth promote` on web2"]);
        (!said.contains("coordinator on web2")).then_some(()).ok_or(said)
    });
    assert_eq!(scrape::get(site.running[&2].admin(), "/readyz").0, 503);
    assert_eq!(hits(&mut site.client(2), "1"), 0);
    assert!(site.client(2).ask("delete other").starts_with("SERVER_ERROR"));

    let said = site.hearth(2, "promote --yes");
    assert!(said.contains("stale values"), "{said}");
    for _ in 0..2 {
        site.status_says(2, 1, &["by an operator's order"]);
        eventually(TIMEOUT, "it serves its replicas", || {
            Some(hits(&mut site.client(2), "1"))
                .filter(|hits| *hits > KEYS / 2)
                .ok_or_else(|| "it misses".to_owned())
        });
        site.stop(&[2]);
        site.boot(&[(2, "")]);
    }
    site.boot(&[(3, ""), (4, "")]);
    site.has_servers("web2=2 web3=3 web4=4");
    await_voters(&site, "web2 web3 web4");
    eventually(TIMEOUT, "all follow one coordinator", || {
        let [one, other] = [2, 3].map(|at| role(&site, at)["coordinator"].take());
        (one == other).then_some(()).ok_or(format!("{one} {other}"))
    });
}

#[test]
#[ignore = "needs root"]
fn an_isolated_coordinator_returns_no_value_that_the_majority_has_replaced() {
    let mut network = match Network::new() {
        Ok(network) => network,
        Err(reason) => return crate::skipped("several machines", &reason),
    };
    let machines = [1, 2, 3].map(|number| network.machine(number, Duration::ZERO));
    let site = Site::new(&[]);
    let token = format!("--admin-token {}", site.path("token"));
    let members = [0, 1, 2].map(|place| {
        let state = site.path(&format!("state{place}"));
        let line = format!("serve --join 10.0.0.1,10.0.0.2,10.0.0.3 {token} --name web{place} --state {state} --persist off -t 1");
        machines[place].on(|| start(&words(&line)))
    });
    let (code, said) = machines[0].on(|| run(&words(&format!("init {token}"))));
    assert_eq!(code, 0, "{said}");
    let client = |place: usize| machines[place].on(|| Client::behind_router(([127, 0, 0, 1], 11211).into()));
    let status_says = |place: usize, expected: &str| {
        eventually(TIMEOUT, expected, || {
            let (_, said) = machines[place].on(|| run(&words("status")));
            said.contains(expected).then_some(()).ok_or(said)
        });
    };
    let is_replaced = |at: usize, former: &str| {
        eventually(TIMEOUT, "another member is the coordinator", || {
            let (_, said) = machines[at].on(|| run(&words("status")));
            let is_new =
                said.contains("coordinator on web") && !said.contains(&format!("coordinator on {former}"));
            is_new.then_some(()).ok_or(said)
        });
    };
    let store_at = |place: usize, value: &str| {
        eventually(TIMEOUT, "the majority stores all keys", || {
            let mut client = client(place);
            let mut replies = (0..KEYS).map(|key| {
                client
                    .try_set(&format!("key:{key}"), 0, value.as_bytes())
                    .unwrap_or_default()
            });
            replies.find(|reply| reply != "STORED").map_or(Ok(()), Err)
        });
    };
    store(&mut client(0), "1");

    network.cut(&machines[0]);
    status_says(0, "than half of the servers");
    is_replaced(1, "web0");
    store_at(1, "2");
    assert_eq!(hits(&mut client(0), "1"), 0);

    network.stretch(&machines[0], Duration::ZERO);
    eventually(TIMEOUT, "it serves the new values", || {
        Some(hits(&mut client(0), "2"))
            .filter(|hits| *hits == KEYS)
            .ok_or_else(|| "it misses".to_owned())
    });
    status_says(0, "All is well.");

    // A suspended machine wakes without its network.
    let (code, said) = machines[1].on(|| run(&words(&format!("promote --yes {token}"))));
    assert_eq!(code, 0, "{said}");
    members[1].freeze();
    network.cut(&machines[1]);
    is_replaced(0, "web1");
    store_at(0, "3");
    members[1].signal(Signal::CONT);
    assert_eq!(hits(&mut client(1), "2"), 0);
}

#[test]
fn a_stored_value_can_be_read_although_a_dead_router_has_closed_a_server() {
    let mut site = Site::warm(&[2, 3, 4]);
    await_voters(&site, "web2 web3 web4");
    site.stop(&[3]);
    eventually(TIMEOUT, "web2 closes the server of web3", || {
        site.store(2, "2");
        let (_, metrics) = scrape::get(site.running[&4].admin(), "/metrics");
        let is_closed = |line: &str| {
            line.starts_with("router_replica_readable") && line.contains("web3") && line.ends_with(" 0")
        };
        metrics
            .lines()
            .any(is_closed)
            .then_some(())
            .ok_or_else(|| "it is read".to_owned())
    });
    site.crash(2);
    site.boot(&[(3, "")]);
    await_voters(&site, "web2 web3 web4");
    site.status_says(4, 1, &["`hearth remove web2`"]);
    let mut client = site.client(4);
    let mut stored = 0;
    for key in (0..KEYS).map(|key| format!("new:{key}")) {
        if client.try_set(&key, 0, b"3").is_ok_and(|reply| reply == "STORED") {
            assert_eq!(client.get(&key), Some("3".into()), "{key}");
            stored += 1;
        }
    }
    assert!(stored > KEYS / 3, "{stored}");
}
