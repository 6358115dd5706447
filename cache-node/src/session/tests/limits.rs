//! The node's own and its long commands stay within their limits, whatever they are sent. Failures print their seed.

use std::task::Waker;

use bytes::BytesMut;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use placement::HashKind;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::Talk;
use crate::session::stream::{ReplyStream, StreamProgress};
use crate::session::{Next, Session};

fn ring(hash: &str, servers: usize, weight: f64, replicas: usize) -> Value {
    let servers =
        Vec::from_iter((0..servers).map(|number| json!([format!("cache-{number}"), weight.to_bits()])));
    let hashing = json!({"salt": [], "skip_prefix": [], "hash_tag": null, "slots": 1, "buckets": null});
    json!({"hash": hash, "servers": servers, "hashing": hashing, "copies": replicas, "zones": []})
}

fn held(ring: Value) -> Value {
    json!({"held": [ring, [0]]})
}

fn select(json: &[u8]) -> String {
    let line = |piece| format!("hearth select {}\r\n", percent_encode(piece, NON_ALPHANUMERIC));
    json.chunks(600).map(line).collect()
}

fn send(talk: &mut Talk, selection: &Value, verb: &str) -> String {
    talk.text(&format!(
        "{}hearth {verb}\r\n",
        select(selection.to_string().as_bytes())
    ))
}

#[test]
fn a_short_selection_that_would_take_much_memory_or_time_is_refused() {
    let with = |name: &str, value: Value| {
        let mut ring = ring("Ch3", 1, 1.0, 1);
        ring["servers"][0][0] = "n".repeat(2000).into();
        ring["hashing"][name] = value;
        held(ring)
    };
    let mut talk = Talk::new();
    for (what, selection) in [
        ("points", held(ring("ring:10000", 1, 400.0, 1))),
        (
            "many rings",
            json!({"all": vec![held(ring("ring:10000", 1, 20.0, 1)); 12]}),
        ),
        ("slots of a weight", held(ring("modulo-twemproxy", 4, 1e6, 1))),
        ("slots of a name", with("slots", 60_000.into())),
        ("copies", held(ring("rendezvous", 200, 1.0, 200))),
        ("parts", json!({"matching": vec![[0_u8; 0]; 5000]})),
        ("sets", json!({"any": vec![json!({"any": []}); 60_000]})),
    ] {
        assert!(
            send(&mut talk, &selection, "list").starts_with("CLIENT_ERROR the selection"),
            "{what}"
        );
        assert_eq!(talk.node.connection_memory.held_bytes(), 0, "{what}");
    }
}

#[test]
fn a_change_of_a_thousand_servers_is_prepared_beside_the_worker_and_keeps_its_place() {
    for (hash, replicas) in [("rendezvous", 3), ("ketama", 1)] {
        let (before, after) = (ring(hash, 1000, 1.0, replicas), ring(hash, 1001, 1.0, replicas));
        let gained = json!({"gained": {"before": before, "after": after, "by": [[1000, null]]}});
        let selection = json!({"not": {"all": [gained, held(before)]}});
        let mut talk = Talk::new();
        talk.text(&format!(
            "set old 0 0 1\r\nx\r\n{}",
            select(selection.to_string().as_bytes())
        ));
        let rest = b"hearth forget\r\nmg old\r\n";
        let (served, replies) = talk.serve(rest, usize::MAX);
        assert_eq!((served.consumed, replies.len()), (0, 0), "{hash}");
        let Next::ReplyStream(waiting) = served.next else {
            panic!("{served:?}")
        };
        talk.feed(waiting);
        assert_eq!(talk.send(rest).0, b"OK 1\r\nEN\r\n", "{hash}");
    }
}

#[test]
fn orders_share_the_limits_of_memory_and_time_until_they_are_finished() {
    for selection in [
        held(ring("ring:10000", 1, 2.0, 1)),
        held(ring("rendezvous", 100, 1.0, 20)),
    ] {
        let mut talk = Talk::with(|config| config.connection_memory_bytes = 8 << 20);
        let taken = (0..10)
            .take_while(|_| send(&mut talk, &selection, "forget") != "BUSY\r\n")
            .count();
        assert!((1..10).contains(&taken), "{taken}");
        assert!(talk.node.connection_memory.held_bytes() <= 2 << 20);
        while talk.node.forget_some() {}
        assert_eq!(talk.node.connection_memory.held_bytes(), 0);
        assert!(send(&mut talk, &selection, "forget").starts_with("OK "));
    }
}

/// Replaces some numbers, lists and names of a selection by odd ones.
fn mutate(value: &mut Value, rng: &mut SmallRng) {
    let numbers = [
        0,
        1,
        2,
        3,
        255,
        1 << 16,
        u64::MAX,
        0.5_f64.to_bits(),
        1e6_f64.to_bits(),
        f64::NAN.to_bits(),
    ];
    match value {
        Value::Number(_) if rng.random_ratio(1, 10) => *value = json!(numbers.choose(rng)),
        Value::String(text) if rng.random_ratio(1, 30) => {
            *text = ["", ":", "cache-0", "é:11211"].choose(rng).unwrap().to_string()
        }
        Value::Array(list) if rng.random_ratio(1, 40) => list.truncate(rng.random_range(0..2)),
        Value::Array(list) => list.iter_mut().for_each(|part| mutate(part, rng)),
        Value::Object(fields) => fields.values_mut().for_each(|part| mutate(part, rng)),
        _unchanged => {}
    }
}

