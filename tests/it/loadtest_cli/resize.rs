//! Tests `loadtest resize`.

use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use tests::process::{Program, run_to_end};

use super::number;

/// Writes a trace that reads 500 keys in turn, 16 times each, as a spreadsheet saves it.
fn trace(directory: &TempDir) -> String {
    let rows = (0..8_000).map(|row| format!("{row};key{};300\r\n", row % 500));
    let path = directory.path().join("my \"trace\".csv");
    fs::write(
        &path,
        format!("\u{feff}Time;Key;Size\r\n{}", String::from_iter(rows)),
    )
    .expect("written");
    path.to_str().expect("a plain path").to_owned()
}

fn resize(directory: &TempDir, flags: &[&str]) -> (Option<i32>, String, String) {
    let trace = trace(directory);
    let out = directory.path().to_str().expect("a plain path");
    run_to_end(
        Program::Loadtest,
        &[&["resize", "--trace", &trace, "--out", out], flags].concat(),
    )
}

#[test]
fn a_cold_change_loses_the_moved_keys_and_a_warm_one_none() {
    let directory = TempDir::new().expect("a scratch folder");
    // Two fifths of the keys move in either direction.
    for change in [["--from", "5", "--to", "3"], ["--from", "3", "--to", "5"]] {
        let [real, simulated] = [&["--json"][..], &["--json", "--dry-run"]].map(|flags| {
            let (code, stdout, stderr) = resize(&directory, &[&change, flags].concat());
            assert_eq!(code, Some(0), "{stdout}{stderr}");
            serde_json::from_str::<Value>(&stdout).expect("one JSON document")
        });
        let lost = |run: &Value| ["cold", "warm"].map(|way| number(run, &format!("/{way}/hits_lost")));
        let [cold, warm] = lost(&real);
        assert!((160..240).contains(&cold) && warm <= 5, "{real:#}");
        assert!(
            lost(&simulated)[0].abs_diff(cold) <= 5 && lost(&simulated)[1] == 0,
            "{simulated:#}"
        );
        assert!(fs::exists(real["report"].as_str().expect("a report")).expect("readable"));
    }
}

#[test]
fn the_answer_is_a_chart_and_sentences_that_fit_a_terminal() {
    let directory = TempDir::new().expect("a scratch folder");
    let (code, stdout, stderr) = resize(&directory, &["--from", "5", "--to", "3", "--dry-run"]);
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    assert!(
        stdout.contains("2 servers leave") && stdout.contains("loses no hits"),
        "{stdout}"
    );
    assert!(stdout.lines().all(|line| line.chars().count() <= 80), "{stdout}");
}

#[test]
fn a_trace_that_is_too_short_for_a_chart_says_so() {
    let directory = TempDir::new().expect("a scratch folder");
    let rows = (0..2_000).map(|row| format!("2026-11-30 09:{:02}:00,key{},300\n", row / 100, row % 50));
    fs::write(
        directory.path().join("log.csv"),
        format!("@timestamp,key,size\n{}", String::from_iter(rows)),
    )
    .expect("written");
    let (code, text) = super::outputs::run_in(
        directory.path(),
        "resize --from 2 --to 3 --trace @log.csv --dry-run",
    );
    assert!(
        code == Some(0) && text.contains("no chart") && text.contains("500 reads"),
        "{text}"
    );
}

#[test]
fn a_change_that_cannot_be_made_is_refused_with_its_option() {
    let directory = TempDir::new().expect("a scratch folder");
    for (flags, named) in [
        ("--from 3 --to 3", "--to"),
        ("--from 3 --to 0", "--to"),
        ("--from 3 --to 1 --copies 2", "--copies"),
        ("--from 3 --to 2 --copies 2 --hash modulo", "--hash"),
        ("--from 3 --to 2 --memory lots", "--memory"),
        ("--from 3 --to 2 --program /no/memcached", "--program"),
    ] {
        let (code, _, stderr) = resize(&directory, &Vec::from_iter(flags.split(' ')));
        assert!(code == Some(2) && stderr.contains(named), "{flags}: {stderr}");
    }
}

#[test]
#[ignore = "slow without a release build"]
fn a_named_hash_is_compared_with_consistent_hashing() {
    let directory = TempDir::new().expect("a scratch folder");
    let (code, stdout, stderr) = resize(
        &directory,
        &["--from", "4", "--to", "5", "--hash", "modulo", "--json"],
    );
    assert_eq!(code, Some(0), "{stdout}{stderr}");
    let answer = serde_json::from_str::<Value>(&stdout).expect("one JSON document");
    let lost =
        ["cold", "cold_by_hash/rendezvous", "warm"].map(|way| number(&answer, &format!("/{way}/hits_lost")));
    // Modulo moves four fifths of the 500 keys, and consistent hashing one fifth.
    assert!(
        lost[0].abs_diff(400) < 40 && lost[1].abs_diff(100) < 40 && lost[2] <= 5,
        "{answer:#}"
    );
}

