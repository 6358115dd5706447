//! Counts the round trips of long multigets, without a clock, and checks what a wrong size estimate costs.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use router::Options;
use router::embedded::Handle;

use crate::support::{Client, TIMEOUT, fake_server, metric};

/// Keys with this prefix are answered at once. Behind a full window, `get release` would wait.
const UNHELD: &str = "unheld:";

enum Event {
    /// The server holds the first request of a round trip.
    Holding,
    /// The client has its whole reply.
    Answered,
}

/// A router with one thread, in front of servers that answer a multiget only after `get release`.
///
/// The router sends all of a portion before it reads another client's request. So each `get release` ends exactly
/// one round trip.
struct Bench {
    router: Handle,
    releasing: Client,
    events: (Sender<Event>, Receiver<Event>),
}

impl Bench {
    fn start() -> Self {
        Self::with(|server| vec!["--sharded".to_owned(), server().to_string()])
    }

    fn with_little_memory() -> Self {
        Self::with(|server| {
            let flags = format!("--sharded {} -I 1m --client-memory 8MiB", server());
            flags.split(' ').map(str::to_owned).collect()
        })
    }

    /// `flags` gets a function that starts a server.
    fn with(flags: impl FnOnce(&dyn Fn() -> SocketAddr) -> Vec<String>) -> Self {
        let events = mpsc::channel();
        let flags = flags(&|| {
            let events = events.0.clone();
            fake_server(move |stream| {
                let events = events.clone();
                thread::spawn(move || serve(&stream, &events));
            })
        });
        let always = "router -p 0 --admin 127.0.0.1:0 -t 1 --server-timeout 20s".split(' ');
        let options = Options::read(always.chain(flags.iter().map(String::as_str))).expect("valid flags");
        let router = router::embedded::start(options).expect("the router starts");
        let mut releasing = Client::of(router.addr());
        assert_eq!(releasing.get("release"), None);
        Self {
            router,
            releasing,
            events,
        }
    }

    /// Runs `client` on a new connection. Returns the number of round trips to the pool of `prefix`.
    fn count(&mut self, prefix: &str, client: impl FnOnce(Client) + Send + 'static) -> usize {
        let connection = Client::of(self.router.addr());
        let events = self.events.0.clone();
        let client = thread::spawn(move || {
            client(connection);
            events.send(Event::Answered).expect("the test waits");
        });
        let mut round_trips = 0;
        while let Event::Holding = self.events.1.recv_timeout(TIMEOUT).expect("progress") {
            round_trips += 1;
            self.releasing.get(&format!("{prefix}release"));
        }
        client.join().expect("the right reply");
        round_trips
    }

    /// Gets one key for each of `sizes`, checks the reply, and returns the number of round trips.
    fn get(&mut self, prefix: &str, sizes: &[usize]) -> usize {
        let keys = keys(prefix, sizes);
        let sizes = sizes.to_vec();
        self.count(prefix, move |mut client| {
            client.send(format!("get {}\r\n", keys.join(" ")).as_bytes());
            let values = client.values().expect("values");
            let found: Vec<_> = values
                .into_iter()
                .map(|(key, value)| (key, value.len()))
                .collect();
            let hits: Vec<_> = keys
                .into_iter()
                .zip(sizes)
                .filter(|(_, size)| *size > 0)
                .collect();
            assert_eq!(found, hits);
        })
    }

    fn metric(&self, name: &str) -> f64 {
        metric(self.router.admin_addr().expect("an admin port"), name)
    }
}

/// A key ends with the size of its value. Size 0 is a miss.
fn keys(prefix: &str, sizes: &[usize]) -> Vec<String> {
    let keys = sizes.iter().enumerate();
    keys.map(|(number, size)| format!("{prefix}{number}={size}"))
        .collect()
}

fn serve(mut stream: &TcpStream, events: &Sender<Event>) {
    let mut held: Vec<String> = Vec::new();
    for line in BufReader::new(stream).lines().map_while(Result::ok) {
        let is_held = line.contains('=') && !line.contains(UNHELD);
        if held.is_empty() && is_held {
            let _ = events.send(Event::Holding);
        }
        let is_due = line.ends_with("release") || held.is_empty() && !is_held;
        held.push(line);
        if is_due
            && held
                .drain(..)
                .any(|line| stream.write_all(&reply(&line)).is_err())
        {
            return;
        }
    }
}

