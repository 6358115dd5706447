//! Tests that a router follows its saved record of a server change, and continues from that record after a
//! restart.

use std::{fs, path::Path, time::Duration};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    client::Client,
    clock::now,
    cluster::server_list,
    etcd::Etcd,
    eventually,
    fault::{FaultProxy, Side},
    files,
    process::{Process, Program},
    scrape,
};

use crate::operator_mistakes::{TIMEOUT, change, nodes, post, router, says, uses};
use crate::rejoining_servers::{KEYS, list, read, write};

/// The number of keys that still have a value after [`write`].
const STORED: usize = KEYS - KEYS / 3;
const AT_REST: &str = r#""phase":"steady""#;

fn state(directory: &TempDir, name: &str) -> String {
    directory.path().join(name).display().to_string()
}

#[test]
#[ignore = "slow"]
fn a_router_that_is_killed_while_it_copies_copies_the_rest_after_its_restart() {
    for coordinator in [&[][..], &["--coordinator", "own"]] {
        let mut servers = nodes(2);
        let directory = TempDir::new().expect("a scratch folder");
        let first = server_list(&servers);
        let state = state(&directory, "router");
        let start =
            |more: &[&str]| router(&[&["--sharded", &first, "--state", &state], coordinator, more].concat());
        let mut slow = start(&["--migration-rate", "1"]);
        write(&mut Client::connect(slow.addr()), "kept");
        post(&slow, &list(&servers, &[0]), "");
        says(&slow, r#""phase":"pull""#);
        slow.kill();
        let restarted = start(&[]);
        uses(&restarted, &["n0"]);
        says(&restarted, AT_REST);
        servers[1].kill();
        let hits = read(
            &mut Client::connect(restarted.addr()),
            "kept",
            "after the restart",
        );
        assert_eq!(hits, STORED, "{coordinator:?}");
    }
}

#[test]
#[ignore = "slow"]
fn a_change_of_a_pool_with_tags_outlasts_any_number_of_restarts() {
    let servers = nodes(3);
    let directory = TempDir::new().expect("a scratch folder");
    let state = state(&directory, "router");
    let start = |count: usize, more: &[&str]| {
        let list = server_list(&servers[..count]);
        let tags = &["a", "b", "c"][..count];
        let hash = json!({"hash_func": "rendezvous", "tags": tags});
        let pool = json!({"servers": Vec::from_iter(list.split(',')), "hash": hash});
        let config = json!({"pools": {"main": pool}, "route": "PoolRoute|main"}).to_string();
        Process::start_router(directory.path(), &config, &[&["--state", &state], more].concat())
    };
    write(&mut Client::connect(start(3, &[]).addr()), "kept");
    for _ in 0..2 {
        says(&start(2, &["--migration-rate", "1"]), r#""phase":"pull""#);
    }
    let restarted = start(2, &[]);
    says(&restarted, AT_REST);
    let hits = read(
        &mut Client::connect(restarted.addr()),
        "kept",
        "after the restarts",
    );
    assert_eq!(hits, STORED);
}

#[test]
#[ignore = "slow"]
fn a_list_that_was_edited_while_the_router_was_stopped_costs_no_hits() {
    let servers = nodes(4);
    let directory = TempDir::new().expect("a scratch folder");
    let state = state(&directory, "router");
    let start = |count| router(&["--sharded", &server_list(&servers[..count]), "--state", &state]);
    write(&mut Client::connect(start(3).addr()), "kept");
    for names in [&["n0", "n1", "n2", "n3"][..], &["n0"], &["n0", "n1"]] {
        let router = start(names.len());
        uses(&router, names);
        says(&router, AT_REST);
        let hits = read(&mut Client::connect(router.addr()), "kept", "after the start");
        assert_eq!(hits, STORED, "{names:?}");
        // The last list brings a server back, whose items this router has stored itself.
        says(&router, r#""notes":[]"#);
    }
}

#[test]
#[ignore = "slow"]
fn a_broken_connection_to_either_server_does_not_end_the_copying() {
    for broken in [0, 1] {
        let mut servers = nodes(2);
        let links = [0, 1].map(|at| FaultProxy::start(servers[at].addr()));
        let router = router(&["--sharded", &format!("old={}", links[0].addr())]);
        write(&mut Client::connect(router.addr()), "kept");
        // Cut the link after 4,000 bytes of replies. No health probe gets that many, so the cut happens while
        // keys are being copied.
        links[broken].cut_after(Side::Server, 4000);
        post(&router, &format!(r#""new={}""#, links[1].addr()), "");
        uses(&router, &["new"]);
        says(&router, AT_REST);
        assert!(links[broken].has_cut());
        servers[0].kill();
        assert_eq!(
            read(&mut Client::connect(router.addr()), "kept", "after the copy"),
            STORED
        );
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_router_that_restarts_without_its_coordinator_uses_the_list_that_it_saved() {
    let Ok(etcd) = Etcd::start() else {
        return crate::skipped("an etcd", "there is none");
    };
    let servers = nodes(3);
    let directory = TempDir::new().expect("a scratch folder");
    let first = server_list(&servers[..2]);
    let url = etcd.url();
    let start = |name| {
        router(&[
            "--sharded",
            &first,
            "--coordinator",
            &url,
            "--state",
            &state(&directory, name),
        ])
    };
    let (stays, mut restarts) = (start("stays"), start("restarts"));
    post(&stays, &list(&servers, &[0, 1, 2]), "");
    for router in [&stays, &restarts] {
        uses(router, &["n0", "n1", "n2"]);
        says(router, AT_REST);
    }
    write(&mut Client::connect(stays.addr()), "old");
    etcd.signal(Signal::STOP);
    restarts.kill();
    let restarted = start("restarts");
    eventually(TIMEOUT, "it is ready", || {
        match scrape::get(restarted.admin(), "/readyz") {
            (200, _) => Ok(()),
            (_, why) => Err(why),
        }
    });
    write(&mut Client::connect(restarted.addr()), "new");
    read(&mut Client::connect(stays.addr()), "new", "at the other router");
}

#[test]
#[ignore = "slow"]
fn a_server_that_left_is_emptied_when_it_returns_after_any_number_of_restarts() {
    for kind in ["--sharded", "--replicated"] {
        let servers = nodes(2);
        let directory = TempDir::new().expect("a scratch folder");
        let state = state(&directory, "router");
        let start = |count| {
            router(&[
                kind,
                &server_list(&servers[..count]),
                "--state",
                &state,
                "--replica-read-lease",
                "0ms",
                "--server-timeout",
                "1s",
            ])
        };
        write(&mut Client::connect(start(2).addr()), "old");
        write(&mut Client::connect(start(1).addr()), "new");
        servers[1].freeze();
        drop(start(2));
        drop(start(2));
        servers[1].signal(Signal::CONT);
        let router = start(2);
        read(&mut Client::connect(router.addr()), "new", "while it is emptied");
        says(&router, r#""withheld":[]"#);
        read(&mut Client::connect(router.addr()), "new", "after it was emptied");
    }
}

#[test]
#[ignore = "slow"]
fn servers_that_all_return_at_new_addresses_need_no_confirmation() {
    for kind in ["--sharded", "--replicated"] {
        let mut servers = nodes(4);
        let router = router(&[kind, &server_list(&servers[..2])]);
        servers[..2].iter_mut().for_each(Process::kill);
        post(&router, &list(&servers, &[2, 3]), "");
        uses(&router, &["n2", "n3"]);
        says(&router, AT_REST);
        Client::connect(router.addr()).set("k", "v");
    }
}

fn give(file: &Path, servers: &[Process], route: &Value) {
    let servers: Vec<String> = server_list(servers).split(',').map(str::to_owned).collect();
    let config = json!({"pools": {"main": {"servers": servers}}, "route": route});
    files::replace(file, config.to_string());
}

#[test]
#[ignore = "slow"]
fn routes_that_move_keys_wait_until_all_routers_have_them() {
    let servers = nodes(3);
    let directory = TempDir::new().expect("a scratch folder");
    let files = ["early.json", "late.json"].map(|name| directory.path().join(name));
    let (sharded, replicated) = (json!("PoolRoute|main"), json!("ReplicatedPoolRoute|main"));
    let start = |file: &Path, coordinator: &str| {
        give(file, &servers, &sharded);
        let args = [
            "-t",
            "1",
            "-c",
            &file.display().to_string(),
            "--config-poll",
            "50ms",
            "--coordinator",
            coordinator,
        ];
        Process::start(Program::Router, &args)
    };
    let early = start(&files[0], "own");
    let late = start(&files[1], &format!("http://{}", early.admin()));
    for (route, hash) in [(&replicated, "replicated"), (&sharded, "Ch3")] {
        give(&files[0], &servers, route);
        says(&early, "does not have it yet");
        write(&mut Client::connect(early.addr()), "old");
        write(&mut Client::connect(late.addr()), "new");
        read(
            &mut Client::connect(early.addr()),
            "new",
            "while the files differ",
        );
        give(&files[1], &servers, route);
        for router in [&early, &late] {
            eventually(TIMEOUT, "it has switched", || {
                let (_, topology) = scrape::get(router.admin(), "/topology");
                let has_it = topology.to_lowercase().contains(&hash.to_lowercase());
                has_it.then_some(()).ok_or(topology)
            });
            read(&mut Client::connect(router.addr()), "new", "after the switch");
        }
    }
}

#[test]
fn keys_move_to_another_pool_only_when_all_routers_have_the_edit() {
    let servers = nodes(2);
    let directory = TempDir::new().expect("a scratch folder");
    let give = |router: usize, used: &str, unused: &str| {
        let pool = |server: &Process| json!({"servers": [server.addr().to_string()]});
        let route = json!({
            "type": "PrefixSelectorRoute",
            "policies": {"unused:": format!("PoolRoute|{unused}")},
            "wildcard": format!("PoolRoute|{used}"),
        });
        let config = json!({"pools": {"a": pool(&servers[0]), "b": pool(&servers[1])}, "route": route});
        let file = directory.path().join(format!("{router}.json"));
        files::replace(&file, config.to_string());
        file.display().to_string()
    };
    let start = |router, coordinator: &str| {
        let file = give(router, "a", "b");
        let args = [
            "-t",
            "1",
            "-c",
            &file,
            "--config-poll",
            "50ms",
            "--coordinator",
            coordinator,
        ];
        Process::start(Program::Router, &args)
    };
    let early = start(0, "own");
    let late = start(1, &format!("http://{}", early.admin()));
    give(0, "b", "a");
    says(&early, "does not have it yet");
    write(&mut Client::connect(late.addr()), "old");
    write(&mut Client::connect(early.addr()), "new");
    read(&mut Client::connect(late.addr()), "new", "while the files differ");
    give(1, "b", "a");
    Client::connect(servers[1].addr()).set("place", "b");
    for router in [&early, &late] {
        eventually(TIMEOUT, "it reads pool b", || {
            let reply = Client::connect(router.addr()).ask("mg place");
            if reply == "HD" { Ok(()) } else { Err(reply) }
        });
    }
}

#[test]
#[ignore = "slow"]
fn keys_are_changed_in_another_way_only_when_all_routers_have_the_edit() {
    let servers = nodes(1);
    let directory = TempDir::new().expect("a scratch folder");
    let give = |router: usize, prefix: &str| {
        let route = match prefix {
            "" => json!("PoolRoute|a"),
            _ => json!({"type": "ModifyKeyRoute", "target": "PoolRoute|a", "ensure_key_prefix": prefix}),
        };
        let config = json!({"pools": {"a": {"servers": [servers[0].addr().to_string()]}}, "route": route});
        let file = directory.path().join(format!("{router}.json"));
        files::replace(&file, config.to_string());
        file.display().to_string()
    };
    let start = |router, coordinator: &str| {
        let file = give(router, "");
        let args = [
            "-t",
            "1",
            "-c",
            &file,
            "--config-poll",
            "50ms",
            "--coordinator",
            coordinator,
        ];
        Process::start(Program::Router, &args)
    };
    let early = start(0, "own");
    let late = start(1, &format!("http://{}", early.admin()));
    for (step, prefix) in ["v1:", "v2:", ""].into_iter().enumerate() {
        give(0, prefix);
        says(&early, "does not have it yet");
        write(&mut Client::connect(late.addr()), "old");
        write(&mut Client::connect(early.addr()), "new");
        read(&mut Client::connect(late.addr()), "new", "while the files differ");
        give(1, prefix);
        for router in [&early, &late] {
            eventually(TIMEOUT, "it has switched", || {
                // The last switch returns to the first keys, so it deletes what the server has of them.
                Client::connect(servers[0].addr()).set(&format!("{prefix}step{step}"), "1");
                let reply = Client::connect(router.addr()).ask(&format!("mg step{step}"));
                if reply == "HD" { Ok(()) } else { Err(reply) }
            });
        }
        eventually(TIMEOUT, "nothing waits", || {
            let change = change(&early).to_string();
            if change.contains("does not have it yet") {
                Err(change)
            } else {
                Ok(())
            }
        });
    }
}

#[test]
#[ignore = "needs etcd"]
fn a_router_that_has_missed_a_switch_does_not_serve_by_the_former_routes() {
    let Ok(etcd) = Etcd::start() else {
        return crate::skipped("an etcd", "there is none");
    };
    let servers = nodes(2);
    let pool = |server: usize| json!({"servers": [servers[server].addr().to_string()]});
    let (one, two) = (json!({"a": pool(0)}), json!({"a": pool(0), "b": pool(1)}));
    let prefix = json!({"type": "ModifyKeyRoute", "target": "PoolRoute|a", "ensure_key_prefix": "v2:"});
    let split = |inside: &str, rest: &str| json!({"type": "PrefixSelectorRoute", "policies": {"x:": inside}, "wildcard": rest});
    let (a, b) = ("PoolRoute|a", "PoolRoute|b");
    for (name, before, after) in [
        ("keys", (&one, json!(a)), (&one, prefix)),
        ("pools", (&one, json!(a)), (&two, split(a, b))),
        ("handles", (&two, split(b, a)), (&two, split(a, b))),
    ] {
        let directory = TempDir::new().expect("a scratch folder");
        let file = |router: &str| state(&directory, &format!("{router}.json"));
        let give = |router: &str, (pools, route): &(&Value, Value)| {
            files::replace(
                Path::new(&file(router)),
                json!({"pools": pools, "route": route}).to_string(),
            );
        };
        let start = |router: &str| {
            let file = file(router);
            let state = state(&directory, router);
            let own = ["-t", "1", "-c", &file, "--state", &state, "--config-poll", "50ms"];
            let shared = ["--coordinator", &etcd.url(), "--cluster", name];
            Process::start(Program::Router, &[&own[..], &shared].concat())
        };
        let stop = |mut router: Process| {
            router.signal(Signal::TERM);
            assert!(router.wait(TIMEOUT).success());
        };
        let finds = |router: &Process, key: &str| {
            eventually(TIMEOUT, name, || {
                match Client::connect(router.addr()).ask(&format!("mg {key}")) {
                    reply if reply == "HD" => Ok(()),
                    reply => Err(reply),
                }
            });
        };
        Client::connect(servers[0].addr()).set("before", "1");
        Client::connect(servers[0].addr()).set("v2:after", "1");
        Client::connect(servers[1].addr()).set("after", "1");
        ["stays", "away"].iter().for_each(|router| give(router, &before));
        let [stays, away] = ["stays", "away"].map(start);
        finds(&stays, "before");
        finds(&away, "before");
        stop(away);
        give("stays", &after);
        finds(&stays, "after");
        // The switch is remembered over a restart.
        stop(stays);
        let stays = start("stays");
        finds(&stays, "after");
        let away = start("away");
        says(&away, "have switched from these routes");
        assert_eq!(scrape::get(away.admin(), "/readyz").0, 503, "{name}");
        if name != "handles" {
            give("away", &after);
            finds(&away, "after");
            continue;
        }
        // Without its coordinator, the router must learn of the switch from an item on the cache servers. If it did
        // not, it would be ready after 3 s.
        stop(away);
        etcd.signal(Signal::STOP);
        let away = start("away");
        let until = now() + Duration::from_secs(4);
        eventually(TIMEOUT, "it has had time to look", || {
            assert_eq!(scrape::get(away.admin(), "/readyz").0, 503);
            if now() < until {
                Err("not yet".to_owned())
            } else {
                Ok(())
            }
        });
    }
}

/// Copies one of the saved state directories that `tests/stored/router/README.md` describes.
fn stored(name: &str) -> TempDir {
    let directory = TempDir::new().expect("a scratch folder");
    let stored = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("stored/router")
        .join(name);
    copy_directory(&stored, directory.path());
    directory
}

pub(crate) fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for entry in fs::read_dir(from).expect("a stored folder") {
        let entry = entry.expect("a file");
        let from = entry.path();
        let to = to.join(entry.file_name());
        match from.is_dir() {
            true => copy_directory(&from, &to),
            false => drop(fs::copy(from, to).expect("a copy")),
        }
    }
}

#[test]
fn the_servers_pending_deletes_and_events_of_the_last_release_outlive_an_upgrade() {
    let directory = stored("release-7d4a15b");
    let state = directory.path().display().to_string();
    let servers = "a=127.0.0.1:26001,b=127.0.0.1:26002";
    let router = router(&["--sharded", servers, "--state", &state]);
    uses(&router, &["a", "b", "c"]);
    let read = |path| serde_json::from_str::<Value>(&scrape::get(router.admin(), path).1).expect("JSON");
    let pending = read("/invalidations");
    let mut servers = pending["servers"].as_array().expect("a list").iter();
    assert!(
        servers.any(|server| server["server"] == "c" && server["pending"] == 26),
        "{pending}"
    );
    let joined = &read("/misses")["events"][1];
    assert_eq!(
        (&joined["text"], &joined["price"]["kind"]),
        (&json!("c joined"), &json!("warm_change"))
    );
}

#[test]
fn stored_copies_and_zones_outlive_a_restart() {
    let directory = stored("coordinator-records-3");
    let state = directory.path().display().to_string();
    let servers = "a=127.0.0.1:26001@x,b=127.0.0.1:26002@y";
    let router = router(&["--sharded", servers, "--coordinator", "own", "--state", &state]);
    says(&router, r#""wanted":2"#);
    let change = change(&router);
    assert_eq!(change["copies"]["main"]["wanted"], 2, "{change}");
}

#[test]
fn changes_that_earlier_processes_have_stored_continue() {
    let pool = |servers: [&str; 2]| json!({"servers": servers, "hash": "rendezvous"});
    let two_pools = json!({
        "pools": {
            "one": pool(["a=127.0.0.1:26001", "b=127.0.0.1:26002"]),
            "two": pool(["c=127.0.0.1:26003", "d=127.0.0.1:26004"]),
        },
        "route": {"type": "PrefixSelectorRoute", "policies": {"two:": "PoolRoute|two"}, "wildcard": "PoolRoute|one"},
    });
    let two_pools = two_pools.to_string();
    let three = "a=127.0.0.1:26001,b=127.0.0.1:26002,c=127.0.0.1:26003";
    for (name, args, pools) in [
        (
            "coordinator-records-2",
            &["-c", &two_pools, "--coordinator", "own"][..],
            &["one", "two"][..],
        ),
        ("format-3", &["--sharded", three], &["main"]),
    ] {
        let directory = stored(name);
        let router = router(&[args, &["--state", &directory.path().display().to_string()]].concat());
        // The servers in the saved state are not running, so the router stays in the phase that copies keys.
        says(&router, r#""copied""#);
        let change = change(&router);
        for pool in pools {
            let record = &change["pools"][pool];
            let sizes = ["old", "new"].map(|side| record[side].as_array().map(Vec::len));
            assert_eq!(
                (&record["phase"], sizes),
                (&json!("pull"), [Some(2), Some(1)]),
                "{name}: {change}"
            );
        }
    }
}
