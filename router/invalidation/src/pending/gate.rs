//! What requests and tasks know of one server without taking the ledger's lock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use servers::own_window::{ClientQueues, OwnWindow};
use servers::server::{Address, Server};
use servers::{ReplyTimes, clock};
use tokio::sync::Notify;

use crate::pending::behind::RouterBehind;

/// For how many microseconds after its last pending delete a server counts as catching up.
const CATCHES_UP_US: u64 = 2_000_000;
/// For how many microseconds after that its refill may still need the other replicas.
const REFILLS_US: u64 = 8_000_000;

/// A server in the ledger. It is known by its address, whatever its names and pools are.
#[derive(Debug)]
pub struct ServerBacklog {
    pub address: Address,
    /// The index of the server's state in the ledger.
    pub(crate) number: usize,
    /// Whether some keys must not be read from the server. While this is false, a read does not take the
    /// ledger's lock.
    pub is_behind: Arc<AtomicBool>,
    /// Whether new connections to the server start with a handshake that identifies it.
    pub(crate) is_greeted: AtomicBool,
    /// See [`has_stages`].
    pub(crate) has_stages: AtomicBool,
    pub(crate) has_tokens: AtomicBool,
    /// Set when a client's delete has timed out, until its late reply has had a chance to end the pending delete.
    pub(crate) owes_late_delete: AtomicBool,
    pub(crate) router: RouterBehind,
    /// See [`ServerBacklog::is_set_aside`].
    pub(crate) is_set_aside: AtomicBool,
    /// Until when the server may be read, in [`clock::micros`]. `u64::MAX` unless it is a replica that several
    /// routers use without a coordinator.
    pub(crate) readable_until: AtomicU64,
    /// See [`ServerBacklog::changes`].
    pub(crate) changes: AtomicU64,
    /// See [`is_catching_up`]. In [`clock::micros`].
    catches_up_until: AtomicU64,
    /// Wakes the task that applies the server's pending deletes.
    pub(crate) work: Notify,
    /// Wakes the task that clears single keys ahead of a delete by pattern.
    pub(crate) clearing: Notify,
    /// Wakes the tasks that wait for a change of the server's state in the ledger.
    pub(crate) changed: Notify,
    /// Locked while the server's keys are listed and deleted, so that only one such sweep runs at a time.
    pub(crate) exclusive: tokio::sync::Mutex<()>,
    pub(crate) client_queues: Arc<ClientQueues>,
    pub(crate) reply_times: ReplyTimes,
}

impl ServerBacklog {
    pub(crate) fn new(address: Address, number: usize) -> Self {
        Self {
            address,
            number,
            is_behind: Arc::default(),
            is_greeted: AtomicBool::new(false),
            has_stages: AtomicBool::new(false),
            has_tokens: AtomicBool::new(false),
            owes_late_delete: AtomicBool::new(false),
            router: RouterBehind::default(),
            is_set_aside: AtomicBool::new(false),
            readable_until: AtomicU64::new(u64::MAX),
            changes: AtomicU64::new(0),
            catches_up_until: AtomicU64::new(0),
            work: Notify::new(),
            clearing: Notify::new(),
            changed: Notify::new(),
            exclusive: tokio::sync::Mutex::default(),
            client_queues: Arc::default(),
            reply_times: ReplyTimes::default(),
        }
    }

    pub(crate) fn set_has_deletes(&self, has_deletes: bool) {
        let until = match has_deletes {
            true => u64::MAX,
            false => (self.catches_up_until.load(Ordering::Acquire)).min(clock::micros() + CATCHES_UP_US),
        };
        self.catches_up_until.store(until, Ordering::Release);
    }

    /// A new window for work of the router's own at this server.
    pub(crate) fn own_window(&self, server: &Server) -> OwnWindow {
        OwnWindow::new(server.server_timeout, Arc::clone(&self.client_queues))
    }

    /// Whether no router without a coordinator has flagged this replica as stale.
    #[inline]
    pub(crate) fn has_read_lease(&self) -> bool {
        let until = self.readable_until.load(Ordering::Acquire);
        until == u64::MAX || clock::micros() < until
    }

    /// A count that grows whenever this router learns that a pending delete for the server was applied, and with
    /// other changes of those deletes.
    pub fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// Whether the server is so slow or unsteady that requests go only to the other replicas.
    #[inline]
    pub fn is_set_aside(&self) -> bool {
        self.is_set_aside.load(Ordering::Acquire)
    }

    /// Whether the server is known to be one of Hearth's routers.
    #[inline]
    pub fn is_router(&self) -> bool {
        self.router.is_router.load(Ordering::Acquire)
    }

    /// Whether the server is a router that has this router as a server, or is this router.
    pub fn leads_back(&self) -> bool {
        self.router.leads_back.load(Ordering::Acquire)
    }

    /// Whether every key may be read from this server.
    #[inline]
    pub fn is_readable(&self) -> bool {
        !self.is_behind.load(Ordering::Acquire) && self.has_read_lease()
    }

    /// Whether the server's last handshake has shown that it stages writes.
    #[inline]
    pub fn has_stages(&self) -> bool {
        self.has_stages.load(Ordering::Relaxed)
    }

    /// Whether it has shown that its leases have tokens.
    #[inline]
    pub fn has_tokens(&self) -> bool {
        self.has_tokens.load(Ordering::Relaxed)
    }

    /// Whether the server has or just had pending deletes of any key. It may then lack items, and a router that
    /// repeats a delete can still remove a copy. Another router's holds count too, and so does a gap in a member's read lease,
    /// because deletes may have come and gone unseen.
    pub fn is_catching_up(&self) -> bool {
        clock::micros() < self.catches_up_until.load(Ordering::Acquire)
    }

    /// Whether the server has lately been [catching up](Self::is_catching_up), so that others may have the
    /// last copy of an item.
    pub fn may_need_refill(&self) -> bool {
        let until = self.catches_up_until.load(Ordering::Acquire);
        until > 0 && clock::micros().saturating_sub(until) < REFILLS_US
    }

    /// Whether the server has had pending deletes at any moment of the last `span`.
    pub fn has_had_deletes_within(&self, span: Duration) -> bool {
        let until = self.catches_up_until.load(Ordering::Acquire);
        let ago = Duration::from_micros((clock::micros() + CATCHES_UP_US).saturating_sub(until));
        until > 0 && ago <= span
    }
}

/// How long after the end of a read lease its renewal is still expected.
pub const RENEWAL_LATE_MAX: Duration = Duration::from_millis(150);

impl ServerBacklog {
    /// Whether the server's read lease has just run out. If one of two servers stalls, that happens shortly before its poll
    /// fails, and the other server renews the lease alone.
    pub fn awaits_renewal(&self) -> bool {
        let until = self.readable_until.load(Ordering::Acquire);
        let late = clock::micros().checked_sub(until).map(Duration::from_micros);
        until > 0 && late.is_some_and(|late| late < RENEWAL_LATE_MAX)
    }

    /// When the router's read lease for a copy ends, in the microseconds of the clock. 0 if it has none.
    pub fn lease_end_us(&self) -> u64 {
        self.readable_until.load(Ordering::Acquire)
    }

    /// Where the workers note that requests wait for this server.
    pub fn client_queues(&self) -> &ClientQueues {
        &self.client_queues
    }

    /// Where the workers note how long this server takes to reply.
    pub fn reply_times(&self) -> &ReplyTimes {
        &self.reply_times
    }
}
