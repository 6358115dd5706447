//! Executes a scenario's phases and events in order, first on a simulated cluster to get a prediction, and
//! then on a real one.
//!
//! ```text
//! Run (timeline, fleet, events) ─▶ World: Real (processes, sockets, the clock) or Simulated (in-memory stores, virtual time)
//! ```

mod attribution;
mod build;
mod events;
mod herd;
mod meter;
mod observer;
mod periods;
mod pricing;
mod real;
mod recording;
mod run;
#[cfg(test)]
mod sample_tests;
mod simulated;
mod timeline;
mod warmth;
mod watch;
mod what_if;
mod world;

use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::watch as tokio_watch;

pub(crate) use self::build::prepare_for;
pub(crate) use self::build::{Prepared, prepare};
pub(crate) use self::meter::Meter;
use self::real::Real;
pub(crate) use self::recording::memory_bytes as recorded_memory_bytes;
use self::run::Run;
use self::simulated::Simulated;
use self::timeline::Pool;
use self::world::World;
use crate::access::Access;
use crate::clock;
use crate::cluster::{Behaviour, Cluster, ClusterError};
use crate::drive::io_driver::ConnectError;
use crate::measure::caveat::{Caveat, Remark};
use crate::measure::effect::Stretch;
use crate::measure::outcome::{Figures, Outcome, SCHEMA_VERSION};
use crate::measure::recorder::Curves;
use crate::measure::result::{Facts, RunResult};
use crate::scenario::{Action, Mode, OnError, RouterSpec, Routers, Scenario};
use crate::workload::arrival::Nanos;
use crate::workload::trace::TraceError;

/// Receives a run's progress. It is called on the load thread and must not block.
pub(crate) trait Observer {
    fn progress(&self, progress: &Progress);
    /// Logs a notable step of the run, such as the start of a phase or an event.
    fn log(&self, elapsed: Duration, text: &str);
    /// Whether the observer currently needs full snapshots of the outcome.
    fn wants_outcome(&self) -> bool {
        false
    }
    /// Receives the result of the run so far.
    fn outcome(&self, _so_far: RunResult) {}
}

/// The current progress of a run.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Progress {
    pub elapsed: Duration,
    pub phase: String,
    /// The completed fraction of the run, from 0 to 1.
    pub done: f64,
    /// The hit rate of the phase so far. The report has its last value.
    pub phase_hit_rate: Option<f64>,
    /// The hit rate since the last progress. `predicted` is the simulation's value for the last second.
    pub hit_rate: Option<f64>,
    pub predicted: Option<f64>,
    /// The hit rate before the first event.
    pub baseline: Option<f64>,
    pub backend_rate: f64,
    pub failed: u64,
    pub mismatches: u64,
    pub nodes_up: usize,
    pub nodes: usize,
}

/// A run's environment: its log directory, progress observer and interrupt signal.
pub(crate) struct Stage {
    /// The directory for the logs of the cluster's processes.
    pub logs: PathBuf,
    pub observer: Box<dyn Observer>,
    /// Becomes true when the user interrupts. Results up to that point are still reported.
    pub interrupt: tokio_watch::Receiver<bool>,
    /// If set, the cluster is stored here after the run instead of being shut down.
    pub kept: Option<RefCell<Option<Cluster>>>,
    /// How to connect to the servers of an attached cluster.
    pub access: Access,
}

/// An error that prevents a run from producing results.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RunError {
    /// The scenario's trace is invalid, which is a user error.
    #[error(transparent)]
    Trace(#[from] TraceError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error("{source}: {cause}", cause = source.source)]
    Connect {
        #[from]
        source: ConnectError,
    },
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("`speed` needs a trace with times")]
    Timeless,
    #[error("the topology cannot be used: {0}")]
    Placement(#[from] placement::PlacementError),
    #[error("{0} does not run at that time")]
    NotThere(String),
    #[error("{what}: {why}")]
    Outside { what: String, why: String },
    #[error("an internal thread failed")]
    Helper,
}

