//! Runs simulation plans, catches their panics, and minimizes the plans that fail.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

use host::simulation::{self, Machine, Setup, elapsed};
use tracing_subscriber::fmt::format::Writer;

use super::plan::Plan;
use super::story::{self, Verdict};
use super::world::Broken;

thread_local! {
    /// The first panic in this thread's simulation. It is recorded here because workers and tasks catch their
    /// own panics.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

fn record_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if simulation::is_running() {
                PANIC.with_borrow_mut(|first| *first = first.take().or(Some(panic.to_string())));
            }
            usual(panic);
        }));
    });
}

#[derive(Debug, Clone, Default)]
pub(super) struct Runner {
    /// The name of a safety rule to disable, to test that the simulation notices.
    pub without: Option<String>,
}

impl Runner {
    pub(super) fn run(&self, plan: &Plan) -> Verdict {
        self.run_with(plan, false)
    }

    /// Runs a plan, and prints the routers' logs and all traffic.
    pub(super) fn trace(&self, plan: &Plan) -> Verdict {
        let clock: fn(&mut Writer<'_>) -> std::fmt::Result = |line| match simulation::is_running() {
            true => write!(
                line,
                "{:9.3} {}",
                elapsed().as_secs_f64(),
                Machine::current().name()
            ),
            false => Ok(()),
        };
        let logs = tracing_subscriber::fmt()
            .with_timer(clock)
            .with_ansi(false)
            .with_target(false);
        let logs = logs
            .with_max_level(tracing::Level::DEBUG)
            .with_test_writer()
            .finish();
        tracing::subscriber::with_default(logs, || self.run_with(plan, true))
    }

    fn run_with(&self, plan: &Plan, prints_traffic: bool) -> Verdict {
        record_panics();
        let setup = Setup {
            seed: plan.seed,
            latency_max_ms: plan.cluster.latency_max_ms,
            without: self.without.clone(),
            prints_traffic,
        };
        let run = AssertUnwindSafe(|| simulation::run(setup, story::tell(plan.clone())));
        let mut verdict = panic::catch_unwind(run).unwrap_or_default();
        verdict
            .broken
            .extend(PANIC.take().map(|panic| (Broken::Panic, panic)));
        verdict
    }

    /// Minimizes a failing plan: removes events for as long as the plan still breaks the guarantee `promise`.
    pub(super) fn shrink(&self, mut plan: Plan, promise: Broken) -> Plan {
        let without = |plan: &Plan, event: usize| {
            let mut shorter = plan.clone();
            shorter.events.remove(event);
            shorter
        };
        let mut tried = 0;
        while tried < plan.events.len() {
            let shorter = without(&plan, plan.events.len() - 1 - tried);
            (plan, tried) = match self.run(&shorter).broken.contains_key(&promise) {
                true => (shorter, 0),
                false => (plan, tried + 1),
            };
        }
        plan
    }
}
