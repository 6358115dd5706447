//! Receives a large value in its final place while it arrives, so that its connection needs no buffer for it.

use std::cell::Cell;
use std::io::IoSliceMut;

use arrayvec::ArrayVec;

use super::Store;
use super::api::{Change, Lookup, NewValue, Read, Seconds, StoreError, Updated};
use super::shard::{Drafted, Handle, Item, LOCKED_COPY_BYTES_MAX, PARTS_MAX, STEP_BYTES, Shard};
use crate::sync::Mutex;

/// The places for the next bytes of an upload, in order. There is room for one more.
pub(crate) type Parts<'a> = ArrayVec<IoSliceMut<'a>, { PARTS_MAX + 1 }>;

/// A large value that arrives from a client. It takes memory as it arrives, and is freed unless an item takes it.
pub(crate) struct Upload<'s> {
    lock: &'s Mutex<Shard>,
    /// `None` once an item has the value, or after [`Self::give_up`].
    row: Cell<Option<u32>>,
    len: usize,
    received: usize,
}

impl Store {
    /// Begins a value of `len` bytes for this key. Returns `None` if it is too large, or if the uploads of its shard
    /// have taken their share.
    pub(crate) fn begin_upload(&self, key: Lookup<'_>, len: usize, now: Seconds) -> Option<Upload<'_>> {
        let lock = self.shard(key.hash);
        let row = lock.lock().begin_upload(key, len, now.0)?;
        Some(Upload {
            lock,
            row: Cell::new(Some(row)),
            len,
            received: 0,
        })
    }
}

impl Upload<'_> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn missing_bytes(&self) -> usize {
        self.len - self.received
    }

    /// Gets the memory for up to `bytes` more bytes, so that [`Self::push`] cannot fail for them.
    ///
    /// # Errors
    /// If no memory is free, even after eviction.
    pub(crate) fn reserve(&self, bytes: usize, now: Seconds) -> Result<(), StoreError> {
        let end = self.len.min(self.received + bytes);
        let row = self.row.get();
        row.map_or(Ok(()), |row| self.lock.lock().allocate(row, end, now.0))
    }

    /// Appends bytes to the value.
    ///
    /// # Errors
    /// As for [`Self::reserve`].
    pub(crate) fn push(&mut self, mut bytes: &[u8], now: Seconds) -> Result<(), StoreError> {
        while !bytes.is_empty() {
            let step = &bytes[..bytes.len().min(STEP_BYTES)];
            let len = match self.row.get() {
                Some(row) => self.lock.lock().write_some(row, self.received, step, now.0)?,
                None => step.len(),
            };
            self.received += len;
            bytes = &bytes[len..];
        }
        Ok(())
    }

    /// Lets `read` write the next bytes into their places, and then into `after` if these are the value's last.
    /// `read` returns their number. It runs under the shard's lock, so it must not wait.
    ///
    /// Returns how many bytes went into `after`.
    ///
    /// # Errors
    /// As for [`Self::reserve`], or if the upload was given up. `read` is not called then.
    pub(crate) fn receive(
        &mut self,
        after: &mut [u8],
        now: Seconds,
        read: impl FnOnce(&mut [IoSliceMut<'_>]) -> usize,
    ) -> Result<usize, StoreError> {
        let row = self.row.get().ok_or(StoreError::OutOfMemory)?;
        let end = self.len.min(self.received + LOCKED_COPY_BYTES_MAX);
        let mut shard = self.lock.lock();
        shard.allocate(row, end, now.0)?;
        let mut parts: Parts<'_> = shard
            .parts_mut(row, self.received..end)
            .map(IoSliceMut::new)
            .collect();
        if parts.iter().map(|part| part.len()).sum::<usize>() == self.missing_bytes() {
            parts.push(IoSliceMut::new(after));
        }
        let bytes = read(&mut parts);
        let own_bytes = bytes.min(self.missing_bytes());
        self.received += own_bytes;
        Ok(bytes - own_bytes)
    }

    /// Frees the value. Further bytes are dropped, and the update fails.
    pub(crate) fn give_up(&self) {
        if let Some(row) = self.row.take() {
            self.lock.lock().abandon_if_drafted(row);
        }
    }

    pub(crate) fn is_given_up(&self) -> bool {
        self.row.get().is_none()
    }

    /// Like [`Store::update`], with the complete upload as the value of the item that `decide` returns.
    /// If no item takes the value, the update can be repeated.
    ///
    /// # Errors
    /// As for [`Store::update`].
    pub(crate) fn update<'c, R>(
        &self,
        key: Lookup<'_>,
        now: Seconds,
        read: Read,
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, StoreError> {
        assert_eq!(
            self.missing_bytes(),
            0,
            "the value has other values' bytes until it is complete"
        );
        let row = self.row.get().ok_or(StoreError::OutOfMemory)?;
        let number = u32::try_from(self.len).map_err(|_too_long| StoreError::TooLarge)?;
        let mut shard = self.lock.lock();
        let updated = shard.update(
            key,
            now,
            read,
            Some(Drafted::Upload(Handle { row, number })),
            |item| {
                let (mut change, result) = decide(item);
                if let Change::Put(new) = &mut change {
                    new.body = NewValue::Append(b"");
                }
                (change, result)
            },
        );
        if !shard.is_drafted(row) {
            self.row.set(None);
        }
        updated
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        self.give_up();
    }
}
