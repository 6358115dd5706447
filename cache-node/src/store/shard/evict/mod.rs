//! Incremental memory reclaim. It first frees expired and flushed segments and large values, then compacts garbage, then
//! evicts by S3-FIFO. A segment is emptied from its start, and large values leave one by one. Each lock holder does
//! a bounded amount of that work.

mod batch;
mod cell;
mod choose;
mod expired_values;
mod large;
mod relocate;

use batch::{BATCH, Batch};
use choose::Job;
use eviction::Queue;
use expired_values::ValueScan;

use super::Shard;
use crate::store::api::Shortage;

/// Minimum number of stored records that each write examines to free memory when it is short. Larger writes
/// examine proportionally more.
const CELLS_PER_WRITE: usize = 16;
/// Minimum number of stored bytes that each write examines to free memory when it is short. Larger writes
/// examine proportionally more.
const BYTES_PER_WRITE: usize = 16 << 10;
/// A shard keeps one in this many memory frames free for new writes. `RESERVE` gives the minimum and maximum
/// number.
const RESERVE_SHARE: u32 = 128;
const RESERVE: (u32, u32) = (3, 8);
/// One in this many frames' worth of holes stays free. A value of 60 KB then has about four pieces.
const POOL_SHARE: u32 = 256;
/// Frames that one step of background work returns to the system.
const FRAMES_RELEASED: usize = 2;
/// How many passes over the whole log emergency reclaim may make before a write fails as out of memory.
const EMERGENCY_PASSES: usize = 4;

/// The progress of memory reclaim.
pub(super) struct Reclaim {
    cursor: Option<Cursor>,
    /// Segments whose items are all expired or flushed, waiting to be freed.
    over: Vec<u32>,
    /// The next segment table row that the scan for expired segments checks. `expiry_at` is the time at which
    /// that scan began.
    expiry_row: usize,
    expiry_at: u32,
    value_scan: ValueScan,
    /// The next segment table row to check when searching for a segment to compact.
    garbage_row: usize,
    /// The value of `passed_bytes` when that search last found none.
    no_garbage_at: usize,
    /// The eviction queue whose oldest segment could not be emptied in the last attempt.
    stuck: Option<Queue>,
    /// Total bytes examined by reclaim.
    passed_bytes: usize,
    /// The number of frames that reclaim tries to keep free for new writes.
    reserve: u32,
    /// The target limit on frames in use. After it is lowered, the arena's own limit follows gradually.
    limit: u32,
}

/// What reclaim is to provide.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    /// The reserve of free frames.
    Frames,
    /// This many bytes for pieces of large values, in holes or in frames beyond the reserve.
    Room(usize),
}

#[derive(Debug, Clone, Copy)]
struct Cursor {
    frame: u32,
    offset: usize,
    aim: ReclaimReason,
}

/// Why a segment is being emptied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReclaimReason {
    /// All items in the segment are expired or flushed.
    Clear,
    /// Much of the segment holds deleted or replaced items, so its live items are moved elsewhere to free it.
    Compact,
    /// The segment is the oldest in its eviction queue, so its items are evicted or promoted.
    Evict,
}

impl Reclaim {
    pub(super) fn new(frames: u32) -> Self {
        Self {
            cursor: None,
            over: Vec::new(),
            expiry_row: usize::MAX,
            expiry_at: 0,
            value_scan: ValueScan::default(),
            garbage_row: 0,
            no_garbage_at: 0,
            stuck: None,
            passed_bytes: 0,
            reserve: reserve_of(frames),
            limit: frames,
        }
    }

    /// Cancels the reclaim in progress and returns the affected segments.
    pub(super) fn cancel_reclaim(&mut self) -> Vec<u32> {
        let mut frames = std::mem::take(&mut self.over);
        frames.extend(self.cursor.take().map(|cursor| cursor.frame));
        frames
    }

    /// Restarts the scan for expired segments after a flush.
    pub(super) fn restart_expiry_scan(&mut self) {
        self.expiry_row = 0;
    }
}

fn reserve_of(frames: u32) -> u32 {
    (frames / RESERVE_SHARE).clamp(RESERVE.0, RESERVE.1)
}

