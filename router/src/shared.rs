//! The state that the router's threads share. What only the workers need is in `worker::common`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use admin_api::checks::Unready;
use arc_swap::ArcSwap;
use coordination::records::{Causes, Delay};
use coordination::status::Cluster;
use decisions::membership::Reach;
use discovery::Resolver;
use invalidation::{Ledger, PendingStatus};
use login::Users;
use parking_lot::Mutex;
use placement::transition::{Phase, ResizeRecord};
use servers::clock;
use servers::health::eject::Ejected;
use tokio::sync::watch;

use crate::counters::Registry;
use crate::counters::pools::Pools;
use crate::database::{Connect, Database};
use crate::role::Role;
use crate::route::config::live_state::LiveState;
use crate::route::pool::transition::MovingCounters;
use crate::route::state::gate::Gate;
use crate::route::tree::Config;
use crate::server_lists::ServerLists;
use crate::settings::{Settings, StateSource};

/// The result of the last configuration load.
#[derive(Debug, Default, Clone)]
pub(crate) struct ConfigStatus {
    /// The configuration's source: a file path, or "command line".
    pub origin: String,
    pub last_attempt_unix: u64,
    pub last_success_unix: u64,
    pub failures: u64,
    /// The files that the configuration was read from, and the MD5 of each.
    pub sources: Vec<(String, String)>,
    /// Why the last attempt to load the configuration file failed, if it did.
    pub last_error: Option<String>,
    /// Why the router cannot use its valid configuration, for example with the cluster's records.
    pub apply_error: Option<String>,
}

/// A client's `flush_all` whose delay is not over.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FlushOrder {
    pub due_unix: u64,
    /// The epoch of the configuration and the count of pending deletes when the servers got it. `None` after a restart.
    pub state: Option<(u64, u64)>,
}

/// Passes such an order from a worker to the control loop.
#[derive(Debug, Default)]
pub(crate) struct DelayedFlush {
    pub order: Mutex<Option<FlushOrder>>,
    pub changed: tokio::sync::Notify,
}

impl DelayedFlush {
    /// As at a server, each `flush_all` takes the place of an earlier one.
    pub(crate) fn replace(&self, order: Option<FlushOrder>) {
        if std::mem::replace(&mut *self.order.lock(), order)
            .or(order)
            .is_some()
        {
            self.changed.notify_one();
        }
    }
}

/// The progress of the current changes of servers, and what they are waiting for.
#[derive(Debug, Clone)]
pub(crate) struct Progress {
    /// The epoch of the configuration that this describes. The next one is in use a moment before its progress shows.
    pub epoch: u64,
    /// The phase of the change of servers. If several pools are changing, it is that of the least advanced one.
    pub phase: Phase,
    /// When the current phase of the change began. `None` until the control loop has run once.
    pub since: Option<Instant>,
    /// The records of the pools whose servers are changing, by pool name.
    pub pools: BTreeMap<String, ResizeRecord>,
    /// The progress of the background copy: the fraction of the old servers' items that has been examined.
    /// It falls within a phase only if reads move the items.
    pub copied: f64,
    pub unlisted: Option<Unlisted>,
    /// The pools whose running or last change ended before all items were copied.
    pub cut_short: BTreeSet<String>,
    /// Whether a requested change is not complete yet.
    pub is_waiting: bool,
    /// Whether a requested server list is not yet used for routing.
    pub is_unapplied: bool,
    pub delays: BTreeSet<Delay>,
    pub causes: Causes,
    /// The names of the servers from which stale values are being deleted while a change of servers or a client
    /// waits.
    pub cleaning: BTreeSet<String>,
    /// The names of the servers that get no reads until they have been emptied.
    pub withheld: BTreeSet<String>,
    /// How many servers in use may hold values of keys that they do not own.
    pub unclean: usize,
    /// The names of the routers that run 0.5.0 or older.
    pub routers_too_old: Vec<String>,
    pub moved_names: Vec<MovedName>,
    /// Why the state file cannot be written.
    pub save_error: Option<String>,
    /// Warnings about the last change.
    pub notes: BTreeSet<String>,
    /// The replicas of each pool that has several, by pool name.
    pub replicas: BTreeMap<String, PoolReplicas>,
    /// The pools for which the file or command line lists other servers than those in force.
    pub unwritten: BTreeMap<String, admin_api::change::Unwritten>,
}