fn any_ring(rng: &mut SmallRng) -> Value {
    let hash = *Vec::from_iter(HashKind::names()).choose(rng).unwrap();
    let mut ring = ring(hash, rng.random_range(1..4), 1.0, rng.random_range(1..4));
    if rng.random() {
        let buckets = json!({"total": 7, "by_prefix": [["k", 2]], "keyspace": "b"});
        ring["hashing"] = json!({"salt": [1], "skip_prefix": [107], "hash_tag": [123, 125], "slots": 1, "buckets": buckets});
        ring["zones"] = json!(["a", null]);
    }
    ring
}

#[test]
fn any_selection_is_answered_once_and_leaves_no_memory() {
    let mut talk = Talk::with(|config| config.connection_memory_bytes = 4 << 20);
    let mut served = 0;
    for seed in 0..1000 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let mut selection = match rng.random_range(0..3) {
            0 => json!({"not": held(any_ring(rng))}),
            1 => {
                json!({"gained": {"before": any_ring(rng), "after": any_ring(rng), "by": [[0, 1], [1, null]]}})
            }
            _ => json!({"any": [{"matching": [[107], [49], []]}, held(any_ring(rng))]}),
        };
        mutate(&mut selection, rng);
        let mut json = selection.to_string().into_bytes();
        if rng.random_ratio(1, 5) {
            let at = rng.random_range(0..json.len());
            json[at] = rng.random();
        }
        talk.text("ms k 0\r\n\r\nms k{1} 0\r\n\r\nms |#| 0\r\n\r\n");
        let verb = ["list", "forget"].choose(rng).unwrap();
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let reply = talk.text(&format!("{}hearth {verb}\r\n", select(&json)));
            while talk.node.forget_some() {}
            reply
        }));
        let reply = outcome.unwrap_or_else(|_panic| panic!("seed {seed}: {selection}"));
        let is_served = reply.starts_with("OK ") || reply.ends_with("END\r\n");
        assert!(
            is_served || reply.starts_with("CLIENT_ERROR "),
            "seed {seed}: {reply}"
        );
        assert!(!reply.contains("bug"), "seed {seed}: {selection}");
        assert_eq!(reply.matches("\r\n").count(), 1, "seed {seed}: {reply}");
        assert_eq!(talk.node.connection_memory.held_bytes(), 0, "seed {seed}");
        served += u32::from(is_served);
    }
    assert!(served > 150, "only {served} selections were valid");
}

#[test]
fn any_line_of_the_nodes_own_commands_is_answered_or_ends_its_connection() {
    let long = "w".repeat(251);
    let commands = [
        "hearth",
        "hearth hello",
        "hearth fence",
        "hearth epoch",
        "hearth select",
        "stats",
        "stats cachedump",
    ];
    let words = [
        "list",
        "forget",
        "conns",
        "detail",
        "dump",
        "on",
        "sizes",
        "forecast",
        "findings",
        "sample",
        "0",
        "1",
        "-1",
        "18446744073709551615",
        "18446744073709551616",
        "%",
        "%0a",
        "%zz",
        "{\"all\":[]}",
        "\t",
        "\0",
        "é",
        "",
        &long,
    ];
    let mut talk = Talk::new();
    talk.text("set a:1 0 0 1\r\nx\r\n");
    for seed in 0..3000 {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let mut line = commands.choose(rng).unwrap().to_string();
        for _word in 0..rng.random_range(0..5) {
            line = format!("{line} {}", words.choose(rng).unwrap());
        }
        match talk.send(format!("{line}\r\nmn\r\n").as_bytes()) {
            (replies, Next::Read { .. }) => assert!(replies.ends_with(b"MN\r\n"), "seed {seed}: {line}"),
            (_replies, Next::Close) => talk.session = Session::default(),
            other => panic!("seed {seed}: {line}: {other:?}"),
        }
    }
}

#[test]
fn long_commands_answer_in_short_pieces_and_many_together_take_no_longer() {
    let mut talk = Talk::new();
    talk.text("stats detail on\r\n");
    talk.text(&String::from_iter(
        (0..5000).map(|key| format!("ms {key}:k 0 q\r\n\r\n")),
    ));
    let mut order = |command: &str| match talk.serve(format!("{command}\r\n").as_bytes(), 1).0.next {
        Next::ReplyStream(order) => order,
        other => panic!("{command}: {other:?}"),
    };
    let orders = [
        "stats sizes",
        "stats cachedump 1 0",
        "lru_crawler metadump all",
        "stats detail dump",
    ]
    .map(&mut order);
    let node = &talk.node;
    let mut out = BytesMut::new();
    let begin = |order, out: &mut BytesMut| Session::default().begin_stream(order, node, out);
    let pieces = |mut stream: ReplyStream<'_>| {
        let mut out = BytesMut::new();
        (0..)
            .take_while(|_| stream.go_on(node, &mut out, Waker::noop()) == StreamProgress::More)
            .count()
    };
    let alone = orders.map(|order| pieces(begin(order, &mut out).unwrap()));
    assert!(alone.iter().all(|pieces| *pieces >= 4), "{alone:?}");
    let mut running = Vec::from_iter(std::iter::from_fn(|| begin(orders[0], &mut out)).take(100));
    assert!(begin(orders[2], &mut out).is_none());
    assert!(out.starts_with(b"SERVER_ERROR ") && out.ends_with(b"crawler request\r\n"));
    assert_eq!(running.len(), 32);
    assert!(pieces(running.remove(0)) >= 24 * alone[0]);
    assert!(begin(orders[2], &mut out).is_some());
}
