//! The tests of the faults under which members break promises.

use std::collections::BTreeMap;
use std::env;

use super::outage_story::run;
use super::runner::side_by_side;
use super::strict_plan::Fault;
use super::tests::seeds_or;
use super::trace::{PRINT, with_logs};
use super::world::Broken;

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