/// The old servers of a change that do not list their keys. Only the leading router knows them.
#[derive(Debug, Clone)]
pub(crate) struct Unlisted {
    pub servers: Vec<String>,
    /// The recent hits on moving keys, and the share of them that the old servers gave.
    pub hits: u64,
    pub old_share: Option<f64>,
}

/// A server whose host name points to a machine that the router does not use without an operator's decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MovedName {
    pub server: String,
    pub address: String,
    pub found: std::net::IpAddr,
    /// Whether an operator has aborted the replacement. Otherwise the machine has unknown items.
    pub is_aborted: bool,
}

/// How many replicas a pool should have of each key, and how many it has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PoolReplicas {
    pub wanted: usize,
    /// The lowest number of replicas that any key has, counting only servers that answer and need no refill.
    pub full: usize,
    /// The names of the servers that are being refilled.
    pub filling: Vec<String>,
    /// The names of the servers that refuse their key lists for a refill, and of those that cannot take copies. Only
    /// the leading router knows them.
    pub unlisted: Vec<String>,
    pub refusing: Vec<String>,
    /// The processes that count as full, by their addresses.
    pub full_runs: BTreeMap<String, coordination::contents::Run>,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            epoch: 0,
            phase: Phase::Steady,
            since: None,
            pools: BTreeMap::new(),
            copied: 0.0,
            unlisted: None,
            cut_short: BTreeSet::new(),
            is_waiting: false,
            is_unapplied: false,
            delays: BTreeSet::new(),
            causes: Causes::new(),
            cleaning: BTreeSet::new(),
            withheld: BTreeSet::new(),
            unclean: 0,
            routers_too_old: Vec::new(),
            moved_names: Vec::new(),
            save_error: None,
            notes: BTreeSet::new(),
            replicas: BTreeMap::new(),
            unwritten: BTreeMap::new(),
        }
    }
}

impl Progress {
    /// How long the phase has lasted.
    pub(crate) fn lasted(&self) -> Duration {
        self.since.map_or(Duration::ZERO, |since| clock::now() - since)
    }
}

#[derive(Default)]
pub(crate) struct ChangeStatus {
    pub progress: watch::Sender<Progress>,
    /// Counters for keys that move between servers.
    pub moving: Arc<MovingCounters>,
    /// The number of completed cleanups, each of which deleted the stale values from one server.
    pub cleaned: AtomicU64,
    /// The most items that the last change of each pool did not copy. Only the router that copied knows them.
    pub items_left: Mutex<BTreeMap<String, u64>>,
    /// The names of the servers that have left most recently.
    pub left: Mutex<VecDeque<String>>,
    /// The servers that have got keys back without forgetting their old values, by name.
    pub uncleaned: Mutex<BTreeMap<String, Uncleaned>>,
}

#[derive(Clone, Copy)]
pub(crate) struct Uncleaned {
    pub unix: u64,
    pub is_proxy: bool,
}

/// The router's state that `control` changes, and that the admin server, metrics and workers read.
pub(crate) struct Shared {
    pub settings: Arc<Settings>,
    /// This router's name and addresses, and its part in a cluster.
    pub control_settings: ::decisions::Settings,
    /// The routing state that is kept across configuration reloads.
    pub live: LiveState,
    pub registry: Arc<Registry>,
    pub pool_sums: Mutex<Pools>,
    /// The users that may log in. `None` if no login is required.
    pub users: Option<Users>,
    /// The configuration in use.
    pub config: ArcSwap<Config>,
    pub status: Mutex<ConfigStatus>,
    /// Whether requests may go to servers.
    pub gate: Arc<Gate>,
    /// The names of the servers that an operator has drained.
    pub drained: Mutex<BTreeSet<String>>,
    /// The pending deletes for replicas.
    pub invalidations: Arc<Ledger>,
    /// Servers ejected from their pools' hash rings, and the total number of ejections.
    pub ejected: ArcSwap<Ejected>,
    pub ejections: AtomicU64,
    /// The cluster that this router belongs to, if any.
    pub cluster: Option<Arc<Cluster>>,
    /// The coordinator's role, if it lies with one of the routers.
    pub role: Option<Arc<Role>>,
    /// Whether enough servers answer a member. Other routers always have enough.
    pub reach: watch::Sender<Reach>,
    /// The name of a running router that has this router's id.
    pub twin: Mutex<Option<String>>,
    /// The status of the change of servers that is in progress.
    pub change: ChangeStatus,
    /// The server lists published to clients and other routers.
    pub server_lists: ServerLists,
    pub delayed_flush: DelayedFlush,
    /// Resolves host names and discovery sources.
    pub names: Resolver,
    /// Deletes the keys of changed database rows. It is set if there are invalidation rules.
    pub database: Option<Arc<Database>>,
}

