//! Operator mistakes such as wrong server lists, wrong cluster names and lost coordinators. Each gets a
//! message that says what to do, and none loses data.

use std::{fs, time::Duration};

use serde_json::Value;
use tempfile::TempDir;
use tests::{
    client::Client,
    cluster::server_list,
    etcd::Etcd,
    eventually, files,
    process::{Process, Program, run_to_end},
    scrape,
};

use crate::rejoining_servers::{KEYS, list, read, used, write};
use crate::router_tls::cert;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn nodes(count: usize) -> Vec<Process> {
    (0..count)
        .map(|_| Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]))
        .collect()
}

pub(crate) fn router(args: &[&str]) -> Process {
    let args: Vec<&str> = args.iter().copied().chain(["-t", "1"]).collect();
    Process::start(Program::Router, &args)
}

pub(crate) fn change(router: &Process) -> Value {
    let (_, body) = scrape::get(router.admin(), "/change");
    serde_json::from_str(&body).expect("an answer in JSON")
}

/// Waits until the response of `GET /change` contains `what`.
#[track_caller]
pub(crate) fn says(router: &Process, what: &str) {
    eventually(TIMEOUT, what, || match change(router).to_string() {
        found if found.contains(what) => Ok(()),
        found => Err(found),
    });
}

#[track_caller]
pub(crate) fn uses(router: &Process, names: &[&str]) {
    let names = names.iter().map(|name| (*name).to_owned()).collect();
    eventually(TIMEOUT, "the router uses these servers", || match used(router) {
        used if used == names => Ok(()),
        used => Err(format!("{used:?}: {}", change(router))),
    });
}

