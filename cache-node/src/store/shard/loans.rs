//! Lends large values to connections, which send them from the store and need no copy of their own.
//!
//! A loan can outlive its item. The value is then an orphan, and must not take the memory of other items for long:
//!
//! ```text
//! item ── removed ──▶ orphan ── too many, and the shard is full ──▶ one copy for all borrowers, in their budget
//!                                                                 └▶ lost, if that budget is used up
//! ```
//!
//! Long requests wait while there are many copies (`clients/room.rs`), so large writes do not use the budget up.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock, Weak};

use ahash::AHashMap;
use mapped::Region;
// A real mutex, because only the holder of the shard's lock takes it.
use parking_lot::Mutex;

use super::Shard;
use crate::budget::Budget;

/// Limit on the orphans that stay in a full shard, in eighths of its memory.
const ORPHAN_EIGHTHS: usize = 2;

/// A large value that connections are sending. It stays readable while a connection has this.
#[derive(Debug)]
pub(in crate::store) struct LentValue {
    pub(in crate::store) hash: u64,
    pub(in crate::store) row: u32,
    pub(in crate::store) len: usize,
    /// Set under the shard's lock when the value leaves the shard: its copy, or `None` if it is lost. A copy
    /// is not on the heap, which would keep its memory after the budget has got it back.
    pub(in crate::store) moved: OnceLock<Option<Region>>,
    budget: Arc<Budget>,
}

impl LentValue {
    /// The memory that the value takes outside the store.
    pub(in crate::store) fn copied_bytes(&self) -> usize {
        self.moved
            .get()
            .and_then(Option::as_ref)
            .map_or(0, |_copy| self.len)
    }
}

impl Drop for LentValue {
    fn drop(&mut self) {
        self.budget.return_copy(self.copied_bytes());
    }
}

/// The lent values of one shard.
#[derive(Default)]
pub(super) struct Loans {
    /// The loans by their row in the table of large values. Background work removes those that have ended.
    by_row: Mutex<AHashMap<u32, Weak<LentValue>>>,
    /// The pinned rows of lent values that have no item, oldest first.
    orphans: VecDeque<u32>,
    orphan_bytes: usize,
}

impl Shard {
    /// Lends the value in `row`. If it has no item, call [`Self::keep_if_lent`] before the shard is unlocked.
    pub(super) fn lend(&self, row: u32, budget: &Arc<Budget>) -> Arc<LentValue> {
        let mut by_row = self.loans.by_row.lock();
        let entry = by_row.entry(row).or_default();
        entry.upgrade().unwrap_or_else(|| {
            let value = self.large.row(row);
            let lent = Arc::new(LentValue {
                hash: value.hash,
                row,
                len: value.len(),
                moved: OnceLock::new(),
                budget: Arc::clone(budget),
            });
            *entry = Arc::downgrade(&lent);
            lent
        })
    }

    /// Keeps a value for its borrowers if it has lost its item. The caller must have pinned the value.
    pub(super) fn keep_if_lent(&mut self, row: u32) {
        let (value, loans) = (self.large.row(row), &mut self.loans);
        if !value.head.is_none() || !loans.by_row.get_mut().contains_key(&row) || loans.orphans.contains(&row)
        {
            return;
        }
        loans.orphans.push_back(row);
        loans.orphan_bytes += value.len();
        self.pin(row);
        self.free_returned_orphans();
    }

    pub(super) fn orphan_bytes(&self) -> usize {
        self.loans.orphan_bytes
    }

    /// Whether orphans must leave before items do, if the shard needs memory.
    #[inline]
    pub(super) fn has_too_many_orphans(&self) -> bool {
        self.loans.orphan_bytes > 0 && self.loans.orphan_bytes > self.eighths(ORPHAN_EIGHTHS)
    }

    /// Frees the orphans whose loans have ended. If there are none, moves the oldest one out of the shard.
    #[cold]
    pub(super) fn free_some_orphans(&mut self) {
        let before = self.loans.orphan_bytes;
        self.free_returned_orphans();
        if self.loans.orphan_bytes == before
            && let Some(row) = self.loans.orphans.pop_front()
        {
            if let Some(lent) = self.loans.by_row.get_mut().get(&row).and_then(Weak::upgrade) {
                lent.moved.get_or_init(|| self.copy_of(&lent));
            }
            self.free_orphan(row);
        }
    }

    /// Copies a value unless its borrowers' budget is overdrawn.
    fn copy_of(&self, lent: &LentValue) -> Option<Region> {
        if lent.budget.left_bytes() < 0 {
            return None;
        }
        let mut copy = Region::with_small_pages(lent.len).ok()?;
        lent.budget.draw_for_copy(lent.len);
        let mut at = 0;
        for piece in self.chunks(lent.row, 0) {
            copy[at..at + piece.len()].copy_from_slice(piece);
            at += piece.len();
        }
        Some(copy)
    }

    /// Forgets the loans that have ended.
    pub(super) fn forget_returned_loans(&mut self) {
        self.free_returned_orphans();
        self.loans
            .by_row
            .get_mut()
            .retain(|_row, lent| lent.strong_count() > 0);
    }

    fn free_returned_orphans(&mut self) {
        let mut orphans = std::mem::take(&mut self.loans.orphans);
        orphans.retain(|row| {
            let lent = self.loans.by_row.get_mut().get(row);
            let is_lent = lent.is_some_and(|lent| lent.strong_count() > 0);
            if !is_lent {
                self.free_orphan(*row);
            }
            is_lent
        });
        self.loans.orphans = orphans;
    }

    fn free_orphan(&mut self, row: u32) {
        self.loans.by_row.get_mut().remove(&row);
        self.loans.orphan_bytes -= self.large.row(row).len();
        self.unpin(row);
    }
}
