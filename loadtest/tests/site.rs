//! Runs scenarios with named workloads and new prefixes on real servers. Each expected figure follows from the number of
//! keys alone, so none depends on the machine's speed.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

/// A server that is slow on a busy machine must not count as failed.
const ROUTER: &str = r#"router = { args = ["--server-timeout=30s", "--connect-timeout=30s"] }"#;

const SITE: &str = r#"
workload = { keys = 100 }
load = { rate = 100, connections = 4, timeout = "30s" }
workloads.users = { kind = "sessions", rate = 300, keys = 10, visit = 1e6, touch = 0.5 }
workloads.jobs = { kind = "locks", rate = 100, keys = 3, hold = "10m", ttl = "1h" }
workloads.mutex = { kind = "locks", rate = 100, keys = 3, hold = "10ms", ttl = "1h" }
workloads.api = { kind = "rate_limit", rate = 100, keys = 5 }
workloads.crawler = { kind = "scan", rate = 100, keys = 1e6 }
phase = [
    { name = "before", kind = "measure", duration = "1s" },
    { name = "deploy", kind = "measure", duration = "1s" },
    { name = "end", kind = "cooldown", duration = "100ms" },
]
event = [
    { at = "deploy", do = "new_prefix", workload = "users" },
    { at = "deploy", do = "new_prefix", workload = "jobs" },
]
threshold = [
    { expr = "users.logouts == 10 and before.users.logouts == 0 and stale_reads == 0" },
    { expr = "jobs.second_holders == 3 and mutex.second_holders + mutex.lost_locks == 0" },
    { expr = "api.wrong_counts + api.requests.failed + users.requests.failed == 0" },
    { expr = "crawler.misses == crawler.requests" },
    { expr = "logouts == 0" },
]"#;

struct Run {
    code: Option<i32>,
    told: String,
    json: Value,
    out: TempDir,
}

impl Run {
    fn of(cluster: &str, rest: &str, options: &[&str]) -> Self {
        let out = TempDir::new().expect("a scratch directory");
        let file = out.path().join("site.toml");
        let scenario = format!("name = \"site\"\ncluster = {{ nodes = 2, {cluster} }}\n{rest}");
        std::fs::write(&file, scenario).expect("the scenario is written");
        let output = Command::new(env!("CARGO_BIN_EXE_loadtest"))
            .current_dir(out.path())
            .args(["run", "site.toml", "--view", "quiet", "--json"])
            .args(options)
            .output()
            .expect("loadtest starts");
        let told = String::from_utf8_lossy(&output.stderr);
        Self {
            code: output.status.code(),
            json: serde_json::from_slice(&output.stdout).expect(&told),
            told: Vec::from_iter(told.split_whitespace()).join(" "),
            out,
        }
    }

    fn ends(&self) -> Vec<&str> {
        let thresholds = self.json["thresholds"].as_array().expect("thresholds");
        thresholds.iter().filter_map(|one| one["end"].as_str()).collect()
    }

    fn file(&self, name: &str) -> PathBuf {
        let mut runs = std::fs::read_dir(self.out.path().join("runs")).expect("a directory of runs");
        runs.next().expect("a run").expect("its entry").path().join(name)
    }
}

#[test]
fn a_new_prefix_logs_out_each_user_once_and_gives_each_held_lock_a_second_holder() {
    for cluster in ["", ROUTER] {
        let run = Run::of(cluster, SITE, &[]);
        assert_eq!(
            run.ends(),
            ["held", "held", "held", "held", "failed"],
            "{}",
            run.told
        );
        assert_eq!(run.code, Some(99));
        assert!(
            run.told.contains("10 of 10 visits ended in a logout"),
            "{}",
            run.told
        );
        for name in ["report.html", "summary.md"] {
            let text = std::fs::read_to_string(run.file(name)).expect(name);
            assert!(
                text.contains("Workload “crawler”") && text.contains("3 locks had a second holder"),
                "{name}"
            );
        }
    }
}

#[test]
fn a_simulation_judges_no_site_and_says_what_it_leaves_out() {
    let run = Run::of("", SITE, &["--dry-run"]);
    assert_eq!((run.code, run.ends()), (Some(3), vec!["void"; 5]), "{}", run.told);
    assert!(
        run.told.contains("leaves out the named workloads (users, jobs,"),
        "{}",
        run.told
    );
}

