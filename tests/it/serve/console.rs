//! The dashboard, the events and Prometheus show a cluster of members as its clients saw it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::Value;
use tests::client::Client;
use tests::prometheus::Prometheus;
use tests::{eventually, scrape};

use super::site::{KEYS, Site, TIMEOUT};
use crate::dashboards::{all_answered, dashboards, questions, reread_many_keys};

fn admin(site: &Site, at: u8) -> SocketAddr {
    site.admin(at).parse().expect("an address")
}

fn json(site: &Site, at: u8, path: &str) -> Value {
    serde_json::from_str(&scrape::get(admin(site, at), path).1).expect("JSON")
}

/// Waits until the router on machine `at` has read the `stats` of the server on machine `server`. A router detects a
/// restart or a flush by comparing two such readings, so it misses one that comes before the first.
pub(super) fn wait_for_visit(site: &Site, at: u8, server: u8) {
    let label = format!("server=\"web{server}\"");
    eventually(TIMEOUT, "the router has read the server's statistics", || {
        let metrics = scrape::metrics(admin(site, at));
        match scrape::sum(&metrics, "router_server_items", &[&label]) > 0.0 {
            true => Ok(()),
            false => Err(format!("web{at} reports no items for {label}")),
        }
    });
}

/// Ends the readers, also if the test fails.
struct Ending<'e>(&'e AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs `work` while each client reads its keys again and again. A client ends with its machine.
fn while_reading(readers: Vec<(Client, Vec<String>)>, work: impl FnOnce()) {
    let has_ended = &AtomicBool::new(false);
    thread::scope(|threads| {
        for (mut client, keys) in readers {
            threads.spawn(move || {
                while !has_ended.load(Ordering::Relaxed) && client.try_get_all(&keys).is_ok() {
                    thread::park_timeout(Duration::from_millis(100));
                }
            });
        }
        let _ending = Ending(has_ended);
        work();
    });
}

fn keys(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|key| format!("{prefix}:{key}")).collect()
}

/// The steps of the hour that have a hit rate: their time, that rate, and whether they lack a machine.
fn chart(site: &Site, at: u8) -> Vec<(u64, f64, bool)> {
    let view = json(site, at, "/cluster/history?range=hour");
    let mut all = view["series"].as_array().into_iter().flatten();
    let rates = all
        .find(|series| series["kind"] == "all")
        .and_then(|series| series["hit_rate"].as_array());
    let times = (view["first_unix"].as_u64().expect("a time")..).step_by(10);
    let steps = times.zip(rates.into_iter().flatten()).enumerate();
    let is_incomplete = |step: usize| view["missing_routers"][step].as_f64() > Some(0.0);
    steps
        .filter_map(|(step, (at, rate))| Some((at, rate.as_f64()?, is_incomplete(step))))
        .collect()
}

