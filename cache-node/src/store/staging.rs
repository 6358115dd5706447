//! Copies long values in and out piece by piece, releasing the shard lock in between. A pin protects a value
//! that is being read. A staging holds a value that is written but not yet attached to an item.

use super::api::{Change, End, Lookup, Read, Seconds, StoreError, Updated};
use super::shard::{CELL_BYTES_MAX, Item, LOCKED_COPY_BYTES_MAX, Shard, Staged};
use crate::sync::{Mutex, MutexGuard};

/// Keeps a long value from being freed while it is read piece by piece.
pub(super) struct Pin<'s> {
    lock: &'s Mutex<Shard>,
    row: u32,
}

impl<'s> Pin<'s> {
    /// Pins the large value in `row`, so that it is not freed while it is read. `shard` must be the shard
    /// that `lock` guards.
    pub(super) fn new(lock: &'s Mutex<Shard>, shard: &mut Shard, row: u32) -> Self {
        shard.pin(row);
        Self { lock, row }
    }
}

impl Drop for Pin<'_> {
    fn drop(&mut self) {
        self.lock.lock().unpin(self.row);
    }
}

/// A large value that is written to the shard piece by piece before its item is stored. It is freed if no
/// item takes it over.
pub(super) struct Staging<'s> {
    lock: &'s Mutex<Shard>,
    row: u32,
    /// Whether no item has taken over the large value yet, so that it must be freed on drop.
    ours: bool,
}

impl<'s> Staging<'s> {
    /// Writes a complete large value to the shard, ahead of the update that stores its item.
    pub(super) fn write(
        lock: &'s Mutex<Shard>,
        key: Lookup<'_>,
        value: &[u8],
        now: Seconds,
    ) -> Result<Self, StoreError> {
        let row = lock.lock().begin_large(key, value.len())?;
        let staging = Self {
            lock,
            row,
            ours: true,
        };
        let mut written = 0;
        while written < value.len() {
            written += staging.write_piece(&value[written..], now)?;
        }
        Ok(staging)
    }

    fn write_piece(&self, rest: &[u8], now: Seconds) -> Result<usize, StoreError> {
        self.lock.lock().write_piece(self.row, rest, now.0)
    }

    /// Runs the update that may attach `incoming`, the large value written in advance, to an item.
    pub(super) fn update<'c, R>(
        self,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        incoming: &'c [u8],
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, StoreError> {
        let staged = Staged::Value {
            value: incoming,
            row: self.row,
        };
        let shard = self.lock.lock();
        self.update_locked(shard, key, now, read, staged, decide)
    }

    fn update_locked<'c, R>(
        mut self,
        mut shard: MutexGuard<'_, Shard>,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        staged: Staged<'c>,
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, StoreError> {
        let updated = shard.update(key, now, read, Some(staged), decide);
        // Free an unused large value while the shard is still locked, because another thread may reuse its
        // table row afterwards.
        shard.abandon_if_staged(self.row);
        self.ours = false;
        updated
    }
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        if self.ours {
            self.lock.lock().abandon_if_staged(self.row);
        }
    }
}

/// The item's value at the time it was copied.
enum PreviousItem<'s> {
    /// A copy of a value that was stored inline.
    Cell(Vec<u8>),
    /// A pinned large value. Its row cannot be reused while pinned, and a row's contents never change.
    Pieces(Pin<'s>),
}

/// The result of an append or prepend, written in advance of the update that stores it.
pub(super) struct Concatenation<'s, 'c> {
    staging: Staging<'s>,
    old: PreviousItem<'s>,
    more: &'c [u8],
    end: End,
    len: usize,
}

