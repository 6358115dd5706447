//! Server connections that break in the middle of a reply. The router must reconnect, and no client may
//! receive another request's reply.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use tests::{
    client::Client,
    clock::now,
    eventually,
    fault::{FaultProxy, Side},
    load::{Load, Plan},
    process::{Process, Program},
};

/// A request for each kind of reply, with the longest reply that it can get.
const EXCHANGES: [(&str, &str); 12] = [
    ("get mine\r\n", "VALUE mine 5 8\r\nmy value\r\nEND\r\n"),
    (
        "gets mine\r\n",
        "VALUE mine 5 8 18446744073709551615\r\nmy value\r\nEND\r\n",
    ),
    (
        "get mine other nothing\r\n",
        "VALUE mine 5 8\r\nmy value\r\nVALUE other 0 5\r\nother\r\nEND\r\n",
    ),
    ("get nothing\r\n", "END\r\n"),
    ("mg mine f v k t\r\n", "VA 8 f5 kmine t-1\r\nmy value\r\n"),
    ("mg nothing v k O7\r\n", "EN\r\n"),
    ("set scratch 0 0 2\r\nab\r\n", "STORED\r\n"),
    ("ms scratch 2 c O1\r\nab\r\n", "HD c18446744073709551615 O1\r\n"),
    ("delete nothing\r\n", "NOT_FOUND\r\n"),
    ("md nothing q\r\nmn\r\n", "NF\r\n"),
    ("incr number 1\r\n", "99999999\r\n"),
    ("touch mine 0\r\n", "TOUCHED\r\n"),
];

#[test]
#[ignore = "slow without a release build"]
fn a_connection_that_ends_at_any_byte_of_a_reply_costs_that_reply_only() {
    let node = Process::start(Program::CacheNode, &["-t", "1"]);
    let link = FaultProxy::start(node.addr());
    let router = Process::start(
        Program::Router,
        &["-t", "1", "--sharded", &link.addr().to_string()],
    );
    let mut client = Client::connect(router.addr());
    client.exchange("set mine 5 0 8\r\nmy value\r\n", "STORED\r\n");
    client.exchange("set other 0 0 5\r\nother\r\n", "STORED\r\n");
    client.exchange("set number 0 0 1\r\n1\r\n", "STORED\r\n");
    for (request, longest) in EXCHANGES {
        for length in 0..longest.len() {
            link.cut_after(Side::Server, length);
            let mut victim = Client::connect(router.addr());
            victim.send(request);
            victim.send("version\r\n");
            while !victim.read_line().starts_with("VERSION") {}
            eventually(
                Duration::from_secs(10),
                "the server is cut off and asked again",
                || match client.get("mine") {
                    Some(value) if link.has_cut() => {
                        assert_eq!(value, b"my value");
                        Ok(())
                    }
                    other => Err(format!("{other:?} after {length} bytes for {request:?}")),
                },
            );
            // Pipeline different kinds of requests. If replies were out of sync with requests, this exchange
            // would fail.
            client.exchange(
                "mg other v\r\nget mine\r\nmg mine v k\r\nget other\r\n",
                "VA 5\r\nother\r\nVALUE mine 5 8\r\nmy value\r\nEND\r\nVA 8 kmine\r\nmy value\r\nVALUE other 0 5\r\nother\r\nEND\r\n",
            );
        }
    }
}

/// The time limit for the router to use a server again once it is reachable.
const BACK_WITHIN: Duration = Duration::from_secs(1);

/// Breaks server connections at random byte offsets while several clients run a mixed load.
/// `HEARTH_BROKEN_LINKS` sets the number of breaks (default 300).
#[test]
#[ignore = "slow"]
fn connections_that_break_at_random_bytes_never_return_another_keys_value() {
    let breaks = std::env::var("HEARTH_BROKEN_LINKS").map_or(300, |count| count.parse().expect("a number"));
    let nodes: Vec<_> = (0..3)
        .map(|_| Process::start(Program::CacheNode, &["-t", "1"]))
        .collect();
    let links: Vec<_> = nodes.iter().map(|node| FaultProxy::start(node.addr())).collect();
    let servers: Vec<_> = links.iter().map(|link| link.addr().to_string()).collect();
    let router = Process::start(Program::Router, &["-t", "2", "--sharded", &servers.join(",")]);
    let load = Load::start(
        router.addr(),
        &Plan {
            workers: 8,
            keys_per_worker: 60,
            sets: 0.3,
            deletes: 0.1,
            keys_per_get: 20,
            meta: 0.4,
            padding: 2000,
            ..Plan::default()
        },
    );
    let mut rng = SmallRng::seed_from_u64(20_261_223);
    let mut client = Client::connect(router.addr());
    let mut slowest = Duration::ZERO;
    for _ in 0..breaks {
        let link = &links[rng.random_range(0..links.len())];
        let side = if rng.random() { Side::Server } else { Side::Client };
        link.cut_after(side, rng.random_range(0..20_000));
        eventually(Duration::from_secs(20), "the connection breaks", || {
            if link.has_cut() {
                Ok(())
            } else {
                Err(format!("{side:?} goes on"))
            }
        });
        slowest = slowest.max(until_all_answer(&mut client));
    }
    let tally = load.stop();
    tally.assert_sound();
    assert!(tally.hits > breaks, "{tally:?}");
    assert!(slowest < BACK_WITHIN, "a server was back after {slowest:?} only");
}

/// Waits until sets succeed on every server. Returns how long that took.
fn until_all_answer(client: &mut Client) -> Duration {
    const KEYS: usize = 20;
    let sets: String = (0..KEYS)
        .map(|key| format!("set probe-{key} 0 0 1\r\n1\r\n"))
        .collect();
    let started = now();
    eventually(Duration::from_secs(20), "every server answers", || {
        client.send(&sets);
        let replies: Vec<_> = (0..KEYS).map(|_| client.read_line()).collect();
        if replies.iter().all(|reply| reply == "STORED") {
            Ok(())
        } else {
            Err(format!("{replies:?}"))
        }
    });
    started.elapsed()
}
