//! Chooses the next segment to empty: a fully expired one, else one with much garbage, else the oldest of a
//! queue.

use eviction::Queue;

use super::super::Shard;
use super::super::segment::State;
use super::{Cursor, ReclaimReason};

/// A segment is worth compacting if less than this percentage of its written bytes is still live.
const GARBAGE_PERCENT: u64 = 85;
/// How many segments one step of a search for expired or compactable segments checks.
const ROWS: usize = 512;

impl Shard {
    /// Chooses the next segment that memory reclaim empties, or returns `None` if there is nothing to do.
    pub(super) fn choose(&mut self, now: u32) -> Option<Cursor> {
        self.look_for_expired(now);
        if let Some(frame) = self.reclaim.over.pop() {
            return Some(Cursor {
                frame,
                offset: 0,
                aim: ReclaimReason::Clear,
            });
        }
        if self.arena.available() >= self.reclaim.reserve {
            return None;
        }
        let urgent = self.evict && self.arena.available() == 0;
        let garbage = if urgent { None } else { self.most_garbage() };
        let (frame, aim) = match garbage {
            Some(frame) => (frame, ReclaimReason::Compact),
            None if self.evict => (self.oldest()?, ReclaimReason::Evict),
            None => return None,
        };
        self.log.take_out(frame);
        Some(Cursor {
            frame,
            offset: 0,
            aim,
        })
    }

    /// The oldest segment of the queue that the policy evicts from.
    fn oldest(&self) -> Option<u32> {
        let other = |queue| match queue {
            Queue::Small => Queue::Main,
            Queue::Main => Queue::Small,
        };
        // Skip a queue once if its oldest segment is blocked by values being written.
        let first = match self.reclaim.stuck {
            Some(queue) => other(queue),
            None => self
                .policy
                .victim(self.log.segments_in(Queue::Small), self.log.segments()),
        };
        self.log.oldest(first).or_else(|| self.log.oldest(other(first)))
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
        // checked by the eviction policy. An evicted large value often leaves garbage in that segment.
        let oldest =
            [Queue::Small, Queue::Main].map(|queue| self.log.oldest(queue).map(|frame| frame as usize));
        let is_next = |frame, live| self.evict && live > 0 && oldest.contains(&Some(frame));
        let (frame, share) = (start..)
            .zip(&rows[start..end])
            .filter(|(frame, segment)| segment.state == State::Sealed && !is_next(*frame, segment.live))
            .map(|(frame, segment)| {
                (
                    frame,
                    u64::from(segment.live) * 100 / u64::from(segment.used.max(1)),
                )
            })
            .min_by_key(|&(_, share)| share)?;
        (share < GARBAGE_PERCENT).then(|| u32::try_from(frame).ok())?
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
