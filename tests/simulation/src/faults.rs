//! Injects the faults of a simulation plan. Records the periods in which they make it impossible for a router
//! to detect an outdated value.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use host::simulation::{Dice, DiskImage, DiskState, Link, Machine, Trap, elapsed};
use tokio::time::sleep;

use super::impossible::Situation;
use super::plan::{Directory, End, ErrorReply, Extra, FaultProfile, Process, Request, ServerKind};
use super::world::{Broken, World};

/// How often the simulation checks whether a process has ended. The next two constants limit the wait after a
/// kill and after an orderly stop.
const TICK: Duration = Duration::from_millis(10);
const KILL_WITHIN: Duration = Duration::from_millis(500);
const STOP_WITHIN: Duration = Duration::from_secs(20);
/// A starting router has made first contact with its servers within this time.
const GREETS_WITHIN: Duration = Duration::from_millis(100);
/// A router finds a coordinator that has returned within this time. Until then, it may use newer records.
const REJOINS_WITHIN: Duration = Duration::from_secs(1);
/// How long a fault that delays a certain request waits for a router to send that request.
const SENT_WITHIN: Duration = Duration::from_secs(3);

/// A router has saved its state within this time after its disk works again.
const CATCHES_UP_WITHIN: Duration = Duration::from_millis(1500);

/// How long a virtual machine is paused while it is reverted.
const REVERTS_WITHIN: Duration = Duration::from_millis(200);

/// The default of `--replica-read-lease`.
const READ_LEASE: Duration = Duration::from_millis(300);

pub(super) struct Faults {
    pub world: Rc<World>,
    /// The servers whose names are moving, or are wrong.
    pub renamed: RefCell<BTreeSet<usize>>,
    /// The processes that are paused or restarting.
    away: RefCell<BTreeSet<Process>>,
    /// The active faults of each network link. Only the newest one takes effect.
    links: RefCell<BTreeMap<(Process, Process), Vec<Link>>>,
    /// A copy of each router's disk from before the first event, for restarts with an outdated state directory.
    older_directories: Vec<DiskImage>,
    /// Replicas of the coordinator's disk, oldest first.
    backups: RefCell<Vec<DiskImage>>,
    /// When the coordinator last ended in order to return with older records, and when it returned.
    restored: Cell<Option<(Duration, Duration)>>,
    /// Until when each router's disk was slow or full.
    bad_disks: RefCell<BTreeMap<usize, Duration>>,
    /// Whether a fault may have kept the routers from recording a server's contents.
    has_record_lagged: Cell<bool>,
    apart_since: Cell<Option<Duration>>,
    /// When a router last restarted, and when a server last stopped in order to restart from an older
    /// snapshot.
    router_started: Cell<Option<Duration>>,
    snapshot_ended: Cell<Option<Duration>>,
    pub has_moved_servers: Cell<bool>,
    /// Whether an operator has asked for other servers or routes.
    pub has_moved_keys: Cell<bool>,
    /// Whether a router has restarted as another one. The others take over for it after `--router-dead-after`.
    pub has_lost_router: Cell<bool>,
    /// Whether an operator has promoted a router without its coordinator, which may have taken later requests.
    pub has_taken_over: Cell<bool>,
}

impl Faults {
    pub(super) fn new(world: &Rc<World>) -> Self {
        Self {
            world: Rc::clone(world),
            renamed: RefCell::default(),
            away: RefCell::default(),
            links: RefCell::default(),
            older_directories: world
                .routers
                .iter()
                .map(|router| router.machine.disk_image())
                .collect(),
            backups: RefCell::default(),
            restored: Cell::default(),
            bad_disks: RefCell::default(),
            has_record_lagged: Cell::default(),
            apart_since: Cell::default(),
            router_started: Cell::default(),
            snapshot_ended: Cell::default(),
            has_moved_servers: Cell::default(),
            has_moved_keys: Cell::default(),
            has_lost_router: Cell::default(),
            has_taken_over: Cell::default(),
        }
    }

