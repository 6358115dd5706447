//! An open dashboard shows the failed requests, the items and the memory that a client counts, whatever the machines do.

use std::thread;

use rustix::process::Signal;
use serde_json::Value;
use tests::client::Client;
use tests::prometheus::Prometheus;
use tests::tab::Tab;
use tests::{eventually, scrape};

use super::console::wait_for_visit;
use super::site::{Site, TIMEOUT, run};
use crate::dashboards::first_query;

const KEYS: u32 = 600;
const WRITERS: u32 = 20;
const VALUE: [u8; 1000] = [b'v'; 1000];
/// A total follows from some of the servers, whose shares of so few keys are a little uneven.
const TOLERANCE: f64 = 0.07;

/// Notes in `contradiction` whenever the answer "Yes" stands beside a machine that is down.
const WATCH_THE_TOP: &str = "new MutationObserver(() => {
    if (byId('stop-now').innerText === 'Yes' && /down/.test(state.innerText + alarm.innerText)) window.contradiction = document.body.innerText;
}).observe(document.body, { subtree: true, childList: true }) ?? true";
const FAILED_REQUESTS: &str = r"[...events.textContent.matchAll(/about (\d+) requests failed/g)].reduce((sum, [, count]) => sum + Number(count), 0)";

fn key(number: u32) -> String {
    format!("page:{number:04}")
}

/// Stores all keys, and returns how many stores have failed. A store takes a while to fail, so several clients share them.
fn store(site: &Site) -> u32 {
    let store_from = |first: u32, mut client: Client| {
        let fails = |number: &u32| client.try_set(&key(*number), 0, &VALUE).expect("a reply") != "STORED";
        (first..KEYS)
            .step_by(WRITERS as usize)
            .filter(fails)
            .map(|_| 1)
            .sum::<u32>()
    };
    thread::scope(|threads| {
        let writers = Vec::from_iter((0..WRITERS).map(|first| {
            let client = site.client(1);
            threads.spawn(move || store_from(first, client))
        }));
        writers
            .into_iter()
            .map(|writer| writer.join().expect("no panic"))
            .sum()
    })
}

/// Reads all keys, and returns how many have an item.
fn read(client: &mut Client) -> u32 {
    let hits = |number: &u32| matches!(client.try_get(&key(*number)).expect("a reply"), Ok(Some(_)));
    (0..KEYS).filter(hits).map(|_| 1).sum()
}

/// Waits until the dashboard's headline has these words, and it shows what the client has counted.
#[track_caller]
fn shows(tab: &mut Tab, headline: &str, items: u32, failed: u32) {
    let bytes = f64::from(items) * (key(0).len() + VALUE.len()) as f64;
    let is_near = |shown: &str, counted: f64| {
        let shown: f64 = shown.replace(',', "").parse().expect("a number");
        (shown / counted - 1.0).abs() < TOLERANCE
    };
    eventually(TIMEOUT, headline, || {
        let shown = tab.value(&format!(
            "`${{state.innerText}}|${{byId('full-note').innerText}}|${{{FAILED_REQUESTS}}}`"
        ));
        let shown = shown.as_str().unwrap_or_default();
        let is_right = match Vec::from_iter(shown.split('|'))[..] {
            [state, held, failures]
                if let ["About", count, "items", "in", size, unit, ..] =
                    Vec::from_iter(held.split(' '))[..] =>
            {
                state.contains(headline)
                    && is_near(count, items.into())
                    && unit.starts_with("KiB")
                    && is_near(size, bytes / 1024.0)
                    && failures == failed.to_string()
            }
            _ => false,
        };
        is_right.then_some(()).ok_or(format!(
            "{shown}, and not {items} items and {failed} failed requests"
        ))
    });
}

