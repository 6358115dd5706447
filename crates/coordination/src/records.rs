//! The records that routers write to the store, and the cluster view built from them.
//!
//! ```text
//! /hearth/CLUSTER/ring/POOL       the servers in use, and the progress of a change
//! /hearth/CLUSTER/want/POOL       the servers requested next
//! /hearth/CLUSTER/router/ID       a router that uses the rings, and which revision it knows
//! /hearth/CLUSTER/alive/SESSION   deleted when that session ends
//! /hearth/CLUSTER/pending/ROUTER/SERVER   that router has pending deletes for that server; outlives sessions
//! /hearth/CLUSTER/reader/ID       a router that reads servers, and which marks it knows; deleted with its session
//! ```

use std::collections::{BTreeMap, BTreeSet};

use cluster::transition::{AlarmingLoss, FORMAT_OF_SEVERAL, ResizeRecord, Server, addresses};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::store::{Revision, SessionId, Snapshot};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Want {
    pub servers: Vec<Server>,
    /// Whether to force the change: servers that are new to the cluster are flushed, and many servers may be
    /// removed at once.
    pub force: bool,
    /// Whether keys move to their new servers without their items being copied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cold: bool,
    /// Requests a rollback of the current change to these servers. It has no effect once that change is over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub back: bool,
    pub from: String,
    /// The fingerprint of the discovered servers. See [`ResizeRecord::found`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<String>,
}

impl Want {
    /// A plain request for `servers`, with no flags set.
    pub fn nothing_but(servers: Vec<Server>, from: &str) -> Self {
        Self {
            servers,
            force: false,
            cold: false,
            back: false,
            from: from.to_owned(),
            found: None,
        }
    }
}

/// The feature level of this release, see [`Router::knows`].
pub const KNOWS: u32 = 2;

const fn known_at_first() -> u32 {
    1
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Router {
    pub name: String,
    /// The router's feature level. 1: one pool changes at a time. 2: several pools can.
    #[serde(default = "known_at_first")]
    pub knows: u32,
    pub session: SessionId,
    /// The router's new requests use all records up to this revision.
    pub heard: Revision,
    /// All of the router's requests from before this revision have finished.
    pub confirmed: Revision,
    pub on_partition: OnPartition,
    /// For each pool that uses discovery, a fingerprint of the servers that this router has discovered.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub finds: BTreeMap<String, String>,
    /// Why the router, as leader, cannot continue a server change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<String>,
}

/// Why a requested server list cannot be used yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Delay {
    pub why: String,
    /// The change continues only if an operator forces it.
    pub needs_force: bool,
}

/// A notice that a router has pending deletes for a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The reader ID of the process that will replay the deletes.
    pub by: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reader {
    /// The router's new reads respect all marks up to this revision.
    pub heard: Revision,
}

/// A record of the coordination store, with the revision at which it was last written.
#[derive(Debug, Clone, PartialEq)]
pub struct Seen<T> {
    pub revision: Revision,
    pub record: T,
}

/// A snapshot of all records of one cluster.
#[derive(Debug, Clone, Default)]
pub struct View {
    pub revision: Revision,
    /// Only the rings are current at `revision`. The other records are older.
    pub is_partial: bool,
    pub rings: BTreeMap<String, Seen<ResizeRecord>>,
    pub wants: BTreeMap<String, Seen<Want>>,
    pub routers: BTreeMap<String, Seen<Router>>,
    pub alive: BTreeSet<SessionId>,
    /// The notices of pending deletes, keyed by `ROUTER/SERVER`.
    pub pending: BTreeMap<String, Seen<Mark>>,
    pub readers: BTreeMap<String, Seen<Reader>>,
}

/// A record that this release cannot parse. Coordination stops until an operator fixes it.
#[derive(Debug, thiserror::Error)]
#[error("{key}: {why}")]
pub struct Unreadable {
    key: String,
    why: String,
}

impl View {
    /// Parses the records in `found`, whose keys all begin with `prefix`.
    pub fn read(prefix: &str, found: &Snapshot) -> Result<Self, Unreadable> {
        let mut view = Self {
            revision: found.revision,
            ..Self::default()
        };
        for record in &found.records {
            let unreadable = |why: String| Unreadable {
                key: record.key.clone(),
                why,
            };
            let (kind, name) = record.key[prefix.len()..].split_once('/').unwrap_or_default();
            match kind {
                "ring" => put(&mut view.rings, name, record).map_err(unreadable)?,
                "want" => put(&mut view.wants, name, record).map_err(unreadable)?,
                "router" => put(&mut view.routers, name, record).map_err(unreadable)?,
                "alive" => view.alive.extend(name.parse().map(SessionId)),
                "pending" => put(&mut view.pending, name, record).map_err(unreadable)?,
                "reader" => put(&mut view.readers, name, record).map_err(unreadable)?,
                // Ignore unknown records, which come from a later version or were written by hand.
                _ => {}
            }
        }
        match view
            .rings
            .iter()
            .find(|(_, ring)| ring.record.format > FORMAT_OF_SEVERAL)
        {
            Some((pool, ring)) => Err(Unreadable {
                key: format!("ring/{pool}"),
                why: format!(
                    "format {} is not known: a newer router wrote it",
                    ring.record.format
                ),
            }),
            None => Ok(view),
        }
    }

