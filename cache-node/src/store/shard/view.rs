//! Read-only views of stored items, which the store passes to callbacks. They borrow from the shard.

use std::sync::Arc;

use bytes::BytesMut;
use eviction::Queue;

use super::usage::turns_left;
use super::{FoundItem, LentValue, STEP_BYTES, Shard};
use crate::store::api::Seconds;
use crate::sync::Mutex;

/// A read-only view of a live item. It borrows from the shard, so it cannot outlive the callback that
/// receives it.
#[derive(Clone, Copy)]
pub struct Item<'a> {
    /// The opaque client flags.
    pub flags: u32,
    /// The item's value bytes.
    pub value: Value<'a>,
    /// The expiry time, or `None` for never.
    pub expires: Option<Seconds>,
    /// Whether the item had been read since it was stored, not counting the current access.
    pub fetched: bool,
    /// Whether the item was marked stale by an invalidating delete.
    pub stale: bool,
    /// A client has already won the lease to refill the item.
    pub win_sent: bool,
    /// The time of the item's last read or write before the current access.
    pub last_access: Seconds,
    pub(in crate::store) source: Source<'a>,
}

/// The source of the cas unique, the size and the use, which are computed only on demand.
#[derive(Clone, Copy)]
pub(in crate::store) enum Source<'a> {
    /// They are read on demand from the shard, which is still locked.
    Shard(&'a Shard, FoundItem),
    /// They were copied from the shard before its lock was released, or come from flash.
    Detached {
        cas: u64,
        size_bytes: u32,
        reads: u8,
        queue: Queue,
    },
}

/// How likely an item is to be read again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum Worth {
    /// The item was read several times recently.
    High,
    /// The item was read at least once.
    Some,
    Unknown,
}

impl Item<'_> {
    pub(in crate::store) fn worth(&self) -> Worth {
        match self.source {
            Source::Shard(_shard, found) if found.freq > 1 => Worth::High,
            Source::Shard(_shard, found) if found.freq > 0 || self.fetched => Worth::Some,
            _unread => Worth::Unknown,
        }
    }

    /// The item's read count before the current access. Overwrites count too, and the eviction policy lowers it.
    #[inline(always)]
    pub(crate) fn reads(&self) -> u8 {
        match self.source {
            Source::Shard(_shard, found) => found.freq,
            Source::Detached { reads, .. } => reads,
        }
    }

    pub(in crate::store) fn queue(&self) -> Queue {
        match self.source {
            Source::Shard(shard, found) => shard.queue_of(&found),
            Source::Detached { queue, .. } => queue,
        }
    }

    /// How many more turns in the main queue the key has earned, or `None` if it is not in use. Unlike `fetched`, this
    /// outlasts an overwrite.
    pub(crate) fn turns_left(&self) -> Option<u8> {
        turns_left(self.queue(), self.reads()).or(self.fetched.then_some(0))
    }

    /// Returns the item's cas unique. It may be sent to a client only if the item was read with
    /// [`Read::WithCas`](crate::store::Read::WithCas) or
    /// [`Read::PeekWithCas`](crate::store::Read::PeekWithCas).
    #[inline(always)]
    #[must_use]
    pub fn cas(&self) -> u64 {
        match self.source {
            Source::Shard(shard, found) => shard.cas_of(&found),
            Source::Detached { cas, .. } => cas,
        }
    }

    /// The item's size in the store, excluding the index.
    #[must_use]
    pub fn size_bytes(&self) -> u32 {
        let bytes = match self.source {
            Source::Shard(shard, found) => shard.size_of(&found),
            Source::Detached { size_bytes, .. } => return size_bytes,
        };
        u32::try_from(bytes).unwrap_or(u32::MAX)
    }
}

