//! Keeps a worker's clients within its part of `--client-memory`:
//!
//! 1. Long requests wait for their [share](super::sessions::allowance) of it. A write that takes several steps, as one to
//!    replicas does, is [booked](super::sessions::write_memory) until its reply, so short ones can wait too.
//! 2. Values for which there is no room are [dropped](super::sessions::dropped), and requested again later.
//! 3. Clients that have stalled are closed if others wait for their memory.
//! 4. At the limit, the largest users are closed. A worker may exceed its part while all workers together use less
//!    than half, because some values cannot be dropped.

use std::time::Duration;

use bytes::BytesMut;
use servers::clock::Micros;
use tracing::warn;

use super::core::{Core, nearer};
use super::sessions::Client;
use super::sessions::flow::Hold;
use super::sessions::reservations::{Reservation, Room};
use super::sessions::write_memory::{Booked, Length};
use crate::wire::ids::ClientId;
use crate::wire::request::OwnedRequest;

/// A request of this size needs a reservation if it arrives in parts.
const LONG_REQUEST_BYTES: usize = 32 << 10;
/// The free space behind a long request, so that the read of its end shows whether the socket is empty.
const SLACK_BYTES: usize = 4 << 10;
/// A request that lacks so many bytes is a write, because no other one announces as many.
const VALUE_MIN_BYTES: usize = 512;
/// A write to replicas holds its value so many times: as the request and as the replicas' copy of it, and in the send
/// buffers of two servers.
const REPLICATED_WRITE_COPIES: usize = 4;
/// A client has stalled if it makes no [progress](super::sessions::meter::Booking::note_transfer) for this long.
const STALL: Duration = Duration::from_secs(5);
/// How often a worker looks for stalled clients while others wait.
const STALL_CHECK: Duration = Duration::from_millis(250);
/// The least time between two log lines of one worker about closed clients.
const REPORT: Duration = Duration::from_secs(10);

impl Core {
    pub(super) fn room_for_requests(&self) -> Room {
        let dropped_bytes = self.sessions.downloads.reserved_bytes();
        let allowance = self.sessions.meter.allowance();
        allowance.room_for_requests(self.dispatched_bytes(), dropped_bytes)
    }

    /// The memory of the requests that have left their clients' buffers.
    fn dispatched_bytes(&self) -> usize {
        let allowance = self.sessions.meter.allowance();
        self.backpressure.waiting_bytes + self.client_memory.writes.shared_bytes(allowance)
    }

    fn copies_of_a_write(&self) -> usize {
        if self.config.replicated.is_empty() {
            1
        } else {
            REPLICATED_WRITE_COPIES
        }
    }

    /// Books a client's request that runs as a task, unless it is a get, which has no value yet.
    pub(super) fn book_task(&mut self, id: ClientId, request: &OwnedRequest) -> Booked {
        if request.op.is_get() {
            return Booked::default();
        }
        let len_bytes = request.wire.len();
        let client = self.sessions.clients.get(id);
        let is_upload = client.is_some_and(|client| client.upload() != Reservation::None);
        let length = if is_upload || len_bytes >= LONG_REQUEST_BYTES {
            Length::Long
        } else {
            Length::Short
        };
        let copies_bytes = len_bytes * self.copies_of_a_write();
        self.client_memory.writes.book(copies_bytes, length)
    }

    /// Whether a further request would have to wait for memory. Clients are then read in small steps.
    #[inline]
    pub(super) fn lacks_room_for_requests(&self) -> bool {
        self.sessions.uploads.has_waiting()
            || !self.client_memory.writes.is_empty() && self.room_for_requests().is_none()
    }

    #[inline]
    fn has_room_for_short_write(&self) -> bool {
        (self.client_memory.writes).has_own_room(self.sessions.meter.allowance())
            || !self.lacks_room_for_requests()
    }

    /// Whether a write that has arrived as a whole may have to [wait](Self::write_awaits_memory).
    #[inline]
    pub(super) fn may_writes_await_memory(&self) -> bool {
        !self.client_memory.writes.line.is_empty() || !self.has_room_for_short_write()
    }

