//! What all monitoring agents expect of `stats`: memcached's groups, a short reply in time, and counters that only grow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tempfile::TempDir;
use tests::client::Client;
use tests::cluster::{Cluster, Layout};
use tests::process::{Process, Program};
use tests::{eventually, scrape};

use crate::operator::hearth;
use crate::targets::stock_memcached;

const TIMEOUT: Duration = Duration::from_secs(30);
const GROUPS: [&str; 6] = ["", "items", "slabs", "settings", "sizes", "extstore"];

/// The names in a group, asked in the binary protocol. `None` if the server refuses it.
fn binary_names(client: &mut Client, group: &str) -> Option<Vec<String>> {
    let length = u8::try_from(group.len()).expect("a short name");
    let header = [0x80, 0x10, 0, length, 0, 0, 0, 0, 0, 0, 0, length];
    client.send([&header[..], &[0; 12], group.as_bytes()].concat());
    let mut names = Vec::new();
    loop {
        let header = client.try_read_exact(24).expect("a header");
        let number = |bytes: &[u8]| {
            bytes
                .iter()
                .fold(0, |number, byte| number << 8 | usize::from(*byte))
        };
        let body = client.try_read_exact(number(&header[8..12])).expect("a body");
        match (number(&header[6..8]), number(&header[2..4])) {
            (0, 0) => return Some(names),
            (0, key) => names.push(String::from_utf8_lossy(&body[..key]).into_owned()),
            _ => return None,
        }
    }
}

fn text_names(client: &mut Client, group: &str) -> Option<Vec<String>> {
    client.send(format!("stats {group}\r\n"));
    let mut names = Vec::new();
    loop {
        let line = client.read_line();
        match line.strip_prefix("STAT ") {
            Some(stat) => names.extend(stat.split(' ').next().map(str::to_owned)),
            None => return (line == "END").then_some(names),
        }
    }
}

type Ask = fn(&mut Client, &str) -> Option<Vec<String>>;

/// The groups that a server answers, and the groups of each name. Names lack their class.
fn groups_of(
    cluster: &Cluster,
    ask: Ask,
) -> (BTreeSet<&'static str>, BTreeMap<String, BTreeSet<&'static str>>) {
    let mut client = cluster.client();
    let mut answered = BTreeSet::new();
    let mut places = BTreeMap::<_, BTreeSet<_>>::new();
    for group in GROUPS {
        let Some(names) = ask(&mut client, group) else {
            continue;
        };
        answered.insert(group);
        for name in names.iter().filter_map(|name| name.rsplit(':').next()) {
            places.entry(name.to_owned()).or_default().insert(group);
        }
    }
    (answered, places)
}

fn node_with_all_parts(directory: &TempDir) -> Cluster {
    let (flash, persist) = (directory.path().join("flash"), directory.path().join("persist"));
    let flash = format!("ext_path={}:64m", flash.display());
    let persist = persist.display().to_string();
    Cluster::single(
        Program::CacheNode,
        &["-t", "1", "-o", &flash, "--persist", &persist],
    )
}

