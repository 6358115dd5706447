//! The tests that run cluster simulations from random seeds. `docs/how-it-works/simulation.md` describes
//! their environment variables.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use super::layouts::FIRST_SEED;
use super::plan::{FaultProfile, Plan};
use super::runner::{Runner, report, side_by_side};
use super::stages::Reach;
use super::story::Verdict;
use super::world::Broken;

/// The simulation seeds that `tests/run` uses. About a quarter of them get a route tree.
const USUAL_SEEDS: Range<u64> = FIRST_SEED - 50..FIRST_SEED + 50;
/// The ten of them that `cargo test` uses.
const LAST_SEEDS: Range<u64> = USUAL_SEEDS.end - 10..USUAL_SEEDS.end;
/// One in so many seeds may miss a bound. The fixed seeds are fewer, so none of them may.
const SEEDS_PER_MISSED_BOUND: usize = 200;
const _: () = assert!(USUAL_SEEDS.end - USUAL_SEEDS.start < SEEDS_PER_MISSED_BOUND as u64);

pub(super) fn seeds() -> Range<u64> {
    seeds_or(USUAL_SEEDS)
}

pub(super) fn seeds_or(default: Range<u64>) -> Range<u64> {
    let Some(seeds) = env::var("SEEDS").ok().filter(|seeds| !seeds.is_empty()) else {
        return default;
    };
    let number = |text: &str| {
        text.parse::<u64>()
            .expect("SEEDS is a number, or a range such as 0..1000")
    };
    match seeds.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(&seeds)..number(&seeds) + 1,
    }
}

/// Runs the plan of a seed. If it fails, prints it, and saves it in the directory `SAVE_TO`.
fn try_seed(runner: &Runner, seed: u64) -> Verdict {
    let plan = Plan::of(seed);
    let directory = env::var_os("SAVE_TO");
    let verdict = runner.run(&plan);
    let is_single = seeds().count() == 1;
    let shrinks = (is_single || directory.is_some()) && env::var_os("WHOLE_PLAN").is_none();
    let promise = verdict.broken.keys().next().copied();
    let plan = match promise {
        Some(promise) if shrinks => runner.shrink(plan, promise),
        _ => plan,
    };
    if is_single && env::var_os("TRACE").is_some() {
        runner.trace(&plan, super::trace::PRINT);
    }
    if promise.is_some() {
        let text = report(&plan, &runner.run(&plan));
        println!("{text}");
        if let Some(directory) = directory {
            fs::write(Path::new(&directory).join(format!("{seed}.txt")), text).unwrap();
        }
    }
    verdict
}

#[test]
fn seeds_keep_the_promises() {
    check_seeds(&seeds_or(LAST_SEEDS));
}

#[test]
#[ignore = "slow without optimisation"]
fn ninety_more_seeds_keep_the_promises() {
    check_seeds(&seeds_or(USUAL_SEEDS.start..LAST_SEEDS.start));
}

fn check_seeds(range: &Range<u64>) {
    let seeds = || range.clone();
    let runner = Runner {
        without: env::var("WITHOUT").ok(),
    };
    let mut failed = Vec::new();
    let mut excused = BTreeMap::<_, u64>::new();
    let mut gaps = Vec::new();
    let mut hits = 0;
    let mut lasted = Duration::ZERO;
    let mut fingerprint = 0_u64;
    let mut reach = Reach::default();
    for (seed, verdict) in seeds().zip(side_by_side(seeds(), |seed| try_seed(&runner, seed))) {
        reach.add(verdict.stages);
        fingerprint = fingerprint.rotate_left(1) ^ verdict.fingerprint;
        hits += verdict.hits;
        lasted += verdict.lasted;
        verdict
            .excused
            .iter()
            .for_each(|situation| *excused.entry(*situation).or_default() += 1);
        let has_sick_router = matches!(Plan::of(seed).cluster.profile, FaultProfile::SickRouter(_));
        gaps.extend(has_sick_router.then_some(verdict.longest_gap));
        failed.extend(verdict.broken.keys().map(|finding| (seed, *finding)).next());
    }
    gaps.sort();
    println!(
        "seeds {:?}: {hits} hits in {lasted:.0?} of virtual time, excused: {excused:?}",
        seeds()
    );
    println!("{reach}");
    println!("fingerprint of all runs: {fingerprint:016x}");
    println!(
        "gap at healthy routers, 95th percentile: {:?}",
        gaps.get(gaps.len() * 95 / 100)
    );
    let (missed, broken) = failed
        .iter()
        .partition::<Vec<&(u64, Broken)>, _>(|(_, finding)| finding.is_bound());
    println!("seeds that broke a promise: {} {broken:?}", broken.len());
    println!("seeds that missed a bound: {} {missed:?}", missed.len());
    assert!(
        passes(seeds().count(), failed.iter().map(|(_, finding)| *finding)),
        "SEEDS=N shrinks the plan of one seed"
    );
}

/// Whether a run of so many `seeds` passes, given the worst finding of each seed that has any.
pub(super) fn passes(seeds: usize, mut findings: impl ExactSizeIterator<Item = Broken>) -> bool {
    findings.len() <= seeds / SEEDS_PER_MISSED_BOUND && findings.all(Broken::is_bound)
}

#[test]
fn a_run_fails_for_one_broken_promise_and_for_more_than_one_missed_bound_in_200() {
    use Broken::{LostItem, NeedlessDistrust, NoRecovery, NoService, OldValue, WastedWork};
    for (seeds, findings, expected) in [
        (1, &[][..], true),
        (5000, &[OldValue], false),
        (5000, &[NoRecovery, LostItem], false),
        (199, &[NoRecovery], false),
        (500, &[NoRecovery, WastedWork], true),
        (500, &[NoRecovery; 3], false),
    ] {
        assert_eq!(passes(seeds, findings.iter().copied()), expected, "{findings:?}");
    }
    assert!(NeedlessDistrust < NoService, "a bound must not hide a promise");
}

#[test]
#[ignore = "slow without optimisation"]
fn a_seed_repeats_exactly() {
    for seed in seeds().step_by(20) {
        let [first, second] = [(); 2].map(|()| Runner::default().run(&Plan::of(seed)));
        assert!(first.hits > 0, "seed {seed}");
        assert_eq!(first, second, "seed {seed}");
    }
}
