//! Drops the waiting gets of clients that have left, so that the servers do no work in vain.
//!
//! The end of a client's stream proves nothing, because some clients close their sending side after their last request, and
//! go on reading. They do that at once, whereas a client that gives up has waited first. A dropped get never becomes a
//! miss: its connection is closed without a reply.

use std::task::Context;
use std::time::Duration;

use super::core::Core;
use super::sessions::session::Presence;
use crate::net::socket::Read;
use crate::wire::ids::ClientId;

/// A client that closes its side sooner after its last request still waits for the replies.
const HALF_CLOSE_WITHIN: Duration = Duration::from_millis(50);

impl Core {
    /// Handles the end of a client's stream.
    pub(super) fn note_end_of_stream(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        if client.presence != Presence::Open || client.queue.is_empty() {
            return;
        }
        let waited = Duration::from_micros(self.now.0.saturating_sub(client.heard_at.0));
        if waited <= HALF_CLOSE_WITHIN {
            client.presence = Presence::MayHalfClose;
            return;
        }
        for server in &self.backpressure.servers {
            if let Some(upstream) = self.servers.get_mut(*server) {
                upstream.note_client_timeout(waited, self.now);
            }
        }
        self.lose_client(id);
    }

    /// Looks for the end of the stream of a paused client that has no further requests, as between the portions of a multiget.
    #[cold]
    pub(super) fn watch_paused(&mut self, id: ClientId, scratch: &mut [u8]) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let is_watched =
            client.presence == Presence::Open && client.input.is_empty() && !client.queue.is_empty();
        if !is_watched || !client.socket.has_peer_closed(&client.waker) {
            return;
        }
        match client
            .socket
            .read(&mut Context::from_waker(&client.waker), scratch)
        {
            Ok(Read::Pending) => {}
            Ok(Read::Eof) => self.note_end_of_stream(id),
            // Further requests came before the close, so the time between the last one and the close is unknown.
            Ok(Read::Full(length) | Read::Drained(length)) => {
                self.sessions.counters.bytes_read.add(length as u64);
                client.input.extend_from_slice(&scratch[..length]);
                client.presence = Presence::MayHalfClose;
            }
            Err(error) => self.client_gone(id, &error),
        }
    }

    /// Notes that a client will read none of the replies that it has asked for.
    pub(super) fn lose_client(&mut self, id: ClientId) {
        let now_us = self.now_us();
        if let Some(client) = self.sessions.clients.get_mut(id)
            && !client.queue.is_empty()
        {
            client.presence = Presence::Left;
            for key in client.take_lacking_keys() {
                self.common.writes.shed_gets.note(client.from, key, now_us);
            }
            if !self.backpressure.servers.is_empty() {
                self.backpressure.departed.push(id);
            }
        }
    }

    /// Fails the waiting gets of the clients that have left. The caller reports the failures.
    pub(super) fn drop_gets_of_departed(&mut self) {
        for id in std::mem::take(&mut self.backpressure.departed) {
            let mut has_dropped = false;
            for server in &self.backpressure.servers {
                if let Some(upstream) = self.servers.get_mut(*server) {
                    has_dropped |= upstream.drop_gets_of(id, self.now);
                }
            }
            if has_dropped && let Some(client) = self.sessions.clients.get_mut(id) {
                client.hang_up();
                self.sessions.mark(id);
            }
        }
    }
}
