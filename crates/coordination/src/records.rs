//! What routers write into the store, and what they make of all of it together.
//!
//! ```text
//! /hearth/CLUSTER/ring/POOL       the servers in force, and how far a change of them has come
//! /hearth/CLUSTER/want/POOL       the servers that somebody wants next
//! /hearth/CLUSTER/router/ID       a router that goes by the rings, and which revision it knows
//! /hearth/CLUSTER/alive/SESSION   vanishes with that session
//! /hearth/CLUSTER/pending/ROUTER/SERVER   that router has invalidations pending for that server; outlives sessions
//! /hearth/CLUSTER/reader/ID       a router that reads servers, and which of these it knows; vanishes with its session
//! ```

use std::collections::{BTreeMap, BTreeSet};

use cluster::transition::{AlarmingLoss, FORMAT_OF_SEVERAL, ResizeRecord, Server, addresses};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::store::{Revision, SessionId, Snapshot};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Want {
    pub servers: Vec<Server>,
    /// Whether servers that the cluster has never had are emptied, and many may go at once.
    pub force: bool,
    /// Keys that move are not copied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cold: bool,
    /// These are the servers before the change under way, which is to be taken back. It says nothing once that is over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub back: bool,
    pub from: String,
    /// See [`ResizeRecord::found`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub found: Option<String>,
}

impl Want {
    /// For whatever is used to stay as it is.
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

/// What a router of this release knows, see [`Router::knows`].
pub const KNOWS: u32 = 2;

const fn known_at_first() -> u32 {
    1
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Router {
    pub name: String,
    /// 1: one pool changes at a time. 2: several do.
    #[serde(default = "known_at_first")]
    pub knows: u32,
    pub session: SessionId,
    /// Its requests that begin now go by all that was written up to this revision.
    pub heard: Revision,
    /// And those that began earlier have ended.
    pub confirmed: Revision,
    pub on_partition: OnPartition,
    /// Fingerprints of the servers that it finds in pools where they are discovered.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub finds: BTreeMap<String, String>,
    /// What keeps it from going on with a change that it drives for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<String>,
}

/// Why other servers that somebody wants cannot be used yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Delay {
    pub why: String,
    /// Nothing helps but somebody's word.
    pub needs_force: bool,
}

/// A server has missed something that one router has still to delete there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mark {
    /// The reader that does.
    pub by: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reader {
    /// Its reads that begin now go by all marks up to this revision.
    pub heard: Revision,
}

/// A record, and when it was last written.
#[derive(Debug, Clone, PartialEq)]
pub struct Seen<T> {
    pub revision: Revision,
    pub record: T,
}

/// Everything of one cluster, as it was at one moment.
#[derive(Debug, Clone, Default)]
pub struct View {
    pub revision: Revision,
    /// Only the rings are as they were then; what the routers say is older.
    pub is_partial: bool,
    pub rings: BTreeMap<String, Seen<ResizeRecord>>,
    pub wants: BTreeMap<String, Seen<Want>>,
    pub routers: BTreeMap<String, Seen<Router>>,
    pub alive: BTreeSet<SessionId>,
    /// By `ROUTER/SERVER`.
    pub pending: BTreeMap<String, Seen<Mark>>,
    pub readers: BTreeMap<String, Seen<Reader>>,
}

/// A record that this code does not understand: nothing can be done before somebody has looked at it.
#[derive(Debug, thiserror::Error)]
#[error("{key}: {why}")]
pub struct Unreadable {
    key: String,
    why: String,
}

impl View {
    /// What `found` says, all of whose keys begin with `prefix`.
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
                // Of a later version, or of somebody who looked around.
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

    /// When a ring was last written; 0 if there is none.
    pub fn published(&self) -> Revision {
        self.rings.values().map(|ring| ring.revision).max().unwrap_or(0)
    }

    /// Whether all that routers begin goes by what was written up to `revision`.
    pub fn is_heard(&self, revision: Revision) -> bool {
        self.routers().all(|router| router.heard >= revision)
    }

    /// The routers that do not know all that was written up to `revision`, or have requests that do not.
    pub fn unconfirmed(&self, revision: Revision) -> impl Iterator<Item = &Router> {
        self.routers().filter(move |router| router.confirmed < revision)
    }

    /// The fingerprint of the servers that more than half of the routers find which are alive and look for a pool's servers.
    pub fn found(&self, pool: &str) -> Option<&String> {
        let alive = self.routers().filter(|router| self.is_alive(router));
        let found: Vec<&String> = alive.filter_map(|router| router.finds.get(pool)).collect();
        let is_most = |one: &&&String| found.iter().filter(|other| *other == *one).count() * 2 > found.len();
        found.iter().find(is_most).copied()
    }

    /// What the change that is wanted of a pool takes out of it, if nobody has said that so much may go.
    pub fn needs_force(&self, pool: &str) -> Option<AlarmingLoss> {
        let (ring, want) = (self.rings.get(pool)?, self.wants.get(pool)?);
        let loss = AlarmingLoss::between(&addresses(&ring.record.new), &addresses(&want.record.servers));
        loss.filter(|_| !want.record.force)
    }

    /// What changes of servers wait for, as whoever drives them says.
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

    /// The one router that does what one has to do. Should two believe it of themselves, neither does harm.
    pub fn leader(&self) -> Option<&str> {
        let alive = self
            .routers
            .iter()
            .find(|(_, router)| self.is_alive(&router.record));
        alive.map(|(id, _)| id.as_str())
    }
}

/// What the keys of all clusters' records begin with.
pub const ROOT: &str = "/hearth/";

/// The servers of the other clusters in a store, whose records `found` has, and the names of these. A cluster that has no
/// router any more has no servers either.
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
        // What a newer router wrote there, that cluster's routers can tell.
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
