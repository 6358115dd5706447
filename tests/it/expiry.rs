//! Tests TTLs on a cache node: jitter, the TTLs that jitter must not change, and actual expiry.

use std::time::Duration;

use rustix::process::Signal;
use tests::{
    client::Client,
    clock::pause,
    cluster::Cluster,
    eventually,
    process::{Process, Program},
};

/// A TTL in seconds that is long enough to show jitter and never runs out during a test.
const TTL: i64 = 1000;

fn node(args: &[&str]) -> Cluster {
    Cluster::single(Program::CacheNode, args)
}

/// The remaining TTL from `mg KEY t`, in seconds. It is `-1` if the item never expires, and `None` on a miss.
#[track_caller]
fn ttl(client: &mut Client, key: &str) -> Option<i64> {
    let reply = client.ask(&format!("mg {key} t"));
    if reply == "EN" {
        return None;
    }
    let seconds = reply
        .strip_prefix("HD t")
        .and_then(|seconds| seconds.parse().ok());
    Some(seconds.unwrap_or_else(|| panic!("{reply:?}")))
}

#[track_caller]
fn store(client: &mut Client, key: &str, exptime: i64) {
    assert_eq!(client.try_set(key, exptime, b"x").expect("an answer"), "STORED");
}

/// TTLs of `count` keys stored with `TTL`.
fn ttls(client: &mut Client, count: usize) -> Vec<i64> {
    let seconds = |index: usize| {
        let key = format!("k{index}");
        store(client, &key, TTL);
        ttl(client, &key).expect("a fresh item")
    };
    (0..count).map(seconds).collect()
}

#[track_caller]
fn assert_spread(ttls: &[i64], low: i64, high: i64) {
    let (min, max) = (ttls.iter().min().copied(), ttls.iter().max().copied());
    // Allow for time passing between the set and the TTL query.
    assert!(
        min >= Some(low - 2) && max <= Some(high),
        "{min:?}..{max:?} is not within {low}..{high}"
    );
    // With hundreds of samples, some fall in both the lowest and the highest fifth of the range.
    let fifth = (high - low) / 5;
    assert!(
        min < Some(low + fifth) && max > Some(high - fifth),
        "{min:?}..{max:?} does not fill {low}..{high}"
    );
}

#[test]
fn without_jitter_the_ttl_is_the_one_asked_for() {
    let cluster = node(&["--ttl-jitter", "0"]);
    for seconds in ttls(&mut cluster.client(), 100) {
        assert!((TTL - 2..=TTL).contains(&seconds), "{seconds}");
    }
}

#[test]
fn nodes_inside_a_router_have_the_same_flag() {
    let router = Process::start(Program::Router, &["--embedded", "2", "--ttl-jitter", "0"]);
    for seconds in ttls(&mut Client::connect(router.addr()), 100) {
        assert!((TTL - 2..=TTL).contains(&seconds), "{seconds}");
    }
}

#[test]
fn by_default_no_item_outlives_its_ttl() {
    let cluster = node(&[]);
    assert_spread(&ttls(&mut cluster.client(), 500), 900, 1000);
    let router = Process::start(Program::Router, &["--embedded", "2"]);
    assert_spread(&ttls(&mut Client::connect(router.addr()), 500), 900, 1000);
}

#[test]
fn symmetric_jitter_moves_a_ttl_both_ways() {
    let cluster = node(&["--ttl-jitter-mode", "symmetric"]);
    assert_spread(&ttls(&mut cluster.client(), 500), 900, 1100);
}

#[test]
fn early_jitter_only_shortens() {
    let cluster = node(&["--ttl-jitter", "20%", "--ttl-jitter-mode", "early"]);
    assert_spread(&ttls(&mut cluster.client(), 500), 800, 1000);
}

#[test]
fn a_unix_time_is_shortened_with_the_option_for_it() {
    let cluster = node(&["--ttl-jitter-absolute"]);
    let mut client = cluster.client();
    let left = |index: usize| {
        let key = format!("k{index}");
        store(
            &mut client,
            &key,
            tests::clock::unix_seconds().cast_signed() + 100 * TTL,
        );
        ttl(&mut client, &key).expect("a fresh item") / 100
    };
    assert_spread(&Vec::from_iter((0..500).map(left)), 900, 1000);
}

