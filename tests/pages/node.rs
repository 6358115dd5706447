//! Tests the status page of a cache-node.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use serde_json::Value;
use tests::{
    client::Client,
    eventually,
    process::{Process, Program},
    scrape,
};

use crate::browser;

/// A long timeout, because the charts advance only every ten seconds.
const TIMEOUT: Duration = Duration::from_secs(90);

fn history(admin: SocketAddr, range: &str) -> Value {
    let (status, body) = scrape::get(admin, &format!("/history?range={range}"));
    assert_eq!(status, 200, "{body}");
    serde_json::from_str(&body).expect("JSON")
}

fn hit_rates(admin: SocketAddr) -> Vec<f64> {
    let history = history(admin, "hour");
    let values = history["series"][0]["hit_rate"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    values.iter().filter_map(Value::as_f64).collect()
}

/// Clients that read many keys and store nothing, until this is dropped.
struct Readers(Arc<AtomicBool>, Option<thread::JoinHandle<()>>);

impl Readers {
    fn start(server: SocketAddr) -> Self {
        let ended = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&ended);
        let thread = thread::spawn(move || {
            let mut client = Client::connect(server);
            while !seen.load(Ordering::Relaxed) {
                for key in 0..50 {
                    let _ = client.get(&format!("user:{key}"));
                }
                thread::park_timeout(Duration::from_millis(20));
            }
        });
        Self(ended, Some(thread))
    }
}

impl Drop for Readers {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
        if let Some(thread) = self.1.take() {
            let _panicked = thread.join();
        }
    }
}

#[test]
#[ignore = "needs chromium"]
fn a_hit_rate_drop_is_shown_with_its_cause_and_survives_a_restart() {
    let directory = tempfile::tempdir().expect("a folder");
    let persist = ["--persist", directory.path().to_str().expect("a plain path")];
    let mut node = Process::start(Program::CacheNode, &persist);
    let (server, admin) = (node.addr(), node.admin());
    let mut client = Client::connect(server);
    for key in 0..50 {
        client.exchange(format!("set user:{key} 0 0 5\r\nvalue\r\n"), "STORED\r\n");
    }
    let readers = Readers::start(server);
    eventually(TIMEOUT, "the hit rate is on the chart", || {
        let rates = hit_rates(admin);
        browser::shows_only_hits(&rates)
            .then_some(())
            .ok_or(format!("{rates:?}"))
    });
    // Afterwards, the headline names the fall as soon as enough steps show what is usual.
    if let Some(page) = browser::open(admin) {
        assert!(page.contains("Ready · Hearth cache-node on "), "{page}");
    }
    client.exchange("flush_all\r\n", "OK\r\n");
    eventually(TIMEOUT, "the fall is on the chart", || {
        let rates = hit_rates(admin);
        rates.contains(&0.0).then_some(()).ok_or(format!("{rates:?}"))
    });
    let page = browser::open(admin);
    drop(readers);
    if let Some(page) = page {
        let figures = browser::figures(&page, "hits");
        let reason = figures
            .iter()
            .position(|(_, events)| events.contains("flush_all"))
            .expect("the reason");
        // A row covers ten seconds, so the event can stand in the last good row or in the first bad one.
        let (before, after) = (&figures[..=reason], &figures[reason..]);
        assert!(before.iter().any(|(rate, _)| *rate == Some(100.0)), "{figures:?}");
        assert!(
            after.iter().any(|(rate, _)| rate.is_some_and(|rate| rate < 50.0)),
            "{figures:?}"
        );
        for words in ["Hit rate", "What fills the memory", "Started without items"] {
            assert!(page.contains(words), "{words}: {page}");
        }
        assert!(!page.contains("cache_node_"), "a raw name");
    }
    node.signal(rustix::process::Signal::TERM);
    assert!(node.wait(TIMEOUT).success());
    let node = Process::start(Program::CacheNode, &persist);
    let rates = hit_rates(node.admin());
    assert!(rates.contains(&1.0) && rates.contains(&0.0), "{rates:?}");
    if let Some(page) = browser::open(node.admin()) {
        let figures = browser::figures(&page, "hits");
        let has = |words: &str| figures.iter().any(|(_, events)| events.contains(words));
        assert!(has("flush_all") && has("Restarted"), "{figures:?}");
    }
    let week = history(node.admin(), "week");
    assert_eq!(
        week["marks"].as_array().map(Vec::len),
        Some(3),
        "{}",
        week["marks"]
    );
    assert_eq!(scrape::get(node.admin(), "/history?range=year").0, 400);
}
