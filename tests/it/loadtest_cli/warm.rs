//! Tests that `loadtest` prices a change on a cache that is warm, or says that it was not.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use tests::process::{Program, run_to_end};

const STEADY: &str = r#"until = "steady", max = "3m""#;
const JOINS: &str = r#"{ at = "after", do = "add_node" }"#;
const ZIPF: &str = r#"popularity = { dist = "zipf", alpha = 0.9 }"#;

/// A scenario with a cold change. The texts are the insides of TOML tables.
#[derive(Clone, Copy)]
struct Site<'a> {
    cluster: &'a str,
    workload: &'a str,
    rate: u32,
    warm_up: &'a str,
    seconds: [u32; 2],
    events: &'a str,
}

const SMALL: Site<'_> = Site {
    cluster: "nodes = 4",
    workload: "keys = 20_000",
    rate: 2_000,
    warm_up: STEADY,
    seconds: [30, 20],
    events: JOINS,
};

/// The figures of a run, and its report as one line.
struct Run(Value, String);

impl Site<'_> {
    fn run(&self, flags: &[&str]) -> Run {
        let Self {
            cluster,
            workload,
            rate,
            warm_up,
            seconds: [before, after],
            events,
        } = self;
        let text = format!(
            r#"name = "site"
            phase = [
                {{ name = "fill", kind = "warmup", {warm_up} }},
                {{ name = "before", kind = "baseline", duration = "{before}s" }},
                {{ name = "after", kind = "measure", duration = "{after}s" }},
            ]
            event = [{events}]
            cluster = {{ router = {{ warm = false, args = ["--server-timeout=30s", "--connect-timeout=30s"] }}, {cluster} }}
            load = {{ rate = {rate}, timeout = "30s", max_in_flight = 100_000 }}
            workload = {{ {ZIPF}, {workload} }}"#
        );
        let directory = TempDir::new().expect("a scratch folder");
        let file = directory.path().join("site.toml");
        fs::write(&file, text).expect("the scenario is written");
        let [file, out] = [&file, directory.path()].map(|path| path.to_str().expect("a plain path"));
        let args = [&["run", file, "--out", out, "--view=quiet"], flags, &["--json"]].concat();
        let (code, stdout, stderr) = run_to_end(Program::Loadtest, &args);
        assert_eq!(code, Some(0), "{stderr}");
        let report = stderr.lines().filter(|line| !line.starts_with("simulation "));
        let report = Vec::from_iter(report.flat_map(str::split_whitespace)).join(" ");
        Run(serde_json::from_str(&stdout).expect("one JSON document"), report)
    }

    fn simulated(&self) -> Run {
        self.run(&["--dry-run"])
    }
}

impl Run {
    #[track_caller]
    fn figure(&self, pointer: &str) -> f64 {
        let figure = self.0["measured"].pointer(pointer).and_then(Value::as_f64);
        figure.unwrap_or_else(|| panic!("no {pointer}: {}", self.1))
    }

    fn hit_rate_before(&self) -> f64 {
        self.figure("/events/0/baseline")
    }

    fn lost_hits(&self) -> f64 {
        self.figure("/events/0/after/effect/lost")
    }
}

#[track_caller]
fn assert_near(what: &str, figure: f64, right: f64, share: f64) {
    assert!(
        (figure / right - 1.0).abs() <= share,
        "{what}: {figure}, not {right}"
    );
}

/// The right answers for Zipf 0.9, room for all items, one time to live, and a fifth server. A key with `r` reads a
/// second that lives for `T` seconds misses `r / (1 + rT)` times a second. After it has moved, it misses within `t`
/// seconds with the chance `1 - exp(-rt)`.
struct ClosedForm {
    /// The number of keys of about equal popularity, and the reads of each in a second.
    groups: Vec<(f64, f64)>,
    usual_misses: f64,
}

