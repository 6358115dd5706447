//! The records that routers write to the store, and the cluster view built from them.
//!
//! ```text
//! /hearth/CLUSTER/ring/POOL       the servers in use, and the progress of a change
//! /hearth/CLUSTER/want/POOL       the servers requested next
//! /hearth/CLUSTER/servers/all     the entry of each server: its settings, its machine and its contents
//! /hearth/CLUSTER/routes/SHAPE    the routers with these routes switch to others together
//! /hearth/CLUSTER/router/ID       a router that uses the rings, and which revision it knows
//! /hearth/CLUSTER/alive/SESSION   deleted when that session ends
//! /hearth/CLUSTER/coordinator/line   the term in which this history of records began, if a router keeps them
//! ```
//!
//! The crate `invalidation` keeps its own records under the same prefix.

mod router_state;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Deref;

use placement::Spread;
use placement::transition::{FORMAT_OF_SEVERAL, ResizeRecord, Server};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::contents::Contents;
use super::store::{Revision, SessionId, Snapshot};
pub use router_state::{Cause, Causes, RouterState, Standing, Wait};

/// The servers that a pool should have next. The record is deleted when the pool has them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DesiredState {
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
    /// The hash scheme to change to, if any. Only a router without a coordinator can change it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<String>,
    /// The requested number of replicas per key and the servers' zones. With `None`, the pool keeps its current
    /// ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spread: Option<Spread>,
    /// When the list was requested, in Unix milliseconds.
    #[serde(default)]
    pub unix_ms: u64,
    /// If the server list comes from an edited configuration file: the fingerprints of the file's list before
    /// and after the edit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub edit: Option<(String, String)>,
    /// The addresses of servers that asked to leave.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub leaving: BTreeSet<String>,
    /// Maps old to new spellings of addresses that lead to the same server, such as `127.0.0.1` to `localhost`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub renames: BTreeMap<String, String>,
}

/// The key of the record with the entry of each server, after the cluster's prefix.
pub const ENTRIES: &str = "servers/all";

/// The value that a pool record has instead of a hash scheme name if the pool is replicated.
pub const REPLICATED: &str = "replicated";

/// Stands in place of the hash of a pool whose servers all get every write, and which no router keeps equal.
pub const ALL_SERVERS: &str = "all servers";
/// Stands in place of the hash of a pool whose keys lie by no single rule. Its servers change without copying.
pub const SCATTERED: &str = "scattered";

/// The record of one pool: its servers, the phase of a change, and what a restart must know to continue it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PoolRecord {
    #[serde(flatten)]
    pub ring: ResizeRecord,
    /// The hash scheme of the old server list, if the change also switches the scheme.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_hash: Option<String>,
    /// The replicas and zones of the new server list, and those of the old one during a change.
    #[serde(default, skip_serializing_if = "Spread::is_default")]
    pub spread: Spread,
    #[serde(default, skip_serializing_if = "Spread::is_default")]
    pub old_spread: Spread,
    /// The number of replicas that all routers last had in their own configurations. `None` means 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configured_copies: Option<usize>,
    /// In a pool with several replicas per key: for each server address, whether the server responds and holds
    /// all its keys.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub contents: BTreeMap<String, Contents>,
    /// The addresses of old servers that did not answer when the change began.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub silent: BTreeSet<String>,
    /// How often the requested server list change was aborted because requests in flight did not finish in
    /// time.
    #[serde(default)]
    pub withdrawn: u32,
    /// When the most recently applied server list was requested, in Unix milliseconds.
    #[serde(default)]
    pub wanted_unix_ms: u64,
    /// The most recent server lists from configuration files, as fingerprint and Unix milliseconds, oldest
    /// first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub edits: Vec<(String, u64)>,
}

impl From<ResizeRecord> for PoolRecord {
    fn from(ring: ResizeRecord) -> Self {
        Self {
            ring,
            old_hash: None,
            spread: Spread::default(),
            old_spread: Spread::default(),
            configured_copies: None,
            contents: BTreeMap::new(),
            silent: BTreeSet::new(),
            withdrawn: 0,
            wanted_unix_ms: 0,
            edits: Vec::new(),
        }
    }
}

