//! Moves requests through the queues of the servers, and pauses the clients that fill them. That matters for large
//! values and for `noreply` requests, which a client's queue of replies does not limit.

use super::core::{Core, nearer};
use super::sessions::flow::Hold;
use super::sessions::session::Presence;
use crate::route::engine::walk::RequestSink as _;
use crate::upstream::queue::Class;
use crate::upstream::{PendingRequest, Standing};
use crate::wire::ids::{ClientId, ReplyTo, ServerId};
use crate::wire::request::{Op, ReplyFormat};

impl Core {
    /// Queues the request at the end of a server's send buffer, for which its window has no room.
    #[cold]
    pub(crate) fn let_wait(&mut self, server: ServerId, asked: PendingRequest, start: usize) {
        let sender = self.client(asked.to);
        let is_key_lease =
            || (self.servers.get(server)).is_some_and(|upstream| upstream.is_for_key_lease(start));
        let class = match (asked.op, asked.expect) {
            // The requests for a turn need no order. As writes of no client, they would end the priority of all others.
            (Op::Touch, _) if is_key_lease() => Class::Step,
            (Op::Get | Op::Gets, ReplyFormat::Retrieval | ReplyFormat::MetaGet) => Class::Read,
            (op, _) if op.is_get() && (sender.is_none() || asked.expect == ReplyFormat::MetaPeek) => {
                Class::Step
            }
            _ => Class::Write,
        };
        let is_droppable = class == Class::Read && self.is_for_clients_get(asked.to);
        let Some(upstream) = self.servers.get_mut(server) else {
            return;
        };
        let clients = &self.sessions.clients;
        let may_write = |client| {
            clients
                .get(client)
                .is_none_or(|client| client.writes_behind_reads)
        };
        let before = upstream.waiting_bytes();
        upstream.queue(
            asked,
            start,
            Standing {
                sender,
                class,
                is_droppable,
            },
            may_write,
            self.now,
        );
        if let Some(id) = sender
            && clients
                .get(id)
                .map_or(is_droppable, |client| client.presence == Presence::Left)
        {
            self.backpressure.departed.push(id);
        }
        self.backpressure.waiting_bytes += upstream.waiting_bytes() - before;
        if before == 0 && !self.backpressure.servers.contains(&server) {
            self.backpressure.servers.push(server);
        }
        let is_short = class == Class::Write && self.room_for_requests().is_none();
        if let Some(client) = sender.filter(|client| is_short || self.is_crowded_by(server, *client)) {
            self.hold_up(client, server);
        }
    }

    /// Whether the reply that goes to `to` serves a client's get, and neither a write nor the router.
    fn is_for_clients_get(&mut self, to: ReplyTo) -> bool {
        let recipient = self.calls.recipient(to);
        let is_clients = matches!(
            recipient,
            ReplyTo::Client { .. } | ReplyTo::Frame(_) | ReplyTo::Key { .. } | ReplyTo::Line { .. }
        );
        is_clients && self.own_writes.get_mut(recipient).is_none()
    }

    fn is_crowded_by(&self, server: ServerId, client: ClientId) -> bool {
        self.servers
            .get(server)
            .is_some_and(|upstream| upstream.is_crowded_by(client))
    }

    /// Pauses a client until a server has caught up.
    #[cold]
    pub(super) fn hold_up(&mut self, id: ClientId, server: ServerId) {
        if let Some(client) = self.sessions.clients.get_mut(id)
            && !client.flow.is_held_by(Hold::Server)
        {
            client.flow.hold(Hold::Server);
            self.backpressure.clients.push((id, server));
        }
    }

    /// Sends the waiting requests for which there is room now, and resumes their clients.
    #[inline]
    pub(super) fn relieve_queues(&mut self) {
        if !self.backpressure.servers.is_empty() || !self.backpressure.clients.is_empty() {
            self.relieve();
        }
    }

    #[cold]
    fn relieve(&mut self) {
        self.drop_gets_of_departed();
        let mut waiting_bytes = 0;
        for id in std::mem::take(&mut self.backpressure.servers) {
            let Some(upstream) = self.servers.get_mut(id) else {
                continue;
            };
            upstream.send_waiting(self.now);
            waiting_bytes += upstream.waiting_bytes();
            self.nearest = nearer(self.nearest, upstream.deadline());
            if upstream.has_waiting() && !self.backpressure.servers.contains(&id) {
                self.backpressure.servers.push(id);
            }
            if upstream.unsent() {
                self.mark_server(id);
            }
            self.report_failures(id);
        }
        self.backpressure.waiting_bytes = waiting_bytes;
        let is_short = self.room_for_requests().is_none();
        let servers = &self.servers;
        let sessions = &mut self.sessions;
        self.backpressure.clients.retain(|&(id, server)| {
            let is_held = servers.get(server).is_some_and(|upstream| {
                upstream.is_crowded() || upstream.is_crowded_by(id) || is_short && upstream.has_waiting()
            });
            if !is_held {
                sessions.release(id, Hold::Server);
            }
            is_held
        });
    }
}
