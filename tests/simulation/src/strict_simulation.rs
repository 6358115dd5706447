//! The tests of the faults under which members break promises.

use std::collections::BTreeMap;
use std::env;

use super::outage_story::run;
use super::runner::side_by_side;
use super::strict_plan::Fault;
use super::tests::seeds_or;
use super::trace::{PRINT, with_logs};
use super::world::Broken;

/// A fault, a promise that members break under it, and the first seed to try. A link that breaks in both directions
/// harms only clients that were idle, so `member_writes.rs` has a script for it. No seed is known in which a link
/// that breaks in one direction does harm.
const DETECTED: [(Fault, Broken, u64); 9] = [
    (Fault::WrongMtu, Broken::LostItem, 2),
    (Fault::TwoMembers, Broken::OldValue, 2),
    (Fault::TwoRacks, Broken::OldValue, 1),
    (Fault::EarlierStartsFirst, Broken::OldValue, 0),
    (Fault::StoppedClocks, Broken::WrongReply, 48),
    (Fault::RevertedSnapshot, Broken::OldValue, 54),
    (Fault::TwoStall, Broken::LostItem, 1),
    (Fault::Crash, Broken::SlowWrites, 0),
    (Fault::RejectingFlaps, Broken::LostItem, 1),
];
/// A change of the code changes what a seed does, so the test goes on to later ones.
const SEEDS_TRIED: u64 = 300;

#[test]
#[ignore = "slow without optimisation"]
fn the_simulation_detects_the_harm_of_each_fault() {
    let undetected = side_by_side(DETECTED.into_iter(), |(fault, promise, first)| {
        let breaks = |seed| {
            run(&fault.plan(seed), None, false)
                .0
                .broken
                .contains_key(&promise)
        };
        let seed = (first..first + SEEDS_TRIED).find(|seed| breaks(*seed));
        println!("the first seed in which {fault:?} does harm is {seed:?}");
        seed.is_none().then_some(fault)
    });
    assert_eq!(Vec::from_iter(undetected.into_iter().flatten()), []);
}

/// Prints for each fault which seeds break which promise. `FAULT` chooses one fault. A single seed also prints its
/// plan and what has happened, and takes `TRACE`.
#[test]
#[ignore = "prints a table"]
fn table_of_broken_promises() {
    let seeds = seeds_or(0..20);
    let is_single = seeds.clone().count() == 1;
    let trace = env::var("TRACE").ok().filter(|_| is_single);
    let chosen = env::var("FAULT").ok().filter(|name| !name.is_empty());
    let is_chosen = |fault: &Fault| chosen.as_ref().is_none_or(|name| *name == format!("{fault:?}"));
    assert!(
        Fault::ALL.iter().any(is_chosen),
        "FAULT is one of {:?}",
        Fault::ALL
    );
    for fault in Fault::ALL.into_iter().filter(is_chosen) {
        let findings = side_by_side(seeds.clone().map(|seed| fault.plan(seed)), |plan| {
            let (verdict, _) = match &trace {
                Some(trace) => with_logs(PRINT, || run(&plan, None, trace != "logs")),
                None => run(&plan, None, false),
            };
            if is_single {
                println!("{plan:?}\n{:#?}", verdict.broken);
            }
            (plan.seed, verdict.broken)
        });
        let failed = findings.iter().filter(|(_, broken)| !broken.is_empty()).count();
        println!("{fault:?}: {failed} of {} seeds fail", findings.len());
        let mut seeds_of = BTreeMap::<Broken, Vec<u64>>::new();
        for (seed, broken) in findings {
            for promise in broken.into_keys() {
                seeds_of.entry(promise).or_default().push(seed);
            }
        }
        for (promise, seeds) in seeds_of {
            println!("    {promise:?} in {}: {seeds:?}", seeds.len());
        }
    }
}
