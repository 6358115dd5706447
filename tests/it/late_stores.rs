//! A value that was read before a delete is not stored after it, over whichever connection and router it comes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::{fs, thread, time::Duration};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
    scrape,
};

const TIMEOUT: Duration = Duration::from_secs(30);
const RULES: &str = "[[rule]]\ntable = 'users'\nkeys = ['user:{id}']\n";

/// Two servers behind two routers that have a rule for `user:…`.
struct Cluster {
    servers: [Process; 2],
    routers: [Process; 2],
    directory: TempDir,
}

impl Cluster {
    fn start(program: Program, replicas: usize, route: &Value, flags: &[&str]) -> Self {
        let servers = [(); 2].map(|()| Process::start(program, &["-m", "64", "-t", "1"]));
        let addresses = servers.each_ref().map(|server| server.addr().to_string());
        let config = json!({"pools": {"main": {"servers": addresses, "copies": replicas}}, "route": route});
        let directory = TempDir::new().expect("a scratch folder");
        let path = |name: &str| directory.path().join(name).display().to_string();
        // Without the repeat, only a marker can stop a store after a TRUNCATE.
        fs::write(path("rules.toml"), format!("repeat_after = '0s'\n{RULES}")).expect("written");
        let routers = ["a", "b"].map(|name| {
            let config = config.to_string();
            let rules = path("rules.toml");
            let state = path(name);
            let args = [
                "-t",
                "1",
                "-c",
                &config,
                "--invalidation-rules",
                &rules,
                "--state",
                &state,
            ];
            Process::start(Program::Router, &[&args[..], flags].concat())
        });
        Self {
            servers,
            routers,
            directory,
        }
    }

    fn clients(&self) -> [Client; 2] {
        self.routers
            .each_ref()
            .map(|router| Client::connect(router.addr()))
    }

    /// Reports a change of the row `id` to the first router, or a `TRUNCATE`.
    fn change(&self, id: Option<&str>) {
        let (op, after) = id.map_or(("t", Value::Null), |id| ("c", json!({"id": id})));
        let event = json!({"op": op, "after": after, "source": {"table": "users"}});
        let (status, why) = scrape::post(self.routers[0].admin(), "/changes", &event.to_string());
        assert_eq!(status, 200, "{why}");
    }
}

fn lease_route() -> Value {
    json!({"type": "LeaseRoute", "target": "PoolRoute|main"})
}

#[test]
#[ignore = "needs memcached"]
fn a_store_that_may_answer_a_miss_from_before_the_change_is_dropped() {
    if crate::lacks("memcached") {
        return;
    }
    let pool = json!("PoolRoute|main");
    let renamed = json!({"type": "ModifyKeyRoute", "target": pool, "ensure_key_prefix": "app:"});
    let near = json!({"type": "NearCacheRoute", "target": pool, "ttl_ms": 1});
    for (program, replicas, route, flag) in [
        (Program::CacheNode, 1, &pool, None),
        (Program::Memcached, 1, &renamed, None),
        // With a lease, a router stops reading when a busy machine has paused it.
        (Program::Memcached, 2, &pool, Some("--replica-read-lease=0ms")),
        (Program::CacheNode, 1, &lease_route(), None),
        (Program::CacheNode, 1, &near, Some("--protect-database=miss")),
    ] {
        let flags: Vec<&str> = flag.into_iter().collect();
        let cluster = Cluster::start(program, replicas, route, &flags);
        let [mut first, mut second] = cluster.clients();
        first.set("user:hit", "x");
        let long = "x".repeat(230);
        for (id, get, miss, store, answer) in [
            ("1", "get K", "END", "set K 0 0 3", "STORED"),
            ("2", "gets K", "END", "add K 0 0 3", "NOT_STORED"),
            ("3", "mg K v", "EN", "ms K 3 O7", "HD O7"),
            ("4", "gat 60 K", "END", "ms K 3 ME", "NS"),
            (
                "5",
                "get a K user:hit b",
                "VALUE user:hit 0 1\r\nx\r\nEND",
                "set K 0 0 3",
                "STORED",
            ),
            (&long, "get K", "END", "set K 0 0 3", "STORED"),
        ] {
            let key = format!("user:{id}");
            let what = format!("{program:?}, {replicas} copies, {route}: {get}, {store}");
            second.exchange(format!("{}\r\n", get.replace('K', &key)), format!("{miss}\r\n"));
            cluster.change(Some(id));
            assert_eq!(
                first.ask(&format!("{}\r\nold", store.replace('K', &key))),
                answer,
                "{what}"
            );
            assert_eq!(second.get(&key), None, "{what}");
            second.set(&key, "new");
            assert_eq!(first.get(&key), Some(b"new".to_vec()), "{what}");
        }
        assert_eq!(first.get("user:1|#|hearth.misses"), None, "clients see no marker");

        assert_eq!(second.get("user:6"), None);
        cluster.change(None);
        first.set("user:6", "old");
        assert_eq!(first.get("user:6"), None, "{program:?}, {route}: after TRUNCATE");
    }
}

