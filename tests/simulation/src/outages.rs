//! The tests that run short outages of one member from seeds. They take `SEEDS`, `TRACE` and `WITHOUT` like the others.
//! `TIMING` runs the plan of a seed with the clients and the network of another one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::{env, fs};

use super::outage_plan::OutagePlan;
use super::outage_story::run;
use super::runner::side_by_side;
use super::stages::Reach;
use super::tests::{passes, seeds_or};
use super::trace::{PRINT, with_logs};
use super::users::Limit;

/// Each line has a rule, and a seed whose plan fails without it.
const RULE_PLANS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/rule_plans/outages.txt");
/// How many timings of a rule's plan are tried. A change of the code seldom does more than shift them.
const TIMINGS: u64 = 100;

fn check_seeds(seeds: Range<u64>) {
    let trace = env::var("TRACE").ok().filter(|_| seeds.clone().count() == 1);
    let timing = env::var("TIMING").ok().map(|seed| seed.parse().expect("a seed"));
    let results = side_by_side(seeds.clone().map(OutagePlan::draw), |mut plan| {
        plan.seed = timing.unwrap_or(plan.seed);
        let without = env::var("WITHOUT").ok();
        if let Some(trace) = &trace {
            with_logs(PRINT, || run(&plan, without.clone(), trace != "logs").0);
        }
        let (verdict, excuses) = run(&plan, without, false);
        assert!(
            verdict.hits > 0 || !verdict.broken.is_empty(),
            "{plan:?} has read nothing"
        );
        if !verdict.broken.is_empty() {
            println!("{plan:?}\n{:#?}", verdict.broken);
        }
        (plan.seed, verdict, excuses)
    });
    let mut failed = Vec::new();
    let mut excused = BTreeMap::<Limit, u64>::new();
    let mut reach = Reach::default();
    for (seed, verdict, excuses) in results {
        failed.extend(verdict.broken.keys().next().map(|finding| (seed, *finding)));
        reach.add(verdict.stages);
        for (limit, count) in excuses {
            *excused.entry(limit).or_default() += count;
        }
    }
    println!("{reach}");
    println!(
        "seeds {seeds:?} with outages: {} failed {failed:?}, excused harms {excused:?}",
        failed.len()
    );
    assert!(passes(seeds.count(), failed.iter().map(|(_, finding)| *finding)));
}

#[test]
fn a_short_outage_of_one_member_costs_no_session_lock_or_counter() {
    check_seeds(seeds_or(0..1));
}

#[test]
#[ignore = "slow without optimisation"]
fn forty_more_seeds_of_outages_keep_the_promises() {
    check_seeds(seeds_or(1..41));
}

/// What the plan of `seed` breaks with each of many timings, apart from bounds.
fn broken_promises(seed: u64) -> Vec<String> {
    let broken = side_by_side(seed..seed + 20, |timing| {
        let plan = OutagePlan {
            seed: timing,
            ..OutagePlan::draw(seed)
        };
        let mut broken = run(&plan, None, false).0.broken;
        broken.retain(|finding, _| !finding.is_bound());
        broken
            .into_values()
            .map(move |how| format!("timing {timing}: {how}"))
    });
    broken.into_iter().flatten().collect()
}

#[test]
#[ignore = "slow without optimisation"]
fn the_last_members_of_a_large_pool_confirm_no_write_that_only_they_know_of() {
    assert_eq!(broken_promises(14_000_270), [""; 0]);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_counter_outlasts_a_reset_of_all_connections_of_the_member_that_writes_it() {
    assert_eq!(broken_promises(14_000_037), [""; 0]);
}

#[test]
#[ignore = "slow without optimisation"]
fn the_plan_of_each_rule_for_outages_fails_without_it() {
    let plans = fs::read_to_string(RULE_PLANS).unwrap();
    let lines = plans.lines().filter(|line| !line.starts_with('#'));
    let unnoticed = side_by_side(lines, |line| {
        let [rule, seed, path, first] = Vec::from_iter(line.split(' '))[..] else {
            panic!("{line}: expected a rule, a seed, a path and a timing");
        };
        let plan = OutagePlan {
            stages: path == "staged",
            ..OutagePlan::draw(seed.parse().expect("a seed"))
        };
        let needs_rule = |timing| {
            let plan = OutagePlan {
                seed: plan.seed + timing,
                ..plan.clone()
            };
            let is_broken = |without| !run(&plan, without, false).0.broken.is_empty();
            is_broken(Some(rule.to_owned())) && !is_broken(None)
        };
        let first: u64 = first.parse().expect("a timing");
        let timing = (first..first + TIMINGS).find(|timing| needs_rule(*timing));
        println!("without {rule}, the first timing that fails is {timing:?}");
        timing.is_none().then_some(rule)
    });
    let unnoticed = Vec::from_iter(unnoticed.into_iter().flatten());
    assert!(
        unnoticed.is_empty(),
        "{unnoticed:?} need other seeds: `WITHOUT=RULE` finds some"
    );
}
