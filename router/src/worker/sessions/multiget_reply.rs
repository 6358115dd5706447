//! Assembles the reply to a multiget from the replies of several servers. This module does no I/O.
//!
//! Each server gets one request for all its keys, called a *part*. Values arrive in any order and are
//! returned in the client's order. A failed part yields misses or an error, depending on the pool's
//! `get_errors`. Keys with waiting handles go back to those handles.
//!
//! A [portion](super::portion) of a long multiget keeps a limited number of bytes. Its reply ends before the first
//! key whose value it has dropped, and the next portion begins with that key.

use client::ValueAt;
use protocol::binary::Tag;
use servers::server::FailureReply;

use super::flight::Flight;
use super::multiget_keys::Earlier;
use crate::wire::failure::{OVERLOADED, UpstreamError};
use crate::wire::ids::{CallId, ClientId, Watcher};
use crate::wire::reply::{Kind, ReplyRef};
use crate::wire::request::Op;

/// The buffer capacity that a finished multiget may keep for reuse.
const DATA_KEPT_BYTES: usize = 64 * 1024;

/// A multiget in progress.
#[derive(Debug)]
pub(crate) struct Multiget {
    pub client: ClientId,
    pub seq: u32,
    pub op: Op,
    /// For a binary protocol client, the tag of each key's request frame.
    pub tags: Vec<Tag>,
    /// The VALUE blocks received so far, concatenated.
    data: Vec<u8>,
    /// For each requested key, the offset and length of its VALUE block. A length of 0 means a miss.
    blocks: Vec<(usize, usize)>,
    /// The keys that were requested from each server. Entries beyond `parts_used` are kept for reuse.
    parts: Vec<Part>,
    parts_used: usize,
    /// The number of the multiget's keys that have no reply yet.
    waiting: usize,
    /// Whether more keys may still be added to the multiget.
    open: bool,
    /// Whether the multiget was abandoned after a panic. Some keys will never get a reply.
    abandoned: bool,
    pub hits: usize,
    /// The indexes of the keys that are misses because their servers have failed.
    pub unanswered: Vec<u32>,
    /// Whether the client's multi-get was split into portions and another portion follows this one.
    pub continues: bool,
    pub earlier: Option<Earlier>,
    /// Whether the miss of a key was refused to protect the database.
    is_refused: bool,
    /// Bytes of this multiget that are counted as its client's memory.
    pub counted: usize,
    /// Bytes of this multiget that are counted in [`Flight`], for its client's share and beyond it.
    pub expected: usize,
    pub ahead: usize,
    /// The size of the values from which further ones are dropped.
    pub kept_max_bytes: usize,
    /// The index of the first key whose value was dropped.
    first_dropped: Option<u32>,
    dropped_bytes: usize,
    /// A line to a server ends after this many keys.
    pub line_keys_max: usize,
    /// The expected value size at the server of the key that was routed last.
    pub server_value_bytes: Option<usize>,
    /// The route handle that must be notified of this multiget's misses.
    pub watcher: Watcher,
    missing: Missing,
    error: Option<Failure>,
}

/// The keys of a multi-get that missed, collected for a route handle that watches for misses.
#[derive(Debug, Default)]
pub(crate) struct Missing {
    /// For each missed key, its index in the client's request and its end offset in `keys`.
    places: Vec<(u32, usize)>,
    keys: Vec<u8>,
}

impl Missing {
    fn add(&mut self, number: u32, key: &[u8]) {
        self.keys.extend_from_slice(key);
        self.places.push((number, self.keys.len()));
    }

    fn clear(&mut self) {
        self.places.clear();
        self.keys.clear();
    }

    /// The index of the first missing key in the client's request.
    pub(crate) fn first(&self) -> Option<u32> {
        self.places.first().map(|(number, _)| *number)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(0).chain(self.places.iter().map(|(_, end)| *end));
        self.places
            .iter()
            .zip(starts)
            .map(|((_, end), start)| &self.keys[start..*end])
    }
}

#[derive(Debug, Default)]
struct Part {
    /// The indexes of the client's keys, in the order of the request line.
    keys: Vec<u32>,
    /// The suspended requests that wait for keys of this `get` line, each with its key's position on the
    /// line.
    calls: Vec<(u32, CallId)>,
}

