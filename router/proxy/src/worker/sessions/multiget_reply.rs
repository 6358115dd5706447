//! Assembles the reply to a multiget from the replies of several servers. This module does no I/O.
//!
//! Each server gets one request for all its keys, called a *part*. Values arrive in any order and are
//! returned in the client's order. A failed part yields misses or an error, depending on the pool's
//! `get_errors`. Keys with waiting handles go back to those handles.
//!
//! Values for which there is no room are [dropped](super::dropped). The multiget then stays, and its client gets the
//! values before the first of them.

use client::ValueAt;
use protocol::binary::Tag;
use protocol::{Expiry, Exptime};
use servers::server::FailureReply;

use super::meter::Gathered;
use super::multiget_keys::Earlier;
use crate::route::engine::task::unix;
use crate::wire::failure::{OVERLOADED, UpstreamError};
use crate::wire::ids::{CallId, ClientId, Watcher};
use crate::wire::reply::{Kind, ReplyRef};
use crate::wire::request::Op;

/// The buffer capacity that a finished multiget may keep for reuse.
const DATA_KEPT_BYTES: usize = 64 * 1024;
const SOON_SECONDS: u64 = 30;

/// How many more bytes a multiget may keep, and for which keys it may drop the values beyond that.
#[derive(Clone, Copy)]
pub(crate) struct Room<'r> {
    pub len_bytes: usize,
    pub may_drop: &'r dyn Fn(&[u8]) -> bool,
}

impl Room<'_> {
    pub(crate) const ANY: Self = Self {
        len_bytes: usize::MAX,
        may_drop: &|_| false,
    };
}

/// A key whose value was dropped.
#[derive(Debug)]
pub(crate) struct DroppedValue {
    pub number: u32,
    pub key: Box<[u8]>,
    len_bytes: usize,
}

/// A multiget in progress.
#[derive(Debug)]
pub(crate) struct Multiget {
    pub client: ClientId,
    pub seq: u32,
    pub op: Op,
    pub touch: Option<Exptime>,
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
    /// What of this multiget is booked as its client's memory.
    pub gathered: Gathered,
    dropped: Vec<DroppedValue>,
    /// How many of the first keys the client has got.
    written: usize,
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
    Line(Kind, Vec<u8>),
}