#[test]
#[ignore = "slow"]
fn a_file_that_is_no_trace_or_has_absurd_sizes_is_refused() {
    let directory = TempDir::new().expect("a scratch folder");
    let file = directory.path().join("wrong.csv").display().to_string();
    let rows = |heading: &str, row: &dyn Fn(u32) -> String| {
        format!("{heading}\n{}", String::from_iter((0..200).map(row)))
    };
    for (text, cause) in [
        ("x".repeat(5_000_000), "column key is missing"),
        ("some words,".repeat(500_000), "column key is missing"),
        (
            rows("time_s,key,size", &|row| format!("{row},k{row},4000000000\n")),
            "1 GiB",
        ),
        (
            rows("time_s,key,size", &|row| format!("{row},k{row},900000000\n")),
            "larger than",
        ),
        (
            rows("key,op,size,op_count,key_size", &|row| {
                format!("k{row},GET,10,99999999999,5\n")
            }),
            "op_count",
        ),
        (
            rows("time_s,key,size", &|row| {
                String::from_iter((0..5_000).map(|key| format!("{row},{row}-{key},999999\n")))
            }),
            "--keep",
        ),
    ] {
        fs::write(&file, text).expect("written");
        let (code, _, stderr) = run_to_end(
            Program::Loadtest,
            &[
                "resize",
                "--from",
                "3",
                "--to",
                "2",
                "--trace",
                &file,
                "--dry-run",
            ],
        );
        assert!(
            code == Some(2) && stderr.contains(cause) && stderr.len() < 500,
            "{cause}: {stderr}"
        );
    }
}

fn of_numbers(flags: &str) -> (Option<i32>, String, String) {
    let args = ["resize", "--dry-run", "--json"]
        .into_iter()
        .chain(flags.split(' '));
    run_to_end(Program::Loadtest, &Vec::from_iter(args))
}

#[test]
#[ignore = "slow"]
fn the_figures_of_a_dashboard_give_a_site_with_their_hit_rate_and_say_what_is_assumed() {
    for (flags, hit_rate, assumed) in [
        ("--items 8k --hit-rate 95% --ttl 1m", 0.95, "sets a second"),
        ("--items 20,000 --hit-rate 80 --ttl 60", 0.8, "deletes a second"),
        ("--items 6k --hit-rate 0.9 --value-size 4KB", 0.9, "full"),
    ] {
        let (code, stdout, stderr) = of_numbers(&format!("--from 4 --to 5 --rate 2000 {flags}"));
        assert_eq!(code, Some(0), "{flags}: {stderr}");
        let answer: Value = serde_json::from_str(&stdout).expect("one JSON document");
        let figure = |pointer| answer.pointer(pointer).and_then(Value::as_f64).expect(pointer);
        assert!(
            (figure("/warm/hit_rate_before") - hit_rate).abs() < 0.005,
            "{answer:#}"
        );
        assert!((figure("/calculated/first_hit_rate") - 0.8 * hit_rate).abs() < 1e-9);
        assert!(figure("/calculated/recovery_seconds/0") < figure("/calculated/recovery_seconds/1"));
        assert!(figure("/cold/lowest_hit_rate") < hit_rate - 0.03, "{answer:#}");
        assert_eq!(number(&answer, "/warm/hits_lost"), 0, "{answer:#}");
        assert_eq!(number(&answer, "/cold/hits_gained"), 0, "{answer:#}");
        assert!(answer["notes"].to_string().contains(assumed), "{answer:#}");
    }
}

#[test]
fn figures_that_no_cache_has_are_refused_with_their_option() {
    for (flags, named) in [
        ("--items 1M --rate 100", "--hit-rate"),
        ("--ttl 1h", "--items"),
        ("--items 1M --rate 100 --hit-rate 90% --busiest 10%", "--busiest"),
        ("--items 1M --rate 100 --hit-rate 90% --bytes 20", "--bytes"),
        ("--items 1M --rate 100 --hit-rate 120%", "--hit-rate"),
        (
            "--items 1M --rate 100 --hit-rate 90% --value-size 2KB --memory 64",
            "--memory",
        ),
        ("--items 1M --rate 100 --hit-rate 90% --trace mine.csv", "--trace"),
    ] {
        let (code, _, stderr) = of_numbers(&format!("--from 4 --to 5 {flags}"));
        assert!(code == Some(2) && stderr.contains(named), "{flags}: {stderr}");
    }
}
