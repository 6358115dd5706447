//! The I/O driver's connections. Each is flushed once per iteration. A connection's index is called `line`.

use std::io;
use std::net::SocketAddr;
use std::task::Waker;

use bytes::BytesMut;
use client::ReplyFormat;
use tokio::net::tcp::OwnedWriteHalf;

use super::requests::{Item, Requests};
use crate::workload::arrival::Nanos;

/// All connections of a load generator, by index.
#[derive(Debug)]
pub(crate) struct Connections<T> {
    pub(super) lines: Vec<Line<T>>,
    pub(super) dirty: Vec<usize>,
    pub(super) rejected: Vec<(usize, T)>,
}

#[derive(Debug)]
pub(super) struct Line<T> {
    pub(super) requests: Requests<T>,
    pub(super) address: SocketAddr,
    pub(super) up: bool,
    pub(super) socket: Option<OwnedWriteHalf>,
    /// The socket's send buffer is full. The connection's task waits until it is writable.
    pub(super) blocked: bool,
    pub(super) dirty: bool,
    /// Tells the connection's task to keep serving, to reconnect (the connection is stuck) or to exit (its
    /// target was removed).
    pub(super) command: Command,
    pub(super) waker: Option<Waker>,
    pub(super) last_error: Option<io::Error>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Command {
    Serve,
    Break,
    End,
}

/// The destination of a load generator's requests: real connections or a simulated cluster. Each request has a
/// ticket, a caller-defined value that is returned with its reply.
pub(crate) trait Lines<T> {
    fn get(&mut self, line: usize, key: &[u8], ticket: T, now: Nanos);
    /// Gets a key. On a miss, the first client receives a lease to fill it, valid for `lease` seconds.
    fn get_or_lease(&mut self, line: usize, key: &[u8], lease: u32, ticket: T, now: Nanos);
    /// Sends one multiget. Each call of `keys` appends a key to the buffer and returns its ticket, until it
    /// returns `None`.
    fn multiget(&mut self, line: usize, keys: impl FnMut(&mut BytesMut) -> Option<T>, now: Nanos);
    fn set(&mut self, line: usize, item: &Item<'_>, value: impl FnOnce(&mut BytesMut), ticket: T, now: Nanos);
    fn delete(&mut self, line: usize, key: &[u8], ticket: T, now: Nanos);
    /// Sends any other request with one reply. `request` lacks its last line end.
    fn other(&mut self, line: usize, request: &[u8], expect: ReplyFormat, ticket: T, now: Nanos);
}

impl<T: Copy> Connections<T> {
    /// Returns whether this connection is established.
    #[must_use]
    pub(crate) fn is_up(&self, line: usize) -> bool {
        self.lines[line].up
    }

    /// Returns the connection's request buffer. If the connection is down, records that the request with this
    /// ticket has failed.
    fn requests(&mut self, line: usize, ticket: T) -> Option<&mut Requests<T>> {
        if self.is_up(line) {
            self.mark(line);
            Some(&mut self.lines[line].requests)
        } else {
            self.rejected.push((line, ticket));
            None
        }
    }

    fn mark(&mut self, line: usize) {
        if !std::mem::replace(&mut self.lines[line].dirty, true) {
            self.dirty.push(line);
        }
    }

    /// Writes the buffered requests of every connection that has any.
    pub(super) fn flush(&mut self) {
        while let Some(line) = self.dirty.pop() {
            let line = &mut self.lines[line];
            line.dirty = false;
            if !line.blocked {
                line.flush();
            }
        }
    }
}

impl<T: Copy> Lines<T> for Connections<T> {
    fn get(&mut self, line: usize, key: &[u8], ticket: T, now: Nanos) {
        let mut once = Some(ticket);
        let one = |out: &mut BytesMut| {
            let ticket = once.take()?;
            out.extend_from_slice(key);
            Some(ticket)
        };
        self.multiget(line, one, now);
    }

    fn get_or_lease(&mut self, line: usize, key: &[u8], lease: u32, ticket: T, now: Nanos) {
        if let Some(requests) = self.requests(line, ticket) {
            requests.get_or_lease(key, lease, ticket, now);
        }
    }

    /// If the connection is down, every key of the multiget is rejected.
    fn multiget(&mut self, line: usize, mut keys: impl FnMut(&mut BytesMut) -> Option<T>, now: Nanos) {
        if self.is_up(line) {
            self.mark(line);
            self.lines[line].requests.multiget(keys, now);
        } else {
            let mut scratch = BytesMut::new();
            while let Some(ticket) = keys(&mut scratch) {
                self.rejected.push((line, ticket));
                scratch.clear();
            }
        }
    }

    fn set(
        &mut self,
        line: usize,
        item: &Item<'_>,
        value: impl FnOnce(&mut BytesMut),
        ticket: T,
        now: Nanos,
    ) {
        if let Some(requests) = self.requests(line, ticket) {
            requests.set(item, value, ticket, now);
        }
    }

    fn delete(&mut self, line: usize, key: &[u8], ticket: T, now: Nanos) {
        if let Some(requests) = self.requests(line, ticket) {
            requests.delete(key, ticket, now);
        }
    }

    fn other(&mut self, line: usize, request: &[u8], expect: ReplyFormat, ticket: T, now: Nanos) {
        if let Some(requests) = self.requests(line, ticket) {
            requests.other(request, expect, ticket, now);
        }
    }
}

impl<T: Copy> Line<T> {
    /// Writes until the send buffer is empty or the socket is full. After a write error, the connection's
    /// task reconnects.
    pub(super) fn flush(&mut self) {
        let Some(socket) = &self.socket else { return };
        self.blocked = false;
        while !self.requests.unsent().is_empty() {
            match socket.try_write(self.requests.unsent()) {
                Ok(n) => self.requests.sent(n),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.blocked = true;
                    break;
                }
                Err(_) => {
                    self.command = self.command.or_break();
                    break;
                }
            }
        }
        if self.blocked || self.command != Command::Serve {
            self.wake();
        }
    }

    pub(super) fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Command {
    pub(super) fn or_break(self) -> Self {
        if self == Self::Serve { Self::Break } else { self }
    }
}