#[test]
#[ignore = "waits for the steps of the charts, and needs chromium"]
fn the_past_outlasts_the_crash_of_the_coordinator_and_the_events_tell_what_clients_saw() {
    let mut site = Site::warm(&[2, 3, 4]);
    (0..KEYS).for_each(|key| site.client(3).set(&format!("page:{key}"), "x".repeat(2000)));
    site.status_says(3, 0, &["any one machine may stop now", "All is well."]);
    // Only the clients of web2 miss.
    let readers = vec![
        (site.client(2), keys("absent", 20)),
        (site.client(3), keys("key", 20)),
    ];
    while_reading(readers, || {
        let past = eventually(TIMEOUT, "two steps have both clients", || {
            let chart = chart(&site, 3);
            let both = chart
                .iter()
                .filter(|(_, rate, lacks)| (0.1..0.9).contains(rate) && !lacks);
            let both = Vec::from_iter(both.copied());
            (both.len() >= 2).then_some(both).ok_or(format!("{chart:?}"))
        });
        let has_past = |site: &Site, at| {
            let chart = chart(site, at);
            let is_there = |(time, rate, _): &(u64, f64, bool)| {
                (chart.iter()).any(|step| step.0 == *time && (step.1 - rate).abs() < 0.01 && !step.2)
            };
            past.iter()
                .all(is_there)
                .then_some(())
                .ok_or(format!("{past:?} became {chart:?}"))
        };
        site.crash(2);
        eventually(TIMEOUT, "a step without web2 is marked", || {
            let chart = chart(&site, 3);
            let last = past[past.len() - 1].0;
            let mut later = chart
                .iter()
                .filter(|(at, rate, _)| *at > last && *rate > 0.99)
                .peekable();
            assert!(later.clone().all(|(.., lacks)| *lacks), "{chart:?}");
            later.peek().map(drop).ok_or(format!("{chart:?}"))
        });
        has_past(&site, 3).expect("the past stays");
        eventually(TIMEOUT, "the takeover is an event", || {
            let events = json(&site, 3, "/cluster/misses")["events"].to_string();
            let is_there = events.contains("took over as coordinator from web2");
            is_there.then_some(()).ok_or(events)
        });
        if let Some(page) = browser::render(format!("http://{}/", site.admin(3)), &[]) {
            let page = page.without_messages();
            let (shown, _) = page.split_once("<script").expect("a page with a script");
            for words in [
                "Hearth on web2, web3 and web4",
                ">Not yet<",
                "state bad\">down<",
                "Shaded times",
                ">page:<",
            ] {
                assert!(shown.contains(words), "{words}: {shown}");
            }
            assert!(!shown.contains("undefined") && !shown.contains("NaN"), "{shown}");
        }
        site.boot(&[(2, "")]);
        site.has_servers("web2=2 web3=3 web4=4");
        has_past(&site, 3).expect("the past stays");
        eventually(TIMEOUT, "web2 has its past again", || has_past(&site, 2));
    });
    let log = site.running[&3].stderr();
    let up = log
        .lines()
        .find(|line| line.contains("server_up"))
        .expect("a line");
    // The other replicas have answered for web2. Only a starved machine lets requests of clients fail.
    let failures = scrape::sum(&scrape::metrics(admin(&site, 3)), "router_failures_total", &[]);
    let mut fields = up
        .split(' ')
        .filter_map(|field| field.strip_prefix("failed_requests="));
    let logged: f64 = fields.next().and_then(|count| count.parse().ok()).expect(up);
    assert!(logged <= failures, "{failures} requests have failed: {up}");
    for at in [2, 3, 4] {
        let events = json(&site, at, "/misses")["events"].to_string();
        let is_named = events.contains(&format!("web{at} was started"));
        assert!(
            is_named && !events.contains("cold") && !events.contains("moved"),
            "{events}"
        );
    }
    let largest = json(&site, 4, "/cluster/contents")["prefixes"][0].take();
    assert!(
        largest["prefix"] == "page:" && largest["memory"].as_f64() > Some(0.9),
        "{largest}"
    );
}

#[test]
#[ignore = "needs prometheus"]
fn prometheus_needs_one_target_for_each_machine_and_finds_nothing_wrong_with_a_busy_one() {
    if tests::process::on_path("prometheus").is_err() {
        return crate::skipped("Prometheus on members", "no prometheus on PATH");
    }
    let site = Site::warm(&[2, 3, 4]);
    site.status_says(2, 0, &["any one machine may stop now"]);
    reread_many_keys(site.linked(2));
    // Most gets arrive at web2, and the clients of web4 mostly miss.
    let mut readers = Vec::from_iter((0..4).map(|_| (site.client(2), keys("key", KEYS))));
    readers.push((site.client(3), keys("key", KEYS)));
    readers.push((site.client(4), keys("absent", KEYS)));
    while_reading(readers, || {
        let targets = [("router", Vec::from_iter([2, 3, 4].map(|at| admin(&site, at))))];
        let prometheus = Prometheus::start(&targets).unwrap_or_else(|error| panic!("{error}"));
        let of_members = dashboards()
            .into_iter()
            .filter(|(name, _)| name != "loadtest.json");
        let asked = of_members.flat_map(|(name, mut dashboard)| {
            // Members have no other regions, whose row is collapsed.
            let panels = dashboard["panels"].as_array_mut().expect("panels");
            panels.retain(|panel| panel["collapsed"] != true);
            questions(&name, &dashboard)
        });
        all_answered(&prometheus, asked.collect());
        eventually(TIMEOUT, "the load is uneven, and fair", || {
            let uneven =
                prometheus.query("max(server:router_gets:rate1m) / avg(server:router_gets:rate1m)")?;
            let skew = prometheus.query("cluster:memcached_gets:max_over_mean")?;
            let alerts = prometheus.label("alertname", "ALERTS")?;
            // These three depend on the speed of the machine.
            let active = r#"ALERTS{alertname!~"ServerSlow|ServerOverloaded|RequestsFail"}"#;
            let active = prometheus.query(active)?.len();
            let is_right = uneven.first() > Some(&1.3) && matches!(skew[..], [skew] if skew < 1.2);
            (is_right && active == 0)
                .then_some(())
                .ok_or(format!("{uneven:?} {skew:?} {alerts:?}"))
        });
    });
}

