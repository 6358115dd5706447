//! The tests that run clusters of `hearth serve` from seeds. They take `SEEDS`, `TRACE` and `WITHOUT` like the others.

use std::env;
use std::ops::Range;

use host::simulation::Setup;

use super::member_plan::MemberPlan;
use super::member_story;
use super::runner::{Runner, side_by_side};
use super::stages::Reach;
use super::story::Verdict;
use super::tests::{passes, seeds_or};
use super::trace::{PRINT, with_logs};

fn run(plan: &MemberPlan, prints_traffic: bool) -> Verdict {
    let setup = Setup {
        seed: plan.seed,
        latency_max_ms: plan.latency_max_ms,
        without: env::var("WITHOUT").ok(),
        trace: prints_traffic.then_some(PRINT),
    };
    Runner::tell(setup, member_story::tell(plan.clone()))
}

fn check_seeds(seeds: Range<u64>) {
    let trace = env::var("TRACE").ok();
    let trace = if seeds.clone().count() == 1 { trace } else { None };
    let verdicts = side_by_side(seeds.clone().map(MemberPlan::draw), |plan| {
        let verdict = match &trace {
            Some(trace) => with_logs(PRINT, || run(&plan, trace != "logs")),
            None => run(&plan, false),
        };
        assert!(
            verdict.hits > 0 || !verdict.broken.is_empty(),
            "{plan:?} has read nothing"
        );
        if !verdict.broken.is_empty() {
            println!("{plan:?}\n{:#?}", verdict.broken);
        }
        (plan.seed, verdict)
    });
    let mut failed = Vec::new();
    let mut reach = Reach::default();
    for (seed, verdict) in verdicts {
        failed.extend(verdict.broken.keys().next().map(|finding| (seed, *finding)));
        reach.add(verdict.stages);
    }
    println!("{reach}");
    println!("seeds {seeds:?} with members: {} failed {failed:?}", failed.len());
    assert!(passes(seeds.count(), failed.iter().map(|(_, finding)| *finding)));
}

#[test]
fn members_keep_the_promises_and_need_no_command() {
    check_seeds(seeds_or(0..3));
}

#[test]
#[ignore = "slow without optimisation"]
fn a_clone_of_a_retired_voter_votes_under_its_own_name() {
    check_seeds(17_995_283_810_000_337..17_995_283_810_000_338);
}

#[test]
#[ignore = "slow without optimisation"]
fn thirty_more_seeds_of_members_keep_the_promises() {
    check_seeds(seeds_or(3..33));
}
