//! Host names that move.

use tempfile::TempDir;
use tests::{
    client::Client,
    ports,
    process::{Process, Program},
    scrape,
};

use super::{KEYS, is_steady, read, status_says, store, stores, until};
use crate::dns::{Dns, has_servers, pods};

fn name_for(ips: &[&str]) -> Vec<String> {
    ips.iter()
        .map(|ip| format!("host-record=cache.svc.test,{ip}"))
        .collect()
}

fn dns_for(ips: &[&str], ttl_seconds: u32) -> Option<Dns> {
    let mut dns = Dns::start(&[])?;
    dns.ttl_seconds = ttl_seconds;
    point(&mut dns, ips);
    Some(dns)
}

fn point(dns: &mut Dns, ips: &[&str]) {
    dns.tell(&Vec::from_iter(name_for(ips).iter().map(String::as_str)));
}

fn router(dns: &Dns, servers: &str, coordinator: &str) -> Process {
    dns.router_with(servers, &["--coordinator", coordinator])
}

/// Whether no change runs, and all servers have their plain names.
fn has_moved(router: &Process) -> bool {
    is_steady(router) && !scrape::get(router.admin(), "/topology").1.contains("test/")
}

fn sets(server: &Process) -> u64 {
    Client::connect(server.addr()).stat("cmd_set")
}

#[test]
#[ignore = "needs dnsmasq"]
fn a_name_is_looked_up_again_when_its_server_fails() {
    let ips = ["127.0.21.1", "127.0.21.2"];
    let (mut pods, port) = pods(&ips);
    let Some(mut dns) = dns_for(&ips[..1], 600) else {
        return;
    };
    let router = dns.router(&format!("a=cache.svc.test:{port}"));
    stores(&router, "1");
    pods[0].kill();
    point(&mut dns, &ips[1..]);
    until("the new machine gets the keys", || {
        store(&router, "2") == KEYS && read(&pods[1], "2") == (KEYS, 0)
    });
}

#[test]
#[ignore = "needs dnsmasq"]
fn routers_leave_a_running_machine_together_and_take_its_items_along() {
    let ips = ["127.0.22.1", "127.0.22.2"];
    let (pods, port) = pods(&ips);
    let Some(mut dns) = dns_for(&ips[..1], 1) else {
        return;
    };
    let servers = format!("a=cache.svc.test:{port}");
    let first = router(&dns, &servers, "own");
    // The way back leads to a machine that still has the old values.
    for (value, to) in [("1", 1), ("2", 0)] {
        stores(&first, value);
        point(&mut dns, &[ips[to]]);
        // This router has never seen the former answer.
        let second = router(&dns, &servers, &format!("http://{}", first.admin()));
        until("the second router serves", || read(&second, value) == (KEYS, 0));
        until("the items have moved", || {
            assert_eq!(read(&second, value).1, 0);
            let is_there = Client::connect(pods[to].addr()).get("k7").as_deref() == Some(value.as_bytes());
            is_there && has_moved(&first) && has_moved(&second)
        });
        assert_eq!([read(&first, value), read(&second, value)], [(KEYS, 0); 2]);
        assert_eq!(store(&second, "later"), KEYS);
        assert_eq!(read(&first, "later"), (KEYS, 0));
        assert_eq!(
            Client::connect(pods[to].addr()).get("k7").as_deref(),
            Some(&b"later"[..])
        );
        let mut second = second;
        second.signal(rustix::process::Signal::TERM);
        second.wait(super::TIMEOUT);
    }
}