pub(crate) fn post(router: &Process, servers: &str, more: &str) -> u16 {
    let body = format!(r#"{{"servers": [{servers}]{more}}}"#);
    scrape::post(router.admin(), "/topology", &body).0
}

#[test]
fn a_server_that_is_not_running_joins_once_it_starts() {
    let servers = nodes(2);
    let late = tests::ports::unused_address();
    let directory = TempDir::new().expect("a scratch folder");
    let file = directory.path().join("router.json");
    let config = |servers: &str| {
        let pool = format!(r#"{{"main": {{"servers": [{servers}], "hash": "rendezvous"}}}}"#);
        files::replace(
            &file,
            format!(r#"{{"pools": {pool}, "route": "PoolRoute|main"}}"#),
        );
    };
    config(&list(&servers, &[0, 1]));
    let by_file = router(&["--config", &file.display().to_string(), "--config-poll", "50ms"]);
    let by_post = router(&["--sharded", &server_list(&servers)]);
    let more = format!(r#"{}, "n2={late}""#, list(&servers, &[0, 1]));
    config(&more);
    assert_eq!(post(&by_post, &more, ""), 202, "it has to wait");
    for router in [&by_file, &by_post] {
        says(router, "n2 does not answer");
        uses(router, &["n0", "n1"]);
        write(&mut Client::connect(router.addr()), "kept");
    }
    let port = late.port().to_string();
    let _late = Process::start(Program::CacheNode, &["-l", "127.0.0.1", "-p", &port, "-t", "1"]);
    for router in [&by_file, &by_post] {
        uses(router, &["n0", "n1", "n2"]);
        says(router, r#""delays":[]"#);
        read(&mut Client::connect(router.addr()), "kept", "after it has joined");
    }
}

#[test]
#[ignore = "slow"]
fn removing_many_servers_at_once_needs_force() {
    let servers = nodes(4);
    let first = server_list(&servers);
    let all = ["n0", "n1", "n2", "n3"];
    for more in [&[][..], &["--coordinator", "own"]] {
        let args: Vec<&str> = ["--sharded", &first]
            .into_iter()
            .chain(more.iter().copied())
            .collect();
        let router = router(&args);
        let needs = || scrape::sum(&scrape::metrics(router.admin()), "router_change_needs_force", &[]);
        assert_eq!(post(&router, &list(&servers, &[0, 1]), ""), 202);
        says(
            &router,
            r#"2 of 4 servers would go at once: if that is meant, POST /topology with \"force\": true"#,
        );
        assert!(needs() > 0.5);
        uses(&router, &all);
        // A newer server list replaces the change that was waiting for confirmation.
        post(&router, &list(&servers, &[0, 1, 2, 3]), "");
        says(&router, r#""delays":[]"#);
        assert!(needs() < 0.5);
        post(&router, &list(&servers, &[0, 1]), r#", "force": true"#);
        uses(&router, &all[..2]);
    }
}

#[test]
#[ignore = "slow"]
fn an_unreachable_or_wrong_coordinator_is_reported_and_a_new_router_is_not_ready() {
    let servers = nodes(1);
    let plain = router(&["--sharded", &server_list(&servers)]);
    let nobody = "127.0.0.1:1".to_owned();
    let older = plain.admin().to_string();
    for (coordinator, complaint) in [
        (format!("etcd://{nobody}"), "does not answer"),
        (format!("etcd://{older}"), "etcd 3.4 or newer"),
        (format!("http://{older}"), "--coordinator own"),
    ] {
        let router = router(&["--sharded", &server_list(&servers), "--coordinator", &coordinator]);
        says(&router, complaint);
        // Without its coordinator, a router does not apply a new server list, because all routers must use
        // the same one.
        assert_eq!(post(&router, r#""other=127.0.0.1:1""#, ""), 202);
        uses(&router, &["n0"]);
        // A router without its coordinator may have an outdated server list, so it must not acknowledge any
        // write.
        assert_eq!(scrape::get(router.admin(), "/readyz").0, 503);
        let refused = Client::connect(router.addr()).ask("delete k");
        assert!(refused.contains("does not reach its coordinator"), "{refused}");
        let reachable = scrape::sum(&scrape::metrics(router.admin()), "router_store_reachable", &[]);
        assert!(reachable < 0.5, "{coordinator}");
    }
}

#[test]
#[ignore = "needs etcd"]
fn etcd_over_tls_needs_the_right_ca_and_login() {
    let Ok(etcd) = Etcd::start_secured(cert("first.pem"), cert("first.key")) else {
        return crate::skipped("an etcd over TLS", "there is none");
    };
    let name = r#"{"name": "root", "password": "open sesame"}"#;
    for (path, body) in [
        ("user/add", name),
        ("role/add", name),
        ("user/grant", r#"{"user": "root", "role": "root"}"#),
        ("enable", "{}"),
    ] {
        etcd.ask(&format!("/v3/auth/{path}"), body);
    }
    let servers = nodes(1);
    let directory = TempDir::new().expect("a scratch folder");
    let login = directory.path().join("login").display().to_string();
    let first = server_list(&servers);
    let url = etcd.secured_url();
    let root = cert("root.pem");
    let of_etcd = ["--sharded", &first, "--coordinator", &url];
    let with = |more: &[&str]| router(&[&of_etcd, more].concat());
    let (_, _, complaint) = run_to_end(Program::Router, &of_etcd);
    assert!(complaint.contains("--coordinator-ca"), "{complaint}");
    says(&with(&["--coordinator-ca", &root]), "the coordinator refuses");
    fs::write(&login, "root:open barley\n").expect("written");
    let knows_both = ["--coordinator-ca", &root, "--coordinator-login", &login];
    says(&with(&knows_both), "the coordinator refuses");
    fs::write(&login, "root:open sesame\n").expect("written");
    says(&with(&knows_both), r#""trouble":null"#);
}

#[test]
#[ignore = "needs etcd"]
fn a_cluster_survives_an_etcd_that_lost_everything() {
    let Ok(mut etcd) = Etcd::start() else {
        return crate::skipped("an etcd that loses everything", "there is none");
    };
    let servers = nodes(4);
    let url = etcd.url();
    let first = server_list(&servers[..2]);
    let start = || router(&["--sharded", &first, "--coordinator", &url]);
    let routers = [start(), start()];
    let mut clients = [0, 1].map(|router: usize| Client::connect(routers[router].addr()));
    write(&mut clients[0], "first");
    post(&routers[0], &list(&servers, &[0, 1, 2]), "");
    routers
        .iter()
        .for_each(|router| uses(router, &["n0", "n1", "n2"]));
    write(&mut clients[1], "second");

    etcd.restart_empty();
    for router in &routers {
        eventually(TIMEOUT, "both routers are back", || match change(router) {
            text if text["cluster"]["routers"]
                .as_array()
                .is_some_and(|routers| routers.len() == 2) =>
            {
                Ok(())
            }
            text => Err(text.to_string()),
        });
        // The routers keep the current three servers and do not fall back to the two on their command lines.
        uses(router, &["n0", "n1", "n2"]);
    }
    let found = read(&mut clients[0], "second", "after the coordinator lost everything");
    assert!(found > KEYS / 2, "{found}: nothing had to go");
    post(&routers[1], &list(&servers, &[0, 1, 2, 3]), "");
    routers
        .iter()
        .for_each(|router| uses(router, &["n0", "n1", "n2", "n3"]));
    read(&mut clients[0], "second", "after the next change");
}

#[test]
#[ignore = "needs etcd"]
fn clusters_in_one_etcd_cannot_take_each_others_servers() {
    let Ok(etcd) = Etcd::start() else {
        return crate::skipped("two clusters in one etcd", "there is none");
    };
    let servers = nodes(3);
    let start = |cluster: &str, picked: &[usize]| {
        let list = list(&servers, picked).replace([' ', '"'], "");
        router(&[
            "--sharded",
            &list,
            "--coordinator",
            &etcd.url(),
            "--cluster",
            cluster,
        ])
    };
    let shop = start("shop", &[0, 1]);
    write(&mut Client::connect(shop.addr()), "the shop's");
    let taken = r#"cluster \"shop\""#;
    // Start a router with the same servers and a mistyped cluster name.
    says(&start("shpo", &[0, 1]), taken);
    // Add one of the first cluster's servers to another cluster's list.
    let blog = start("blog", &[2]);
    post(&blog, &list(&servers, &[1, 2]), r#", "force": true"#);
    says(&blog, taken);
    let found = read(
        &mut Client::connect(shop.addr()),
        "the shop's",
        "after others wanted its servers",
    );
    assert_eq!(found, KEYS - KEYS.div_ceil(3), "nobody deleted anything");
}

#[test]
fn a_foreign_cache_in_the_first_server_list_is_not_emptied() {
    let servers = nodes(3);
    let mut theirs = Client::connect(servers[2].addr());
    (0..KEYS).for_each(|index| theirs.set(&format!("theirs-{index}"), "v"));
    let router = router(&["--sharded", &server_list(&servers), "--coordinator", "own"]);
    says(&router, "server of another cluster");
    assert!((0..KEYS).all(|index| theirs.get(&format!("theirs-{index}")).is_some()));
    post(&router, &list(&servers, &[0, 1, 2]), r#", "force": true"#);
    eventually(TIMEOUT, "what is not its own is deleted", || {
        match theirs.stat("curr_items") {
            left if left < KEYS as u64 / 2 => Ok(()),
            left => Err(format!("{left} items: {}", change(&router))),
        }
    });
}

/// A router that restarts with the same state directory knows that its previous process is dead, so a resize
/// need not wait for that process.
#[test]
fn a_killed_and_restarted_router_does_not_delay_a_resize() {
    let servers = nodes(3);
    let directory = TempDir::new().expect("a scratch folder");
    let state = directory.path().display().to_string();
    let first = server_list(&servers[..2]);
    let start = || {
        let args = ["--sharded", &first, "--coordinator", "own", "--state", &state];
        // Use a timeout far longer than the test, so that the killed router is never declared dead by
        // timeout.
        router(
            &args
                .into_iter()
                .chain(["--router-dead-after", "1h"])
                .collect::<Vec<_>>(),
        )
    };
    start().kill();
    let router = start();
    post(&router, &list(&servers, &[0, 1, 2]), "");
    uses(&router, &["n0", "n1", "n2"]);
}

#[test]
fn common_startup_mistakes_get_advice() {
    let directory = TempDir::new().expect("a scratch folder");
    let file = |name: &str, text: &str| {
        let path = directory.path().join(name);
        fs::write(&path, text).expect("a file");
        path.display().to_string()
    };
    let twemproxys = file(
        "nutcracker.yml",
        "alpha:\n  listen: 127.0.0.1:22121\n  servers:\n   - 127.0.0.1:11211:1\n",
    );
    let unknown_pool = file(
        "pool.json",
        r#"{"pools": {"main": {"servers": ["h:1"]}}, "route": "PoolRoute|mian"}"#,
    );
    let taken = Process::start(Program::CacheNode, &[]);
    let port = taken.addr().port().to_string();
    let list = taken.addr().to_string();
    for (program, args, says) in [
        (
            Program::CacheNode,
            &["-l", "127.0.0.1", "-p", &port][..],
            "another process",
        ),
        (
            Program::Router,
            &["-l", "127.0.0.1", "-p", &port, "--sharded", "127.0.0.1:1"],
            "another process",
        ),
        (
            Program::Router,
            &["-l", "127.0.0.1", "-p", &port, "--sharded", &list],
            "give the router another port",
        ),
        (Program::CacheNode, &["-m", "much"], "64MiB"),
        (Program::Router, &["-p", "0"], "--sharded"),
        (
            Program::Router,
            &["-p", "0", "--sharded", "127.0.0.1"],
            "HOST:PORT",
        ),
        (
            Program::Router,
            &["-p", "0", "--sharded", &list, "--hash", "ketamaa"],
            "did you mean \"ketama\"",
        ),
        (
            Program::Router,
            &["-p", "0", "-c", &twemproxys],
            "router --convert FILE",
        ),
        (Program::Router, &["-p", "0", "-c", &unknown_pool], "main"),
        (
            Program::Router,
            &["-p", "0", "-c", "nowhere.json"],
            "nowhere.json",
        ),
        (Program::Router, &["-p", "0", "--shard", &list], "--sharded"),
    ] {
        let error = Process::try_start(program, args).expect_err("it does not start");
        assert!(error.contains(says), "{program:?} {args:?}: {error}");
    }
}
