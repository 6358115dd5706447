//! One server of a pool with replicas.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use discovery::round_trips::RoundTrip;
use invalidation::{Ledger, ServerBacklog};
use servers::clock::Micros;
use servers::server::Server;

use crate::route::engine::task::Subrequest;
use crate::route::engine::{Handle, TaskContext};
use crate::route::pool::copy::Found;
use crate::route::pool::held::LAST_SECONDS;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, Value};

/// How long writes wait for a read lease that has ended. Later ones do not wait until it has been renewed.
const LEASE_WAIT: Duration = Duration::from_secs(1);

pub(super) struct Replica {
    /// The position among the servers of the route.
    pub place: usize,
    pub handle: Handle,
    pub account: Arc<ServerBacklog>,
    pub ledger: Arc<Ledger>,
    pub server: Arc<Server>,
    /// The order in which all routers take turns at the servers.
    pub rank: usize,
    /// See [`uniques`](super::uniques).
    pub tag: u64,
    /// Whether this worker's last write has failed here.
    pub has_failed: Cell<bool>,
    /// Since when writes have waited for the server to be readable.
    pub lease_lacks_since: Cell<Option<Micros>>,
    pub round_trip: RoundTrip,
    pub is_filling: Arc<AtomicBool>,
    /// Whether `handle` changes keys. It cannot change those within the steps of a staged write.
    pub changes_keys: bool,
}

impl Replica {
    #[inline]
    pub(super) const fn is(&self, other: &Self) -> bool {
        self.place == other.place
    }

    #[inline]
    pub(super) fn may_read(&self, key: &[u8]) -> bool {
        self.ledger.may_read_replica(&self.account, key)
    }

    /// Whether a lost router has closed this server, so that no wait makes the key readable here.
    pub(super) fn stays_closed(&self, key: &[u8]) -> bool {
        !self.may_read(key) && self.ledger.stays_closed(&self.account)
    }

    /// Whether another router's write has just put a hold on the key here.
    pub(super) fn is_held(&self, key: &[u8]) -> bool {
        self.ledger.is_key_held(&self.account, key)
    }

    /// Whether a write that could not read this server should try again, because the read lease is being renewed.
    /// For the `last_copy` it waits in any case: a server that returns is closed until its pending deletes are applied.
    pub(super) fn is_readable_soon(&self, key: &[u8], last_copy: bool, now: Micros) -> bool {
        let since = self.lease_lacks_since.get().unwrap_or(now);
        let waits = last_copy || !self.ledger.has_read_lease(&self.account);
        self.lease_lacks_since.set(waits.then_some(since));
        waits && now < since.after(LEASE_WAIT) || self.may_read(key)
    }

    /// Whether the server takes the steps of [staged writes](super::staged).
    #[inline]
    pub(super) fn has_stages(&self) -> bool {
        !self.changes_keys && self.account.has_stages()
    }

    /// Whether the server's leases have [tokens](protocol::token). Routes between the pool and the server would lose them.
    pub(super) fn has_tokens(&self) -> bool {
        !self.changes_keys && self.account.has_tokens() && self.handle.is_server()
    }

    /// Whether the server may lack items that the other owners have.
    pub(super) fn is_filling(&self) -> bool {
        self.is_filling.load(Ordering::Relaxed)
    }

    /// Whether the server that has failed in this way may only be slow, and still has its items.
    pub(super) fn may_return(&self, failure: &Reply, cx: &TaskContext) -> bool {
        matches!(failure, Reply::Failed { error, .. } if may_be_stall(*error))
            && !cx.worker().cannot_connect(&self.server)
    }

    pub(super) fn ask(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Subrequest {
        match self.account.is_set_aside() {
            true => cx.answered(self.failure(UpstreamError::Tko)),
            false => cx.ask(&self.handle, request),
        }
    }

    /// The failure of a request that is not sent because the server has a pending delete for its key.
    pub(super) fn unreadable(&self) -> Reply {
        self.failure(UpstreamError::Enqueued)
    }

    pub(super) fn failure(&self, error: UpstreamError) -> Reply {
        Reply::Failed {
            error,
            gets: self.server.get_errors,
        }
    }
}

/// Sends one request to all `replicas` at once.
pub(super) fn ask_all(
    replicas: &[&Replica],
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Vec<Subrequest> {
    replicas.iter().map(|replica| replica.ask(request, cx)).collect()
}

/// The value in the reply to [`OwnedRequest::read_with_cas`], if another server may get a replica of it.
pub(super) fn copyable(reply: &Reply) -> Option<Value> {
    let item = reply
        .item()
        .filter(|item| item.ttl.is_none_or(|ttl| ttl > LAST_SECONDS))?;
    Found::with_ttl(item).value(None)
}

/// Whether a failed request may have been executed, or may still be.
pub(super) const fn may_have_done(reply: &Reply) -> bool {
    matches!(reply, Reply::Failed { error, .. } if error.may_have_been_done())
}

pub(super) const fn may_be_stall(error: UpstreamError) -> bool {
    matches!(
        error,
        UpstreamError::Late | UpstreamError::Timeout | UpstreamError::Tko
    )
}