#[test]
#[ignore = "waits for the routers' rounds"]
fn an_orderly_restart_is_one_calm_event_and_keeps_the_reasons_of_misses() {
    let mut site = Site::warm(&[2, 3, 4]);
    site.client(2).set("gone", "x");
    assert_eq!(site.client(2).ask("delete gone"), "DELETED");
    for machine in [2, 3, 4] {
        site.hearth(machine, "wait --safe --within 2m");
        for at in [2, 3, 4] {
            wait_for_visit(&site, at, machine);
        }
        site.stop(&[machine]);
        site.boot(&[(machine, "")]);
    }
    site.hearth(4, "wait --safe --within 2m");
    for at in [2, 3, 4] {
        eventually(TIMEOUT, "each restart is one event", || {
            let events = json(&site, at, "/cluster/misses")["events"].take();
            let is_calm = |event: &&Value| {
                let text = event["text"].as_str().unwrap_or_default();
                event["tone"] == "plain" && text.ends_with("restarted with its items")
            };
            let calm = events.as_array().into_iter().flatten().filter(is_calm).count();
            let text = events.to_string();
            (calm == 3 && !text.contains("was stopped") && !text.contains("is back"))
                .then_some(())
                .ok_or(text)
        });
    }
    for (key, reason) in [("gone", "invalidated"), ("new", "compulsory")] {
        eventually(TIMEOUT, reason, || {
            site.client(4).get(key);
            let misses = json(&site, 4, "/misses")["pools"]["main"].take();
            (misses[reason].as_f64() > Some(0.0))
                .then_some(())
                .ok_or(misses.to_string())
        });
    }
    let readers = vec![(site.client(2), keys("key", 20))];
    while_reading(readers, || {
        site.crash(3);
        eventually(TIMEOUT, "a crash is a failure", || {
            let events = json(&site, 2, "/cluster/misses")["events"].take();
            let is_crash = |event: &Value| event["text"] == "web3 is down" && event["tone"] == "bad";
            let is_there = events.as_array().into_iter().flatten().any(is_crash);
            is_there.then_some(()).ok_or(events.to_string())
        });
    });
}

#[test]
#[ignore = "waits for the routers' rounds"]
fn no_client_is_blamed_when_a_joining_machine_is_emptied() {
    let mut site = Site::warm(&[2, 3, 4]);
    let readers = [2, 3].map(|at| (site.client(at), keys("key", 20)));
    while_reading(readers.into(), || {
        site.crash(4);
        site.status_says(2, 1, &["web4 is down"]);
        site.hearth(2, "remove web4 --yes");
        site.has_servers("web2=2 web3=3");
        std::fs::remove_dir_all(site.path("state4")).expect("it had a state");
        site.boot(&[(4, ""), (5, "")]);
        site.has_servers("web2=2 web3=3 web4=4 web5=5");
        for at in [2, 4, 5] {
            wait_for_visit(&site, at, 3);
        }

        // A router that has seen this flush has also seen the earlier ones.
        assert_eq!(Client::connect(site.linked(3)).ask("flush_all"), "OK");
        for at in [2, 4, 5] {
            let events = eventually(TIMEOUT, "the flush is an event", || {
                let events = json(&site, at, "/misses")["events"].to_string();
                match events.contains("emptied web3") || events.contains("web3 was emptied") {
                    true => Ok(events),
                    false => Err(events),
                }
            });
            assert!(
                !events.contains("emptied web4") && !events.contains("emptied web5"),
                "{events}"
            );
        }
    });
}
