//! Tests that memcached's tools see the router and its servers as a single memcached.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::Duration;

use crate::support::{Client, Nodes, eventually, fake_server, router, slowly};

/// Sends a request and returns the lines of its reply up to the line `end`.
fn list(client: &mut Client, request: &str, end: &str) -> Vec<String> {
    client.send(format!("{request}\r\n").as_bytes());
    let lines = std::iter::repeat_with(|| client.line());
    lines.take_while(|line| line != end).collect()
}

#[test]
fn statistics_and_limits_are_those_of_all_servers_together() {
    let nodes = Nodes::start(3);
    let router = router(&["--sharded", &nodes.list()]);
    let mut client = Client::of(router.addr());
    for key in 0..30 {
        assert_eq!(client.set(&format!("k{key}"), b"value"), "STORED");
    }
    let received = list(&mut client, "stats", "END");
    let number = |name: &str| -> u64 {
        let received = received
            .iter()
            .find_map(|line| line.strip_prefix(&format!("STAT {name} ")));
        received.expect(name).parse().expect("a number")
    };
    assert_eq!(number("curr_items"), 30);
    assert!(number("bytes") > 30 * 5);
    let limit = |addr| {
        let received = list(&mut Client::of(addr), "stats", "END");
        let limit = received
            .iter()
            .find_map(|line| line.strip_prefix("STAT limit_maxbytes "));
        limit.expect("a limit").parse::<u64>().expect("a number") / 1024 / 1024
    };
    assert_eq!(
        client.ask("cache_memlimit 23"),
        "MEMLIMIT_TOO_SMALL cannot set maxbytes to less than 24m: 3 servers share it"
    );
    assert_eq!(client.ask("cache_memlimit 300"), "OK");
    assert_eq!((limit(nodes.nodes[0].addr()), limit(router.addr())), (100, 300));
    assert_eq!(client.ask("version").split(' ').count(), 2);
    assert_eq!(client.ask("shutdown"), "ERROR: shutdown not enabled");
}

#[test]
fn a_dump_has_the_keys_of_all_servers_and_the_connection_goes_on_behind_it() {
    let nodes = Nodes::start(3);
    let router = router(&["--sharded", &nodes.list()]);
    let mut client = Client::of(router.addr());
    for key in 0..2000 {
        assert_eq!(client.set(&format!("k{key}"), b"value"), "STORED");
    }
    for (request, before, end) in [
        ("lru_crawler metadump all\r\nget k7", "key=", "END"),
        ("lru_crawler mgdump all\r\nget k7", "mg ", "EN"),
    ] {
        let mut keys: Vec<String> = list(&mut client, request, end)
            .iter()
            .map(|line| {
                line.strip_prefix(before)
                    .expect(line)
                    .split(' ')
                    .next()
                    .expect("a key")
                    .to_owned()
            })
            .collect();
        keys.sort_unstable();
        keys.dedup();
        assert_eq!(keys.len(), 2000, "{request}");
        assert_eq!(client.values().expect("what was asked behind it").len(), 1);
    }
}

#[test]
fn a_watcher_sees_the_events_of_every_server() {
    let nodes = Nodes::start(3);
    let router = router(&["--sharded", &nodes.list(), "--server-timeout", "20s"]);
    let (mut watcher, mut client) = (Client::of(router.addr()), Client::of(router.addr()));
    assert_eq!(watcher.ask("watch mutations"), "OK");
    for key in 0..30 {
        assert_eq!(client.set(&format!("k{key}"), b"value"), "STORED");
        let line = watcher.line();
        assert!(line.contains(&format!(" key=k{key} ")), "{line}");
    }
}

/// Starts a server that calls `delay` before it accepts a `watch`, and then reports one event.
fn slow_to_watch(delay: impl Fn() + Clone + Send + 'static) -> String {
    let serve = move |stream: TcpStream| {
        let delay = delay.clone();
        thread::spawn(move || {
            for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                let watched = line.starts_with("watch").then(&delay);
                let reply = watched.map_or("ERROR\r\n", |()| "OK\r\nkey=a\r\n");
                let _ = (&stream).write_all(reply.as_bytes());
            }
        });
    };
    fake_server(serve).to_string()
}

#[test]
fn a_watch_is_acknowledged_only_when_the_servers_watch() {
    let (accepts, accepted) = mpsc::channel();
    let server = slow_to_watch(move || {
        slowly(Duration::from_millis(200));
        accepts.send(()).expect("the test waits");
    });
    let router = router(&["--sharded", &server, "--server-timeout", "20s"]);
    let mut watcher = Client::of(router.addr());
    assert_eq!(watcher.ask("watch"), "OK");
    assert_eq!(accepted.try_recv(), Ok(()));
    assert_eq!(watcher.line(), "key=a");
}

#[test]
fn a_server_that_stalls_joins_a_watch_later() {
    let wakes = Arc::new(OnceLock::<()>::new());
    let woken = Arc::clone(&wakes);
    let router = router(&["--sharded", &slow_to_watch(move || *woken.wait())]);
    let mut watcher = Client::of(router.addr());
    assert_eq!(watcher.ask("watch"), "OK");
    wakes.set(()).expect("set once");
    assert_eq!(watcher.line(), "key=a");
}

#[test]
fn a_watch_names_a_server_that_is_down() {
    let server = fake_server(drop);
    let router = router(&["--sharded", &format!("gone={server}")]);
    let mut client = Client::of(router.addr());
    eventually("the server is marked down", || match client.set("k", b"v") {
        reply if reply.contains("tko") => Ok(()),
        reply => Err(reply),
    });
    assert_eq!(client.ask("watch"), "OK");
    let line = client.line();
    assert!(line.starts_with("SERVER_ERROR gone: "), "{line}");
}

#[test]
fn a_key_list_ends_although_a_server_stands_still() {
    let mut unread = Vec::new();
    let server = fake_server(move |stream| unread.push(stream));
    let router = router(&["--sharded", &format!("still={server}"), "--server-timeout", "20s"]);
    let line = Client::of(router.addr()).ask("lru_crawler metadump all");
    assert!(line.starts_with("SERVER_ERROR still: "), "{line}");
}

#[test]
fn a_client_cannot_send_the_commands_of_routers_to_a_node() {
    let node = crate::support::node(0);
    let router = router(&["--sharded", &node.addr().to_string()]);
    let mut client = Client::of(router.addr());
    for command in ["hearth hello a 1 1", "hearth fence a 1 1", "hearth epoch main 9"] {
        assert_eq!(client.ask(command), "ERROR");
    }
    assert_eq!(Client::of(node.addr()).ask("hearth epoch main 1"), "OK");
}