impl PoolRecord {
    /// Returns a copy of this pool record with its server list and resize state replaced by `ring`.
    #[must_use]
    pub fn with(&self, ring: ResizeRecord) -> Self {
        Self { ring, ..self.clone() }
    }

    pub fn is_replicated(&self) -> bool {
        self.hash == REPLICATED
    }

    /// Whether a key has several owners, before or after the change that is in progress.
    pub fn has_copies(&self) -> bool {
        let has_several = self.spread.copies > 1 || self.old_spread.copies > 1;
        self.is_replicated() || has_several && self.hash != SCATTERED
    }

    /// Converts the record to another kind of pool, such as a replicated one, to match the `hash` and
    /// `copies` of new routes. `None` if the pool's kind is unchanged.
    pub fn of_other_kind(&self, hash: &str, replicas: usize) -> Option<Self> {
        if special_kind(&self.hash) == special_kind(hash) {
            return None;
        }
        let mut other = self.clone();
        hash.clone_into(&mut other.ring.hash);
        other.old_hash = None;
        other.ring.former = None;
        other.spread.copies = replicas;
        other.old_spread.copies = if self.old.is_empty() { 1 } else { replicas };
        other.contents.clear();
        Some(other)
    }
}

impl Deref for PoolRecord {
    type Target = ResizeRecord;

    fn deref(&self) -> &ResizeRecord {
        &self.ring
    }
}

/// The shape of a router's routes: each pool's kind, and the servers of pools without a shared record. Routers
/// with the same shape switch to a new one together.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Shape(pub BTreeMap<String, PoolShape>);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PoolShape {
    /// The pool's kind, such as `sharded` or `replicated`.
    pub kind: String,
    /// The pool's servers. Empty if they are kept in the pool's shared record instead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub servers: Vec<Server>,
}

impl Shape {
    pub fn fingerprint(&self) -> String {
        fingerprint(self)
    }
}

/// A short hash of `value` as text. Equal values give the same text in all routers.
pub fn fingerprint(value: &impl Serialize) -> String {
    let json = serde_json::to_vec(value).expect("records have nothing that JSON has not");
    format!("{:08x}", crc32fast::hash(&json))
}

/// What a router publishes for a coordinated switch of routes: its current routes, the proposed ones, and
/// whether it has paused.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Routes {
    /// How the routes in use map keys to servers.
    pub shape: Shape,
    /// A fingerprint of the route handles, if they choose between pools or change keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handles: Option<String>,
    /// The `handles` of the routes that the router proposes to switch to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offered_handles: Option<String>,
    /// The fingerprint of the shape that the router proposes to switch to. `None` if its configuration maps
    /// keys like the routes in use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offers: Option<String>,
    /// The revision of the [`Switch`] record for which the router has paused its clients' requests. 0 if it has
    /// not paused.
    #[serde(default)]
    pub paused: Revision,
    /// The [identities](Routes::identity) of the routes that the routers have left in their last switches, oldest
    /// first. A router that was away must not go on with them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned: Vec<String>,
}

/// The most switches of routes that a router remembers.
const ABANDONED_MAX: usize = 16;

impl Routes {
    /// A fingerprint of everything that decides where routes put a key, apart from the pools' records.
    pub fn identity(shape: &Shape, handles: Option<&str>) -> String {
        fingerprint(&(shape, handles))
    }

    pub fn is(&self, identity: &str) -> bool {
        Self::identity(&self.shape, self.handles.as_deref()) == identity
    }

    /// Notes that the routers have left the routes `left`, and now use `in_use`.
    pub fn abandon(&mut self, left: impl IntoIterator<Item = String>, in_use: &str) {
        for identity in left {
            self.abandoned.retain(|known| *known != identity);
            self.abandoned.push(identity);
        }
        self.abandoned.retain(|known| known != in_use);
        self.abandoned
            .drain(..self.abandoned.len().saturating_sub(ABANDONED_MAX));
    }

    fn offers_only_handles(&self) -> bool {
        self.offers == Some(self.shape.fingerprint())
    }

    /// Whether `other` must take part in the switch that these routes offer. Routers may have other handles on
    /// purpose, for example in each zone. They share only the switches of their pools.
    pub fn switch_with(&self, other: &Self) -> bool {
        self.shape == other.shape && (self.handles == other.handles || !self.offers_only_handles())
    }

