//! Tests with servers that are slow, send invalid replies or die under load. The router must never return a
//! wrong value or hang, and must count the errors.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::support::{Client, Nodes, eventually, fake_server, metric, node, router, slowly};

/// A fake server that replies to `get KEY` with the value `KEY`, and to anything else with its version. It
/// delays the reply for keys that start with `slow`.
fn echo(stream: TcpStream) {
    let mut writer = stream.try_clone().expect("another handle");
    for line in BufReader::new(stream).lines().map_while(Result::ok) {
        let answer = match line.split_once(' ') {
            Some(("get", key)) => {
                if key.starts_with("slow") {
                    slowly(Duration::from_millis(600));
                }
                format!("VALUE {key} 0 {}\r\n{key}\r\nEND\r\n", key.len())
            }
            _ => "VERSION 1.6.40\r\n".to_owned(),
        };
        if writer.write_all(answer.as_bytes()).is_err() {
            return;
        }
    }
}

#[test]
fn a_late_reply_is_discarded_and_later_replies_match_their_requests() {
    let server = fake_server(|stream| {
        std::thread::spawn(move || echo(stream));
    });
    let router = router(&["--sharded", &server.to_string(), "--server-timeout", "200ms"]);
    let mut client = Client::of(router.addr());
    assert_eq!(client.get("a").as_deref(), Some(b"a".as_slice()));
    assert_eq!(client.get("slow").as_deref(), None, "its time was up: a miss");
    for key in ["b", "c", "d"] {
        // These replies queue behind the slow one. Each may time out or be correct, but must never be another
        // key's value.
        let value = client.get(key);
        assert!(
            value.is_none() || value.as_deref() == Some(key.as_bytes()),
            "{key}: {value:?}"
        );
    }
    eventually("the server answers in time again", || match client.get("e") {
        Some(value) if value == b"e" => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let admin = router.admin_addr().expect("an admin side");
    assert!(metric(admin, "router_failures_total") >= 1.0);
    assert!(metric(admin, "router_get_errors_as_misses_total") >= 1.0);
}

#[test]
fn a_server_that_answers_for_another_key_is_not_believed() {
    let server = fake_server(|stream| {
        let mut writer = stream.try_clone().expect("another handle");
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            let answer: &[u8] = if line.starts_with("get") {
                b"VALUE other 0 1\r\nx\r\nEND\r\n"
            } else {
                b"VERSION 1\r\n"
            };
            if writer.write_all(answer).is_err() {
                return;
            }
        }
    });
    let router = router(&["--sharded", &server.to_string()]);
    let mut client = Client::of(router.addr());
    for _ in 0..20 {
        assert_eq!(client.get("mine"), None);
    }
    let admin = router.admin_addr().expect("an admin side");
    let (_, page) = crate::support::http(admin, "GET", "/metrics", "");
    assert!(page.contains("error=\"protocol\""), "{page}");
}

#[test]
fn a_server_that_dies_and_comes_back_under_load_costs_no_wrong_value_and_no_hang() {
    let mut nodes = Nodes::start(4);
    let router = router(&["--sharded", &nodes.list()]);
    let addr = router.addr();
    let stop = Arc::new(AtomicBool::new(false));
    let errors = Arc::new(AtomicU64::new(0));
    let done = Arc::new(AtomicU64::new(0));
    let workers: Vec<_> = (0..8)
        .map(|number| {
            let (stop, errors, done) = (Arc::clone(&stop), Arc::clone(&errors), Arc::clone(&done));
            std::thread::spawn(move || {
                let mut client = Client::of(addr);
                let mut round = 0_u64;
                while !stop.load(Ordering::Relaxed) {
                    round += 1;
                    let key = format!("w{number}k{}", round % 97);
                    let value = format!("{key}={round}");
                    match client.set(&key, value.as_bytes()).as_str() {
                        "STORED" => {
                            if let Some(found) = client.get(&key) {
                                assert_eq!(found, value.as_bytes(), "a value that was not stored last");
                            }
                        }
                        refused => {
                            assert!(refused.starts_with("SERVER_ERROR"), "{refused}");
                            errors.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                    let keys: Vec<String> = (0..20).map(|other| format!("w{number}k{other}")).collect();
                    client.send(format!("get {}\r\n", keys.join(" ")).as_bytes());
                    for (key, value) in client.values().expect("partial results, never an error") {
                        assert!(
                            value.starts_with(format!("{key}=").as_bytes()),
                            "{key}: another key's value"
                        );
                    }
                    done.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    let progress = |rounds: u64| {
        let from = done.load(Ordering::Relaxed);
        eventually("requests go on", || {
            let seen = done.load(Ordering::Relaxed);
            if seen >= from + rounds {
                Ok(())
            } else {
                Err(format!("{seen}"))
            }
        });
    };
    for _ in 0..3 {
        progress(200);
        let port = nodes.nodes[2].addr().port();
        nodes.nodes.remove(2).shutdown();
        progress(200);
        nodes.nodes.insert(2, node(port));
        progress(200);
    }
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.join().expect("no wrong value");
    }
    let admin = router.admin_addr().expect("an admin side");
    assert!(errors.load(Ordering::Relaxed) > 0, "somebody noticed");
    assert!(metric(admin, "router_failures_total") > 0.0, "and it was counted");
    let mut client = Client::of(addr);
    eventually("all servers take writes again", || {
        let refused: Vec<String> = (0..50)
            .map(|number| client.set(&format!("after{number}"), b"x"))
            .filter(|said| said != "STORED")
            .collect();
        if refused.is_empty() {
            Ok(())
        } else {
            Err(format!("{refused:?}"))
        }
    });
}

#[test]
fn a_server_that_refuses_connections_is_an_error_at_once() {
    let router = router(&["--sharded", "127.0.0.1:1"]);
    let mut client = Client::of(router.addr());
    let started = crate::support::now();
    for _ in 0..50 {
        assert_eq!(client.get("k"), None);
        assert!(
            client
                .set("k", b"v")
                .starts_with("SERVER_ERROR Server unavailable")
        );
        assert!(client.ask("delete k").starts_with("SERVER_ERROR"));
        assert_eq!(client.ask("mg k v"), "EN");
    }
    assert!(started.elapsed() < Duration::from_secs(10));
    client.send(b"stats suspect_servers\r\n");
    assert!(client.line().contains("hard_tko"));
}

#[test]
fn only_a_plain_set_with_a_saved_pending_delete_is_answered_not_stored() {
    let server = fake_server(drop).to_string();
    let state = tempfile::tempdir().expect("a folder");
    let state = state.path().display().to_string();
    let args = [
        "--sharded",
        &server,
        "--set-errors",
        "not-stored",
        "--state",
        &state,
    ];
    let saving = router(&args);
    let mut client = Client::of(saving.addr());
    for (request, reply) in [
        ("set k 0 0 1", "NOT_STORED"),
        ("ms k 1 q O7 k", "NS O7 kk"),
        ("add k 0 0 1", "SERVER_ERROR"),
        ("replace k 0 0 1", "SERVER_ERROR"),
        ("cas k 0 0 1 1", "SERVER_ERROR"),
        ("ms k 1 C1", "SERVER_ERROR"),
        ("ms k 1 MA", "SERVER_ERROR"),
    ] {
        client.send(format!("{request}\r\nx\r\n").as_bytes());
        let line = client.line();
        assert!(line.starts_with(reply), "{request}: {line}");
    }
    // Django sends this after NOT_STORED.
    client.send(b"delete k\r\n");
    assert_eq!(client.line().trim_end(), "NOT_FOUND");
    let without_state = router(&args[..4]);
    let line = Client::of(without_state.addr()).set("k", b"x");
    assert!(line.starts_with("SERVER_ERROR"), "{line}");
}

#[test]
fn key_lists_leave_out_the_routers_keys_and_no_setting_is_empty() {
    let nodes = Nodes::start(1);
    let router = router(&["--sharded", &nodes.list()]);
    let mut client = Client::of(router.addr());
    client.set("hearth.debts.lock", b"x");
    client.set("user", b"x");
    for (request, end) in [
        ("lru_crawler metadump all", "END"),
        ("lru_crawler mgdump all", "EN"),
        ("stats settings", "END"),
    ] {
        client.send(format!("{request}\r\n").as_bytes());
        for line in std::iter::repeat_with(|| client.line()).take_while(|line| line.trim_end() != end) {
            assert!(!line.contains("hearth.debts"), "{line}");
            assert!(
                !line.starts_with("STAT") || line.split_whitespace().count() > 2,
                "{line}"
            );
            // The router may be reading the server's keys itself.
            if line.starts_with("SERVER_ERROR") {
                break;
            }
        }
    }
}

#[test]
fn a_key_list_ends_with_an_error_while_a_server_is_down() {
    let nodes = Nodes::start(1);
    // Nothing listens on port 1.
    for servers in [
        "down=127.0.0.1:1".to_owned(),
        format!("{},down=127.0.0.1:1", nodes.list()),
    ] {
        let router = router(&["--sharded", &servers]);
        let mut client = Client::of(router.addr());
        eventually("the server is marked down", || {
            (0..20).for_each(|key| drop(client.get(&format!("k{key}"))));
            client.send(b"stats suspect_servers\r\n");
            let lines = std::iter::repeat_with(|| client.line()).take_while(|line| line != "END");
            lines.last().ok_or_else(|| "no suspect server".to_owned())
        });
        for dump in ["metadump", "mgdump"] {
            client.send(format!("lru_crawler {dump} all\r\n").as_bytes());
            let line = client.line();
            assert!(line.starts_with("SERVER_ERROR"), "{servers}, {dump}: {line}");
        }
    }
}

#[test]
fn every_write_is_answered_while_all_replicas_are_down() {
    let servers = format!("{},{}", fake_server(drop), fake_server(drop));
    let state = tempfile::tempdir().expect("a folder");
    let state = state.path().display().to_string();
    let router = router(&[
        "--replicated",
        &servers,
        "--set-errors",
        "not-stored",
        "--state",
        &state,
    ]);
    let requests = ["set a 0 0 1\r\nx", "delete b", "add c 0 0 1\r\nx", "touch d 1"];
    let clients = requests.map(|request| {
        let mut client = Client::of(router.addr());
        client.send(format!("{request}\r\n").as_bytes());
        (request, client)
    });
    for (request, mut client) in clients {
        let line = client.line();
        assert!(line.starts_with("SERVER_ERROR"), "{request}: {line}");
    }
}

/// Each portion of a multiget waits for the one before. If servers hang, each costs a timeout.
#[test]
fn a_new_router_that_finds_nothing_asks_for_many_keys_at_a_time() {
    let gets = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&gets);
    let server = fake_server(move |stream| {
        let gets = Arc::clone(&counted);
        std::thread::spawn(move || {
            let mut writer = stream.try_clone().expect("another handle");
            for line in BufReader::new(stream).lines().map_while(Result::ok) {
                gets.fetch_add(u64::from(line.starts_with("get absent")), Ordering::Relaxed);
                let is_get = line.starts_with("get ");
                let answer = if is_get { "END\r\n" } else { "VERSION 1.6.40\r\n" };
                if writer.write_all(answer.as_bytes()).is_err() {
                    return;
                }
            }
        });
    });
    let router = router(&["--sharded", &server.to_string()]);
    let keys: Vec<String> = (0..320).map(|number| format!("absent{number}")).collect();
    let reply = Client::of(router.addr()).ask(&format!("get {}", keys.join(" ")));
    assert_eq!(reply, "END");
    let gets = gets.load(Ordering::Relaxed);
    // The lines of a portion have 16 keys each, and are sent together.
    assert!((1..=20).contains(&gets), "{gets} requests");
}

#[test]
fn a_client_gets_the_servers_client_error_and_the_key_keeps_its_pending_delete() {
    use std::io::{BufRead as _, BufReader, Write as _};
    const REFUSAL: &str = "CLIENT_ERROR not now";
    // It refuses all writes of the key `k`, and keeps an old value.
    let server = fake_server(|stream| {
        std::thread::spawn(move || {
            for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                let reply = match Vec::from_iter(line.split(' '))[..] {
                    ["new"] => continue,
                    ["get", "k"] => "VALUE k 0 3\r\nold\r\nEND",
                    [_, "k", ..] => REFUSAL,
                    ["version"] => "VERSION 1.6.45",
                    ["get", ..] => "END",
                    _ => "ERROR",
                };
                let _ = (&stream).write_all(format!("{reply}\r\n").as_bytes());
            }
        });
    });
    for write in [
        "set k 0 0 3\r\nnew",
        "append k 0 0 3\r\nnew",
        "ms k 3\r\nnew",
        "delete k",
    ] {
        let router = router(&["--sharded", &server.to_string()]);
        let mut client = Client::of(router.addr());
        eventually("the old value", || {
            client.get("k").ok_or_else(|| "a miss".to_owned())
        });
        assert_eq!(client.ask(write), REFUSAL, "{write}");
        assert_eq!(client.get("k"), None, "{write}");
    }
}

/// The value of one line of `stats all`.
fn stat(client: &mut Client, name: &str) -> u64 {
    client.send(b"stats all\r\n");
    let lines = Vec::from_iter(std::iter::repeat_with(|| client.line()).take_while(|line| line != "END"));
    let prefix = format!("STAT {name} ");
    let value = lines.iter().find_map(|line| line.strip_prefix(&prefix));
    value.and_then(|value| value.parse().ok()).expect(name)
}

#[test]
fn a_servers_client_error_counts_once_as_that_and_as_an_error() {
    for refusal in ["CLIENT_ERROR", "CLIENT_ERROR not now"] {
        let server = fake_server(move |stream| {
            std::thread::spawn(move || {
                for line in BufReader::new(&stream).lines().map_while(Result::ok) {
                    let reply = match Vec::from_iter(line.split(' '))[..] {
                        ["new"] => continue,
                        ["get", "up"] => "VALUE up 0 1\r\n1\r\nEND",
                        [_, "k", ..] => refusal,
                        ["version"] => "VERSION 1.6.45",
                        ["get", ..] => "END",
                        _ => "ERROR",
                    };
                    let _ = (&stream).write_all(format!("{reply}\r\n").as_bytes());
                }
            });
        });
        for request in ["set k 0 0 3\r\nnew", "delete k", "incr k 1", "get k", "get k l"] {
            let server = server.to_string();
            let router = router(&[
                "--sharded",
                &server,
                "--server-timeout=30s",
                "--disable-miss-on-get-errors",
            ]);
            let mut client = Client::of(router.addr());
            eventually("the server answers", || {
                client.send(b"get up\r\n");
                client.values()?.pop().ok_or_else(|| "a miss".to_owned())
            });
            let names = ["result_client_error_count", "result_error_count"];
            let before = names.map(|name| stat(&mut client, name));
            assert_eq!(client.ask(request), refusal, "{request}");
            let after = names.map(|name| stat(&mut client, name));
            assert_eq!(after, before.map(|count| count + 1), "{request}: {refusal}");
        }
    }
}

#[test]
fn a_failed_background_request_is_no_failed_request_but_a_write_with_noreply_is() {
    let dead = fake_server(drop);
    for (route, write, failures) in [
        (
            r#"{"type": "AllAsyncRoute", "children": ["PoolRoute|dead"]}"#,
            "set k 0 0 1\r\nv\r\n",
            0.0,
        ),
        (r#""PoolRoute|dead""#, "set k 0 0 1 noreply\r\nv\r\n", 1.0),
    ] {
        let config = format!(r#"{{"pools": {{"dead": {{"servers": ["{dead}"]}}}}, "route": {route}}}"#);
        let router = router(&["--config-str", &config]);
        let admin = router.admin_addr().expect("an admin side");
        let mut client = Client::of(router.addr());
        client.send(write.as_bytes());
        eventually("the write has failed", || {
            let errors = metric(admin, "router_detached_errors_total");
            (errors >= 1.0).then_some(()).ok_or_else(|| errors.to_string())
        });
        eventually("only the client's request counts", || {
            let counted = metric(admin, "router_failures_total");
            (counted == failures)
                .then_some(())
                .ok_or_else(|| format!("{route}: {counted}"))
        });
    }
}