impl Shard {
    /// Ensures a free frame for a write. Returns `false` if nothing can be evicted. Usually does no work,
    /// because each write reclaims its share.
    #[inline]
    pub(super) fn ensure_reserve(&mut self, now: u32) -> bool {
        self.arena.available() > 0 || self.make_room(now)
    }

    #[cold]
    fn make_room(&mut self, now: u32) -> bool {
        let most = EMERGENCY_PASSES * self.arena.in_use() as usize * self.arena.frame_bytes();
        let start = self.reclaim.passed_bytes;
        while self.arena.available() == 0 && self.reclaim.passed_bytes - start < most {
            if !self.reclaim(now, Need::Frames, 4 * BATCH, usize::MAX) {
                break;
            }
        }
        self.arena.available() > 0
    }

    /// Reclaims in proportion to the bytes written if memory is short, and more if it is nearly exhausted. If
    /// the reserve runs out because most items were read recently, those items cannot be moved and are
    /// evicted.
    #[inline]
    pub(super) fn reclaim_for_write(&mut self, now: u32, written_bytes: usize) {
        if self.arena.limit() > self.reclaim.limit {
            self.approach_limit();
        }
        let free = self.arena.available();
        if free < self.reclaim.reserve {
            let urgency = if free < 2 { 4 } else { 1 };
            let cells = urgency * (CELLS_PER_WRITE + written_bytes / 64);
            let bytes = urgency * (BYTES_PER_WRITE + 4 * written_bytes);
            self.reclaim(now, Need::Frames, cells, bytes);
        }
    }

    /// Reclaims room for a piece of `bytes`, with work in proportion to that.
    pub(super) fn reclaim_for_piece(&mut self, now: u32, bytes: usize) {
        let need = Need::Room(bytes + self.pool_bytes());
        if !self.is_met(need) {
            self.reclaim(
                now,
                need,
                CELLS_PER_WRITE + bytes / 64,
                BYTES_PER_WRITE + 4 * bytes,
            );
        }
        self.reclaim_for_write(now, bytes);
    }

    /// The room that stays free for large values, so that holes can merge and pieces stay long.
    pub(super) fn pool_bytes(&self) -> usize {
        (self.arena.limit() / POOL_SHARE).max(1) as usize * self.arena.frame_bytes()
    }

    /// Whether less than an eighth of the shard is free.
    pub(super) fn is_full(&self) -> bool {
        !self.is_met(Need::Room(self.eighths(1)))
    }

    /// Whether less than a 32nd of the shard is free.
    pub(in crate::store) fn is_about_to_evict(&self) -> bool {
        !self.is_met(Need::Room(self.eighths(1) / 4))
    }

    /// The free frames beyond the reserve.
    pub(super) fn spare_frames(&self) -> usize {
        self.arena.available().saturating_sub(self.reclaim.reserve) as usize
    }

    fn is_met(&self, need: Need) -> bool {
        match need {
            Need::Frames => self.arena.available() >= self.reclaim.reserve,
            Need::Room(bytes) => {
                self.heap.usable_bytes() + self.spare_frames() * self.arena.frame_bytes() >= bytes
            }
        }
    }

    /// Sets the shard's limit on frames in use. A lower limit takes effect gradually as segments are emptied.
    pub(in crate::store) fn set_limit(&mut self, frames: u32) {
        self.reclaim.limit = frames;
        self.reclaim.reserve = reserve_of(frames);
        self.approach_limit();
    }

    /// Why the shard cannot grow to its limit.
    pub(in crate::store) fn shortage(&self) -> Option<Shortage> {
        self.arena.shortage_below(self.reclaim.limit)
    }

    /// Moves the arena's frame limit toward the target, less the memory of the table of large values. It is
    /// raised at once, but lowered only as frames become free.
    pub(super) fn approach_limit(&mut self) {
        let table = (self.large.table_bytes() + self.heap.table_bytes()) / self.arena.frame_bytes();
        let Reclaim { limit, reserve, .. } = self.reclaim;
        let limit = limit - u32::try_from(table).unwrap_or(u32::MAX).min(limit / 32);
        let needed = self.arena.in_use() + reserve.min(2);
        self.arena.set_limit(limit.max(needed.min(self.arena.limit())));
    }

