//! The output of the control logic: the actions and background jobs that the router must run, and the
//! outcomes of those jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use coordination::contents::Run;
use coordination::records::Delay;
use coordination::store::Swap;

/// The result of one call of [`decide`](crate::decide).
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
    /// When the router must run the control logic again, unless an event triggers it earlier.
    pub wake: Option<Instant>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Write one record with compare-and-swap.
    Write(Swap),
    /// Create a pool's record in the coordination store, unless one of the server `addresses` belongs to
    /// another cluster.
    Found { swap: Swap, addresses: Vec<String> },
    /// Desired state: write this pool's requested server list to the coordination store. If `swap` is `None`,
    /// drop the request instead.
    Want { pool: String, swap: Option<Swap> },
    /// Write one pool's record with all its servers marked as possibly stale. `None` means that all pools are
    /// marked, so clear `Observed::is_suspicious`.
    Distrust(Option<Swap>),
    /// Write a pool record that makes the server at `address` get all its keys copied again. Then remove the
    /// server from `Observed::gaps`.
    Refill {
        pool: String,
        address: String,
        swap: Swap,
    },
    /// Route new requests by the latest pool records, and set `Observed::heard`. Set `Observed::confirmed`
    /// once the earlier requests have finished.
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
    /// Poll a server of a pool with several replicas per key, until it restarts, is flushed, goes down or comes
    /// back.
    Watch {
        pool: String,
        address: String,
        /// Set while a change copies items. The job thus starts anew, and sees a restart from just before.
        epoch: Option<u64>,
    },
    /// Refill the servers in `filling`: copy to them the items on the server `source` that they should also
    /// hold.
    Fill {
        pool: String,
        source: String,
        filling: BTreeMap<String, Run>,
    },
    /// Copy to the server at `address` the keys for which it missed a write from this router.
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

/// The destination servers, by address, that need special handling when items are copied in a pool with
/// several replicas per key.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Targets {
    /// The servers being refilled. They get all their keys, not only those that move. If one restarts, its
    /// `Run` changes, so the copy job starts again.
    pub filling: BTreeMap<String, Run>,
    /// The servers that do not respond. The copy job skips them, and they are refilled later.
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

/// Which items a cleanup job deletes from a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Items {
    /// Items that an earlier server list placed on the server, and that now belong to another server.
    Moved,
    /// Items that belong to other servers. They are deleted only if at least 60 % of its items belong there,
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
    /// The polled server responds. The value identifies its process and flush count, which reveal lost items.
    Runs(Run),
    /// The probed server is a proxy, so its items belong to other servers.
    Proxy,
    /// The server answers, but cannot or must not do the job.
    Refused(String),
    /// The server has had an order with a newer epoch.
    Outdated,
    /// A server did not answer. Another attempt may succeed.
    Failed(String),
}
