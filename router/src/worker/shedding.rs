//! Decides which writes the router does not carry out, and sees to it that they leave no old value.
//!
//! The store that follows a [shed get](super::shed_gets) would displace another get. It is dropped while one of its
//! servers answers, and is short of time for the number of its requests.
//!
//! | write | what happens |
//! |---|---|
//! | such a `set` | it is refused at once, and [cleaned up](super::clean_up) when the server has room |
//! | the same with `noreply`, quiet, with hidden errors, or if too many wait for that | its servers get a pending delete instead |
//! | such an `add` | it is refused, unless errors are hidden. The item stays, because it may be a lock |
//! | one that was [abandoned](super::abandoned) while the router stood still | it is refused and cleaned up |
//! | a `set` or `delete` that the routes refuse, for example while the router may not serve | it is cleaned up |

use std::rc::Rc;
use std::sync::Arc;

use invalidation::own_items::is_own_name;
use protocol::meta::KeyScratch;
use servers::server::FailureReply;

use super::core::Core;
use super::refused_writes::Refused;
use crate::route::engine::Handle;
use crate::route::engine::step::Tried;
use crate::route::engine::task::unix;
use crate::route::engine::walk::{self, RequestSink as _};
use crate::route::pool::fixed;
use crate::upstream::{PendingRequest, ServerConnection};
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{ClientId, PoolId, ReplyTo, ServerId};
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::{FROM_ROUTER, KeyRequest, Op, OwnedRequest, RequestRef};

impl Core {
    const fn now_us(&self) -> u64 {
        self.began_micros + self.now.0
    }

    pub(super) fn note_overload(&self) {
        self.common.shed_gets.note_overload(self.now_us());
    }

    /// Notes a get whose failure goes to `to`, if that is a client. A key with a pending delete counts too: its miss
    /// costs the server nothing, so nothing else limits the stores that follow.
    #[cold]
    pub(super) fn note_failed_get(&self, to: ReplyTo, key: &[u8], error: UpstreamError) {
        use UpstreamError::{Enqueued, Late, Overtaken, Shed, Skipped};
        let is_shed = matches!(error, Shed | Late | Skipped | Overtaken | Enqueued);
        let is_final = matches!(
            to,
            ReplyTo::Client { .. } | ReplyTo::Frame(_) | ReplyTo::Key { .. } | ReplyTo::Line { .. }
        );
        if is_shed
            && is_final
            && let Some(client) = self.client(to).and_then(|id| self.sessions.clients.get(id))
        {
            client.dropped_store.set(None);
            self.common.shed_gets.note(client.from, key, self.now_us());
        }
    }

    /// Notes the requests that have waited in vain for a server. Call it before their senders get the failures.
    pub(super) fn note_expired(&mut self, server: ServerId) {
        let expired = self
            .servers
            .get_mut(server)
            .map(|upstream| upstream.take_expired());
        for (asked, wire) in expired.into_iter().flatten() {
            self.note_overload();
            // The route of a pool with copies gets the failure, and may still find the item.
            if asked.op.is_get() && asked.attempt.pool == PoolId::NONE {
                self.note_expired_get(asked, &wire);
            }
        }
    }

    fn note_expired_get(&self, asked: PendingRequest, wire: &[u8]) {
        let is_clients = |place: usize| match asked.to {
            ReplyTo::Line { id, part } => {
                (self.sessions.multigets.get(id)).is_some_and(|get| !get.has_call(part, place))
            }
            _ => true,
        };
        match protocol::request(wire) {
            Some(protocol::Request::Get(get)) => {
                for (_, key) in get
                    .keys
                    .into_iter()
                    .enumerate()
                    .filter(|(place, _)| is_clients(*place))
                {
                    self.note_failed_get(asked.to, key.as_bytes(), UpstreamError::Shed);
                }
            }
            request => {
                if let Some(single) = request.as_ref().and_then(KeyRequest::of) {
                    self.note_failed_get(asked.to, single.key(&mut KeyScratch::new()), UpstreamError::Shed);
                }
            }
        }
    }

    /// Whether a write must go through [`Self::drops_write`].
    #[inline]
    pub(super) fn may_drop_writes(&self) -> bool {
        self.common.shed_gets.may_have_any()
            || self.common.refused_writes.has_any()
            || self.now < self.catches_up_until
    }

    /// Answers a client's write if the router does not carry it out. Returns false for any other.
    #[cold]
    pub(super) fn drops_write(
        &mut self,
        (client, root): (ClientId, &Handle),
        request: &RequestRef<'_>,
        whom: (ReplyTo, bool),
    ) -> bool {
        if self.was_abandoned_in_pause(client, request.op, whom.0) {
            if request.op != Op::Add {
                self.clean_up_later(request);
            }
            self.refuse(request, whom);
            return true;
        }
        let is_delete =
            || request.op == Op::Delete && !request.has_condition() && !request.owned().keeps_item();
        let is_store = matches!(request.op, Op::Set | Op::Add);
        let follows_shed_get = is_store
            && self
                .common
                .shed_gets
                .take(request.from, request.key, self.now_us());
        if follows_shed_get && self.sheds_store((client, root), request, whom) {
            return true;
        }
        // This write replaces the old value, leaves a pending delete, or is refused in its turn.
        if self.common.refused_writes.has_any() && (request.op == Op::Set || is_delete()) {
            self.common.refused_writes.forget(request.key);
        }
        false
    }

