//! The tests that run seeds. `docs/how-it-works/simulation.md` describes their environment variables.

use std::collections::BTreeMap;
use std::env;
use std::ops::Range;
use std::time::Duration;

use super::plan::{Edit, Extra, Plan, Process, ServerKind, Weather, What};
use super::runner::Runner;
use super::story::Verdict;

/// The seeds of every test run.
const USUAL_SEEDS: Range<u64> = 0..100;

fn seeds() -> Range<u64> {
    let Some(seeds) = env::var("SEEDS").ok().filter(|seeds| !seeds.is_empty()) else {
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

fn show(plan: &Plan, verdict: &Verdict) {
    print!("{plan}");
    for (promise, how) in &verdict.broken {
        println!("  {promise:?}: {how}");
    }
}

#[test]
fn seeds_keep_the_promises() {
    let runner = Runner {
        without: env::var("WITHOUT").ok(),
    };
    let (mut failed, mut excused, mut gaps) = (Vec::new(), BTreeMap::<_, u64>::new(), Vec::new());
    let (mut hits, mut lasted, is_single) = (0, Duration::ZERO, seeds().count() == 1);
    for seed in seeds() {
        let mut plan = Plan::of(seed);
        let mut verdict = runner.run(&plan);
        (hits, lasted) = (hits + verdict.hits, lasted + verdict.lasted);
        verdict
            .excused
            .iter()
            .for_each(|situation| *excused.entry(*situation).or_default() += 1);
        gaps.extend(matches!(plan.cluster.weather, Weather::SickRouter(_)).then_some(verdict.longest_gap));
        let promise = verdict.broken.keys().next().copied();
        if let Some(promise) = promise.filter(|_| is_single) {
            plan = runner.shrink(plan, promise);
            verdict = runner.run(&plan);
        }
        if is_single && env::var_os("TRACE").is_some() {
            runner.trace(&plan);
        }
        if let Some(promise) = promise {
            show(&plan, &verdict);
            failed.push((seed, promise));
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
    assert!(
        failed.is_empty(),
        "{} seeds failed, SEEDS=N shrinks one: {failed:?}",
        failed.len()
    );
}

#[test]
fn a_seed_repeats_exactly() {
    for seed in seeds().step_by(10) {
        let [first, second] = [(); 2].map(|()| Runner::default().run(&Plan::of(seed)));
        assert!(first.hits > 0, "seed {seed}");
        assert_eq!(first, second, "seed {seed}");
    }
}

type CanMatter = fn(&Plan) -> bool;

/// Each switch of `host::without`, and the seeds in which it can matter.
const RULES: [(&str, CanMatter); 19] = [
    ("contents", |plan| {
        plan.cluster.server_kind == ServerKind::SavingNode && is_stormy(plan)
    }),
    ("serve only by the record", |plan| {
        has_coordinator(plan) && has_restart(plan) && has_list(plan)
    }),
    ("routes switch together", |plan| {
        plan.cluster.routers > 1 && has(plan, |what| *what == What::Routes(Edit::OtherKindOfPool))
    }),
    ("known", |plan| {
        plan.cluster.routers > 1 && plan.cluster.weather != Weather::Calm
    }),
    ("notices on the servers", |plan| {
        plan.cluster.routers > 1 && has_coordinator(plan) && plan.cluster.weather != Weather::Calm
    }),
    ("epochs", |plan| {
        plan.cluster.server_kind != ServerKind::Memcached && has_list(plan)
    }),
    ("late writes", |plan| {
        has(plan, |what| matches!(what, What::Stick(..)))
    }),
    ("doubts are saved", |plan| has_restart(plan) && is_stormy(plan)),
    ("narrow doubt", |plan| {
        matches!(plan.cluster.weather, Weather::SickRouter(_))
    }),
    ("doubts hold keys", |plan| {
        plan.cluster.extra == Extra::Ejection
            || has(plan, |what| *what == What::Routes(Edit::OtherKindOfPool))
    }),
    ("copy again", |plan| plan.cluster.weather == Weather::Bumpy),
    ("a restart continues", |plan| has_restart(plan) && has_list(plan)),
    ("last list wins", |plan| {
        plan.cluster.routers > 1 && has_list(plan)
    }),
    ("guard", |plan| has(plan, |what| *what == What::NewAddresses)),
    ("stale items are not copied", has_list),
    ("a reload remembers writes", |plan| {
        plan.cluster.extra == Extra::NearCache
    }),
    ("a failover deletes at the first child", |plan| {
        plan.cluster.extra == Extra::Failover
    }),
    ("no route drops own deletes", |plan| {
        plan.cluster.extra == Extra::RowsAndRateLimit
    }),
    ("a truncate follows changed keys", |plan| {
        plan.cluster.extra == Extra::Rows
    }),
];

fn has(plan: &Plan, is_it: fn(&What) -> bool) -> bool {
    plan.events.iter().any(|event| is_it(&event.what))
}

fn has_list(plan: &Plan) -> bool {
    has(plan, |what| matches!(what, What::List { .. }))
}

fn has_restart(plan: &Plan) -> bool {
    has(plan, |what| matches!(what, What::Restart(Process::Router(_), ..)))
}

fn has_coordinator(plan: &Plan) -> bool {
    plan.cluster.keeper().is_some()
}

fn is_stormy(plan: &Plan) -> bool {
    plan.cluster.weather == Weather::Storm
}

/// A seed counts only if it keeps that promise with the rule.
#[test]
#[ignore = "it takes minutes"]
fn the_simulation_notices_each_missing_rule() {
    let (only, mut unnoticed) = (env::var("WITHOUT").ok(), Vec::new());
    for (rule, can_matter) in RULES {
        if only.as_ref().is_some_and(|only| only != rule) {
            continue;
        }
        let runner = Runner {
            without: Some(rule.to_owned()),
        };
        let first = seeds().map(Plan::of).filter(can_matter).find_map(|plan| {
            let promise = *runner.run(&plan).broken.keys().next()?;
            (!Runner::default().run(&plan).broken.contains_key(&promise)).then_some((plan.seed, promise))
        });
        println!("without {rule:?}: {first:?}");
        unnoticed.extend(first.is_none().then_some(rule));
    }
    assert!(
        unnoticed.is_empty(),
        "seeds {:?} pass without {unnoticed:?}",
        seeds()
    );
}
