//! A client reads its own writes on one connection. With every route handle that stores data, pipelined
//! requests get the same replies as from a single memcached.

use std::{collections::BTreeSet, io::Write as _};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use tempfile::TempDir;
use tests::{
    client::Client,
    fake::FakeServer,
    process::{Process, Program, run_to_end},
};

/// One route per handle. Pools `A` and `B` have one server, and `ABC` has three. `LANES` has three servers
/// with several connections to each.
const ROUTES: &[(&str, &str)] = &[
    ("AllFastestRoute", r#""AllFastestRoute|Pool|ABC""#),
    ("AllInitialRoute", r#""AllInitialRoute|Pool|ABC""#),
    ("AllMajorityRoute", r#""AllMajorityRoute|Pool|ABC""#),
    ("AllSyncRoute", r#""AllSyncRoute|Pool|ABC""#),
    (
        "BigValueRoute",
        r#"{"type": "BigValueRoute", "target": "PoolRoute|ABC", "split_threshold": 300}"#,
    ),
    (
        "BlackholeRoute",
        r#"{"type": "BlackholeRoute", "default": "PoolRoute|ABC", "policies": {"key": [{"op": "equals", "value": "none"}]}}"#,
    ),
    (
        "CoalesceRoute",
        r#"{"type": "CoalesceRoute", "target": "PoolRoute|ABC"}"#,
    ),
    (
        "FailoverRoute",
        r#"{"type": "FailoverRoute", "children": ["PoolRoute|ABC", "PoolRoute|A"]}"#,
    ),
    (
        "FailoverWithExptimeRoute",
        r#"{"type": "FailoverWithExptimeRoute", "normal": "PoolRoute|ABC", "failover": "PoolRoute|A"}"#,
    ),
    (
        "HashRoute",
        r#"{"type": "HashRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#,
    ),
    (
        "HashStopAllowListRoute",
        r#"{"type": "HashStopAllowListRoute", "target": "PoolRoute|ABC", "prefixes": ["Hash"]}"#,
    ),
    (
        "HostIdRoute",
        r#"{"type": "HostIdRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#,
    ),
    (
        "KeyParseRoute",
        r#"{"type": "KeyParseRoute", "target": "PoolRoute|ABC", "num_routing_parts": 2, "delimiter": ":"}"#,
    ),
    (
        "KeySplitRoute",
        r#"{"type": "KeySplitRoute", "destination": "PoolRoute|ABC", "replicas": 3, "all_sync": true}"#,
    ),
    (
        "L1L2CacheRoute",
        r#"{"type": "L1L2CacheRoute", "l1": "PoolRoute|A", "l2": "PoolRoute|B", "upgradingL1Exptime": 50}"#,
    ),
    (
        "L1L2SizeSplitRoute",
        r#"{"type": "L1L2SizeSplitRoute", "l1": "PoolRoute|A", "l2": "PoolRoute|B", "threshold": 300}"#,
    ),
    (
        "LatencyInjectionRoute",
        r#"{"type": "LatencyInjectionRoute", "child": "PoolRoute|ABC", "before_latency_ms": 1}"#,
    ),
    (
        "LatestRoute",
        r#"{"type": "LatestRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#,
    ),
    (
        "LoadBalancerRoute",
        r#"{"type": "LoadBalancerRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#,
    ),
    (
        "LoggingRoute",
        r#"{"type": "LoggingRoute", "target": "PoolRoute|ABC"}"#,
    ),
    (
        "MigrateRoute",
        r#"{"type": "MigrateRoute", "from": "PoolRoute|A", "to": "PoolRoute|B", "start_time": 1, "interval": 1}"#,
    ),
    (
        "MissFailoverRoute",
        r#"{"type": "MissFailoverRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#,
    ),
    (
        "ModifyExptimeRoute",
        r#"{"type": "ModifyExptimeRoute", "target": "PoolRoute|ABC", "exptime": 1000, "action": "min"}"#,
    ),
    (
        "ModifyKeyRoute",
        r#"{"type": "ModifyKeyRoute", "target": "PoolRoute|ABC", "ensure_key_prefix": "app:"}"#,
    ),
    (
        "NearCacheRoute",
        r#"{"type": "NearCacheRoute", "target": "PoolRoute|ABC", "admit": "all"}"#,
    ),
    (
        "OperationSelectorRoute",
        r#"{"type": "OperationSelectorRoute", "default_policy": "PoolRoute|ABC"}"#,
    ),
    (
        "OriginalClientHashRoute",
        r#"{"type": "OriginalClientHashRoute", "children": ["PoolRoute|A", "PoolRoute|B"]}"#,
    ),
    (
        "OutstandingLimitRoute",
        r#"{"type": "OutstandingLimitRoute", "target": "PoolRoute|ABC", "max_outstanding": 2}"#,
    ),
    ("PoolRoute", r#""PoolRoute|LANES""#),
    (
        "PrefixPolicyRoute",
        r#"{"type": "PrefixPolicyRoute", "default_policy": "PoolRoute|ABC"}"#,
    ),
    (
        "PrefixSelectorRoute",
        r#"{"type": "PrefixSelectorRoute", "wildcard": "PoolRoute|ABC"}"#,
    ),
    (
        "RandomPlacementRoute",
        r#"{"type": "RandomPlacementRoute", "pool": "ABC"}"#,
    ),
    (
        "RandomRoute",
        r#"{"type": "RandomRoute", "children": ["PoolRoute|ABC", "PoolRoute|ABC"]}"#,
    ),
    (
        "RateLimitRoute",
        r#"{"type": "RateLimitRoute", "target": "PoolRoute|ABC", "rates": {"gets_rate": 1000000}}"#,
    ),
    ("ReplicatedPoolRoute", r#""ReplicatedPoolRoute|ABC""#),
    (
        "RoutingGroupRoute",
        r#"{"type": "RoutingGroupRoute", "default_policy": "PoolRoute|ABC"}"#,
    ),
    (
        "SaltedFailoverRoute",
        r#"{"type": "SaltedFailoverRoute", "pool": "ABC"}"#,
    ),
    (
        "ShadowRoute",
        r#"{"type": "ShadowRoute", "target": "PoolRoute|A", "shadows": [{"target": "PoolRoute|B"}]}"#,
    ),
    (
        "SlowWarmUpRoute",
        r#"{"type": "SlowWarmUpRoute", "target": "PoolRoute|A", "failoverTarget": "PoolRoute|A"}"#,
    ),
    (
        "StagingRoute",
        r#"{"type": "StagingRoute", "warm": "PoolRoute|A", "staging": "PoolRoute|B"}"#,
    ),
    (
        "WarmUpRoute",
        r#"{"type": "WarmUpRoute", "cold": "PoolRoute|A", "warm": "PoolRoute|B"}"#,
    ),
    // The following routes combine handles that each send extra requests of their own.
    (
        "near",
        r#"{"type": "NearCacheRoute", "admit": "all", "target": {"type": "CoalesceRoute", "target": "ReplicatedPoolRoute|ABC"}}"#,
    ),
    (
        "big",
        r#"{"type": "BigValueRoute", "split_threshold": 300, "target": {"type": "WarmUpRoute", "cold": "ReplicatedPoolRoute|ABC", "warm": "PoolRoute|A"}}"#,
    ),
];

/// Route handles that are exempt from read-your-writes. They store nothing, reply before contacting a server,
/// or deliberately drop some sets.
const FORGETFUL: [&str; 5] = [
    "AllAsyncRoute",
    "DevNullRoute",
    "ErrorRoute",
    "LeaseRoute",
    "NullRoute",
];

#[test]
#[ignore = "needs memcached"]
fn every_route_answers_a_pipeline_like_one_memcached() {
    let args = ["-m", "64", "-t", "1", "--ttl-jitter", "0"];
    let nodes: Vec<Process> = (0..4)
        .map(|_| Process::start(Program::CacheNode, &args))
        .collect();
    let [a, b, c, model] = [0, 1, 2, 3].map(|node: usize| nodes[node].addr());
    let policies: Vec<_> = ROUTES
        .iter()
        .map(|(name, route)| format!(r#""{name}:": {route}"#))
        .collect();
    let config = format!(
        r#"{{"pools": {{"A": {{"servers": ["a={a}"]}}, "B": {{"servers": ["b={b}"]}},
                       "ABC": {{"servers": ["a={a}", "b={b}", "c={c}"]}},
                       "LANES": {{"servers": ["la={a}", "lb={b}", "lc={c}"], "connections_per_server": 3}}}},
            "route": {{"type": "PrefixSelectorRoute", "policies": {{{}}}}}}}"#,
        policies.join(",\n")
    );
    let directory = TempDir::new().expect("a scratch folder");
    let router = Process::start_router(
        directory.path(),
        &config,
        &["-t", "1", "--flush-all-policy", "broadcast"],
    );
    let (mut client, mut model) = (Client::connect(router.addr()), Client::connect(model));
    let mut failures = Vec::new();
    for (handle, _) in ROUTES {
        for seed in 0..40 {
            let said = batch(handle, &mut SmallRng::seed_from_u64(seed));
            let (seen, expected) = (answers(&mut client, &said), answers(&mut model, &said));
            if seen != expected {
                failures.push(format!(
                    "{handle}, seed {seed}:\n{}\nanswered {seen:?}\nand not  {expected:?}",
                    said.lines().map(shortened).collect::<Vec<_>>().join("~")
                ));
                break;
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

#[test]
fn every_route_handle_is_covered_by_the_read_your_writes_test() {
    let (_, schema, _) = run_to_end(Program::Router, &["--schema"]);
    let schema: serde_json::Value = serde_json::from_str(&schema).expect("JSON");
    let names = schema
        .pointer("/$defs/route/anyOf/1/properties/type/enum")
        .expect("names of handles");
    let names = names
        .as_array()
        .expect("names")
        .iter()
        .filter_map(|name| name.as_str());
    let held: BTreeSet<_> = ROUTES.iter().map(|(name, _)| *name).chain(FORGETFUL).collect();
    let left_out: Vec<_> = names
        .filter(|name| *name != "Pool" && !held.contains(name))
        .collect();
    assert!(left_out.is_empty(), "no route in ROUTES: {left_out:?}");
}

/// Generates a random pipeline of requests for a few keys. A key is not written after it has been read,
/// because a route that reads twice could return the later write.
fn batch(handle: &str, rng: &mut SmallRng) -> String {
    let mut said = String::new();
    let mut read = BTreeSet::new();
    for _ in 0..rng.random_range(2..25) {
        let key = format!("{handle}:{}", rng.random_range(0..3));
        let length = *[0, 1, 7, 299, 301, 1000].choose(rng).expect("a length");
        let value = rng.random_range('a'..='z').to_string().repeat(length);
        let noreply = *["", " noreply"].choose(rng).expect("one");
        let writes = !read.contains(&key) && rng.random_bool(0.7);
        said += &match rng.random_range(0..11) {
            0 if writes => format!("ms {key} {length} T500 F5\r\n{value}\r\n"),
            1 if writes => format!("add {key} 5 0 {length}\r\n{value}\r\n"),
            2 if writes => format!("replace {key} 5 0 {length}{noreply}\r\n{value}\r\n"),
            // Set a short value first, because values that are split or stored elsewhere do not support
            // append.
            3 if writes => {
                let verb = *["append", "prepend"].choose(rng).expect("a verb");
                format!("set {key} 5 0 1\r\n1\r\n{verb} {key} 0 0 7{noreply}\r\nabcdefg\r\n")
            }
            4 if writes => format!("set {key} 5 0 2{noreply}\r\n10\r\nincr {key} 5\r\n"),
            5 if writes => format!("delete {key}{noreply}\r\n"),
            6 if writes => format!("md {key}\r\n"),
            7 if writes => format!("touch {key} 900\r\n"),
            8 if writes && read.is_empty() => "flush_all\r\n".to_owned(),
            _ if writes => format!("set {key} 5 0 {length}{noreply}\r\n{value}\r\n"),
            kind => {
                read.insert(key.clone());
                match kind {
                    0 => format!("gat 900 {key}\r\n"),
                    1..4 => format!("mg {key} v f k\r\n"),
                    4 => {
                        read.extend((0..3).map(|other| format!("{handle}:{other}")));
                        format!("get {handle}:0 {handle}:1 {handle}:2\r\n")
                    }
                    _ => format!("get {key}\r\n"),
                }
            }
        };
    }
    said
}

/// Sends the pipelined requests and returns all reply lines.
fn answers(client: &mut Client, said: &str) -> Vec<String> {
    client.send(format!("{said}mn\r\n"));
    let lines = std::iter::from_fn(|| Some(client.read_line()).filter(|line| line != "MN"));
    lines.map(shortened).collect()
}

/// Shortens a long line to its start and its length, for readable failure messages.
fn shortened(line: impl Into<String>) -> String {
    let line = line.into();
    let length = line.len();
    if length > 40 {
        format!("{}…{length}", &line[..10])
    } else {
        line
    }
}

#[test]
fn a_delete_does_not_overtake_a_meta_get_that_waits_for_the_servers_version() {
    let server = FakeServer::start(|line, stream| match line.split(' ').next() {
        Some("mg") => stream.write_all(b"VA 1 f0\r\nx\r\n"),
        _ => stream.write_all(b"DELETED\r\n"),
    });
    let router = Process::start(
        Program::Router,
        &["--sharded", &server.addr().to_string(), "-t", "1"],
    );
    let mut client = Client::connect(router.addr());
    client.exchange("mg k v\r\ndelete k\r\n", "VA 1\r\nx\r\nDELETED\r\n");
    let asked = server.asked();
    let place = |verb: &str| asked.iter().position(|line| line.starts_with(verb));
    assert!(place("mg") < place("delete"), "{asked:?}");
}
