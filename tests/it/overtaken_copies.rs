//! A delete overtakes the copy of its key's old value, and misses the key's new server.

use std::sync::{Arc, Barrier, Mutex};

use tempfile::TempDir;
use tests::client::Client;
use tests::fleet::Fleet;
use tests::process::{Process, Program};
use tests::relay::relay;
use tests::{eventually, scrape};

use crate::operator_mistakes::TIMEOUT;

/// What the relays have seen. Each thread of a router has its own connection to a server.
#[derive(Default)]
struct Seen {
    last_asker: usize,
    claimer: Option<usize>,
    has_read_original: bool,
}

#[test]
fn a_copy_does_not_end_the_pending_delete_of_a_newer_write() {
    // Without a key list, only a get begins a copy.
    let [old, new] = [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1", "-X"]));
    let (seen, goes_on) = (Arc::new(Mutex::new(Seen::default())), Arc::new(Barrier::new(2)));
    let (at_old, at_new, held) = (Arc::clone(&seen), Arc::clone(&seen), Arc::clone(&goes_on));
    let to_old = relay(old.addr(), move |connection, text| {
        let mut seen = at_old.lock().expect("no holder panics");
        if text.contains("get who") {
            seen.last_asker = connection;
        } else if text.contains("outdated") && seen.claimer.is_some() && !seen.has_read_original {
            seen.has_read_original = true;
            drop(seen);
            held.wait();
        }
        true
    });
    let to_new = relay(new.addr(), move |connection, text| {
        let mut seen = at_new.lock().expect("no holder panics");
        if text.contains("ms login") {
            seen.claimer.get_or_insert(connection);
        }
        !text.contains(" login") || seen.claimer.is_none_or(|claimer| claimer == connection)
    });
    let seen = || seen.lock().expect("no holder panics");
    let until = |what: &str, is_so: &dyn Fn() -> bool| {
        eventually(TIMEOUT, what, || {
            is_so().then_some(()).ok_or("not yet".to_owned())
        });
    };

    let directory = TempDir::new().expect("a scratch folder");
    let list = format!("old={to_old}");
    let state = directory.path().display().to_string();
    let args = [
        "--sharded",
        &list,
        "--state",
        &state,
        "-t",
        "2",
        "--server-timeout",
        "60s",
    ];
    let router = Process::start(Program::Router, &args);
    let connect = || {
        let mut client = Client::behind_router(router.addr());
        client.set("login", "outdated");
        assert_eq!(client.get("who"), None);
        (client, seen().last_asker)
    };
    let (mut reader, thread) = connect();
    let elsewhere = std::iter::repeat_with(connect)
        .take(100)
        .find(|(_, other)| *other != thread);
    let (mut writer, _) = elsewhere.expect("a client at the other thread");

    let servers = format!(r#"{{"servers": ["new={to_new}"], "force": true}}"#);
    let _change = scrape::ask(router.admin(), "POST", "/topology", "", &servers).expect("it is sent");
    until("items move", &|| Fleet::change(&router)["on_demand"].is_object());
    assert_eq!(reader.get("login").as_deref(), Some(&b"outdated"[..]));
    until("the copy has its value", &|| seen().has_read_original);
    let reply = writer.ask("delete login");
    let sum = |name| scrape::sum(&scrape::metrics(router.admin()), name, &[]);
    until("the new server takes requests", &|| {
        sum("mcrouter_server_memcached_hard_tko") == 0.0
    });
    goes_on.wait();
    until("the copy has ended", &|| sum("router_copies_total") > 0.0);
    assert_eq!(reader.get("login"), None, "the delete got {reply}");
}