/// Receives the results of [`get_many`](crate::store::Store::get_many). It is a trait so that implementations
/// can force inlining: passing an item through a call costs more than reading it.
pub trait Visit {
    /// Receives the item for the key at `index`, or `None` on a miss. The item's shard may be locked during
    /// the call.
    fn visit(&mut self, index: usize, item: Option<Item<'_>>);
}

impl<F: FnMut(usize, Option<Item<'_>>)> Visit for F {
    #[inline]
    fn visit(&mut self, index: usize, item: Option<Item<'_>>) {
        self(index, item);
    }
}

/// The bytes of an item's value: one slice for ordinary items, pieces for large ones.
#[derive(Clone, Copy)]
pub struct Value<'a>(pub(in crate::store) ItemValue<'a>);

impl<'a> Value<'a> {
    /// Returns the length of the value in bytes.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the value is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the value as one slice, or `None` for a large value that is stored in pieces.
    #[inline]
    #[must_use]
    pub fn as_slice(&self) -> Option<&'a [u8]> {
        self.0.as_slice()
    }

    /// Passes the value to `visit` in order: as one slice for an ordinary item, or as several for a large
    /// one.
    pub(crate) fn for_each_chunk(&self, visit: impl FnMut(&[u8])) {
        self.0.for_each_chunk(visit);
    }

    /// Appends the whole value to `out`.
    #[inline(always)]
    pub(crate) fn copy_to(&self, out: &mut BytesMut) {
        match self.as_slice() {
            Some(bytes) => out.extend_from_slice(bytes),
            None => self.copy_pieces(out),
        }
    }

    #[cold]
    fn copy_pieces(self, out: &mut BytesMut) {
        out.reserve(self.len());
        self.for_each_chunk(|chunk| out.extend_from_slice(chunk));
    }
}

/// A listener for evictions. The store calls it while a shard is locked, so it must not call the store.
pub trait EvictionListener: Send + Sync {
    /// Whether the listener currently wants eviction events.
    fn wants_evictions(&self) -> bool;

    /// Called before an item is evicted.
    fn evicted(&self, key: &[u8], item: &Item<'_>, now: Seconds);
}

/// The internal form of a [`Value`]. The bytes are inline in the item's cell, in pieces of a locked shard, or
/// in pinned pieces that are locked one at a time.
#[derive(Clone, Copy)]
pub(in crate::store) enum ItemValue<'a> {
    Whole(&'a [u8]),
    Pieces {
        shard: &'a Shard,
        row: u32,
        len: usize,
    },
    Pinned {
        shard: &'a Mutex<Shard>,
        row: u32,
        len: usize,
    },
}

impl<'a> ItemValue<'a> {
    #[inline]
    fn len(&self) -> usize {
        match self {
            Self::Whole(value) => value.len(),
            Self::Pieces { len, .. } | Self::Pinned { len, .. } => *len,
        }
    }

    #[inline]
    fn as_slice(&self) -> Option<&'a [u8]> {
        match self {
            Self::Whole(value) => Some(value),
            Self::Pieces { .. } | Self::Pinned { .. } => None,
        }
    }

    /// Lends a value that is stored in pieces.
    pub(in crate::store) fn lend(&self) -> Option<Arc<LentValue>> {
        match *self {
            Self::Whole(_) => None,
            Self::Pieces { shard, row, .. } => Some(shard.lend(row)),
            Self::Pinned { shard, row, .. } => {
                let mut shard = shard.lock();
                let lent = shard.lend(row);
                // The item may have been removed since it was found.
                shard.keep_if_lent(row);
                Some(lent)
            }
        }
    }

    fn for_each_chunk(&self, mut visit: impl FnMut(&[u8])) {
        match self {
            Self::Whole(value) => visit(value),
            Self::Pieces { shard, row, .. } => shard.chunks(*row, 0).for_each(visit),
            // Lock for each step separately, so that other threads can run in between.
            Self::Pinned { shard, row, .. } => {
                let mut offset = 0;
                while let Some(chunk) = shard.lock().chunks(*row, offset).next() {
                    let step = &chunk[..chunk.len().min(STEP_BYTES)];
                    visit(step);
                    offset += step.len();
                }
            }
        }
    }
}
