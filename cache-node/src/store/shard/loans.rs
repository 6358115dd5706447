//! Lends large values to connections, which send them from the store and need no copy of their own.
//!
//! A loan can outlive its item. The value is then an orphan. It stays until its last borrower has sent it or is
//! closed, and other items are evicted in its place. The share of orphans in a shard has these effects:
//!
//! ```text
//! above 2/8   readers that have stalled for long are closed, if the shard is full
//! above 6/8   writes of large values wait, and readers that have stalled are closed
//! above 7/8   nothing is evicted, so all writes wait once the shard is full
//! ```

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use ahash::AHashMap;
// Real locks, because only the holder of the shard's lock takes them.
use parking_lot::{Mutex, RwLock};

use super::Shard;
use crate::store::api::StoreError;
use crate::store::waits::Waits;

/// The shares of orphans in the table above, in eighths of a shard's memory.
const MANY_ORPHANS_EIGHTHS: usize = 2;
pub(super) const LARGE_WRITES_WAIT_EIGHTHS: usize = 6;
pub(super) const ALL_WRITES_WAIT_EIGHTHS: usize = 7;

/// A large value that connections are sending. It stays readable while a connection has this.
#[derive(Debug)]
pub(in crate::store) struct LentValue {
    pub(in crate::store) hash: u64,
    pub(in crate::store) row: u32,
    pub(in crate::store) len: usize,
    /// Shared by the threads whose system calls read the pieces. No piece moves meanwhile.
    pub(in crate::store) in_place: RwLock<()>,
    is_orphan: AtomicBool,
    waits: Arc<Waits>,
}

impl LentValue {
    pub(in crate::store) fn is_orphan(&self) -> bool {
        self.is_orphan.load(Ordering::Relaxed)
    }
}

impl Drop for LentValue {
    fn drop(&mut self) {
        if self.is_orphan() {
            self.waits.note_orphan_sent();
        }
    }
}

/// The lent values of one shard.
#[derive(Default)]
pub(super) struct Loans {
    /// The loans by their row in the table of large values. Background work removes those that have ended.
    by_row: Mutex<AHashMap<u32, Weak<LentValue>>>,
    /// The pinned rows of values that have no item, and their loans.
    orphans: Vec<(u32, Weak<LentValue>)>,
    orphan_bytes: usize,
    pub(super) waits: Arc<Waits>,
}

impl Shard {
    pub(in crate::store) fn report_waits_to(&mut self, waits: &Arc<Waits>) {
        self.loans.waits = Arc::clone(waits);
    }

    /// Lends the value in `row`. If it has no item, call [`Self::keep_if_lent`] before the shard is unlocked.
    pub(super) fn lend(&self, row: u32) -> Arc<LentValue> {
        let mut by_row = self.loans.by_row.lock();
        let entry = by_row.entry(row).or_default();
        entry.upgrade().unwrap_or_else(|| {
            let value = self.large.row(row);
            let lent = Arc::new(LentValue {
                hash: value.hash,
                row,
                len: value.len(),
                in_place: RwLock::new(()),
                is_orphan: AtomicBool::new(false),
                waits: Arc::clone(&self.loans.waits),
            });
            *entry = Arc::downgrade(&lent);
            lent
        })
    }

    /// Keeps a value for its borrowers if it has lost its item. The caller must have pinned the value.
    pub(super) fn keep_if_lent(&mut self, row: u32) {
        if self.large.row(row).head.is_none()
            && let Some(lent) = self.loans.by_row.get_mut().get(&row).and_then(Weak::upgrade)
            && !lent.is_orphan.swap(true, Ordering::Relaxed)
        {
            // An earlier loan of this value must not be counted as well.
            self.free_returned_orphans();
            self.loans.orphans.push((row, Arc::downgrade(&lent)));
            self.loans.orphan_bytes += lent.len;
            self.pin(row);
        }
    }

    /// Waits for the system calls that read the value in `row`. They never block, and no new one begins while the
    /// shard is locked.
    pub(super) fn await_senders(&mut self, row: u32) {
        if let Some(lent) = self.loans.by_row.get_mut().get(&row).and_then(Weak::upgrade) {
            drop(lent.in_place.write());
        }
    }

    pub(super) fn orphan_bytes(&self) -> usize {
        self.loans.orphan_bytes
    }

    /// Whether orphans take more than `eighths` of the shard.
    #[inline]
    pub(super) fn has_orphans_above(&self, eighths: usize) -> bool {
        self.loans.orphan_bytes > 0 && self.loans.orphan_bytes > self.eighths(eighths)
    }

    /// Records a write that got no memory. Readers are its cause if there are orphans, and it can then wait.
    #[cold]
    pub(super) fn refuse_write(&mut self, now: u32) -> StoreError {
        if self.evict && self.loans.orphan_bytes > 0 {
            self.loans.waits.for_readers.note(now);
        } else {
            self.counters.out_of_memory += 1;
        }
        StoreError::OutOfMemory
    }

    /// Forgets the loans that have ended, and reports if orphans take much of the shard.
    pub(super) fn tend_loans(&mut self, now: u32) {
        self.free_returned_orphans();
        self.loans
            .by_row
            .get_mut()
            .retain(|_row, lent| lent.strong_count() > 0);
        if self.has_orphans_above(MANY_ORPHANS_EIGHTHS) && self.is_full() {
            self.loans.waits.many_orphans.note(now);
        }
    }

    #[inline]
    pub(super) fn free_returned_orphans(&mut self) {
        if self.loans.orphan_bytes == 0 {
            return;
        }
        let mut orphans = std::mem::take(&mut self.loans.orphans);
        for (row, _lent) in orphans.extract_if(.., |(_row, lent)| lent.strong_count() == 0) {
            self.loans.orphan_bytes -= self.large.row(row).len();
            self.unpin(row);
        }
        self.loans.orphans = orphans;
    }
}
