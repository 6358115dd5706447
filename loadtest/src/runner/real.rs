//! Runs a scenario on real processes and sockets, in wall-clock time.

use std::cell::{Ref, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::ops::Range;
use std::process::Stdio;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::process::Command;
use tokio::task::JoinSet;

use super::observer::{self, EventLog};
use super::watch::{self, SharedWatch, Watch};
use super::world::{TICK, World, early, lookaside};
use super::{Prepared, Progress, RunError, Stage};
use crate::clock;
use crate::cluster::proxy::Passage;
use crate::cluster::{Behaviour, Cluster, Memory, Needs, Pool, changes_pool};
use crate::drive::clients::Clients;
use crate::drive::io_driver::{IoDriver, nanos};
use crate::drive::lookaside::Lookaside;
use crate::drive::site::Site;
use crate::fleet::Fleet;
use crate::measure::causes::Observations;
use crate::measure::result::RunResult;
use crate::scenario::{Action, Mode, Scenario};
use crate::workload::arrival::Nanos;
use crate::workload::keyspace::KeySpace;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the shell command of an `exec` event. After it, the command is killed and the event fails.
const EXEC_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of trailing characters of a command's output that are logged.
const SAID_CHARS: usize = 300;
/// The machine counts as too busy if a timer is this late, or by half of the request timeout.
const STALL_MAX: Duration = Duration::from_millis(500);
/// The time in which a running cluster reports an event or an eviction.
const REPORT_SECONDS: f64 = 3.0;
/// How often the end of a run looks whether the named workloads have their last replies.
const SITE_POLL: Duration = Duration::from_millis(10);

pub(super) struct Real<'a> {
    stage: &'a Stage,
    driver: IoDriver<Clients>,
    cluster: Cluster,
    connections: usize,
    /// The connections to nodes that were replaced, and to members that were drained. They stay open for the replies on their way.
    replaced_lines: Vec<Range<usize>>,
    /// The connections to each member whose machine has clients now.
    machines: BTreeMap<usize, Range<usize>>,
    machines_at_first: usize,
    keys: Arc<KeySpace>,
    watch: SharedWatch,
    /// What happens on a cluster that the run did not start, and the servers that it had at first.
    event_log: Option<Rc<RefCell<EventLog>>>,
    first_pool: Option<Pool>,
    /// The servers as the routers last got them.
    fleet: Fleet,
    tasks: JoinSet<()>,
    epoch: Instant,
    cpu_before: Option<u64>,
    timeout: Duration,
    /// How late a timer may be, and whether one was later.
    stall_max: Duration,
    has_stalled: bool,
}

impl<'a> Real<'a> {
    pub(super) async fn begin(
        scenario: &Scenario,
        prepared: &Prepared,
        behaviour: &Behaviour,
        stage: &'a Stage,
    ) -> Result<Self, RunError> {
        let any = |needs: fn(&Action) -> bool| scenario.events.iter().any(|event| needs(&event.action));
        let needs = Needs {
            relay: any(|action| matches!(action, Action::Network { .. })),
            memory_kept: any(|action| matches!(action, Action::StopNode { warm: true, .. })),
            ttl_jitter: scenario.workload.ttl.as_ref().and_then(|ttl| ttl.jitter),
        };
        let fleet = Fleet::new(&scenario.cluster);
        let cluster = Cluster::start(&scenario.cluster, &fleet, &stage.logs, needs).await?;
        let cluster = cluster.with_access(stage.access.clone());
        let epoch = clock::now();
        let core = lookaside(scenario, prepared, behaviour, &fleet, cluster.is_routed())?;
        let site = Site::new(scenario, prepared.keys.prefix(), early(behaviour));
        let mut clients = Clients::new(core, site);
        clients.follow(&fleet)?;
        let mut world = Self {
            stage,
            driver: IoDriver::new(clients, epoch, scenario.load.timeout.0)?,
            cluster,
            connections: usize::try_from(scenario.load.connections).unwrap_or(1),
            replaced_lines: Vec::new(),
            machines: BTreeMap::new(),
            machines_at_first: fleet.nodes.len(),
            keys: Arc::clone(&prepared.keys),
            watch: Rc::new(RefCell::new(Watch::default())),
            event_log: None,
            first_pool: None,
            fleet: fleet.clone(),
            tasks: JoinSet::new(),
            epoch,
            cpu_before: service::system::cpu_nanos(std::process::id()),
            timeout: scenario.load.timeout.0,
            stall_max: STALL_MAX.min(scenario.load.timeout.0 / 2),
            has_stalled: false,
        };
        world.watch.borrow_mut().follow(&world.cluster);
        world
            .tasks
            .spawn_local(watch::watch(Rc::clone(&world.watch), epoch));
        if scenario.cluster.mode == Mode::Attach {
            world.event_log = Some(observer::start(&world.cluster, epoch, &mut world.tasks));
            world.watch.borrow_mut().count_from_now();
            if any(changes_pool) && world.cluster.is_routed() {
                world.first_pool = Some(world.cluster.pool().await?);
            }
        }
        let routers = world.cluster.router_addresses();
        if scenario.cluster.has_members() {
            world.follow_members(&fleet).await?;
            let first = world.machines[&0].clone();
            world.open(first).await?;
        } else if routers.is_empty() {
            for number in 0..fleet.nodes.len() {
                world.connect(number).await?;
            }
        } else {
            // Split the connections evenly between the routers. Their indices form one contiguous range.
            let share = world.connections.div_ceil(routers.len());
            let targets = routers.iter().map(|address| {
                world
                    .driver
                    .add_endpoint(&world.cluster.endpoint(*address), share)
            });
            let lines = targets
                .reduce(|all, next| all.start..next.end)
                .expect("there are routers");
            world.open(lines).await?;
        }
        Ok(world)
    }

