//! What the router is asked to do, and how jobs end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use coordination::contents::Run;
use coordination::records::Delay;
use coordination::store::Swap;

/// The result of one call of [`next`](crate::next).
#[derive(Debug, Default)]
pub struct Decision {
    pub action: Option<Action>,
    /// The jobs that should run now. The router starts the missing ones and stops all others.
    pub jobs: BTreeSet<Job>,
    /// The jobs whose outcomes still matter. The router forgets the other outcomes.
    pub consulted: BTreeSet<Job>,
    /// The reasons why this router delays a change of servers or routes.
    pub delays: BTreeSet<Delay>,
    /// Warnings about the change that begins.
    pub notes: BTreeSet<String>,
    /// When to decide again, if nothing happens before.
    pub wake: Option<Instant>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Write one record with compare-and-swap.
    Write(Swap),
    /// Write the first record of a pool, unless one of these addresses belongs to another cluster.
    Found { swap: Swap, addresses: Vec<String> },
    /// Write the server list that was requested for this pool to the store. Without `swap`, drop the request.
    Want { pool: String, swap: Option<Swap> },
    /// Write the next pool record that marks all its servers as possibly stale. When none is left, clear
    /// `Observed::is_suspicious`.
    Distrust(Option<Swap>),
    /// Write the record that has a server refilled as a whole. Then remove the server from `Observed::gaps`.
    Refill {
        pool: String,
        address: String,
        swap: Swap,
    },
    /// Route new requests by the records. Then set `Observed::heard`, and `confirmed` once older requests have ended.
    Follow,
    /// Switch to the new routes that this router has loaded and proposed.
    SwitchRoutes,
}

/// A background job that looks at a server, cleans it or copies items. Each run is a single attempt.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    /// Ask whether a server answers, and how many items it has.
    Probe {
        pool: String,
        address: String,
    },
    Clean(Cleaning),
    /// Copy the items that move away from the server `source`.
    Copy {
        pool: String,
        epoch: u64,
        source: String,
        targets: Targets,
    },
    /// Poll a server of a pool with copies, until the outcome differs from the last one.
    Watch {
        pool: String,
        address: String,
    },
    /// Copy the items of the server `source` to those of their other owners that are filling.
    Fill {
        pool: String,
        source: String,
        filling: BTreeMap<String, Run>,
    },
    /// Copy the keys whose writes through this router have missed a server.
    Mend {
        pool: String,
        address: String,
    },
}

impl Job {
    /// The pool in which this job copies items, if it does.
    pub const fn copies_in(&self) -> Option<&String> {
        match self {
            Self::Copy { pool, .. } | Self::Fill { pool, .. } | Self::Mend { pool, .. } => Some(pool),
            Self::Probe { .. } | Self::Clean(_) | Self::Watch { .. } => None,
        }
    }
}

/// In a pool with copies, the servers that a copy treats in a special way, by address.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Targets {
    /// These get all keys that they own, not only the new ones. After a restart, the job is another one.
    pub filling: BTreeMap<String, Run>,
    /// These do not answer, and are refilled later.
    pub silent: BTreeSet<String>,
}

/// A job that deletes stale items from one server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cleaning {
    pub pool: String,
    pub address: String,
    /// The epoch (version number) of the pool record that requires this cleanup.
    pub epoch: u64,
    pub of: Items,
    /// Whether a server list change waits for this cleanup. If so, a server that cannot list its keys is
    /// emptied.
    pub is_awaited: bool,
}

/// Which items a cleaning deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Items {
    /// Items that an earlier server list placed on the server, and that now belong to another server.
    Moved,
    /// Items that belong to other servers. They are deleted only if most items on the server belong there,
    /// which shows that it is not shared.
    Unproven,
    /// Possibly stale items that earlier configurations of this router placed on the server.
    Doubted,
    /// All items of a server that is new to the pool.
    All,
}

/// How a job ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The probed server answers and reports `count` items. With `are_saved`, it has restored saved items,
    /// which `count` may leave out.
    Items {
        count: u64,
        are_saved: bool,
    },
    /// The watched server answers.
    Runs(Run),
    /// The probed server is a proxy, so its items belong to other servers.
    Proxy,
    /// The server answers, but cannot or must not do the job.
    Refused(String),
    /// A server did not answer. Another attempt may succeed.
    Failed(String),
}
