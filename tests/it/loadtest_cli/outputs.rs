//! Tests that no option that names an output destroys a user's file.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use tests::process::{Program, run_to_end};

pub(super) const SCENARIO: &str = r#"name = "my-site"
phase = [{ name = "before", kind = "baseline", duration = "3s" }, { name = "after", kind = "measure", duration = "3s" }]
cluster = { router = {} }
workload = { keys = 100 }
load = { rate = 1000 }
"#;

/// Runs a command line in which `@` stands for the directory. Returns the exit code, and all output as one line.
pub(super) fn run_in(directory: &Path, line: &str) -> (Option<i32>, String) {
    let words = Vec::from_iter(
        line.split(' ')
            .map(|word| word.replace('@', &format!("{}/", directory.display()))),
    );
    let (code, stdout, stderr) = run_to_end(
        Program::Loadtest,
        &Vec::from_iter(words.iter().map(String::as_str)),
    );
    (
        code,
        Vec::from_iter((stderr + &stdout).split_whitespace()).join(" "),
    )
}

#[test]
fn no_output_replaces_an_input_or_a_file_of_another_kind() {
    let directory = TempDir::new().expect("a scratch folder");
    let path = |name: &str| directory.path().join(name);
    let recording = "time_s,key,size,op,ttl,status,group\n0,a,9,get,,hit,0\n";
    let files = [
        ("mine.toml", SCENARIO),
        ("plain", SCENARIO),
        ("trace.csv", "time_s,key,size,op,ttl\n0,a,9,get,\n1,b,9,get,\n"),
        ("series.csv", recording),
    ];
    for (name, text) in files {
        fs::write(path(name), text).expect("written");
    }
    std::os::unix::fs::symlink(path("trace.csv"), path("link.csv")).expect("linked");
    for (line, code, says) in [
        ("run --dry-run --json @mine.toml", 0, r#""scenario":"my-site""#),
        ("run --json @plain --dry-run", 0, r#""scenario":"my-site""#),
        ("run --dry-run --json @run.json @mine.toml", 0, "PASS"),
        ("run @mine.toml --dry-run --json @run.json", 0, "PASS"),
        ("run builtin:trace-c52 --dry-run --json @mine.toml", 2, "--json"),
        ("run @mine.toml --json @series.csv", 2, "--json"),
        ("run @mine.toml --json @mine.toml", 2, "reads this file"),
        ("report @ --out @run.json", 2, "--out"),
        ("compare --out @run.json @ @", 2, "--out"),
        (
            "trace convert @trace.csv --limit 1 --out @link.csv",
            2,
            "reads this file",
        ),
        ("trace convert @trace.csv --out @series.csv", 2, "--out"),
        ("record --servers 127.0.0.1:1 --out @mine.toml", 2, "--out"),
        ("bench --target a=127.0.0.1:1 --json @mine.toml", 2, "--json"),
        ("report @", 0, "PASS"),
        ("report @", 0, "PASS"),
    ] {
        let (ended, output) = run_in(directory.path(), line);
        assert!(ended == Some(code) && output.contains(says), "{line}: {output}");
        for (name, text) in files {
            assert_eq!(
                fs::read_to_string(path(name)).expect("still there"),
                text,
                "{line}"
            );
        }
    }
}