#[test]
#[ignore = "needs memcached"]
fn a_name_of_memcached_stands_only_in_the_groups_where_memcached_has_it() {
    let memcached = match stock_memcached() {
        Ok(memcached) => memcached,
        Err(reason) => return crate::skipped("the groups of stats", &reason),
    };
    let directory = TempDir::new().expect("a folder");
    let extstore = format!(
        "ext_page_size=8,ext_wbuf_size=2,ext_path={}:64m",
        directory.path().join("extstore").display()
    );
    let theirs = Cluster::single(memcached, &["-t", "1", "-o", &extstore]);
    let ours = [
        ("a node", node_with_all_parts(&directory)),
        (
            "a router",
            Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &[]),
        ),
        (
            "a router of memcached",
            Cluster::routed(Layout::Sharded, memcached, 2, &[]),
        ),
    ];
    // An empty memcached does not show all its groups for a name.
    theirs.client().set("k", "v");
    for items in [0, 20] {
        for (what, cluster) in &ours {
            (0..items).for_each(|key| cluster.client().set(&format!("k{key}"), "value"));
            for (protocol, ask) in [("text", text_names as Ask), ("binary", binary_names)] {
                let what = format!("{what} with {items} items, {protocol}");
                let (mut wanted, known) = groups_of(&theirs, ask);
                wanted.remove("extstore");
                let (answered, mut places) = eventually(TIMEOUT, &what, || {
                    let found = groups_of(cluster, ask);
                    if found.0.is_superset(&wanted) {
                        Ok(found)
                    } else {
                        Err(format!("only {:?}", found.0))
                    }
                });
                assert!(answered.len() >= 5, "{what}: {answered:?}");
                // Routers read it in the plain group.
                places.entry("total_malloced".to_owned()).or_default().remove("");
                places.retain(|name, groups| known.get(name).is_some_and(|known| !groups.is_subset(known)));
                assert_eq!(places, BTreeMap::new(), "{what}");
            }
        }
    }
}

/// The digits of a figure after a year with a million requests a second. A tenth of them are sets, deletes and the other
/// usual commands have a thousandth each, and everything else has happened up to a million times.
fn digits_after_a_busy_year(name: &str, value: &str) -> usize {
    let has = |words: &str| words.split(' ').any(|word| name.contains(word));
    let digits = match name {
        "bytes_read" | "bytes_written" => 17,
        "cmd_get" | "cmd_get_count" | "get_hits" | "result_found_count" | "proxy_conn_requests" => 14,
        _ if has("get_misses _miss_ cmd_set result_stored items evict reclaim expired bytes") => 13,
        _ if has("delete not_found incr number touch cas exists add not_stored total_connections") => 11,
        "uptime" | "config_age" => 8,
        _ if has("rusage") => 15,
        _ if has("num_s num_h threads backend_total") => 3,
        // These never change.
        _ if has("pointer accepting listen cron oom robin napi") => 1,
        _ => 6,
    };
    value.len().max(digits)
}

#[test]
fn the_plain_stats_of_a_router_keep_all_names_in_4096_bytes_after_a_busy_year() {
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 2, &[]);
    let stats = cluster.client().stats("");
    // It repeats `conn_limit`. It comes last, so it cannot take the room of another name.
    let names = text_names(&mut cluster.client(), "").expect("a list");
    assert_eq!(names.last().map(String::as_str), Some("max_connections"));
    let lines = stats
        .iter()
        .filter(|(name, _)| *name != "max_connections")
        .map(|(name, value)| "STAT  \r\n".len() + name.len() + digits_after_a_busy_year(name, value));
    let bytes = lines.sum::<usize>() + "END\r\n".len();
    assert!(bytes < 4096, "{bytes} bytes");
    let mut kept = include_str!("router_stats.txt")
        .lines()
        .filter(|line| !line.starts_with('#'));
    assert_eq!(kept.find(|name| !stats.contains_key(*name)), None);
}

/// The counters in the groups and metrics that agents read.
fn counters(client: &mut Client, router: &Process) -> BTreeMap<String, f64> {
    let stats = ["", "items", "slabs"]
        .into_iter()
        .flat_map(|group| client.stats(group));
    let all = stats.filter_map(|(name, value)| Some((name, value.parse().ok()?)));
    // The series of a server end when it leaves.
    let metrics = scrape::metrics(router.admin()).into_iter();
    let is_sum = |name: &str| name.starts_with("router_pool_") || name.starts_with("mcrouter_re");
    let all = all.chain(metrics.filter(|(name, _)| is_sum(name)));
    let words =
        "total_items evict reclaim _hits _misses cmd_ _count _total{ _bucket proxy_conn_ marked_bad _failed";
    let is_counter = |name: &str| {
        words.split(' ').any(|word| name.contains(word))
            && !name.ends_with("_time")
            && !name.starts_with("num_")
    };
    all.filter(|(name, _)| is_counter(name)).collect()
}

