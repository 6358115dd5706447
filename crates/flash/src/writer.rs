//! The thread that writes full segments to the drive.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use parking_lot::MutexGuard;
use tracing::{error, info};

use crate::log::SEGMENT_BYTES;
use crate::{Shared, add, clock};

/// Runs the writer thread: writes full segments to the drive until the log is closed and none is left.
pub(crate) fn write_segments(shared: &Shared, pause_after_error: Duration) {
    let mut refused_until: Option<Instant> = None;
    let mut log = shared.log.lock();
    loop {
        if let Some(segment) = log.next_sealed() {
            if refused_until.is_none() {
                let offset = log.offset(segment.number);
                let written = MutexGuard::unlocked(&mut log, || shared.device.write(&segment.bytes, offset));
                match written {
                    Ok(()) => add(&shared.counters.written_bytes, SEGMENT_BYTES as u64),
                    Err(cause) => {
                        add(&shared.counters.write_errors, 1);
                        error!(%cause, "the flash tier cannot be written; new items stay in memory only, for now");
                        shared.is_refusing.store(true, Ordering::Relaxed);
                        refused_until = Some(clock::now() + pause_after_error);
                    }
                }
            }
            // A segment that was not written fails verification when it is read.
            log.written(segment);
            shared.written.notify_all();
        } else if shared.is_closing.load(Ordering::Relaxed) {
            return;
        } else if let Some(until) = refused_until {
            if shared.sealed.wait_until(&mut log, until).timed_out() {
                info!("the flash tier is used again");
                refused_until = None;
                shared.is_refusing.store(false, Ordering::Relaxed);
            }
        } else {
            shared.sealed.wait(&mut log);
        }
    }
}
