//! The facts from which `hearth status` finds problems.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::change::Change;
use crate::pending::Invalidations;

/// `GET /cluster/checks`
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Overview {
    pub pools: Vec<Pool>,
    /// The router that was asked comes first.
    pub routers: Vec<Router>,
    /// The routers that use the same servers without a coordinator.
    pub unlisted_routers: usize,
}

/// A pool, and the servers that leave it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pool {
    pub name: String,
    pub copies: usize,
    pub servers: Vec<Server>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// A server, with what it has answered just now.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Server {
    pub name: String,
    pub address: String,
    pub zone: Option<String>,
    /// Whether a running change takes it out of the pool.
    pub leaves: bool,
    /// Why it did not answer.
    pub error: Option<String>,
    /// Whether that error is a timeout, so that the server may still run.
    pub has_timed_out: bool,
    /// Whether it refuses the credentials of the router that has asked, or demands some.
    pub refuses_credentials: bool,
    /// Whether it has restarted or was flushed, and still counts as a full copy.
    pub restart_unnoticed: bool,
    pub items: Option<u64>,
    /// The memory that counts against its limit: items, index and free room between items.
    pub bytes: Option<u64>,
    /// The part of that which holds items.
    pub item_bytes: Option<u64>,
    pub limit_bytes: Option<u64>,
    /// Why it cannot grow to that limit at present.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_shortage: Option<Shortage>,
    /// The items that it has evicted since its start.
    pub evictions: Option<u64>,
    /// After how long without use it evicts items that were in use. `None` while it evicts none, and for memcached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idle_eviction_seconds: Option<u64>,
    /// The median time of its replies to this router in the last minute. Without traffic, that of a probe.
    pub latency_seconds: Option<f64>,
    /// `cache-node`, `memcached`, or `proxy` for a router. `None` if the server reports no memory.
    pub program: Option<String>,
    /// The version of that program.
    pub version: Option<String>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// Why a server gets no more memory. The names are those of `hearth_memory_shortage` in its `stats`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shortage {
    /// The file system of its `--persist` directory is full.
    NoSpace,
    #[serde(other)]
    NoMemory,
}

/// A router of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Router {
    pub name: String,
    pub contact: Contact,
    /// Why it has no report.
    pub error: Option<String>,
    /// Whether another process answers at its admin address.
    pub is_replaced: bool,
    pub report: Option<Report>,
}

/// Whether a router could be asked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Contact {
    Answers,
    /// It has no admin address that the asking router reaches.
    Private,
    /// It is not in touch with the coordinator.
    Lost,
    #[default]
    #[serde(other)]
    Silent,
}

/// `GET /checks`
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The version of Hearth.
    pub version: Option<String>,
    pub zone: Option<String>,
    pub uptime_seconds: u64,
    pub clients: u64,
    pub requests_per_second: f64,
    pub hits_per_second: f64,
    pub misses_per_second: f64,
    pub errors_per_second: f64,
    /// The gets of up to about a minute, in spans that grow by ten seconds.
    pub gets: Vec<crate::gets::Gets>,
    /// The time since a request of its clients last failed.
    pub failed_seconds_ago: Option<u64>,
    /// The misses per second by reason.
    pub miss_reasons: miss_reason::ByReason,
    /// What is known of these misses beyond their reasons, as in [`crate::misses::Misses::causes_per_second`].
    pub miss_causes: BTreeMap<String, f64>,
    pub recent: crate::overload::Recent,
    pub unready: Option<String>,
    pub unready_code: Option<Unready>,
    /// Why the configuration file was refused.
    pub config_error: Option<String>,
    /// Why a valid configuration cannot be used.
    pub apply_error: Option<String>,
    pub tls_error: Option<String>,
    pub unused_servers: BTreeMap<String, Unused>,
    pub names: Vec<Name>,
    pub moved_names: Vec<MovedName>,
    /// The servers that are not used, because they answer with items that the cluster does not know.
    pub unknown_contents: Vec<String>,
    /// The routers that run 0.5.0 or older.
    pub routers_too_old: Vec<String>,
    pub unkept_promises: Option<Vec<crate::promises::Unkept>>,
    /// Whether a router has ended while failover pools held its values, so that each write also deletes its key there.
    pub has_orphans_in_failover: bool,
    pub invalidations: Invalidations,
    /// The other regions to which the router sends deletes.
    pub regions: Vec<Region>,
    /// The pools that list the cache servers of another region.
    pub distant_pools: Vec<String>,
    pub database: Option<Database>,
    /// How many reads of the database are allowed at a time, while it is slow.
    pub miss_limit: Option<u64>,
    pub change: Change,
    /// Set if the router is a part of `hearth serve`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<crate::member::Member>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// How far another region is behind a router.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Region {
    /// The pool of its routers.
    pub pool: String,
    /// The deletes that it has not confirmed, and the age of the oldest.
    pub pending: u64,
    pub behind_seconds: f64,
    /// A server of the pool that is a router of this very cluster.
    pub own_router: Option<String>,
    /// Why the router has no connection to it.
    pub error: Option<String>,
    /// The deletes that were lost since the router's start, and the time and the reason of the last loss.
    pub lost: u64,
    pub lost_seconds_ago: Option<u64>,
    pub lost_because: Option<String>,
}

/// A server whose host name points to a machine that the router does not use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MovedName {
    pub server: String,
    pub address: String,
    /// The IP address that the name has now.
    pub found: String,
    /// Whether an operator has aborted the replacement. Otherwise the machine has items that the router does not know.
    pub aborted: bool,
}

/// Why a router should get no new clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unready {
    Draining,
    ServersUnknown,
    DeletesUnknown,
    InMinority,
    #[default]
    #[serde(other)]
    Other,
}

impl Unready {
    /// The reason alone.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::ServersUnknown => "the list of servers is unknown or may be outdated",
            Self::DeletesUnknown => "the pending deletes of the other routers are not known yet",
            Self::InMinority => "fewer than half of the servers answer this member",
            Self::Other => "the reason is unknown",
        }
    }

    /// The reason, and advice for users of the admin API.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::ServersUnknown => {
                "the list of servers is unknown or may be outdated: see \"trouble\" in GET /change"
            }
            _ => self.reason(),
        }
    }
}

/// Why a router sends no requests to a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unused {
    Drained,
    Ejected,
    /// It is down, because it refuses the router's credentials, or demands some.
    Unauthenticated,
    #[default]
    #[serde(other)]
    Down,
}

/// A name in DNS or another source of servers.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Name {
    pub name: String,
    pub last_error: Option<String>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// `GET /changes`
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Database {
    pub rules_error: Option<String>,
    pub rule_problems: Vec<String>,
    pub log: Option<Log>,
    #[serde(flatten)]
    pub more: crate::More,
}

/// How far the router has read the database's log.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Log {
    /// `reader`, `standby`, `connecting` or `disconnected`
    pub role: String,
    /// How often the router has missed changes since its start.
    pub gaps: u64,
    pub error: Option<String>,
    pub behind_seconds: Option<f64>,
    pub keys_are_misses: bool,
    #[serde(flatten)]
    pub more: crate::More,
}