    /// Runs `fault`, unless the process is already paused or restarting. With `FaultProfile::Calm`, also skips it
    /// if any other process is.
    pub(super) async fn while_away(&self, process: Process, fault: impl Future<Output = ()>) {
        let is_calm = self.world.cluster.profile == FaultProfile::Calm;
        if is_calm && !self.away.borrow().is_empty() || !self.away.borrow_mut().insert(process) {
            return;
        }
        self.note_lag(process);
        self.take_stock();
        fault.await;
        self.away.borrow_mut().remove(&process);
        self.take_stock();
    }

    /// Notes a fault of `process`, or of a link to it.
    fn note_lag(&self, process: Process) {
        self.has_record_lagged
            .update(|has| has || self.world.keeper() == Some(process));
    }

    /// Whether a process is away, or a link to it has a fault.
    pub(super) fn has_fault(&self, process: Process) -> bool {
        let links = self.links.borrow();
        self.away.borrow().contains(&process)
            || links
                .iter()
                .any(|((from, to), faults)| !faults.is_empty() && [*from, *to].contains(&process))
    }

    /// Whether a router's disk is slow or full, or has been so recently that writes may still wait.
    pub(super) fn has_bad_disk(&self, router: usize) -> bool {
        self.bad_disks
            .borrow()
            .get(&router)
            .is_some_and(|until| elapsed() < *until + CATCHES_UP_WITHIN)
    }

    /// Takes a backup of a separate coordinator.
    pub(super) fn back_up(&self) {
        self.backups
            .borrow_mut()
            .push(self.world.machine(Process::Coordinator).disk_image());
    }

    fn freeze(&self, process: Process, lasts: Duration) {
        if let Process::Router(router) = process {
            self.world.routers[router].frozen_until.set(elapsed() + lasts);
        }
    }

    pub(super) async fn pause(&self, process: Process, lasts: Duration) {
        let pause = async {
            let machine = self.world.machine(process);
            self.freeze(process, lasts);
            machine.pause();
            sleep(lasts).await;
            machine.resume();
        };
        self.while_away(process, pause).await;
    }

    /// Takes a snapshot of a server's virtual machine, and reverts to it when `lasts` has passed.
    pub(super) async fn revert(&self, server: usize, lasts: Duration) {
        let process = self.world.servers[server].process.borrow().clone();
        let Some(snapshot) = process.snapshot() else {
            return;
        };
        sleep(lasts).await;
        let revert = async {
            let machine = self.world.machine(Process::Server(server));
            machine.cut_power();
            sleep(REVERTS_WITHIN).await;
            let capacity = Rc::clone(&self.world.servers[server].capacity);
            process.revert(machine, (self.world.cluster.server_kind, capacity), snapshot);
        };
        self.while_away(Process::Server(server), revert).await;
    }

    pub(super) async fn answer_with_errors(&self, server: usize, reply: ErrorReply, lasts: Duration) {
        let errors = async {
            let process = self.world.servers[server].process.borrow().clone();
            process.answer_with(Some(reply));
            sleep(lasts).await;
            process.answer_with(None);
        };
        self.while_away(Process::Server(server), errors).await;
    }

