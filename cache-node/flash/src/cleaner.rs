//! The thread that frees dead space, so that new items do not have to replace live ones.
//!
//! A segment without live records is free at once. When few slots are free, the live records of a segment that is at
//! least half dead are written again.

use std::sync::atomic::Ordering;

use parking_lot::MutexGuard;

use crate::place::Place;
use crate::record::Record;
use crate::segments::{SEGMENT_UNITS, Whereabouts};
use crate::{Shared, add};

/// How many segment slots of the flash file the cleaner checks for dead space in one pass, while it holds the
/// log's lock.
const INSPECTED: usize = 4096;
/// The number of segment slots in the flash file that the cleaner tries to keep free. It is capped at a
/// quarter of all slots.
const FREE_WANTED: usize = 16;

/// The cleaner thread's loop, which frees dead space until the flash log is closed. It wakes when a segment
/// fills up, and when `Flash::tick` advances the time.
pub(crate) fn clean(shared: &Shared) {
    let mut log = shared.log.lock();
    let wanted = FREE_WANTED.min(log.segments.slots().len() / 4);
    let is_closing = || shared.is_closing.load(Ordering::Relaxed);
    while !is_closing() {
        let now = shared.now.load(Ordering::Relaxed);
        let before = log.first_unwritten();
        let mut sparse = log.segments.inspect(INSPECTED, before, now);
        log.has_dead_space = !sparse.is_empty();
        while log.segments.free_slots() < wanted && !is_closing() && shared.takes_more(&mut log) {
            let Some(number) = sparse.pop() else { break };
            let Some(from) = log.segments.first_position(number) else {
                continue;
            };
            if MutexGuard::unlocked(&mut log, || rescue(shared, from, number, now)) {
                log.segments.reclaim(number);
            }
        }
        if !is_closing() {
            shared.dirty.wait(&mut log);
        }
    }
}

/// Rewrites the live records of segment `number`, starting at position `from`, so that the segment can be
/// freed. Returns whether all were rewritten.
fn rescue(shared: &Shared, mut from: u64, number: u64, now: u32) -> bool {
    let mut is_whole = true;
    while from < (number + 1) * SEGMENT_UNITS {
        let scanned = shared.scan_segment(from, |record, place| {
            is_whole &= move_record(shared, record, place, now);
        });
        match scanned {
            Ok(next) => from = next,
            Err(cause) => {
                shared.note_read_error(&cause);
                return false;
            }
        }
    }
    is_whole
}

/// Writes a record again, unless it has expired or its key has changed since it was read.
fn move_record(shared: &Shared, record: &Record, place: Place, now: u32) -> bool {
    let hash = shared.hash(record.key());
    let attributes = record.attributes();
    let mut part = shared.part(hash);
    let mut log = shared.log.lock();
    if log.find(&part, hash) != Some(place) {
        return true;
    }
    if attributes.expires != 0 && attributes.expires <= now {
        part.remove(hash, log.tail());
        log.segments.remove(place);
        return true;
    }
    let value = record.value();
    let Some(moved) = shared.append(&mut log, record.key(), &attributes, value.len(), |put| put(value))
    else {
        return false;
    };
    let was_copied = log.holds(place) && log.segments.remove(place);
    let memory = part.memory_bytes();
    part.insert(hash, moved, log.tail(), |place| log.holds(place));
    shared.note_memory(memory, part.memory_bytes());
    if was_copied {
        log.segments.mark(moved, Whereabouts::MemoryToo);
    }
    add(&shared.counters.rescued, 1);
    true
}
