//! Keeps the writes of a key in order across clients and workers. [`OpenWrites`](super::writes::open_writes) decides which write
//! waits, and this module lets it wait before it enters the routes.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use invalidation::Doubt;
use servers::clock::{self, Micros};
use servers::server::{FailureReply, Server};

use super::core::Core;
use super::writes::held_write::{Ended, HeldWrite};
use super::writes::open_writes::{Arrival, Stage, Ticket};
use super::writes::own_writes::{OwnWrite, recipient};
use super::writes::unparsed::UnparsedWrite;
use crate::route::engine::reloads::ConfigId;
use crate::route::engine::requester::{Departure, Requester};
use crate::route::engine::walk::{self, Way};
use crate::route::engine::{Explanation, Handle, Tried};
use crate::route::pool::server;
use crate::timeouts::HOLD_AFTER_TIMEOUT;
use crate::wire::fate::{Event, Fate};
use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, RequestRef};

impl Core {
    /// Routes a client's write. One that `follows_get` must first wait for its client's earlier gets of the key.
    #[inline(never)]
    pub(super) fn begin_write(
        &mut self,
        (id, follows_get): (ClientId, bool),
        root: &Handle,
        request: &RequestRef<'_>,
        (mut to, quiet): (ReplyTo, bool),
    ) {
        let mut awaited_by = if quiet { None } else { Some(id) };
        if let ReplyTo::Discard = to {
            let number = self.own_writes.last_unread.wrapping_add(1);
            self.own_writes.last_unread = number;
            to = ReplyTo::Unread { id, number };
            awaited_by = None;
        }
        let bare = self.clean_up.bare(request.key);
        let arrival = Arrival {
            key: self.common.writes.open.hash(bare),
            op: request.op,
            sender: (self.number, id),
            routes: ConfigId::of(&self.config),
            at_us: self.now_us(),
        };
        let prefix = &request.key[..request.key.len() - bare.len()];
        if matches!(request.op, Op::Add | Op::Delete) {
            self.note_lock(id, request.op, arrival.key);
        }
        let unparsed = self.take_unparsed(id, arrival.key);
        let open = &self.common.writes.open;
        let (ticket, stage) = match unparsed {
            Some(write) => (write.ticket, open.begin_reserved(write.ticket, arrival, prefix)),
            None => open.begin(arrival, prefix),
        };
        // The ticket comes first. A worker that has overtaken this one in a pause has then noticed that pause.
        if self.is_catching_up() && self.was_left_in_pause(id, request.op, (to, quiet)) {
            self.common
                .writes
                .open
                .end(ticket, Kind::ServerError, self.now_us());
            return self.refuse(request, (to, quiet));
        }
        let way = match stage {
            Stage::Waiting => self.way_behind_others(ticket, request),
            _ => None,
        };
        let is_held = follows_get || way.is_some();
        // The worker's own time can be older than the request.
        let resent_at = (request.op == Op::Delete && unparsed.is_none() && self.has_one_request(id))
            .then(|| Micros(clock::micros()));
        let recipient = recipient(to).expect("a client's write has a recipient");
        (self.own_writes.by_recipient).insert(
            recipient,
            OwnWrite {
                ticket,
                began_us: unparsed.map_or(arrival.at_us, |write| write.since_us),
                awaited_by,
                is_held,
                resent_at,
                is_conditional_delete: request.op == Op::Delete
                    && request.has_condition()
                    && self.config.is_only_sharded(),
                replaces: None,
                follows_delete: None,
            },
        );
        match is_held {
            true => self.hold_write((ticket, way), follows_get, request, (to, quiet)),
            false if unparsed.is_some() && self.is_given_up(to, request) => self.refuse(request, (to, quiet)),
            false => self.send_write((Some(id), ticket), root, request, (to, quiet)),
        }
    }

    fn has_one_request(&self, id: ClientId) -> bool {
        (self.sessions.clients.get(id)).is_some_and(|client| client.queue.len() == 1)
    }

    /// The place that a client's next write has got while it was [unparsed](super::writes::unparsed).
    #[inline]
    fn take_unparsed(&mut self, id: ClientId, key: u64) -> Option<UnparsedWrite> {
        let now_us = self.now_us();
        let end = |ticket| self.common.writes.open.end(ticket, Kind::ServerError, now_us);
        self.held_inputs.of(id)?.take(key, end)
    }

