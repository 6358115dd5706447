//! Manages a node's flash tier: its settings, its share of the memory limit, its budget of writes, and the copy of
//! the items in memory at a stop.

use std::time::Duration;

use flash::Settings;
use tracing::{info, warn};

use crate::config::Config;
use crate::drives::Drives;
use crate::store::{Seconds, Store};

/// Number of threads that read from each drive. Eight are enough to keep an SSD busy.
const READERS: usize = 8;
/// Maximum number of queued reads of each drive. Further reads are misses.
const READS_WAITING_MAX: usize = 1024;
/// The write buffers get the memory limit divided by this number, and each is clamped to `WRITE_BUFFER_BYTES`.
const WRITE_BUFFER_SHARE: u64 = 16;
const WRITE_BUFFER_BYTES: (u64, u64) = (4 << 20, 64 << 20);
/// The index of the items on flash may use at most the memory limit divided by this number.
const INDEX_SHARE: u64 = 2;
/// Extra memory reserved for the flash index: its size divided by this number. It covers allocator overhead,
/// and index growth until the store has shrunk.
const INDEX_SLACK: u64 = 4;
/// How long writes to flash are paused after a write error.
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(30);
/// Time limit for copying items from memory to flash at a stop. Saving the index takes the rest of 8 seconds.
/// Process supervisors kill a stopping service after 10 to 90 seconds.
const LAST_WRITES: Duration = Duration::from_secs(7);
const DAY_SECONDS: u64 = 86_400;
/// Unused flash write budget (`--flash-writes-per-day`) is saved for bursts, up to this many seconds' worth.
const BUDGET_SAVED_SECONDS: u64 = 3_600;

/// The settings of each flash file.
pub(crate) fn settings(config: &Config) -> Vec<Settings> {
    let memory = config.memory_limit_bytes;
    let files = config.flash_files();
    let total_bytes = files.iter().map(|file| file.size_bytes).sum();
    let (low, high) = WRITE_BUFFER_BYTES;
    let of_file = |file: crate::config::FlashFile| {
        let share = |bytes| share(bytes, file.size_bytes, total_bytes);
        let write_buffer = share(memory / WRITE_BUFFER_SHARE).clamp(low, high);
        Settings {
            size_bytes: file.size_bytes,
            readers: READERS,
            reads_waiting_max: READS_WAITING_MAX,
            write_buffer_bytes: usize::try_from(write_buffer).unwrap_or(usize::MAX),
            index_bytes_max: share(memory / INDEX_SHARE),
            pause_after_error: PAUSE_AFTER_ERROR,
            file: file.path,
        }
    };
    files.into_iter().map(of_file).collect()
}

fn share(bytes: u64, part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(part) / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}

/// Adds `seconds` worth of the `--flash-writes-per-day` budget to the drives, in proportion to their sizes.
/// Does nothing if no limit is configured.
pub(crate) fn allow_writes(drives: &Drives, config: &Config, seconds: u64) {
    let Some(per_day) = config.flash_writes_per_day_bytes else {
        return;
    };
    let total_bytes = drives.figures().size_bytes;
    for drive in drives.iter() {
        let per_day = share(per_day, drive.figures().size_bytes, total_bytes);
        let [more, saved_max] =
            [seconds, BUDGET_SAVED_SECONDS].map(|seconds| share(per_day, seconds, DAY_SECONDS));
        drive.allow_writes(more, saved_max);
    }
}

/// Gives the index of each drive its share of a new memory limit of `bytes`.
pub(crate) fn limit_indexes(drives: &Drives, bytes: u64) {
    let total_bytes = drives.figures().size_bytes;
    for drive in drives.iter() {
        drive.limit_index(share(
            bytes / INDEX_SHARE,
            drive.figures().size_bytes,
            total_bytes,
        ));
    }
}

/// The part of a memory limit of `bytes` that the flash tier leaves for the store.
pub(crate) fn store_limit(drives: &Drives, bytes: u64) -> u64 {
    let figures = drives.figures();
    let index = figures.index_bytes;
    // The buffers count with the most that they have needed, because they are full only for moments. Their limit
    // would be too much at a start: the node would evict restored items, and a full flash would drop as many.
    let peak = drives.note_buffers(figures.memory_bytes.saturating_sub(index));
    let (low, high) = WRITE_BUFFER_BYTES;
    let count = drives.iter().count() as u64;
    let buffers = peak
        .min(bytes / WRITE_BUFFER_SHARE)
        .clamp(low * count, high * count);
    bytes
        .saturating_sub(index + index / INDEX_SLACK + buffers)
        .max(bytes / 4)
}

/// Copies the items in memory to flash at a stop. The store must no longer be in use.
pub(crate) fn take_all(store: &Store, drives: &Drives, now: Seconds) {
    drives
        .iter()
        .for_each(|drive| drive.allow_writes(u64::MAX, u64::MAX));
    let copied = store.write_to_flash(now, LAST_WRITES);
    let saved = copied.items;
    let left = store.counters().items.saturating_sub(copied.items);
    if copied.is_late {
        warn!(
            saved,
            left, "not all items in memory could be written to flash in time; those read least are lost"
        );
    } else if left > 0 {
        warn!(
            saved,
            left, "not all items in memory were written to flash: they have expired, or it did not take them"
        );
    } else {
        info!(saved, "wrote the items in memory to flash");
    }
}
