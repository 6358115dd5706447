//! Manages a node's flash tier: opens it at startup, fits it into the memory limit, and saves it at shutdown.

use std::sync::Arc;
use std::time::Duration;

use flash::{Flash, Settings};
use tracing::{error, info, warn};

use crate::clock::Stopwatch;
use crate::config::{Config, FlashFile};
use crate::store::{Seconds, Store, StoreCounters};

/// Number of threads that read from the flash drive. Eight are enough to keep an SSD busy.
const READERS: usize = 8;
/// Maximum number of queued flash reads. Further reads are misses.
const READS_WAITING_MAX: usize = 1024;
/// The flash write buffer gets the memory limit divided by this number, clamped to `WRITE_BUFFER_BYTES`.
const WRITE_BUFFER_SHARE: u64 = 16;
const WRITE_BUFFER_BYTES: (u64, u64) = (4 << 20, 64 << 20);
/// The index of the items on flash may use at most the memory limit divided by this number.
const INDEX_SHARE: u64 = 2;
/// Minimum number of items from which the mean item size is computed. With fewer items, `USUAL_ITEM_BYTES` is
/// assumed.
const ITEMS_KNOWN: u64 = 1000;
const USUAL_ITEM_BYTES: u64 = 1024;
/// Bytes of index memory per item on flash.
const INDEX_ITEM_BYTES: u64 = 11;
/// How long writes to flash are paused after a write error.
const PAUSE_AFTER_ERROR: Duration = Duration::from_secs(30);
/// Time limit for copying items from memory to flash at shutdown. Process supervisors kill a stopping service
/// after 10 to 90 seconds.
const LAST_WRITES: Duration = Duration::from_secs(8);

pub(crate) fn settings(file: &FlashFile, config: &Config) -> Settings {
    let memory = config.memory_limit_bytes;
    let (low, high) = WRITE_BUFFER_BYTES;
    let write_buffer = (memory / WRITE_BUFFER_SHARE).clamp(low, high);
    Settings {
        file: file.path.clone(),
        size_bytes: file.size_bytes,
        readers: READERS,
        reads_waiting_max: READS_WAITING_MAX,
        write_buffer_bytes: usize::try_from(write_buffer).unwrap_or(usize::MAX),
        index_bytes_max: memory / INDEX_SHARE,
        pause_after_error: PAUSE_AFTER_ERROR,
    }
}

/// Opens the flash tier. Without a usable drive the node serves from memory only.
pub(crate) fn open(config: &Config) -> Option<Arc<Flash>> {
    let file = config.flash.as_ref()?;
    let watch = Stopwatch::start();
    match Flash::open(settings(file, config)) {
        Ok(flash) => {
            let items = flash.figures().items;
            let seconds = watch.elapsed().as_secs_f64();
            info!(file = %file.path.display(), items, seconds, "opened the flash tier");
            Some(Arc::new(flash))
        }
        Err(error) => {
            error!(%error, "no flash tier: the node keeps items in memory only");
            None
        }
    }
}

/// The part of a memory limit of `bytes` that the flash tier leaves for the store. The store never releases
/// memory, so memory for the flash index is reserved in advance.
pub(crate) fn store_limit(flash: &Flash, store: &StoreCounters, bytes: u64) -> u64 {
    let figures = flash.figures();
    let mean = |bytes: u64, items: u64| (items >= ITEMS_KNOWN).then(|| bytes / items);
    let item_bytes = mean(figures.used_bytes, figures.items)
        .or_else(|| mean(store.item_bytes, store.items))
        .unwrap_or(USUAL_ITEM_BYTES);
    let index = figures.size_bytes / item_bytes.max(1) * INDEX_ITEM_BYTES;
    let needed = figures
        .memory_bytes
        .max(index.min(bytes / INDEX_SHARE) + WRITE_BUFFER_BYTES.0);
    bytes.saturating_sub(needed).max(bytes / 4)
}

/// Copies the items in memory to flash at shutdown. The store must no longer be in use.
pub(crate) fn take_all(store: &Store, now: Seconds) {
    if !store.write_to_flash(now, LAST_WRITES) {
        warn!("not all items in memory could be written to flash in time");
    }
}

/// Saves the flash index for the next start, and returns whether that worked.
pub(crate) fn close(flash: &Flash, mark: u64) -> bool {
    let closed = flash.close(mark);
    match &closed {
        Ok(()) => info!(
            items = flash.figures().items,
            "saved the flash tier for the next start"
        ),
        Err(error) => warn!(%error, "the index of the flash tier was not saved: it will start empty"),
    }
    closed.is_ok()
}
