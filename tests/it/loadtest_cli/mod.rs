//! Tests `loadtest` as people and CI use it: exit codes, output files, and topology detection on an existing
//! cluster.

mod advice;
mod ending;
mod events;
mod figures;
mod migration;
mod numbers;
mod outputs;
mod own_cluster;
mod playground;
mod recorded;
mod resize;
mod results;
mod warm;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tests::{
    cluster::{Cluster, Layout},
    eventually,
    process::{Program, run_to_end},
};

use crate::targets::stock_memcached;

#[test]
fn the_built_ins_are_listed_and_one_is_simulated_without_a_cluster() {
    let (code, listed, stderr) = run_to_end(Program::Loadtest, &["list"]);
    assert_eq!(code, Some(0), "{stderr}");
    let named = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../loadtest/scenarios"));
    for file in named.expect("the scenarios") {
        let name = file
            .expect("an entry")
            .path()
            .file_stem()
            .expect("a name")
            .display()
            .to_string();
        assert!(listed.contains(&name), "list does not name {name}: {listed}");
    }
    let (code, stdout, stderr) = run_to_end(Program::Loadtest, &["run", "builtin:smoke", "--dry-run"]);
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    assert!(stdout.starts_with("Simulated: "), "{stdout}");
}

#[test]
fn a_mistake_exits_with_2_and_the_nearest_name() {
    let directory = TempDir::new().expect("a scratch folder");
    let file = |text: &str| {
        let path = directory.path().join("scenario.toml");
        fs::write(&path, text).expect("the scenario is written");
        path.to_str().expect("a plain path").to_owned()
    };
    let refused = |args: &[&str], says: &[&str]| {
        let (code, stdout, stderr) = run_to_end(Program::Loadtest, args);
        assert_eq!(code, Some(2), "{args:?}: {stdout}{stderr}");
        for words in says {
            assert!(
                stderr.contains(words),
                "{args:?} does not say {words:?}: {stderr}"
            );
        }
    };
    refused(&["run", "builtin:resise"], &["resise", "resize"]);
    refused(&["run", "/no/such/file.toml"], &["/no/such/file.toml"]);
    refused(&["frobnicate"], &["frobnicate"]);
    refused(
        &["record", "--router", "127.0.0.1:1", "--servers", "127.0.0.1:2"],
        &["--router", "--servers"],
    );
    refused(
        &["forecast", "--servers", "127.0.0.1:1", "--add", "2"],
        &["one server", "resize"],
    );
    for (option, setting, path) in [
        ("--vary", "warm=false,true", "`cluster.router.warm`"),
        ("--vary", "router.warm=false,true", "`cluster.router.warm`"),
        ("--set", "rate=500", "`load.rate`"),
    ] {
        refused(
            &["run", "builtin:resize", "--dry-run", option, setting],
            &[&format!("{option}: "), path],
        );
    }
    refused(
        &["check", &file("name = \"x\"\n[cluster]\nnods = 4\n")],
        &["nods", "nodes", ":3"],
    );
    refused(
        &[
            "check",
            &file(
                "name = \"x\"\n[[phase]]\nname = \"p\"\nkind = \"measure\"\nduration = \"5s\"\n[[event]]\nat = \"t+1s\"\ndo = \"add_nod\"\n",
            ),
        ],
        &["add_nod", "add_node"],
    );
    refused(&["check", &file("name = [")], &["scenario.toml"]);
}

#[test]
fn a_setting_that_is_varied_twice_runs_with_all_its_values() {
    let line =
        "run builtin:smoke --dry-run --no-thresholds --vary cluster.hash=modulo --vary cluster.hash=ketama";
    let (code, stdout, stderr) = run_to_end(Program::Loadtest, &Vec::from_iter(line.split(' ')));
    assert_eq!(code, Some(0), "{stderr}");
    assert!(
        stdout.contains("hash=modulo") && stdout.contains("hash=ketama"),
        "{stdout}"
    );
}

#[test]
fn a_threshold_that_can_never_hold_gets_a_warning_and_is_still_judged() {
    for (command, exit) in [(&["check"][..], 0), (&["run", "--dry-run"], 99)] {
        let args = [command, &["builtin:smoke", "--threshold", "hit_rate.min >= 90"]].concat();
        let (code, stdout, stderr) = run_to_end(Program::Loadtest, &args);
        assert!(
            code == Some(exit) && stderr.contains("write 90%"),
            "{code:?}: {stdout}{stderr}"
        );
    }
}

/// The single directory that a run created in `out`.
fn run_directory(out: &Path) -> PathBuf {
    let entries: Vec<PathBuf> = fs::read_dir(out)
        .expect("a folder of runs")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    let [directory] = &entries[..] else {
        panic!("not one run in {}: {entries:?}", out.display())
    };
    directory.clone()
}

#[track_caller]
fn outcome(directory: &Path) -> Value {
    let text = fs::read_to_string(directory.join("run.json")).expect("run.json");
    serde_json::from_str(&text).expect("run.json is JSON")
}

#[track_caller]
fn number(outcome: &Value, pointer: &str) -> u64 {
    outcome
        .pointer(pointer)
        .and_then(Value::as_u64)
        .unwrap_or_else(|| panic!("no {pointer} in run.json"))
}

