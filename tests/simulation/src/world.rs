//! The machines of one simulation run, and everything that the run has observed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cache_node::simulated::Saved;
use coordination::store::Store;
use host::disk::Disk;
use host::simulation::{Dice, Machine, elapsed};
use tokio::sync::oneshot;

use super::cache_server::{self, CacheServer};
use super::capacity::Capacity;
use super::coordinator::Calls;
use super::history::History;
use super::impossible::Situations;
use super::member_host::MemberStart;
use super::plan::{Cluster, Coordinator, Process};
use super::router::{self, File, RouterProcess, Running, Start};
use super::stages::StageLog;
use ::router::args::Options;

/// What a simulation run can find broken. The promises come before the bounds, so the first finding is the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Broken {
    Panic,
    OldValue,
    /// One server could not have given this reply.
    WrongReply,
    LateStore,
    ForeignValue,
    NoAnswer,
    NoStart,
    /// After the last fault, the routers do not follow one coordinator.
    TwoCoordinators,
    LockGivenTwice,
    LostHit,
    LostItem,
    LostSet,
    UndoneDrain,
    WrongServers,
    StrangerHarmed,
    /// A server was emptied or needed an operator, although its items were current.
    NeedlessDistrust,

    NoService,
    /// Under overload, the work of the servers has not reached the clients.
    WastedWork,
    SlowWrites,
    NoRecovery,
    NoRest,
}

impl Broken {
    /// Whether this is only a missed bound: too many errors or misses, or a recovery that is too slow.
    pub(super) const fn is_bound(self) -> bool {
        matches!(
            self,
            Self::NoService | Self::WastedWork | Self::SlowWrites | Self::NoRecovery | Self::NoRest
        )
    }
}

pub(super) struct Router {
    pub machine: Machine,
    pub file: RefCell<File>,
    pub process: RefCell<RouterProcess>,
    /// Until when the router could not answer, because it was paused or had no power.
    pub frozen_until: Cell<Duration>,
    /// When its process last ended in any way, and when it last did so without keeping all that it knew.
    pub stopped_at: Cell<Option<Duration>>,
    pub killed_at: Cell<Option<Duration>>,
}

pub(super) struct Server {
    pub machine: Cell<Machine>,
    pub process: RefCell<CacheServer>,
    pub capacity: Rc<Capacity>,
    /// The snapshots of items that this server saved at its orderly stops, oldest first.
    pub saved: RefCell<Vec<Saved>>,
}

pub(super) struct World {
    pub cluster: Cluster,
    pub routers: Vec<Router>,
    pub servers: Vec<Server>,
    coordinator: Machine,
    /// The process that kept the records when the simulation last looked.
    keeper: Cell<Option<Process>>,
    calls: Calls,
    pub history: RefCell<History>,
    pub situations: RefCell<Situations>,
    /// A description of the first violation of each guarantee.
    pub broken: RefCell<BTreeMap<Broken, String>>,
    /// Set once all events and the recovery have ended, which stops the simulated clients.
    pub is_over: Cell<bool>,
    /// The machines that still run after the name of their server has moved away.
    pub left_machines: RefCell<Vec<(usize, Machine)>>,
    /// Whether a router without a coordinator has lost the directory that its stale flags belong to.
    pub has_lost_flags: Cell<bool>,
    /// Whether the name of a server has led to the machine of another one.
    pub has_swapped_names: Cell<bool>,
    pub needed_confirmation: Cell<bool>,
    /// Gives the routers that start other options than the cluster implies.
    pub edit_options: Cell<fn(&mut Options)>,
    pub stages: Rc<StageLog>,
}

impl World {
    pub(super) fn new(cluster: Cluster, dice: &mut Dice) -> Rc<Self> {
        let mut machine = |name: String| {
            let machine = Machine::new(&name);
            machine.set_clock_ahead(dice.millis_up_to(cluster.clocks_differ_ms));
            machine
        };
        let count = cluster.servers + if cluster.has_second_pool { 2 } else { 0 };
        let servers = (0..count).map(|number| Server {
            machine: Cell::new(machine(format!("s{number}"))),
            process: RefCell::default(),
            capacity: Rc::default(),
            saved: RefCell::default(),
        });
        let servers: Vec<Server> = servers.collect();
        let file = File {
            servers: list(&cluster, &servers, 0..cluster.servers),
            second: list(&cluster, &servers, cluster.servers..count),
            pool: cluster.pool,
            edits: 0,
        };
        let routers = (0..cluster.routers).map(|number| Router {
            machine: machine(format!("r{number}")),
            file: RefCell::new(file.clone()),
            process: RefCell::default(),
            frozen_until: Cell::default(),
            stopped_at: Cell::default(),
            killed_at: Cell::default(),
        });
        let world = Rc::new(Self {
            cluster,
            routers: routers.collect(),
            servers,
            coordinator: machine("coordinator".to_owned()),
            keeper: Cell::new(cluster.keeper()),
            calls: Calls::default(),
            history: RefCell::default(),
            situations: RefCell::default(),
            broken: RefCell::default(),
            is_over: Cell::new(false),
            left_machines: RefCell::default(),
            has_lost_flags: Cell::new(false),
            has_swapped_names: Cell::new(false),
            needed_confirmation: Cell::new(false),
            edit_options: Cell::new(|_| {}),
            stages: Rc::new(StageLog {
                is_on: cluster.stages,
                seem_full: cluster.seem_full.into(),
                ..StageLog::default()
            }),
        });
        world.set_names();
        world
    }

