//! Matches replies to requests. This module does no I/O and reads no clock: the caller passes in the bytes
//! and the time.
//!
//! A server replies in request order, so the only state is the queue of outstanding requests. Three rules
//! keep a reply from reaching the wrong request:
//!
//! - A reply must be of a kind that is valid for the request at the head of the queue.
//! - Each VALUE must name a key of that request, in request order.
//! - A request that timed out stays in the queue until its late reply has arrived.
//!
//! Any other input makes the connection unusable.

pub(crate) mod split;

use std::collections::VecDeque;
use std::ops::Range;

use protocol::encode::response::END;
use protocol::{Response, ResponseDecoder, ResponseStep};

use crate::placeholder::is_placeholder;
use crate::reply::{ReplyFormat, ReplyKind};

/// The caller's data for an outstanding request: who receives the reply, and which reply format is expected.
pub trait Tag: Copy {
    fn expect(&self) -> ReplyFormat;
}

impl Tag for ReplyFormat {
    fn expect(&self) -> ReplyFormat {
        *self
    }
}

/// A request that waits for its reply.
#[derive(Debug, Clone, Copy)]
pub struct Entry<T, At> {
    pub tag: T,
    pub sent_at: At,
    /// The length of this request's list of keys, which is saved to check the reply.
    note_len: u32,
}

/// The position of a VALUE block in a reply, and the requested key that it belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueAt {
    /// The index of the key in the request, starting at 0.
    pub key: u32,
    pub start: u32,
    pub end: u32,
}