#[test]
fn a_slow_reader_costs_a_popular_key_at_most_one_more_read_for_each_change() {
    let cluster = Cluster::start(Program::CacheNode, 1, &json!("PoolRoute|main"), &[]);
    let [mut slow, mut quick] = cluster.clients();
    assert_eq!(slow.get("user:1"), None);
    for version in 0..10 {
        cluster.change(Some("1"));
        // This is Django's `get_or_set`. If its second get counted, each round would cost more than the one before.
        let mut get_or_set = || {
            assert_eq!(quick.get("user:1"), None);
            quick.ask(&format!("add user:1 0 0 1\r\n{version}"));
            quick.get("user:1").is_some()
        };
        // The first fills show that the client stores over the connection of its miss.
        assert!(get_or_set() || version < 2 && get_or_set(), "change {version}");
    }
    slow.set("user:1", "old");
    assert_eq!(slow.get("user:1"), None);
}

#[test]
#[ignore = "needs memcached"]
fn a_lease_route_drops_the_stores_of_all_readers_from_before_a_delete() {
    if crate::lacks("memcached") {
        return;
    }
    for program in [Program::CacheNode, Program::Memcached] {
        let cluster = Cluster::start(program, 1, &lease_route(), &[]);
        let [mut first, mut second] = cluster.clients();
        assert_eq!([first.get("k"), second.get("k")], [None, None]);
        first.set("k", "old");
        first.exchange("delete k\r\n", "DELETED\r\n");
        second.set("k", "old");
        assert_eq!(first.get("k"), None, "{program:?}");
        first.set("k", "new");
        assert_eq!(second.get("k"), Some(b"new".to_vec()), "{program:?}");
        for value in ["one", "two"] {
            first.exchange("delete k\r\n", "DELETED\r\n");
            second.set("k", value);
            assert_eq!(
                first.get("k"),
                Some(value.into()),
                "a set without a miss is stored"
            );
        }
    }
}

#[test]
fn a_lock_by_add_has_one_holder_also_if_clients_read_it_first() {
    let route = json!({"type": "LeaseRoute", "target": "PoolRoute|main", "wait": "1ms"});
    let cluster = Cluster::start(Program::CacheNode, 1, &route, &[]);
    let is_held = &AtomicBool::new(false);
    let taken = &AtomicUsize::new(0);
    thread::scope(|threads| {
        for (number, mut client) in [cluster.clients(), cluster.clients()]
            .into_iter()
            .flatten()
            .enumerate()
        {
            threads.spawn(move || {
                for _ in 0..100 {
                    let is_free = number == 0 || client.get("lock").is_none();
                    if is_free && client.ask(&format!("add lock 0 0 1\r\n{number}")) == "STORED" {
                        assert!(!is_held.swap(true, Ordering::SeqCst), "the lock was given twice");
                        assert_eq!(client.get("lock"), Some(number.to_string().into()));
                        is_held.store(false, Ordering::SeqCst);
                        taken.fetch_add(1, Ordering::Relaxed);
                        client.exchange("delete lock\r\n", "DELETED\r\n");
                    }
                }
            });
        }
    });
    assert!(taken.load(Ordering::Relaxed) > 0);
    let [mut client, _] = cluster.clients();
    // On a very slow machine, a brief value can occupy the lock.
    eventually(TIMEOUT, "the lock can be taken again", || {
        let reply = client.ask("add lock 0 0 1\r\nx");
        (reply == "STORED").then_some(()).ok_or(reply)
    });
}

#[test]
fn a_miss_without_a_store_does_not_block_a_lock() {
    let route = json!({"type": "LeaseRoute", "target": "PoolRoute|main", "wait": "1ms"});
    let cluster = Cluster::start(Program::CacheNode, 1, &route, &[]);
    let [mut monitor, mut worker] = cluster.clients();
    for (key, ttl) in [("user:lock", 0), ("lock", 60)] {
        for turn in 0..10 {
            assert_eq!([monitor.get(key), worker.get(key)], [None, None]);
            let add = format!("add {key} 0 {ttl} 1\r\n{turn}");
            assert_eq!(worker.ask(&add), "STORED", "{key}, turn {turn}");
            assert_eq!(worker.ask(&format!("delete {key}")), "DELETED");
        }
    }
}

