//! Carries out the [fate](Fate) of the writes that the router does not send.
//!
//! The store that follows a [shed get](super::writes::shed_gets) would displace another get. It is dropped while one of its
//! servers answers, and is short of time for the number of its requests.

use std::rc::Rc;
use std::sync::Arc;

use invalidation::ServerBacklog;
use invalidation::own_items::is_own_name;
use servers::server::FailureReply;

use super::core::Core;
use super::writes::refused_writes::Refused;
use crate::route::engine::requester::DROPPED;
use crate::route::engine::step::Tried;
use crate::route::engine::task::unix;
use crate::route::engine::walk;
use crate::route::engine::{Explanation, Handle};
use crate::route::pool::fixed;
use crate::wire::failure::UpstreamError;
use crate::wire::fate::{Errors, Event, Fate};
use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::{FROM_REGION, FROM_ROUTER, Op, OwnedRequest, RequestRef};

impl Core {
    /// Whether the client reads the reply to its write.
    pub(super) fn errors_for(&self, (to, quiet): (ReplyTo, bool)) -> Errors {
        let is_read = match to {
            ReplyTo::Client { .. } => !quiet,
            ReplyTo::Frame(id) => (self.sessions.awaited.get(id)).is_some_and(|frame| !frame.tag.is_quiet()),
            _ => false,
        };
        if is_read { Errors::Shown } else { Errors::Unread }
    }

    /// Whether this is the first store after a shed get of its key. The client of that get has closed its connection, so it
    /// stores on a new one. A connection that has read may have found the item after all, and stores an edit. A client that
    /// repeats its store means it.
    fn follows_shed_get(&self, client: ClientId, request: &RequestRef<'_>) -> bool {
        let Some(client) = self.sessions.clients.get(client) else {
            return false;
        };
        let key = placement::spooky64(request.key);
        matches!(request.op, Op::Set | Op::Add)
            && (self.common.writes.shed_gets).take(request.from, key, self.now_us())
            && !client.has_read
            && client.dropped_store.replace(Some(key)) != Some(key)
    }

    /// The server on this way at which a store of `client` would take the place of a get.
    fn busy_server(&self, client: ClientId, way: &Explanation) -> Option<Arc<ServerBacklog>> {
        let upstreams = || {
            let all = self.servers.iter().map(|(_, upstream)| upstream);
            all.filter(|upstream| way.servers().contains(&upstream.destination))
        };
        let busy = upstreams().find(|upstream| upstream.lacks_time(self.now))?;
        // An earlier write of this client may be among its waiting requests, and must not land last.
        let is_first = upstreams().all(|upstream| !upstream.has_waiting_of(client));
        is_first.then(|| Arc::clone(&busy.account))
    }

    /// Answers a client's store if the router drops it. Returns false for any other write.
    #[cold]
    pub(super) fn sheds_store(
        &mut self,
        (client, root): (ClientId, &Handle),
        request: &RequestRef<'_>,
        whom: (ReplyTo, bool),
    ) -> bool {
        if !self.follows_shed_get(client, request) {
            return false;
        }
        let way = self.clean_up.way_of(request);
        let Some(busy) = self.busy_server(client, &way) else {
            return false;
        };
        let errors = match (way.servers().iter()).any(|server| server.set_failure() != FailureReply::Error) {
            true => Errors::Hidden,
            false => self.errors_for(whom),
        };
        match Fate::of(request.op, Event::DisplacesGet(errors)) {
            Fate::Sent => return false,
            Fate::Forgotten => {}
            Fate::Checked if self.check_when_idle(request, busy) => self.begin_clean_up(),
            // A key that the full table cannot take is deleted without a check.
            _ => return self.delete_instead(root, &way, request, whom),
        }
        self.refuse(request, whom);
        true
    }

    /// Returns false if too many keys wait for their check.
    fn check_when_idle(&self, request: &RequestRef<'_>, busy: Arc<ServerBacklog>) -> bool {
        let mut refused = self.refused(request);
        refused.busy = Some(busy);
        self.common.writes.refused.add(refused)
    }

    /// Lets the servers of a `set` miss it. Returns false if the other routers would not learn that at once.
    fn delete_instead(
        &mut self,
        root: &Handle,
        way: &Explanation,
        request: &RequestRef<'_>,
        (to, quiet): (ReplyTo, bool),
    ) -> bool {
        let ledger = &self.shared.invalidations;
        if !(way.places().iter()).all(|(server, key)| ledger.has_room_for(server, key)) {
            return false;
        }
        self.common.writes.refused.forget(&self.clean_up.name_of(request));
        self.calls.worker.sheds_set.set(true);
        walk::begin(self, root, request, to, quiet);
        self.calls.worker.sheds_set.set(false);
        true
    }

