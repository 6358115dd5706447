//! What callers see of a stored item. These views borrow from the shard.

use bytes::BytesMut;

use super::{FoundItem, Shard};
use crate::store::api::Seconds;
use crate::sync::Mutex;

/// A live item, seen under the shard lock: it cannot leave the callback.
#[derive(Clone, Copy)]
pub struct Item<'a> {
    /// The client's opaque number.
    pub flags: u32,
    /// The value.
    pub value: Value<'a>,
    /// When it stops being visible; `None`: never.
    pub expires: Option<Seconds>,
    /// Read since it was stored (before this visit).
    pub fetched: bool,
    /// Marked stale by an invalidating delete.
    pub stale: bool,
    /// A client has already been told to refill it.
    pub win_sent: bool,
    /// Last read or write (before this visit).
    pub last_access: Seconds,
    pub(in crate::store) source: Source<'a>,
}

/// Where the rest can be looked up: what few callers ask for is not computed for all.
#[derive(Clone, Copy)]
pub(in crate::store) enum Source<'a> {
    /// Under the lock.
    Shard(&'a Shard, FoundItem),
    /// Looked up before the lock was released.
    Detached { cas: u64, size_bytes: u32 },
}

impl Item<'_> {
    /// The cas unique. Only to be told to a client under [`Read::WithCas`](crate::store::Read::WithCas) or
    /// [`Read::PeekWithCas`](crate::store::Read::PeekWithCas).
    #[inline(always)]
    #[must_use]
    pub fn cas(&self) -> u64 {
        match self.source {
            Source::Shard(shard, found) => shard.cas_of(&found),
            Source::Detached { cas, .. } => cas,
        }
    }

    /// Bytes it takes in the store, index apart.
    #[must_use]
    pub fn size_bytes(&self) -> u32 {
        let bytes = match self.source {
            Source::Shard(shard, found) => shard.size_of(&found),
            Source::Detached { size_bytes, .. } => return size_bytes,
        };
        u32::try_from(bytes).unwrap_or(u32::MAX)
    }
}

/// Takes what [`get_many`](crate::store::Store::get_many) finds. A trait, so that an implementation can ask to be inlined: an
/// item handed over in a call costs more than reading it.
pub trait Visit {
    /// The item of the key with this index, or `None`, under the lock of its shard.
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
    /// Length in bytes.
    #[inline]
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The whole value when it lies in one place (every value up to the large threshold does).
    #[inline]
    #[must_use]
    pub fn as_slice(&self) -> Option<&'a [u8]> {
        self.0.as_slice()
    }

    /// Visits the bytes in order, one slice for ordinary items, several for large ones.
    pub fn for_each_chunk(&self, visit: impl FnMut(&[u8])) {
        self.0.for_each_chunk(visit);
    }

    /// Appends the bytes.
    #[inline(always)]
    pub fn copy_to(&self, out: &mut BytesMut) {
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
    /// Whether the listener needs events now.
    fn wants_evictions(&self) -> bool;

    /// Called before an item is evicted.
    fn evicted(&self, key: &[u8], item: &Item<'_>, now: Seconds);
}

/// See [`Value`], which is what callers get. The bytes are in the cell of the item, in pieces under the lock, or in
/// pinned pieces, which can be copied without holding the lock for all of them.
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

    fn for_each_chunk(&self, mut visit: impl FnMut(&[u8])) {
        match self {
            Self::Whole(value) => visit(value),
            Self::Pieces { shard, row, .. } => {
                (0..)
                    .map_while(|number| shard.piece(*row, number))
                    .for_each(visit);
            }
            // The lock is taken anew for each piece: others get their turn in between.
            Self::Pinned { shard, row, .. } => {
                for number in 0.. {
                    let shard = shard.lock();
                    match shard.piece(*row, number) {
                        Some(piece) => visit(piece),
                        None => return,
                    }
                }
            }
        }
    }
}