#[test]
#[ignore = "needs memcached"]
fn values_that_differ_are_stored_briefly_while_an_old_miss_is_open() {
    if crate::lacks("memcached") {
        return;
    }
    let cluster = Cluster::start(Program::Memcached, 1, &json!("PoolRoute|main"), &[]);
    let [mut client, _] = cluster.clients();
    assert_eq!(client.get("user:1"), None);
    cluster.change(Some("1"));
    let is_filled = |fill: usize| {
        assert_eq!(client.get("user:1"), None);
        client.set("user:1", fill.to_string());
        let ttl = |server: &Process| Client::connect(server.addr()).ask("mg user:1 t");
        let ttls = cluster.servers.each_ref().map(ttl);
        assert!(
            !ttls.contains(&"HD t-1".to_owned()),
            "the value may be the old one"
        );
        ttls != ["EN"; 2]
    };
    assert!((0..10).any(is_filled));
}

#[test]
#[ignore = "needs memcached"]
fn a_full_server_keeps_the_marker_while_it_evicts_older_items() {
    if crate::lacks("memcached") {
        return;
    }
    for program in [Program::CacheNode, Program::Memcached] {
        let cluster = Cluster::start(program, 1, &json!("PoolRoute|main"), &[]);
        let mut servers = (cluster.servers.each_ref()).map(|server| Client::connect(server.addr()));
        let value = "x".repeat(100_000);
        let mut names = 0..;
        let mut evict = |more: u64| {
            for server in &mut servers {
                let wanted = server.stat("evictions") + more;
                while server.stat("evictions") < wanted {
                    let set = |name| format!("set big:{name} 0 0 {} noreply\r\n{value}\r\n", value.len());
                    server.send(names.by_ref().take(20).map(set).collect::<String>());
                }
            }
        };
        evict(1);
        let [mut first, mut second] = cluster.clients();
        let keys = || (0..8).map(|id| (id.to_string(), format!("user:{id}")));
        keys().for_each(|(_, key)| assert_eq!(first.get(&key), None));
        evict(10);
        for (id, key) in keys() {
            cluster.change(Some(&id));
            second.set(&key, "old");
            assert_eq!(first.get(&key), None, "{program:?}: {key}");
            first.set(&key, "new");
            assert_eq!(second.get(&key), Some(b"new".to_vec()), "{program:?}: {key}");
        }
    }
}

#[test]
#[ignore = "needs memcached"]
fn a_lost_marker_lets_no_late_store_stay() {
    if crate::lacks("memcached") {
        return;
    }
    let pool = json!("PoolRoute|main");
    for (program, route) in [(Program::Memcached, &pool), (Program::CacheNode, &lease_route())] {
        let cluster = Cluster::start(program, 1, route, &[]);
        let [mut other, mut slow] = cluster.clients();
        let lose = |marker: &str| {
            let delete = |server: &Process| Client::connect(server.addr()).ask(&format!("delete {marker}"));
            assert!(
                cluster
                    .servers
                    .each_ref()
                    .map(delete)
                    .contains(&"DELETED".to_owned()),
                "{marker}"
            );
        };
        // `l` loses the marker, `c` changes the row, and `m` is a miss at the other router, which makes a new marker.
        let stories = ["lc", "cl", "lcm", "clm"];
        for (takes_own_router, story) in [true, false]
            .into_iter()
            .flat_map(|own| stories.map(|story| (own, story)))
        {
            let id = format!("{story}{takes_own_router}");
            let key = format!("user:{id}");
            assert_eq!(slow.get(&key), None);
            for step in story.chars() {
                match step {
                    'l' => lose(&format!("{key}|#|hearth.misses")),
                    'c' => cluster.change(Some(&id)),
                    _ => assert_eq!(other.get(&key), None),
                }
            }
            let client = if takes_own_router { &mut slow } else { &mut other };
            client.set(&key, "old");
            assert!(
                !takes_own_router || client.get(&key).is_none(),
                "{program:?}: {story}"
            );
        }
        for story in stories {
            eventually(TIMEOUT, "the router of the miss deletes the value", || {
                let found = other.get(&format!("user:{story}false"));
                found.map_or(Ok(()), |_| Err(format!("{program:?}: {story}")))
            });
        }
        slow.set("user:unread", "new");
        assert!(
            slow.get("user:unread").is_some(),
            "a set without a miss is stored"
        );
        if route != &pool {
            assert_eq!(slow.get("k"), None);
            lose("k|#|lease|#|hearth.misses");
            other.ask("delete k");
            slow.set("k", "old");
            assert_eq!(other.get("k"), None, "a key without a rule");
        }
    }
}

