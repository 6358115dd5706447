//! With old or unusually configured memcached servers, the router must not lose values, invent values or
//! return stale ones.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use tempfile::TempDir;
use tests::{
    client::Client,
    clock::pause,
    eventually,
    fault::{Fault, FaultProxy},
    old_memcached::{OldMemcached, Release},
    process::{Process, Program},
    scrape,
};

const KEYS: usize = 300;
/// The time limit for the router to use a server again.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A group of test servers that are all of the same kind.
enum Servers {
    Memcached(Vec<Process>),
    Old(Vec<OldMemcached>),
}

impl Servers {
    fn addrs(&self) -> Vec<SocketAddr> {
        match self {
            Self::Memcached(servers) => servers.iter().map(Process::addr).collect(),
            Self::Old(servers) => servers.iter().map(OldMemcached::addr).collect(),
        }
    }
}

/// Starts three servers of each kind, with a label for the kind. Returns nothing if memcached is not
/// installed.
fn kinds() -> Vec<(&'static str, Servers)> {
    if let Err(reason) = Program::Memcached.locate() {
        crate::skipped("servers that are not today's memcached", &reason);
        return Vec::new();
    }
    let with = |flags: &[&str]| {
        let args: Vec<&str> = ["-m", "64", "-t", "1"].iter().chain(flags).copied().collect();
        Servers::Memcached(
            (0..3)
                .map(|_| Process::start(Program::Memcached, &args))
                .collect(),
        )
    };
    let old = |release| Servers::Old((0..3).map(|_| OldMemcached::start(release)).collect());
    vec![
        ("without cas uniques", with(&["-C"])),
        ("without key lists", with(&["-X"])),
        ("1.6.14", old(Release::NoBareGet)),
        ("1.6.9", old(Release::OtherMeta)),
        ("1.4.33", old(Release::NoMeta)),
    ]
}

/// Reads all test keys and counts them by value. Misses count as "nothing".
fn values(client: &mut Client) -> BTreeMap<String, usize> {
    let mut found = BTreeMap::new();
    for key in 0..KEYS {
        let value = client.get(&format!("key-{key}"));
        let value = value.map_or("nothing".to_owned(), |value| {
            String::from_utf8_lossy(&value).into_owned()
        });
        *found.entry(value).or_default() += 1;
    }
    found
}

fn set_all(client: &mut Client, value: &str) {
    for key in 0..KEYS {
        client.set(&format!("key-{key}"), value);
    }
}

#[test]
#[ignore = "needs memcached"]
fn no_value_is_run_as_a_command() {
    for (kind, servers) in kinds() {
        let router = Process::start(Program::Router, &["--sharded", &servers.addrs()[0].to_string()]);
        let mut client = Client::connect(router.addr());
        client.set("precious", "kept");
        for (request, reply) in [
            ("ms k 15 T60\r\ndelete precious\r\n", "HD\r\n"),
            ("mg k v f\r\n", "VA 15 f0\r\ndelete precious\r\n"),
            ("ms k 15 ME\r\ndelete precious\r\n", "NS\r\n"),
            ("ma n N0 J5 v\r\n", "VA 1\r\n5\r\n"),
            ("ma n v\r\n", "VA 1\r\n6\r\n"),
            ("md n\r\n", "HD\r\n"),
            ("mg n v k\r\n", "EN kn\r\n"),
            ("get precious\r\n", "VALUE precious 0 4\r\nkept\r\nEND\r\n"),
        ] {
            client.send(request);
            client
                .try_expect(reply.as_bytes())
                .unwrap_or_else(|error| panic!("{kind}: {request:?}: {error}"));
        }
    }
}