impl Shared {
    /// Waits for `period` at most. All tasks with that period wake together.
    pub(crate) async fn next_beat(&self, period: Duration) {
        let due = servers::next_beat(self.settings.started, period, clock::now());
        tokio::time::sleep_until(due.into()).await;
    }

    /// How many routers are known to use the servers, with this one.
    pub(crate) fn routers(&self) -> usize {
        let listed = (self.cluster.as_ref()).map_or(0, |cluster| cluster.view.lock().routers.len());
        listed.max(self.server_lists.other_routers() + 1)
    }

    /// Where the cluster's records are kept, for operators.
    pub(crate) fn coordinator_place(&self) -> Option<String> {
        let Some(role) = &self.role else {
            return Some(self.cluster.as_ref()?.place.clone());
        };
        Some(match (role.coordinating_router(), role.coordinator()) {
            (Some(address), _) => format!("the router at {address}"),
            (None, Some(_)) => "this router".to_owned(),
            (None, None) => "no router yet".to_owned(),
        })
    }

    /// Why the router cannot save its state now, although it is meant to.
    pub(crate) fn state_error(&self) -> Option<String> {
        if let StateSource::Unusable(why) = &self.settings.state {
            return Some(why.clone());
        }
        let (_, error) = self.invalidations.disk();
        error.or_else(|| self.change.progress.borrow().save_error.clone())
    }

    /// Announces this router on its servers, and looks for the other routers there.
    pub(crate) async fn compare_lists(&self) {
        let config = self.config.load_full();
        // An outdated view lacks the routers that have restarted since.
        let view = (self.cluster.as_ref()).map(|cluster| match self.lacks_coordinator() {
            true => Arc::default(),
            false => Arc::clone(&cluster.view.lock()),
        });
        let cluster = view
            .as_deref()
            .map(|view| (self.control_settings.id.as_str(), view));
        (self.server_lists.compare(&config, &self.settings.tls, cluster)).await;
    }

    /// Whether the router has a coordinator, and cannot use it.
    pub(crate) fn lacks_coordinator(&self) -> bool {
        self.cluster
            .as_ref()
            .is_some_and(|cluster| cluster.trouble.lock().is_some())
    }

    /// Why the load balancer should not send clients here, or `None` if it should.
    pub(crate) fn unready(&self) -> Option<Unready> {
        if *self.reach.borrow() == Reach::Minority {
            Some(Unready::InMinority)
        } else if !self.gate.is_ready() {
            Some(Unready::ServersUnknown)
        } else if !self.invalidations.is_informed() {
            Some(Unready::DeletesUnknown)
        } else {
            None
        }
    }

    /// The same as text.
    pub(crate) fn why_unready(&self) -> Option<&'static str> {
        self.unready().map(Unready::text)
    }

    /// Deletes the keys of changed rows through the worker that `open` connects to, until the router stops.
    pub(crate) async fn run_database(self: Arc<Self>, open: Connect) {
        let Some(database) = self.database.clone() else {
            return;
        };
        let ledger = Arc::clone(&self.invalidations);
        let tls = self.settings.tls.clone();
        let key_changes = || {
            self.gate
                .is_ready()
                .then(|| self.config.load().key_changes.clone())
        };
        database.run(open, ledger, tls, key_changes).await;
    }

    /// The pending deletes of each server in the current configuration.
    pub(crate) fn pending(&self) -> Vec<PendingStatus> {
        self.invalidations.statuses(self.config.load().servers())
    }

    /// Why server changes are delayed, in this router and in its cluster.
    pub(crate) fn delays(&self) -> BTreeSet<Delay> {
        self.change.progress.borrow().delays.clone()
    }
}
