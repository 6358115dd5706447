//! A router's local inputs to the control logic: its settings, its pools and what it has observed. The shared
//! records are a separate input.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use coordination::records::{
    Addresses, DesiredState, OnPartition, PoolRecord, REPLICATED, Routes, Standing, fingerprint,
};
use coordination::store::{Revision, SessionId};
use placement::Spread;
use placement::transition::{ResizeRecord, Server};

use crate::decision::{Cleaning, Job, Outcome};
use crate::deployment::{Deployment, Mode};

/// The settings of a router, which never change.
#[derive(Debug, Clone)]
pub struct Settings {
    pub mode: Mode,
    /// The unique id of this router process. It begins with the value of the field `router`.
    pub id: String,
    /// The router's id, which stays the same across restarts with one state directory. Any other process whose id
    /// begins with it has ended.
    pub router: String,
    /// The name that operators see.
    pub name: String,
    pub addresses: Addresses,
    /// The common prefix of the cluster's records.
    pub prefix: String,
    /// The epoch (version number) that a new pool record starts with. It exceeds all epochs in any earlier
    /// coordination store.
    pub first_epoch: u64,
    pub on_partition: OnPartition,
    /// `--router-dead-after`: how long changes wait for a router that has lost its coordinator session.
    pub lost_router_after: Duration,
    /// `--migration-timeout`: the longest time that a server list change spends copying items.
    pub copy_timeout: Duration,
    /// `--rollout-time`: how long an edited file may take to reach all routers.
    pub rollout_time: Duration,
}

/// A pool that has a record, as this router's own configuration defines it.
#[derive(Debug, Clone, PartialEq)]
pub struct Pool {
    pub hash: String,
    pub servers: Vec<Server>,
    pub spread: Spread,
    /// The servers come from discovery. In a cluster they take effect once most routers find the same list.
    pub is_discovered: bool,
}

impl Pool {
    /// Builds the first record of a new pool. In a cluster, it marks all servers as possibly stale.
    pub fn first_record(&self, settings: &Settings) -> PoolRecord {
        let hash = self.hash.clone();
        let servers = self.servers.clone();
        let mut ring = ResizeRecord::first(settings.first_epoch, hash, servers, settings.name.clone());
        ring.found = self.found();
        if !Deployment::of(settings.mode).records_list_clean_ups || self.hash == REPLICATED {
            ring.unclean.clear();
            ring.unproven.clear();
        }
        PoolRecord {
            spread: self.spread.clone(),
            configured_copies: self.several_copies(),
            ..ring.into()
        }
    }

    /// The pool's configured number of replicas per key, or `None` if it is 1.
    pub(crate) fn several_copies(&self) -> Option<usize> {
        Some(self.spread.copies).filter(|replicas| *replicas > 1)
    }

    /// A fingerprint of the server list, if it comes from discovery.
    pub fn found(&self) -> Option<String> {
        self.is_discovered.then(|| fingerprint(&self.servers))
    }
}

/// The servers of one pool before and after a change.
#[derive(Debug, Clone, PartialEq)]
pub struct Move {
    pub pool: String,
    pub old: Vec<Server>,
    pub new: Vec<Server>,
}

/// A new configuration that maps keys to servers differently, and that this router proposes to switch to.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Offer {
    /// The pools whose servers change with the new routes, and not through their pool records.
    pub moves: Vec<Move>,
    /// Whether a pool becomes replicated, or ceases to be. Even a single router must then end its requests and
    /// copies first.
    pub changes_copies: bool,
    pub force: bool,
    /// The addresses of servers that asked to leave.
    pub leaving: BTreeSet<String>,
}

/// The other routers that serve clients, according to `--expect-routers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expected {
    /// Their source has not answered yet.
    Unknown,
    /// The names of their machines or pods.
    Hosts(BTreeSet<String>),
}

impl Default for Expected {
    fn default() -> Self {
        Self::Hosts(BTreeSet::new())
    }
}