    async fn open(&self, lines: Range<usize>) -> Result<(), RunError> {
        self.driver.connected(lines.clone(), CONNECT_TIMEOUT).await?;
        self.with(|core, _| core.map_mut().lines.push(lines));
        Ok(())
    }

    /// Gives a member's machine its clients.
    async fn add_clients(&mut self, number: usize) -> Result<(), RunError> {
        let Some(address) = self.cluster.client_address(number) else {
            return Ok(());
        };
        // All machines get the same share, however many run.
        let share = self.connections.div_ceil(self.machines_at_first).max(1);
        let lines = self.driver.add_endpoint(&self.cluster.endpoint(address), share);
        self.driver.connected(lines.clone(), CONNECT_TIMEOUT).await?;
        self.machines.insert(number, lines);
        self.spread_clients();
        Ok(())
    }

    /// Sends the clients of a member's machine to the others, as a load balancer does. Their open requests go on.
    fn drain_clients(&mut self, number: usize) {
        if let Some(lines) = self.machines.remove(&number) {
            self.replaced_lines.push(lines);
            self.spread_clients();
        }
    }

    fn spread_clients(&self) {
        let lines = Vec::from_iter(self.machines.values().flat_map(Range::clone));
        self.with(|core, _| core.use_machines(lines));
    }

    /// Gives clients to the machines in the pool that run, and to no others.
    async fn follow_members(&mut self, fleet: &Fleet) -> Result<(), RunError> {
        for (number, node) in fleet.nodes.iter().enumerate() {
            match node.member && node.reachable {
                true if !self.machines.contains_key(&number) => self.add_clients(number).await?,
                true => {}
                false => self.drain_clients(number),
            }
        }
        Ok(())
    }

    /// Opens direct connections to a node, for runs without a router.
    async fn connect(&self, number: usize) -> Result<(), RunError> {
        let share = self.connections.div_ceil(self.cluster.nodes().len()).max(1);
        let endpoint = self.cluster.endpoint(self.cluster.nodes()[number].front());
        self.open(self.driver.add_endpoint(&endpoint, share)).await
    }

    /// Says what the run's own events leave changed on a cluster that it did not start.
    pub(super) async fn left_changed(&self) -> Option<String> {
        let first = self.first_pool.as_ref()?;
        let (admin, _) = self.cluster.admin()?;
        match self.cluster.pool().await {
            Ok(now) => now
                .way_back(first, &admin)
                .map(|steps| format!("The run leaves the cluster changed. {steps}")),
            Err(error) => Some(format!(
                "The run may leave the cluster changed. Its router does not say: {error}."
            )),
        }
    }

    /// Shuts the cluster down, or hands it to the caller for `--keep-cluster`.
    pub(super) async fn end(self, interrupted: bool) {
        match &self.stage.kept {
            Some(place) if !interrupted => *place.borrow_mut() = Some(self.cluster),
            Some(_) | None => self.cluster.shutdown().await,
        }
    }
}

