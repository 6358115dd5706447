//! A worker's clients: taken up, read, answered, parted with.

use std::io;
use std::net::IpAddr;
use std::os::unix::net::UnixStream as StdUnixStream;
use std::sync::atomic::Ordering;
use std::task::Context;

use bytes::{Buf, BytesMut};
use protocol::RequestDecoder;
use servers::clock::Micros;
use tokio::net::UnixStream;
use tracing::debug;

use super::SCRATCH_BYTES;
use super::core::Core;
use crate::net::ready::{SocketWaker, Token};
use crate::net::socket::{Read, Socket};
use crate::wire::ids::ClientId;
use crate::worker::sessions::dispatch::ReadOutcome;
use crate::worker::sessions::session::ClientProtocol;
use crate::worker::sessions::{Client, multiget_send};

/// A client that takes less memory is not suspected of taking it from others.
const HOLDS_MUCH_BYTES: usize = 64 * 1024;
/// Reads of one client in one turn before others get theirs.
const READS_PER_TURN: usize = 4;

impl Core {
    /// A new client.
    pub(super) fn accept_client(&mut self, socket: Socket, peer: Option<IpAddr>) {
        let counters = &self.sessions.counters;
        if self.shared.clients.load(Ordering::Relaxed) >= self.settings.conn_limit {
            counters.connections_rejected.add(1);
            if let Socket::Tcp(stream) = &socket {
                // A courtesy: nobody waits for it to arrive.
                let _ = stream.try_write(protocol::encode::response::TOO_MANY_CONNECTIONS);
            }
            return;
        }
        self.admit(socket, peer);
    }

    /// The router's own connection. It needs no login, and counts for no limit.
    pub(super) fn accept_own(&mut self, stream: StdUnixStream) {
        let Ok(stream) = UnixStream::from_std(stream) else {
            return;
        };
        let id = self.admit(Socket::Unix(stream), None);
        if let Some(client) = self.sessions.clients.get_mut(id) {
            client.speaks = ClientProtocol::Text(RequestDecoder::new(self.settings.limits));
        }
    }

