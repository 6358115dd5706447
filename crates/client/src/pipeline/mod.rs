//! Which reply answers which request. Sans-io: no socket and no clock; it is told the bytes and the time.
//!
//! A server answers in the order it was asked, so the queue of what was asked is all the state there is. Three things
//! keep a reply from ever reaching the wrong request: a reply must be of a kind that can answer the request at the
//! head of the queue, each VALUE must name a key that this request asked for (in order), and a request whose time is
//! up stays in the queue, given up, until its late reply has passed by. Anything else breaks the connection.

use std::collections::VecDeque;
use std::ops::Range;

use protocol::encode::response::END;
use protocol::{Response, ResponseDecoder, ResponseStep};

use crate::placeholder::is_placeholder;
use crate::reply::{ReplyFormat, ReplyKind};

/// What is kept of a request until its reply comes: whom that is for, and what may answer.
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
    /// How many bytes of the notes are about it.
    note_len: u32,
}

/// Where in a reply one VALUE block stands, and which of the keys asked for it answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueAt {
    /// Counted from 0 in the order asked.
    pub key: u32,
    pub start: u32,
    pub end: u32,
}

impl ValueAt {
    /// Where in the reply it is.
    #[must_use]
    pub const fn range(&self) -> Range<usize> {
        self.start as usize..self.end as usize
    }
}

/// What the bytes hold.
#[derive(Debug)]
pub enum ParsedReply<'a, T, At> {
    /// The whole reply to the oldest request; `body` are its exact bytes. [`Pipeline::take_values`] tells its blocks.
    Reply {
        entry: Entry<T, At>,
        /// Its time was up: the reply is for nobody.
        given_up: bool,
        kind: ReplyKind,
        body: &'a [u8],
    },
    /// The reply goes on behind the bytes there are.
    NeedMore { additional: usize },
    /// These bytes answer nothing that was asked. The connection is of no more use.
    Broken(&'static str),
}

/// The requests under way on one connection, oldest first. `At` is any kind of time: it is only compared.
#[derive(Debug)]
pub struct Pipeline<T, At> {
    entries: VecDeque<Entry<T, At>>,
    /// What has to be remembered of each request, in the same order: the keys of retrievals, separated by blanks.
    notes: Notes,
    decoder: ResponseDecoder,
    /// How much of the reply at the head has been understood already.
    scanned: usize,
    values: Vec<ValueAt>,
    /// The reply at the head has a placeholder, which nobody must see.
    has_placeholder: bool,
    /// Where in the head's note the next VALUE's key is looked for, and how many keys stand before it.
    note_at: usize,
    keys_passed: u32,
    /// How many entries at the head were given up, and the length of their notes.
    given_up: usize,
    given_up_notes: usize,
}

impl<T: Tag, At: Copy + Ord> Pipeline<T, At> {
    /// One that takes values up to `reply_len_bytes`.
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

    /// What was asked and has no reply yet, oldest first.
    pub fn tags(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().map(|entry| &entry.tag)
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Where the note of the next request is written, before [`Pipeline::push`].
    pub fn note(&mut self) -> &mut Vec<u8> {
        &mut self.notes.bytes
    }

    /// How many bytes have been written to [`Pipeline::note`] since the last push.
    pub const fn noted(&self) -> usize {
        self.notes.bytes.len() - self.notes.end
    }

    /// Remembers a request whose bytes were just queued. Everything written to [`Pipeline::note`] since the last push
    /// is about it.
    #[inline]
    pub fn push(&mut self, tag: T, now: At) {
        let note_len = self.notes.end();
        self.entries.push_back(Entry {
            tag,
            sent_at: now,
            note_len,
        });
    }

    /// Looks for the reply to the oldest request in `input`, which starts at the first byte not yet answered for.
    /// After a reply the caller drops `body.len()` bytes.
    pub fn next<'a>(&mut self, input: &'a [u8]) -> ParsedReply<'a, T, At> {
        let Some(entry) = self.entries.front() else {
            return ParsedReply::Broken("bytes nobody asked for");
        };
        let (expect, note_len) = (entry.tag.expect(), entry.note_len);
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
                    // Behind the last value, and mostly there is one, the decoder need not look again.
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

    /// Whether a placeholder stands in the bytes of the reply just returned. Its kind and its values are told without it; the bytes
    /// have to go through [`crate::without_placeholders`] before anybody sees them.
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

    /// The VALUE blocks of the reply just returned; [`Pipeline::reply_done`] has to follow.
    #[inline]
    pub fn take_values(&mut self) -> Vec<ValueAt> {
        std::mem::take(&mut self.values)
    }

    /// The reply just returned has been dealt with: the room of its VALUE blocks serves the next.
    #[inline]
    pub fn reply_done(&mut self, mut values: Vec<ValueAt>) {
        values.clear();
        self.values = values;
    }

    /// The same where nobody asks for them: how many there were.
    #[inline]
    pub fn clear_values(&mut self) -> usize {
        let count = self.values.len();
        self.values.clear();
        count
    }

    /// Notes a VALUE block from `start`; false if its key is none of those still expected.
    #[inline]
    fn value(&mut self, key: &[u8], note_len: u32, start: usize) -> bool {
        let note = self.notes.head(note_len);
        while self.note_at <= note.len() {
            let rest = &note[self.note_at..];
            let found = rest.starts_with(key) && rest.get(key.len()).is_none_or(|&byte| byte == b' ');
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

    /// The request at the head, and whether it was given up.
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

    /// The request whose reply comes next, and its note.
    #[must_use]
    pub fn head(&self) -> Option<(&T, &[u8])> {
        let entry = self.entries.front()?;
        Some((&entry.tag, self.notes.head(entry.note_len)))
    }

    /// When the request was sent whose reply comes next, whether somebody waits for it or not.
    #[must_use]
    pub fn head_sent_at(&self) -> Option<At> {
        self.entries.front().map(|entry| entry.sent_at)
    }

    /// When the oldest request still waited for was sent.
    pub fn oldest(&self) -> Option<At> {
        self.entries.get(self.given_up).map(|entry| entry.sent_at)
    }

    /// Gives up the oldest request still waited for, if it was queued before `before`: its late reply will be dropped.
    /// The request, its place in the queue and its note.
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

    /// Forgets those given up from place `from` on, because they are not going to be sent: no reply will come. How many
    /// these were.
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

    /// Starts anew because the connection is gone: each request still waited for, with its note. Nothing that was half
    /// understood on the old connection is left for the next.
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

/// Bytes in the order of the entries; the front is dropped as replies come.
#[derive(Debug, Default)]
struct Notes {
    bytes: Vec<u8>,
    head: usize,
    /// Where the last entry's note ends.
    end: usize,
}

impl Notes {
    /// Dropped bytes that are carried along before they are moved out.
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