    fn sheds_store(
        &mut self,
        (client, root): (ClientId, &Handle),
        request: &RequestRef<'_>,
        (to, quiet): (ReplyTo, bool),
    ) -> bool {
        // A client that repeats its store means it.
        let key = Some(cluster::spooky64(request.key));
        if (self.sessions.clients.get(client)).is_none_or(|client| client.dropped_store.replace(key) == key) {
            return false;
        }
        let way = self.clean_up.way_of(request);
        let upstreams = || {
            let all = self.servers.iter().map(|(_, upstream)| upstream);
            all.filter(|upstream| way.servers().contains(&upstream.destination))
        };
        let busy = upstreams().find(|upstream| upstream.lacks_time(self.now));
        // An earlier write of this client may be among its waiting requests, and must not land last.
        let is_first = |upstream: &ServerConnection| !upstream.has_waiting_of(client);
        let Some(busy) = busy.filter(|_| upstreams().all(is_first)) else {
            return false;
        };
        let busy = Some(Arc::clone(&busy.account));
        let hides_errors = (way.servers().iter()).any(|server| server.set_failure() != FailureReply::Error);
        let is_silent = match to {
            ReplyTo::Client { .. } => quiet,
            ReplyTo::Frame(id) => (self.sessions.awaited.get(id)).is_none_or(|frame| frame.tag.is_quiet()),
            _ => true,
        };
        let is_refused = match request.op {
            _ if hides_errors => false,
            Op::Add => true,
            _ if is_silent => false,
            _ => {
                let mut refused = Refused::new(request, unix(), self.now_us());
                refused.busy = busy;
                // Replies name a key as its server has it.
                let keeps_key = way.places().iter().all(|(_, key)| key == request.key);
                refused.watched_from_us = keeps_key.then(servers::clock::micros);
                self.common.refused_writes.add(refused)
            }
        };
        if is_refused {
            self.begin_clean_up();
            self.refuse(request, (to, quiet));
            return true;
        }
        let ledger = &self.shared.invalidations;
        let has_room =
            |(server, key): &(Arc<_>, Vec<u8>)| invalidation::internal::has_room_for(ledger, server, key);
        if request.op == Op::Add || !way.places().iter().all(has_room) {
            return false;
        }
        self.common.refused_writes.forget(request.key);
        self.note_overload();
        self.calls.worker.sheds_set.set(true);
        walk::begin(self, root, request, to, quiet);
        self.calls.worker.sheds_set.set(false);
        true
    }

    fn refuse(&mut self, request: &RequestRef<'_>, (to, quiet): (ReplyTo, bool)) {
        let (error, gets) = (UpstreamError::Shed, FailureReply::Error);
        walk::begin(
            self,
            &fixed::route(Reply::Failed { error, gets }),
            request,
            to,
            quiet,
        );
    }

    /// Notes a `set` or `delete` whose error goes to `to`, if that is a client and no pending delete stands for it.
    #[cold]
    pub(super) fn note_failed_write(&mut self, to: ReplyTo, request: &RequestRef<'_>, reply: ReplyRef<'_>) {
        let is_open = match reply {
            ReplyRef::Failed { error, .. } => !error.leaves_pending() && error != UpstreamError::Circle,
            ReplyRef::Encoded { kind, .. } => kind == Kind::ServerError,
        };
        let is_final = matches!(to, ReplyTo::Client { .. } | ReplyTo::Frame(_) | ReplyTo::Discard);
        let is_clients = request.from != FROM_ROUTER && !is_own_name(request.key) && !request.key.is_empty();
        if is_open && is_final && is_clients && !request.has_condition() && !request.is_claim() {
            self.clean_up_later(request);
        }
    }

    pub(super) fn clean_up_later(&mut self, request: &RequestRef<'_>) {
        let refused = Refused::new(request, unix(), self.now_us());
        if !self.common.refused_writes.add(refused.clone()) {
            self.clean_up.save(&refused);
        }
        self.begin_clean_up();
    }

    /// Starts the worker's task for the next batch of refused writes, unless it has one.
    pub(super) fn begin_clean_up(&mut self) {
        let is_due = self.common.refused_writes.has_any() && !host::without("RefusedWritesAreCleanedUp");
        if is_due && self.cleaner.is_none() {
            let (route, serving) = (Rc::clone(&self.clean_up) as Handle, self.serving.take());
            let request = Rc::new(OwnedRequest::sample(Op::Get, b"any"));
            self.cleaner =
                walk::begin_task(self, &route, Tried::default(), request, (ReplyTo::Discard, false));
            self.serving = serving;
        }
    }

    /// Whether a worker that is stopping must still wait, because writes without a client are under way.
    pub(super) fn has_writes(&self) -> bool {
        self.cleaner.is_some()
            || !self.writers.is_empty()
            || self.servers.iter().any(|(_, upstream)| upstream.has_writes())
    }

    /// Leaves a pending delete for each write that a worker which ends at once has not finished.
    pub(super) fn give_up_writes(&mut self) {
        self.for_servers(|upstream, now| {
            if upstream.has_writes() {
                upstream.give_up_connection(now);
            }
        });
        self.clean_up.save_all();
    }
}
