//! What the router is asked to do, and how jobs end.

use std::collections::BTreeSet;
use std::time::Instant;

use coordination::records::Delay;
use coordination::store::Swap;

/// The result of one call of [`next`](crate::next).
#[derive(Debug, Default)]
pub struct Decision {
    pub action: Option<Action>,
    /// The jobs that should run now. The router starts those that do not, and stops all others.
    pub jobs: BTreeSet<Job>,
    /// The jobs whose outcomes still matter. The router forgets the other outcomes.
    pub consulted: BTreeSet<Job>,
    /// Why a change waits, as far as this router decides that.
    pub delays: BTreeSet<Delay>,
    /// Warnings about the change that begins.
    pub notes: BTreeSet<String>,
    /// When to decide again, if nothing happens before.
    pub wake: Option<Instant>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Change one record, if it is still as seen.
    Write(Swap),
    /// Write the first record of a pool, unless one of these addresses belongs to another cluster.
    Found { swap: Swap, addresses: Vec<String> },
    /// Write the unwritten list of this pool, or drop it if there is no `swap`.
    Want { pool: String, swap: Option<Swap> },
    /// Write the records that say that servers may hold any key, and then clear `Observed::is_suspicious`.
    Distrust(Option<Swap>),
    /// Route new requests by the records. Then set `Observed::heard`, and `confirmed` once older requests have ended.
    Follow,
    /// Use the routes that this router offers.
    SwitchRoutes,
}

/// Work that takes time. One run is one attempt.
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
    },
}

/// An order to delete what a server must not return.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cleaning {
    pub pool: String,
    pub address: String,
    /// The epoch of the record that orders it.
    pub epoch: u64,
    pub of: Items,
    /// A change waits for it. A server that does not list its keys is then emptied.
    pub is_awaited: bool,
}

/// Which items a cleaning deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Items {
    /// Those that the record's former lists placed there, and that the server does not own.
    Moved,
    /// Those that the server does not own, but only if it owns most of its items.
    Unproven,
    /// Those that this router's own earlier configurations placed there.
    Doubted,
    /// All items of a server that is new to the pool.
    All,
}

/// How a job ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The probed server answers. `are_saved`: it took over saved items, which its count may leave out.
    Items {
        count: u64,
        are_saved: bool,
    },
    /// The probed server is a proxy, so its items belong to other servers.
    Proxy,
    /// The server answers, but cannot or must not do the job.
    Refused(String),
    /// A server did not answer. Another attempt may succeed.
    Failed(String),
}
