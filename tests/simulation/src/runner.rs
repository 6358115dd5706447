//! Runs simulation plans, catches their panics, and minimizes the plans that fail.

use std::cell::RefCell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Mutex, Once};
use std::thread;

use host::simulation::{self, Setup};

use super::layouts;
use super::plan::Plan;
use super::story::{self, Verdict};
use super::trace::{Sink, with_logs};
use super::world::Broken;

/// Each saved plan runs with this many timings of its clients and its network.
pub(super) const TRIES: u64 = 4;
/// So many timings are searched for one that reaches a plan's situation. A change of the code seldom does more than shift them.
pub(super) const TIMINGS: u64 = 100;
/// The stack of a thread that simulates. Unoptimised futures are large.
const STACK_BYTES: usize = 16 << 20;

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

/// Runs a simulation, and returns its result if it has one, and its first panic.
pub(super) fn catching<T>(run: impl FnOnce() -> T) -> (Option<T>, Option<String>) {
    record_panics();
    (panic::catch_unwind(AssertUnwindSafe(run)).ok(), PANIC.take())
}

/// Does `work` for each item, with one thread for each core. The results have the order of the items.
pub(super) fn side_by_side<T, R: Send>(
    items: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let (items, results) = (Mutex::new(items.enumerate()), Mutex::new(Vec::new()));
    let next = || items.lock().unwrap().next();
    let worker = || {
        while let Some((place, item)) = next() {
            let result = work(item);
            results.lock().unwrap().push((place, result));
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            let thread = thread::Builder::new().stack_size(STACK_BYTES);
            thread.spawn_scoped(scope, worker).unwrap();
        }
    });
    let mut results = results.into_inner().unwrap();
    results.sort_by_key(|(place, _)| *place);
    results.into_iter().map(|(_, result)| result).collect()
}

/// A failed plan in the form of a file in `plans/`. Comments give its routes, and the promises that it breaks.
pub(super) fn report(plan: &Plan, verdict: &Verdict) -> String {
    let routes = plan
        .cluster
        .layout
        .map(|seed| format!("routes: {}", layouts::routes(seed)));
    let broken = verdict
        .broken
        .iter()
        .map(|(promise, how)| format!("{promise:?}: {how}"));
    let notes = Vec::from_iter(routes.into_iter().chain(broken)).join("\n");
    notes
        .lines()
        .fold(plan.to_string(), |text, note| text + "# " + note + "\n")
}

#[derive(Debug, Clone, Default)]
pub(super) struct Runner {
    /// The name of a safety rule to disable, to test that the simulation notices.
    pub without: Option<String>,
}

impl Runner {
    pub(super) fn run(&self, plan: &Plan) -> Verdict {
        self.run_with(plan, None)
    }

    /// Runs a plan, and sends the routers' logs and all traffic to `sink`.
    pub(super) fn trace(&self, plan: &Plan, sink: Sink) -> Verdict {
        with_logs(sink, || self.run_with(plan, Some(sink)))
    }

    fn run_with(&self, plan: &Plan, trace: Option<Sink>) -> Verdict {
        let setup = Setup {
            seed: plan.seed,
            latency_max_ms: plan.cluster.latency_max_ms,
            without: self.without.clone(),
            trace,
        };
        Self::tell(setup, story::tell(plan.clone()))
    }

    /// Runs a story. A panic is one of its findings.
    pub(super) fn tell(setup: Setup, story: impl Future<Output = Verdict> + 'static) -> Verdict {
        let (verdict, panic) = catching(|| simulation::run(setup, story));
        let mut verdict = verdict.unwrap_or_default();
        verdict.broken.extend(panic.map(|panic| (Broken::Panic, panic)));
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
