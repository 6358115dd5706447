//! Defines the interface to a run's cluster, real or simulated, and builds the load client that both use.

use std::cell::Ref;
use std::sync::Arc;
use std::time::Duration;

use cache_node::embedded::Jitter;

use super::build::{pace, window_gets};
use super::{Prepared, Progress, RunError};
use crate::cluster::proxy::Passage;
use crate::cluster::{Behaviour, Memory};
use crate::drive::backing_store::BackingStore;
use crate::drive::io_driver::nanos;
use crate::drive::lookaside::{Lookaside, Map, Setup};
use crate::drive::site::Site;
use crate::fleet::Fleet;
use crate::measure::causes::Observations;
use crate::measure::recorder::Recorder;
use crate::measure::result::RunResult;
use crate::model::jitter::client_jitter;
use crate::scenario::{Mode, Scenario};
use crate::workload::arrival::Nanos;
use crate::workload::keyspace::KeySpace;
use crate::workload::seed::stream;

/// Time between two progress reports, and between two checks of a phase that waits for a steady hit rate.
pub(super) const TICK: Duration = Duration::from_millis(200);

/// The real or simulated cluster that a run executes on.
pub(super) trait World {
    /// True for a real cluster, where requests take wall-clock time. False for a simulated one.
    const IS_REAL: bool;

    /// Returns the nanoseconds since the start of the run.
    fn now(&self) -> Nanos;
    fn core(&self) -> Ref<'_, Lookaside>;
    fn with<R>(&self, change: impl FnOnce(&mut Lookaside, Nanos) -> R) -> R;
    /// Acts on the clients of the named workloads, which a simulation does not have.
    fn with_site(&self, _change: impl FnOnce(&mut Site)) {}
    /// Lets `owners` and the servers use these names for the keys.
    fn use_keys(&mut self, keys: Arc<KeySpace>, fleet: &Fleet);
    /// Waits until the load generator needs the caller to act or `until` is reached, but at most one `TICK`.
    async fn wait(&mut self, until: Nanos);
    /// Lets time pass while a closed loop sends nothing. `wait` would return at once.
    async fn pause(&mut self, until: Nanos);
    /// Computes the node that serves each key.
    async fn owners(&self, fleet: &Fleet) -> Result<Arc<[u16]>, RunError>;
    /// Starts the newest node of the fleet.
    async fn start_node(&mut self, fleet: &Fleet) -> Result<(), RunError>;
    /// Announces that a node which is about to end will start again. A member then shuts down in order, as at a reboot.
    async fn before_restart(&mut self, _number: usize) {}
    async fn end_node(&mut self, number: usize, memory: Memory);
    async fn start_again(&mut self, number: usize, memory: Memory) -> Result<(), RunError>;
    /// Starts an empty node under the name of this one. The routers use it from the next `set_pool` on.
    async fn replace_node(&mut self, number: usize) -> Result<(), RunError>;
    /// Whether a router may still copy items from these nodes, or from one that was replaced.
    async fn still_needs(&self, leaving: &[usize]) -> Result<bool, RunError>;
    async fn stop_replaced(&mut self);
    /// Whether a router is still moving keys.
    async fn is_changing(&self) -> Result<bool, RunError>;
    async fn flush(&mut self, numbers: &[usize]) -> Result<(), RunError>;
    /// Sets the keys' TTL in seconds. `None` expires them immediately.
    async fn touch(&mut self, fleet: &Fleet, keys: &[u32], ttl: Option<u32>) -> Result<(), RunError>;
    fn set_passage(&mut self, number: usize, passage: Passage) -> Result<(), RunError>;
    /// Sets the routers' pool to the fleet's current members.
    async fn set_pool(&mut self, fleet: &Fleet) -> Result<(), RunError>;
    /// Like `set_pool`, but also updates the warm-up pool and the route.
    async fn reload(&mut self, fleet: &Fleet) -> Result<(), RunError>;
    async fn exec(&mut self, fleet: &Fleet, command: &str) -> Result<(), RunError>;
    fn is_interrupted(&self) -> bool;
    fn log(&self, text: &str);
    fn is_watched(&self) -> bool;
    fn report_progress(&self, progress: &Progress, so_far: impl FnOnce() -> RunResult);
    async fn final_sample(&mut self);
    /// What has happened so far on a cluster that the run did not start. `None` for other clusters.
    fn observations(&self) -> Option<Ref<'_, Observations>>;
    /// Adds results specific to the real or simulated cluster.
    fn complete(&self, outcome: &mut RunResult);
}

/// The share by which the servers may shorten a TTL.
pub(super) fn early(behaviour: &Behaviour) -> f64 {
    f64::from(behaviour.server.ttl_jitter.permille) / 1000.0
}

/// Builds the look-aside client that generates a scenario's load.
pub(super) fn lookaside(
    scenario: &Scenario,
    prepared: &Prepared,
    behaviour: &Behaviour,
    fleet: &Fleet,
    router: bool,
) -> Result<Lookaside, RunError> {
    let mut map = Map::new(fleet.owners(&prepared.keys)?);
    map.router = router;
    map.replicas = fleet.replicas();
    fleet.nodes.iter().for_each(|_| map.add_node());
    let workload = &scenario.workload;
    let mut client = Lookaside::new(Setup {
        source: prepared.source(scenario),
        keys: Arc::clone(&prepared.keys),
        map,
        pace: pace(scenario, prepared, 0),
        fill: workload.fill,
        on_error: workload.on_error,
        ttl: workload.ttl.clone(),
        jitter: 0.0,
        early: early(behaviour),
        multiget: usize::try_from(workload.multiget).unwrap_or(1),
        lens_fixed: prepared.lens_fixed,
        backing: BackingStore::new(&scenario.backend, stream(scenario.seed, "backing store", 0)),
        retries: scenario.load.retries,
        patience: nanos(scenario.backend.timeout.0),
        lone_from: prepared.lone_from,
        recorder: Recorder::of_site(window_gets(scenario, prepared), prepared.one_in()),
        random: stream(scenario.seed, "ttl", 0),
    });
    client.set_jitter(client_jitter(scenario).unwrap_or(Jitter::NONE));
    if let Some(sample) = prepared.sample.filter(|sample| sample.one_in > 1.0) {
        client.stand_for(sample.one_in, sample.in_flight(scenario));
    }
    client.expect_pace(prepared.ttl_factor(scenario));
    if scenario.cluster.mode == Mode::Attach {
        client.keep_losses();
    }
    let recording = prepared.recording.as_deref();
    let jitter = match recording.is_some_and(|recording| recording.is_memcached) {
        true => Jitter::NONE,
        false => behaviour.server.ttl_jitter,
    };
    client.follow(
        recording
            .map(|recording| Arc::clone(&recording.script))
            .unwrap_or_default(),
        jitter,
    );
    Ok(client)
}
