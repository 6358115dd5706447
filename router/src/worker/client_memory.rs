//! Keeps a worker's clients within its part of `--client-memory`:
//!
//! 1. Long requests wait for their share of it ([`uploads`](super::sessions::uploads)).
//! 2. Gets of large values wait while unread replies take their share ([`flight`](super::sessions::flight)).
//! 3. Clients that have stalled are closed if others wait for their memory.
//! 4. At the limit, the largest users are closed. A worker may exceed its part while all workers together use less
//!    than half, because the size of a reply is known only when it arrives.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use servers::clock::Micros;
use tracing::warn;

use super::core::{Core, nearer};
use super::sessions::Client;
use super::sessions::flight::Unread;
use super::sessions::uploads::Upload;
use crate::wire::ids::ClientId;

/// A request of this size needs a reservation if it arrives in parts.
const LONG_REQUEST_BYTES: usize = 32 << 10;
/// The free space behind a long request, so that the read of its end shows whether the socket is empty.
const SLACK_BYTES: usize = 4 << 10;
/// The eighths of the limit for long requests.
const UPLOAD_EIGHTHS: u64 = 2;
/// The eighths of the limit from which unread replies count as many, and as too many.
const UNREAD_EIGHTHS: (u64, u64) = (4, 5);
/// A client has stalled if it makes no [progress](Client::note_transfer) for this long.
const STALL: Duration = Duration::from_secs(5);
/// How often a worker looks for stalled clients while others wait.
const STALL_CHECK: Duration = Duration::from_millis(250);
/// The least time between two log lines of one worker about closed clients.
const REPORT: Duration = Duration::from_secs(10);

impl Core {
    fn eighths(&self, count: u64) -> u64 {
        self.settings.client_memory / 8 * count
    }

    fn upload_limit_bytes(&self) -> usize {
        usize::try_from(self.eighths(UPLOAD_EIGHTHS)).unwrap_or(usize::MAX)
    }

    /// Appends `received` to a client's input, and makes room for the `additional` bytes that its next request then
    /// lacks. Pauses the client if there is no memory for them.
    pub(super) fn await_rest(&mut self, id: ClientId, received: &[u8], additional: usize) {
        let limit_bytes = self.upload_limit_bytes();
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let whole_bytes = client.input.len() + received.len() + additional;
        if client.upload == Upload::None && whole_bytes >= LONG_REQUEST_BYTES && additional >= SLACK_BYTES {
            client.upload = self
                .sessions
                .uploads
                .claim(id, whole_bytes + SLACK_BYTES, limit_bytes);
            client.holds_since = Some(self.now);
            // A client that stores large values probably reads them too.
            client.usual.learn(whole_bytes);
        }
        match client.upload {
            Upload::None => client.input.reserve(received.len() + additional.max(SLACK_BYTES)),
            Upload::Waiting => {}
            Upload::Admitted { .. } if client.input.capacity() > whole_bytes => {}
            Upload::Admitted { .. } => client.input = copy_of(&client.input, whole_bytes + SLACK_BYTES),
        }
        client.input.extend_from_slice(received);
        if client.upload == Upload::Waiting {
            self.pause(id);
        }
        self.enforce_client_memory(id);
    }

    /// Ends the reservation of a client whose long request was dispatched. `rest` is the input behind it, and gets a
    /// buffer of its own size.
    #[cold]
    pub(super) fn end_upload(&mut self, id: ClientId, rest: &mut BytesMut) {
        if let Some(client) = self.sessions.clients.get_mut(id) {
            let upload = std::mem::replace(&mut client.upload, Upload::None);
            self.sessions.uploads.end(upload);
            *rest = copy_of(rest, rest.len());
        }
    }

    /// Resumes the clients for which there is memory now, and closes the stalled ones that others wait for.
    #[inline]
    pub(super) fn share_client_memory(&mut self) {
        if self.is_memory_awaited() || self.client_memory.check_at.is_some() {
            self.serve_memory_queues();
        }
    }

    #[inline]
    fn is_memory_awaited(&self) -> bool {
        self.sessions.uploads.has_waiting() || self.sessions.flight.awaits_readers()
    }

    #[cold]
    fn serve_memory_queues(&mut self) {
        if self
            .client_memory
            .check_at
            .take_if(|at| *at <= self.now)
            .is_some()
        {
            self.close_stalled_clients();
            self.close_largest_clients();
        }
        while let Some((id, upload)) = self.sessions.uploads.next(self.upload_limit_bytes()) {
            match self.sessions.clients.get_mut(id) {
                Some(client) => {
                    client.upload = upload;
                    self.go_on_reading(id);
                }
                None => self.sessions.uploads.end(upload),
            }
        }
        let check_at = self.client_memory.check_at.unwrap_or(self.now.after(STALL_CHECK));
        self.client_memory.check_at = (self.is_memory_awaited() || self.exceeds_part()).then_some(check_at);
        self.nearest = nearer(self.nearest, self.client_memory.check_at);
    }

    fn close_stalled_clients(&mut self) {
        let (uploads, flight) = (&self.sessions.uploads, &self.sessions.flight);
        let is_in_the_way = |client: &Client| {
            let has_unread = client.out.len() > client.sent && client.withheld == 0;
            let has_room = matches!(client.upload, Upload::Admitted { .. });
            flight.awaits_readers() && has_unread
                || uploads.has_waiting() && has_room && (has_unread || !client.paused)
        };
        let is_slow = |client: &Client| {
            client
                .holds_since
                .is_some_and(|since| since.after(STALL) <= self.now)
        };
        let clients = self.sessions.clients.iter();
        let stalled: Vec<_> = clients
            .filter_map(|(id, client)| (is_slow(client) && is_in_the_way(client)).then_some(id))
            .collect();
        // Clients often stall together. A new client must not wait until each of them has had its turn.
        self.sessions.uploads.prefer_newest(stalled.len().div_ceil(2));
        self.sessions.flight.prefer_newest(stalled.len().div_ceil(2));
        for id in stalled {
            self.close_for_memory(id);
        }
    }