/// The error that makes a whole multi-get fail.
#[derive(Debug, Clone)]
enum Failure {
    ServerConnection(UpstreamError),
    Line(Vec<u8>),
}

impl Multiget {
    pub(crate) const fn new(client: ClientId, seq: u32, op: Op) -> Self {
        Self {
            client,
            seq,
            op,
            tags: Vec::new(),
            data: Vec::new(),
            blocks: Vec::new(),
            parts: Vec::new(),
            parts_used: 0,
            waiting: 0,
            open: true,
            abandoned: false,
            hits: 0,
            unanswered: Vec::new(),
            continues: false,
            earlier: None,
            is_refused: false,
            counted: 0,
            expected: 0,
            ahead: 0,
            kept_max_bytes: usize::MAX,
            first_dropped: None,
            dropped_bytes: 0,
            line_keys_max: usize::MAX,
            server_value_bytes: None,
            watcher: Watcher::NONE,
            missing: Missing {
                places: Vec::new(),
                keys: Vec::new(),
            },
            error: None,
        }
    }

    /// Resets a finished multiget for reuse, keeping its buffers.
    pub(crate) fn renew(&mut self, client: ClientId, seq: u32, op: Op) {
        self.client = client;
        self.seq = seq;
        self.op = op;
        self.tags.clear();
        self.data.clear();
        self.blocks.clear();
        self.parts_used = 0;
        self.waiting = 0;
        self.open = true;
        self.abandoned = false;
        self.hits = 0;
        self.unanswered.clear();
        self.continues = false;
        self.earlier = None;
        self.is_refused = false;
        self.counted = 0;
        self.expected = 0;
        self.ahead = 0;
        self.kept_max_bytes = usize::MAX;
        self.first_dropped = None;
        self.dropped_bytes = 0;
        self.line_keys_max = usize::MAX;
        self.server_value_bytes = None;
        self.watcher = Watcher::NONE;
        self.missing.clear();
        self.error = None;
    }

    /// Frees a large buffer of a finished multiget.
    pub(crate) fn shrink(&mut self) {
        if self.data.capacity() > DATA_KEPT_BYTES {
            self.data = Vec::new();
        }
    }

    /// Stops counting this multiget among the large replies in flight.
    pub(crate) fn leave(&mut self, flight: &mut Flight) {
        flight.end(std::mem::take(&mut self.expected));
        flight.end_ahead(std::mem::take(&mut self.ahead));
    }

    /// Adds the next key of the client's request to the multiget, and returns its index.
    #[inline]
    pub(crate) fn key(&mut self) -> u32 {
        self.blocks.push((0, 0));
        self.waiting += 1;
        u32::try_from(self.blocks.len() - 1).expect("a line has fewer than four thousand million keys")
    }

    /// Records that no more keys will be added to the multiget.
    pub(crate) fn close(&mut self) {
        self.open = false;
    }

    /// Starts the list of keys for another server's `get` line, and returns its index.
    pub(crate) fn open_part(&mut self) -> u32 {
        if self.parts_used == self.parts.len() {
            self.parts.push(Part::default());
        }
        let part = &mut self.parts[self.parts_used];
        part.keys.clear();
        part.calls.clear();
        self.parts_used += 1;
        u32::try_from(self.parts_used - 1).expect("fewer parts than keys")
    }

    /// Adds a key to one server's part of the multiget. `call` is the suspended request that waits for the
    /// key, if any.
    #[inline]
    pub(crate) fn add(&mut self, part: u32, key: u32, call: Option<CallId>) {
        let part = &mut self.parts[part as usize];
        if let Some(call) = call {
            let place = u32::try_from(part.keys.len()).expect("a line is shorter than that");
            part.calls.push((place, call));
        }
        part.keys.push(key);
    }

    /// Whether all keys of the multiget go to one server in one `get` line, and no route handle waits for any
    /// of them.
    pub(crate) fn is_one_line(&self) -> bool {
        self.parts_used == 1 && self.waiting == self.parts[0].keys.len() && self.parts[0].calls.is_empty()
    }

    /// Takes the suspended requests that wait for keys of one server's finished part of the multiget, each
    /// with its key's position on the `get` line.
    pub(crate) fn take_calls(&mut self, part: u32) -> Vec<(u32, CallId)> {
        std::mem::take(&mut self.parts[part as usize].calls)
    }

