//! Tests the status page of a router while one of its servers is lost and replaced.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use rustix::process::Signal;
use serde_json::{Value, json};
use tests::{
    client::Client,
    cluster::server_list,
    eventually,
    process::{Process, Program},
    scrape,
};

use crate::browser;

/// A long timeout, because the charts advance every ten seconds and the router asks for forecasts every 30
/// seconds.
const TIMEOUT: Duration = Duration::from_secs(120);
const KEYS: usize = 60;

/// A client that reads all keys in a loop, and refills every tenth key when it misses.
struct Reader(Arc<AtomicBool>, Option<thread::JoinHandle<()>>);

impl Reader {
    fn start(router: SocketAddr) -> Self {
        let ended = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&ended);
        let thread = thread::spawn(move || {
            let mut client = Client::connect(router);
            for key in (0..KEYS).cycle().take_while(|_| !seen.load(Ordering::Relaxed)) {
                let name = format!("user:{key}");
                if client.get(&name).is_none() && key % 10 == 0 {
                    // Ignore the reply, which is an error while the server is down.
                    client.ask(&format!("set {name} 0 0 5\r\nvalue"));
                }
                if key == 0 {
                    thread::park_timeout(Duration::from_millis(10));
                }
            }
        });
        Self(ended, Some(thread))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
        if let Some(thread) = self.1.take() {
            let _panicked = thread.join();
        }
    }
}

fn history(admin: SocketAddr) -> Value {
    let (status, body) = scrape::get(admin, "/history");
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).expect("JSON")
}

/// One metric's values for the server `name`, or for the whole router if `name` is empty.
fn values(history: &Value, name: &str, field: &str) -> Vec<f64> {
    let series = history["series"].as_array().expect("series").iter();
    let mut found = series.filter(|series| series["name"] == name);
    let values = found.next().and_then(|series| series[field].as_array());
    values.into_iter().flatten().filter_map(Value::as_f64).collect()
}

#[track_caller]
fn wait_for_event(admin: SocketAddr, text: &str) {
    eventually(TIMEOUT, text, || {
        let marks = history(admin)["marks"].to_string();
        marks.contains(text).then_some(()).ok_or(marks)
    });
}