    /// Sends long requests before the turn ends. Their bytes are still in the CPU's cache, and the send buffers stay
    /// small enough to be reused. A larger one would need new pages in each turn.
    #[cold]
    pub(super) fn flush_long_requests(&mut self) {
        for id in &self.dirty_servers {
            if let Some(upstream) = self.servers.get_mut(*id)
                && upstream.unsent_bytes() >= LONG_REQUEST_BYTES
            {
                // The server stays in the list, so the end of the turn reports its failures and sets its deadline.
                upstream.flush(self.now);
            }
        }
    }

    /// Sends long replies before the turn ends. Their bytes are still in the CPU's cache, and the next long reply can
    /// reuse the buffer.
    #[cold]
    pub(super) fn flush_long_replies(&mut self) {
        let sessions = &mut self.sessions;
        for id in &sessions.dirty {
            if let Some(client) = sessions.clients.get_mut(*id)
                && client.out.len() >= LONG_REQUEST_BYTES
                && (client.sent, client.withheld) == (0, 0)
                && client.relay.is_none()
            {
                // The client stays in the list, so the end of the turn counts its memory and resumes it.
                let written = client.flush(&mut sessions.buffers);
                sessions.counters.bytes_written.add(written as u64);
                client.note_transfer(written, self.now);
            }
        }
    }

    /// Updates a client's memory count, and closes clients if the worker is over its limit.
    pub(super) fn enforce_client_memory(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let (holds, replies) = (client.holds(), client.reply_bytes());
        if holds == 0 {
            client.holds_since = None;
        } else if client.holds_since.is_none() || client.counted_replies == 0 && replies > 0 {
            client.holds_since = Some(self.now);
        }
        let held = std::mem::replace(&mut client.counted, holds);
        let before = std::mem::replace(&mut client.counted_replies, replies);
        self.count_memory(held, holds);
        self.count_replies(before, replies);
        if self.exceeds_part() {
            // The worker checks again later, because the clients of other workers may grow meanwhile.
            (self.client_memory.check_at).get_or_insert(self.now.after(STALL_CHECK));
            self.close_largest_clients();
        }
    }

    fn exceeds_part(&self) -> bool {
        self.sessions.counters.client_memory.get() > self.settings.client_memory
    }

    /// Closes the clients that have held the most memory for the longest time, until the worker is within its limit.
    fn close_largest_clients(&mut self) {
        let half = self.settings.client_memory * self.settings.threads as u64 / 2;
        while self.exceeds_part() && self.common.client_bytes.load(Ordering::Relaxed) > half {
            let clients = self.sessions.clients.iter();
            let Some((greediest, _)) = clients.max_by_key(|(_, client)| greed(client, self.now)) else {
                return;
            };
            self.close_for_memory(greediest);
        }
    }

    /// Returns the memory of a client that is gone.
    pub(super) fn release_client_memory(&mut self, client: &Client) {
        self.count_memory(client.counted, 0);
        self.sessions.uploads.end(client.upload);
        self.count_replies(client.counted_replies, 0);
    }

    /// Records that a client held `before` bytes, and holds `after` now.
    fn count_memory(&self, before: usize, after: usize) {
        if before != after {
            let (own, change) = (
                &self.sessions.counters.client_memory,
                (after as u64).wrapping_sub(before as u64),
            );
            own.set(own.get().wrapping_add(change));
            self.common.client_bytes.fetch_add(change, Ordering::Relaxed);
        }
    }

    /// Records that a client's replies took `before` bytes, and take `after` now.
    fn count_replies(&mut self, before: usize, after: usize) {
        let bytes = self.client_memory.reply_bytes + after as u64 - before as u64;
        self.client_memory.reply_bytes = bytes;
        let unread = if bytes < self.eighths(UNREAD_EIGHTHS.0) {
            Unread::Few
        } else if bytes < self.eighths(UNREAD_EIGHTHS.1) {
            Unread::Many
        } else {
            Unread::TooMany
        };
        self.sessions.flight.note_unread(unread);
    }

    #[cold]
    fn close_for_memory(&mut self, id: ClientId) {
        let reported_at = &mut self.client_memory.reported_at;
        if reported_at.is_none_or(|at| at.after(REPORT) <= self.now) {
            *reported_at = Some(self.now);
            let client = self
                .sessions
                .clients
                .get(id)
                .and_then(|client| client.socket.peer());
            warn!(
                client = client.map(tracing::field::display),
                "closing clients to free --client-memory: look for clients that stop in a request, do not read, or get many large values at once, or raise the limit"
            );
        }
        self.sessions.counters.connections_over_memory.add(1);
        self.disconnect(id);
    }
}

fn copy_of(bytes: &[u8], capacity: usize) -> BytesMut {
    let mut copy = BytesMut::with_capacity(capacity);
    copy.extend_from_slice(bytes);
    copy
}

/// Scores a client for disconnection at the limit: bytes held times the time without progress. The time in a queue
/// is not the client's fault.
fn greed(client: &Client, now: Micros) -> u128 {
    let is_queued = client.counted_replies == 0 && (client.awaits_turn || client.upload == Upload::Waiting);
    let since = client.holds_since.filter(|_| !is_queued);
    let held_us = since.map_or(0, |since| now.0.saturating_sub(since.0));
    client.counted as u128 * u128::from(held_us + 1)
}