#[test]
#[ignore = "needs memcached and dnsmasq"]
fn a_memcached_that_was_left_is_emptied_when_its_name_returns() {
    if let Err(why) = Program::Memcached.locate() {
        return crate::skipped("a name that returns", &why);
    }
    let ips = ["127.0.25.1", "127.0.25.2"];
    // They start together, as a memcached and its warm restart seem to.
    let (mut servers, port) = pair(Program::Memcached, ips);
    let Some(mut dns) = dns_for(&ips[..1], 1) else {
        return;
    };
    let router = dns.router_with(&format!("a=cache.svc.test:{port}"), &[]);
    stores(&router, "old");
    point(&mut dns, &ips[1..]);
    let mut second = Client::connect(format!("{}:{port}", ips[1]).parse().expect("an address"));
    until("the items have moved", || {
        second.get("k7").is_some() && has_moved(&router)
    });
    stores(&router, "new");
    servers[1].kill();
    point(&mut dns, &ips[..1]);
    // A failed set would leave a pending delete, which hides the old value.
    let mut client = Client::connect(router.addr());
    until("the first machine is used", || {
        client
            .try_set("other", 0, b"v")
            .is_ok_and(|reply| reply == "STORED")
    });
    assert_eq!(read(&router, "new"), (0, 0));
}

#[test]
#[ignore = "needs dnsmasq"]
fn another_application_s_server_is_neither_read_nor_emptied() {
    let ips = ["127.0.23.1", "127.0.23.2"];
    let (pods, port) = pods(&ips);
    let mut theirs = Client::connect(pods[1].addr());
    theirs.set("k1", "theirs");
    let Some(mut dns) = dns_for(&ips[..1], 1) else {
        return;
    };
    let router = dns.router_with(&format!("a=cache.svc.test:{port}"), &[]);
    stores(&router, "ours");
    point(&mut dns, &ips[1..]);
    status_says(&router, 1, "another application's");
    assert_eq!(read(&router, "ours"), (KEYS, 0));
    assert_eq!(
        (theirs.get("k1").as_deref(), sets(&pods[1])),
        (Some(&b"theirs"[..]), 1)
    );

    // This is the cure that `hearth status` names.
    theirs.exchange("flush_all\r\n", "OK\r\n");
    until("the items have moved", || {
        theirs.get("k1").is_some() && is_steady(&router)
    });
    status_says(&router, 0, "");
    assert_eq!(read(&router, "ours"), (KEYS, 0));
}

#[test]
#[ignore = "needs dnsmasq"]
fn a_new_address_takes_the_place_of_one_that_is_gone_also_for_a_router_without_traffic() {
    let ips = ["127.0.24.1", "127.0.24.2", "127.0.24.3"];
    let (mut pods, port) = pods(&ips);
    let Some(mut dns) = dns_for(&ips[..2], 1) else {
        return;
    };
    let servers = format!("dns+cache.svc.test:{port}");
    let first = router(&dns, &servers, "own");
    let standby = router(&dns, &servers, &format!("http://{}", first.admin()));
    stores(&first, "1");
    pods[0].kill();
    point(&mut dns, &ips[1..]);
    has_servers(
        &standby,
        ips[1..].iter().map(|ip| format!("{ip}:{port}")).collect(),
    );
    stores(&first, "2");
}

/// Two servers of `program` that start together, on one port of two IP addresses.
fn pair(program: Program, ips: [&str; 2]) -> ([Process; 2], u16) {
    let port = ports::unused();
    let start = |ip| {
        let args = ["-l", ip, "-p", &port.to_string(), "-U", "0", "-u", "root"];
        Process::try_start(program, &args).expect("the server starts")
    };
    (ips.map(start), port)
}

fn cache_programs() -> impl Iterator<Item = Program> {
    let is_here = |program: &Program| !program.is_stock() || !crate::lacks("memcached");
    [Program::CacheNode, Program::Memcached]
        .into_iter()
        .filter(is_here)
}

fn has_key(ip: &str, port: u16) -> bool {
    let address = format!("{ip}:{port}").parse().expect("an address");
    Client::connect(address).get("k7").is_some()
}