impl Multiget {
    pub(crate) const fn new(client: ClientId, seq: u32, op: Op) -> Self {
        Self {
            client,
            seq,
            op,
            touch: None,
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
            gathered: Gathered::NOTHING,
            dropped: Vec::new(),
            written: 0,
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
        self.gathered = Gathered::NOTHING;
        self.touch = None;
        self.dropped.clear();
        self.written = 0;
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
    pub(crate) fn answered(&mut self, part: u32, values: &[ValueAt], body: &[u8], mut room: Room<'_>) {
        self.waiting -= self.misses_of(part);
        let (Some(first), Some(last)) = (values.first(), values.last()) else {
            return;
        };
        let base = self.data.len();
        let start = first.start as usize;
        let end = last.end as usize;
        let Part { keys, calls } = &self.parts[part as usize];
        if calls.is_empty() && end - start <= room.len_bytes {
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
                self.hit(key, &body[value.range()], &mut room);
            }
        }
    }

    /// Stores or drops the VALUE block of one key. A `gat` that has made its item expire cannot be repeated.
    fn hit(&mut self, number: u32, block: &[u8], room: &mut Room<'_>) {
        let is_repeatable =
            |key: &&[u8]| self.touch.is_none_or(|touch| !expires_soon(touch)) && (room.may_drop)(key);
        if let Some(key) = (room.len_bytes == 0)
            .then(|| key_in(block))
            .flatten()
            .filter(is_repeatable)
        {
            let key = key.into();
            let len_bytes = block.len();
            return self.dropped.push(DroppedValue {
                number,
                key,
                len_bytes,
            });
        }
        self.hits += 1;
        room.len_bytes = room.len_bytes.saturating_sub(block.len());
        self.blocks[number as usize] = (self.data.len(), block.len());
        self.data.extend_from_slice(block);
    }

    pub(crate) const fn dropped_keys(&self) -> usize {
        self.dropped.len()
    }

    /// The size of the first dropped values that have `most_bytes` together, or of the very first.
    pub(crate) fn dropped_bytes(&self, most_bytes: usize) -> usize {
        let sums = self.dropped.iter().scan(0, |sum, value| {
            *sum += value.len_bytes;
            Some(*sum)
        });
        let fitting = sums
            .enumerate()
            .take_while(|(place, sum)| *place == 0 || *sum <= most_bytes);
        fitting.last().map_or(0, |(_, sum)| sum)
    }

    /// Takes the first dropped keys whose values had `len_bytes` together. The multiget then expects them, and
    /// stays open.
    pub(crate) fn reopen(&mut self, len_bytes: usize) -> Vec<DroppedValue> {
        let mut sum = 0;
        let is_meant = |value: &&DroppedValue| {
            sum += value.len_bytes;
            sum - value.len_bytes < len_bytes
        };
        let count = self.dropped.iter().take_while(is_meant).count();
        self.waiting += count;
        self.open = true;
        self.parts_used = 0;
        self.dropped.drain(..count).collect()
    }

    /// Ends a round of requests after which values are still dropped. If its client awaits this reply next, `write`
    /// gets the multiget with the values before the first of them, and these are freed.
    pub(crate) fn end_round(&mut self, is_next: bool, write: impl FnOnce(&Self)) {
        self.dropped.sort_by_key(|value| value.number);
        if !is_next {
            return;
        }
        write(self);
        self.free_first(self.ready());
    }

    /// Moves the values before the first key without one to `out`, if they are most of what the multiget holds.
    pub(crate) fn take_first_hits(&mut self, out: &mut Vec<u8>) {
        let hits = || {
            self.blocks()
                .map(|(_, block)| block)
                .take_while(|block| !block.is_empty())
        };
        let len_bytes: usize = hits().map(<[u8]>::len).sum();
        if self.tags.is_empty()
            && self.dropped.is_empty()
            && !self.failed()
            && 2 * len_bytes > self.data.len()
        {
            hits().for_each(|block| out.extend_from_slice(block));
            self.free_first(self.written + hits().count());
        }
    }

    /// Frees the values of the first `keys` keys, which the client has got.
    fn free_first(&mut self, keys: usize) {
        self.written = keys;
        let mut data = Vec::new();
        for (start, length) in &mut self.blocks[self.written..] {
            data.extend_from_slice(&self.data[*start..*start + *length]);
            *start = data.len() - *length;
        }
        self.data = data;
    }

    /// How many of the first keys have their final replies.
    fn ready(&self) -> usize {
        self.dropped
            .first()
            .map_or(self.blocks.len(), |first| first.number as usize)
    }

    /// Counts the dropped values as misses, because the client has gone or the multiget has failed.
    pub(crate) fn give_up_dropped(&mut self) {
        self.dropped.clear();
    }

    /// Makes a new part of the first `keys` keys of `part`, and returns its index.
    pub(crate) fn split_part(&mut self, part: u32, keys: usize) -> u32 {
        let first = self.open_part();
        let Ok([old, new]) = self.parts.get_disjoint_mut([part as usize, first as usize]) else {
            return first;
        };
        new.keys.extend(old.keys.drain(..keys));
        new.calls
            .extend(old.calls.extract_if(.., |(place, _)| (*place as usize) < keys));
        let passed = u32::try_from(keys).unwrap_or(u32::MAX);
        old.calls.iter_mut().for_each(|(place, _)| *place -= passed);
        first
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
    pub(crate) fn answered_one(&mut self, key: u32, block: &[u8], mut room: Room<'_>) {
        if !block.is_empty() {
            self.hit(key, block, &mut room);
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
        if calls.is_empty() {
            self.unanswered.extend(keys.iter());
        }
        self.waiting -= self.misses_of(part);
    }

    /// Fails the whole multiget with `error`.
    pub(crate) fn fail(&mut self, error: UpstreamError) {
        self.error.get_or_insert(Failure::ServerConnection(error));
    }

    /// Fails the whole multiget with an error line from a server or route.
    pub(crate) fn fail_with_line(&mut self, kind: Kind, line: &[u8]) {
        if line == OVERLOADED {
            self.is_refused = true;
        } else {
            self.error
                .get_or_insert_with(|| Failure::Line(kind, line.to_vec()));
        }
    }

    /// Fails a finished multiget whose misses were refused, unless the client would lose hits.
    pub(crate) fn settle_refusal(&mut self) {
        if self.is_refused && !self.continues && !self.has_hits() {
            self.error
                .get_or_insert_with(|| Failure::Line(Kind::ServerError, OVERLOADED.to_vec()));
        }
    }

    /// The kind of error that the client gets, if the multiget has failed.
    pub(crate) fn error_kind(&self) -> Option<Kind> {
        self.error.as_ref().map(|failure| match failure {
            Failure::ServerConnection(_) => Kind::ServerError,
            Failure::Line(kind, _) => *kind,
        })
    }

    /// The reply slot of the multiget's first portion.
    pub(crate) fn number(&self) -> u32 {
        self.earlier.map_or(self.seq, |earlier| earlier.seq)
    }

    /// Whether this or an earlier portion has found a value.
    pub(crate) fn has_hits(&self) -> bool {
        self.hits > 0 || !self.dropped.is_empty() || self.earlier.is_some_and(|earlier| earlier.has_hits)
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
        self.dropped.clear();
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
            Failure::Line(_, bytes) => ReplyRef::encoded(Kind::ServerError, bytes),
        })
    }

    /// Returns the index and the VALUE block of each key that the client can get now, in request order. An empty block
    /// is a miss.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = (usize, &[u8])> {
        let blocks = (self.written..).zip(&self.blocks[self.written..self.ready()]);
        blocks.map(|(number, &(start, length))| (number, &self.data[start..start + length]))
    }

