//! Options and metrics that were renamed keep their former names. The manual lists them, and these tests run its list.

use tempfile::TempDir;
use tests::{
    process::{Process, Program, run_to_end},
    scrape,
};

/// The (former name, current name) pairs in the manual whose former name begins with `start`.
fn renamed(start: &str) -> Vec<(&'static str, &'static str)> {
    let rows = include_str!("../../docs/reference/former-names.md").lines();
    let rows = rows.filter_map(|row| row.strip_prefix("| `")?.strip_suffix("` |")?.split_once("` | `"));
    let rows: Vec<_> = rows.filter(|(former, _)| former.starts_with(start)).collect();
    assert!(!rows.is_empty(), "the manual lists no former name with {start}");
    rows
}

#[test]
fn a_former_option_is_a_hidden_alias_of_the_current_one() {
    let (_, help, _) = run_to_end(Program::Router, &["--help"]);
    let is_option = |name: &str| {
        help.lines()
            .any(|line| line.split_whitespace().next() == Some(name))
    };
    for (former, present) in renamed("--") {
        assert!(is_option(present) && !is_option(former), "{former}, {present}");
        // Pass the old flag without a value. The error message shows which option it was mapped to.
        let (code, _, error) = run_to_end(Program::Router, &[former]);
        assert!(code == Some(2) && error.contains(present), "{former}: {error}");
    }
}

#[test]
fn a_former_metric_has_the_samples_of_the_present_one() {
    let directory = TempDir::new().expect("a scratch folder");
    let file = directory.path().join("node.conf");
    std::fs::write(&file, "join = 127.0.0.1:1\n").expect("written");
    let file = file.display().to_string();
    let node = Process::start(Program::CacheNode, &["-t", "1", "--config", &file]);
    let (server, state) = (
        node.addr().to_string(),
        directory.path().join("state").display().to_string(),
    );
    let args = [
        "-t",
        "1",
        "--replicated",
        &server,
        "--join",
        &server,
        "--spool",
        &state,
        "--warm-for",
        "1m",
    ];
    let router = Process::start(Program::Router, &args);
    for (process, start) in [(&node, "cache_node_"), (&router, "router_")] {
        let metrics = scrape::metrics(process.admin());
        let samples = |name: &str| -> Vec<(&str, u64)> {
            let all = metrics
                .iter()
                .filter_map(|(sample, value)| Some((sample.strip_prefix(name)?, value.to_bits())));
            all.filter(|(labels, _)| labels.is_empty() || labels.starts_with('{'))
                .collect()
        };
        for (former, present) in renamed(start) {
            assert!(!samples(present).is_empty(), "{present} is missing");
            assert_eq!(samples(former), samples(present), "{former}");
        }
    }
}
