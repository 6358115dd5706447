//! A simulation gives its figures as JSON, and takes its trace from a pipe.

use std::{
    fs,
    io::Write as _,
    process::{Command, Stdio},
};

use serde_json::Value;
use tempfile::TempDir;
use tests::process::{Program, run_to_end};

const SMOKE: [&str; 5] = [
    "run",
    "builtin:smoke",
    "--dry-run",
    "--time-scale=0.2",
    "--no-thresholds",
];

#[track_caller]
fn simulate(more: &[&str]) -> String {
    let (code, stdout, stderr) = run_to_end(Program::Loadtest, &[&SMOKE, more].concat());
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    stdout
}

#[test]
fn a_simulation_prints_or_saves_its_figures_as_json() {
    let one: Value = serde_json::from_str(&simulate(&["--json"])).expect("only JSON");
    assert_eq!(one["simulated"], true);
    let two = simulate(&["--json", "--vary", "cluster.nodes=2,3"]);
    let two: Value = serde_json::from_str(&two).expect("only JSON");
    assert_eq!(two["runs"][1]["name"], "nodes=3");
    let directory = TempDir::new().expect("a scratch folder");
    let file = directory.path().join("a,b/run.json").display().to_string();
    assert!(simulate(&["--json", &file]).contains("What should I do?"));
    let saved: Value = serde_json::from_slice(&fs::read(&file).expect("the file")).expect("JSON");
    assert_eq!(saved["measured"], one["measured"]);
    let (code, _, stderr) = run_to_end(Program::Loadtest, &["compare", &file, &file]);
    assert_eq!(code, Some(0), "{stderr}");
}

#[test]
fn resize_keeps_the_misses_of_a_twitter_trace_from_a_pipe() {
    let row = |at: u32| match at % 4 {
        0 => format!("{},blocked,{},10,0,1,get,0\n", at / 100, at % 97),
        _ => format!("{},user,{},10,300,1,get,0\n", at / 100, at % 499),
    };
    let mut child = Command::new(Program::Loadtest.locate().expect("the program"))
        .args("resize --from 4 --to 5 --trace /dev/stdin --dry-run --json".split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("it starts");
    let trace: String = (0..24_000).map(row).collect();
    let pipe = child.stdin.take();
    pipe.expect("a pipe")
        .write_all(trace.as_bytes())
        .expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    let answer: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(answer["warm"]["hit_rate_after"], 0.75, "{answer}");
    assert!(answer["cold"]["hits_lost"].as_u64() > Some(50), "{answer}");
}

#[test]
fn a_replay_on_small_full_servers_hits_no_more_keys_than_fit() {
    const KEYS: u64 = 1_500;
    let directory = TempDir::new().expect("a scratch directory");
    let file = directory.path().join("uniform.csv").display().to_string();
    let mut state = 1_u64;
    let rows = (0..120_000).map(|_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        format!("0,page:{},8016\n", (state >> 33) % KEYS)
    });
    fs::write(&file, format!("time_s,key,size\n{}", String::from_iter(rows))).expect("it is written");
    let line = "resize --from 2 --to 3 --memory 2MiB --dry-run --json --trace";
    let words = Vec::from_iter(line.split(' ').chain([file.as_str()]));
    let (code, stdout, stderr) = run_to_end(Program::Loadtest, &words);
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    let answer: Value = serde_json::from_str(&stdout).expect("JSON");
    let fit = 2.0 * f64::from(2 << 20) / 8016.0 / KEYS as f64;
    let before = answer["warm"]["hit_rate_before"].as_f64().expect("a hit rate");
    assert!((fit - 0.06..fit).contains(&before), "{before}, and {fit} fit");
}
