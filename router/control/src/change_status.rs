//! What the control loop reports about changes of servers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use coordination::records::{Causes, Delay};
use parking_lot::Mutex;
use placement::transition::{Phase, ResizeRecord};
use servers::clock;
use tokio::sync::watch;

use proxy::route::pool::transition::MovingCounters;

/// The progress of the current changes of servers, and what they are waiting for.
#[derive(Debug, Clone)]
pub struct Progress {
    /// The epoch of the configuration that this describes. The next one is in use a moment before its progress shows.
    pub epoch: u64,
    /// The phase of the change of servers. If several pools are changing, it is that of the least advanced one.
    pub phase: Phase,
    /// When the current phase of the change began. `None` until the control loop has run once.
    pub since: Option<Instant>,
    /// The records of the pools whose servers are changing, by pool name.
    pub pools: BTreeMap<String, ResizeRecord>,
    /// The replication factor that each of these pools had before.
    pub old_replicas: BTreeMap<String, usize>,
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
pub struct Unlisted {
    pub servers: Vec<String>,
    /// The recent hits on moving keys, and the share of them that the old servers gave.
    pub hits: u64,
    pub old_share: Option<f64>,
}

/// A server whose host name points to a machine that the router does not use without an operator's decision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedName {
    pub server: String,
    pub address: String,
    pub found: std::net::IpAddr,
    /// Whether an operator has aborted the replacement. Otherwise the machine has unknown items.
    pub is_aborted: bool,
}

/// How many replicas a pool should have of each key, and how many it has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolReplicas {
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
            old_replicas: BTreeMap::new(),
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
    pub fn lasted(&self) -> Duration {
        self.since.map_or(Duration::ZERO, |since| clock::now() - since)
    }
}

#[derive(Default)]
pub struct ChangeStatus {
    pub progress: watch::Sender<Progress>,
    /// Counters for keys that move between servers.
    pub moving: Arc<MovingCounters>,
    /// The number of completed cleanups, each of which deleted the stale values from one server.
    pub cleaned: AtomicU64,
    /// The most items that the last change of each pool did not copy. Only the router that copied knows them.
    pub items_left: Mutex<BTreeMap<String, u64>>,
    /// The names of the servers that have left most recently.
    pub left: Mutex<VecDeque<String>>,
}