    pub(super) async fn restart(
        &self,
        process: Process,
        (end, directory): (End, Directory),
        lasts: Duration,
        mut dice: Dice,
    ) {
        let restart = async {
            let world = &self.world;
            let machine = self.world.machine(process);
            let keeper = world.keeper();
            let had_witness = self.has_witness(process);
            let has_saved = self.end(process, end, lasts).await;
            let ended = elapsed();
            let had_bad_disk = matches!(process, Process::Router(router) if self.has_bad_disk(router));
            if matches!((process, directory), (Process::Server(_), Directory::Older)) {
                self.snapshot_ended.set(Some(ended));
                self.note_unseen_snapshot();
            }
            sleep(lasts).await;
            let mut items = None;
            match process {
                Process::Server(server) => {
                    let saved = world.servers[server].saved.borrow();
                    items = match directory {
                        Directory::Same if has_saved => saved.last().cloned(),
                        Directory::Same => None,
                        Directory::Older => saved.get(dice.below(saved.len())).cloned(),
                        Directory::Empty | Directory::Copied => None,
                    };
                }
                Process::Router(router) => {
                    self.router_started.set(Some(elapsed()));
                    self.note_unseen_snapshot();
                    match directory {
                        Directory::Same => {}
                        Directory::Empty => machine.set_disk_image(DiskImage::default()),
                        Directory::Older => machine.set_disk_image(self.older_directories[router].clone()),
                        Directory::Copied => {
                            let original = &world.routers[(router + 1) % world.cluster.routers];
                            machine.set_disk_image(original.machine.disk_image());
                        }
                    }
                    self.has_lost_router.update(|has_lost| {
                        has_lost || matches!(directory, Directory::Empty | Directory::Copied)
                    });
                    let is_lost = directory != Directory::Same || had_bad_disk;
                    world.routers[router].stopped_at.set(Some(ended));
                    if is_lost || end != End::Orderly {
                        world.routers[router].killed_at.set(Some(ended));
                    }
                    world
                        .has_lost_flags
                        .update(|has| has || is_lost && world.cluster.keeper().is_none());
                    self.note_early_router();
                    // The only router was away while the records went back, and has lost the newer ones itself.
                    if let Some((_, returned)) = self.restored.get()
                        && is_lost
                        && world.cluster.routers == 1
                        && returned >= ended
                    {
                        let situations = &mut world.situations.borrow_mut();
                        situations.note(Situation::OlderRecords, returned, elapsed());
                    }
                    let has_witness = had_witness && self.has_witness(process);
                    let is_only_keeper = keeper.is_none_or(|keeper| keeper == process && !has_witness);
                    let has_stand_ins = matches!(world.cluster.extra, Extra::Ejection | Extra::Failover);
                    let may_have_moved = self.has_moved_keys.get() || world.cluster.layout.is_some();
                    if is_lost && (has_stand_ins || is_only_keeper && may_have_moved) {
                        world
                            .situations
                            .borrow_mut()
                            .note(Situation::ItemsForgotten, ended, elapsed());
                    }
                    if is_lost && is_only_keeper {
                        let is_restored = directory == Directory::Older && keeper == Some(process);
                        let until = elapsed()
                            + if is_restored {
                                REJOINS_WITHIN
                            } else {
                                Duration::ZERO
                            };
                        world
                            .situations
                            .borrow_mut()
                            .note(Situation::StateLost, ended, until);
                    }
                }
                Process::Coordinator if directory == Directory::Older => {
                    let backups = self.backups.borrow();
                    machine.set_disk_image(backups[dice.below(backups.len())].clone());
                    self.restored.set(Some((ended, elapsed())));
                    self.note_early_router();
                }
                Process::Coordinator => {}
            }
            world.start(process, items);
        };
        self.while_away(process, restart).await;
    }

    /// Whether another router runs, has the records, and can give them to `process`.
    fn has_witness(&self, process: Process) -> bool {
        let others = (0..self.world.cluster.routers).filter(|other| Process::Router(*other) != process);
        let mut others = others.filter(|other| !self.has_fault(Process::Router(*other)));
        others.any(|other| {
            self.world
                .running(other)
                .is_some_and(|running| running.is_ready())
        })
    }

    /// Excuses outdated reads if a router has started before the newer records were written back.
    fn note_early_router(&self) {
        if let (Some(started), Some((ended, returned))) = (self.router_started.get(), self.restored.get())
            && (ended..returned + REJOINS_WITHIN).contains(&started)
        {
            let situations = &mut self.world.situations.borrow_mut();
            situations.note(Situation::OlderRecords, returned, returned + REJOINS_WITHIN);
        }
    }