/// Runs a scenario. Must be called inside a `LocalSet` on a thread that lives as long as the cluster, because
/// the kernel terminates our child processes when the thread that started them exits.
pub(crate) async fn run(site: &Scenario, prepared: Prepared, stage: &Stage) -> Result<RunResult, RunError> {
    let scenario = &*prepared.sized(site);
    let began = clock::now();
    let started_unix = clock::unix_now().as_secs();
    let behaviour = Behaviour::of(scenario).map_err(|why| RunError::Outside {
        what: scenario.name.clone(),
        why,
    })?;
    let simulated = match scenario.workloads.is_empty() {
        true => simulate_in_background(scenario, &prepared, Vec::new()).await?,
        false => Err("the simulation leaves out the named workloads".to_owned()),
    };
    let world = Real::begin(scenario, &prepared, &behaviour, stage).await?;
    let mut run = Run::new(scenario, &prepared, &behaviour, world);
    run.started_unix_seconds = clock::unix_now()
        .saturating_sub(Duration::from_nanos(run.world.now()))
        .as_secs();
    let mut predicted = Course::default();
    let mut evicts = None;
    let unpredictable = match simulated {
        Ok((outcome, curves, course)) => {
            predicted = course;
            evicts = outcome.caveat(Caveat::MigrationEvicts).map(|text| Remark {
                kind: Caveat::MigrationEvicts,
                text: text.to_owned(),
            });
            run.predict(Arc::new(curves), outcome.outcome.measured);
            None
        }
        Err(why) => Some(why),
    };
    prepared
        .meter
        .iter()
        .filter(|meter| meter.is_overall())
        .for_each(|meter| meter.begin());
    run.drive().await;
    let remarks = attribution::explain(&mut run);
    // Node restart times depend on the machine and the routers. Simulate again with the measured times.
    let returns: Vec<Nanos> = run.world.core().returns().collect();
    if run.predicted.is_some()
        && !returns.is_empty()
        && let Ok((outcome, curves, course)) = simulate_in_background(scenario, &prepared, returns).await?
    {
        predicted = course;
        run.predict(Arc::new(curves), outcome.outcome.measured);
    }
    let mut outcome = run.outcome();
    run.add_warmth(&mut outcome);
    if cfg!(debug_assertions) {
        let slow = || "this is a debug build, `cargo build --release` makes a fast one".to_owned();
        outcome.generator.late.get_or_insert_with(slow);
    }
    outcome.started_unix_seconds = started_unix;
    outcome.unpredictable = unpredictable;
    outcome.add_caveats(remarks);
    outcome.add_caveats(evicts);
    outcome.add_caveats(run.world.left_changed().await);
    let course = Course::of(&run);
    let has_moved_cold = run.has_moved_cold;
    run.world.end(outcome.interrupted).await;
    let own_scenario = scenario.clone();
    let own_prepared = prepared.clone();
    let examined = tokio::task::spawn_blocking(move || {
        what_if::examine(&own_scenario, &own_prepared, &course, &predicted, &mut outcome);
        outcome
    });
    let mut outcome = examined.await.map_err(|_panicked| RunError::Helper)?;
    if scenario.cluster.mode != Mode::Attach {
        outcome.doubt_evictions();
        if !has_moved_cold {
            outcome.blame_evictions_for_moved_keys();
        }
    }
    if outcome.measured.metastable && scenario.workloads.is_empty() {
        let scenario = scenario.clone();
        let prepared = prepared.clone();
        let simulation = tokio::task::spawn_blocking(move || protected(scenario, &prepared));
        outcome.protected = simulation.await.map_err(|_panicked| RunError::Helper)?;
    }
    prepared.scale_back(site, &mut outcome);
    herd::add(&run.herds, &mut outcome);
    outcome.store_derived();
    outcome.elapsed_seconds = began.elapsed().as_secs_f64();
    Ok(outcome)
}