impl ValueAt {
    /// The byte range of the VALUE block in the reply.
    #[must_use]
    pub const fn range(&self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// The result of parsing the bytes received from a server.
#[derive(Debug)]
pub enum ParsedReply<'a, T, At> {
    /// The complete reply to the oldest request. `body` is its raw bytes. [`Pipeline::take_values`] returns
    /// its VALUE blocks.
    Reply {
        entry: Entry<T, At>,
        /// The request has timed out, so the reply must be discarded.
        given_up: bool,
        kind: ReplyKind,
        body: &'a [u8],
    },
    /// The reply is incomplete. More bytes must be read.
    NeedMore { additional: usize },
    /// The bytes are not a valid reply to the oldest request. The connection must be closed.
    Broken(&'static str),
}

/// The outstanding requests on one connection, oldest first. `At` can be any ordered timestamp type.
#[derive(Debug)]
pub struct Pipeline<T, At> {
    entries: VecDeque<Entry<T, At>>,
    /// The bytes that are saved for each outstanding request to check its reply, in queue order. For a get,
    /// these are its keys, separated by spaces.
    notes: Notes,
    decoder: ResponseDecoder,
    /// How many bytes of the current reply have been parsed.
    scanned: usize,
    values: Vec<ValueAt>,
    /// Whether the current reply contains a placeholder item, an empty internal item that clients must see as a
    /// miss.
    has_placeholder: bool,
    /// The offset in the oldest request's key list at which to search for the next VALUE's key, and the
    /// number of keys before it.
    note_at: usize,
    keys_passed: u32,
    /// The number of timed-out requests at the head of the queue, and the total length of their saved key
    /// lists.
    given_up: usize,
    given_up_notes: usize,
}

impl<T: Tag, At: Copy + Ord> Pipeline<T, At> {
    /// Creates a pipeline that accepts values of up to `reply_len_bytes`.
    #[must_use]
    pub fn new(reply_len_bytes: usize) -> Self {
        Self {
            entries: VecDeque::new(),
            notes: Notes::default(),
            decoder: ResponseDecoder::new(reply_len_bytes),
            scanned: 0,
            values: Vec::new(),
            has_placeholder: false,
            note_at: 0,
            keys_passed: 0,
            given_up: 0,
            given_up_notes: 0,
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// The tags of the outstanding requests, oldest first.
    pub fn tags(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().map(|entry| &entry.tag)
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The buffer in which the keys of the next request are saved to check its reply. Write them before
    /// calling [`Pipeline::push`].
    pub fn note(&mut self) -> &mut Vec<u8> {
        &mut self.notes.bytes
    }

    /// How many bytes have been written to [`Pipeline::note`] since the last push.
    pub const fn noted(&self) -> usize {
        self.notes.bytes.len() - self.notes.end
    }

    /// Records a request that was just queued for sending. The bytes written to [`Pipeline::note`] since the
    /// last push are saved as its keys.
    #[inline]
    pub fn push(&mut self, tag: T, now: At) {
        let note_len = self.notes.end();
        self.entries.push_back(Entry {
            tag,
            sent_at: now,
            note_len,
        });
    }

    /// Parses the reply to the oldest request from `input`, which must start at the first unconsumed byte.
    /// After a complete reply, the caller must drop `body.len()` bytes.
    pub fn next<'a>(&mut self, input: &'a [u8]) -> ParsedReply<'a, T, At> {
        let Some(entry) = self.entries.front() else {
            return ParsedReply::Broken("bytes nobody asked for");
        };
        let expect = entry.tag.expect();
        let note_len = entry.note_len;
        if self.scanned == 0 {
            self.has_placeholder = false;
        }
        loop {
            let (response, consumed) = match self.decoder.next(&input[self.scanned..]) {
                ResponseStep::Response { response, consumed } => (response, consumed),
                ResponseStep::NeedMore { additional } => return ParsedReply::NeedMore { additional },
                ResponseStep::Broken(_) => return ParsedReply::Broken("no reply of the protocol"),
            };
            let start = self.scanned;
            self.scanned += consumed;
            let kind = match (&response, expect) {
                (Response::Value { key, .. }, ReplyFormat::Retrieval) => {
                    if !self.value(key, note_len, start) {
                        return ParsedReply::Broken("a value for a key that was not asked for");
                    }
                    if is_placeholder(&response, expect) {
                        self.values.pop();
                        self.has_placeholder = true;
                    }
                    // Fast path: most replies have one value, so check for END here and skip another decoder
                    // call.
                    if input[self.scanned..].get(..END.len()) != Some(END) {
                        continue;
                    }
                    self.scanned += END.len();
                    match self.values.is_empty() {
                        true => ReplyKind::Miss,
                        false => ReplyKind::Hit,
                    }
                }
                (Response::End, ReplyFormat::Retrieval) if self.values.is_empty() => ReplyKind::Miss,
                (Response::End, ReplyFormat::Retrieval) => ReplyKind::Hit,
                (Response::Stat { .. } | Response::Line(_), ReplyFormat::Stats) => continue,
                (Response::End, ReplyFormat::Stats) => ReplyKind::Ok,
                (response, expect) if is_placeholder(response, expect) => {
                    self.has_placeholder = true;
                    ReplyKind::Miss
                }
                (response, expect) => match ReplyKind::of(response, expect) {
                    Some(kind) => kind,
                    None => return ParsedReply::Broken("a reply of another kind than asked for"),
                },
            };
            let body = &input[..self.scanned];
            let (entry, given_up) = self.pop().expect("looked at above");
            return ParsedReply::Reply {
                entry,
                given_up,
                kind,
                body,
            };
        }
    }

    /// Whether the last returned reply contains a placeholder. The reply's kind and values already exclude
    /// it, but its bytes must go through [`crate::without_placeholders`] before they are forwarded.
    #[inline]
    pub const fn has_placeholder(&self) -> bool {
        self.has_placeholder
    }

    /// How many VALUE blocks the reply just returned has.
    #[inline]
    #[must_use]
    pub const fn found(&self) -> usize {
        self.values.len()
    }

    /// Takes the VALUE blocks of the last returned reply. Call [`Pipeline::reply_done`] afterwards.
    #[inline]
    pub fn take_values(&mut self) -> Vec<ValueAt> {
        std::mem::take(&mut self.values)
    }

    /// Finishes a reply and hands back its vector of VALUE blocks, so that the next reply reuses the
    /// allocation.
    #[inline]
    pub fn reply_done(&mut self, mut values: Vec<ValueAt>) {
        values.clear();
        self.values = values;
    }

    /// Finishes a reply whose VALUE blocks the caller does not need. Returns their number.
    #[inline]
    pub fn clear_values(&mut self) -> usize {
        let count = self.values.len();
        self.values.clear();
        count
    }

    /// Records a VALUE block that begins at `start`. Returns false if its key is not among the request's
    /// remaining keys.
    #[inline]
    fn value(&mut self, key: &[u8], note_len: u32, start: usize) -> bool {
        let note = self.notes.head(note_len);
        while self.note_at <= note.len() {
            let rest = &note[self.note_at..];
            let found =
                rest.get(..key.len()) == Some(key) && rest.get(key.len()).is_none_or(|&byte| byte == b' ');
            let length = if found {
                key.len()
            } else {
                memchr::memchr(b' ', rest).unwrap_or(rest.len())
            };
            self.note_at += length + 1;
            self.keys_passed += 1;
            if found {
                let (Ok(start), Ok(end)) = (u32::try_from(start), u32::try_from(self.scanned)) else {
                    return false;
                };
                self.values.push(ValueAt {
                    key: self.keys_passed - 1,
                    start,
                    end,
                });
                return true;
            }
        }
        false
    }

    /// Removes the oldest request. Also returns whether it had timed out.
    #[inline]
    fn pop(&mut self) -> Option<(Entry<T, At>, bool)> {
        let entry = self.entries.pop_front()?;
        self.notes.drop_head(entry.note_len);
        let given_up = self.given_up > 0;
        if given_up {
            self.given_up -= 1;
            self.given_up_notes -= entry.note_len as usize;
        }
        self.scanned = 0;
        self.note_at = 0;
        self.keys_passed = 0;
        Some((entry, given_up))
    }

    /// The request whose reply comes next.
    #[inline]
    #[must_use]
    pub fn head_tag(&self) -> Option<&T> {
        self.entries.front().map(|entry| &entry.tag)
    }

    /// The request whose reply comes next, and its list of keys.
    #[must_use]
    pub fn head(&self) -> Option<(&T, &[u8])> {
        let entry = self.entries.front()?;
        Some((&entry.tag, self.notes.head(entry.note_len)))
    }

    /// When the oldest outstanding request was sent, even if it has timed out.
    #[must_use]
    pub fn head_sent_at(&self) -> Option<At> {
        self.entries.front().map(|entry| entry.sent_at)
    }

    /// When the oldest request that has not timed out was sent.
    pub fn oldest(&self) -> Option<At> {
        self.entries.get(self.given_up).map(|entry| entry.sent_at)
    }

    /// Calls `each` with the entry and note of every request that has not timed out, oldest first.
    pub fn for_each_awaited(&mut self, mut each: impl FnMut(&mut Entry<T, At>, &[u8])) {
        let mut start = self.given_up_notes;
        for entry in self.entries.iter_mut().skip(self.given_up) {
            let length = entry.note_len;
            each(entry, self.notes.slice(start, length));
            start += length as usize;
        }
    }

    /// Times out the oldest live request if it was queued at or before `before`. Its late reply will be
    /// discarded. Returns the request's queue position, entry and note.
    pub fn give_up(&mut self, before: At) -> Option<(usize, Entry<T, At>, &[u8])> {
        let entry = *self.entries.get(self.given_up)?;
        if entry.sent_at > before {
            return None;
        }
        let start = self.given_up_notes;
        self.given_up += 1;
        self.given_up_notes += entry.note_len as usize;
        Some((self.given_up - 1, entry, self.notes.slice(start, entry.note_len)))
    }

    /// Removes the timed-out requests from position `from` onwards, because they will never be sent and so
    /// get no reply. Returns how many were removed.
    pub fn take_back(&mut self, from: usize) -> usize {
        if from >= self.given_up || from == 0 && self.scanned > 0 {
            return 0;
        }
        let count = self.given_up - from;
        let length = |entry: &Entry<T, At>| entry.note_len as usize;
        let before: usize = self.entries.range(..from).map(length).sum();
        let taken: usize = self
            .entries
            .drain(from..self.given_up)
            .map(|entry| length(&entry))
            .sum();
        self.notes.cut(before, taken);
        self.given_up = from;
        self.given_up_notes -= taken;
        count
    }

    /// Resets the pipeline after the connection is lost. Calls `each` with the entry and note of every
    /// request that has not timed out. A partly parsed reply is discarded.
    pub fn abandon(&mut self, mut each: impl FnMut(Entry<T, At>, &[u8])) {
        let gone = std::mem::replace(self, Self::new(self.decoder.reply_len_bytes()));
        let mut start = 0;
        for (place, entry) in gone.entries.iter().enumerate() {
            if place >= gone.given_up {
                each(*entry, gone.notes.slice(start, entry.note_len));
            }
            start += entry.note_len as usize;
        }
    }
}

/// A buffer with the key lists of all outstanding requests, in queue order. They are dropped from the front
/// as replies arrive.
#[derive(Debug, Default)]
struct Notes {
    bytes: Vec<u8>,
    head: usize,
    /// The offset in the buffer at which the key list of the newest request ends.
    end: usize,
}

impl Notes {
    /// The number of consumed bytes that may accumulate before the buffer is compacted.
    const SLACK: usize = 64 * 1024;

    #[inline]
    fn end(&mut self) -> u32 {
        let length = self.bytes.len() - self.end;
        self.end = self.bytes.len();
        u32::try_from(length).expect("a command line is shorter than 4 GiB")
    }

    #[inline]
    fn head(&self, length: u32) -> &[u8] {
        &self.bytes[self.head..self.head + length as usize]
    }

    fn slice(&self, start: usize, length: u32) -> &[u8] {
        let start = self.head + start;
        &self.bytes[start..start + length as usize]
    }

    fn cut(&mut self, start: usize, length: usize) {
        let start = self.head + start;
        self.bytes.drain(start..start + length);
        self.end -= length;
    }

    #[inline]
    fn drop_head(&mut self, length: u32) {
        self.head += length as usize;
        if self.head == self.bytes.len() {
            self.bytes.clear();
            self.head = 0;
            self.end = 0;
        } else if self.head > Self::SLACK && self.head > self.bytes.len() / 2 {
            self.bytes.drain(..self.head);
            self.end -= self.head;
            self.head = 0;
        }
    }
}

#[cfg(test)]
mod tests;
