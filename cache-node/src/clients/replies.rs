//! Bounds the replies that one connection buffers. A batch of requests ends when its replies are long enough, and
//! long values are sent from the store.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use bytes::BytesMut;

use crate::store::{Excerpts, Loan, Store, Value};

/// Replies are sent once they exceed this size, even if more requests wait.
pub(crate) const REPLIES_HIGH_BYTES: usize = 256 << 10;
/// The same while the memory for connections is short.
pub(crate) const REPLIES_LOW_BYTES: usize = 8 << 10;

/// A longer value is borrowed. Copying a shorter one is cheaper.
const COPIED_BYTES_MAX: usize = 24 << 10;

/// A borrowed value, and its position among the other bytes of the replies.
type Borrowed = (usize, Loan);

/// The limit on the replies of one batch of requests, and the values that the batch has borrowed.
pub(crate) struct ReplyLimit {
    /// What the borrowed values leave of the limit.
    bytes_max: Cell<usize>,
    /// Whether the values must be copied for the socket anyway. They are then borrowed only beyond the limit.
    pub(crate) is_encrypted: bool,
    may_have_borrowed: Cell<bool>,
    borrowed: RefCell<Vec<Borrowed>>,
}

impl Default for ReplyLimit {
    fn default() -> Self {
        Self {
            bytes_max: Cell::new(REPLIES_HIGH_BYTES),
            is_encrypted: false,
            may_have_borrowed: Cell::new(false),
            borrowed: RefCell::default(),
        }
    }
}

impl ReplyLimit {
    /// Sets the limit for the next batch.
    #[inline]
    pub(crate) fn set(&self, bytes_max: usize) {
        self.bytes_max.set(bytes_max);
    }

    /// Whether the replies in `out` must be sent before another key is answered.
    #[inline(always)]
    pub(crate) fn is_reached(&self, out: &BytesMut) -> bool {
        out.len() > self.bytes_max.get()
    }

    /// Appends a value to the replies, or borrows it. Its header must be in `out` already.
    #[inline(always)]
    pub(crate) fn append(&self, value: &Value<'_>, out: &mut BytesMut) {
        match value.as_slice() {
            Some(bytes) => out.extend_from_slice(bytes),
            None => self.append_large(*value, out),
        }
    }

    #[cold]
    fn append_large(&self, value: Value<'_>, out: &mut BytesMut) {
        let is_long = value.len() > COPIED_BYTES_MAX && !self.is_encrypted;
        if (is_long || value.len() > self.bytes_max.get())
            && let Some(loan) = Loan::of(&value)
        {
            self.bytes_max
                .set(self.bytes_max.get().saturating_sub(loan.len()));
            self.may_have_borrowed.set(true);
            self.borrowed.borrow_mut().push((out.len(), loan));
        } else {
            value.copy_to(out);
        }
    }

    /// Removes all replies after the first `len` bytes, with the values that were borrowed for them.
    pub(crate) fn truncate(&self, out: &mut BytesMut, len: usize) {
        out.truncate(len);
        self.borrowed.borrow_mut().retain(|(at, _loan)| *at <= len);
    }

    #[inline(always)]
    pub(crate) fn may_have_borrowed(&self) -> bool {
        self.may_have_borrowed.get()
    }

    /// If the batch has borrowed values, takes them and the replies around them out of `out`.
    pub(crate) fn take_borrowed(&self, out: &mut BytesMut) -> Option<Box<LongReply>> {
        self.may_have_borrowed.set(false);
        let borrowed = self.borrowed.take();
        if borrowed.is_empty() {
            return None;
        }
        let around = out.to_vec();
        out.clear();
        let len = around.len() + borrowed.iter().map(|(_at, loan)| loan.len()).sum::<usize>();
        Some(Box::new(LongReply {
            around,
            borrowed,
            len,
            sent: 0,
        }))
    }
}

/// Bounds of the part of a long reply that is copied for one write. The largest holds an item of 1 MiB and its lines.
const PART_BYTES_MIN: u32 = 32 << 10;
const PART_BYTES_MAX: u32 = 1025 << 10;

