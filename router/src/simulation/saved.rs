//! Runs the plans in `plans/`, which once failed.

use std::path::{Path, PathBuf};
use std::{env, fs};

use super::layouts::FIRST_SEED;
use super::plan::Plan;
use super::runner::{Runner, TRIES, report, side_by_side};

pub(super) fn read(file: &Path) -> Plan {
    let text = fs::read_to_string(file).map_err(|error| error.to_string());
    let plan = text.and_then(|text| text.parse());
    plan.unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

fn saved_files() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/simulation/plans");
    let entries = fs::read_dir(directory).unwrap();
    let mut files = Vec::from_iter(entries.map(|entry| entry.unwrap().path()));
    files.sort();
    files
}

/// Runs each plan with its own timing and with others.
fn all_pass(files: &[PathBuf]) {
    let timings = files
        .iter()
        .flat_map(|file| (0..TRIES).map(move |timing| (file, timing)));
    let failures = side_by_side(timings, |(file, timing)| {
        let plan = read(file).with_timing(timing);
        let verdict = Runner::default().run(&plan);
        if !verdict.broken.is_empty() && env::var_os("TRACE").is_some() {
            Runner::default().trace(&plan);
        }
        (!verdict.broken.is_empty()).then(|| format!("# {}\n{}", file.display(), report(&plan, &verdict)))
    });
    let failures = String::from_iter(failures.into_iter().flatten());
    assert!(!files.is_empty() && failures.is_empty(), "\n{failures}");
}

#[test]
#[ignore = "slow without optimisation"]
fn saved_plans_keep_the_promises() {
    match env::var_os("PLAN") {
        Some(file) => all_pass(&[Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)]),
        None => all_pass(&saved_files()),
    }
}

#[test]
fn a_printed_plan_reads_back_unchanged() {
    for plan in (FIRST_SEED - 1000..FIRST_SEED + 1000).map(Plan::of) {
        let read: Plan = format!("# a comment\n{plan}").parse().unwrap();
        assert_eq!(format!("{read:?}"), format!("{plan:?}"));
    }
}

#[test]
fn a_mistyped_plan_is_an_error_that_names_the_word() {
    let text = Plan::of(1).to_string().replace("workers", "wrokers");
    assert!(text.parse::<Plan>().unwrap_err().contains("wrokers"));
}
