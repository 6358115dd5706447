//! The tests that run seeds. `docs/how-it-works/simulation.md` describes their environment variables.

use std::collections::BTreeMap;
use std::env;
use std::ops::Range;
use std::time::Duration;

use super::plan::{Plan, Weather};
use super::runner::Runner;

/// The seeds of every test run.
const USUAL_SEEDS: Range<u64> = 0..100;
/// How many failing seeds a run shrinks and prints.
const SHOWN_MAX: usize = 10;

fn seeds() -> Range<u64> {
    let Ok(seeds) = env::var("SEEDS") else {
        return USUAL_SEEDS;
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

#[test]
fn seeds_keep_the_promises() {
    let runner = Runner {
        without: env::var("WITHOUT").ok(),
    };
    let (mut failed, mut excused, mut gaps) = (Vec::new(), BTreeMap::<_, u64>::new(), Vec::new());
    let (mut hits, mut lasted) = (0, Duration::ZERO);
    for seed in seeds() {
        let plan = Plan::of(seed);
        let verdict = runner.run(&plan);
        (hits, lasted) = (hits + verdict.hits, lasted + verdict.lasted);
        verdict
            .excused
            .iter()
            .for_each(|situation| *excused.entry(*situation).or_default() += 1);
        gaps.extend(matches!(plan.cluster.weather, Weather::SickRouter(_)).then_some(verdict.longest_gap));
        let Some(promise) = verdict.broken.keys().next().copied() else {
            continue;
        };
        failed.push((seed, promise));
        if failed.len() <= SHOWN_MAX {
            let short = runner.shrink(plan.clone(), promise);
            let verdict = if env::var_os("TRACE").is_some() {
                runner.trace(&short)
            } else {
                runner.run(&short)
            };
            println!(
                "{short}  these are {} of its {} events",
                short.events.len(),
                plan.events.len()
            );
            verdict
                .broken
                .iter()
                .for_each(|(promise, how)| println!("  {promise:?}: {how}"));
        }
        if runner.without.is_some() {
            break;
        }
    }
    gaps.sort();
    println!(
        "seeds {:?}: {hits} hits in {lasted:.0?} of virtual time, excused: {excused:?}",
        seeds()
    );
    println!(
        "gap at healthy routers, 95th percentile: {:?}",
        gaps.get(gaps.len() * 95 / 100)
    );
    assert!(failed.is_empty(), "{} seeds failed: {failed:?}", failed.len());
}

#[test]
fn a_seed_repeats_exactly() {
    for seed in seeds().step_by(10) {
        let [first, second] = [(); 2].map(|()| Runner::default().run(&Plan::of(seed)));
        assert!(first.hits > 0, "seed {seed}");
        assert_eq!(first, second, "seed {seed}");
    }
}