    /// Fails a write that has not entered the routes, as if each server on its `way` had missed it.
    pub(super) fn fail_unsent(
        &mut self,
        way: &Explanation,
        request: &RequestRef<'_>,
        (to, quiet): (ReplyTo, bool),
    ) {
        let error = UpstreamError::Late;
        let mut gets = FailureReply::Error;
        let mut deletes = false;
        for (server, key) in way.places() {
            gets = request.op.failure_at(server);
            if Fate::at(server, (request.op, key), error).deletes() {
                self.shared.invalidations.miss(server, key);
                deletes = true;
            }
        }
        // Pending deletes do not reach what the routes keep themselves, so such a write is cleaned up too.
        let is_covered =
            !deletes || self.is_open && way.places().len() == 1 && self.clean_up.has_only_pools();
        let reply = match is_covered {
            true => Reply::Failed { error, gets },
            false => Reply::server_error("earlier writes of the key take too long"),
        };
        walk::begin(self, &fixed::route(reply), request, to, quiet);
    }

    /// Answers a write with an error that leaves its item alone.
    pub(super) fn refuse(&mut self, request: &RequestRef<'_>, (to, quiet): (ReplyTo, bool)) {
        walk::begin(self, &fixed::route(DROPPED), request, to, quiet);
    }

    /// Notes a `set` or `delete` whose error goes to `to`, if that is a client and no pending delete stands for it.
    #[cold]
    pub(super) fn note_failed_write(&mut self, to: ReplyTo, request: &RequestRef<'_>, reply: ReplyRef<'_>) {
        let is_open = match reply {
            ReplyRef::Failed { error, .. } => !error.leaves_pending() && error != UpstreamError::Circle,
            ReplyRef::Encoded { kind, .. } => kind == Kind::ServerError,
        };
        let is_final = matches!(
            to,
            ReplyTo::Client { .. } | ReplyTo::Frame(_) | ReplyTo::Discard | ReplyTo::Unread { .. }
        );
        let is_clients = request.from != FROM_ROUTER && !is_own_name(request.key) && !request.key.is_empty();
        let is_checked = Fate::of(request.op, Event::RefusedByRoutes) == Fate::Checked;
        if self.forgets_write(to, request) {
            let earlier = self
                .own_writes
                .get_mut(to)
                .and_then(|own| own.follows_delete.take());
            if let Some(delete) = earlier {
                if !self.common.writes.refused.add((*delete).clone()) {
                    self.clean_up.save(&delete);
                }
                self.begin_clean_up();
            }
        } else if is_open
            && is_final
            && is_checked
            && is_clients
            && !request.has_condition()
            && !request.is_placeholder()
        {
            self.clean_up_later(to, request);
        }
    }

    /// Whether the write that replies to `to` is a `set` or a delete whose failure must leave its key as it is.
    pub(super) fn forgets_write(&mut self, to: ReplyTo, request: &RequestRef<'_>) -> bool {
        request.op.ignores_item()
            && !self.is_owed_delete(to, request)
            && (self.own_writes.get_mut(to)).is_some_and(|own| self.clean_up.forgets_writes_of(own.began_us))
    }

    /// Whether this is a delete whose error no application gets.
    fn is_owed_delete(&mut self, to: ReplyTo, request: &RequestRef<'_>) -> bool {
        let is_applications = request.from != FROM_ROUTER && request.from != FROM_REGION;
        request.op == Op::Delete && !(is_applications && self.awaited_write(to).is_some())
    }

    /// The client of the write that replies to `to`, and when that write arrived. `None` if no reply is expected.
    pub(super) fn awaited_write(&mut self, to: ReplyTo) -> Option<(ClientId, u64)> {
        let own = self.own_writes.get_mut(to)?;
        let awaited = (own.awaited_by?, own.began_us);
        (self.errors_for((to, false)) == Errors::Shown).then_some(awaited)
    }

    fn refused(&self, request: &RequestRef<'_>) -> Refused {
        Refused::new(request, &self.clean_up.name_of(request), unix(), self.now_us())
    }

    /// Leaves the key to a newer `set` that is under way, because the clean-up could delete its value.
    fn clean_up_later(&mut self, to: ReplyTo, request: &RequestRef<'_>) {
        let own = self.own_writes.get_mut(to);
        let ticket = own.as_ref().map(|own| own.ticket);
        let follows_delete = own.is_some_and(|own| own.follows_delete.is_some());
        let mut refused = self.refused(request);
        refused.is_owed = follows_delete || self.is_owed_delete(to, request);
        let is_same_item = |prefix: &[u8]| self.clean_up.is_same_item(&refused, prefix);
        let add = || self.common.writes.refused.add(refused.clone());
        let has_room = match ticket {
            Some(ticket) => self
                .common
                .writes
                .open
                .unless_superseded(ticket, is_same_item, add),
            None => Some(add()),
        };
        if has_room == Some(false) {
            self.clean_up.save(&refused);
        }
        self.begin_clean_up();
    }

    /// Starts the worker's task for the next batch of refused writes, unless it has one.
    pub(super) fn begin_clean_up(&mut self) {
        let is_due =
            self.common.writes.refused.has_any() && !host::without(host::Rule::RefusedWritesAreCleanedUp);
        if is_due && self.cleaner.is_none() {
            let route = Rc::clone(&self.clean_up) as Handle;
            let serving = self.serving.take();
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
            || self
                .servers
                .iter()
                .any(|(_, upstream)| upstream.has_writes() || upstream.awaits_add(self.now))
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