#[test]
#[ignore = "slow"]
fn servers_come_and_go_and_no_value_is_empty_or_old() {
    for (kind, servers) in kinds() {
        let addrs = servers.addrs();
        let named: Vec<String> = addrs
            .iter()
            .enumerate()
            .map(|(number, addr)| format!("n{number}={addr}"))
            .collect();
        let router = Process::start(Program::Router, &["--sharded", &named[..2].join(",")]);
        let mut client = Client::connect(router.addr());
        set_all(&mut client, "old");
        scrape::post(
            router.admin(),
            "/topology",
            &serde_json::json!({ "servers": named }).to_string(),
        );
        let joined = values(&mut client);
        assert_eq!(
            joined.get("old"),
            Some(&KEYS),
            "{kind}, one has joined: {joined:?}"
        );
        for key in 0..KEYS {
            let appended = client.ask(&format!("append key-{key} 0 0 1\r\n+"));
            assert_eq!(appended, "STORED", "{kind}: key-{key}");
        }
        let appended = values(&mut client);
        assert_eq!(
            appended.get("old+"),
            Some(&KEYS),
            "{kind}, appended: {appended:?}"
        );
        set_all(&mut client, "new");
        scrape::post(
            router.admin(),
            "/topology",
            &serde_json::json!({ "servers": named[..2] }).to_string(),
        );
        let left = values(&mut client);
        let known = ["new", "nothing"];
        assert!(
            left.keys().all(|value| known.contains(&value.as_str())),
            "{kind}, it has left: {left:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn two_routers_read_a_replica_again_that_one_of_them_could_not_reach() {
    for (kind, servers) in kinds() {
        let addrs = servers.addrs();
        let link = FaultProxy::start(addrs[2]);
        let directory = TempDir::new().expect("a scratch folder");
        let routers = [link.addr(), addrs[2]].map(|last| {
            let list = format!("n0={},n1={},n2={last}", addrs[0], addrs[1]);
            let state = directory
                .path()
                .join(last.port().to_string())
                .display()
                .to_string();
            Process::start(Program::Router, &["--replicated", &list, "--state", &state])
        });
        let [mut here, mut there] = [&routers[0], &routers[1]].map(|router| Client::connect(router.addr()));
        for value in ["first", "second", "third"] {
            let assert_no_old = |client: &mut Client| {
                let found = values(client);
                let is_new = |found: &String| [value, "nothing"].contains(&found.as_str());
                assert!(found.keys().all(is_new), "{kind}, {value}: {found:?}");
            };
            link.set(Fault::Cut);
            set_all(&mut here, value);
            assert_no_old(&mut there);
            // Simulate eviction of the item in which routers publish their notices. The routers must write it
            // again.
            for addr in &addrs[..2] {
                let mut server = Client::connect(*addr);
                server.ask("delete hearth.debts");
                eventually(TIMEOUT, &format!("{kind}: the flag is back"), || {
                    let flags = server.get("hearth.debts").unwrap_or_default();
                    (!flags.is_empty())
                        .then_some(())
                        .ok_or_else(|| "no flag".to_owned())
                });
            }
            link.set(Fault::None);
            for router in &routers {
                eventually(TIMEOUT, &format!("{kind}: all replicas are read"), || {
                    let metrics = scrape::metrics(router.admin());
                    let of_all = |name: &str| scrape::sum(&metrics, name, &[]);
                    match (
                        of_all("router_invalidations_pending"),
                        of_all("router_replica_readable"),
                    ) {
                        (0.0, 3.0) => Ok(()),
                        other => Err(format!("{value}: {other:?}")),
                    }
                });
            }
            assert_no_old(&mut there);
        }
    }
}

/// This pause is longer than the one idle second after which the router suspects that a firewall has dropped
/// a connection.
const IDLE: Duration = Duration::from_millis(1200);

#[test]
#[ignore = "slow"]
fn a_firewall_that_forgets_idle_connections_costs_no_hit_and_no_server() {
    let server = Process::start(Program::CacheNode, &["-m", "64"]);
    let firewall = FaultProxy::start(server.addr());
    let addr = firewall.addr().to_string();
    let args = ["--sharded", &addr, "--threads", "1", "--server-timeout", "1s"];
    let router = Process::start(Program::Router, &args);
    let mut client = Client::connect(router.addr());
    client.set("k", "value");
    for _ in 0..4 {
        pause(IDLE);
        firewall.forget_open();
        assert_eq!(client.get("k").as_deref(), Some(&b"value"[..]));
    }
    pause(IDLE);
    firewall.forget_open();
    let reply = client.ask("set k 0 0 1\r\nx");
    assert!(
        reply.starts_with("SERVER_ERROR"),
        "it may have been carried out: {reply}"
    );
    let metrics = scrape::metrics(router.admin());
    assert_eq!(
        scrape::sum(&metrics, "router_upstream_tko_total", &[]),
        0.0,
        "the server is well"
    );
}

#[test]
fn a_delete_is_replayed_after_a_server_ran_out_of_connections() {
    let server = Process::start(Program::CacheNode, &["-m", "64", "-c", "4"]);
    let mut others: Vec<Client> = (0..4).map(|_| Client::connect(server.addr())).collect();
    for client in &mut others {
        client.exchange("version\r\n", "VERSION 1.6.40\r\n");
    }
    others[0].set("k", "old");
    let router = Process::start(
        Program::Router,
        &["--sharded", &server.addr().to_string(), "--threads", "1"],
    );
    let mut client = Client::connect(router.addr());
    let reply = client.ask("delete k");
    assert!(!reply.contains("Too many"), "{reply}");
    drop(others);
    eventually(
        TIMEOUT,
        "the server is used again, without what was deleted",
        || {
            assert_eq!(client.get("k"), None);
            match client.ask("set other 0 0 1\r\nx").as_str() {
                "STORED" => Ok(()),
                refused => Err(refused.to_owned()),
            }
        },
    );
    assert_eq!(client.get("k"), None);
}

#[test]
fn placeholders_read_as_misses() {
    let server = Process::start(Program::CacheNode, &["-m", "64"]);
    let router = Process::start(Program::Router, &["--sharded", &server.addr().to_string()]);
    let mut client = Client::connect(router.addr());
    for key in ["a", "c"] {
        client.set(key, "x");
    }
    // Store a placeholder, like the one a router leaves while it copies a value.
    Client::connect(server.addr()).exchange("set b 1213355080 100 0\r\n\r\n", "STORED\r\n");
    for (request, reply) in [
        ("get b\r\n", "END\r\n"),
        ("get a b c\r\n", "VALUE a 0 1\r\nx\r\nVALUE c 0 1\r\nx\r\nEND\r\n"),
        ("gat 100 b\r\n", "END\r\n"),
        ("mg b v\r\n", "EN\r\n"),
        ("mg b v f k O1\r\n", "EN kb O1\r\n"),
        ("mg b f t\r\n", "EN\r\n"),
        ("mg b\r\n", "EN\r\n"),
        ("mg b v f q\r\nmn\r\n", "MN\r\n"),
        ("set b 0 0 0\r\n\r\n", "STORED\r\n"),
        ("get b\r\n", "VALUE b 0 0\r\n\r\nEND\r\n"),
    ] {
        client.send(request);
        client
            .try_expect(reply.as_bytes())
            .unwrap_or_else(|error| panic!("{request:?}: {error}"));
    }
}