#[test]
#[ignore = "slow"]
fn no_counter_of_a_router_falls_or_leaps_when_servers_hang_restart_leave_and_join() {
    let start = || Process::start(Program::CacheNode, &["-m", "8", "-t", "1"]);
    let mut nodes = [start(), start(), start()];
    // Only the router's own timeout can end the wait for a server that hangs.
    let list = tests::cluster::server_list(&nodes);
    let router = Process::start(Program::Router, &["--sharded", &list, "--server-timeout", "10m"]);
    let mut client = Client::connect(router.addr());
    for key in (0..600).map(|key| format!("k{key}")) {
        client.set(&key, vec![b'x'; 100_000]);
        client.get(&key);
    }
    let evictions = |nodes: &[Process]| {
        nodes
            .iter()
            .map(|node| Client::behind_router(node.addr()).stat("evictions"))
            .sum()
    };
    let evicted: u64 = evictions(&nodes);
    assert!(evicted > 100);
    eventually(TIMEOUT, "the router has the sum", || {
        let sum = client.stat("evictions");
        (sum == evicted).then_some(()).ok_or(sum.to_string())
    });
    // The changes of servers must evict nothing.
    client.exchange("flush_all\r\n", "OK\r\n");
    (0..60).for_each(|key| client.set(&format!("k{key}"), "value"));
    let mut before = counters(&mut client, &router);
    let mut check = |event: &str| {
        let now = counters(&mut client, &router);
        for (name, value) in &now {
            let was = before.get(name).copied().unwrap_or_default();
            assert!(*value >= was, "{name} fell from {was} to {value} after {event}");
        }
        assert!(
            now["evictions"] < before["evictions"] + 50.0,
            "a burst after {event}"
        );
        before.extend(now);
    };
    nodes[0].freeze();
    check("a hang");
    nodes[0].signal(rustix::process::Signal::CONT);
    check("its end");
    for words in [
        "remove n2 --yes".to_owned(),
        format!("add n2={} --yes", nodes[2].addr()),
    ] {
        let (code, text) = hearth(&router, &words);
        assert_eq!(code, 0, "{text}");
        check(&words);
    }
    nodes[1].kill();
    check("a crash");
    nodes[1] = Process::restart_node(nodes[1].addr());
    eventually(TIMEOUT, "the router asks the new process", || {
        check("a restart");
        let up = Client::connect(router.addr()).stat("num_servers_down") == 0;
        up.then_some(()).ok_or_else(String::new)
    });
    check("the end");
}

#[test]
#[ignore = "slow"]
fn the_durations_of_mcrouter_show_timeouts_after_many_quick_requests() {
    let args = [
        "-t",
        "1",
        "--server-timeout",
        "200ms",
        "--timeouts-until-tko",
        "1000000",
    ];
    let cluster = Cluster::routed(Layout::Sharded, Program::CacheNode, 1, &args);
    let mut client = cluster.client();
    let gets = |client: &mut Client, count: usize| (0..count).for_each(|_| _ = client.try_get("k"));
    gets(&mut client, 5000);
    cluster.servers[0].freeze();
    gets(&mut client, 8);
    let stats = client.stats("all");
    let metrics = scrape::metrics(cluster.router().admin());
    let of_server = stats["n0"].split([':', ' ']).nth(1).expect("avg_latency_us");
    let number = |text: &str| text.parse::<f64>().expect("a number");
    for (name, micros) in [
        ("duration_us", number(&stats["duration_us"])),
        ("avg_latency_us", number(of_server)),
        ("mcrouter_duration_us", metrics["mcrouter_duration_us"]),
        (
            "mcrouter_server_duration_us",
            scrape::sum(&metrics, "mcrouter_server_duration_us", &[]),
        ),
    ] {
        assert!(micros > 3000.0, "{name} is {micros}");
    }
    assert_eq!(stats["cmd_get_count"], "5008");
    assert!(stats["cmd_get"].contains('.'), "a rate");
}