/// Simulates the run on a separate blocking thread.
async fn simulate_in_background(
    scenario: &Scenario,
    prepared: &Prepared,
    returns: Vec<Nanos>,
) -> Result<Simulation, RunError> {
    let scenario = scenario.clone();
    let prepared = prepared.clone();
    let simulation = tokio::task::spawn_blocking(move || simulated(&scenario, &prepared, returns));
    simulation.await.map_err(|_panicked| RunError::Helper)
}

/// Predicts a run by simulating it in virtual time, without a real cluster.
///
/// # Errors
/// Returns the reason why the scenario cannot be simulated.
pub(crate) fn simulate(scenario: &Scenario, prepared: &Prepared) -> Result<RunResult, String> {
    let began = clock::now();
    let sized = prepared.sized(scenario);
    simulated(&sized, prepared, Vec::new()).map(|(mut outcome, _, course)| {
        outcome.simulated = true;
        what_if::examine(&sized, prepared, &course, &Course::default(), &mut outcome);
        if !course.has_moved_cold {
            outcome.blame_evictions_for_moved_keys();
        }
        if outcome.measured.metastable {
            outcome.protected = protected(Scenario::clone(&sized), prepared);
        }
        prepared.scale_back(scenario, &mut outcome);
        herd::add(&course.herds, &mut outcome);
        outcome.store_derived();
        outcome.elapsed_seconds = began.elapsed().as_secs_f64();
        outcome
    })
}

/// Simulates scenarios whose items expire for several times to live, so that they can be compared over whole
/// periods. `None` if their items do not expire, or if one of them cannot be simulated for so long.
pub(crate) fn over_whole_periods(scenarios: &[&Scenario]) -> Option<Vec<RunResult>> {
    if scenarios.iter().any(|one| !one.workloads.is_empty()) {
        return None;
    }
    let period = scenarios.iter().filter_map(|one| periods::period(one)).max()?;
    let long = scenarios.iter().map(|one| periods::lengthened(one, period));
    let long: Vec<Scenario> = long.collect::<Option<_>>()?;
    let priced = |scenario: &Scenario| {
        let mut prepared = prepare(scenario).ok()?;
        prepared.advises = false;
        simulate(scenario, &prepared).ok()
    };
    long.iter().map(priced).collect()
}

/// Simulates the scenario with `--protect-database=error`: routers reject misses above their limit, and
/// clients then fail the request.
fn protected(mut scenario: Scenario, prepared: &Prepared) -> Option<Figures> {
    let mut routers = match scenario.cluster.router.take() {
        Some(RouterSpec::Started(routers)) => routers,
        Some(RouterSpec::Running(_)) | None => Routers::default(),
    };
    routers.args.push("--protect-database=error".to_owned());
    scenario.cluster.router = Some(RouterSpec::Started(routers));
    scenario.workload.on_error = OnError::Fail;
    let (outcome, ..) = simulated(&scenario, prepared, Vec::new()).ok()?;
    outcome
        .caveat(Caveat::Unsure)
        .is_none()
        .then_some(outcome.outcome.measured)
}

/// The gets of a run, and its servers at each time.
#[derive(Debug, Default)]
struct Course {
    stretches: Vec<Stretch>,
    pools: Vec<Pool>,
    /// Whether an event has moved keys without their items.
    has_moved_cold: bool,
    herds: Vec<herd::Herd>,
    /// How long each restart of a real server took.
    returns: Vec<Nanos>,
}

impl Course {
    fn of<W: World>(run: &Run<'_, W>) -> Self {
        Self {
            stretches: run.world.core().recorder.stretches(),
            pools: run.pools.clone(),
            has_moved_cold: run.has_moved_cold,
            herds: run.herds.clone(),
            returns: match W::IS_REAL {
                true => run.world.core().returns().collect(),
                false => Vec::new(),
            },
        }
    }
}

/// A simulation's results, or the reason why it failed.
type Simulation = Result<(RunResult, Curves, Course), String>;

