//! The advice of a run and of a comparison stays the same when the run ends earlier or later.

use std::fs;

use tempfile::TempDir;
use tests::process::{Program, run_to_end};

/// Simulates a comparison with each length of the last phase. Expects the same choice, and the same advice in the
/// report of the first run.
#[track_caller]
fn expect(settings: &str, vary: &str, lengths: &[f64], [advice, choice]: [&str; 2]) {
    let directory = TempDir::new().expect("a scratch folder");
    let file = directory.path().join("s.toml").display().to_string();
    for length in lengths {
        let scenario = format!(
            r#"name = "lengths"
            cluster.router.warm = false
            workload.keys = 1000
            workload.popularity = "uniform"
            load.rate = 1000
            phase = [
                {{ name = "fill", kind = "warmup", duration = "6s" }},
                {{ name = "before", kind = "baseline", duration = "2s" }},
                {{ name = "after", kind = "measure", duration = "{length}s" }},
            ]
            {settings}"#
        );
        fs::write(&file, scenario).expect("the scenario is written");
        let first = vary.split(',').next().expect("a value");
        for (flags, expected) in [
            (["--set", first], advice),
            (["--vary", vary], &format!("Choose “{choice}”")),
        ] {
            let args = [&["run", &file, "--dry-run"][..], &flags].concat();
            let (code, stdout, stderr) = run_to_end(Program::Loadtest, &args);
            assert_eq!(code, Some(0), "{stdout}{stderr}");
            let text = stdout.split_whitespace().collect::<Vec<_>>().join(" ");
            let (_, answer) = text.split_once("What should I do? ").expect("advice");
            assert!(answer.starts_with(expected), "{length} s: {stdout}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn jitter_is_advised_before_during_and_after_a_wave_of_expiry() {
    let settings = r#"workload.ttl = "10s"
        cluster.node.args = ["--ttl-jitter-mode=early"]
        event = [{ at = "after", do = "expire" }]"#;
    let expected = ["Shorten each time to live", "jitter=40%"];
    expect(
        settings,
        "workload.ttl.jitter=0,40%",
        &[4.0, 9.5, 14.0, 20.5],
        expected,
    );
}

#[test]
#[ignore = "slow"]
fn a_longer_time_to_live_is_advised_wherever_the_waves_fall() {
    let expected = ["Store items for twice as long", "base=20s"];
    expect(
        r#"workload.ttl = "10s""#,
        "workload.ttl.base=10s,20s",
        &[1.5, 9.0, 17.0],
        expected,
    );
}

#[test]
#[ignore = "slow"]
fn copying_is_advised_however_many_other_misses_follow() {
    let expected = ["Let Hearth's router migrate", "warm=true"];
    let remove = r#"event = [{ at = "after", do = "remove_node" }]"#;
    for (workload, lengths) in [
        ("lone_get = 0.3", &[3.0, 100.0][..]),
        (r#"ttl = "12s""#, &[2.0, 8.0, 30.0]),
    ] {
        let settings = format!("workload.{workload}\n{remove}");
        expect(&settings, "cluster.router.warm=false,true", lengths, expected);
    }
}

#[test]
fn the_hash_that_moves_fewer_keys_is_advised_cold_and_warm() {
    let add = r#"event = [{ at = "after", do = "add_node" }]"#;
    let vary = "cluster.hash=modulo,rendezvous";
    expect(
        add,
        vary,
        &[3.0],
        ["Let Hearth's router migrate", "hash=rendezvous"],
    );
    let args = [
        "run",
        "builtin:resize",
        "--dry-run",
        "--time-scale",
        "0.1",
        "--no-thresholds",
        "--vary",
        vary,
    ];
    let (_, stdout, _) = run_to_end(Program::Loadtest, &args);
    assert!(stdout.contains("Choose “hash=rendezvous”"), "{stdout}");
}