#[test]
#[ignore = "needs memcached"]
fn a_miss_that_another_router_answers_does_not_look_like_a_lost_marker() {
    if crate::lacks("memcached") {
        return;
    }
    let cluster = Cluster::start(Program::Memcached, 1, &json!("PoolRoute|main"), &[]);
    let [mut first, mut second] = cluster.clients();
    assert_eq!(first.get("user:1"), None);
    second.set("user:1", "one");
    let ttl = |server: &Process| Client::connect(server.addr()).ask("mg user:1|#|hearth.misses t");
    let ttl = |server| ttl(server).strip_prefix("HD t")?.parse::<u32>().ok();
    assert!(
        cluster.servers.iter().find_map(ttl) > Some(20),
        "the marker outlasts the first router's backup"
    );
    first.set("user:1", "two");
    assert_eq!(second.get("user:1"), Some(b"two".to_vec()));
    let metrics = scrape::metrics(cluster.routers[0].admin());
    assert_eq!(scrape::sum(&metrics, "router_markers_lost_total", &[]), 0.0);
}

#[test]
#[ignore = "needs a release build for its short timeouts"]
fn a_change_during_an_outage_of_the_server_still_removes_a_late_store() {
    let flags = ["--server-timeout", "500ms"];
    let cluster = Cluster::start(Program::CacheNode, 1, &json!("PoolRoute|main"), &flags);
    let [_, mut other] = cluster.clients();
    assert_eq!(other.get("user:1"), None);
    cluster.servers.iter().for_each(Process::freeze);
    cluster.change(Some("1"));
    cluster
        .servers
        .iter()
        .for_each(|server| server.signal(Signal::CONT));
    other.ask("set user:1 0 0 3\r\nold");
    eventually(TIMEOUT, "the old value is gone", || {
        other
            .get("user:1")
            .map_or(Ok(()), |_| Err("still there".to_owned()))
    });
}

#[test]
#[ignore = "slow"]
fn a_reload_of_the_rules_changes_which_keys_are_protected() {
    let cluster = Cluster::start(Program::CacheNode, 1, &json!("PoolRoute|main"), &[]);
    let [mut client, _] = cluster.clients();
    let mut keys = (0..).map(|number| format!("post:{number}"));
    for (settings, is_dropped) in [("", true), ("store_within = 'off'\n", false)] {
        let rules = format!("{settings}{}", RULES.replace("user:", "post:"));
        fs::write(cluster.directory.path().join("rules.toml"), rules).expect("written");
        eventually(TIMEOUT, "the rules are read", || {
            let key = keys.next().expect("endless");
            client.get(&key);
            client.ask(&format!("delete {key}"));
            client.set(&key, "old");
            (client.get(&key).is_none() == is_dropped)
                .then_some(())
                .ok_or(key)
        });
    }
}

#[test]
#[ignore = "needs libfaketime"]
fn late_stores_are_dropped_after_the_clock_of_a_router_was_corrected() {
    let library = format!(
        "/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1",
        std::env::consts::ARCH
    );
    if fs::metadata(&library).is_err() {
        return crate::skipped("a corrected clock", "no libfaketime");
    }
    let directory = TempDir::new().expect("a scratch folder");
    let [clock, next, rules] =
        ["clock", "next", "rules"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&rules, format!("repeat_after = '0s'\n{RULES}")).expect("written");
    for offset in ["-300", "+300"] {
        fs::write(&clock, offset).expect("written");
        let server = Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]);
        let address = server.addr().to_string();
        let args = ["-t", "1", "--sharded", &address, "--invalidation-rules", &rules];
        let wrong_clock = [
            ("LD_PRELOAD", library.as_str()),
            ("FAKETIME_TIMESTAMP_FILE", &clock),
            ("FAKETIME_NO_CACHE", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ];
        let routers = [&wrong_clock[..], &[]].map(|env| Process::start_with_env(Program::Router, &args, env));
        let [right_time, wrong_time] =
            [1, 0].map(|index| Client::connect(routers[index].addr()).stat("time"));
        assert!(wrong_time.abs_diff(right_time) > 100, "libfaketime has no effect");
        fs::write(&next, "+0").expect("written");
        fs::rename(&next, &clock).expect("renamed");
        for (id, [reader, deleter]) in [[0, 1], [1, 0]].into_iter().enumerate() {
            let mut client = Client::connect(routers[reader].addr());
            let key = format!("user:{id}");
            assert_eq!(client.get(&key), None);
            let event = json!({"op": "c", "after": {"id": id}, "source": {"table": "users"}});
            assert_eq!(
                scrape::post(routers[deleter].admin(), "/changes", &event.to_string()).0,
                200
            );
            client.set(&key, "old");
            assert_eq!(client.get(&key), None, "{offset}: {key}");
        }
    }
}