    /// The client that expects the reply to the write for which `to` works.
    pub(super) fn requester_of(&mut self, to: ReplyTo) -> Option<Requester> {
        let recipient = self.calls.recipient(to);
        let (id, since_us) = self.awaited_write(recipient)?;
        let resent_at = self.own_writes.get_mut(recipient)?.resent_at;
        let client = self.sessions.clients.get(id);
        Some(Requester {
            resent_at,
            departure: client.map_or_else(Departure::past, |client| client.departure.clone()),
            since_us,
            is_only_way: self.calls.is_only_way(to),
        })
    }

    #[cold]
    fn is_given_up(&mut self, to: ReplyTo, request: &RequestRef<'_>) -> bool {
        (self.requester_of(to)).is_some_and(|requester| requester.has_given_up(request.op))
    }

    #[inline]
    fn send_write(
        &mut self,
        (client, ticket): (Option<ClientId>, Ticket),
        root: &Handle,
        request: &RequestRef<'_>,
        (to, quiet): (ReplyTo, bool),
    ) {
        if self.common.writes.shed_gets.may_have_any()
            && client.is_some_and(|client| self.sheds_store((client, root), request, (to, quiet)))
        {
            return;
        }
        if self.common.writes.refused.has_any() {
            self.replace_refused(request, to);
        }
        if walk::begin(self, root, request, to, quiet) == Way::InSteps {
            self.advance(ticket, Stage::InSteps);
        }
    }

    /// Keeps the clean-up of a refused write away from the value of this newer one.
    #[cold]
    fn replace_refused(&mut self, request: &RequestRef<'_>, to: ReplyTo) {
        let table = &self.common.writes.refused;
        let name = self.clean_up.name_of(request);
        match request.op {
            Op::Delete if request.has_condition() || request.owned().keeps_item() => {}
            // These replace the stale value, leave a pending delete, or are refused in their turn.
            Op::Set | Op::Delete => {
                if let Some(own) = self.own_writes.get_mut(to) {
                    own.follows_delete = table.get(&name).filter(|refused| refused.is_owed).map(Box::new);
                }
                table.forget(&name);
            }
            Op::Add | Op::Replace | Op::Cas if let Some(own) = self.own_writes.get_mut(to) => {
                own.replaces = table.get(&name).map(Box::new);
            }
            _ => {}
        }
    }

    fn advance(&self, ticket: Ticket, stage: Stage) {
        (self.common.writes.open).advance(ticket, (stage, ConfigId::of(&self.config)), self.now_us());
    }

    /// Whether the failed request that replies to `to` is a conditional delete whose client gets the error. It leaves no
    /// pending delete, which would also remove an item with another cas unique, such as the next holder's lock.
    #[cold]
    pub(super) fn spares_item(&mut self, to: ReplyTo, server: &Server) -> bool {
        let own = self.own_writes.get_mut(self.calls.origin(to));
        server.set_failure() == FailureReply::Error && own.is_some_and(|own| own.is_conditional_delete)
    }

    pub(super) fn note_in_line(&mut self, to: ReplyTo) {
        if let Some(ticket) = self.own_writes.get_mut(to).map(|own| own.ticket) {
            self.advance(ticket, Stage::InLine);
        }
    }

    /// The way of a write that must wait, unless the earlier writes are no later than its servers usually are.
    #[cold]
    fn way_behind_others(&self, ticket: Ticket, request: &RequestRef<'_>) -> Option<Box<Explanation>> {
        let way = self.clean_up.way_of(request);
        let usual_us = |server| self.shared.invalidations.replica(server).reply_times().usual_us();
        let usual_us = way.servers().iter().map(|server| usual_us(server)).max();
        let stage = self.common.writes.open.expect(ticket, usual_us.unwrap_or(0));
        (stage == Stage::Waiting && !host::without(host::Rule::WritesKeepTheirOrder)).then(|| Box::new(way))
    }

    #[cold]
    fn hold_write(
        &mut self,
        (ticket, way): (Ticket, Option<Box<Explanation>>),
        follows_get: bool,
        request: &RequestRef<'_>,
        whom: (ReplyTo, bool),
    ) {
        let mut timeout = Duration::ZERO;
        let mut longest = Duration::ZERO;
        let mut server = None;
        if let Some(way) = way {
            let timeouts = way.servers().iter().map(|server| server.server_timeout);
            timeout = timeouts.max().unwrap_or_default();
            longest = timeout + HOLD_AFTER_TIMEOUT;
            server = self.first_server(&way);
            if way.servers().len() != 1 || self.common.writes.open.has_steps(ticket) {
                timeout = longest;
            }
        } else {
            self.advance(ticket, Stage::InSteps);
        }
        let route: Handle = Rc::new(HeldWrite {
            writes: Arc::clone(&self.common.writes),
            ticket,
            timeout,
            longest,
            server,
            began_us: self.began_micros,
            follows_get,
        });
        walk::begin_task(self, &route, Tried::default(), request.owned(), whom);
    }

