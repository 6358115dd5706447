//! Writes items: in place if no client could notice, otherwise by appending to the log.

use eviction::Queue;

use super::arena::Location;
use super::index::Index;
use super::item::{self, Handle, Header, PackedExpiry, RecordPrefix};
use super::ttl_class;
use super::{FoundItem, Shard};
use crate::store::api::{CasPatch, End, Lookup, NewItem, NewValue, Patch, Read, StoreError};

/// The largest scratch buffer that is kept for reuse.
const SCRATCH_KEPT_BYTES: usize = 64 << 10;

/// The value of an item about to be stored.
#[derive(Debug, Clone, Copy)]
enum CellValue<'a> {
    /// A value that is stored inline in the item's cell.
    Whole(&'a [u8]),
    /// A large value whose pieces are already written.
    Large(Handle),
}

/// A large value that was written to the shard before the update's `decide` callback ran, and the request
/// data that it came from.
#[derive(Debug, Clone, Copy)]
pub(in crate::store) enum Drafted<'c> {
    /// The large value that was written in advance is the request's complete value.
    Value { value: &'c [u8], row: u32 },
    /// The large value that was written in advance is the item's old value with `more` appended or prepended,
    /// `len` bytes in total.
    Sum {
        more: &'c [u8],
        end: End,
        len: usize,
        row: u32,
    },
    /// The large value that was written in advance is the whole result of any append. So other writes need not
    /// look for it.
    Upload(Handle),
}

impl Drafted<'_> {
    /// Returns the table row of the large value that was written in advance, if that value is exactly `value`.
    fn of_value(self, value: &[u8]) -> Option<u32> {
        match self {
            Self::Value { value: same, row } if std::ptr::eq(same, value) => Some(row),
            Self::Value { .. } | Self::Sum { .. } | Self::Upload(_) => None,
        }
    }

    /// Returns the handle of the large value that was written in advance, if it is the result of this append or
    /// prepend.
    fn of_sum(self, body: NewValue<'_>) -> Option<Handle> {
        let wanted = match body {
            NewValue::Replace(_) => return None,
            NewValue::Append(more) => (more, End::Back),
            NewValue::Prepend(more) => (more, End::Front),
        };
        match self {
            Self::Sum { more, end, len, row } if std::ptr::eq(more, wanted.0) && end == wanted.1 => {
                let number = u32::try_from(len).ok()?;
                Some(Handle { row, number })
            }
            Self::Upload(handle) => Some(handle),
            Self::Value { .. } | Self::Sum { .. } => None,
        }
    }
}

impl NewItem<'_> {
    /// What the item adds to the count of stored items. A router's placeholders and turns hold no value.
    #[inline(always)]
    pub(super) fn values(&self) -> u64 {
        u64::from(self.flags != protocol::CLAIM_FLAGS)
    }
}

impl Shard {
    /// Stores an item. Returns its cas unique if `told` says that the client requested it, and otherwise 0.
    #[inline(always)]
    pub(super) fn put(
        &mut self,
        key: Lookup<'_>,
        found: Option<FoundItem>,
        new: &NewItem<'_>,
        drafted: Option<Drafted<'_>>,
        told: bool,
        now: u32,
    ) -> Result<u64, StoreError> {
        let result = match new.body {
            NewValue::Replace(value) => self.put_value(key, found, new, value, drafted, told, now),
            NewValue::Append(_) | NewValue::Prepend(_) => {
                match drafted.and_then(|drafted| drafted.of_sum(new.body)) {
                    Some(handle) => self.put_drafted(key, found, new, handle, told, now),
                    None => self.put_joined(key, found, new, told, now),
                }
            }
        };
        match result {
            Ok(_) => self.counters.items_stored += new.values(),
            Err(StoreError::OutOfMemory) => return Err(self.refuse_write(now)),
            Err(StoreError::TooLarge) => self.counters.too_large += 1,
        }
        result
    }

    /// Stores an append or prepend, concatenating under the lock.
    #[inline(never)]
    fn put_joined(
        &mut self,
        key: Lookup<'_>,
        found: Option<FoundItem>,
        new: &NewItem<'_>,
        told: bool,
        now: u32,
    ) -> Result<u64, StoreError> {
        let joined = self.join(key, found.as_ref(), new.body)?;
        let result = self.put_value(key, found, new, &joined, None, told, now);
        if joined.capacity() <= SCRATCH_KEPT_BYTES {
            self.scratch = joined;
        }
        result
    }