#[test]
#[ignore = "needs chromium"]
fn the_dashboard_counts_as_a_client_does_through_crashes_a_join_restarts_and_a_slow_removal() {
    let mut site = Site::new(&[1, 2, 3]);
    site.found();
    let Some(mut tab) = Tab::open(site.admin(1).parse().expect("an address")) else {
        return;
    };
    tab.until(
        "byId('full-note').innerText === 'The cache has no items.' && byId('stop-now').innerText === 'Yes'",
    );
    tab.until(&format!("!!({WATCH_THE_TOP})"));
    // The list shows only its newest rows at first.
    tab.until("!!unfolded.add('events')");
    let mut client = site.client(1);
    assert_eq!(store(&site), 0);

    site.boot(&[(4, "")]);
    site.has_servers("web1=1 web2=2 web3=3 web4=4");
    shows(&mut tab, "All 4 machines are up", read(&mut client), 0);

    site.crash(2);
    shows(&mut tab, "web2 is down", read(&mut client), 0);

    // Some keys now have no replica. The router answers their gets as misses.
    site.crash(3);
    let items = read(&mut client);
    let failed = KEYS - items + store(&site) + store(&site);
    assert!(items < KEYS * 9 / 10 && failed > KEYS - items, "{items} {failed}");
    shows(&mut tab, "web2 and web3 are down", items, failed);

    site.boot(&[(2, ""), (3, "")]);
    site.hearth(1, "wait --safe --within 2m");
    assert_eq!(store(&site), 0);
    // Each machine restarts with a migration rate that lets no resize end by itself.
    for machine in [4, 3, 2, 1] {
        site.stop(&[machine]);
        site.boot(&[(machine, "--router-args=--migration-rate=1")]);
        site.hearth(machine, "wait --safe --within 2m");
    }
    let mut client = site.client(1);
    shows(&mut tab, "All 4 machines are up", read(&mut client), failed);

    // The reads migrate their items, which the leaving server keeps too.
    run(&site.command(1, "remove web4 --yes --within 1s"));
    site.status_says(1, 0, &["migrating items"]);
    shows(&mut tab, "A resize is running", read(&mut client), failed);
    site.hearth(1, "confirm --cold --yes");
    assert_eq!(store(&site), 0);
    site.stop(&[4]);
    shows(&mut tab, "All 3 machines are up", read(&mut client), failed);

    let events = tab.value("events.textContent");
    for event in [
        "web4 joined",
        "web2 is down",
        "web3 is down",
        "web2 is up again",
        "web3 is up again",
    ] {
        assert_eq!(events.to_string().matches(event).count(), 1, "{event}: {events}");
    }
    assert_eq!(tab.value("window.contradiction"), Value::Null);
    tab.until("!/(^|[^\\d.,])0 µs/.test(machines.textContent + [...latency.querySelectorAll('td')].map((cell) => cell.textContent).join(' '))");
}

#[test]
fn the_requests_that_a_minority_refuses_are_failed_requests() {
    let mut site = Site::warm(&[2, 3, 4]);
    site.crash(3);
    site.crash(4);
    site.status_says(2, 1, &["than half of the servers"]);
    let admin = site.running[&2].admin();
    let json = |path| serde_json::from_str::<Value>(&scrape::get(admin, path).1).expect("JSON");
    let mut client = site.client(2);
    let writes = ["set key 0 0 1\r\nx", "delete key", "incr key 1", "touch key 9"].repeat(10);
    for write in &writes {
        assert!(client.ask(write).starts_with("SERVER_ERROR"), "{write}");
    }
    for _ in 0..10 {
        assert_eq!(client.ask("get one two"), "END");
    }
    assert_eq!(
        scrape::sum(&scrape::metrics(admin), "router_failures_total", &[]),
        60.0
    );
    assert!(json("/checks")["failed_seconds_ago"].is_u64());
    eventually(TIMEOUT, "the dashboard's events have the failed requests", || {
        let events = json("/misses")["events"].take();
        let prices = events.as_array().into_iter().flatten();
        let failed: u64 = prices
            .filter_map(|event| event["price"]["failed_requests"].as_u64())
            .sum();
        (failed == 60).then_some(()).ok_or(events.to_string())
    });
    let mut round = 0;
    eventually(TIMEOUT, "the misses have their reason", || {
        round += 1;
        let keys = String::from_iter((0..100).map(|key| format!(" other:{round}:{key}")));
        assert_eq!(client.ask(&format!("get{keys}")), "END");
        let misses = json("/misses")["per_second"].take();
        let of = |reason: &str| misses[reason].as_f64().unwrap_or(0.0);
        (of("unavailable") > of("unknown") + of("compulsory"))
            .then_some(())
            .ok_or(misses.to_string())
    });
}

