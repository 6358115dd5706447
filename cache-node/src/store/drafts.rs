//! Copies long values in and out piece by piece, releasing the shard lock in between. A pin protects a value
//! that is being read. A draft holds a value that is written but not yet attached to an item.

use super::api::{Change, End, Lookup, Read, Seconds, StoreError, Updated};
use super::shard::{Drafted, Item, LOCKED_COPY_BYTES_MAX, STEP_BYTES, Shard};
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
pub(super) struct Draft<'s> {
    lock: &'s Mutex<Shard>,
    row: u32,
    /// The bytes that were written so far.
    written: usize,
    /// Whether no item has taken over the large value yet, so that it must be freed on drop.
    ours: bool,
}

impl<'s> Draft<'s> {
    /// Writes a complete large value to the shard, ahead of the update that stores its item.
    pub(super) fn write(
        lock: &'s Mutex<Shard>,
        key: Lookup<'_>,
        value: &[u8],
        now: Seconds,
    ) -> Result<Self, StoreError> {
        let row = lock.lock().begin_large(key, value.len(), now.0)?;
        let mut draft = Self::of_row(lock, row);
        draft.push(value, now)?;
        Ok(draft)
    }

    fn of_row(lock: &'s Mutex<Shard>, row: u32) -> Self {
        Self {
            lock,
            row,
            written: 0,
            ours: true,
        }
    }

    /// Writes the next bytes of the value.
    fn push(&mut self, mut bytes: &[u8], now: Seconds) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            let step = &bytes[..bytes.len().min(STEP_BYTES)];
            let len = self.lock.lock().write_some(self.row, self.written, step, now.0)?;
            self.written += len;
            bytes = &bytes[len..];
        }
        Ok(())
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
        let drafted = Drafted::Value {
            value: incoming,
            row: self.row,
        };
        let shard = self.lock.lock();
        self.update_locked(shard, key, now, read, drafted, decide)
    }

    fn update_locked<'c, R>(
        mut self,
        mut shard: MutexGuard<'_, Shard>,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        drafted: Drafted<'c>,
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, StoreError> {
        let updated = shard.update(key, now, read, Some(drafted), decide);
        // Free an unused large value while the shard is still locked, because another thread may reuse its
        // table row afterwards.
        shard.abandon_if_drafted(self.row);
        self.ours = false;
        updated
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        if self.ours {
            self.lock.lock().abandon_if_drafted(self.row);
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
    draft: Draft<'s>,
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
        let begun = shard.begin_large(key, len, now.0);
        // Unlock first, because dropping a pin takes the lock.
        drop(shard);
        let mut joined = Self {
            draft: Draft::of_row(lock, begun?),
            old,
            more,
            end,
            len,
        };
        joined.fill(now)?;
        Ok(Some(joined))
    }

    fn fill(&mut self, now: Seconds) -> Result<(), StoreError> {
        if self.end == End::Front {
            self.draft.push(self.more, now)?;
        }
        match &self.old {
            PreviousItem::Cell(bytes) => self.draft.push(bytes, now)?,
            PreviousItem::Pieces(pin) => {
                let mut offset = 0;
                let mut step = Vec::with_capacity(STEP_BYTES);
                loop {
                    let shard = pin.lock.lock();
                    let Some(chunk) = shard.chunks(pin.row, offset).next() else {
                        break;
                    };
                    chunk[..chunk.len().min(STEP_BYTES)].clone_into(&mut step);
                    drop(shard);
                    self.draft.push(&step, now)?;
                    offset += step.len();
                }
            }
        }
        if self.end == End::Back {
            self.draft.push(self.more, now)?;
        }
        Ok(())
    }

    /// Returns the shard lock if the item has not changed since it was copied.
    pub(super) fn if_current(&self, key: Lookup<'_>, now: Seconds) -> Option<MutexGuard<'s, Shard>> {
        let mut shard = self.draft.lock.lock();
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
            draft,
            // Bind the old value so that it is dropped only after the shard is unlocked: dropping a pin takes
            // the lock.
            old: _old,
            more,
            end,
            len,
        } = self;
        let drafted = Drafted::Sum {
            more,
            end,
            len,
            row: draft.row,
        };
        draft.update_locked(shard, key, now, read, drafted, decide)
    }
}
