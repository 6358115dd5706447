//! Runs one simulation plan: starts the cluster, injects the events under load, waits for recovery, and
//! checks the guarantees.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use admin_api::coordinator::How;
use futures_util::future::join_all;
use host::simulation::{Dice, Link, elapsed, fingerprint};
use tokio::sync::Mutex;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

use super::client::{Client, Write};
use super::commands::Commands;
use super::cures;
use super::editors::Editors;
use super::faults::Faults;
use super::impossible::Situation;
use super::load;
use super::operator::{AT_ONCE, Operator};
use super::plan::{
    Directory, Edit, End, Event, Extra, FaultProfile, Plan, Process, Request, ServerKind, Way, What,
};
use super::stages::StageCounts;
use super::world::{Broken, World};
use proxy::route::tree::explain;

/// A new cluster stores and finds items within this time.
const START_MAX: Duration = Duration::from_secs(15);
/// After the last fault, all routers store and find new items within this time.
const RECOVERY_MAX: Duration = Duration::from_secs(15);
/// After the last fault, all changes and deletes are done within this time, plus `--router-dead-after`.
const REST_MAX: Duration = Duration::from_secs(30);
/// Routers notice a restarted server within this time.
const NOTICE_MAX: Duration = Duration::from_millis(2500);
/// After the recovery, the old values of writes that were refused or abandoned are gone within this time.
const CLEAN_UP_MAX: Duration = Duration::from_secs(3);
const CHECK_PAUSE: Duration = Duration::from_millis(100);
/// How many clients store keys side by side, so that a seed spends little time on that.
const STORERS: usize = 4;

/// The result of one simulation run: the broken guarantees, and some statistics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    pub broken: BTreeMap<Broken, String>,
    pub excused: BTreeSet<Situation>,
    /// The longest time for which a router without a fault of its own missed an item or refused a write.
    pub longest_gap: Duration,
    pub hits: u64,
    pub lasted: Duration,
    pub fingerprint: u64,
    pub stages: StageCounts,
}

struct Story {
    world: Rc<World>,
    faults: Faults,
    operator: Operator,
    /// Held by the server that is next in a rolling restart, and by each stall.
    exclusive: Mutex<()>,
}

pub(super) async fn tell(plan: Plan) -> Verdict {
    let mut dice = Dice(!plan.seed);
    let world = World::new(plan.cluster, &mut dice);
    let mut longest_gap = Duration::ZERO;
    let mut excused = BTreeSet::new();
    let mut unpromised = Vec::new();
    if start(&world).await {
        unpromised = not_promised(&world);
        let config = world
            .running(0)
            .map(|running| running.shared.proxy.config.load_full());
        let tree = if plan.cluster.layout.is_some() {
            config
        } else {
            None
        };
        world.situations.borrow_mut().tree = tree.as_deref().map(explain::routes);
        let faults = Faults::new(&world);
        let operator = Operator::new(&world, &plan);
        let story = Rc::new(Story {
            world: Rc::clone(&world),
            faults,
            operator,
            exclusive: Mutex::default(),
        });
        let routers = plan.cluster.routers;
        let probes: Vec<_> = (0..routers)
            .map(|router| spawn_local(load::probe(Rc::clone(&world), router)))
            .collect();
        for client in 0..routers.max(2) + 1 {
            let busy_routers = routers - usize::from(plan.cluster.idle_router.is_some());
            spawn_local(load::work(
                Rc::clone(&world),
                client % busy_routers,
                Dice(dice.roll()),
            ));
        }
        if plan.cluster.profile == FaultProfile::Calm {
            for router in 0..routers {
                spawn_local(load::keep_sessions(Rc::clone(&world), router, Dice(dice.roll())));
            }
        }
        let commands = (plan.has_commands && !unpromised.contains(&Broken::WrongReply))
            .then(|| Commands::begin(&world, Dice(dice.roll())));
        let editors = plan
            .has_editors
            .then(|| Editors::begin(&world, Dice(dice.roll())));
        story.faults.back_up();
        let mut events = JoinSet::new();
        for event in &plan.events {
            events.spawn_local(Rc::clone(&story).happen(*event));
        }
        events.join_all().await;
        story.recover().await;
        if let Some(editors) = editors {
            editors.end().await;
            eventually(&world, Broken::OldValue, CLEAN_UP_MAX, async || {
                editors.old_value().await
            })
            .await;
        }
        world.is_over.set(true);
        for probe in probes {
            longest_gap = longest_gap.max(probe.await.unwrap());
        }
        read_everything(&world).await;
        if let Some(commands) = commands {
            commands.read_all().await;
            excused.extend(commands.check(&plan, !unpromised.contains(&Broken::LostHit)));
        }
        if plan.has_only_trusted_contents() {
            expect_no_distrust(&world);
        }
    }
    let history = world.history.borrow();
    let mut broken = world.broken.take();
    for old in &history.old_reads {
        match world.situations.borrow().excuse(&world.cluster, old) {
            Some(situation) => drop(excused.insert(situation)),
            None => drop(broken.entry(Broken::OldValue).or_insert_with(|| old.to_string())),
        }
    }
    broken.retain(|promise, _| !unpromised.contains(promise));
    Verdict {
        broken,
        excused,
        longest_gap,
        hits: history.hits,
        lasted: elapsed(),
        fingerprint: fingerprint(),
        stages: world.stages.counts.get(),
    }
}