    pub fn is_alive(&self, router: &Router) -> bool {
        self.alive.contains(&router.session)
    }

    pub fn routers(&self) -> impl Iterator<Item = &Router> {
        self.routers.values().map(|seen| &seen.record)
    }

    /// Returns the latest store revision at which any pool's ring was written, or 0 if there is no ring.
    pub fn published(&self) -> Revision {
        self.rings.values().map(|ring| ring.revision).max().unwrap_or(0)
    }

    /// Whether all routers' new requests use the records up to `revision`.
    pub fn is_heard(&self, revision: Revision) -> bool {
        self.routers().all(|router| router.heard >= revision)
    }

    /// The routers that have not seen `revision`, or still have requests in flight from before it.
    pub fn unconfirmed(&self, revision: Revision) -> impl Iterator<Item = &Router> {
        self.routers().filter(move |router| router.confirmed < revision)
    }

    /// The fingerprint of the server list that a majority has discovered, among the live routers that run
    /// discovery for the pool.
    pub fn found(&self, pool: &str) -> Option<&String> {
        let alive = self.routers().filter(|router| self.is_alive(router));
        let found: Vec<&String> = alive.filter_map(|router| router.finds.get(pool)).collect();
        let is_most = |one: &&&String| found.iter().filter(|other| *other == *one).count() * 2 > found.len();
        found.iter().find(is_most).copied()
    }

    /// The loss of servers that makes a pool's requested change need `force`. `None` if it is harmless or
    /// already forced.
    pub fn needs_force(&self, pool: &str) -> Option<AlarmingLoss> {
        let (ring, want) = (self.rings.get(pool)?, self.wants.get(pool)?);
        let loss = AlarmingLoss::between(&addresses(&ring.record.new), &addresses(&want.record.servers));
        loss.filter(|_| !want.record.force)
    }

    /// Why server changes are delayed: they need `force`, or the leader reports a reason.
    pub fn delays(&self) -> BTreeSet<Delay> {
        let losses = self.wants.keys().filter_map(|pool| {
            let why = format!("pool {pool}: {}", self.needs_force(pool)?);
            let needs_force = true;
            Some(Delay { why, needs_force })
        });
        let told = self.routers().flat_map(|router| &router.waits).map(|why| Delay {
            why: why.clone(),
            needs_force: false,
        });
        losses.chain(told).collect()
    }

    /// The leader, which is the first live router. It is harmless if two routers both think that they lead.
    pub fn leader(&self) -> Option<&str> {
        let alive = self
            .routers
            .iter()
            .find(|(_, router)| self.is_alive(&router.record));
        alive.map(|(id, _)| id.as_str())
    }
}

/// The common key prefix of all clusters' records in the coordination store.
pub const ROOT: &str = "/hearth/";

/// Maps the server addresses of the other clusters in the store to their cluster names. Skips clusters
/// without a live router.
pub fn servers_of_others(prefix: &str, found: &Snapshot) -> BTreeMap<String, String> {
    let mut clusters: BTreeMap<&str, Snapshot> = BTreeMap::new();
    for record in &found.records {
        let name = record.key.strip_prefix(ROOT).and_then(|key| key.split_once('/'));
        if let Some((name, _)) = name.filter(|_| !record.key.starts_with(prefix)) {
            clusters.entry(name).or_default().records.push(record.clone());
        }
    }
    let mut servers = BTreeMap::new();
    for (name, found) in clusters {
        // Skip clusters with unreadable records. Their own routers report that.
        let Ok(view) = View::read(&format!("{ROOT}{name}/"), &found) else {
            continue;
        };
        if view.routers().any(|router| view.is_alive(router)) {
            let listed = view.rings.values().flat_map(|ring| &ring.record.new);
            servers.extend(listed.map(|server| (server.address.clone(), name.to_owned())));
        }
    }
    servers
}

fn put<T: DeserializeOwned>(
    into: &mut BTreeMap<String, Seen<T>>,
    name: &str,
    record: &super::store::Record,
) -> Result<(), String> {
    let seen = Seen {
        revision: record.revision,
        record: serde_json::from_str(&record.value).map_err(|error| error.to_string())?,
    };
    into.insert(name.to_owned(), seen);
    Ok(())
}

/// What a router does while it cannot reach the coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum OnPartition {
    /// Keep serving with the last known servers. Clients may read old values after a change of servers.
    Serve,
    /// Answer gets with misses and refuse writes. Clients never read old values.
    Miss,
}
