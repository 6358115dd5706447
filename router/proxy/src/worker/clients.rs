//! Accepts, reads, flushes and disconnects a worker's clients.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::task::Context;

use bytes::{Buf, BytesMut};
use protocol::RequestDecoder;
use servers::clock::Micros;
use tracing::debug;

use super::SCRATCH_BYTES;
use super::core::Core;
use crate::net::ready::{SocketWaker, Token};
use crate::net::socket::{Read, Socket};
use crate::timeouts::PAGE_CONNECTION_MAX;
use crate::wire::ids::ClientId;
use crate::wire::request::FROM_ROUTER;
use crate::worker::dispatch::{ReadOutcome, multiget_send};
use crate::worker::sessions::Client;
use crate::worker::sessions::flow::Resume;
use crate::worker::sessions::reservations::Reservation;
use crate::worker::sessions::session::{ClientProtocol, Presence};

/// Maximum reads from one client in one event loop iteration, so that other clients are not starved.
const READS_PER_ITERATION: usize = 4;

impl Core {
    /// Registers a new client, or rejects it at the connection limit.
    pub(super) fn accept_client(&mut self, socket: Socket, peer: Option<IpAddr>) -> Option<ClientId> {
        let counters = &self.sessions.counters;
        if self.common.clients.load(Ordering::Relaxed) >= self.settings.conn_limit {
            counters.connections_rejected.add(1);
            if let Socket::Tcp(stream) = &socket {
                // Ignore a failure to send the "too many connections" error, because the connection is closed
                // anyway.
                let _ = stream.try_write(protocol::encode::response::TOO_MANY_CONNECTIONS);
            }
            return None;
        }
        Some(self.admit(socket, peer))
    }

    /// Registers the router's own internal connection. It needs no login and bypasses the connection limit.
    pub(super) fn accept_own(&mut self, socket: Socket) {
        let id = self.admit(socket, None);
        if let Some(client) = self.sessions.clients.get_mut(id) {
            client.speaks = ClientProtocol::Text(RequestDecoder::new(self.settings.limits));
            client.from = FROM_ROUTER;
        }
    }