impl ClosedForm {
    fn new(keys: u32, rate: u32, ttl: u32) -> Self {
        let mut groups = Vec::new();
        let mut first = 1;
        while first <= keys {
            let count = (first / 200).clamp(1, keys - first + 1);
            let middle = f64::from(first) + f64::from(count - 1) / 2.0;
            groups.push((f64::from(count), middle.powf(-0.9)));
            first += count;
        }
        let sum: f64 = groups.iter().map(|(count, weight)| count * weight).sum();
        groups
            .iter_mut()
            .for_each(|(_, weight)| *weight *= f64::from(rate) / sum);
        // cache-node shortens a time to live by 5 % on average.
        let life = 0.95 * f64::from(ttl);
        let usual_misses = groups
            .iter()
            .map(|(count, reads)| count * reads / (1.0 + reads * life))
            .sum();
        Self { groups, usual_misses }
    }

    fn extra_misses(&self, seconds: u32) -> f64 {
        let seconds = f64::from(seconds);
        let first_reads = self
            .groups
            .iter()
            .map(|(count, reads)| count * -(-reads * seconds).exp_m1());
        (first_reads.sum::<f64>() - self.usual_misses * seconds) / 5.0
    }

    fn back_after(&self) -> f64 {
        let is_back = |second: &u32| {
            self.extra_misses(second + 1) - self.extra_misses(*second) <= self.usual_misses / 10.0
        };
        f64::from((0..).find(is_back).expect("every cache recovers"))
    }
}

#[test]
#[ignore = "slow"]
fn the_worst_moment_of_a_sample_is_not_its_unluckiest_second() {
    let site = Site {
        cluster: r#"nodes = 4, node = { memory = "4GiB" }"#,
        workload: r#"keys = 20_000_000, ttl = "180s""#,
        rate: 1_000_000,
        seconds: [30, 120],
        ..SMALL
    };
    // Nothing happens to this site, and a million reads a second leave no room for chance.
    let run = site.run(&["--dry-run", "--set=cluster.router.warm=true"]);
    let [hits, gets] = ["hits", "gets"].map(|count| run.figure(&format!("/phases/2/totals/{count}")));
    let usual = 1.0 - hits / gets;
    for lowest in ["/phases/2/hit_rate_min", "/events/0/after/minimum"] {
        assert_near(lowest, 1.0 - run.figure(lowest), usual, 0.04);
    }
    assert_near(
        "the busiest second",
        run.figure("/phases/2/backend_peak"),
        1e6 * usual,
        0.04,
    );
}