/// What may break, because the router says that its route tree does not keep a promise.
fn not_promised(world: &World) -> Vec<Broken> {
    let running = match world.running(0) {
        Some(running) if world.cluster.layout.is_some() => running,
        _ => return Vec::new(),
    };
    let config = running.shared.proxy.config.load();
    let mut broken = Vec::new();
    let promises = config.promises();
    // Overlapping writes excuse only their own keys.
    let is_fresh = promises.fresh.iter().all(|reason| reason.needs_overlap);
    if !is_fresh {
        broken.extend([Broken::OldValue, Broken::WrongReply, Broken::NoService]);
    }
    // A get that reads where writes do not go misses too.
    if !promises.warm.is_empty() || !is_fresh {
        broken.extend([
            Broken::LostHit,
            Broken::LostItem,
            Broken::LostSet,
            Broken::LockGivenTwice,
        ]);
    }
    broken
}

/// Repeats `check` until it returns no error message. If it still fails after `timeout`, records `promise`
/// as broken, with the last message.
pub(super) async fn eventually(
    world: &World,
    promise: Broken,
    timeout: Duration,
    check: impl AsyncFn() -> Option<String>,
) -> bool {
    let until = elapsed() + timeout;
    while let Some(complaint) = check().await {
        if elapsed() > until {
            world.fail(promise, complaint);
            return false;
        }
        sleep(CHECK_PAUSE.max((elapsed() + timeout - until) / 8)).await;
    }
    true
}

/// Starts all processes, and stores all keys.
pub(super) async fn start(world: &Rc<World>) -> bool {
    for process in world.processes() {
        // Start the processes in order. A router that started before its coordinator would be an unplanned
        // fault.
        sleep(Duration::from_millis(1)).await;
        world.start(process, None);
    }
    let serves = async || {
        let unrest = (0..world.cluster.routers).find_map(|router| unrest(world, router));
        if unrest.is_some() {
            unrest
        } else {
            stores_and_finds(world).await
        }
    };
    let mut has_started = eventually(world, Broken::NoStart, START_MAX, serves).await;
    let keys = [load::anchors(), load::rows(), load::marked()].concat();
    if has_started && let Some(failure) = store(world, 0, &keys).await {
        world.fail(Broken::NoStart, failure);
        has_started = false;
    }
    if has_started && world.cluster.server_kind == ServerKind::SavingNode {
        // A restart in the first cleaning leaves a server unproven, and only an operator can then bring it back.
        let is_clean = async || {
            let unclean = world.running(0)?.shared.change.progress.borrow().unclean;
            (unclean > 0).then(|| format!("{unclean} servers are not clean"))
        };
        eventually(world, Broken::NoStart, START_MAX, is_clean).await;
        take_snapshots(world);
    }
    tracing::info!("the events begin");
    has_started
}

/// Saves a snapshot of each node's items, for faults that restore it later. Saving needs an orderly stop, so
/// each node is restarted at once.
fn take_snapshots(world: &World) {
    if world.cluster.profile != FaultProfile::Storm {
        return;
    }
    for (number, server) in world.servers.iter().enumerate() {
        let saved = server.process.borrow().save();
        server.saved.borrow_mut().extend(saved.clone());
        world.start(Process::Server(number), saved);
    }
}

