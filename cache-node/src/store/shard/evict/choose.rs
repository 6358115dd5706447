//! Chooses what frees memory next: a fully expired segment or expired large values, else holes or garbage, else the oldest segment or large
//! value of a queue.

use eviction::Queue;

use super::super::Shard;
use super::super::loans::ALL_WRITES_WAIT_EIGHTHS;
use super::super::segment::{Segment, State};
use super::{Cursor, Need, ReclaimReason};

/// A segment is worth compacting if less than this percentage of its written bytes is still live.
const GARBAGE_PERCENT: u64 = 85;
const GARBAGE_PERCENT_MIN: u64 = 40;
/// How many segments one step of a search for expired or compactable segments checks.
const ROWS: usize = 512;

/// One step of memory reclaim.
#[derive(Clone, Copy)]
pub(super) enum Job {
    /// Empty the next cells of a segment.
    Segment(Cursor),
    /// Decide on the large value in this row.
    Value(u32),
    /// Go on with the scan for large values that have expired.
    ExpiredValues,
    /// Move a piece out of a frame of the heap.
    Vacate,
}

impl Job {
    fn segment(frame: u32, aim: ReclaimReason) -> Self {
        Self::Segment(Cursor {
            frame,
            offset: 0,
            aim,
        })
    }
}

impl Shard {
    /// Chooses the next step of memory reclaim, or returns `None` if there is nothing to do.
    pub(super) fn choose(&mut self, now: u32, need: Need) -> Option<Job> {
        self.look_for_expired(now);
        if let Some(frame) = self.reclaim.over.pop() {
            return Some(Job::segment(frame, ReclaimReason::Clear));
        }
        if self.is_met(need) {
            return None;
        }
        if self.may_have_expired_values(now) {
            return Some(Job::ExpiredValues);
        }
        let has_holes = self.heap.usable_bytes() >= self.pool_bytes() + self.arena.frame_bytes();
        if need == Need::Frames && (has_holes || self.heap.has_leaving_frame()) {
            return Some(Job::Vacate);
        }
        let oldest = self.may_evict().then(|| self.oldest()).flatten();
        let is_urgent = self.evict && self.arena.available() == 0;
        // A search for garbage takes longer than the eviction of one value, so there is one for each frame of them.
        let since_search = self.reclaim.passed_bytes.wrapping_sub(self.reclaim.no_garbage_at);
        let is_searched = matches!(oldest, Some(Job::Value(_))) && since_search < self.arena.frame_bytes();
        let mut garbage = None;
        if !is_urgent && !is_searched {
            garbage = self.most_garbage();
            if garbage.is_none() {
                self.reclaim.no_garbage_at = self.reclaim.passed_bytes;
            }
        }
        let job = garbage
            .map(|frame| Job::segment(frame, ReclaimReason::Compact))
            .or(oldest)?;
        if let Job::Segment(cursor) = job {
            self.log.take_out(cursor.frame);
        }
        Some(job)
    }

    pub(super) fn may_evict(&self) -> bool {
        self.evict && !self.has_orphans_above(ALL_WRITES_WAIT_EIGHTHS)
    }

    /// The oldest segment or large value of the queue that the policy evicts from.
    fn oldest(&self) -> Option<Job> {
        let other = |queue| match queue {
            Queue::Small => Queue::Main,
            Queue::Main => Queue::Small,
        };
        // Skip a queue once if its oldest segment could not be emptied.
        let first = self.reclaim.stuck.map(other).unwrap_or_else(|| {
            let [small, main] = [Queue::Small, Queue::Main].map(|queue| {
                let segments = self.log.segments_in(queue) as usize * self.arena.frame_bytes();
                u32::try_from((segments + self.large.bytes_in(queue)) >> 10).unwrap_or(u32::MAX)
            });
            self.policy.victim(small, small.saturating_add(main))
        });
        self.oldest_in(first).or_else(|| self.oldest_in(other(first)))
    }

    fn oldest_in(&self, queue: Queue) -> Option<Job> {
        let segment = self.log.oldest(queue);
        let is_older =
            |row: &u32| segment.is_none_or(|frame| self.large.row(*row).turn <= self.log.segment(frame).turn);
        let value = self.large.oldest(queue).filter(is_older).map(Job::Value);
        value.or(segment.map(|frame| Job::segment(frame, ReclaimReason::Evict)))
    }

    /// Among the next few segments, returns the sealed one with the smallest share of live bytes, if it is
    /// worth compacting.
    fn most_garbage(&mut self) -> Option<u32> {
        let rows = self.log.rows();
        let start = if self.reclaim.garbage_row < rows.len() {
            self.reclaim.garbage_row
        } else {
            0
        };
        let end = (start + ROWS).min(rows.len());
        self.reclaim.garbage_row = end;
        // Do not compact the segment that is next in line for eviction: its items would move on without being
        // checked by the eviction policy.
        let oldest =
            [Queue::Small, Queue::Main].map(|queue| self.log.oldest(queue).map(|frame| frame as usize));
        let is_next = |frame, live| self.evict && live > 0 && oldest.contains(&Some(frame));
        let percent = self.garbage_percent();
        let bytes = |segment: &Segment| (u64::from(segment.live), u64::from(segment.used.max(1)));
        let (frame, _share) = (start..)
            .zip(&rows[start..end])
            .map(|(frame, segment)| (frame, segment, bytes(segment)))
            .filter(|(_frame, _segment, (live, used))| live * 100 < used * percent)
            .filter(|(frame, segment, _bytes)| {
                segment.state == State::Sealed && !is_next(*frame, segment.live)
            })
            .map(|(frame, _segment, (live, used))| (frame, live * 100 / used))
            .min_by_key(|&(_, share)| share)?;
        u32::try_from(frame).ok()
    }

    /// Compaction gains little where the log has only the cells of large items, so it is rarer beside a large heap.
    fn garbage_percent(&self) -> u64 {
        let heap_per_log = u64::from(self.heap.frames / self.log.segments().max(1));
        GARBAGE_PERCENT
            .saturating_sub(heap_per_log)
            .max(GARBAGE_PERCENT_MIN)
    }

    /// Continues the scan for segments whose items are all expired or flushed. A new scan of the segment
    /// table starts once per second.
    pub(super) fn look_for_expired(&mut self, now: u32) {
        if self.reclaim.expiry_row == usize::MAX {
            if self.reclaim.expiry_at == now {
                return;
            }
            self.reclaim.expiry_row = 0;
        }
        if self.reclaim.expiry_row == 0 {
            self.reclaim.expiry_at = now;
            let log = &mut self.log;
            log.seal_where(&mut self.arena, |segment| segment.last_expiry <= now);
        }
        let start = self.reclaim.expiry_row;
        let end = (start + ROWS).min(self.log.rows().len());
        for frame in start..end {
            let segment = self.log.rows()[frame];
            if segment.state == State::Sealed && self.log.is_over(&segment, now) {
                let frame = u32::try_from(frame).unwrap_or(u32::MAX);
                self.log.take_out(frame);
                self.reclaim.over.push(frame);
            }
        }
        self.reclaim.expiry_row = if end == self.log.rows().len() {
            usize::MAX
        } else {
            end
        };
    }
}