#[test]
#[ignore = "slow"]
fn the_price_of_a_cold_change_is_that_of_the_closed_form_also_for_a_sample() {
    for (keys, rate, ttl, after) in [(50_000, 2_000, 300, 200), (20_000_000, 1_000_000, 180, 120)] {
        let workload = &format!(r#"keys = {keys}, ttl = "{ttl}s""#);
        let cluster = r#"nodes = 4, node = { memory = "4GiB" }"#;
        let run = Site {
            cluster,
            workload,
            rate,
            seconds: [30, after],
            ..SMALL
        }
        .simulated();
        let right = ClosedForm::new(keys, rate, ttl);
        let misses = 1.0 - run.hit_rate_before();
        assert!(
            (misses - right.usual_misses / f64::from(rate)).abs() < 0.005,
            "{}",
            run.1
        );
        let peak = (1.0 - run.figure("/events/0/after/minimum")) / misses;
        assert_near(
            "the worst moment",
            peak,
            1.0 + right.extra_misses(1) / right.usual_misses,
            0.2,
        );
        assert_near("lost hits", run.lost_hits(), right.extra_misses(after), 0.1);
        let back = run.figure("/events/0/after/recovery/seconds");
        assert_near("the recovery", back, right.back_after(), 0.4);
        assert_near(
            "reads",
            run.figure("/phases/2/totals/gets"),
            f64::from(rate * after),
            0.01,
        );
        assert_eq!(run.1.contains("a sample of 1 in"), keys > 1_000_000, "{}", run.1);
    }
}

#[test]
#[ignore = "needs memcached"]
fn a_warm_start_is_like_a_very_long_warm_up() {
    let full = r#"nodes = 4, node = { memory = "1MiB" }"#;
    let flush = r#"{ at = "after", do = "flush" }"#;
    for (cluster, workload) in [
        (full, "keys = 30_000, value_size = 500"),
        (
            r#"node = { memory = "1MiB", program = "memcached" }"#,
            "keys = 30_000, value_size = 500",
        ),
        (
            r#"copies = 2, node = { memory = "2MiB" }"#,
            "keys = 30_000, value_size = 500, lone_get = 0.05",
        ),
        (
            "nodes = 4",
            r#"keys = 20_000, ttl = "40s", mix = { get = 0.85, set = 0.1, delete = 0.05 }"#,
        ),
        (
            "nodes = 4",
            r#"keys = 20_000, ttl = { mix = ["5s:0.7", "40s:0.3"] }"#,
        ),
        (
            full,
            r#"keys = 30_000, value_size = 800, ttl = "30s", mix = { get = 0.9, set = 0.07, delete = 0.03 }"#,
        ),
    ] {
        let site = Site {
            cluster,
            workload,
            events: flush,
            seconds: [30, 8],
            ..SMALL
        };
        let (warm, long) = (
            site.simulated(),
            Site {
                warm_up: r#"duration = "250s""#,
                ..site
            }
            .simulated(),
        );
        let difference = warm.hit_rate_before() - long.hit_rate_before();
        assert!(difference.abs() < 0.01, "{workload}: {difference}");
        assert_near(workload, warm.lost_hits(), long.lost_hits(), 0.1);
        assert!(!long.1.contains("filling"), "{}", long.1);
    }
}

#[test]
fn no_wave_of_expiries_follows_a_warm_start() {
    let run = Site {
        workload: r#"keys = 3_000, ttl = "20s""#,
        seconds: [5, 60],
        events: "",
        ..SMALL
    }
    .simulated();
    let rows = run.0["series"].as_array().expect("a row for each second");
    let misses = |rows: &[Value]| {
        rows.iter().filter_map(|row| row["misses"].as_f64()).sum::<f64>() / rows.len() as f64
    };
    for part in rows.as_chunks::<4>().0 {
        assert_near("the misses of four seconds", misses(part), misses(rows), 0.15);
    }
}

#[test]
#[ignore = "slow"]
fn real_servers_start_as_warm_as_simulated_ones() {
    for (cluster, workload) in [
        (
            "nodes = 2",
            r#"keys = 20_000, ttl = "1h", mix = { get = 0.95, delete = 0.05 }"#,
        ),
        (
            r#"nodes = 2, node = { memory = "1MiB" }"#,
            "keys = 10_000, value_size = 900",
        ),
    ] {
        let site = Site {
            cluster,
            workload,
            seconds: [1, 3],
            events: "",
            ..SMALL
        };
        let hit_rate = |run: Run| run.figure("/run/totals/hits") / run.figure("/run/totals/gets");
        let (real, simulated) = (hit_rate(site.run(&[])), hit_rate(site.simulated()));
        assert!(
            real > 0.65 && (real - simulated).abs() < 0.02,
            "{workload}: {real}, not {simulated}"
        );
    }
}

#[test]
#[ignore = "slow without a release build"]
fn a_cache_that_is_still_filling_says_so_first_and_sizes_no_database() {
    let early = r#"{ at = "fill+1s", do = "mark", text = "deploy" }, { at = "after", do = "add_node" }"#;
    let short = Site {
        warm_up: r#"duration = "5s""#,
        seconds: [5, 5],
        ..SMALL
    };
    for (site, cure) in [
        (short, r#"until = "steady""#),
        (Site { events: "", ..short }, r#"until = "steady""#),
        (
            Site {
                events: early,
                warm_up: r#"until = "steady", max = "5s""#,
                ..short
            },
            "after the warm-up",
        ),
    ] {
        let Run(_, report) = site.simulated();
        let (first, _) = report.split_once(" Hit rate ").expect("the table");
        assert!(
            first.starts_with("Simulated: The cache was still filling"),
            "{report}"
        );
        assert!(first.contains(cure), "{report}");
        assert!(
            !report.contains("sure that the database") && !report.contains("Nothing"),
            "{report}"
        );
    }
    let Run(_, warm) = SMALL.simulated();
    assert!(
        !warm.contains("filling") && warm.contains("sure that the database"),
        "{warm}"
    );
}

#[test]
#[ignore = "slow"]
fn a_steady_warm_up_starts_warm_after_another_phase_and_waits_after_an_event() {
    let phases = r#"--set=phase=[
        { name = "empty", kind = "measure", duration = "2s" },
        { name = "fill", kind = "warmup", until = "steady", max = "1h" },
        { name = "after", kind = "warmup", until = "steady", max = "1h" },
        { name = "end", kind = "measure", duration = "5s" },
    ]"#;
    let site = Site {
        workload: "keys = 20_000, lone_get = 0.05",
        events: r#"{ at = "after", do = "flush" }"#,
        ..SMALL
    };
    let run = site.run(&["--dry-run", phases]);
    let hit_rate = |phase| {
        run.figure(&format!("/phases/{phase}/totals/hits"))
            / run.figure(&format!("/phases/{phase}/totals/gets"))
    };
    assert!(
        hit_rate(0) < 0.6 && hit_rate(1) > 0.94 && hit_rate(3) > 0.94,
        "{}",
        run.1
    );
    assert!(run.figure("/phases/1/end_seconds") < 10.0 && run.figure("/phases/2/end_seconds") < 3_000.0);
}

#[test]
#[ignore = "slow"]
fn a_warm_change_of_full_servers_moves_no_key_cold() {
    let site = Site {
        cluster: r#"nodes = 2, node = { memory = "1MiB" }"#,
        workload: "keys = 20_000, value_size = 400",
        seconds: [3, 5],
        ..SMALL
    };
    for (warm, moves_cold) in [
        ("--set=cluster.router.warm=true", false),
        ("--set=cluster.router.warm=false", true),
    ] {
        for flags in [&[warm, "--dry-run"][..], &[warm]] {
            let run = site.run(flags);
            let misses = |reason: &str| run.figure(&format!("/run/totals/misses_by_reason/{reason}"));
            assert!(misses("evicted") > 0.0, "{flags:?}: {}", run.1);
            assert_eq!(misses("remapped") > 0.0, moves_cold, "{flags:?}: {}", run.1);
        }
    }
}

#[test]
#[ignore = "slow"]
fn keys_that_move_away_and_back_have_moved_and_cost_nothing_for_good() {
    let back =
        r#"{ at = "after", do = "add_node", count = 2 }, { at = "after+5s", do = "remove_node", count = 2 }"#;
    for cluster in ["nodes = 2", "nodes = 2, copies = 2"] {
        let run = Site {
            cluster,
            workload: "keys = 100_000",
            events: back,
            ..SMALL
        }
        .simulated();
        let misses = |reason: &str| run.figure(&format!("/run/totals/misses{reason}"));
        assert!(
            misses("") > 500.0 && misses("_by_reason/remapped") == misses(""),
            "{cluster}"
        );
        assert!(
            !run.1.contains("for good") && !run.1.contains("do not stop"),
            "{}",
            run.1
        );
        assert!(run.0["measured"]["events"][1]["after"]["effect"]["lasting"].is_null());
    }
}

#[test]
fn a_flag_still_gives_the_warm_up_of_a_built_in_scenario_a_duration() {
    let args = [
        "run",
        "builtin:smoke",
        "--dry-run",
        "--set=phase.fill.duration=7s",
        "--json",
    ];
    let (code, stdout, stderr) = run_to_end(Program::Loadtest, &args);
    assert_eq!(code, Some(0), "{stderr}");
    let run = Run(serde_json::from_str(&stdout).expect("one JSON document"), stderr);
    assert_near("the warm-up", run.figure("/phases/0/end_seconds"), 7.0, 0.001);
    assert!(run.figure("/phases/0/totals/misses_by_reason/compulsory") > 1_500.0);
}
