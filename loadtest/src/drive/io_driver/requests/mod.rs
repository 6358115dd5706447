//! The protocol state of one connection: send buffer, receive buffer and pending tickets. A ticket is the
//! core's context for a request and is returned with the reply. A multiget has one per key.
//!
//! ```text
//! get(a b) set(c)  ->  tickets [a][b][c]   VALUE a, END -> value(a) miss(b)   STORED -> done(c)
//! ```

use std::collections::VecDeque;

use bytes::{Buf, BytesMut};
use client::{ParsedReply, Pipeline, ReplyFormat, ReplyKind, Tag, ValueAt};
use protocol::{Response, ResponseDecoder, responses};

use super::{At, Core, Failure};
use crate::workload::arrival::Nanos;

/// A malformed or unexpected reply, which makes the connection unusable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unexpected reply from the server: {0}")]
pub(super) struct Broken(&'static str);

/// The header fields of a set.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Item<'a> {
    pub key: &'a [u8],
    pub flags: u32,
    /// The TTL in seconds. 0 means no expiry.
    pub exptime: u32,
    pub value_len: usize,
    /// The lease's cas unique. The item is stored only if it still matches.
    pub lease: Option<u64>,
}

/// A request that awaits its reply: the number of its keys, each tracked by a ticket, and the expected reply
/// format.
#[derive(Debug, Clone, Copy)]
struct Asked {
    tickets: usize,
    expect: ReplyFormat,
}

impl Tag for Asked {
    fn expect(&self) -> ReplyFormat {
        self.expect
    }
}

#[derive(Debug)]
pub(super) struct Requests<T> {
    out: BytesMut,
    input: BytesMut,
    pipeline: Pipeline<Asked, Nanos>,
    tickets: VecDeque<T>,
    /// How many of the oldest pending keys (tickets) have timed out. Their late replies are discarded.
    given_up: usize,
}

impl<T> Default for Requests<T> {
    fn default() -> Self {
        Self {
            out: BytesMut::new(),
            input: BytesMut::new(),
            pipeline: Pipeline::new(ResponseDecoder::REPLY_LEN_BYTES),
            tickets: VecDeque::new(),
            given_up: 0,
        }
    }
}

/// Requests are encoded here instead of by `protocol`, so that values are written in place and key validation
/// is left to the server.
impl<T: Copy> Requests<T> {
    /// Gets a key. On a miss, the first client receives a lease to fill it, valid for `lease` seconds.
    pub(super) fn get_or_lease(&mut self, key: &[u8], lease: u32, ticket: T, now: Nanos) {
        let mut digits = itoa::Buffer::new();
        self.line(&[b"mg ", key, b" v f c N", digits.format(lease).as_bytes()]);
        self.wait(ReplyFormat::MetaGet, ticket, now);
    }

    /// Encodes one multiget. Each call of `keys` appends a key to the buffer, until it returns `None`. This
    /// function adds the spaces, and encodes nothing if there are no keys.
    pub(super) fn multiget(&mut self, mut keys: impl FnMut(&mut BytesMut) -> Option<T>, now: Nanos) {
        let start = self.out.len();
        let first = self.tickets.len();
        self.out.extend_from_slice(b"get ");
        let keys_at = self.out.len();
        while let Some(ticket) = keys(&mut self.out) {
            self.tickets.push_back(ticket);
            self.out.extend_from_slice(b" ");
        }
        let count = self.tickets.len() - first;
        if count == 0 {
            self.out.truncate(start);
            return;
        }
        self.out.truncate(self.out.len() - 1);
        self.pipeline.note().extend_from_slice(&self.out[keys_at..]);
        let asked = Asked {
            tickets: count,
            expect: ReplyFormat::Retrieval,
        };
        self.pipeline.push(asked, now);
        self.out.extend_from_slice(b"\r\n");
    }

    /// Encodes a set, or an `ms` if the item has a lease. `value` must append exactly `item.value_len` bytes.
    pub(super) fn set(&mut self, item: &Item<'_>, value: impl FnOnce(&mut BytesMut), ticket: T, now: Nanos) {
        let mut digits = itoa::Buffer::new();
        let flags = u64::from(item.flags);
        let exptime = u64::from(item.exptime);
        let len = item.value_len as u64;
        let (verb, numbers, expect) = match item.lease {
            None => (
                &b"set "[..],
                [(" ", flags), (" ", exptime), (" ", len), ("", 0)],
                ReplyFormat::Store,
            ),
            Some(cas) => (
                &b"ms "[..],
                [(" ", len), (" F", flags), (" T", exptime), (" C", cas)],
                ReplyFormat::MetaSet,
            ),
        };
        self.out.extend_from_slice(verb);
        self.out.extend_from_slice(item.key);
        for (before, number) in numbers.into_iter().filter(|(before, _)| !before.is_empty()) {
            self.out.extend_from_slice(before.as_bytes());
            self.out.extend_from_slice(digits.format(number).as_bytes());
        }
        self.out.extend_from_slice(b"\r\n");
        let start = self.out.len();
        value(&mut self.out);
        debug_assert_eq!(self.out.len() - start, item.value_len);
        self.out.extend_from_slice(b"\r\n");
        self.wait(expect, ticket, now);
    }

    pub(super) fn delete(&mut self, key: &[u8], ticket: T, now: Nanos) {
        self.line(&[b"delete ", key]);
        self.wait(ReplyFormat::Delete, ticket, now);
    }

    pub(super) fn other(&mut self, request: &[u8], expect: ReplyFormat, ticket: T, now: Nanos) {
        self.line(&[request]);
        self.wait(expect, ticket, now);
    }