#[test]
#[ignore = "needs dnsmasq"]
fn a_name_of_two_servers_stands_for_one_of_them_at_all_routers() {
    let ips = ["127.0.26.1", "127.0.26.2"];
    let Some(dns) = dns_for(&ips, 1) else { return };
    for program in cache_programs() {
        let (mut pair, port) = pair(program, ips);
        let servers = format!("a=cache.svc.test:{port}");
        let first = router(&dns, &servers, "own");
        stores(&first, "0");
        for value in ["1", "2", "3"] {
            let mut second = router(&dns, &servers, &format!("http://{}", first.admin()));
            stores(&second, value);
            assert_eq!(read(&first, value), (KEYS, 0), "{program:?}");
            second.signal(rustix::process::Signal::TERM);
            second.wait(super::TIMEOUT);
        }
        assert_eq!(ips.map(|ip| has_key(ip, port)), [true, false]);
        // The first server may only be out of reach, and would then return with old values.
        until("the router uses only one machine", || {
            let log = first.stderr();
            let since = log.split_once("leads to several servers");
            since.is_some_and(|(_, since)| since.contains("configuration in use"))
        });
        pair[0].kill();
        assert_eq!((store(&first, "4"), store(&first, "5")), (0, 0));
        assert!(!has_key(ips[1], port));
    }
}

#[test]
#[ignore = "needs dnsmasq"]
fn a_name_is_used_at_the_one_address_that_answers() {
    let ips = ["127.0.27.1", "127.0.27.2"];
    let (_pod, port) = pods(&ips[1..]);
    let Some(dns) = dns_for(&ips, 1) else { return };
    let router = dns.router_with(&format!("a=cache.svc.test:{port}"), &[]);
    stores(&router, "1");
    assert_eq!(read(&router, "1"), (KEYS, 0));
}

#[test]
#[ignore = "slow"]
fn a_second_address_of_a_server_is_refused() {
    for program in cache_programs() {
        let port = ports::unused().to_string();
        let args = [
            "-l",
            "127.0.28.1",
            "-l",
            "127.0.28.2",
            "-p",
            &port,
            "-U",
            "0",
            "-u",
            "root",
        ];
        let _server = Process::try_start(program, &args).expect("the server starts");
        let servers = format!("a=127.0.28.1:{port}");
        let args = ["--sharded", &servers, "--coordinator", "own"];
        let router = Process::start(Program::Router, &args);
        stores(&router, "kept");
        let post = |path, server: String| {
            let body = serde_json::json!({"servers": [server], "force": true});
            scrape::post(router.admin(), path, &body.to_string())
        };
        for (path, name) in [("/servers/add", "b"), ("/servers/replace", "a")] {
            let (status, said) = post(path, format!("{name}=127.0.28.2:{port}"));
            assert!(
                status == 400 && said.contains("another address of the server a"),
                "{said}"
            );
        }
        post("/topology", format!("a=127.0.28.2:{port}"));
        status_says(&router, 1, "another address of the server a");
        assert_eq!(read(&router, "kept"), (KEYS, 0), "{program:?}");
    }
}

#[test]
#[ignore = "needs dnsmasq"]
fn a_router_that_restarts_while_dns_is_down_keeps_its_discovered_servers() {
    let ips = ["127.0.29.1", "127.0.29.2", "127.0.29.3"];
    let (_pods, port) = pods(&ips);
    let Some(mut dns) = dns_for(&ips[..2], 1) else {
        return;
    };
    let state = TempDir::new().expect("a folder");
    let args = ["--state", state.path().to_str().expect("text")];
    let servers = format!("dns+cache.svc.test:{port}");
    let mut router = dns.router_with(&servers, &args);
    stores(&router, "kept");
    router.signal(rustix::process::Signal::TERM);
    router.wait(super::TIMEOUT);
    point(&mut dns, &[]);
    let router = dns.router_with(&servers, &args);
    until("the saved servers are used", || {
        read(&router, "kept") == (KEYS, 0)
    });
    point(&mut dns, &ips);
    has_servers(&router, ips.iter().map(|ip| format!("{ip}:{port}")).collect());
    until("the items have moved", || is_steady(&router));
    assert_eq!(read(&router, "kept"), (KEYS, 0));
}