    fn admit(&mut self, socket: Socket, peer: Option<IpAddr>) -> ClientId {
        let counters = &self.sessions.counters;
        self.shared.clients.fetch_add(1, Ordering::Relaxed);
        counters.connections_accepted.add(1);
        counters.connections_open.add(1);
        let ready = &self.ready;
        let from = peer.map_or(0, |ip| cluster::spooky64(ip.to_string().as_bytes()));
        let id = self.sessions.clients.insert_with(|id| {
            let waker = SocketWaker::new(Token::Client(id.index()), ready);
            Client::new(id, socket, waker, from)
        });
        if let Some(client) = self.sessions.clients.get(id) {
            client.ready.queue();
        }
        id
    }
    /// Reads a client, and sends its requests on their ways.
    pub(super) fn client_ready(&mut self, index: u32, scratch: &mut [u8]) {
        let Some((id, client)) = self.sessions.clients.at_mut(index) else {
            return;
        };
        client.ready.taken();
        self.batch_delay.sent(&mut client.sent_in);
        let relays = client.relay.is_some();
        if client.out.len() > client.sent || client.closing {
            self.sessions.mark(id);
        }
        if relays {
            return self.relay_ready(id, scratch);
        }
        for _ in 0..READS_PER_TURN {
            let Some(client) = self.sessions.clients.get_mut(id) else {
                return;
            };
            if client.closing || client.paused {
                // Nothing is read, so nobody else goes on with what a session holds back.
                if client.socket.holds_back() {
                    self.sessions.mark(id);
                }
                return;
            }
            match read(client, scratch) {
                Ok((Read::Pending, _)) => return,
                Ok((Read::Eof, _)) => {
                    client.closing = true;
                    self.sessions.mark(id);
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
                    self.sessions.counters.bytes_read.add(length as u64);
                    self.take_input(id);
                }
                Ok((Read::Drained(length), BufferOwner::Input)) => {
                    self.sessions.counters.bytes_read.add(length as u64);
                    self.take_input(id);
                    return;
                }
                Err(error) => {
                    debug!(%error, "client gone");
                    self.disconnect(id);
                    return;
                }
            }
        }
        if let Some(client) = self.sessions.clients.get(id) {
            client.ready.queue();
        }
    }
    /// A client that gets an answer without bound is read only to see whether it is still there. Its next requests wait for
    /// the end of that answer.
    fn relay_ready(&mut self, id: ClientId, scratch: &mut [u8]) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let is_endless = client.relay.as_ref().is_some_and(|relay| relay.is_endless);
        if !client.closing && client.input.len() < SCRATCH_BYTES {
            match read(client, scratch) {
                Ok((Read::Pending, _)) => {}
                // Who has sent all its requests still gets the answer to the last, unless that has no end.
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

    /// Requests that were read into the worker's own room: what is left over moves to the client's.
    #[inline]
    fn take_scratch(&mut self, id: ClientId, bytes: &[u8]) {
        let consumed = self.requests(id, bytes);
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        match consumed {
            ReadOutcome::Waiting { used, additional } => {
                if used < bytes.len() {
                    client
                        .input
                        .reserve(bytes.len() - used + additional.min(SCRATCH_BYTES));
                    client.input.extend_from_slice(&bytes[used..]);
                    self.enforce_client_memory(id);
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

    /// Requests that lie in the client's own room.
    fn take_input(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let mut input = std::mem::take(&mut client.input);
        let consumed = self.requests(id, &input);
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        match consumed {
            ReadOutcome::Waiting { used, additional } => {
                if used < input.len() {
                    input.advance(used);
                    input.reserve(additional.clamp(4096, 1024 * 1024));
                    client.input = input;
                    self.enforce_client_memory(id);
                }
            }
            ReadOutcome::Paused { used } => {
                input.advance(used);
                client.input = input;
                self.pause(id);
            }
            ReadOutcome::Closing => {
                client.closing = true;
                self.sessions.mark(id);
            }
        }
    }

    fn pause(&mut self, id: ClientId) {
        if let Some(client) = self.sessions.clients.get_mut(id)
            && !client.paused
        {
            client.paused = true;
            self.sessions.counters.paused.add(1);
            self.sessions.mark(id);
        }
    }
    /// Sends clients what they have been answered, and has those go on that waited for that. They may have more to do
    /// afterwards: see [`Core::has_work`].
    pub(super) fn flush_clients(&mut self) {
        let mut dirty = std::mem::take(&mut self.sessions.dirty);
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
        let written = client.flush(&mut self.sessions.buffers);
        self.sessions.counters.bytes_written.add(written as u64);
        if client.holds() != client.counted {
            self.enforce_client_memory(id);
        }
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        if client.relay.is_some() && client.out.is_empty() && written > 0 {
            client.ready.queue();
        }
        // What a paused client had asked before the drain is still to be looked at.
        if client.closing && client.is_settled() && !client.paused {
            self.disconnect(id);
        } else if client.paused && client.may_go_on() {
            if client.rest.is_some() {
                return multiget_send::go_on(self, id);
            }
            self.go_on_reading(id);
        }
    }

    /// Looks at what a paused client has asked, and reads it again.
    pub(crate) fn go_on_reading(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        client.paused = false;
        if !client.input.is_empty() {
            self.take_input(id);
        }
        if let Some(client) = self.sessions.clients.get(id) {
            client.ready.queue();
        }
    }

    /// Counts the memory that a client takes. Where all of them take more than they may, those who take most, and have for the
    /// longest time, are closed: they ask for more than they read, or send what they do not finish.
    fn enforce_client_memory(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let holds = client.holds();
        if holds == client.counted {
            return;
        }
        let memory = &self.sessions.counters.client_memory;
        memory.set(memory.get() + holds as u64 - client.counted as u64);
        client.counted = holds;
        if holds < HOLDS_MUCH_BYTES {
            client.holds_since = None;
        } else if client.holds_since.is_none() {
            client.holds_since = Some(self.now);
        }
        while self.sessions.counters.client_memory.get() > self.settings.client_memory {
            let clients = self.sessions.clients.iter();
            let Some((greediest, counted)) = clients
                .max_by_key(|(_, client)| greed(client.counted, client.holds_since, self.now))
                .map(|(id, client)| (id, client.counted))
            else {
                return;
            };
            debug!(
                bytes = counted,
                "client closed: it uses the most of the memory for clients (--client-memory)"
            );
            self.sessions.counters.connections_over_memory.add(1);
            self.disconnect(greediest);
        }
    }

    pub(super) fn disconnect(&mut self, id: ClientId) {
        if let Some(client) = self.sessions.clients.remove(id) {
            self.sessions.counters.client_memory.sub(client.counted as u64);
            self.sessions.flight.end(client.queue.expected());
            self.sessions.counters.connections_open.sub(1);
            self.shared.clients.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Reads no client any more: each closes when it has its replies.
    pub(super) fn close_gently(&mut self, scratch: &mut [u8]) {
        let all: Vec<_> = self.sessions.clients.iter().map(|(id, _)| id).collect();
        for id in all {
            // What it has asked already is still answered.
            self.client_ready(id.index(), scratch);
            if let Some(client) = self.sessions.clients.get_mut(id) {
                client.closing = true;
                if client.relay.as_ref().is_some_and(|relay| relay.is_endless) {
                    client.relay = None;
                }
            }
            self.sessions.mark(id);
        }
    }
}

/// How much a client is at fault when memory is short. Who reads its replies takes much for a moment only.
fn greed(holds: usize, since: Option<Micros>, now: Micros) -> u128 {
    let held_us = since.map_or(0, |since| now.0.saturating_sub(since.0));
    holds as u128 * u128::from(held_us + 1)
}

/// Whose room a read went to.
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
