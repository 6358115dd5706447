//! The values that the router had no room for. This module does no I/O.
//!
//! The size of a value is known only when it arrives, and a connection that all clients share cannot be paused. So the
//! router drops such a value, and requests it again when the client has read its earlier replies. The client only waits.
//!
//! The second reply must not show the client's later requests. So a value is kept if the client has sent a write of its
//! key meanwhile, and all later values are dropped too.

use std::collections::VecDeque;

use super::flow::{Flow, Hold};
use super::replies::ReplyQueue;
use super::reservations::Reservation;
use crate::wire::ids::{MultigetId, ReplyTo};

/// The journal is tidied at this length, and gives up if that leaves more than half of it.
const JOURNAL_MAX_BYTES: usize = 1 << 20;
const JOURNAL_KEPT_BYTES: usize = 256;
const HEAD_BYTES: usize = 7;

/// A reply slot that lacks values.
#[derive(Debug)]
pub(crate) struct Gap {
    pub seq: u32,
    pub lacks: Lacking,
    /// Whether requests for it are under way.
    pub is_asked: bool,
}

#[derive(Debug, Clone)]
pub(crate) enum Lacking {
    /// The value of a single key, with the request that gets it.
    One {
        to: ReplyTo,
        line: Vec<u8>,
        len_bytes: usize,
    },
    /// Values of a multiget, which knows their keys.
    Some(MultigetId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Noted {
    /// The key of a write. An empty one stands for all keys.
    Write,
    /// The line of a read whose reply would not show it.
    Read,
}

/// What the router must know of one client to request values again.
#[derive(Debug)]
pub(crate) struct Dropped {
    /// In the order of the client's requests. Each holds the client.
    gaps: VecDeque<Gap>,
    pub reservation: Reservation,
    /// What is left of the reservation.
    pub room_bytes: usize,
    /// Entries of a reply slot, a kind, a length and bytes. A write has the last slot before it.
    journal: Vec<u8>,
}

impl Default for Dropped {
    fn default() -> Self {
        Self {
            gaps: VecDeque::new(),
            reservation: Reservation::None,
            room_bytes: 0,
            journal: Vec::new(),
        }
    }
}

/// Whether the slot `one` comes before `other`. The numbers wrap.
pub(super) const fn is_before(one: u32, other: u32) -> bool {
    one.wrapping_sub(other).cast_signed() < 0
}

impl Dropped {
    /// Notes a write that follows the request with the slot `seq`, which has no reply yet.
    #[inline]
    pub(crate) fn note_write(&mut self, seq: u32, key: &[u8], queue: &ReplyQueue) {
        self.note(seq, Noted::Write, key, queue);
    }

    #[inline]
    pub(crate) fn note_read(&mut self, seq: u32, line: &[u8], queue: &ReplyQueue) {
        self.note(seq, Noted::Read, line, queue);
    }

    #[inline]
    fn note(&mut self, seq: u32, kind: Noted, bytes: &[u8], queue: &ReplyQueue) {
        if self.journal.len() > JOURNAL_MAX_BYTES {
            self.tidy(seq, queue);
        }
        let Ok(len) = u16::try_from(bytes.len()) else {
            return;
        };
        let [a, b, c, d] = seq.to_le_bytes();
        let [e, f] = len.to_le_bytes();
        self.journal
            .extend_from_slice(&[a, b, c, d, u8::from(kind == Noted::Read), e, f]);
        self.journal.extend_from_slice(bytes);
    }

    /// Forgets the journal, because the client has all its replies.
    #[inline]
    pub(super) fn settle(&mut self) {
        self.journal.clear();
        if self.journal.capacity() > JOURNAL_KEPT_BYTES {
            self.journal = Vec::new();
        }
    }

    #[cold]
    fn tidy(&mut self, newest: u32, queue: &ReplyQueue) {
        let ended = self
            .entries()
            .take_while(|(seq, ..)| is_before(*seq, queue.first()));
        let ended_bytes = ended.map(|(.., bytes)| HEAD_BYTES + bytes.len()).sum::<usize>();
        self.journal.drain(..ended_bytes);
        if self.journal.len() > JOURNAL_MAX_BYTES / 2 {
            self.journal.clear();
            self.note_write(newest, b"", queue);
        }
    }

    fn entries(&self) -> impl Iterator<Item = (u32, Noted, &[u8])> {
        let mut rest = &self.journal[..];
        std::iter::from_fn(move || {
            let (&[a, b, c, d, kind, e, f], after) = rest.split_first_chunk::<HEAD_BYTES>()?;
            let bytes;
            (bytes, rest) = after.split_at_checked(u16::from_le_bytes([e, f]).into())?;
            Some((
                u32::from_le_bytes([a, b, c, d]),
                if kind == 0 { Noted::Write } else { Noted::Read },
                bytes,
            ))
        })
    }

    /// Whether the client has written `key` after its request with the slot `seq`.
    pub(super) fn is_written_after(&self, seq: u32, key: &[u8]) -> bool {
        (self.entries()).any(|(at, kind, bytes)| {
            kind == Noted::Write && !is_before(at, seq) && (bytes.is_empty() || bytes == key)
        })
    }

    pub(super) fn line_of(&self, seq: u32) -> Option<&[u8]> {
        self.entries()
            .find_map(|(at, kind, bytes)| (at == seq && kind == Noted::Read).then_some(bytes))
    }

    /// The gap of the slot `seq`, or the place where it belongs.
    pub(super) fn find(&self, seq: u32) -> Result<usize, usize> {
        let place = self.gaps.partition_point(|gap| is_before(gap.seq, seq));
        self.gaps
            .get(place)
            .filter(|gap| gap.seq == seq)
            .map(|_| place)
            .ok_or(place)
    }

    #[inline]
    pub(crate) const fn gaps(&self) -> &VecDeque<Gap> {
        &self.gaps
    }

    /// The first gaps, for which no request is under way.
    pub(crate) fn unasked(&mut self) -> impl Iterator<Item = &mut Gap> {
        self.gaps.iter_mut().take_while(|gap| !gap.is_asked)
    }

    pub(super) fn record(&mut self, gap: Gap, flow: &mut Flow) {
        match self.find(gap.seq) {
            Ok(place) => self.gaps[place] = gap,
            Err(place) => {
                self.gaps.insert(place, gap);
                flow.hold(Hold::Dropped);
            }
        }
    }

    /// Removes the gap of the slot `seq`, if it has one.
    pub(super) fn close(&mut self, seq: u32, flow: &mut Flow) -> Option<Gap> {
        let gap = self.gaps.remove(self.find(seq).ok()?)?;
        flow.release(Hold::Dropped);
        Some(gap)
    }

    pub(crate) fn close_all(&mut self, flow: &mut Flow) -> Vec<Gap> {
        Vec::from_iter(std::iter::from_fn(|| self.close(self.gaps.front()?.seq, flow)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Dropped, ReplyQueue};

    #[test]
    fn a_write_counts_for_the_requests_before_it() {
        let mut dropped = Dropped::default();
        let queue = ReplyQueue::default();
        dropped.note_read(3, b"mg a v\r\n", &queue);
        dropped.note_write(3, b"a", &queue);
        assert_eq!(
            [2, 3, 4].map(|seq| dropped.is_written_after(seq, b"a")),
            [true, true, false]
        );
        assert!(!dropped.is_written_after(3, b"b"));
        assert_eq!(
            [3, 4].map(|seq| dropped.line_of(seq)),
            [Some(&b"mg a v\r\n"[..]), None]
        );
        (0..200_000).for_each(|_| dropped.note_write(5, b"many", &queue));
        assert!(dropped.is_written_after(3, b"a") && dropped.journal.len() < 2 << 20);
    }
}
