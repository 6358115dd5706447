//! Tests what the router's page makes of a stored history.

use history::{History, Kind, Measure, Point, Subject, Tone};
use miss_reason::{ByReason, Reason};
use tempfile::TempDir;
use tests::{
    client::Client,
    clock::unix_seconds,
    eventually,
    process::{Process, Program},
    scrape,
};

use crate::browser;

/// A state directory with two days of 94 % hits. From `drop_at` on, evictions lower that to 56 % for 20 minutes.
fn state(drop_at: u64) -> TempDir {
    let (mut history, directory) = (History::default(), TempDir::new().expect("a folder"));
    for at in (unix_seconds() - 2 * 86_400..unix_seconds()).step_by(10) {
        let evicted = if (drop_at..drop_at + 1200).contains(&at) {
            38.0
        } else {
            0.0
        };
        let point = Point::default().with(Measure::Requests, 100.0);
        let point = point
            .with(Measure::Hits, 94.0 - evicted)
            .with(Measure::Misses, 6.0 + evicted);
        history.record(at, [(Subject::new(Kind::All, ""), point)]);
        let mut misses = ByReason::default();
        (misses[Reason::Expired], misses[Reason::Evicted]) = (6.0, evicted);
        history.record_reasons(misses);
    }
    history.mark(drop_at - 7200, Tone::Plain, "An earlier event");
    history.mark(drop_at + 600, Tone::Plain, "An event of the drop");
    history::save(directory.path(), &history).expect("saved");
    directory
}

fn router(servers: &str, state: &TempDir) -> Process {
    let state = state.path().to_str().expect("a plain path");
    Process::start(Program::Router, &["--sharded", servers, "--state", state])
}

#[test]
#[ignore = "needs chromium"]
fn the_address_of_a_span_shows_its_figures_its_reason_and_its_events() {
    let drop_at = (unix_seconds() - 20 * 3600) / 300 * 300;
    let (server, state) = (Process::start(Program::CacheNode, &["-t", "1"]), state(drop_at));
    let router = router(&server.addr().to_string(), &state);
    let fragment = format!("#from={}&to={}", drop_at + 200, drop_at + 1000);
    let Some(page) = browser::open_at(router.admin(), &fragment, "day") else {
        return;
    };
    for words in [
        "biggest\">56.0 %",
        "86 % of the misses are items that were evicted",
        "An event of the drop",
    ] {
        assert!(page.contains(words), "{words}: {page}");
    }
    assert!(
        !page.contains("An earlier event") && !page.contains("The router was started"),
        "{page}"
    );
    let figures = browser::figures(&page, "hits");
    assert!(
        figures.len() == 4 && figures.iter().all(|(rate, _)| *rate == Some(56.0)),
        "{figures:?}"
    );
}

#[test]
#[ignore = "needs chromium"]
fn the_headline_names_a_hit_rate_far_below_the_usual_one() {
    let (server, state) = (
        Process::start(Program::CacheNode, &["-t", "1"]),
        state(unix_seconds() - 86_400),
    );
    let router = router(&server.addr().to_string(), &state);
    let (mut client, line) = (
        Client::connect(router.addr()),
        format!("get{}\r\n", " new".repeat(200)),
    );
    // The gets go on while the browser starts, however long that takes.
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            eventually(std::time::Duration::from_secs(120), "the headline", || {
                let page = browser::open(router.admin());
                let is_named = page
                    .as_ref()
                    .is_none_or(|page| page.contains("and is usually 94 %"));
                if let Some(page) = page.as_ref().filter(|_| is_named) {
                    let after = |start: &str, end: char| page.split(start).nth(1)?.split(end).next();
                    let in_alarm = after("The hit rate was ", ',').expect("the alarm");
                    let rate = after("class=\"biggest\">", '<').expect("the headline");
                    let time = after("id=\"hits-note\" class=\"dim\">", '.').expect("its time");
                    assert_eq!(in_alarm, format!("{rate} {time}"), "the page has one hit rate");
                }
                is_named.then_some(()).ok_or(page.unwrap_or_default())
            });
        });
        while !reader.is_finished() {
            client.exchange(&line, "END\r\n");
            std::thread::park_timeout(std::time::Duration::from_millis(100));
        }
    });
}

#[test]
#[ignore = "needs chromium"]
fn a_long_list_of_servers_is_folded_and_begins_with_the_one_that_is_down() {
    let mut servers =
        Vec::from_iter((0..12).map(|_| Process::start(Program::CacheNode, &["-t", "1", "-m", "8"])));
    let state = TempDir::new().expect("a folder");
    let router = router(&tests::cluster::server_list(&servers), &state);
    servers[11].kill();
    let (mut client, keys) = (
        Client::connect(router.addr()),
        Vec::from_iter((0..200).map(|key| key.to_string())),
    );
    eventually(std::time::Duration::from_secs(60), "n11 is down", || {
        let _any_reply = client.try_get_all(&keys);
        let (_, status) = scrape::get(router.admin(), "/status");
        status.contains("tko").then_some(()).ok_or(status)
    });
    if let Some(page) = browser::open(router.admin()) {
        let rows = Vec::from_iter(page.split("<td data-head=\"Server\">").skip(1));
        assert!(
            rows.len() == 8 && rows[0].contains(">n11<") && page.contains("Show all 12"),
            "{page}"
        );
    }
}