#[test]
#[ignore = "waits for the server timeout"]
fn a_member_without_clients_lists_a_silent_machine_as_down_and_as_up_again() {
    let site = Site::warm(&[2, 3, 4]);
    site.status_says(3, 0, &["3 machines", "any one machine may stop now"]);
    wait_for_visit(&site, 3, 4);
    // A paused process refuses no connection and closes none, like a machine without power.
    for (signal, event) in [(Signal::STOP, "web4 is down"), (Signal::CONT, "web4 is up again")] {
        site.running[&4].signal(signal);
        eventually(TIMEOUT, event, || {
            let answer = scrape::get(site.running[&3].admin(), "/misses").1;
            answer.contains(event).then_some(()).ok_or(answer)
        });
    }
}

#[test]
#[ignore = "needs prometheus"]
fn grafana_counts_the_items_that_are_left_while_machines_are_down() {
    if tests::process::on_path("prometheus").is_err() {
        return crate::skipped("Grafana's items", "no prometheus on PATH");
    }
    let mut site = Site::new(&[1, 2, 3, 4]);
    site.found();
    site.status_says(1, 0, &["4 machines", "any one machine may stop now"]);
    assert_eq!(store(&site), 0);
    let targets = [(
        "router",
        site.running.values().map(|member| member.admin()).collect(),
    )];
    let prometheus = Prometheus::start(&targets).unwrap_or_else(|error| panic!("{error}"));
    let panel = first_query("cluster.json", "Items, each counted once");
    for (crashed, running) in [(4, 3), (3, 2)] {
        site.crash(crashed);
        let items = f64::from(read(&mut site.client(1)));
        // The figures from before the crash must not pass the test.
        let query = format!(
            "({panel}) and on () count(router_server_items) == {}",
            running * running
        );
        eventually(TIMEOUT, "the panel has the client's count", || {
            let shown = prometheus.query(&query)?;
            let is_right = matches!(shown[..], [shown] if (shown / items - 1.0).abs() < 2.0 * TOLERANCE);
            is_right
                .then_some(())
                .ok_or(format!("{shown:?}, and not {items}"))
        });
    }
}

#[test]
fn top_lists_a_large_write_under_its_key_and_not_under_that_of_its_lease() {
    let site = Site::warm(&[2, 3, 4]);
    site.status_says(2, 0, &["any one machine may stop now"]);
    let mut client = site.client(2);
    let staged = || {
        let metrics = scrape::metrics(site.running[&2].admin());
        scrape::sum(&metrics, "router_replicated_writes_total", &["path=\"staged\""])
    };
    let before = staged();
    eventually(TIMEOUT, "a write is staged", || {
        client.set("report", vec![b'x'; 20_000]);
        (staged() > before)
            .then_some(())
            .ok_or("all have taken the leader path".to_owned())
    });
    // A write counts once, although it goes to two servers.
    for _ in 0..1000 {
        client.set("report", vec![b'x'; 20_000]);
    }
    let traffic: Value =
        serde_json::from_str(&scrape::get(site.running[&2].admin(), "/traffic").1).expect("JSON");
    let rate = |of: &Value| of["requests_per_second"].as_f64().expect("a rate");
    assert!(rate(&traffic["keys"][0]) < 1.2 * rate(&traffic), "{traffic}");
    let said = site.hearth(2, "top --rows 20");
    assert!(said.contains(" report ") && !said.contains("hearth."), "{said}");
}