    /// Excuses outdated reads if a router restarted around or after a server's rollback to an older snapshot.
    ///
    /// A router with a coordinator may have missed the contents that came between, if they were not recorded.
    fn note_unseen_snapshot(&self) {
        let cluster = &self.world.cluster;
        if let (Some(started), Some(ended)) = (self.router_started.get(), self.snapshot_ended.get())
            && started + GREETS_WITHIN > ended
            && self.has_record_lagged.get()
            && cluster.server_kind == ServerKind::SavingNode
        {
            let situations = &mut self.world.situations.borrow_mut();
            situations.note(Situation::SnapshotUnseen, elapsed(), ended);
        }
    }

    /// Ends a process. Returns whether it has saved its items.
    async fn end(&self, process: Process, end: End, lasts: Duration) -> bool {
        let world = &self.world;
        let machine = self.world.machine(process);
        let mut has_saved = false;
        match (end, process) {
            (End::Orderly, Process::Router(router)) => {
                if let Some(running) = world.running(router) {
                    running.terminate.notify_one();
                    if !has_ended(machine, STOP_WITHIN).await {
                        world.fail(Broken::NoAnswer, format!("router {router} has not stopped"));
                    }
                }
            }
            (End::Orderly, Process::Server(server))
                if world.cluster.server_kind == ServerKind::SavingNode =>
            {
                let server = &world.servers[server];
                let process = server.process.borrow().clone();
                process.finish_stages().await;
                let saved = process.save();
                has_saved = saved.is_some();
                server.saved.borrow_mut().extend(saved);
            }
            (End::KillAfter(steps), _) => {
                machine.kill_after(steps);
                has_ended(machine, KILL_WITHIN).await;
            }
            (End::PowerFailure, _) => {
                self.freeze(process, lasts);
                machine.cut_power();
            }
            (End::Orderly | End::Kill, _) => {}
        }
        machine.kill();
        has_saved
    }

    pub(super) async fn spoil_disk(&self, router: usize, state: DiskState, lasts: Duration) {
        let machine = self.world.routers[router].machine;
        let known = self.bad_disks.borrow().get(&router).copied().unwrap_or_default();
        self.bad_disks
            .borrow_mut()
            .insert(router, known.max(elapsed() + lasts));
        machine.set_disk_state(state);
        sleep(lasts).await;
        machine.set_disk_state(DiskState::Fine);
    }

    pub(super) async fn spoil_links(&self, spoiled: &[(Process, Process, Link)], lasts: Duration) {
        let change = |change: &dyn Fn(&mut Vec<Link>, Link)| {
            for (from, to, link) in spoiled {
                self.note_lag(*to);
                let mut links = self.links.borrow_mut();
                let faults = links.entry((*from, *to)).or_default();
                change(faults, *link);
                let link = faults.last().copied().unwrap_or_default();
                self.world.machine(*from).set_link(self.world.machine(*to), link);
            }
            self.take_stock();
        };
        change(&|faults, link| faults.push(link));
        sleep(lasts).await;
        change(&|faults, link| {
            if let Some(at) = faults.iter().position(|own| *own == link) {
                faults.remove(at);
            }
        });
    }

    /// Like [`Self::spoil_links`]. The machines that names have left may still run, and are out of reach too.
    pub(super) async fn cut_off(
        &self,
        process: Process,
        link: Link,
        spoiled: &[(Process, Process, Link)],
        lasts: Duration,
    ) {
        let own = self.world.machine(process);
        let left = self.world.left_machines.borrow().clone();
        let set = |link| left.iter().for_each(|(_, machine)| own.set_link(*machine, link));
        set(link);
        self.spoil_links(spoiled, lasts).await;
        set(Link::Open);
    }

    /// Waits until a router sends `request` to the server, and holds it back for `lasts`. Returns false if none does.
    pub(super) async fn hold_back(&self, server: usize, request: Request, lasts: Duration) -> bool {
        let pattern = match request {
            Request::Flush => "flush_all",
            Request::Delete => "delete anchor:",
            Request::Set => "set row:",
            Request::Claims => "ms anchor:",
        };
        let server = self.world.machine(Process::Server(server));
        let until = elapsed() + SENT_WITHIN;
        let routers = self.world.routers.iter();
        let traps = Vec::from_iter(routers.map(|router| router.machine.set_trap(server, pattern, lasts)));
        while elapsed() < until {
            sleep(TICK).await;
            if traps.iter().any(Trap::has_sprung) {
                return true;
            }
        }
        false
    }