    /// Holds a client, and returns true, if there is no memory for the write at `offset` of its input.
    #[cold]
    pub(super) fn write_awaits_memory(&mut self, id: ClientId, offset: usize) -> bool {
        if self.client_memory.writes.admitted == Some(id) && self.has_room_for_short_write() {
            return false;
        }
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return false;
        };
        if offset == 0 && client.upload() != Reservation::None {
            return false;
        }
        client.flow.hold(Hold::Memory);
        self.client_memory.writes.line.push_back(id);
        true
    }

    fn admit_short_writes(&mut self) {
        while self.has_room_for_short_write()
            && let Some(id) = self.client_memory.writes.line.pop_front()
        {
            if let Some(client) = self.sessions.clients.get_mut(id) {
                client.flow.release(Hold::Memory);
                self.client_memory.writes.admitted = Some(id);
                self.go_on_reading(id);
                self.client_memory.writes.admitted = None;
            }
        }
    }

    pub(super) fn room_for_dropped(&self) -> Room {
        let request_bytes = self.sessions.uploads.reserved_bytes() + self.dispatched_bytes();
        self.sessions.meter.allowance().room_for_dropped(request_bytes)
    }

    /// Appends `received` to a client's input, and makes room for the `additional` bytes that its next request then
    /// lacks. Pauses the client if there is no memory for them.
    pub(super) fn await_rest(&mut self, id: ClientId, received: &[u8], additional: usize) {
        let room = self.room_for_requests();
        let is_short = self.lacks_room_for_requests();
        // A client that waits before the rest of its value is read holds less.
        let is_value =
            additional >= SLACK_BYTES || additional >= VALUE_MIN_BYTES && !self.has_room_for_short_write();
        let copies = self.copies_of_a_write();
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let whole_bytes = client.input.len() + received.len() + additional;
        if client.upload() == Reservation::None && (whole_bytes >= LONG_REQUEST_BYTES || is_short) && is_value
        {
            client.set_upload(
                self.sessions
                    .uploads
                    .reserve(id, whole_bytes * copies + SLACK_BYTES, room),
            );
            client.memory.note_progress(self.now);
        }
        match client.upload() {
            Reservation::None => client.input.reserve(received.len() + additional.max(SLACK_BYTES)),
            Reservation::Waiting => {}
            Reservation::Admitted { .. } if client.input.capacity() > whole_bytes => {}
            Reservation::Admitted { .. } => client.input = copy_of(&client.input, whole_bytes + SLACK_BYTES),
        }
        client.input.extend_from_slice(received);
        if client.upload() == Reservation::Waiting {
            self.pause(id);
        }
        self.enforce_client_memory(id);
    }

    /// Ends the reservation of a client whose long request was dispatched. `rest` is the input behind it, and gets a
    /// buffer of its own size.
    #[cold]
    pub(super) fn end_upload(&mut self, id: ClientId, rest: &mut BytesMut) {
        if let Some(client) = self.sessions.clients.get_mut(id) {
            self.sessions.uploads.end(client.set_upload(Reservation::None));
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
        self.sessions.uploads.has_waiting()
            || self.sessions.downloads.has_waiting()
            || !self.client_memory.writes.line.is_empty()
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
            self.end_standstill();
            self.close_largest_clients();
        }
        while let Some((id, upload)) = self.sessions.uploads.next(self.room_for_requests()) {
            match self.sessions.clients.get_mut(id) {
                Some(client) => {
                    client.set_upload(upload);
                    self.go_on_reading(id);
                }
                None => self.sessions.uploads.end(upload),
            }
        }
        self.admit_short_writes();
        while let Some((id, reservation)) = self.sessions.downloads.next(self.room_for_dropped()) {
            self.download(id, reservation);
        }
        let check_at = self.client_memory.check_at.unwrap_or(self.now.after(STALL_CHECK));
        self.client_memory.check_at = (self.is_memory_awaited() || self.exceeds_part()).then_some(check_at);
        self.nearest = nearer(self.nearest, self.client_memory.check_at);
    }

    /// Admits a client without room if all memory holds replies that wait behind dropped values.
    fn end_standstill(&mut self) {
        let is_read = self
            .sessions
            .clients
            .iter()
            .any(|(_, client)| client.out.len() > client.sent);
        if !is_read && let Some((id, reservation)) = self.sessions.downloads.next(Some(0)) {
            self.download(id, reservation);
        }
    }

    fn close_stalled_clients(&mut self) {
        let uploads = &self.sessions.uploads;
        let downloads = &self.sessions.downloads;
        let is_in_the_way = |client: &Client| {
            let has_unread = client.out.len() > client.sent && client.flow.gives_replies();
            let has_room = matches!(client.upload(), Reservation::Admitted { .. });
            downloads.has_waiting() && has_unread
                || uploads.has_waiting() && has_room && (has_unread || !client.flow.is_paused())
        };
        let is_slow = |client: &Client| {
            client
                .memory
                .since()
                .is_some_and(|since| since.after(STALL) <= self.now)
        };
        let clients = self.sessions.clients.iter();
        let stalled: Vec<_> = clients
            .filter_map(|(id, client)| (is_slow(client) && is_in_the_way(client)).then_some(id))
            .collect();
        // Clients often stall together. A new client must not wait for all of them.
        self.sessions.uploads.prefer_newest(stalled.len().div_ceil(2));
        self.sessions.downloads.prefer_newest(stalled.len().div_ceil(2));
        for id in stalled {
            self.close_for_memory(id);
        }
    }

    /// Sends long requests before the iteration ends. Their bytes are still in the CPU's cache, and the send buffers stay
    /// small enough to be reused. A larger one would need new pages in each iteration.
    #[cold]
    pub(super) fn flush_long_requests(&mut self) {
        for id in &self.dirty_servers {
            if let Some(upstream) = self.servers.get_mut(*id)
                && upstream.unsent_bytes() >= LONG_REQUEST_BYTES
            {
                // The server stays in the list, so the end of the iteration reports its failures and sets its deadline.
                upstream.flush(self.now);
            }
        }
    }

    /// Sends long replies before the iteration ends. Their bytes are still in the CPU's cache, and the next long reply can
    /// reuse the buffer.
    #[cold]
    pub(super) fn flush_long_replies(&mut self) {
        let sessions = &mut self.sessions;
        for id in &sessions.dirty {
            if let Some(client) = sessions.clients.get_mut(*id)
                && client.out.len() >= LONG_REQUEST_BYTES
                && client.sent == 0
                && client.flow.gives_replies()
                && client.relay().is_none()
            {
                // The client stays in the list, so the end of the iteration counts its memory and resumes it.
                let written = client.flush(&mut sessions.buffers);
                sessions.counters.bytes_written.add(written as u64);
                client.memory.note_transfer(written, self.now);
            }
        }
    }

    /// Updates a client's memory count, and closes clients if the worker is over its limit.
    pub(super) fn enforce_client_memory(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let usage = client.usage();
        self.sessions.meter.book(&mut client.memory, usage, self.now);
        if self.exceeds_part() {
            // The worker checks again later, because the clients of other workers may grow meanwhile.
            (self.client_memory.check_at).get_or_insert(self.now.after(STALL_CHECK));
            self.close_largest_clients();
        }
    }

    fn exceeds_part(&self) -> bool {
        self.sessions.meter.all_bytes() > self.settings.client_memory
    }

    /// Closes the clients that have held the most memory for the longest time, until the worker is within its limit.
    fn close_largest_clients(&mut self) {
        let half = self.settings.client_memory * self.settings.threads as u64 / 2;
        while self.exceeds_part() && self.sessions.meter.bytes_of_all_workers() > half {
            let clients = self.sessions.clients.iter();
            let Some((greediest, _)) = clients.max_by_key(|(_, client)| greed(client, self.now)) else {
                return;
            };
            self.close_for_memory(greediest);
        }
    }

    /// Returns the memory of a client that is gone.
    pub(super) fn release_client_memory(&mut self, client: &mut Client) {
        self.sessions.meter.close(&mut client.memory);
        self.sessions.uploads.end(client.upload());
        self.sessions.downloads.end(client.dropped.reservation);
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
    let is_queued = client.out.is_empty()
        && (client.flow.is_held_by(Hold::Memory) || client.dropped.reservation == Reservation::Waiting);
    let since = if is_queued { None } else { client.memory.since() };
    let held_us = since.map_or(0, |since| now.0.saturating_sub(since.0));
    client.memory.all_bytes() as u128 * u128::from(held_us + 1)
}