    /// Whether `other` offers the same switch.
    pub fn offer_like(&self, other: &Self) -> bool {
        // Routers that add a second pool may choose between the pools in their own ways.
        let may_differ =
            self.handles != other.handles || self.handles.is_none() && !self.offers_only_handles();
        self.offers == other.offers && (may_differ || self.offered_handles == other.offered_handles)
    }

    /// The name of the [`Switch`] record for the offer.
    pub fn switch_name(&self) -> String {
        match self.offers_only_handles() {
            true => Self::identity(&self.shape, self.handles.as_deref()),
            false => self.shape.fingerprint(),
        }
    }

    /// What that record names as its goal. `None` without an offer.
    pub fn goal(&self) -> Option<&String> {
        match self.offers_only_handles() {
            true => self.offered_handles.as_ref().or(self.offers.as_ref()),
            false => self.offers.as_ref(),
        }
    }
}

/// A proposal that all routers with the same routes switch to new ones together. They pause client requests
/// until it is decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    /// The fingerprint of the routes to switch to.
    pub to: String,
    pub is_decided: bool,
}

impl DesiredState {
    /// A plain request for `servers`, with no flags set.
    pub fn nothing_but(servers: Vec<Server>, from: &str) -> Self {
        Self {
            servers,
            force: false,
            cold: false,
            back: false,
            from: from.to_owned(),
            found: None,
            hash: None,
            spread: None,
            unix_ms: 0,
            edit: None,
            leaving: BTreeSet::new(),
            renames: BTreeMap::new(),
        }
    }

    /// The replicas and zones that the pool has once this request has taken effect.
    pub fn spread_after(&self, record: &PoolRecord) -> Spread {
        let mut spread = self.spread.as_ref().unwrap_or(&record.spread).clone();
        let is_listed = |name: &String| self.servers.iter().any(|server| server.name == *name);
        spread.zones.retain(|name, _| is_listed(name));
        spread
    }
}

/// What a router says of itself, as it is stored. `router_state.rs` has its typed form.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Router {
    pub name: String,
    /// The [`PROTOCOL`] of the router's release.
    #[serde(default, rename = "knows")]
    pub protocol: u32,
    pub session: SessionId,
    /// Applied revision: the revision of the store whose records route new requests. 0 while the router joins.
    pub heard: Revision,
    /// All of the router's requests from before this revision have finished.
    pub confirmed: Revision,
    pub on_partition: OnPartition,
    /// Annotations: for each pool that uses discovery, a fingerprint of the servers that this router has discovered.
    /// Further keys hold its [machines](Self::machines), and other facts that have no field.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub finds: BTreeMap<String, String>,
    /// The number of replicas in the router's own configuration, for each pool that has several.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub copies: BTreeMap<String, usize>,
    /// Why the router, as leader, cannot continue a server change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<String>,
    /// Why the router, as leader, delays server list changes that would continue if an operator forced them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits_for_force: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub routes: Option<Routes>,
    #[serde(default)]
    pub addresses: Addresses,
}

/// Where other machines reach a router.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Addresses {
    pub admin: Option<SocketAddr>,
    pub clients: Option<SocketAddr>,
    /// The address for clients that use TLS.
    pub tls: Option<SocketAddr>,
}

/// The version of the protocol between routers. Release 0.6.0 speaks it too.
///
/// It must never go down: below 4, a router of 0.6.0 deletes all replicas but the first.
pub const PROTOCOL: u32 = 11;

impl Router {
    /// Whether the router runs 0.5.0 or older. Clients can then read stale values, or get a lock twice.
    pub const fn is_too_old(&self) -> bool {
        self.protocol < PROTOCOL
    }

    /// The name of the router's machine or pod.
    pub fn host(&self) -> &str {
        host_of(&self.name)
    }
}

/// The host in a router's name, which is `HOST:PORT`.
pub fn host_of(name: &str) -> &str {
    name.rsplit_once(':').map_or(name, |(host, _)| host)
}

