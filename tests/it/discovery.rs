//! Tests server discovery through DNS, Kubernetes and etcd. A rolling restart causes no stale reads, and a
//! briefly wrong list causes no misses.

use std::time::Duration;

use serde_json::{Value, json};
use tests::{
    client::Client,
    etcd::Etcd,
    eventually,
    kubernetes::{Api, Pod},
    process::{Process, Program},
    scrape,
};

use crate::dns::{Dns, has_servers, pods};
use crate::rejoining_servers::{read, write};

const TIMEOUT: Duration = Duration::from_secs(90);

fn node() -> Process {
    Process::start(Program::CacheNode, &["-m", "64", "-t", "1"])
}

fn change(router: &Process) -> Value {
    let (_, body) = scrape::get(router.admin(), "/change");
    serde_json::from_str(&body).expect("an answer in JSON")
}

/// Waits until `GET /names` shows that the discovery source last returned `count` servers.
#[track_caller]
fn finds(router: &Process, count: usize) {
    eventually(TIMEOUT, "what the source names", || {
        let (_, body) = scrape::get(router.admin(), "/names");
        let body: Value = serde_json::from_str(&body).map_err(|error| error.to_string())?;
        let names = body["names"].as_array().into_iter().flatten();
        let mut found = names.filter(|name| name["kind"] != "host");
        match found.any(|name| name["heard"].as_array().is_some_and(|heard| heard.len() == count)) {
            true => Ok(()),
            false => Err(body.to_string()),
        }
    });
}

#[test]
#[ignore = "needs dnsmasq"]
fn two_routers_agree_on_dns_results_and_rolling_restarts_leave_no_stale_values() {
    let ips = ["127.0.15.1", "127.0.15.2", "127.0.15.3"];
    let (pods, port) = pods(&ips);
    let hosts = (1..=3).map(|number| format!("host-record=cache-{number}.svc.test,127.0.15.{number}"));
    let hosts: Vec<String> = hosts.collect();
    let records = |members: &[usize]| -> Vec<String> {
        let member = |number: &usize| format!("srv-host=_mc._tcp.svc.test,cache-{number}.svc.test,{port}");
        hosts.iter().cloned().chain(members.iter().map(member)).collect()
    };
    let all = |records: &[String]| records.iter().map(String::as_str).collect::<Vec<_>>().join("\n");
    let Some(mut dns) = Dns::start(&[&all(&records(&[1, 2]))]) else {
        return;
    };
    let source = "srv+_mc._tcp.svc.test";
    let first = dns.router_with(source, &["--coordinator", "own"]);
    let coordinator = format!("http://{}", first.admin());
    let second = dns.router_with(source, &["--coordinator", &coordinator]);
    let named = |members: &[usize]| -> Vec<String> {
        let name = |number: &usize| format!("cache-{number}.svc.test:{port}");
        members.iter().map(name).collect()
    };
    let both = |members: &[usize]| {
        for router in [&first, &second] {
            has_servers(router, named(members));
        }
    };
    let mut clients = [&first, &second].map(|router| Client::connect(router.addr()));
    both(&[1, 2]);
    write(&mut clients[0], "first");
    let all_there = read(&mut clients[1], "first", "at first");
    dns.tell(&[&all(&records(&[1, 2, 3]))]);
    both(&[1, 2, 3]);
    // Ask the servers to leave one at a time, as a rolling restart does.
    for (member, value, left) in [(3, "second", &[1, 2][..]), (2, "third", &[1])] {
        write(&mut clients[0], value);
        let leaves = format!(r#"{{"server": "{}"}}"#, named(&[member])[0]);
        let (status, answer) = scrape::post(second.admin(), "/servers/leave", &leaves);
        assert_eq!(status, 200, "{answer}");
        both(left);
        let found = read(&mut clients[1], value, "after a server has left");
        // Allow some misses, because sets during the first milliseconds of a resize are not stored.
        assert!(
            found > all_there * 9 / 10,
            "{found} of {all_there}: what it had has moved"
        );
    }
    write(&mut clients[1], "fourth");
    // DNS still lists the servers that left, so the routers add them back after giving them time to restart.
    both(&[1, 2, 3]);
    clients.iter_mut().for_each(|client| {
        read(client, "fourth", "after the servers have returned");
    });
    // Servers that are still running stay in the pool at first when DNS stops listing them.
    dns.tell(&[&all(&records(&[1]))]);
    finds(&first, 1);
    both(&[1, 2, 3]);
    drop(pods);
}

#[test]
#[ignore = "slow"]
fn kubernetes_pods_join_and_leave_without_losing_items() {
    let nodes: Vec<Process> = (0..3).map(|_| node()).collect();
    let pod = |number: usize, is_terminating| Pod {
        name: format!("cache-{number}"),
        address: nodes[number].addr(),
        is_terminating,
    };
    let api = Api::start(&[pod(0, false), pod(1, false)]);
    let args = [
        "--sharded",
        "k8s+shop/cache:memcached",
        "--kubernetes-api",
        &api.url(),
        "-t",
        "1",
    ];
    let router = Process::start(Program::Router, &args);
    let names = |numbers: &[usize]| numbers.iter().map(|number| format!("cache-{number}")).collect();
    has_servers(&router, names(&[0, 1]));
    let mut client = Client::connect(router.addr());
    write(&mut client, "v");
    let all = read(&mut client, "v", "at first");
    api.tell(&[pod(0, false), pod(1, false), pod(2, false)]);
    has_servers(&router, names(&[0, 1, 2]));
    assert_eq!(read(&mut client, "v", "with a third pod"), all);
    // A terminating pod keeps serving until its items have been copied.
    api.tell(&[pod(0, true), pod(1, false), pod(2, false)]);
    has_servers(&router, names(&[1, 2]));
    eventually(TIMEOUT, "the change is over", || match change(&router) {
        text if text["phase"] == "steady" => Ok(()),
        text => Err(text.to_string()),
    });
    assert_eq!(read(&mut client, "v", "without the first pod"), all);
}

#[test]
#[ignore = "needs etcd"]
fn a_list_in_etcd_is_followed() {
    let Ok(etcd) = Etcd::start() else {
        return crate::skipped("a list in etcd", "there is none");
    };
    let nodes: Vec<Process> = (0..3).map(|_| node()).collect();
    let list = |numbers: &[usize]| {
        let server = |number: &usize| format!("n{number}={}", nodes[*number].addr());
        json!(numbers.iter().map(server).collect::<Vec<_>>()).to_string()
    };
    etcd.put("/shop/cache", &list(&[0, 1]));
    let args = [
        "--sharded",
        "etcd+/shop/cache",
        "--coordinator",
        &etcd.url(),
        "-t",
        "1",
    ];
    let router = Process::start(Program::Router, &args);
    has_servers(&router, vec!["n0".to_owned(), "n1".to_owned()]);
    write(&mut Client::connect(router.addr()), "v");
    etcd.put("/shop/cache", &list(&[0, 1, 2]));
    has_servers(&router, vec!["n0".to_owned(), "n1".to_owned(), "n2".to_owned()]);
    read(&mut Client::connect(router.addr()), "v", "with a third server");
}