/// Stores keys through a router. Returns a description of the first failure, if any.
async fn store(world: &Rc<World>, router: usize, keys: &[String]) -> Option<String> {
    let store = async |keys: &[String]| {
        let mut client = Client::new(world, router);
        for key in keys {
            if client.write(Write::Set, key).await != Some(true) {
                return Some(format!("router {router} does not store {key}"));
            }
        }
        None
    };
    let failures = join_all(keys.chunks(keys.len().div_ceil(STORERS)).map(store)).await;
    failures.into_iter().flatten().next()
}

/// Stores new keys through each router, and reads them through the next router. Returns a description of the
/// first failure, if any.
async fn stores_and_finds(world: &Rc<World>) -> Option<String> {
    let routers = world.cluster.routers;
    for router in 0..routers {
        let keys: Vec<String> = (0..8)
            .map(|key| format!("new:{}:{router}:{key}", elapsed().as_millis()))
            .collect();
        if let Some(failure) = store(world, router, &keys).await {
            return Some(failure);
        }
        let mut reader = Client::new(world, (router + 1) % routers);
        let is_promised = not_promised(world)
            .iter()
            .all(|promise| *promise != Broken::OldValue);
        if reader
            .get("get", &keys)
            .await
            .is_none_or(|found| is_promised && found.len() < keys.len())
        {
            return Some(format!("router {} does not find new keys", reader.router));
        }
    }
    None
}

fn unrest(world: &World, router: usize) -> Option<String> {
    let unrest = match (
        world.running(router),
        &*world.routers[router].process.borrow().0.borrow(),
    ) {
        (Some(running), _) => running.unrest()?,
        (None, Some(Err(error))) => format!("it did not start: {error}"),
        (None, _) => "it does not run".to_owned(),
    };
    Some(format!("router {router}: {unrest}"))
}

/// What the routers say, unless all follow the same coordinator.
pub(super) fn two_coordinators(world: &World) -> Option<String> {
    let roles = (0..world.cluster.routers).filter_map(|router| world.running(router)?.shared.role.clone());
    let followed = Vec::from_iter(roles.map(|role| role.coordinator()));
    let are_the_same = followed.iter().all(|one| one.is_some() && *one == followed[0]);
    (!are_the_same).then(|| format!("the routers follow {followed:?}"))
}

fn expect_no_distrust(world: &World) {
    let routers = (0..world.cluster.routers).filter_map(|router| world.running(router));
    let mut servers = routers.flat_map(|running| running.shared.pending());
    if let Some(server) = servers.find(|server| server.totals.distrusted > 0) {
        world.fail(Broken::NeedlessDistrust, format!("{} was emptied", server.server));
    } else if world.needed_confirmation.get() {
        world.fail(Broken::NeedlessDistrust, "a server needed `hearth confirm`");
    }
}

/// A server in use whose name leads to another machine than the one that a router uses.
fn outdated_machine(world: &World, router: usize) -> Option<String> {
    let config = world.running(router)?.shared.proxy.config.load_full();
    let (_, server) = config.servers().find(|(_, server)| {
        let present = world.machine(Process::Server(server.name[1..].parse().unwrap()));
        world.cluster.names_ttl.is_some() && server.at.iter().all(|at| at.ip() != present.address())
    })?;
    Some(format!("router {router} has {} at {:?}", server.name, server.at))
}

/// Reads all keys through all routers. The write-once keys must still be there, unless the scenario allows
/// items to be lost.
async fn read_everything(world: &Rc<World>) {
    for router in 0..world.cluster.routers {
        let mut client = Client::new(world, router);
        let anchors = load::anchors();
        client.get("get", &load::rows()).await;
        for key in load::marked() {
            client.meta_get(&key).await;
        }
        let finds_all = async || {
            let found = Client::new(world, router).get("get", &anchors).await;
            let found = found.map_or(0, |found| found.len());
            let may_lose = matches!(
                world.cluster.profile,
                FaultProfile::Storm | FaultProfile::ReplicaAway
            );
            (found < anchors.len() && !may_lose)
                .then(|| format!("router {router} finds {found} of {} anchors", anchors.len()))
        };
        // One of the router's threads may not have noticed yet that a server is back.
        eventually(world, Broken::LostItem, NOTICE_MAX, finds_all).await;
    }
}