    /// Restarts all servers empty on machines with new addresses. Does nothing and returns `false` if a
    /// server has another fault.
    pub(super) fn move_servers(&self) -> bool {
        let servers = || {
            self.world
                .servers
                .iter()
                .enumerate()
                .take(self.world.cluster.servers)
        };
        if servers().any(|(number, _)| self.has_fault(Process::Server(number)))
            || !self.renamed.borrow().is_empty()
        {
            return false;
        }
        self.has_moved_servers.set(true);
        for (number, server) in servers() {
            server
                .machine
                .replace(Machine::new(&format!("s{number}'")))
                .kill();
            server.saved.borrow_mut().clear();
            self.world.start(Process::Server(number), None);
        }
        self.world.set_names();
        true
    }

    fn reaches(&self, router: usize, peer: Process) -> bool {
        let router = Process::Router(router);
        let links = self.links.borrow();
        // Without a coordinator, a server counts as down if a poll of it outlasts the read lease.
        let works = |link| match links.get(&link).and_then(|faults| faults.last()) {
            Some(Link::Holds | Link::Refuses | Link::HoldsOver(_)) => false,
            Some(Link::Slow(delay)) => self.world.cluster.keeper().is_some() || *delay * 2 < READ_LEASE,
            _ => true,
        };
        router == peer
            || works((router, peer)) && works((peer, router)) && !self.away.borrow().contains(&peer)
    }

    /// Whether the network holds this router's requests to some server.
    fn is_held_up(&self, router: usize) -> bool {
        self.links.borrow().iter().any(|((from, to), faults)| {
            *from == Process::Router(router)
                && matches!(to, Process::Server(_))
                && faults.last() == Some(&Link::Holds)
        })
    }

    /// Tracks the periods in which two routers can reach neither a common server nor both the coordinator.
    /// Outdated reads are excused then.
    fn take_stock(&self) {
        let cluster = &self.world.cluster;
        let running = Vec::from_iter((0..cluster.routers).filter_map(|router| self.world.running(router)));
        let is_used = |server: &usize| {
            let is_it = |entry: &String| entry.starts_with(&format!("s{server}="));
            *server >= cluster.servers
                || running.is_empty()
                || running.iter().any(|router| router.servers().iter().any(is_it))
        };
        let servers = Vec::from_iter((0..self.world.servers.len()).filter(is_used).map(Process::Server));
        let channels = || servers.iter().copied().chain(self.world.keeper());
        let has_server = |router| servers.iter().any(|server| self.reaches(router, *server));
        let are_apart = |one, other| {
            !channels().any(|channel| self.reaches(one, channel) && self.reaches(other, channel))
        };
        // A router that reaches only the coordinator still sends gets, and the network may deliver them later.
        // Without a coordinator, a router that reaches no server cannot keep its warnings there.
        let counts = |router: &usize| match self.world.keeper() {
            Some(keeper) => has_server(*router) || self.reaches(*router, keeper) && self.is_held_up(*router),
            None => has_server(*router) || cluster.routers > 1,
        };
        let routers = || (0..cluster.routers).filter(counts);
        if routers().any(|one| routers().any(|other| are_apart(one, other))) {
            self.apart_since.set(self.apart_since.get().or(Some(elapsed())));
        } else if let Some(since) = self.apart_since.take() {
            self.world
                .situations
                .borrow_mut()
                .note(Situation::NoCommonChannel, since, elapsed());
        }
    }
}

async fn has_ended(machine: Machine, timeout: Duration) -> bool {
    let until = elapsed() + timeout;
    while machine.is_alive() && elapsed() < until {
        sleep(TICK).await;
    }
    !machine.is_alive()
}
