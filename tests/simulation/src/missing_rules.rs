//! Takes each [rule](super::rules) out in turn, to show that the simulation notices.

use std::path::{Path, PathBuf};
use std::{env, fs};

use host::Rule;

use super::plan::Plan;
use super::rules::{RULES, needs_commands};
use super::runner::{Runner, TIMINGS, side_by_side};
use super::saved::read;
use super::tests::seeds;

fn file_of(rule: Rule) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("rule_plans/{rule:?}.txt"))
}

/// Whether the plan breaks a promise without `rule`, and keeps it with the rule.
fn needs(plan: &Plan, rule: Rule) -> bool {
    let without = Some(format!("{rule:?}"));
    let broken = Runner { without }.run(plan).broken;
    (broken.keys().next()).is_some_and(|promise| !Runner::default().run(plan).broken.contains_key(promise))
}

#[test]
#[ignore = "slow without optimisation"]
fn the_plan_of_each_rule_fails_without_it() {
    let unnoticed = side_by_side(RULES.into_iter(), |(rule, _)| {
        let plan = read(&file_of(rule));
        let mut timings = (0..TIMINGS).map(|timing| plan.clone().with_timing(timing));
        let noticed = timings.find(|plan| needs(plan, rule));
        if let Some(seed) = noticed
            .as_ref()
            .map(|noticed| noticed.seed)
            .filter(|seed| *seed != plan.seed)
        {
            println!("{rule:?} is noticed sooner if its plan has `seed: {seed}`");
        }
        noticed.is_none().then_some(rule)
    });
    let unnoticed = Vec::from_iter(unnoticed.into_iter().flatten());
    assert!(
        unnoticed.is_empty(),
        "{unnoticed:?} need other plans: `WITHOUT=RULE just simulate-without 0..10000` saves one"
    );
}

/// Looks for a seed that notices a missing rule. If `WITHOUT` names the rule, its plan is saved.
#[test]
#[ignore = "it takes minutes in a release build"]
fn the_simulation_notices_each_missing_rule() {
    let only = env::var("WITHOUT").ok();
    let is_meant = |rule: Rule| {
        (only.as_ref()).is_none_or(|only| only.split(',').any(|name| name == format!("{rule:?}")))
    };
    let rules = RULES.into_iter().filter(|(rule, _)| is_meant(*rule));
    let unnoticed = side_by_side(rules, |(rule, can_matter)| {
        let plans = seeds().map(|seed| Plan {
            has_commands: needs_commands(rule),
            has_editors: false,
            ..Plan::of(seed)
        });
        let found = plans.filter(can_matter).find(|plan| needs(plan, rule));
        println!("without {rule:?}: {:?}", found.as_ref().map(|plan| plan.seed));
        if let Some(plan) = found.as_ref()
            && only.is_some()
        {
            fs::write(file_of(rule), plan.to_string()).unwrap();
        }
        found.is_none().then_some(rule)
    });
    let unnoticed = Vec::from_iter(unnoticed.into_iter().flatten());
    assert!(
        unnoticed.is_empty(),
        "seeds {:?} pass without {unnoticed:?}",
        seeds()
    );
}