fn reply(line: &str) -> Vec<u8> {
    if !line.starts_with("get") {
        return b"VERSION 1.6.40\r\n".to_vec();
    }
    let mut reply = Vec::new();
    for key in line.split(' ') {
        if let Some(size @ 1..) = key.split_once('=').and_then(|(_, size)| size.parse().ok()) {
            reply.extend_from_slice(format!("VALUE {key} 0 {size}\r\n").as_bytes());
            reply.extend_from_slice(&vec![b'x'; size]);
            reply.extend_from_slice(b"\r\n");
        }
    }
    reply.extend_from_slice(b"END\r\n");
    reply
}

#[test]
fn the_first_multiget_of_a_connection_takes_few_round_trips() {
    for (count, size, round_trips) in [
        (100, 0, 1),
        (100, 100, 1),
        (1000, 0, 2),
        (1000, 100, 2),
        (200, 10_000, 1),
        (1000, 10_000, 3),
    ] {
        let mut bench = Bench::start();
        for router in ["new", "used"] {
            let counted = bench.get("", &vec![size; count]);
            assert_eq!(
                counted, round_trips,
                "{count} values of {size} bytes, {router} router"
            );
        }
    }
}

#[test]
fn a_hundred_quiet_gets_of_the_binary_protocol_take_at_most_two_round_trips() {
    const GETKQ: u8 = 0x0d;
    const NOOP: u8 = 0x0a;
    let frame = |opcode: u8, key: &str| {
        let length = u8::try_from(key.len()).expect("a short key");
        let head = [0x80, opcode, 0, length, 0, 0, 0, 0, 0, 0, 0, length];
        [&head[..], &[0; 12], key.as_bytes()].concat()
    };
    let gets = keys("", &[0; 100]).into_iter().flat_map(|key| frame(GETKQ, &key));
    let request: Vec<u8> = gets.chain(frame(NOOP, "")).collect();
    let round_trips = Bench::start().count("", move |mut client| {
        client.send(&request);
        let mut head = [0; 24];
        client.stream().read_exact(&mut head).expect("a reply");
        assert_eq!(head[1], NOOP);
    });
    assert!(round_trips <= 2, "{round_trips}");
}

#[test]
fn large_values_in_one_pool_do_not_slow_down_multigets_of_another() {
    let directory = tempfile::tempdir().expect("a folder");
    let mut bench = Bench::with(|server| {
        let config = serde_json::json!({
            "pools": {"small": {"servers": [server().to_string()]}, "large": {"servers": [server().to_string()]}},
            "route": {"type": "PrefixSelectorRoute", "policies": {"large:": "PoolRoute|large"}, "wildcard": "PoolRoute|small"},
        });
        let path = directory.path().join("config.json");
        std::fs::write(&path, config.to_string()).expect("a file");
        vec!["-c".to_owned(), path.display().to_string()]
    });
    bench.get("large:", &[1_000_000; 2]);
    assert_eq!(bench.get("", &[100; 100]), 1);
}

#[test]
fn values_that_are_far_larger_than_expected_are_requested_again_and_counted_once() {
    let mut bench = Bench::with_little_memory();
    // Large values follow small ones and misses, both between multigets and within one.
    let sudden = [&[100; 10][..], &[300_000, 0, 100].repeat(30)].concat();
    let late = [&[0; 300][..], &[500_000; 40], &[100; 300]].concat();
    let mut hits = 0;
    for sizes in [vec![100; 100], sudden, late] {
        bench.get(UNHELD, &sizes);
        hits += sizes.iter().filter(|size| **size > 0).count();
    }
    let mut client = Client::of(bench.router.addr());
    client.send(b"stats\r\n");
    let lines: Vec<String> = std::iter::repeat_with(|| client.line())
        .take_while(|line| line != "END")
        .collect();
    let stat = |name: &str| -> usize {
        let value = lines
            .iter()
            .find_map(|line| line.strip_prefix(&format!("STAT {name} ")));
        value.expect("a statistic").parse().expect("a number")
    };
    assert!(bench.metric("router_values_requested_again_total") > 0.0);
    assert_eq!(stat("get_hits"), hits);
    assert_eq!(stat("cmd_get"), hits + stat("get_misses"));
}

#[test]
fn a_client_is_not_closed_for_values_that_the_router_has_requested_ahead() {
    let mut bench = Bench::with_little_memory();
    bench.get(UNHELD, &[100; 100]);
    bench.get(UNHELD, &[500_000; 100]);
    assert_eq!(bench.metric("router_client_connections_over_memory_total"), 0.0);
}