impl World for Real<'_> {
    const IS_REAL: bool = true;

    fn now(&self) -> Nanos {
        self.driver.now()
    }

    fn core(&self) -> Ref<'_, Lookaside> {
        Ref::map(self.driver.core(), |clients| &clients.lookaside)
    }

    fn with<R>(&self, change: impl FnOnce(&mut Lookaside, Nanos) -> R) -> R {
        self.driver
            .with(|clients, now| change(&mut clients.lookaside, now))
    }

    fn with_site(&self, change: impl FnOnce(&mut Site)) {
        self.driver.with(|clients, _| change(&mut clients.site));
    }

    fn use_keys(&mut self, keys: Arc<KeySpace>, _fleet: &Fleet) {
        self.keys = keys;
    }

    async fn wait(&mut self, until: Nanos) {
        let timeout = Duration::from_nanos(until.saturating_sub(self.now())).min(TICK);
        let mut interrupt = self.stage.interrupt.clone();
        let began = clock::now();
        tokio::select! {
            () = self.driver.attention() => {}
            () = tokio::time::sleep(timeout) => {}
            _ = interrupt.wait_for(|interrupted| *interrupted) => {}
        }
        self.has_stalled |= began.elapsed() > timeout + self.stall_max;
    }

    async fn pause(&mut self, until: Nanos) {
        let mut interrupt = self.stage.interrupt.clone();
        let left = until.saturating_sub(self.now());
        if left > 0 {
            tokio::select! {
                () = tokio::time::sleep(Duration::from_nanos(left)) => {}
                _ = interrupt.wait_for(|interrupted| *interrupted) => {}
            }
        }
    }

    async fn owners(&self, fleet: &Fleet) -> Result<Arc<[u16]>, RunError> {
        let fleet = fleet.clone();
        let keys = Arc::clone(&self.keys);
        // Hashing millions of keys is slow and must not block the load thread.
        let owners = tokio::task::spawn_blocking(move || fleet.owners(&keys)).await;
        Ok(owners.map_err(|_panicked| RunError::Helper)??)
    }

    async fn start_node(&mut self, fleet: &Fleet) -> Result<(), RunError> {
        let number = fleet.nodes.len() - 1;
        self.cluster.start_node(&fleet.nodes[number].name).await?;
        if !self.cluster.is_routed() {
            self.connect(number).await?;
        }
        self.watch.borrow_mut().follow(&self.cluster);
        Ok(())
    }

    async fn before_restart(&mut self, number: usize) {
        if self.cluster.client_address(number).is_some() {
            self.end_node(number, Memory::Warm).await;
        }
    }

    async fn end_node(&mut self, number: usize, memory: Memory) {
        self.drain_clients(number);
        match memory {
            Memory::Cold => self.cluster.kill_node(number).await,
            Memory::Warm => self.cluster.stop_node(number).await,
        }
        if self.cluster.client_address(number).is_some() {
            self.stop_replaced().await;
        }
    }

    async fn start_again(&mut self, number: usize, memory: Memory) -> Result<(), RunError> {
        self.cluster.start_again(number, memory).await?;
        self.add_clients(number).await?;
        self.watch.borrow_mut().follow(&self.cluster);
        Ok(())
    }

    async fn replace_node(&mut self, number: usize) -> Result<(), RunError> {
        self.cluster.start_successor(number).await?;
        self.watch.borrow_mut().follow(&self.cluster);
        if !self.cluster.is_routed() {
            let old = self.core().map().lines[number].clone();
            self.replaced_lines.push(old);
            self.connect(number).await?;
            self.with(|core, _| {
                let lines = &mut core.map_mut().lines;
                let new = lines.pop().expect("just opened");
                lines[number] = new;
            });
        }
        Ok(())
    }

    async fn still_needs(&self, leaving: &[usize]) -> Result<bool, RunError> {
        Ok(self.cluster.still_needs(leaving).await?)
    }

    async fn is_changing(&self) -> Result<bool, RunError> {
        Ok(self.cluster.is_changing().await?)
    }

    async fn stop_replaced(&mut self) {
        for lines in self.replaced_lines.drain(..) {
            self.driver.remove_target(lines);
        }
        self.cluster.stop_replaced().await;
    }

    async fn flush(&mut self, numbers: &[usize]) -> Result<(), RunError> {
        Ok(self.cluster.flush(numbers).await?)
    }

    async fn touch(&mut self, fleet: &Fleet, keys: &[u32], ttl: Option<u32>) -> Result<(), RunError> {
        let owners = Arc::clone(&self.core().map().owners);
        let has_copies = fleet.replicas().is_some();
        let mut scratch = Vec::new();
        let nodes = fleet.members().into_iter().map(|number| {
            let theirs = keys
                .iter()
                .filter(|key| has_copies || usize::from(owners[**key as usize]) == number);
            (
                number,
                theirs
                    .map(|key| self.keys.text(*key, &mut scratch).to_vec())
                    .collect(),
            )
        });
        // A negative exptime expires the item immediately.
        let exptime = ttl.map_or(-1, i64::from);
        Ok(self.cluster.touch(nodes.collect(), exptime).await?)
    }

    fn set_passage(&mut self, number: usize, passage: Passage) -> Result<(), RunError> {
        Ok(self.cluster.set_passage(number, passage)?)
    }

    async fn set_pool(&mut self, fleet: &Fleet) -> Result<(), RunError> {
        match self.first_pool {
            Some(_) => self.cluster.edit_pool(&self.fleet, fleet).await?,
            None => self.cluster.set_pool(fleet).await?,
        }
        self.fleet.clone_from(fleet);
        self.driver.with(|clients, _| clients.follow(fleet))?;
        self.follow_members(fleet).await
    }

    async fn reload(&mut self, fleet: &Fleet) -> Result<(), RunError> {
        Ok(self.cluster.reload(fleet).await?)
    }

    async fn exec(&mut self, fleet: &Fleet, command: &str) -> Result<(), RunError> {
        let node = |number: usize| {
            let node = &self.cluster.nodes()[number];
            format!("{}={}", node.name, node.address)
        };
        let nodes: Vec<String> = fleet.members().into_iter().map(node).collect();
        let running = Command::new("sh")
            .args(["-c", command])
            .env("NODES", nodes.join(","))
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let fail = |why: String| RunError::Outside {
            what: command.to_owned(),
            why,
        };
        let output = tokio::time::timeout(EXEC_TIMEOUT, running)
            .await
            .map_err(|_elapsed| fail(format!("still running after {EXEC_TIMEOUT:?}")))??;
        let said = [&output.stdout[..], &output.stderr[..]].concat();
        let said: Vec<char> = String::from_utf8_lossy(&said).trim().chars().collect();
        let tail: String = said[said.len().saturating_sub(SAID_CHARS)..].iter().collect();
        if !output.status.success() {
            return Err(fail(format!("{}: {tail}", output.status)));
        }
        self.log(&format!("`{command}`: {tail}"));
        Ok(())
    }

    fn is_interrupted(&self) -> bool {
        *self.stage.interrupt.borrow()
    }

    fn log(&self, text: &str) {
        self.stage.observer.log(self.epoch.elapsed(), text);
    }

    fn is_watched(&self) -> bool {
        true
    }

    fn report_progress(&self, progress: &Progress, so_far: impl FnOnce() -> RunResult) {
        self.stage.observer.progress(progress);
        if self.stage.observer.wants_outcome() {
            self.stage.observer.outcome(so_far());
        }
    }

    fn observations(&self) -> Option<Ref<'_, Observations>> {
        Some(Ref::map(self.event_log.as_ref()?.borrow(), |event_log| {
            &event_log.observations
        }))
    }

    async fn final_sample(&mut self) {
        let deadline = self.now() + nanos(self.timeout + TICK);
        while self.driver.core().site.is_waiting() && self.now() < deadline && !self.is_interrupted() {
            self.pause(self.now() + nanos(SITE_POLL)).await;
        }
        // The cluster may not have reported the cause of the last misses yet.
        let last_loss = self.core().last_loss().unwrap_or(f64::NEG_INFINITY);
        if let Ok(until) = Duration::try_from_secs_f64(last_loss + REPORT_SECONDS) {
            self.pause(nanos(until)).await;
        }
        self.tasks.shutdown().await;
        watch::sample_all(&self.watch, self.epoch, &mut HashMap::<SocketAddr, _>::new()).await;
    }

    fn complete(&self, outcome: &mut RunResult) {
        self.driver.core().site.report(outcome);
        outcome.nodes = self.watch.borrow().rows().to_vec();
        let now = service::system::cpu_nanos(std::process::id());
        let cpu = now
            .zip(self.cpu_before)
            .map_or(0, |(now, before)| now.saturating_sub(before));
        outcome.generator.cpu_seconds = cpu as f64 / 1e9;
        outcome.generator.was_starved |= self.has_stalled;
    }
}
