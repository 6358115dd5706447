//! Runs the plans in `plans/`, which once failed.

use std::path::{Path, PathBuf};
use std::{env, fs};

use super::layouts::FIRST_SEED;
use super::plan::Plan;
use super::runner::{Runner, TIMINGS, TRIES, report, side_by_side};
use super::trace;

/// Each line of a plan that begins like this is a [step](trace::shows) towards the situation in which it once failed.
const REACHES: &str = "# reaches: ";

pub(super) fn read(file: &Path) -> Plan {
    let text = fs::read_to_string(file).map_err(|error| error.to_string());
    let plan = text.and_then(|text| text.parse());
    plan.unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

fn saved_files() -> Vec<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("plans");
    let entries = fs::read_dir(directory).unwrap();
    let mut files = Vec::from_iter(entries.map(|entry| entry.unwrap().path()));
    files.sort();
    files
}

/// Runs a plan with several timings, and with more until one reaches its situation. Returns what is wrong.
fn check(file: &Path) -> Result<(), String> {
    let text = fs::read_to_string(file).unwrap();
    let steps = Vec::from_iter(text.lines().filter_map(|line| line.strip_prefix(REACHES)));
    let mut is_reached = steps.is_empty();
    for timing in 0..TIMINGS {
        if is_reached && timing >= TRIES {
            return Ok(());
        }
        let (plan, runner) = (read(file).with_timing(timing), Runner::default());
        let verdict = match is_reached {
            true => runner.run(&plan),
            false => {
                let (verdict, lines) = trace::record(|sink| runner.trace(&plan, sink));
                is_reached = trace::shows(&lines, &steps);
                if is_reached && timing >= TRIES {
                    println!(
                        "{} reaches its situation sooner with `seed: {}`",
                        file.display(),
                        plan.seed
                    );
                }
                verdict
            }
        };
        if !verdict.broken.is_empty() {
            return Err(report(&plan, &verdict));
        }
    }
    is_reached.then_some(()).ok_or_else(|| {
        format!(
            "None of {TIMINGS} timings reaches its situation.
"
        )
    })
}

#[test]
#[ignore = "slow without optimisation"]
fn saved_plans_keep_the_promises() {
    let given =
        env::var_os("PLAN").map(|file| Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file));
    if let (Some(file), Some(sink)) = (&given, trace::if_asked()) {
        Runner::default().trace(&read(file), sink);
    }
    let files = given.map_or_else(saved_files, |file| vec![file]);
    let failures = side_by_side(files.iter(), |file| {
        check(file)
            .map_err(|why| {
                format!(
                    "# {}
{why}",
                    file.display()
                )
            })
            .err()
    });
    let failures = String::from_iter(failures.into_iter().flatten());
    assert!(
        !files.is_empty() && failures.is_empty(),
        "
{failures}"
    );
}

#[test]
fn each_saved_plan_states_its_situation() {
    let mut silent = saved_files();
    silent.retain(|file| !fs::read_to_string(file).unwrap().contains(REACHES));
    assert!(
        silent.is_empty(),
        "these need lines with {REACHES:?}: {silent:#?}"
    );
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