/// Runs the smoke scenario with such timeout that no request fails on a busy machine.
fn run_smoke(out: &Path, more: &[&str]) -> (Option<i32>, String, String) {
    let args = [
        "run",
        "builtin:smoke",
        "--set=load.timeout=30s",
        "--set=load.max_in_flight=60000",
        "--set=backend.timeout=30s",
        r#"--set=cluster.router.args=["--server-timeout=30s", "--connect-timeout=30s"]"#,
        "--out",
        out.to_str().expect("a plain path"),
    ];
    run_to_end(Program::Loadtest, &[&args, more].concat())
}

#[test]
#[ignore = "slow"]
fn a_run_passes_and_leaves_its_artefacts() {
    let out = TempDir::new().expect("a scratch folder");
    let (code, stdout, stderr) = run_smoke(out.path(), &[]);
    assert_eq!(code, Some(0), "{stdout}\n{stderr}");
    let directory = run_directory(out.path());
    let outcome = outcome(&directory);
    assert!(number(&outcome, "/measured/run/totals/gets") > 1000);
    assert!(number(&outcome, "/measured/run/totals/hits") > 0);
    assert_eq!(number(&outcome, "/measured/run/totals/mismatches"), 0);
    let series = fs::read_to_string(directory.join("series.csv")).expect("series.csv");
    assert!(series.lines().count() > 5, "{series}");
    let report = fs::read_to_string(directory.join("report.html")).expect("report.html");
    assert!(report.contains("What should I do?"), "no answers in the report");
    for fetched in [
        "src=\"http",
        "src='http",
        "href=\"http://",
        "@import",
        "<link rel=\"stylesheet\" href",
    ] {
        assert!(
            !report.contains(fetched),
            "the report fetches something: {fetched}"
        );
    }
    // The report can be regenerated from the run's files without a cluster.
    let redrawn = out.path().join("again.html");
    let redrawn_text = redrawn.to_str().expect("a plain path");
    let (code, _, stderr) = run_to_end(
        Program::Loadtest,
        &[
            "report",
            directory.to_str().expect("a plain path"),
            "-o",
            redrawn_text,
        ],
    );
    assert_eq!(code, Some(0), "{stderr}");
    assert!(
        fs::read_to_string(&redrawn)
            .expect("the report drawn again")
            .len()
            > 1000
    );
}

#[test]
#[ignore = "slow"]
fn a_threshold_that_does_not_hold_exits_with_99() {
    let out = TempDir::new().expect("a scratch folder");
    let (code, stdout, stderr) = run_smoke(out.path(), &["--threshold", "hit_rate > 1.5"]);
    assert_eq!(code, Some(99), "{stdout}\n{stderr}");
}

#[test]
fn an_interrupted_run_writes_what_it_has_and_exits_with_130() {
    let out = TempDir::new().expect("a scratch folder");
    let binary = Program::Loadtest
        .locate()
        .unwrap_or_else(|error| panic!("{error}"));
    let mut command = Command::new(binary);
    command
        .args(["run", "builtin:smoke", "--view", "plain", "--out"])
        .arg(out.path());
    let mut child = command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("loadtest starts");
    let pid = i32::try_from(child.id())
        .ok()
        .and_then(rustix::process::Pid::from_raw)
        .expect("a pid fits");
    let children = || children_of(child.id());
    let started = eventually(Duration::from_secs(20), "the cluster is up", || {
        let pids = children();
        if pids.len() >= 4 {
            Ok(pids)
        } else {
            Err(format!("{pids:?}"))
        }
    });
    rustix::process::kill_process(pid, Signal::INT).expect("the signal is sent");
    let status = eventually(Duration::from_secs(20), "loadtest ends", || {
        match child.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(status.code(), Some(130));
    assert_eq!(
        outcome(&run_directory(out.path())).get("interrupted"),
        Some(&Value::Bool(true))
    );
    eventually(Duration::from_secs(10), "no node is left behind", || {
        let left: Vec<&u32> = started
            .iter()
            .filter(|pid| Path::new(&format!("/proc/{pid}")).exists())
            .collect();
        if left.is_empty() {
            Ok(())
        } else {
            Err(format!("{left:?}"))
        }
    });
}

/// Processes whose parent is `pid`.
fn children_of(pid: u32) -> Vec<u32> {
    let tasks = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let lists = tasks.filter_map(|task| fs::read_to_string(task.path().join("children")).ok());
    lists
        .flat_map(|list| {
            list.split_whitespace()
                .filter_map(|pid| pid.parse().ok())
                .collect::<Vec<u32>>()
        })
        .collect()
}

/// The output of `loadtest topology` for `cluster`.
fn verdict(cluster: &Cluster) -> String {
    let router = cluster.addr().to_string();
    let nodes: Vec<String> = cluster
        .servers
        .iter()
        .map(|server| server.addr().to_string())
        .collect();
    let args = ["topology", "--router", &router, "--nodes", &nodes.join(",")];
    let (code, stdout, stderr) = run_to_end(Program::Loadtest, &args);
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    stdout
}

#[test]
#[ignore = "needs memcached"]
fn sharded_and_replicated_clusters_are_told_apart() {
    let stock = stock_memcached().inspect_err(|why| crate::skipped("clusters of memcached", why));
    let programs = [Program::CacheNode].into_iter().chain(stock);
    for program in programs {
        let said = verdict(&Cluster::routed(Layout::Sharded, program, 3, &[]));
        assert!(
            said.contains("sharded") && !said.contains("replicated"),
            "{program:?}: {said}"
        );
        let said = verdict(&Cluster::routed(Layout::Replicated, program, 2, &[]));
        assert!(
            said.contains("replicated") && !said.contains("sharded"),
            "{program:?}: {said}"
        );
    }
}