#[test]
#[ignore = "needs chromium"]
fn a_server_that_is_lost_and_replaced_explains_the_fall_of_the_hit_rate() {
    let mut servers: Vec<Process> = (0..3)
        .map(|_| Process::start(Program::CacheNode, &["-t", "1"]))
        .collect();
    let list = server_list(&servers);
    let directory = tempfile::tempdir().expect("a folder");
    let state = directory.path().to_str().expect("a plain path");
    let args = ["--sharded", &list, "--state", state];
    let mut router = Process::start(Program::Router, &args);
    let admin = router.admin();
    let mut client = Client::connect(router.addr());
    for key in 0..KEYS {
        client.set(&format!("user:{key}"), "value");
    }
    let reader = Reader::start(router.addr());
    eventually(
        TIMEOUT,
        "the hit rate and the servers' memory are on the chart",
        || {
            let history = history(admin);
            let full = browser::shows_only_hits(&values(&history, "", "hit_rate"));
            let memory = values(&history, "n0", "memory_bytes");
            (full && memory.iter().any(|bytes| *bytes > 0.0))
                .then_some(())
                .ok_or(format!("{full} {memory:?}"))
        },
    );
    eventually(TIMEOUT, "both pages show the same memory", || {
        let status = |admin| serde_json::from_str::<Value>(&scrape::get(admin, "/status").1).expect("JSON");
        let shown = status(admin)["pools"][0]["servers"][0]["memory_bytes"].clone();
        let own = status(servers[0].admin())["memory_bytes"].clone();
        (shown == own).then_some(()).ok_or(format!("{shown} and {own}"))
    });
    servers[1].kill();
    wait_for_event(admin, "n1 is down");
    let shows_fall = || {
        let rates = values(&history(admin), "", "hit_rate");
        rates
            .iter()
            .any(|rate| *rate < 0.89)
            .then_some(())
            .ok_or(format!("{rates:?}"))
    };
    eventually(TIMEOUT, "the fall is on the chart", shows_fall);
    let page = browser::open(admin);
    let replacement = Process::start(Program::CacheNode, &["-t", "1"]);
    let named = [
        ("n0", servers[0].addr()),
        ("n1", replacement.addr()),
        ("n2", servers[2].addr()),
    ];
    let named = named.map(|(name, address)| format!("{name}={address}"));
    let (status, body) = scrape::post(admin, "/topology", &json!({"servers": named}).to_string());
    assert!(status < 300, "{status} {body}");
    wait_for_event(admin, "n1 was replaced");
    if let Some(page) = page {
        for words in [
            "n1 is down · Hearth router on ",
            "the clients of this router",
            "Why reads miss",
            "Server unavailable",
            "bring the server back",
            "hits lost so far",
            "<td data-head=\"Keys that begin with\">user:",
        ] {
            assert!(page.contains(words), "{words}: {page}");
        }
        let figures = browser::figures(&page, "hits");
        let reason = figures
            .iter()
            .position(|(_, events)| events.contains("n1 is down"));
        // A row covers ten seconds, so the event can stand in the last good row or in the first bad one.
        let reason = reason.expect("the reason");
        let (before, after) = (&figures[..=reason], &figures[reason..]);
        assert!(before.iter().any(|(rate, _)| *rate == Some(100.0)), "{figures:?}");
        assert!(
            after.iter().any(|(rate, _)| rate.is_some_and(|rate| rate < 90.0)),
            "{figures:?}"
        );
        let prefix = page
            .split("user:</td><td data-head=\"Hit rate\"")
            .nth(1)
            .expect("its row");
        assert!(
            !prefix.split("</td>").next().expect("a cell").contains("about"),
            "{prefix}"
        );
        for raw in ["router_", "tko", "epoch"] {
            assert!(
                !page.replace("title=\"State", "").contains(&format!(">{raw}")),
                "a raw name: {raw}"
            );
        }
        let now = browser::open(admin).expect("a browser");
        let figures = browser::figures(&now, "hits");
        let is_marked = figures
            .iter()
            .any(|(_, events)| events.contains("n1 was replaced"));
        assert!(is_marked, "an event is on the chart at once: {figures:?}");
    }
    servers[0].kill();
    servers[0] = Process::restart_node(servers[0].addr());
    wait_for_event(admin, "n0 restarted empty");
    drop(reader);
    router.signal(Signal::TERM);
    assert!(router.wait(TIMEOUT).success());
    let router = Process::start(Program::Router, &args);
    let kept = history(router.admin());
    assert!(values(&kept, "", "hit_rate").contains(&1.0), "{kept}");
    assert!(kept["marks"].to_string().contains("n1 is down"), "{kept}");
}

#[test]
#[ignore = "needs chromium"]
fn the_page_of_a_cluster_fits_a_phone() {
    let server = Process::start(Program::CacheNode, &["-t", "1"]);
    let list = format!(
        "cache-node-0.cache-node.production.svc.cluster.local={}",
        server.addr()
    );
    let directory = tempfile::tempdir().expect("a folder");
    let state = directory.path().to_str().expect("a plain path");
    let router = Process::start(
        Program::Router,
        &["--sharded", &list, "--coordinator", "own", "--state", state],
    );
    let mut client = Client::connect(router.addr());
    let keys = (0..100).map(|number| format!(" a-rather-long-prefix-of-keys:{number}"));
    let line = format!("get{}\r\n", String::from_iter(keys));
    eventually(TIMEOUT, "the table of prefixes has a row", || {
        (0..10).for_each(|_| client.exchange(&line, "END\r\n"));
        let (_, cluster) = scrape::get(router.admin(), "/cluster");
        cluster
            .contains("\"a-rather-long-prefix-of-keys:\"")
            .then_some(())
            .ok_or(cluster)
    });
    browser::expect_to_fit_a_phone(router.admin());
}

#[test]
#[ignore = "needs chromium"]
fn the_tables_of_keys_do_not_contradict_their_headings() {
    let server = Process::start(Program::CacheNode, &["-t", "1"]);
    let router = Process::start(
        Program::Router,
        &["--sharded", &server_list(std::slice::from_ref(&server))],
    );
    let mut client = Client::connect(router.addr());
    client.set("popular", "x");
    let mut is_listed = false;
    eventually(TIMEOUT, "a large key is listed, and a miss has a reason", || {
        if !is_listed {
            client.set("rare-but-large", "x".repeat(20_000));
        }
        client.exchange("get absent\r\n", "END\r\n");
        (0..500).for_each(|_| client.exchange("get popular\r\n", "VALUE popular 0 1\r\nx\r\nEND\r\n"));
        let (_, cluster) = scrape::get(router.admin(), "/cluster");
        is_listed = cluster.contains("rare-but-large");
        let is_there = is_listed && cluster.contains("main_reason");
        is_there.then_some(()).ok_or(cluster)
    });
    if let Some(page) = browser::open(router.admin()) {
        let has_no_reads = page.contains("\"Database reads\">0 /s");
        let faults = [
            page.contains("rare-but-large"),
            has_no_reads && page.contains("not stored yet</td>"),
        ];
        assert_eq!(faults, [false; 2], "{page}");
    }
}