#[derive(Debug, Clone, Default)]
pub struct Observed {
    /// The coordinator session, and when it ends by this router's clock. That time is earlier than its expiry
    /// in the store.
    pub session: Option<(SessionId, Instant)>,
    /// The system's clock, in Unix milliseconds.
    pub unix_ms: u64,
    /// When the store last did not answer, by the same clock.
    pub unreached_unix_ms: u64,
    pub pools: BTreeMap<String, Pool>,
    /// Applied revision: the revision of the store whose pool records route new requests. 0 until the router has
    /// applied them in this session.
    pub heard: Revision,
    /// All client requests that were routed by records older than this revision have finished.
    pub confirmed: Revision,
    /// The pool records by which the router routes requests, or those that it saved before a restart.
    pub followed: BTreeMap<String, PoolRecord>,
    /// Until this time, the pool records in `followed` are certain to be the newest ones.
    pub knew_until: Option<Instant>,
    /// No change begins before this time, because routers may follow records that the store has lost.
    pub rests_until: Option<Instant>,
    /// Desired state: the server lists, by pool, that were requested at this router and are not yet written to
    /// the coordination store.
    pub wants: BTreeMap<String, DesiredState>,
    /// Cleaning up: whether the router routed requests by outdated pool records, and is still deleting the stale
    /// values that this caused.
    pub is_astray: bool,
    /// Reporting: whether this router may have stored keys on the wrong servers, and the pool records do not yet
    /// mark those servers as possibly stale.
    pub is_suspicious: bool,
    pub routes: Routes,
    pub offer: Option<Offer>,
    /// Pending clean-ups of the stale items that this router tracks itself. They run without the coordinator.
    pub doubts: Vec<Cleaning>,
    /// For each pool, the servers on which this router must delete stale items before the requested server list
    /// can take effect.
    pub doubted: BTreeMap<String, BTreeSet<String>>,
    /// The addresses of servers that this router has used before, so that it knows where their items came from.
    pub met: BTreeSet<String>,
    /// The routers that keep serving although they have lost the coordinator. They announce that in an item on
    /// the cache servers.
    pub out_of_touch: BTreeSet<String>,
    /// The pools for which other routers already use a record. They announce that in an item on the cache
    /// servers.
    pub used_by_others: BTreeSet<String>,
    pub expected: Expected,
    /// The addresses of the servers that discovery lists as shutting down.
    pub leaving: BTreeSet<String>,
    /// The servers that missed writes from this router, by pool and address. The value is true if the router
    /// knows which keys they missed.
    pub gaps: BTreeMap<(String, String), bool>,
    /// The last outcome of each job, and when it ended.
    pub outcomes: BTreeMap<Job, (Outcome, Instant)>,
    /// The IP address that the router uses for each `HOST:PORT`. It publishes this field and the next two in its record.
    pub machines: BTreeMap<String, IpAddr>,
    pub bypassed_keys: Option<String>,
    pub flush_due_unix: Option<u64>,
    /// Whether the router's records are of another line than the store's, so that their epochs say nothing.
    pub is_superseded: bool,
    /// The pools for which a router serves by a record of its own, because it does not reach the store.
    pub known_by_absent: BTreeSet<String>,
    /// Whether a running router has this router's id.
    pub has_twin: bool,
}

impl Observed {
    pub const fn standing(&self) -> Standing {
        match (self.heard, self.is_astray, self.is_suspicious) {
            (0, ..) => Standing::Joining,
            (_, true, _) => Standing::CleaningUp,
            (_, false, true) => Standing::Reporting,
            (_, false, false) => Standing::InSync,
        }
    }

    pub const fn is_joining(&self) -> bool {
        matches!(self.standing(), Standing::Joining)
    }

    /// The revision that the router confirms to the others. None counts while it deletes old values that it has caused,
    /// even if it has lost its session meanwhile.
    pub(crate) const fn confirmed_revision(&self) -> Revision {
        if self.is_astray { 0 } else { self.confirmed }
    }
}