    /// Makes each server's name lead to its present machine, at all routers.
    pub(super) fn set_names(&self) {
        for (router, ttl) in self
            .routers
            .iter()
            .filter_map(|router| Some((router, self.cluster.names_ttl?)))
        {
            for (number, server) in self.servers.iter().enumerate() {
                router
                    .machine
                    .set_name(&host_name(number), server.machine.get(), ttl);
            }
        }
    }

    pub(super) fn processes(&self) -> Vec<Process> {
        let coordinator = (self.cluster.coordinator == Coordinator::Separate).then_some(Process::Coordinator);
        let servers = (0..self.servers.len()).map(Process::Server);
        servers
            .chain(coordinator)
            .chain((0..self.cluster.routers).map(Process::Router))
            .collect()
    }

    pub(super) fn machine(&self, process: Process) -> Machine {
        match process {
            Process::Router(number) => self.routers[number].machine,
            Process::Server(number) => self.servers[number].machine.get(),
            Process::Coordinator => self.coordinator,
        }
    }

    /// Starts a process. A server gets the items of `saved`.
    pub(super) fn start(&self, process: Process, saved: Option<Saved>) {
        let machine = self.machine(process);
        let calls = self.calls.clone();
        match process {
            Process::Router(number) => self.start_router(number, None),
            Process::Server(number) => {
                let server = CacheServer::new(&self.stages).start(
                    machine,
                    (
                        self.cluster.server_kind,
                        Rc::clone(&self.servers[number].capacity),
                    ),
                    saved,
                );
                self.servers[number].process.replace(server);
            }
            Process::Coordinator => machine.start(async move {
                let disk = Disk::start().unwrap();
                let _ = disk.files().create_folder(Path::new(router::STATE));
                router::keep_records(&calls, &disk);
            }),
        }
    }

    pub(super) fn start_router(&self, number: usize, member: Option<MemberStart>) {
        let router = &self.routers[number];
        let start = Start {
            cluster: self.cluster,
            file: router.file.borrow().clone(),
            calls: self.calls.clone(),
            keeper: self.cluster.keeper().map(|keeper| self.machine(keeper)),
            edit_options: self.edit_options.get(),
            member,
        };
        router
            .process
            .replace(RouterProcess::start(router.machine, start));
    }

    /// A client of the separate coordinator, for use in a router's process.
    pub(super) fn store(&self) -> Arc<dyn Store> {
        self.calls.client(self.coordinator)
    }

    /// The process that keeps the records now. Of several, it is the one with the highest term.
    pub(super) fn keeper(&self) -> Option<Process> {
        let coordinators = (0..self.cluster.routers).filter_map(|router| {
            let role = self.running(router)?.shared.role.clone()?;
            let coordinator = role.coordinator()?;
            if role.coordinating_router().is_some() {
                return None;
            }
            let term = coordinator.term;
            Some((term, Process::Router(router)))
        });
        self.keeper
            .update(|last| coordinators.max().map(|(_, router)| router).or(last));
        self.keeper.get()
    }

    /// The router, if it has started and has not been told to stop.
    pub(super) fn running(&self, router: usize) -> Option<Rc<Running>> {
        let router = &self.routers[router];
        let running = router.process.borrow().0.borrow().clone()?.ok();
        if router.machine.is_alive() { running } else { None }
    }

    /// Whether the router has set a slow replica aside.
    pub(super) fn sets_aside(&self, router: usize) -> bool {
        let pending = self.running(router).unwrap().shared.pending();
        pending.iter().any(|server| server.replica.is_set_aside())
    }

    /// Runs `work` in the process of a router, as a request to its admin port does.
    pub(super) async fn ask<T: 'static>(
        &self,
        router: usize,
        work: impl AsyncFnOnce(Rc<Running>) -> T + 'static,
    ) -> Option<T> {
        let running = self.running(router)?;
        let (answer, answered) = oneshot::channel();
        let task = async move { drop(answer.send(work(running).await)) };
        self.routers[router].machine.spawn(host::ordered(task));
        answered.await.ok()
    }

    /// Returns the configuration entries of all servers except `without`.
    pub(super) fn list(&self, without: Option<usize>) -> Vec<String> {
        let numbers = (0..self.cluster.servers).filter(|number| Some(*number) != without);
        list(&self.cluster, &self.servers, numbers)
    }

    pub(super) fn fail(&self, promise: Broken, how: impl AsRef<str>) {
        let how = || format!("at {:.3?}, {}", elapsed(), how.as_ref());
        self.broken.borrow_mut().entry(promise).or_insert_with(how);
    }
}

pub(super) fn host_name(server: usize) -> String {
    format!("s{server}.cache.test")
}

fn list(cluster: &Cluster, servers: &[Server], numbers: impl Iterator<Item = usize>) -> Vec<String> {
    let named = |number: usize| {
        let host = match cluster.names_ttl {
            Some(_) => host_name(number),
            None => servers[number].machine.get().address().to_string(),
        };
        format!("s{number}={host}:{}", cache_server::PORT)
    };
    numbers.map(named).collect()
}