#[test]
fn a_new_prefix_costs_one_read_for_each_key_and_the_reports_are_private() {
    let deploys = r#"
        workload = { keys = 100, popularity = "uniform" }
        load = { mode = "closed", connections = 2, pipeline = 16, timeout = "30s" }
        backend = { latency = "fixed:0ms", timeout = "30s" }
        phase = [
            { name = "fill", kind = "baseline", requests = 3000 },
            { name = "deploy", kind = "measure", requests = 5500 },
        ]
        event = [{ at = "deploy", do = "new_prefix" }]
        threshold = [
            { expr = "deploy.misses.compulsory == 100 and deploy.misses == 100" },
            { expr = "deploy.extra_reads == 100 and deploy.predicted.extra_reads == 100" },
        ]"#;
    let run = Run::of("", deploys, &[]);
    assert_eq!(run.ends(), ["held", "held"], "{}", run.told);
    for name in ["run.json", "report.html", "summary.txt"] {
        let mode = run.file(name).metadata().expect(name).permissions().mode();
        assert_eq!(mode & 0o077, 0, "{name}");
    }
}

#[test]
fn a_figure_has_one_value_for_each_named_period_in_all_reports() {
    let scenario = r#"
        workload = { keys = 1000, popularity = "uniform" }
        load = { mode = "closed", connections = 1, timeout = "30s" }
        backend = { latency = "fixed:0ms", timeout = "30s" }
        workloads.crawler = { kind = "scan", rate = 1000, keys = 1e6 }
        phase = [
            { name = "fill", kind = "warmup", requests = 500 },
            { name = "early", kind = "measure", requests = 200 },
            { name = "late", kind = "measure", requests = 200 },
        ]
        threshold = [{ expr = "late.hit_rate > 99%", why = "The database is small" }]"#;
    let run = Run::of("", scenario, &[]);
    let text = |name| {
        let text = std::fs::read_to_string(run.file(name)).expect(name);
        Vec::from_iter(text.split_whitespace()).join(" ")
    };
    let figures = &run.json["measured"];
    let [measured, all] =
        ["measured_phases", "run"].map(|period| &figures[period]["totals"]["backend_reads"]);
    assert!(measured.as_u64() < all.as_u64(), "{figures}");
    for (name, words) in [
        ("summary.txt", "Measured phases Whole run Hit rate".to_owned()),
        ("summary.txt", format!("Database reads {measured} {all} ")),
        ("summary.md", "| Whole run | Measured phases |".to_owned()),
        ("summary.md", format!("| Database reads | {all} | {measured} |")),
        ("report.html", "Measured phases".to_owned()),
        ("junit.xml", "<failure message=\"measured ".to_owned()),
        (
            "junit.xml",
            "expected above 99.0 %. The database is small".to_owned(),
        ),
    ] {
        assert!(text(name).contains(&words), "{words}: {}", text(name));
    }
    let crawler = &figures["workloads"][0];
    let phases = crawler["phases"].as_array().expect("phases").iter();
    let misses: Option<u64> = phases.map(|phase| phase["totals"]["misses"].as_u64()).sum();
    assert_eq!(crawler["run"]["totals"]["misses"].as_u64(), misses);
}

#[test]
fn a_run_with_a_threshold_that_was_not_judged_is_no_green_test() {
    let scenario = r#"
        workload = { keys = 100 }
        load = { mode = "closed", connections = 1, timeout = "30s" }
        backend = { latency = "fixed:0ms", timeout = "30s" }
        phase = [{ name = "day", kind = "measure", requests = 200 }]
        threshold = [{ expr = "predicted.p99 < 1s" }]"#;
    let run = Run::of(ROUTER, scenario, &[]);
    assert_eq!((run.code, run.ends()), (Some(3), vec!["void"]), "{}", run.told);
    let junit = std::fs::read_to_string(run.file("junit.xml")).expect("a report");
    assert!(junit.contains(r#" failures="1" skipped="1" "#), "{junit}");
}