    /// The route to the first server on this way. A write to replicas has none, because it goes to all of them at once.
    fn first_server(&self, way: &Explanation) -> Option<Handle> {
        let is_replica = |server| (self.config.replicated.iter()).any(|pool| pool.servers.contains(server));
        let first = way.servers().first().filter(|first| !is_replica(first))?;
        let (id, _) = (self.servers.iter()).find(|(_, upstream)| upstream.destination == *first)?;
        Some(server::over(id, first))
    }

    /// Routes the write of a [`HeldWrite`] task, which has ended with `reply`. Returns false for any other task.
    pub(super) fn end_hold(
        &mut self,
        (client, request): (Option<ClientId>, &RequestRef<'_>),
        whom: (ReplyTo, bool),
        reply: &Reply,
    ) -> bool {
        let Some(own) = self.own_writes.get_mut(whom.0).filter(|own| own.is_held) else {
            return false;
        };
        own.is_held = false;
        let ticket = own.ticket;
        let root = Rc::clone(&self.root);
        let silent = if matches!(whom.0, ReplyTo::Unread { .. }) {
            client
        } else {
            None
        };
        let serving = std::mem::replace(&mut self.serving, silent);
        match Ended::of(reply) {
            _ if self.is_given_up(whom.0, request) => self.refuse(request, whom),
            Ended::InTurn => self.send_write((client, ticket), &root, request, whom),
            // The write fails at that server without being sent, so a failover route still goes on to its next child.
            Ended::SilentServer => {
                let server = self.clean_up.way_of(request).servers().first().cloned();
                self.own_writes
                    .silent_servers
                    .extend(recipient(whom.0).zip(server));
                // The silence has also ended the read lease, for which this write must not wait in addition.
                let root = match self.shared.gate.is_open() {
                    true => Rc::clone(&self.closed.routes.borrow()),
                    false => root,
                };
                self.send_write((client, ticket), &root, request, whom);
            }
            Ended::Stuck => self.fail_stuck(ticket, request, whom),
        }
        self.serving = serving;
        true
    }

    /// Fails a write that has waited in vain, like one that has timed out in the queue of its servers.
    #[cold]
    fn fail_stuck(&mut self, ticket: Ticket, request: &RequestRef<'_>, whom: (ReplyTo, bool)) {
        let way = self.clean_up.way_of(request);
        if self.forgets_write(whom.0, request)
            || (way.servers().first()).is_some_and(|server| self.spares_item(whom.0, server))
        {
            return self.refuse(request, whom);
        }
        if Fate::of(request.op, Event::StuckBehindStore).is_in_doubt() {
            let doubt = || Doubt::of_all(&self.shared.invalidations, way.places().to_vec()).into();
            self.common.writes.open.doubt_obstacles(ticket, doubt);
        }
        self.fail_unsent(&way, request, whom);
    }

    /// Ends the write whose reply goes to `to`, if it is one.
    #[inline]
    pub(super) fn end_write(&mut self, to: ReplyTo, kind: Kind) {
        let Some(own) = self.own_writes.remove(to) else {
            return;
        };
        if let Some(refused) = own.replaces
            && kind == Kind::Stored
        {
            self.common.writes.refused.end(&refused);
        }
        self.common.writes.open.end(own.ticket, kind, self.now_us());
    }

    /// Lets later writes wait for those of a client that has closed its connection.
    pub(super) fn leave_writes(&self, id: ClientId) {
        let Some(client) = self.sessions.clients.get(id) else {
            return;
        };
        client.departure.note();
        if !client.queue.is_empty() {
            let own = self.own_writes.by_recipient.values();
            for own in own.filter(|own| own.awaited_by == Some(id)) {
                self.common.writes.open.leave(own.ticket);
            }
        }
    }

    /// Ends the writes that have no way to a reply after a panic, so that they hold up no other.
    #[cold]
    pub(super) fn forget_writes(&mut self) {
        let now_us = self.now_us();
        self.own_writes.silent_servers.clear();
        for (_, own) in self.own_writes.by_recipient.extract_if(|_, own| !own.is_held) {
            self.common.writes.open.end(own.ticket, Kind::ServerError, now_us);
        }
    }
}