/// How much of a long reply a TLS connection copies for one write. It follows what the socket accepts: the rest must be
/// copied again, and each further write costs CPU time too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PartSize(u32);

impl PartSize {
    pub(crate) const FIRST: Self = Self(PART_BYTES_MAX);

    /// The size in bytes. The buffers of all threads together take at most a quarter of the memory for connections.
    pub(crate) fn bytes(self, connection_bytes: usize, threads: usize) -> usize {
        (self.0 as usize).min((connection_bytes / 4 / threads).max(REPLIES_HIGH_BYTES))
    }

    /// Records that the socket accepted `written` of `offered` bytes.
    pub(crate) fn note_write(&mut self, written: usize, offered: usize) {
        let accepted = u32::try_from(written).unwrap_or(u32::MAX);
        let next = match written < offered {
            true => accepted,
            false => self.0.max(accepted.saturating_mul(2)),
        };
        self.0 = next.clamp(PART_BYTES_MIN, PART_BYTES_MAX);
    }
}

/// Replies with borrowed values.
#[derive(Debug)]
pub(crate) struct LongReply {
    /// The bytes before, between and after the values.
    around: Vec<u8>,
    borrowed: Vec<Borrowed>,
    len: usize,
    sent: usize,
}

/// A stretch of a [`LongReply`].
enum Stretch<'a> {
    Bytes(&'a [u8]),
    Value(&'a Loan, Range<usize>),
}

impl LongReply {
    /// The memory that this takes apart from the values.
    pub(crate) fn allocated_bytes(&self) -> usize {
        size_of::<Self>() + self.around.len() + size_of_val(&self.borrowed[..])
    }

    /// Whether the store keeps one of the values only for its readers.
    pub(crate) fn has_orphan(&self) -> bool {
        self.borrowed.iter().any(|(_at, loan)| loan.is_orphan())
    }

    pub(crate) fn unsent_bytes(&self) -> usize {
        self.len - self.sent
    }

    /// The next unsent bytes, at most `bytes_max`.
    fn unsent(&self, bytes_max: usize) -> impl Iterator<Item = Stretch<'_>> {
        let ends = self.borrowed.iter().map(|(at, loan)| (*at, Some(loan)));
        let wanted = self.sent..self.sent.saturating_add(bytes_max);
        let mut from = 0;
        let mut offset = 0;
        // Returns the wanted part of the next `len` bytes.
        let mut pass = move |len: usize| {
            let start = offset;
            offset += len;
            wanted.start.saturating_sub(start).min(len)..wanted.end.saturating_sub(start).min(len)
        };
        let stretches = ends
            .chain([(self.around.len(), None)])
            .flat_map(move |(at, loan)| {
                let bytes = &self.around[std::mem::replace(&mut from, at)..at];
                let bytes = Stretch::Bytes(&bytes[pass(bytes.len())]);
                let value = loan
                    .map(|loan| (loan, pass(loan.len())))
                    .filter(|(_loan, part)| !part.is_empty());
                [Some(bytes), value.map(|(loan, part)| Stretch::Value(loan, part))]
            });
        stretches.flatten()
    }

    /// Appends the next unsent bytes to `out`, at most `bytes_max`.
    pub(crate) fn copy_part(&self, store: &Store, bytes_max: usize, out: &mut BytesMut) {
        out.reserve(self.unsent_bytes().min(bytes_max));
        for stretch in self.unsent(bytes_max) {
            match stretch {
                Stretch::Bytes(bytes) => out.extend_from_slice(bytes),
                Stretch::Value(loan, part) => loan.read(store, part, out),
            }
        }
    }

    /// The next unsent bytes, in their places. Drop the result before the store is used again.
    pub(crate) fn excerpts(&self, store: &Store) -> Excerpts<'_> {
        let mut excerpts = Excerpts::default();
        let _has_all = self.unsent(usize::MAX).all(|stretch| match stretch {
            Stretch::Bytes(bytes) => excerpts.push(bytes),
            Stretch::Value(loan, part) => excerpts.push_loan(store, loan, part.start),
        });
        excerpts
    }

    pub(crate) fn note_sent(&mut self, bytes: usize) {
        self.sent += bytes;
    }
}
