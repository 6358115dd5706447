//! The threads that write full segments to the file, and wait until the drive has them.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::MutexGuard;
use tracing::error;

use crate::log::Log;
use crate::segments::SEGMENT_BYTES;
use crate::{Shared, add, clock};

/// The most segments that may be written but not yet synced to the drive. At this limit, the writer waits.
const UNSETTLED_MAX: u64 = 32;
/// The flash file is synced when this many written segments are not synced yet, or after `SETTLE_AFTER`.
const SETTLE_AT: u64 = 8;
const SETTLE_AFTER: Duration = Duration::from_secs(1);

/// Writes full segments to the file until the log is closed and none is left.
pub(crate) fn write_segments(shared: &Shared) {
    let mut log = shared.log.lock();
    loop {
        let is_closing = shared.is_closing.load(Ordering::Relaxed);
        let Some(segment) = log.next_sealed() else {
            if is_closing {
                return;
            }
            shared.sealed.wait(&mut log);
            continue;
        };
        if segment.number - log.settled >= UNSETTLED_MAX && !is_closing {
            shared.sealed.wait(&mut log);
            continue;
        }
        let mut is_written = false;
        let is_paused = log.is_paused();
        if let Some(offset) = log.offset(segment.number).filter(|_offset| !is_paused) {
            match MutexGuard::unlocked(&mut log, || shared.device.write(&segment.bytes, offset)) {
                Ok(()) => is_written = true,
                Err(cause) => pause(shared, &mut log, &cause),
            }
        }
        if is_written {
            add(&shared.counters.written_bytes, SEGMENT_BYTES as u64);
        } else {
            log.segments.evict(segment.number);
        }
        log.written(segment);
        shared.written.notify_all();
    }
}

/// Syncs written segments to the drive until the tier closes, so that write errors are detected and the page
/// cache stays small.
pub(crate) fn settle_segments(shared: &Shared) {
    let mut log = shared.log.lock();
    while !shared.is_closing.load(Ordering::Relaxed) {
        let is_little = |log: &mut Log| {
            log.first_unwritten() - log.settled < SETTLE_AT && !shared.is_closing.load(Ordering::Relaxed)
        };
        shared.written.wait_while_for(&mut log, is_little, SETTLE_AFTER);
        let written = log.first_unwritten();
        if written > log.settled {
            if let Err(cause) = MutexGuard::unlocked(&mut log, || shared.device.settle()) {
                // A failed sync does not say which pages were lost, so evict all unsynced segments, including
                // those written during the sync.
                (log.settled..log.first_unwritten()).for_each(|number| log.segments.evict(number));
                pause(shared, &mut log, &cause);
            }
            log.settled = written;
            shared.sealed.notify_all();
        }
    }
}

fn pause(shared: &Shared, log: &mut Log, cause: &io::Error) {
    add(&shared.counters.write_errors, 1);
    let file = shared.settings.file.display();
    error!(%file, %cause, "the flash tier cannot be written; new items stay in memory only, for now");
    log.paused_until = Some(clock::now() + shared.settings.pause_after_error);
}