    /// Does one step of background work: frees expired and flushed items, and refills the reserve of free
    /// frames. Returns whether more work remains.
    pub(in crate::store) fn tick(&mut self, now: u32, cells: usize) -> bool {
        self.flush_if_due(now);
        self.look_for_expired(now);
        if self.may_have_expired_values(now) {
            self.free_expired_values(now);
        }
        let has_expiry_work = self.move_window(now) || self.may_have_expired_values(now);
        self.tend_loans(now);
        self.arena.retry(now);
        self.approach_limit();
        let shrunk = self.shrink_index(cells / 8);
        if self.arena.available() < self.reclaim.reserve || self.is_clearing() {
            self.reclaim(now, Need::Frames, cells, BYTES_PER_WRITE + cells * 256);
        }
        let above_limit = self.may_evict() && self.arena.limit() > self.reclaim.limit;
        let releases = self.arena.release(FRAMES_RELEASED);
        releases
            || shrunk
            || above_limit
            || has_expiry_work
            || self.is_clearing()
            || self.reclaim.expiry_row != usize::MAX
    }

    /// Whether any fully expired or flushed segments are still waiting to be freed.
    fn is_clearing(&self) -> bool {
        !self.reclaim.over.is_empty()
            || matches!(
                self.reclaim.cursor,
                Some(Cursor {
                    aim: ReclaimReason::Clear,
                    ..
                })
            )
    }

    /// Shrinks an oversized index by up to `buckets` buckets. Returns `true` if it may shrink further.
    fn shrink_index(&mut self, buckets: usize) -> bool {
        (0..buckets).all(|_| self.index.shrink(&mut self.arena, &mut self.ghosts))
    }

    /// Works until `need` is met, or `cells` cells or `bytes` bytes have been examined. Returns `false` if there
    /// was nothing more to do.
    fn reclaim(&mut self, now: u32, need: Need, mut cells: usize, mut bytes: usize) -> bool {
        self.free_returned_orphans();
        while cells > 0 && bytes > 0 {
            let job = self.reclaim.cursor.map(Job::Segment);
            let (looked_at, passed) = match job.or_else(|| self.choose(now, need)) {
                None => return false,
                Some(Job::Segment(cursor)) => self.reclaim_cells(cursor, cells, now),
                Some(Job::ExpiredValues) => (1, self.free_expired_values(now)),
                Some(Job::Vacate) => (1, self.vacate_piece().unwrap_or(BYTES_PER_WRITE)),
                Some(Job::Value(row)) => {
                    let len = self.large.row(row).len();
                    self.reclaim.stuck = None;
                    (1, if self.reclaim_value(row, now) { len } else { 0 })
                }
            };
            self.shrink_index(BATCH / 4);
            cells -= looked_at.min(cells);
            bytes = bytes.saturating_sub(passed);
            self.reclaim.passed_bytes = self.reclaim.passed_bytes.wrapping_add(passed);
        }
        true
    }

    /// Empties up to `cells` more cells of a segment. Returns how many cells and bytes it has examined.
    #[inline]
    fn reclaim_cells(&mut self, cursor: Cursor, cells: usize, now: u32) -> (usize, usize) {
        let batch = Batch::gather(self, cursor, cells.min(BATCH));
        for &(pos, hash) in &batch.cells[..batch.len] {
            self.reclaim_cell(pos, hash, cursor.aim, now);
        }
        let segment = *self.log.segment(cursor.frame);
        self.reclaim.cursor = if segment.live == 0 {
            self.log.free(&mut self.arena, cursor.frame);
            self.reclaim.stuck = None;
            None
        } else if batch.end >= segment.used as usize {
            self.log.put_back(cursor.frame);
            self.reclaim.stuck = Some(segment.queue);
            None
        } else {
            Some(Cursor {
                offset: batch.end,
                ..cursor
            })
        };
        (batch.looked_at, batch.end - cursor.offset)
    }
}