    /// Concatenates the item's old value with the appended or prepended bytes.
    fn join(
        &mut self,
        key: Lookup<'_>,
        found: Option<&FoundItem>,
        body: NewValue<'_>,
    ) -> Result<Vec<u8>, StoreError> {
        let (NewValue::Replace(more) | NewValue::Append(more) | NewValue::Prepend(more)) = body;
        let old_len = found.map_or(0, |found| self.view(found, 0).value.len());
        // Check the size before copying.
        if key.key.len() + old_len + more.len() > self.item_bytes_max {
            return Err(StoreError::TooLarge);
        }
        let mut joined = std::mem::take(&mut self.scratch);
        joined.clear();
        if let NewValue::Prepend(bytes) = body {
            joined.extend_from_slice(bytes);
        }
        if let Some(found) = found {
            self.view(found, 0)
                .value
                .for_each_chunk(|chunk| joined.extend_from_slice(chunk));
        }
        if let NewValue::Append(bytes) = body {
            joined.extend_from_slice(bytes);
        }
        Ok(joined)
    }

    /// Stores an upload, or an append or prepend that was concatenated in advance.
    #[cold]
    fn put_drafted(
        &mut self,
        key: Lookup<'_>,
        found: Option<FoundItem>,
        new: &NewItem<'_>,
        handle: Handle,
        told: bool,
        now: u32,
    ) -> Result<u64, StoreError> {
        let len = handle.number as usize;
        let whole_bytes = item::cell_bytes(key.key.len(), len, new.flags != 0, new.cas.is_some());
        if whole_bytes > self.item_bytes_max {
            return Err(StoreError::TooLarge);
        }
        let front = front_of(key, new, self.pack_expiry(new.expires, now), told, now);
        self.put_cell(key.hash, found, front, CellValue::Large(handle), now)
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "the parts of one put, for its two callers above"
    )]
    #[inline(always)]
    fn put_value(
        &mut self,
        key: Lookup<'_>,
        found: Option<FoundItem>,
        new: &NewItem<'_>,
        value: &[u8],
        drafted: Option<Drafted<'_>>,
        told: bool,
        now: u32,
    ) -> Result<u64, StoreError> {
        let whole_bytes = item::cell_bytes(key.key.len(), value.len(), new.flags != 0, new.cas.is_some());
        if whole_bytes > self.item_bytes_max {
            return Err(StoreError::TooLarge);
        }
        let front = front_of(key, new, self.pack_expiry(new.expires, now), told, now);
        if whole_bytes <= self.cell_bytes_max() {
            self.put_cell(key.hash, found, front, CellValue::Whole(value), now)
        } else {
            self.put_large(key, found, front, value, drafted, now)
        }
    }

    /// Stores an item whose value is too large for one cell and is kept in pieces.
    #[cold]
    fn put_large(
        &mut self,
        key: Lookup<'_>,
        found: Option<FoundItem>,
        front: RecordPrefix<'_>,
        value: &[u8],
        drafted: Option<Drafted<'_>>,
        now: u32,
    ) -> Result<u64, StoreError> {
        let Ok(number) = u32::try_from(value.len()) else {
            return Err(StoreError::TooLarge);
        };
        if let Some(row) = drafted.and_then(|drafted| drafted.of_value(value)) {
            let handle = Handle { row, number };
            return self.put_cell(key.hash, found, front, CellValue::Large(handle), now);
        }
        let row = self.write_large(key, value, now)?;
        // The last piece may have taken the last free frame. If none can be freed, `put_cell` fails.
        self.ensure_reserve(now);
        // Look the key up again: freeing memory for the pieces may have moved or evicted the old item.
        let found = self.find(key);
        let handle = Handle { row, number };
        let result = self.put_cell(key.hash, found, front, CellValue::Large(handle), now);
        self.abandon_if_drafted(row);
        result
    }

    /// Writes an item's cell to the log and points the index entry to it.
    fn put_cell(
        &mut self,
        hash: u64,
        found: Option<FoundItem>,
        mut front: RecordPrefix<'_>,
        payload: CellValue<'_>,
        now: u32,
    ) -> Result<u64, StoreError> {
        front.header.set_value_len(match payload {
            CellValue::Whole(value) => value.len(),
            CellValue::Large(_) => item::HANDLE_BYTES,
        });
        front
            .header
            .set(item::LARGE, matches!(payload, CellValue::Large(_)));
        let class = ttl_class::class_of(front.expires, now);
        let loc = match found {
            Some(old) => {
                self.count_overwrite(&old);
                if let CellValue::Whole(value) = payload
                    && self.may_overwrite(&old, &front, class)
                {
                    return Ok(self.overwrite(&old, &front, value));
                }
                self.supersede(&old, &mut front, payload, class)?
            }
            None => self.insert(hash, &mut front, payload, class)?,
        };
        if let CellValue::Large(handle) = payload {
            self.adopt_large(handle.row, loc);
            self.large.note_expiry(handle.row, front.expires);
        }
        self.reclaim_for_write(now, front.cell_bytes());
        Ok(self.told_cas(&front, loc.pos()))
    }

    /// The cas unique of a cell just written if the client asked for it, otherwise zero.
    #[inline]
    fn told_cas(&self, front: &RecordPrefix<'_>, pos: usize) -> u64 {
        if !front.header.has(item::OBSERVED) {
            return 0;
        }
        front.cas.unwrap_or_else(|| self.log.cas_at(&self.arena, pos))
    }

    /// Whether the cell can be overwritten in place. That keeps the cas unique, so no client may have seen
    /// it. The new cell must also fit and have the same TTL class.
    fn may_overwrite(&self, old: &FoundItem, front: &RecordPrefix<'_>, class: usize) -> bool {
        !old.header.has(item::OBSERVED | item::CAS | item::LARGE)
            && front.cas.is_none()
            && front.cell_bytes() <= old.header.cell_bytes()
            && self.log.place(&self.arena, old.loc.pos()).1 == class
    }

    /// Overwrites a cell in place with one of the same or a smaller size.
    fn overwrite(&mut self, old: &FoundItem, front: &RecordPrefix<'_>, value: &[u8]) -> u64 {
        let pos = old.loc.pos();
        front.write(self.arena.tail_mut(pos)).copy_from_slice(value);
        let bytes = front.cell_bytes();
        let gap = old.header.cell_bytes() - bytes;
        if gap > 0 {
            item::write_filler(self.arena.bytes_mut(pos + bytes, gap));
            self.log.lose(&mut self.arena, pos, gap);
            self.counters.item_bytes -= gap as u64;
        }
        self.log.note_expiry(&self.arena, pos, front.expires);
        self.told_cas(front, pos)
    }

    /// Appends a new cell for an existing key to the log, and frees the old cell.
    fn supersede(
        &mut self,
        old: &FoundItem,
        front: &mut RecordPrefix<'_>,
        payload: CellValue<'_>,
        class: usize,
    ) -> Result<Location, StoreError> {
        let queue = self.queue_of(old);
        let old_cas = self.cas_of(old);
        self.give_fresh_cas(front, queue, class, old_cas);
        let loc = self
            .append(front, payload, queue, class)
            .ok_or(StoreError::OutOfMemory)?;
        Index::set_loc(&mut self.arena, old.slot, loc);
        self.kill(old.loc, old.header);
        Ok(loc)
    }

    /// Appends a cell for a new key to the log, and adds the key to the index.
    fn insert(
        &mut self,
        hash: u64,
        front: &mut RecordPrefix<'_>,
        payload: CellValue<'_>,
        class: usize,
    ) -> Result<Location, StoreError> {
        let ghost = self
            .ghosts
            .take(&mut self.arena, self.index.bucket_of(hash), hash);
        self.counters.ghost_hits += u64::from(ghost.is_some());
        let (queue, reads) = self.policy.place(ghost);
        self.give_fresh_cas(front, queue, class, 0);
        let loc = self
            .append(front, payload, queue, class)
            .ok_or(StoreError::OutOfMemory)?;
        if !self.index.insert(&mut self.arena, hash, loc, reads) {
            let header = Header::read(self.arena.tail(loc.pos()));
            self.counters.item_bytes -= header.cell_bytes() as u64;
            self.log.kill(&mut self.arena, loc.pos(), header);
            return Err(StoreError::OutOfMemory);
        }
        self.grow_index();
        Ok(loc)
    }

    /// Gives the cell an explicit cas unique if needed. A key's cas unique must grow with every write, in any
    /// segment and even after a delete.
    #[inline]
    fn give_fresh_cas(&self, front: &mut RecordPrefix<'_>, queue: Queue, class: usize, old_cas: u64) {
        if front.cas.is_none() {
            front.cas = self
                .log
                .fresh_cas(&self.arena, (queue, class), front.cell_bytes(), old_cas);
        }
    }

    fn append(
        &mut self,
        front: &RecordPrefix<'_>,
        payload: CellValue<'_>,
        queue: Queue,
        class: usize,
    ) -> Option<Location> {
        let bytes = front.cell_bytes();
        let pos = self
            .log
            .append(&mut self.arena, queue, class, front.expires, bytes)?;
        let value = front.write(self.arena.tail_mut(pos));
        match payload {
            CellValue::Whole(bytes) => value.copy_from_slice(bytes),
            CellValue::Large(handle) => value.copy_from_slice(&handle.to_bytes()),
        }
        self.counters.item_bytes += bytes as u64;
        Some(Location::at(pos))
    }

    /// Changes an item's state flags, expiry and cas unique without changing its value. Returns the resulting
    /// cas unique.
    pub(super) fn patch(
        &mut self,
        found: &FoundItem,
        patch: Patch,
        told: bool,
        now: u32,
    ) -> Result<u64, StoreError> {
        let mut found = *found;
        if patch.fetched == Some(true) {
            self.note(&found, now, Read::Plain);
            found.header.touch(now);
        }
        let header = &mut found.header;
        for (mark, on) in [
            (item::STALE, patch.stale),
            (item::WIN_SENT, patch.win_sent),
            (item::FETCHED, patch.fetched),
        ] {
            if let Some(on) = on {
                header.set(mark, on);
            }
        }
        if told {
            header.set(item::OBSERVED, true);
        }
        let pos = found.loc.pos();
        if let Some(expires) = patch.expires {
            header.set_expiry(self.pack_expiry(expires, now));
            let expires = self.window.expires(*header);
            self.log.note_expiry(&self.arena, pos, expires);
            if let Some(handle) = self.large_value(&found) {
                self.large.note_expiry(handle.row, expires);
            }
        }
        found.header.write(self.arena.tail_mut(pos));
        match patch.cas {
            CasPatch::Keep => Ok(self.cas_of(&found)),
            CasPatch::Set(cas) => self.give_cas(&found, Some(cas), now),
            CasPatch::New => self.give_cas(&found, None, now),
        }
    }

    /// Changes an item's cas unique to `cas`, or to a newly generated one if `cas` is `None`.
    fn give_cas(&mut self, found: &FoundItem, cas: Option<u64>, now: u32) -> Result<u64, StoreError> {
        let old_cas = self.cas_of(found);
        let cas = cas.or(old_cas.checked_add(1)).unwrap_or(1);
        if found.header.has(item::CAS) {
            let at = found.loc.pos() + found.header.cas_at();
            self.arena.bytes_mut(at, 8).copy_from_slice(&cas.to_le_bytes());
            return Ok(cas);
        }
        let queue = self.log.place(&self.arena, found.loc.pos()).0;
        self.relocate(found, queue, None, Some(cas), now)
            .ok_or_else(|| self.refuse_write(now))?;
        Ok(cas)
    }
}

/// Builds the part of a new item's cell that precedes the value: header, key, flags and cas unique.
#[inline(always)]
fn front_of<'a>(
    key: Lookup<'a>,
    new: &NewItem<'_>,
    expiry: PackedExpiry,
    told: bool,
    now: u32,
) -> RecordPrefix<'a> {
    let mut header = Header::new(key.key.len(), 0, expiry, now);
    header.set(item::STALE, new.stale);
    header.set(item::WIN_SENT, new.win_sent);
    header.set(item::FETCHED, new.fetched);
    header.set(item::OBSERVED, told);
    RecordPrefix {
        header,
        expires: new.expires.map_or(0, |at| at.0.max(1)),
        key: key.key,
        flags: new.flags,
        cas: new.cas,
    }
}