impl Story {
    async fn happen(self: Rc<Self>, event: Event) {
        let Event {
            at,
            lasts,
            what,
            seed,
        } = event;
        let Self {
            world,
            faults,
            operator,
            exclusive,
        } = &*self;
        sleep(at).await;
        tracing::info!("begins: {what:?}");
        let moves_keys = matches!(
            what,
            What::List { .. }
                | What::SecondList { .. }
                | What::NewAddresses
                | What::Copies(..)
                | What::Routes(Edit::OtherKindOfPool)
        );
        faults.has_moved_keys.update(|has| has || moves_keys);
        let both_ways = |one, other, link| [(one, other, link), (other, one, link)];
        let connections = |router, peer| {
            world
                .machine(Process::Router(router))
                .connections_to(world.machine(peer))
        };
        match what {
            What::Restart(process, end, directory) => {
                // A pending server list request may be lost if its router crashes or loses its state directory.
                let may_forget = matches!(process, Process::Router(router)
                    if (end, directory) != (End::Orderly, Directory::Same) || faults.has_bad_disk(router));
                // So may one that only the coordinator had, if it returns from a backup.
                let may_forget =
                    may_forget || (process, directory) == (Process::Coordinator, Directory::Older);
                may_forget.then(|| operator.doubt());
                faults.restart(process, (end, directory), lasts, Dice(seed)).await;
                may_forget.then(|| operator.doubt());
            }
            What::Errors(server, reply) => faults.answer_with_errors(server, reply, lasts).await,
            What::Revert(server) => faults.revert(server, lasts).await,
            What::Pause(process) => faults.pause(process, lasts).await,
            What::Disk(router, state) => {
                faults.spoil_disk(router, state, lasts).await;
            }
            What::Links(router, peer, there, back) => {
                let router = Process::Router(router);
                faults
                    .spoil_links(&[(router, peer, there), (peer, router, back)], lasts)
                    .await;
            }
            What::NoServers(router, link) => {
                let servers = (0..world.servers.len()).map(Process::Server);
                let links = servers.flat_map(|server| both_ways(Process::Router(router), server, link));
                let links = Vec::from_iter(links);
                let router = Process::Router(router);
                faults.cut_off(router, link, &links, lasts).await;
            }
            What::Isolate(process, link) => {
                let others = world.processes().into_iter().filter(|other| *other != process);
                let links: Vec<(_, _, Link)> =
                    others.flat_map(|other| both_ways(process, other, link)).collect();
                faults.cut_off(process, link, &links, lasts).await;
            }
            What::Stick(router, peer, direction, mask) => {
                for (number, connection) in connections(router, peer).into_iter().enumerate() {
                    if mask >> (number % 8) & 1 == 1 {
                        connection.stick(direction, lasts);
                    }
                }
                sleep(lasts).await;
            }
            What::Late(server, request) if faults.hold_back(server, request, lasts).await => {
                if request == Request::Set && world.cluster.extra == Extra::NearCache {
                    operator.edit(Edit::Harmless, Duration::ZERO, Dice(seed)).await;
                    load::visit(world);
                }
                sleep(lasts).await;
            }
            What::Drain { router, server } => load::drain(world, router, server, lasts).await,
            What::Cut(router, peer, direction, bytes) => {
                let until = elapsed() + lasts.min(Duration::from_secs(1));
                let mut doomed = Vec::new();
                while elapsed() < until {
                    for connection in connections(router, peer) {
                        if !doomed.contains(&connection) {
                            connection.cut_after(direction, Some(bytes));
                            doomed.push(connection);
                        }
                    }
                    sleep(Duration::from_millis(5)).await;
                }
                doomed
                    .into_iter()
                    .for_each(|connection| connection.cut_after(direction, None));
            }
            What::List { router, without, way } => {
                operator
                    .request(router, world.list(without), way, lasts, Dice(seed))
                    .await
            }
            What::Copies(router, replicas) => operator.replicas(router, replicas).await,
            What::Roll(server, end) => {
                let _exclusive = exclusive.lock().await;
                let rests = async || (0..world.cluster.routers).find_map(|router| unrest(world, router));
                eventually(world, Broken::NoRest, REST_MAX, rests).await;
                let server = Process::Server(server);
                faults
                    .restart(server, (end, Directory::Empty), lasts, Dice(seed))
                    .await;
                sleep(NOTICE_MAX).await;
            }
            What::Spike { times } => super::spike::happen(world, times, None, false, Dice(seed)).await,
            What::StoringSpike {
                times,
                stores,
                meets_change,
            } => super::spike::happen(world, times, Some(stores), meets_change, Dice(seed)).await,
            What::ShareKeys => super::popular::happen(world, lasts, Dice(seed)).await,
            What::Stall(process) => {
                let _exclusive = exclusive.lock().await;
                super::stalls::happen(faults, process, lasts, Dice(seed)).await;
            }
            What::SlowReplies {
                server,
                least_ms,
                most_ms,
            } => super::slow::happen(world, server, (least_ms, most_ms), lasts, Dice(seed)).await,
            What::Abort(router) => operator.abort(router).await,
            What::Promote { router, force } => {
                let how = operator.promote(router, force).await;
                let may_have_split = force && !matches!(how, Some(How::HandOver | How::Unchanged));
                faults.has_taken_over.update(|has| has || may_have_split);
            }
            What::DeletePrefix(router) => super::prefix::delete(world, router).await,
            What::StoreLate(router) => load::keep_storing_late(world, router, lasts, Dice(seed)).await,
            What::Routes(edit) => operator.edit(edit, lasts, Dice(seed)).await,
            What::NewAddresses if faults.move_servers() => {
                operator
                    .request(0, world.list(None), Way::File, lasts, Dice(seed))
                    .await;
            }
            What::Late(..) | What::NewAddresses => {}
            What::MoveName(server, old) => faults.move_name(server, old, lasts, Dice(seed)).await,
            What::WrongName(server) => faults.wrong_name(server, lasts, Dice(seed)).await,
            What::SwapNames(server) => faults.swap_names(server, lasts, Dice(seed)).await,
            What::SwapMachines(server) => faults.swap_machines(server, lasts, Dice(seed)).await,
            What::Stranger(server) => faults.stranger(server, lasts).await,
            What::SecondList { router, servers } => operator.second_list(router, servers).await,
        }
        faults.back_up();
        tracing::info!("ends: {what:?}");
        load::visit(world);
    }