    /// Stores one server's reply to its part of the multiget, given as the VALUE blocks in `body`. It skips
    /// the keys for which a route handle waits.
    pub(crate) fn answered(&mut self, part: u32, values: &[ValueAt], body: &[u8]) {
        self.waiting -= self.misses_of(part);
        let (Some(first), Some(last)) = (values.first(), values.last()) else {
            return;
        };
        let (base, start, end) = (self.data.len(), first.start as usize, last.end as usize);
        let Part { keys, calls } = &self.parts[part as usize];
        if calls.is_empty() && base + (end - start) <= self.kept_max_bytes {
            // Fast path: all values are kept, so one copy is enough.
            self.data.extend_from_slice(&body[start..end]);
            for value in values {
                if let Some(key) = keys.get(value.key as usize) {
                    self.hits += 1;
                    self.blocks[*key as usize] = (
                        base + value.start as usize - start,
                        (value.end - value.start) as usize,
                    );
                }
            }
            return;
        }
        for value in values {
            let Part { keys, calls } = &self.parts[part as usize];
            if calls.iter().all(|(place, _)| *place != value.key)
                && let Some(&key) = keys.get(value.key as usize)
            {
                self.hit(key, &body[value.range()]);
            }
        }
    }

    /// Stores or drops the VALUE block of one key. The first key's is always stored, so that each portion makes
    /// progress.
    fn hit(&mut self, key: u32, block: &[u8]) {
        self.hits += 1;
        if self.data.len() < self.kept_max_bytes || key == 0 {
            self.blocks[key as usize] = (self.data.len(), block.len());
            self.data.extend_from_slice(block);
        } else {
            self.first_dropped = Some(self.first_dropped.map_or(key, |first| first.min(key)));
            self.dropped_bytes += block.len();
            self.continues = true;
        }
    }

    /// Whether all keys of one server's part will be requested again, so that its failure does not matter.
    pub(crate) fn is_dropped(&self, part: u32) -> bool {
        let keys = &self.parts[part as usize].keys;
        self.first_dropped
            .is_some_and(|first| keys.iter().all(|key| *key >= first))
    }

    /// Removes the keys from the first dropped value on from a complete multiget. Returns the number of keys
    /// that remain.
    pub(crate) fn cut(&mut self) -> usize {
        if let Some(first) = self.first_dropped {
            self.blocks.truncate(first as usize);
            self.hits = self.blocks.iter().filter(|(_, length)| *length > 0).count();
        }
        self.blocks.len()
    }

    /// Returns the number of keys in one server's part of a multi-get.
    pub(crate) fn keys_of(&self, part: u32) -> usize {
        self.parts[part as usize].keys.len()
    }

    /// Records which of the `keys` that one server was asked for are missing from its `values`. It skips the
    /// keys for which a route handle waits.
    pub(crate) fn note_missing(&mut self, part: u32, values: &[ValueAt], keys: &[u8]) {
        let part = &self.parts[part as usize];
        let mut values = values.iter().map(|value| value.key).peekable();
        for ((place, number), key) in (0_u32..).zip(&part.keys).zip(keys.split(|byte| *byte == b' ')) {
            let is_there = values.next_if_eq(&place).is_some();
            if !is_there && part.calls.iter().all(|(called, _)| *called != place) {
                self.missing.add(*number, key);
            }
        }
    }