/// Simulates the scenario. `returns` holds the duration of each node restart in order, and any further restarts
/// take the usual time.
fn simulated(scenario: &Scenario, prepared: &Prepared, returns: Vec<Nanos>) -> Simulation {
    simulated_with_first(usize::MAX, scenario, prepared, returns)
}

/// The same with only the first `changes` of the events that act on the servers or their items.
fn simulated_with_first(
    changes: usize,
    scenario: &Scenario,
    prepared: &Prepared,
    returns: Vec<Nanos>,
) -> Simulation {
    if scenario.cluster.mode == Mode::Attach {
        return Err(format!(
            "the other items of these servers are unknown. `{} forecast` watches a running fleet",
            crate::program::name()
        ));
    }
    let behaviour = Behaviour::of(scenario)?;
    let world = Simulated::new(scenario, prepared, &behaviour, returns).map_err(|error| error.to_string())?;
    let mut run = Run::new(scenario, prepared, &behaviour, world);
    run.changes_left = changes;
    prepared.meter.iter().for_each(|meter| meter.begin());
    run.drive().now_or_never().expect("a simulation waits for nobody");
    prepared.meter.iter().for_each(|meter| meter.clear());
    if let Some(error) = run.failure() {
        return Err(error);
    }
    let mut outcome = run.outcome();
    run.add_warmth(&mut outcome);
    Ok((outcome, run.world.curves(), Course::of(&run)))
}

/// Says what may change the hits of a real run and is not simulated.
fn left_out(scenario: &Scenario, behaviour: &Behaviour) -> Vec<Remark> {
    if scenario.cluster.mode == Mode::Attach {
        return Vec::new();
    }
    let options = Vec::from_iter(behaviour.left_out.iter().map(|option| format!("`{option}`"))).join(", ");
    let options = (!options.is_empty())
        .then(|| format!("The simulation leaves out {options}. Real servers can have other hits."));
    let delays = scenario.events.iter().filter_map(|event| match event.action {
        Action::Network { delay, .. } => Some(delay.is_some()),
        _ => None,
    });
    let network = delays.max().map(|has_delay| match has_delay {
        true => Caveat::NoDelay
            .with(" of the network, and the timeouts that it causes. Its figures can be far too good."),
        false => Caveat::NoTimeouts.with(" of a cut network. Its figures can be far too good."),
    });
    let one_reader = (scenario.cluster.copies > 1 && !scenario.cluster.has_members()).then(|| {
        "The routers run apart here. With `hearth serve`, each machine reads its own replica, so full servers hit less: \
         set `cluster.members = true` for that."
            .to_owned()
    });
    let names = Vec::from_iter(scenario.workloads.iter().map(|workload| workload.name.as_str())).join(", ");
    let workloads = (!names.is_empty()).then(|| {
        Caveat::NoWorkloads.with(&format!(
            " ({names}), and the memory that they take. Real servers can hit far less."
        ))
    });
    options
        .into_iter()
        .chain(one_reader)
        .map(Remark::from)
        .chain(network)
        .chain(workloads)
        .collect()
}

/// An outcome with only the run's metadata: scenario, cluster, workload and machine.
fn facts(scenario: &Scenario, prepared: &Prepared) -> RunResult {
    let model = service::system::cpu_model().unwrap_or_default();
    let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let command: Vec<String> = std::env::args().collect();
    let outcome = Outcome {
        schema: SCHEMA_VERSION,
        scenario: scenario.name.clone(),
        description: scenario.description.clone(),
        seed: scenario.seed,
        cluster: Cluster::describe(&scenario.cluster),
        workload: prepared.describe.clone(),
        search_end: scenario.search.map(|search| search.to),
        environment: format!(
            "hearth {}, {cpus} × {model}; {}",
            service::version(),
            command.join(" ")
        ),
        ..Outcome::default()
    };
    let facts = Facts {
        cluster: Cluster::facts(&scenario.cluster),
        is_replay: scenario.replays(),
        ..Facts::default()
    };
    RunResult { outcome, facts }
}