/// Why a requested server list cannot be used yet.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Delay {
    pub why: String,
    /// The change continues only if an operator forces it.
    pub needs_force: bool,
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
    /// Whether only the pools' server lists are current at `revision`, and the other records are older.
    pub is_partial: bool,
    pub rings: BTreeMap<String, Seen<PoolRecord>>,
    /// Desired state: the servers that were requested for each pool, and that it does not have yet.
    pub wants: BTreeMap<String, Seen<DesiredState>>,
    /// The route switches in progress, by the fingerprint of the routes that each one replaces.
    pub switches: BTreeMap<String, Seen<Switch>>,
    pub routers: BTreeMap<String, Seen<Router>>,
    pub alive: BTreeSet<SessionId>,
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
                "routes" => put(&mut view.switches, name, record).map_err(unreadable)?,
                "router" => put(&mut view.routers, name, record).map_err(unreadable)?,
                "alive" => view.alive.extend(name.parse().map(SessionId)),
                // Other records belong to the crate `invalidation` or to a later version.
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

    /// The running routers that [are too old](Router::is_too_old), each with its id.
    ///
    /// They cannot be locked out, because etcd and Kubernetes accept any writer, and a router serves on without its
    /// coordinator. So no router starts beside them, and the others begin no change, stage no write and move no role.
    pub fn too_old(&self) -> impl Iterator<Item = (&str, &Router)> {
        let routers = self.routers.iter().map(|(id, seen)| (id.as_str(), &seen.record));
        routers.filter(|(_, router)| router.is_too_old() && self.is_alive(router))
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
        let found: Vec<&String> = alive.filter_map(|router| router.discovered(pool)).collect();
        let is_most = |one: &&&String| found.iter().filter(|other| *other == *one).count() * 2 > found.len();
        found.iter().find(is_most).copied()
    }

    /// Why server changes are delayed, as the leader reports it.
    pub fn delays(&self) -> BTreeSet<Delay> {
        let Some(leader) = self.leader().map(|id| &self.routers[id].record) else {
            return BTreeSet::new();
        };
        let delay = |needs_force| move |why| Delay { why, needs_force };
        let waits = leader.waits.iter().cloned().map(delay(false));
        let for_force = leader.waits_for_force.iter().cloned();
        waits.chain(for_force.map(delay(true))).collect()
    }

    /// The leader, which is the first live router that follows the records. It is harmless if two routers both
    /// think that they lead.
    pub fn leader(&self) -> Option<&str> {
        let alive = self
            .routers
            .iter()
            .filter(|(_, router)| self.is_alive(&router.record));
        let first = alive.min_by_key(|(_, router)| Standing::of(&router.record) == Standing::Joining);
        first.map(|(id, _)| id.as_str())
    }
}

/// The common key prefix of all clusters' records in the coordination store.
pub(crate) const ROOT: &str = "/hearth/";

/// Maps the server addresses of the other clusters in the store to their cluster names. Skips clusters
/// without a live router.
pub(crate) fn servers_of_others(prefix: &str, found: &Snapshot) -> BTreeMap<String, String> {
    let mut clusters: BTreeMap<&str, Snapshot> = BTreeMap::new();
    for record in &found.records {
        let name = record.key.strip_prefix(ROOT).and_then(|key| key.split_once('/'));
        if let Some((name, _)) = name
            && !record.key.starts_with(prefix)
        {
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
    /// Keep serving with the last known servers. Clients may read stale values if no server is reachable from both this
    /// router and the others.
    Serve,
    /// Answer gets with misses and refuse writes after 4 s, so that clients read no stale values then.
    Miss,
}

/// The kind of pool that a record with this `hash` has. `None` for a pool with one ring.
pub fn special_kind(hash: &str) -> Option<&str> {
    [REPLICATED, ALL_SERVERS, SCATTERED]
        .contains(&hash)
        .then_some(hash)
}

/// The causes of [`View::delays`].
pub fn causes(view: &View) -> Causes {
    let leader = view
        .leader()
        .map(|id| RouterState::from(&view.routers[id].record));
    let waits = leader.into_iter().flat_map(|leader| leader.waits);
    waits
        .filter_map(|wait| Some((wait.delay.why, wait.cause?)))
        .collect()
}

/// The routers that route by the records, and have a session.
pub fn serving(view: &View) -> impl Iterator<Item = &Router> {
    (view.routers()).filter(|router| Standing::of(router) != Standing::Joining && view.is_alive(router))
}