    /// Returns the index and bytes of each of one server's `keys` that is missing from its `values`. The
    /// multiget then expects another reply for each, from another replica.
    pub(crate) fn ask_again<'k>(
        &mut self,
        part: u32,
        values: &[ValueAt],
        keys: &'k [u8],
    ) -> Vec<(u32, &'k [u8])> {
        let mut values = values.iter().map(|value| value.key).peekable();
        let numbers = (0_u32..).zip(&self.parts[part as usize].keys);
        let all = numbers.zip(keys.split(|byte| *byte == b' '));
        let missing = all.filter(|((place, _), _)| values.next_if_eq(place).is_none());
        let missing: Vec<_> = missing.map(|((_, number), key)| (*number, key)).collect();
        self.waiting += missing.len();
        missing
    }

    /// Takes the keys that missed, for the route handle that watches for misses. Returns `None` until all
    /// keys have replies, and if the multiget has failed.
    pub(crate) fn take_missing(&mut self) -> Option<Missing> {
        let is_complete = self.waiting == 0 && !self.open && !self.abandoned && self.error.is_none();
        (is_complete && !self.missing.places.is_empty()).then(|| std::mem::take(&mut self.missing))
    }

    /// Makes the multiget expect one more reply, because a route handle holds back the miss of one key.
    pub(crate) fn wait_again(&mut self) {
        self.waiting += 1;
    }

    /// Stores the reply for one key: its VALUE block, or an empty block for a miss.
    pub(crate) fn answered_one(&mut self, key: u32, block: &[u8]) {
        if !block.is_empty() {
            self.hit(key, block);
        }
        self.waiting -= 1;
    }

    /// Returns the number of keys in one server's part of the multiget for which no route handle waits.
    pub(crate) fn misses_of(&self, part: u32) -> usize {
        let part = &self.parts[part as usize];
        part.keys.len() - part.calls.len()
    }

    /// Counts the keys that a failed server was asked for as misses, except those for which a route handle
    /// waits.
    pub(crate) fn missed(&mut self, part: u32) {
        let Part { keys, calls } = &self.parts[part as usize];
        self.unanswered.extend(keys.iter().filter(|_| calls.is_empty()));
        self.waiting -= self.misses_of(part);
    }

    /// Fails the whole multiget with `error`.
    pub(crate) fn fail(&mut self, error: UpstreamError) {
        self.error.get_or_insert(Failure::ServerConnection(error));
    }

    /// Fails the whole multiget with an error line from a server or route.
    pub(crate) fn fail_with_line(&mut self, line: &[u8]) {
        if line == OVERLOADED {
            self.is_refused = true;
        } else {
            self.error.get_or_insert_with(|| Failure::Line(line.to_vec()));
        }
    }

    /// Fails a finished multiget whose misses were refused, unless the client would lose hits.
    pub(crate) fn settle_refusal(&mut self) {
        if self.is_refused && !self.continues && !self.has_hits() {
            self.error
                .get_or_insert_with(|| Failure::Line(OVERLOADED.to_vec()));
        }
    }

    /// The reply slot of the multiget's first portion.
    pub(crate) fn number(&self) -> u32 {
        self.earlier.map_or(self.seq, |earlier| earlier.seq)
    }

    /// Whether this or an earlier portion has found a value.
    pub(crate) fn has_hits(&self) -> bool {
        self.hits > 0 || self.earlier.is_some_and(|earlier| earlier.has_hits)
    }

    /// Whether the client's request has, or may have, more than `keys` keys.
    pub(crate) fn has_more_than(&self, keys: usize) -> bool {
        self.blocks.len() > keys || self.open || self.continues || self.earlier.is_some()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.waiting == 0 && !self.open || self.abandoned && !self.has_calls()
    }

    /// Abandons the multiget. It stays in memory only until the route handles that wait for its keys have
    /// their replies.
    pub(crate) fn abandon(&mut self) {
        self.abandoned = true;
        self.open = false;
        self.discard();
    }

    fn has_calls(&self) -> bool {
        let parts = self.parts.iter().take(self.parts_used);
        parts.into_iter().any(|part| !part.calls.is_empty())
    }

    /// Discards the values that the multiget has received so far.
    pub(crate) fn discard(&mut self) {
        self.data = Vec::new();
        self.blocks.fill((0, 0));
    }

    /// Total size of the values received so far, including the dropped ones.
    pub(crate) fn received_bytes(&self) -> usize {
        self.data.len() + self.dropped_bytes
    }

    /// Total size of the values kept so far, in bytes.
    pub(crate) fn len_bytes(&self) -> usize {
        self.data.len()
    }

    /// Whether the key with this index has a value. `None` if the key was cut from this portion.
    pub(crate) fn has_value(&self, key: u32) -> Option<bool> {
        self.blocks.get(key as usize).map(|(_, length)| *length > 0)
    }

    pub(crate) fn misses(&self) -> u64 {
        (self.blocks.len() - self.hits) as u64
    }

    pub(crate) fn failed(&self) -> bool {
        self.error.is_some()
    }

    /// Returns the error that makes the whole multi-get fail, if there is one.
    pub(crate) fn failure(&self) -> Option<ReplyRef<'_>> {
        self.error.as_ref().map(|error| match error {
            Failure::ServerConnection(error) => ReplyRef::Failed {
                error: *error,
                gets: FailureReply::Error,
            },
            Failure::Line(bytes) => ReplyRef::Encoded {
                kind: Kind::ServerError,
                bytes,
            },
        })
    }

    /// Returns the VALUE block of each key, in request order. An empty block is a miss.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = &[u8]> {
        let blocks = self.blocks.iter();
        blocks.map(|&(start, length)| &self.data[start..start + length])
    }

    /// Appends the reply: the values in request order, with END after the last portion, or the error.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match &self.error {
            Some(Failure::ServerConnection(error)) => out.extend_from_slice(error.line()),
            Some(Failure::Line(line)) => out.extend_from_slice(line),
            None => {
                out.reserve(self.data.len() + 5);
                for block in self.blocks() {
                    out.extend_from_slice(block);
                }
                if !self.continues {
                    out.extend_from_slice(protocol::encode::response::END);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use client::ValueAt;

    use super::Multiget;
    use crate::wire::arena::Id;
    use crate::wire::request::Op;

    /// Runs a multiget over several servers. Each string in `parts` lists one server's keys as digits.
    /// `order` gives the order in which the servers reply, and the keys that hit.
    fn gathered(parts: &[&str], order: &[(usize, &str)]) -> String {
        let mut retrieval = Multiget::new(Id::dangling(), 0, Op::Get);
        let keys = parts.iter().map(|part| part.len()).sum::<usize>();
        for _ in 0..keys {
            retrieval.key();
        }
        for part in parts {
            let opened = retrieval.open_part();
            for key in part.chars() {
                retrieval.add(opened, key.to_digit(10).expect("a digit"), None);
            }
        }
        retrieval.close();
        for (part, hits) in order {
            assert!(!retrieval.is_complete());
            let mut body = String::new();
            let mut values = Vec::new();
            for hit in hits.chars() {
                let start = u32::try_from(body.len()).expect("short");
                body.push_str(&format!("<{hit}>"));
                values.push(ValueAt {
                    key: u32::try_from(parts[*part].find(hit).expect("asked for")).expect("short"),
                    start,
                    end: u32::try_from(body.len()).expect("short"),
                });
            }
            body.push_str("END\r\n");
            retrieval.answered(u32::try_from(*part).expect("short"), &values, body.as_bytes());
        }
        assert!(retrieval.is_complete());
        let mut out = Vec::new();
        retrieval.write(&mut out);
        String::from_utf8(out).expect("ascii")
    }

    #[test]
    fn a_portion_ends_before_the_first_value_that_it_has_dropped() {
        for (arrivals, expected) in [
            ([0, 1, 2, 3], "<0><1>"),
            ([3, 1, 2, 0], "<0><1>"),
            ([3, 2, 1, 0], "<0>"),
        ] {
            let mut retrieval = Multiget::new(Id::dangling(), 0, Op::Get);
            retrieval.kept_max_bytes = "<0><1>".len();
            for _ in arrivals {
                retrieval.key();
            }
            for key in arrivals {
                retrieval.answered_one(key, format!("<{key}>").as_bytes());
            }
            assert_eq!(retrieval.received_bytes(), "<0><1><2><3>".len());
            assert_eq!(retrieval.cut(), expected.len() / 3);
            assert_eq!(retrieval.misses(), 0);
            let mut out = Vec::new();
            retrieval.write(&mut out);
            assert_eq!(out, expected.as_bytes(), "{arrivals:?}");
        }
    }

    #[test]
    fn values_leave_in_the_order_asked_whichever_server_answers_first() {
        for (parts, order, expected) in [
            (
                &["02", "13"][..],
                &[(1, "13"), (0, "02")][..],
                "<0><1><2><3>END\r\n",
            ),
            (&["02", "13"], &[(0, "2"), (1, "")], "<2>END\r\n"),
            (&["0", "1", "2"], &[(2, "2"), (0, ""), (1, "1")], "<1><2>END\r\n"),
            (&["01"], &[(0, "")], "END\r\n"),
        ] {
            assert_eq!(gathered(parts, order), expected);
        }
    }
}