#[test]
fn jitter_applies_to_sets_but_not_to_add_or_touch() {
    let cluster = node(&[]);
    let mut client = cluster.client();
    let mut meta = Vec::new();
    for index in 0..300 {
        let key = format!("k{index}");
        client.exchange(format!("ms {key} 1 T{TTL}\r\nx\r\n"), "HD\r\n");
        meta.push(ttl(&mut client, &key).expect("a stored item"));
        client.exchange(format!("add lock{index} 0 {TTL} 1\r\nx\r\n"), "STORED\r\n");
        let left = ttl(&mut client, &format!("lock{index}")).expect("a lock");
        assert!((TTL - 2..=TTL).contains(&left), "a lock of {left} s");
        assert_eq!(client.ask(&format!("touch {key} {TTL}")), "TOUCHED");
        let left = ttl(&mut client, &key).expect("a touched item");
        assert!((TTL - 2..=TTL).contains(&left), "touched for {left} s");
    }
    assert_spread(&meta, 900, 1000);
}

#[test]
fn jitter_does_not_change_zero_or_negative_exptimes() {
    let cluster = node(&["--ttl-jitter", "50%"]);
    let mut client = cluster.client();
    for index in 0..100 {
        let key = format!("k{index}");
        store(&mut client, &key, 0);
        assert_eq!(ttl(&mut client, &key), Some(-1));
        store(&mut client, &key, -1);
        assert_eq!(ttl(&mut client, &key), None);
    }
}

#[test]
fn an_item_is_gone_when_its_time_is_over() {
    let cluster = node(&["--ttl-jitter", "0"]);
    let mut client = cluster.client();
    store(&mut client, "short", 2);
    store(&mut client, "long", 1000);
    assert_eq!(client.get("short"), Some(b"x".to_vec()));
    eventually(
        Duration::from_secs(10),
        "an item of two seconds is gone",
        || match client.get("short") {
            None => Ok(()),
            Some(_) => Err("still there".into()),
        },
    );
    assert_eq!(client.get("long"), Some(b"x".to_vec()));
    client.exchange("add short 0 0 1\r\ny\r\n", "STORED\r\n");
    client.exchange("replace gone 0 0 1\r\ny\r\n", "NOT_STORED\r\n");
}

#[test]
fn a_touch_keeps_an_item_alive() {
    let cluster = node(&["--ttl-jitter", "0"]);
    let mut client = cluster.client();
    store(&mut client, "touched", 2);
    store(&mut client, "left", 2);
    assert_eq!(client.ask("touch touched 1000"), "TOUCHED");
    eventually(
        Duration::from_secs(10),
        "the item that was not touched is gone",
        || match client.get("left") {
            None => Ok(()),
            Some(_) => Err("still there".into()),
        },
    );
    assert_eq!(client.get("touched"), Some(b"x".to_vec()));
}

#[test]
fn a_delayed_flush_removes_items_stored_before_it() {
    let cluster = node(&[]);
    let mut client = cluster.client();
    store(&mut client, "before", 0);
    assert_eq!(client.ask("flush_all 2"), "OK");
    assert_eq!(client.get("before"), Some(b"x".to_vec()));
    eventually(Duration::from_secs(10), "the flush comes", || {
        match client.get("before") {
            None => Ok(()),
            Some(_) => Err("still there".into()),
        }
    });
    eventually(
        Duration::from_secs(5),
        "what is stored after the flush stays",
        || {
            store(&mut client, "after", 0);
            client.get("after").map(|_| ()).ok_or_else(|| "a miss".into())
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_request_that_has_waited_in_a_stall_sees_the_time_after_it() {
    let nodes = [(); 8].map(|()| Process::start(Program::CacheNode, &["--ttl-jitter", "0"]));
    let mut clients = nodes.each_ref().map(|node| Client::connect(node.addr()));
    for (node, client) in nodes.iter().zip(&mut clients) {
        store(client, "lock", 2);
        node.signal(Signal::STOP);
    }
    pause(Duration::from_secs(3));
    for (node, client) in nodes.iter().zip(&mut clients) {
        client.send("add lock 0 60 1\r\nx\r\n");
        node.signal(Signal::CONT);
        client.expect("STORED\r\n");
    }
}
