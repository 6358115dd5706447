//! Compares each metric of a sample with that of the whole site, for each kind of event and each setting of the
//! database and of the clients.

use super::{prepare_for, simulate};
use crate::measure::caveat::Caveat;
use crate::measure::metrics::{METRICS, Metric, Scaling, Unit, View};
use crate::measure::result::RunResult;
use crate::model::scale::Purpose;
use crate::scenario::{Overrides, Scenario, from_text};

const ONE_IN: f64 = 5.0;
const RATE: f64 = 5_000.0;
const FLUSH: &str = r#"do = "flush""#;
const QUIET: &str = r#"do = "mark", text = "noon""#;

/// The site has 250 misses a second.
fn site(event: &str, settings: &str) -> Scenario {
    let text = format!(
        r#"name = "site"
        phase = [
            {{ name = "fill", kind = "warmup", until = "steady", max = "1s" }},
            {{ name = "before", kind = "baseline", duration = "3s" }},
            {{ name = "after", kind = "measure", duration = "10s" }},
        ]
        event = [{{ at = "after", {event} }}]
        cluster = {{ nodes = 4, router = {{ warm = false }} }}
        workload = {{ keys = 5_000, popularity = {{ dist = "zipf", alpha = 0.5 }}, lone_get = 0.05, value_size = 40 }}
        load = {{ rate = {RATE}, max_in_flight = 100_000 }}"#
    );
    let overrides = Overrides {
        set: settings.split_whitespace().map(str::to_owned).collect(),
        ..Overrides::default()
    };
    from_text("site.toml", &text, &overrides).unwrap()
}

fn run(site: &Scenario, one_in: f64) -> RunResult {
    let mut prepared = prepare_for(site, Purpose::OneIn(one_in)).unwrap();
    prepared.advises = false;
    simulate(site, &prepared).unwrap()
}

/// The margins that the manual states.
fn agree(metric: &Metric, whole: f64, sample: f64) -> bool {
    let most = whole.abs().max(sample.abs());
    // What has not ended counts as ending with the phase.
    let close_times =
        |per_second: f64| ((whole / per_second).min(10.0) - (sample / per_second).min(10.0)).abs() <= 3.0;
    match metric.unit {
        _ if metric.name == "recovery.gets" => close_times(RATE),
        Unit::Seconds => close_times(1.0),
        Unit::Share => (whole - sample).abs() <= 0.05,
        Unit::Factor => (whole - sample).abs() <= 0.25 * most,
        Unit::Flag => whole == sample,
        Unit::Count
            if ["requests.failed", "backend.failed"].contains(&metric.name) && whole.min(sample) == 0.0 =>
        {
            most == 0.0
        }
        Unit::Count => (whole - sample).abs() <= 0.15 * most + 4.0 * (ONE_IN * most).sqrt(),
    }
}

fn assert_agreement(cases: &[(&str, &str)]) {
    let mut wrong = Vec::new();
    for (event, settings) in cases {
        let [whole, sample] = [1.0, ONE_IN].map(|one_in| run(&site(event, settings), one_in));
        wrong.extend(
            sample
                .caveat(Caveat::Unsure)
                .map(|doubt| format!("{event} {settings}: {doubt}")),
        );
        for metric in METRICS {
            let figures = [&whole, &sample].map(|run| metric.value(&View::of(run, "after", false).unwrap()));
            let is_right = match (metric.scaling(), figures) {
                (Scaling::IfEnoughReads, [_, None]) | (Scaling::OfChance, _) | (_, [None, None]) => true,
                (Scaling::OfWindow, _) if sample.facts.scale.unwrap().has_long_windows => true,
                (Scaling::AsSeen, [whole, sample]) => sample <= whole,
                (Scaling::Unknown, _) | (_, [None, _] | [_, None]) => false,
                (_, [Some(whole), Some(sample)]) => agree(metric, whole, sample),
            };
            wrong.extend((!is_right).then(|| format!("{event} {settings}: {} {figures:?}", metric.name)));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
#[ignore = "slow"]
fn a_sample_agrees_with_its_site_after_each_kind_of_event() {
    assert_agreement(&[
        (FLUSH, ""),
        (r#"do = "add_node""#, ""),
        (r#"do = "remove_node""#, ""),
        (r#"do = "replace_node""#, ""),
        (r#"do = "stop_node" }, { at = "after+2s", do = "start_node""#, ""),
        (r#"do = "stop_node", down = "1s""#, "cluster.copies=2"),
        (r#"do = "set_hash", hash = "modulo""#, ""),
        (r#"do = "warmup_route""#, ""),
        (r#"do = "network", lasts = "2s""#, ""),
        (r#"do = "expire""#, "workload.ttl=5s"),
        (r#"do = "expire", rank = 1"#, "backend.latency=500ms"),
        (r#"do = "popularity", rotate = 2000"#, "workload.ttl=5s"),
        (r#"do = "load", rate = 2500, over = "2s""#, ""),
        (r#"do = "backend", capacity = 100"#, ""),
    ]);
}

#[test]
#[ignore = "slow"]
fn a_sample_agrees_with_its_site_with_each_setting_of_database_and_clients() {
    assert_agreement(&[
        (QUIET, "backend.capacity=320 backend.timeout=100ms"),
        (QUIET, "backend.capacity=350 backend.queue=20"),
        (QUIET, "backend.fail=0.3 load.retries=1"),
        (QUIET, "backend.latency=exponential:1s"),
        (QUIET, "backend.capacity=500 workload.multiget=10 load.rate=500"),
        (
            QUIET,
            "workload.mix={get=0.9,set=0.05,delete=0.05} load.arrival=constant",
        ),
        (FLUSH, "backend.capacity=500"),
        (FLUSH, "backend.capacity=500 load.retries=2"),
        (FLUSH, "backend.capacity=1000 backend.queue=20"),
        (FLUSH, "backend.capacity=1000 load.max_in_flight=500"),
        (FLUSH, "workload.fill=lease backend.latency=100ms"),
        (FLUSH, "workload.fill=none workload.mix={get=0.5,set=0.5}"),
        (
            r#"do = "stop_node""#,
            "workload.on_error=fail cluster.router.args=--get-errors=error",
        ),
    ]);
}

#[test]
fn a_sample_says_what_it_cannot_know() {
    for (event, settings) in [
        (QUIET, "backend.capacity=260 backend.queue=10"),
        (
            FLUSH,
            "backend.capacity=500 cluster.router.args=--protect-database=error",
        ),
        (r#"do = "expire", rank = 1"#, "workload.fill=none"),
        (QUIET, "load.mode=closed time_scale=0.01"),
    ] {
        assert!(
            run(&site(event, settings), ONE_IN)
                .caveat(Caveat::Unsure)
                .is_some(),
            "{settings}"
        );
    }
}

#[test]
fn one_key_with_a_lease_costs_one_read_in_any_sample() {
    for rank in [1, 30] {
        let sample = run(
            &site(
                &format!(r#"do = "expire", rank = {rank}"#),
                "workload.fill=lease workload.lone_get=0",
            ),
            20.0,
        );
        assert_eq!(sample.measured.run.totals.backend_reads, 1);
        assert_eq!(sample.measured.events[0].after.extra_reads, Some(1.0));
    }
}

#[test]
fn a_real_run_keeps_its_whole_load_if_only_its_warm_start_is_too_large() {
    let site = site(
        QUIET,
        "workload.keys=20k workload.value_size=500KB cluster.node.memory=8GiB",
    );
    let prepared = prepare_for(&site, Purpose::RealRun).unwrap();
    assert!(prepared.sample.is_none() && prepared.warm_phase.is_none());
}