    fn line(&mut self, words: &[&[u8]]) {
        for word in words {
            self.out.extend_from_slice(word);
        }
        self.out.extend_from_slice(b"\r\n");
    }

    /// Adds a just-encoded request to the queue of requests that await a reply.
    fn wait(&mut self, expect: ReplyFormat, ticket: T, now: Nanos) {
        self.pipeline.push(Asked { tickets: 1, expect }, now);
        self.tickets.push_back(ticket);
    }

    /// Returns the encoded requests that have not been written to the socket yet.
    pub(super) fn unsent(&self) -> &[u8] {
        &self.out
    }

    /// Removes the first `n` bytes from the send buffer after they were written to the socket.
    pub(super) fn sent(&mut self, n: usize) {
        self.out.advance(n);
        if self.out.is_empty() {
            // Reset the empty buffer so that its space can be reused.
            self.out.clear();
        }
    }

    /// Returns the receive buffer, to which the caller appends bytes from the socket.
    pub(super) fn input(&mut self) -> &mut BytesMut {
        &mut self.input
    }

    /// Passes every complete reply to the load generator `core`.
    pub(super) fn read(&mut self, core: &mut impl Core<Ticket = T>, at: At) -> Result<(), Broken> {
        let mut done = 0;
        let result = loop {
            if done == self.input.len() {
                break Ok(());
            }
            match self.pipeline.next(&self.input[done..]) {
                ParsedReply::NeedMore { .. } => break Ok(()),
                ParsedReply::Broken(why) => break Err(Broken(why)),
                ParsedReply::Reply {
                    entry,
                    given_up,
                    kind,
                    body,
                } => {
                    done += body.len();
                    let values = self.pipeline.take_values();
                    let tickets = self.tickets.drain(..entry.tag.tickets);
                    if given_up {
                        self.given_up -= entry.tag.tickets;
                    } else {
                        answer(core, at, tickets, entry.tag.expect, kind, body, &values);
                    }
                    self.pipeline.reply_done(values);
                }
            }
        };
        self.input.advance(done);
        result
    }

    /// Times out all unanswered requests that were sent before the time `before`.
    pub(super) fn give_up(&mut self, before: Nanos, core: &mut impl Core<Ticket = T>, at: At) {
        while let Some((_, entry, _)) = self.pipeline.give_up(before) {
            for ticket in self
                .tickets
                .range(self.given_up..self.given_up + entry.tag.tickets)
            {
                core.failed(at, *ticket, Failure::Timeout);
            }
            self.given_up += entry.tag.tickets;
        }
    }

    /// Returns the send time of the oldest unanswered request, including requests that have timed out.
    pub(super) fn oldest(&self) -> Option<Nanos> {
        self.pipeline.head_sent_at()
    }

    /// Fails all pending requests and clears the buffers after the connection was lost.
    pub(super) fn reset(&mut self, why: Failure, core: &mut impl Core<Ticket = T>, at: At) {
        let gone = std::mem::take(self);
        for ticket in gone.tickets.range(gone.given_up..) {
            core.failed(at, *ticket, why);
        }
    }
}

/// Reports the result for each key of a request to the load generator.
fn answer<C: Core>(
    core: &mut C,
    at: At,
    tickets: impl Iterator<Item = C::Ticket>,
    expect: ReplyFormat,
    kind: ReplyKind,
    body: &[u8],
    values: &[ValueAt],
) {
    let failed = matches!(
        kind,
        ReplyKind::UnknownCommand | ReplyKind::ClientError | ReplyKind::ServerError
    );
    let mut values = values.iter().peekable();
    for (place, ticket) in (0..).zip(tickets) {
        let value = values
            .next_if(|value| value.key == place)
            .and_then(|value| responses(&body[value.range()]).next());
        match (value, expect) {
            (Some(Response::Value { flags, data, .. }), _) => core.value(at, ticket, flags, data),
            // An error replaced `END`, so all keys without a value have failed.
            _ if failed => core.failed(at, ticket, Failure::Refused),
            (_, ReplyFormat::Retrieval) => core.miss(at, ticket),
            (_, ReplyFormat::MetaGet) => leased(core, at, ticket, body),
            (_, ReplyFormat::Arith) if kind == ReplyKind::Number => match responses(body).next() {
                Some(Response::Number(number)) => core.number(at, ticket, number),
                _ => core.failed(at, ticket, Failure::Nonsense),
            },
            _ => core.done(at, ticket, kind),
        }
    }
}

/// Handles an `mg` reply: a value, a won lease or another client's lease. `EN` means that the server has no
/// leases, and is a plain miss.
fn leased<C: Core>(core: &mut C, at: At, ticket: C::Ticket, body: &[u8]) {
    let Some(Response::Meta(reply)) = responses(body).next() else {
        return core.failed(at, ticket, Failure::Nonsense);
    };
    let Some(data) = reply.data else {
        return core.miss(at, ticket);
    };
    let number = |letter| std::str::from_utf8(reply.flag(letter)?).ok()?.parse::<u64>().ok();
    if reply.flag(b'W').is_some() {
        match number(b'c') {
            Some(cas) => core.won(at, ticket, cas),
            None => core.failed(at, ticket, Failure::Nonsense),
        }
    } else if reply.flag(b'Z').is_some() && data.is_empty() {
        core.lost(at, ticket);
    } else {
        match number(b'f').map(u32::try_from) {
            Some(Ok(flags)) => core.value(at, ticket, flags, data),
            _ => core.failed(at, ticket, Failure::Nonsense),
        }
    }
}

#[cfg(test)]
mod tests;
