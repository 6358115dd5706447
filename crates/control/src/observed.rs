//! What a router knows beside the records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cluster::transition::{ResizeRecord, Server};
use coordination::records::{OnPartition, PoolRecord, Routes, Want, fingerprint};
use coordination::store::{Revision, SessionId};

use crate::decision::{Cleaning, Job, Outcome};

/// Whether other routers share the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The router has no coordinator. Routers that it does not know may use the same servers, so it leaves
    /// unknown items alone.
    Alone,
    Cluster,
}

/// The settings of a router, which never change.
#[derive(Debug, Clone)]
pub struct Terms {
    pub mode: Mode,
    /// Unique to this process. It begins with `router`.
    pub id: String,
    /// The same at each start with the same state folder. Any other process with this prefix has ended.
    pub router: String,
    /// The name that operators see.
    pub name: String,
    /// The common prefix of the cluster's records.
    pub prefix: String,
    /// The epoch of a pool's first record. It is above the epochs of any store that existed before.
    pub first_epoch: u64,
    pub on_partition: OnPartition,
    /// `--router-dead-after`
    pub lost_router_after: Duration,
    /// `--migration-timeout`
    pub copy_timeout: Duration,
    /// `--rollout-time`: how long an edited file may take to reach all routers.
    pub rollout_time: Duration,
}

/// A pool that has a record, as this router's own configuration defines it.
#[derive(Debug, Clone, PartialEq)]
pub struct Pool {
    pub hash: String,
    pub servers: Vec<Server>,
    /// The servers come from discovery. In a cluster they take effect once most routers find the same list.
    pub is_discovered: bool,
}

impl Pool {
    /// The record of a pool that has had none. In a cluster, its servers may hold anything.
    pub fn first_record(&self, terms: &Terms) -> PoolRecord {
        let (hash, servers) = (self.hash.clone(), self.servers.clone());
        let mut ring = ResizeRecord::first(terms.first_epoch, hash, servers, terms.name.clone());
        ring.found = self.found();
        if terms.mode == Mode::Alone {
            ring.unclean.clear();
            ring.unproven.clear();
        }
        ring.into()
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

/// A configuration that places keys in another way than the one in use.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Offer {
    /// The pools that get other servers without a change of their record.
    pub moves: Vec<Move>,
    pub force: bool,
    /// The addresses of servers that asked to leave.
    pub leaving: BTreeSet<String>,
}

#[derive(Debug, Clone, Default)]
pub struct Observed {
    /// The session, and when it ends by this router's clock. That is before the store ends it.
    pub session: Option<(SessionId, Instant)>,
    /// The system's clock, in Unix milliseconds.
    pub unix_ms: u64,
    pub pools: BTreeMap<String, Pool>,
    /// New requests follow the records up to this revision. 0 until the router has followed them in this session.
    pub heard: Revision,
    /// All requests from before this revision have ended.
    pub confirmed: Revision,
    /// The records that the router follows, or that it saved before a restart.
    pub followed: BTreeMap<String, PoolRecord>,
    /// Until when `followed` is certain to be the newest list.
    pub knew_until: Option<Instant>,
    /// No change begins before this time, because routers may follow records that the store has lost.
    pub rests_until: Option<Instant>,
    /// The lists that were requested at this router, and are not in the store yet.
    pub wants: BTreeMap<String, Want>,
    /// The router served by outdated records, and still deletes what became old by that.
    pub is_astray: bool,
    /// The router may have left keys on any server, and the records do not say so yet.
    pub is_suspicious: bool,
    pub routes: Routes,
    pub offer: Option<Offer>,
    /// The cleanings that this router's own doubts call for. They need no coordinator.
    pub doubts: Vec<Cleaning>,
    /// By pool, the addresses of servers that this router's own doubts keep from getting the wanted keys.
    pub doubted: BTreeMap<String, BTreeSet<String>>,
    /// The addresses of servers whose history this router knows.
    pub met: BTreeSet<String>,
    /// The routers that serve without the coordinator, as seen on the servers.
    pub out_of_touch: BTreeSet<String>,
    /// The pools for which other routers follow a record, as seen on the servers.
    pub used_by_others: BTreeSet<String>,
    /// The last outcome of each job, and when it ended.
    pub outcomes: BTreeMap<Job, (Outcome, Instant)>,
}
