//! State shared by the two ways in which routers exchange pending deletes: through the coordinator, and
//! through an item on the cache servers.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordination::records::OnPartition;
use coordination::store::{SESSION_TTL, Store};
use servers::clock;

use crate::exchange::Exchange;
use crate::ledger::Ledger;
use crate::notices::statement::Statement;

/// A router that could not renew its coordinator session for this long announces itself on the cache servers.
/// That leaves two read leases of time before the session ends.
const OUT_OF_TOUCH_AFTER: Duration = Duration::from_millis(3300);

/// The cluster that a router belongs to.
pub struct Membership {
    pub store: Arc<dyn Store>,
    /// The key prefix of the cluster's records.
    pub prefix: String,
    /// The name of this process in `router/ID`. With `--state`, it begins with the router's id and a hyphen.
    pub process: String,
    pub on_partition: OnPartition,
    pub lost_router_after: Duration,
}

pub(crate) struct Cluster {
    pub ledger: Arc<Ledger>,
    pub membership: Membership,
    pub exchange: RefCell<Exchange>,
    /// When the coordinator session was last renewed. It is set only once the router is registered and has read
    /// the other routers' pending deletes.
    pub renewed: Cell<Option<Instant>>,
    /// Whether the last request to the coordinator failed.
    pub has_failed: Cell<bool>,
    /// Whether a server answers, so that routers without a coordinator can be seen there.
    pub reaches_servers: Cell<bool>,
    /// Whether a server has ever answered this process.
    pub has_met_server: Cell<bool>,
    /// When the latest request for the other routers' notices began that a server or the coordinator answered.
    pub informed_at: Cell<Option<Instant>>,
    pub started: Instant,
}

impl Cluster {
    pub(crate) fn new(ledger: Arc<Ledger>, membership: Membership) -> Self {
        let found_position = ledger.state.lock().journal.position.found;
        Self {
            exchange: RefCell::new(Exchange::new(
                membership.process.clone(),
                ledger.router_id.clone(),
                found_position,
            )),
            ledger,
            membership,
            renewed: Cell::new(None),
            has_failed: Cell::new(false),
            reaches_servers: Cell::new(true),
            has_met_server: Cell::new(false),
            informed_at: Cell::new(None),
            started: clock::now(),
        }
    }

    /// This router's current announcement of its pending deletes to the other routers.
    pub(crate) fn statement(&self) -> Arc<Statement> {
        let mut exchange = self.exchange.borrow_mut();
        let now = clock::now();
        exchange.is_out_of_touch = self.is_out_of_touch(now);
        exchange.compose(&mut self.ledger.state.lock(), now)
    }

    pub(crate) fn was_informed(&self, asked_at: Instant) {
        self.informed_at.update(|at| at.max(Some(asked_at)));
    }

    /// When this router's coordinator session expires. Until then, the other routers wait for its
    /// acknowledgements.
    pub(crate) fn session_until(&self) -> Option<Instant> {
        self.renewed.get().map(|renewed| renewed + SESSION_TTL)
    }

    pub(crate) fn is_out_of_touch(&self, now: Instant) -> bool {
        let due = match self.renewed.get() {
            Some(renewed) => renewed + OUT_OF_TOUCH_AFTER,
            None => self.started + crate::notices::polls::READ_LEASE,
        };
        self.has_failed.get() || due <= now
    }

    /// Whether neither the coordinator nor a server has answered for so long that the other routers may have
    /// changed servers or routes without this one.
    pub(crate) fn is_cut_off(&self, now: Instant) -> bool {
        let is_long_ago = |at: Instant| at + crate::notices::polls::BEAT_GAP_MAX <= now;
        self.is_out_of_touch(now) && self.informed_at.get().is_none_or(is_long_ago)
    }

    /// Whether a process is this one, or an earlier one with the same `--state` directory.
    pub(crate) fn is_own(&self, process: &str) -> bool {
        let router = &self.ledger.router_id;
        process == self.membership.process
            || !router.is_empty()
                && process
                    .strip_prefix(router.as_str())
                    .is_some_and(|rest| rest.starts_with('-'))
    }
}