    /// Waits until the cluster serves requests again, has no pending work, and uses the server list that was
    /// requested last.
    async fn recover(&self) {
        let world = &self.world;
        let routers = || 0..world.cluster.routers;
        spawn_local(cures::apply(Rc::clone(world)));
        eventually(world, Broken::TwoCoordinators, RECOVERY_MAX, async || {
            two_coordinators(world)
        })
        .await;
        if self.faults.has_taken_over.get() {
            self.operator.doubt();
        }
        // A coordinator with older records takes servers at new addresses for strangers, which need `force`.
        if self.faults.has_moved_servers.get() && world.situations.borrow().include(Situation::StateLost) {
            self.operator.doubt();
        }
        let timeout = REST_MAX + world.cluster.router_dead_after;
        if self.operator.wanted().is_none() {
            self.operator.restore_files().await;
            self.operator.await_files().await;
            // Wait out the clock skew, because requests at different routers are ordered by those routers'
            // clocks.
            sleep(Duration::from_millis(world.cluster.clocks_differ_ms) + AT_ONCE).await;
            let is_accepted = async || {
                let unrest = routers().find_map(|router| unrest(world, router));
                let is_accepted = self.operator.restore().await;
                (!is_accepted).then(|| unrest.unwrap_or_else(|| "router 0 accepts no list".to_owned()))
            };
            eventually(world, Broken::NoRecovery, timeout, is_accepted).await;
        }
        // If all servers have moved, nothing is served until the earlier changes and the last one are done.
        // A router that is gone can leave a server closed.
        let recovery_max = if self.faults.has_moved_servers.get() || self.faults.has_lost_router.get() {
            timeout
        } else {
            RECOVERY_MAX
        };
        eventually(world, Broken::NoRecovery, recovery_max, async || {
            stores_and_finds(world).await
        })
        .await;
        let rests = async || routers().find_map(|router| unrest(world, router));
        let has_wanted_servers = async || {
            let wanted = self.operator.wanted()?;
            let servers = routers().filter_map(|router| Some((router, world.running(router)?.servers())));
            let mut others = servers.filter(|(_, servers)| *servers != wanted);
            others
                .next()
                .map(|(router, servers)| format!("router {router} uses {servers:?}, not {wanted:?}"))
        };
        let has_present_machines = async || routers().find_map(|router| outdated_machine(world, router));
        let _ = eventually(world, Broken::NoRest, timeout, rests).await
            && eventually(world, Broken::WrongServers, timeout, has_wanted_servers).await
            && eventually(world, Broken::WrongServers, timeout, has_present_machines).await
            && eventually(world, Broken::NoRest, timeout, rests).await;
    }
}