#[test]
#[ignore = "needs chromium"]
fn the_page_shows_what_more_or_less_memory_would_change_for_a_pool() {
    let servers = [(); 2].map(|()| Process::start(Program::CacheNode, &["-t", "1", "-m", "64"]));
    let router = Process::start(Program::Router, &["--sharded", &server_list(&servers)]);
    let pool = || {
        let (_, status) = scrape::get(router.admin(), "/status");
        let status: Value = serde_json::from_str(&status).expect("JSON");
        status["pools"][0].clone()
    };
    assert_eq!(pool()["memory"]["missing"], "not_yet");
    let mut clients = [0, 1].map(|server: usize| Client::connect(servers[server].addr()));
    // Send many gets, because servers sample one key in 256 and need a few hundred samples for an estimate.
    let lines: Vec<String> = (0..100)
        .map(|line| {
            let keys = (0..100).map(|key| format!(" user:{}", 100 * line + key));
            format!("get{}\r\n", keys.collect::<String>())
        })
        .collect();
    eventually(TIMEOUT, "an estimate", || {
        for client in &mut clients {
            client.set("stored", "value");
            lines.iter().for_each(|line| client.exchange(line, "END\r\n"));
        }
        let memory = pool()["memory"].clone();
        let is_there = memory["missing"].is_null();
        is_there.then_some(()).ok_or_else(|| memory.to_string())
    });
    let limits: Vec<u64> = [64, 128, 192, 256].map(|mebibytes: u64| mebibytes << 20).into();
    assert_eq!(pool()["memory"]["limits_bytes"], json!(limits));
    if let Some(page) = browser::open(router.admin()) {
        for words in [
            "What would more or less memory change",
            "128 MiB (now)",
            "Database reads",
        ] {
            assert!(page.contains(words), "{words}: {page}");
        }
    }
}

#[test]
fn each_key_of_a_request_counts_for_the_hit_rate_of_its_server() {
    let server = Process::start(Program::CacheNode, &["-t", "1"]);
    let router = Process::start(
        Program::Router,
        &["--sharded", &server_list(std::slice::from_ref(&server))],
    );
    let mut client = Client::connect(router.addr());
    client.set("a", "x");
    client.set("b", "x");
    client.exchange(
        "get a b c d e\r\nget c d\r\nget a\r\n",
        "VALUE a 0 1\r\nx\r\nVALUE b 0 1\r\nx\r\nEND\r\nEND\r\nVALUE a 0 1\r\nx\r\nEND\r\n",
    );
    let (_, status) = scrape::get(router.admin(), "/status");
    let status: Value = serde_json::from_str(&status).expect("JSON");
    let server = &status["pools"][0]["servers"][0];
    assert_eq!(
        (&server["hits"], &server["misses"]),
        (&json!(3), &json!(5)),
        "{server}"
    );
}

#[test]
#[ignore = "needs chromium"]
fn a_prefix_with_few_requests_has_a_hit_rate_with_its_margin() {
    let server = Process::start(Program::CacheNode, &["-t", "1"]);
    let router = Process::start(
        Program::Router,
        &["-t", "1", "--sharded", &server.addr().to_string()],
    );
    let mut client = Client::connect(router.addr());
    eventually(TIMEOUT, "the router has run for two seconds", || {
        (client.stat("uptime") >= 2)
            .then_some(())
            .ok_or("it has not".to_owned())
    });
    // These are 30 requests a second for a minute, and give about 28 samples.
    client.exchange("get absent\r\n".repeat(1800), "END\r\n".repeat(1800));
    let Some(page) = browser::open(router.admin()) else {
        return;
    };
    let (_, table) = page.split_once("id=\"prefixes\"").expect("the table");
    let (table, _) = table.split_once("</section>").expect("its end");
    assert!(table.contains(">below "), "{table}");
}
