//! Finds the large values that have expired. Their segments cannot show that, because one segment has the cells of
//! thousands of them. Once a second, a scan passes over the table of large values, and visits the blocks that are due.

use super::super::Shard;
use super::super::large::BLOCK_ROWS;

/// How many blocks one step passes over.
const BLOCKS: usize = 512;

/// The progress of the scan.
#[derive(Default)]
pub(super) struct ValueScan {
    began_at: u32,
    /// The next block, while a scan runs.
    next: Option<usize>,
}

impl Shard {
    /// Whether there may be large values that have expired at `now`.
    #[inline]
    pub(super) fn may_have_expired_values(&self, now: u32) -> bool {
        let scan = &self.reclaim.value_scan;
        scan.next.is_some() || now > scan.began_at
    }

    /// Goes on to the next block that is due, and frees its expired values. Returns their bytes.
    pub(super) fn free_expired_values(&mut self, now: u32) -> usize {
        let scan = &mut self.reclaim.value_scan;
        let first = scan.next.take().unwrap_or_else(|| {
            scan.began_at = now;
            0
        });
        let blocks = self.large.first_expiries.len();
        let end = blocks.min(first + BLOCKS);
        let due = (first..end).find(|block| self.large.first_expiries[*block] <= now);
        scan.next = Some(due.map_or(end, |block| block + 1)).filter(|next| *next < blocks);
        let before = self.large.bytes;
        if let Some(block) = due {
            self.large.first_expiries[block] = u32::MAX;
            let rows = block * BLOCK_ROWS..self.large.rows.len().min((block + 1) * BLOCK_ROWS);
            rows.filter_map(|row| u32::try_from(row).ok())
                .for_each(|row| self.free_if_expired(row, now));
        }
        before - self.large.bytes
    }

    fn free_if_expired(&mut self, row: u32, now: u32) {
        let Some(header) = self.header_of_owner(row) else {
            return;
        };
        if !self.window.has_expired(header, now) {
            self.large.note_expiry(row, self.window.expires(header));
        } else if let Some(owner) = self.owner_of(row) {
            self.drop_if_gone(&owner, self.large.row(row).hash, now);
        }
    }
}