    /// The size of the VALUE block of one key, or 0 for a miss.
    pub(crate) fn block_len(&self, number: u32) -> usize {
        self.blocks.get(number as usize).map_or(0, |(_, length)| *length)
    }

    /// Whether the reply to the only part is the client's whole reply.
    pub(crate) fn is_passed_on(&self) -> bool {
        self.is_one_line()
            && self.hits == 0
            && !self.open
            && !self.continues
            && self.tags.is_empty()
            && self.waiting == self.blocks.len()
            && self.error.is_none()
    }

    /// Appends the reply: the values in request order, with END after the last portion, or the error.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match &self.error {
            Some(Failure::ServerConnection(error)) => out.extend_from_slice(error.line()),
            Some(Failure::Line(_, line)) => out.extend_from_slice(line),
            None => {
                out.reserve(self.data.len() + 5);
                for (_, block) in self.blocks() {
                    out.extend_from_slice(block);
                }
                if !self.continues && self.dropped.is_empty() {
                    out.extend_from_slice(protocol::encode::response::END);
                }
            }
        }
    }
}

/// The key in a `VALUE` block.
pub(super) fn key_in(block: &[u8]) -> Option<&[u8]> {
    block.strip_prefix(b"VALUE ")?.split(|byte| *byte == b' ').next()
}

/// Whether an item that gets this time to live may be gone before its client has read the earlier values.
pub(crate) fn expires_soon(touch: Exptime) -> bool {
    match touch.expiry(unix()) {
        Expiry::Never => false,
        Expiry::Immediately => true,
        Expiry::At(end) => end.0 < unix().0 + SOON_SECONDS,
    }
}

#[cfg(test)]
mod tests {
    use client::ValueAt;

    use super::{Multiget, Room};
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
            retrieval.answered(
                u32::try_from(*part).expect("short"),
                &values,
                body.as_bytes(),
                Room::ANY,
            );
        }
        assert!(retrieval.is_complete());
        let mut out = Vec::new();
        retrieval.write(&mut out);
        String::from_utf8(out).expect("ascii")
    }

    #[test]
    fn dropped_values_are_requested_again_and_leave_in_order() {
        let block = |key: u32| format!("VALUE {key} 0 0\r\n\r\n");
        let room = |len_bytes| Room {
            len_bytes,
            may_drop: &|key| key != b"4",
        };
        let mut retrieval = Multiget::new(Id::dangling(), 0, Op::Get);
        (0..5).for_each(|_| _ = retrieval.key());
        for (key, len_bytes) in [(2, 1), (0, 1), (3, 0), (4, 0), (1, 0)] {
            retrieval.answered_one(key, block(key).as_bytes(), room(len_bytes));
        }
        let (mut out, mut asked) = (Vec::new(), Vec::new());
        while retrieval.dropped_keys() > 0 {
            retrieval.end_round(true, |ready| ready.write(&mut out));
            for value in retrieval.reopen(retrieval.dropped_bytes(1)) {
                asked.push(value.number);
                retrieval.answered_one(value.number, block(value.number).as_bytes(), room(1));
            }
            retrieval.close();
        }
        retrieval.write(&mut out);
        assert_eq!((asked, retrieval.hits), (vec![1, 3], 5));
        assert_eq!(
            String::from_utf8(out).unwrap(),
            String::from_iter((0..5).map(block)) + "END\r\n"
        );
    }

    #[test]
    fn the_first_hits_leave_early_and_none_overtakes_an_open_key() {
        let block = |key: u32| format!("VALUE {key} 0 0\r\n\r\n");
        let mut retrieval = Multiget::new(Id::dangling(), 0, Op::Get);
        let mut out = Vec::new();
        (0..5).for_each(|_| _ = retrieval.key());
        retrieval.close();
        let mut left = Vec::new();
        for key in [1, 0, 3, 2, 4] {
            retrieval.answered_one(key, block(key).as_bytes(), Room::ANY);
            retrieval.take_first_hits(&mut out);
            left.push(out.len() / block(0).len());
        }
        retrieval.write(&mut out);
        assert_eq!((left, retrieval.len_bytes()), (vec![0, 2, 2, 4, 5], 0));
        assert_eq!(out, (String::from_iter((0..5).map(block)) + "END\r\n").as_bytes());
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