impl<'s, 'c> Concatenation<'s, 'c> {
    /// Writes the result of an append or prepend to the shard in advance. Returns `None` if the item is
    /// missing, or the result is short or too large.
    pub(super) fn write(
        lock: &'s Mutex<Shard>,
        key: Lookup<'_>,
        now: Seconds,
        more: &'c [u8],
        end: End,
    ) -> Result<Option<Self>, StoreError> {
        let mut shard = lock.lock();
        let Some(found) = shard.find_alive(key, now.0, false) else {
            return Ok(None);
        };
        let old_len = shard.view(&found, now.0).value.len();
        let len = old_len + more.len();
        if len <= LOCKED_COPY_BYTES_MAX || shard.is_too_large(key, len) {
            return Ok(None);
        }
        let old = match shard.large_value(&found) {
            Some(handle) => PreviousItem::Pieces(Pin::new(lock, &mut shard, handle.row)),
            None => {
                let mut bytes = Vec::with_capacity(old_len);
                let view = shard.view(&found, now.0);
                view.value.for_each_chunk(|chunk| bytes.extend_from_slice(chunk));
                PreviousItem::Cell(bytes)
            }
        };
        let begun = shard.begin_large(key, len);
        // Unlock first, because dropping a pin takes the lock.
        drop(shard);
        let staging = Staging {
            lock,
            row: begun?,
            ours: true,
        };
        let joined = Self {
            staging,
            old,
            more,
            end,
            len,
        };
        joined.fill(now)?;
        Ok(Some(joined))
    }

    fn fill(&self, now: Seconds) -> Result<(), StoreError> {
        let mut out = StagingWriter {
            staging: &self.staging,
            now,
            waiting: Vec::with_capacity(2 * CELL_BYTES_MAX),
        };
        if self.end == End::Front {
            out.push(self.more)?;
        }
        match &self.old {
            PreviousItem::Cell(bytes) => out.push(bytes)?,
            PreviousItem::Pieces(pin) => {
                for number in 0.. {
                    let shard = pin.lock.lock();
                    let Some(piece) = shard.piece(pin.row, number) else {
                        break;
                    };
                    out.waiting.extend_from_slice(piece);
                    drop(shard);
                    out.write_full()?;
                }
            }
        }
        if self.end == End::Back {
            out.push(self.more)?;
        }
        out.finish()
    }

    /// Returns the shard lock if the item has not changed since it was copied.
    pub(super) fn if_current(&self, key: Lookup<'_>, now: Seconds) -> Option<MutexGuard<'s, Shard>> {
        let mut shard = self.staging.lock.lock();
        let found = shard.find_alive(key, now.0, false)?;
        let is_current = match (&self.old, shard.large_value(&found)) {
            (PreviousItem::Pieces(pin), Some(handle)) => pin.row == handle.row,
            (PreviousItem::Cell(bytes), None) => shard.view(&found, now.0).value.as_slice() == Some(bytes),
            (PreviousItem::Pieces(_), None) | (PreviousItem::Cell(_), Some(_)) => false,
        };
        is_current.then_some(shard)
    }

    /// Runs the update that may store the concatenated value.
    pub(super) fn update<R>(
        self,
        shard: MutexGuard<'_, Shard>,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, StoreError> {
        let Self {
            staging,
            // Bind the old value so that it is dropped only after the shard is unlocked: dropping a pin takes
            // the lock.
            old: _old,
            more,
            end,
            len,
        } = self;
        let staged = Staged::Sum {
            more,
            end,
            len,
            row: staging.row,
        };
        staging.update_locked(shard, key, now, read, staged, decide)
    }
}

/// Buffers the bytes of a large value that is being written, so that they reach the shard in full pieces.
struct StagingWriter<'a, 's> {
    staging: &'a Staging<'s>,
    now: Seconds,
    waiting: Vec<u8>,
}

impl StagingWriter<'_, '_> {
    fn push(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        for part in bytes.chunks(CELL_BYTES_MAX) {
            self.waiting.extend_from_slice(part);
            self.write_full()?;
        }
        Ok(())
    }

    fn write_full(&mut self) -> Result<(), StoreError> {
        while self.waiting.len() >= CELL_BYTES_MAX {
            self.write_one()?;
        }
        Ok(())
    }

    fn write_one(&mut self) -> Result<(), StoreError> {
        let written = self.staging.write_piece(&self.waiting, self.now)?;
        self.waiting.drain(..written);
        Ok(())
    }

    fn finish(mut self) -> Result<(), StoreError> {
        while !self.waiting.is_empty() {
            self.write_one()?;
        }
        Ok(())
    }
}