    fn admit(&mut self, socket: Socket, peer: Option<IpAddr>) -> ClientId {
        let counters = &self.sessions.counters;
        self.common.clients.fetch_add(1, Ordering::Relaxed);
        counters.connections_accepted.add(1);
        counters.connections_open.add(1);
        let ready = &self.ready;
        let from = peer.map_or(0, |ip| placement::spooky64(ip.to_string().as_bytes()));
        let id = self.sessions.clients.insert_with(|id| {
            let waker = SocketWaker::new(Token::Client(id.index()), ready);
            Client::new(id, socket, waker, from)
        });
        if let Some(client) = self.sessions.clients.get_mut(id) {
            client.accepted_at = self.now;
            client.ready.queue();
        }
        id
    }
    /// Reads from a client and dispatches its requests.
    pub(super) fn client_ready(&mut self, index: u32, scratch: &mut [u8]) {
        let Some((id, client)) = self.sessions.clients.at_mut(index) else {
            return;
        };
        client.ready.taken();
        self.batch_delay.sent(&mut client.sent_in);
        let relays = client.relay().is_some();
        if client.out.len() > client.sent || client.closing {
            self.sessions.mark(id);
        }
        if relays {
            return self.relay_ready(id, scratch);
        }
        for _ in 0..READS_PER_ITERATION {
            let scratch = match self.lacks_room_for_requests() {
                true => &mut scratch[..self.sessions.meter.allowance().short_read_bytes()],
                false => &mut *scratch,
            };
            let Some(client) = self.sessions.clients.get_mut(id) else {
                return;
            };
            if client.closing || client.flow.is_paused() {
                // A paused or closing client is not read, and reading is what flushes TLS. Schedule a flush
                // of the data that its TLS session has buffered.
                let is_watched = !client.closing;
                if client.socket.holds_back() {
                    self.sessions.mark(id);
                }
                if is_watched {
                    self.watch_paused(id, scratch);
                }
                return self.read_ahead(id);
            }
            match read(client, scratch) {
                Ok((Read::Pending, _)) => return,
                Ok((Read::Eof, _)) => {
                    client.closing = true;
                    self.sessions.mark(id);
                    self.note_end_of_stream(id);
                    self.leave_writes(id);
                    return;
                }
                Ok((Read::Full(length), BufferOwner::Scratch)) => {
                    self.sessions.counters.bytes_read.add(length as u64);
                    self.take_scratch(id, &scratch[..length]);
                }
                Ok((Read::Drained(length), BufferOwner::Scratch)) => {
                    self.sessions.counters.bytes_read.add(length as u64);
                    self.take_scratch(id, &scratch[..length]);
                    return;
                }
                Ok((Read::Full(length), BufferOwner::Input)) => {
                    client.memory.note_transfer(length, self.now);
                    self.sessions.counters.bytes_read.add(length as u64);
                    self.take_input(id);
                }
                Ok((Read::Drained(length), BufferOwner::Input)) => {
                    client.memory.note_transfer(length, self.now);
                    self.sessions.counters.bytes_read.add(length as u64);
                    self.take_input(id);
                    return;
                }
                Err(error) => return self.client_gone(id, &error),
            }
        }
        if let Some(client) = self.sessions.clients.get(id) {
            client.ready.queue();
        }
    }
    /// Handles a client that is receiving a streamed reply. The client is read only to detect a disconnect,
    /// and its next requests wait until the stream ends.
    fn relay_ready(&mut self, id: ClientId, scratch: &mut [u8]) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let is_endless = client.relay().is_some_and(|relay| relay.is_endless);
        if !client.closing && client.input.len() < SCRATCH_BYTES {
            match read(client, scratch) {
                Ok((Read::Pending, _)) => {}
                // A client that has closed its sending side still gets the rest of the reply, unless the
                // stream is endless.
                Ok((Read::Eof, _)) if !is_endless => client.closing = true,
                Ok((Read::Eof, _)) | Err(_) => return self.disconnect(id),
                Ok((Read::Full(length) | Read::Drained(length), owner)) => {
                    if let BufferOwner::Scratch = owner {
                        client.input.extend_from_slice(&scratch[..length]);
                    }
                    if is_endless {
                        client.input = BytesMut::new();
                    }
                    client.ready.queue();
                    self.pause(id);
                }
            }
        }
        self.go_on_relaying(id);
    }

    /// Dispatches requests from the worker's shared read buffer, and copies any remainder to the client's own
    /// buffer.
    #[inline]
    pub(super) fn take_scratch(&mut self, id: ClientId, bytes: &[u8]) {
        let consumed = self.requests(id, bytes);
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        match consumed {
            ReadOutcome::Waiting { used, additional } => {
                if used < bytes.len() {
                    self.await_rest(id, &bytes[used..], additional);
                }
            }
            ReadOutcome::Paused { used } => {
                client.input.extend_from_slice(&bytes[used..]);
                self.pause(id);
            }
            ReadOutcome::Closing => {
                client.closing = true;
                self.sessions.mark(id);
            }
        }
    }

    /// Dispatches requests from the client's own input buffer.
    fn take_input(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let mut input = std::mem::take(&mut client.input);
        let is_upload = client.upload() != Reservation::None;
        let consumed = self.requests(id, &input);
        let used = match consumed {
            ReadOutcome::Waiting { used, .. } | ReadOutcome::Paused { used } => used,
            ReadOutcome::Closing => input.len(),
        };
        input.advance(used);
        self.note_parsed(id, used);
        if is_upload && used > 0 {
            self.end_upload(id, &mut input);
            self.flush_long_requests();
        }
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        match consumed {
            ReadOutcome::Waiting { .. } if input.is_empty() => self.enforce_client_memory(id),
            ReadOutcome::Waiting { additional, .. } => {
                client.input = input;
                self.await_rest(id, &[], additional);
            }
            ReadOutcome::Paused { .. } => {
                client.input = input;
                self.pause(id);
            }
            ReadOutcome::Closing => {
                client.closing = true;
                self.sessions.mark(id);
            }
        }
    }

    pub(super) fn pause(&mut self, id: ClientId) {
        if let Some(client) = self.sessions.clients.get_mut(id)
            && client.flow.pause()
        {
            self.sessions.counters.paused.add(1);
            self.sessions.mark(id);
            self.note_pause(id);
        }
    }
    /// Sends clients their replies and resumes paused clients that can continue. This may create more work:
    /// see [`Core::has_work`].
    pub(super) fn flush_clients(&mut self) {
        let mut dirty = std::mem::take(&mut self.sessions.dirty);
        self.send_in_rounds(&dirty);
        let mut next = 0;
        while next < dirty.len() {
            let flushed = self.contain(|core| {
                while let Some(id) = dirty.get(next) {
                    next += 1;
                    core.flush_client(*id);
                }
            });
            if flushed.is_err() {
                self.close_client_for_bug(dirty[next - 1]);
            }
        }
        dirty.clear();
        if self.sessions.dirty.is_empty() {
            self.sessions.dirty = dirty;
        }
    }

    fn flush_client(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        client.dirty = false;
        if !client.flow.gives_replies() {
            return;
        }
        let written = client.flush(&mut self.sessions.buffers);
        self.sessions.counters.bytes_written.add(written as u64);
        if let Some(lock) = &mut client.lock
            && client.queue.is_empty()
        {
            lock.note_replies(self.now);
        }
        client.delayed_keys.forget_answered(&client.queue);
        let has_just_left = client.hung_up && client.presence != Presence::Left;
        let usage = client.usage();
        if usage.request_bytes + usage.reply_bytes != 0 || !client.memory.is_empty() {
            client.memory.note_transfer(written, self.now);
            self.enforce_client_memory(id);
        }
        if has_just_left {
            self.lose_client(id);
        }
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        if client.relay().is_some() && client.out.is_empty() && written > 0 {
            client.ready.queue();
        }
        if !client.dropped.gaps().is_empty() || client.dropped.reservation != Reservation::None {
            return self.request_dropped(id);
        }
        // Do not close a paused client yet, because the router may still have unprocessed requests from it in
        // its buffer.
        if client.closing && client.is_settled() && !client.flow.is_paused() {
            return self.disconnect(id);
        }
        match client.resume(self.sessions.meter.allowance().share_bytes()) {
            Resume::Nothing => {}
            Resume::NextPortion => multiget_send::go_on(self, id),
            Resume::Reading => self.go_on_reading(id),
        }
    }

    /// Resumes a paused client: dispatches its buffered requests and reads it again.
    pub(crate) fn go_on_reading(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        client.flow.unpause();
        client.heard_at = self.now;
        client.memory.note_resumption(self.now);
        if !client.input.is_empty() {
            self.take_input(id);
        }
        if let Some(client) = self.sessions.clients.get(id) {
            client.ready.queue();
        }
    }

    /// Handles a connection that has broken.
    #[cold]
    pub(super) fn client_gone(&mut self, id: ClientId, error: &io::Error) {
        debug!(%error, "client gone");
        self.disconnect(id);
    }

    pub(super) fn disconnect(&mut self, id: ClientId) {
        self.leave_writes(id);
        self.lose_client(id);
        self.forget_unparsed(id);
        if let Some(mut client) = self.sessions.clients.remove(id) {
            self.release_client_memory(&mut client);
            self.give_up_dropped(client.dropped.close_all(&mut client.flow));
            self.sessions.counters.connections_open.sub(1);
            self.common.clients.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Stops reading from `clients`, for a worker that began to stop at `since`. Each is closed once it has its replies.
    /// Returns those that are still served, because they hold a lock or have just connected.
    pub(super) fn close_gently(
        &mut self,
        clients: Vec<ClientId>,
        since: Micros,
        scratch: &mut [u8],
    ) -> Vec<ClientId> {
        let is_holder = |core: &Self, id| {
            let client = core.sessions.clients.get(id)?;
            Some(
                core.now < client.accepted_at.after(PAGE_CONNECTION_MAX)
                    || core.awaits_release(client, since),
            )
        };
        let mut holders = Vec::new();
        for id in clients {
            // Read from the client once more before closing it, so that the requests it has already sent get
            // replies.
            if is_holder(self, id) == Some(false) {
                self.client_ready(id.index(), scratch);
            }
            if is_holder(self, id) == Some(true) {
                holders.push(id);
                continue;
            }
            if let Some(client) = self.sessions.clients.get_mut(id) {
                client.closing = true;
                if client.relay().is_some_and(|relay| relay.is_endless) {
                    client.end_relay();
                }
            }
            self.sessions.mark(id);
        }
        holders
    }
}

/// Whether a client's bytes were read into the worker's shared buffer or into the client's own.
enum BufferOwner {
    Scratch,
    Input,
}

#[inline]
fn read(client: &mut Client, scratch: &mut [u8]) -> io::Result<(Read, BufferOwner)> {
    let mut cx = Context::from_waker(&client.waker);
    if client.input.is_empty() {
        return Ok((client.socket.read(&mut cx, scratch)?, BufferOwner::Scratch));
    }
    if client.input.capacity() == client.input.len() {
        client.input.reserve(SCRATCH_BYTES);
    }
    let read = client.socket.read_more(&mut cx, &mut client.input)?;
    if client.input.is_empty() {
        client.input = BytesMut::new();
    }
    Ok((read, BufferOwner::Input))
}
