//! Collects the next few cells of a segment that is being emptied, and prefetches their index buckets so that
//! the CPU cache misses overlap.

use super::super::Shard;
use super::super::arena::Location;
use super::super::item::{Handle, Record};
use super::Cursor;

/// The maximum number of stored records (cells) that memory reclaim processes in one batch.
pub(super) const BATCH: usize = 16;

/// A batch of live cells from a segment that is being emptied, each with its position and key hash.
pub(super) struct Batch {
    pub(super) cells: [(usize, u64); BATCH],
    pub(super) len: usize,
    /// The number of cells examined for this batch, including dead ones.
    pub(super) looked_at: usize,
    /// The segment offset just after the last examined cell.
    pub(super) end: usize,
}

impl Batch {
    pub(super) fn gather(shard: &Shard, cursor: Cursor, cells_max: usize) -> Self {
        let mut batch = Self {
            cells: [(0, 0); BATCH],
            len: 0,
            looked_at: 0,
            end: cursor.offset,
        };
        let segment = shard.log.segment(cursor.frame);
        if segment.live == 0 {
            return batch;
        }
        let start = shard.arena.start_of(cursor.frame);
        while batch.looked_at < cells_max.max(1) && batch.end < segment.used as usize {
            let pos = start + batch.end;
            let met = Record::read(shard.arena.tail(pos));
            batch.end += met.bytes();
            batch.looked_at += 1;
            let hash = match met {
                Record::Gap { .. } => continue,
                Record::Item(_) => shard.hash_at(Location::at(pos)),
                Record::Piece(header) => {
                    let row = Handle::read(shard.arena.tail(pos), header).row;
                    shard.large.row(row).hash
                }
            };
            shard.line_ahead(hash);
            batch.cells[batch.len] = (pos, hash);
            batch.len += 1;
        }
        batch
    }
}
