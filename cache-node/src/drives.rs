//! The flash tier of a node: one or more files, each with a share of the keys in proportion to its size.

use std::sync::atomic::{AtomicBool, Ordering};

use flash::{Figures, Flash, Record};
use parking_lot::Mutex;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use xxhash_rust::xxh3::xxh3_64;

/// How many notices of items that moved from flash back to memory may be queued for one key dump. A dump that
/// falls further behind fails.
const RETURNED_MAX: usize = 1 << 16;

/// The node's flash files.
pub(crate) struct Drives {
    /// The flash drives, each with the running total of the drive sizes in MiB. These totals divide the keys
    /// among the drives.
    drives: Vec<(u64, Flash)>,
    /// One channel per running key dump. It reports items that move from flash back to memory, which the dump
    /// could otherwise miss.
    lists: Mutex<Vec<Sender<Listed>>>,
    has_lists: AtomicBool,
}

/// An item on flash without its value.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) key: Box<[u8]>,
    pub(crate) attributes: flash::Attributes,
    /// The length of the item's value in bytes.
    pub(crate) len: usize,
}

impl Listed {
    pub(crate) fn of(record: &Record) -> Self {
        Self {
            key: record.key().into(),
            attributes: record.attributes(),
            len: record.value().len(),
        }
    }
}

impl Drives {
    /// Returns `None` if there is no drive.
    pub(crate) fn new(drives: Vec<Flash>) -> Option<Self> {
        let mut total = 0;
        let with_total = |flash: Flash| {
            total += flash.figures().size_bytes >> 20;
            (total, flash)
        };
        let drives: Vec<_> = drives.into_iter().map(with_total).collect();
        (!drives.is_empty()).then(|| Self {
            drives,
            lists: Mutex::default(),
            has_lists: AtomicBool::new(false),
        })
    }

    /// Returns the flash drive that stores this key. The mapping must not change between releases, or saved
    /// items would not be found.
    #[inline]
    pub(crate) fn of(&self, key: &[u8]) -> &Flash {
        let at = match &self.drives[..] {
            [_, .., (total, _last)] => {
                let point = xxh3_64(key) % total;
                self.drives.partition_point(|(end, _flash)| *end <= point)
            }
            _one => 0,
        };
        &self.drives[at].1
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Flash> {
        self.drives.iter().map(|(_end, flash)| flash)
    }

    pub(crate) fn remove_all(&self) {
        self.iter().for_each(Flash::remove_all);
    }

    /// Returns the flash statistics, summed over all drives.
    pub(crate) fn figures(&self) -> Figures {
        let mut sum = Figures::default();
        for figures in self.iter().map(Flash::figures) {
            macro_rules! add {
                ($($name:ident)*) => { sum = Figures { $($name: sum.$name + figures.$name),* } };
            }
            add!(items size_bytes used_bytes memory_bytes stored refused dropped written_bytes reads reads_cached
                reads_refused reads_waiting read_bytes write_errors read_errors damaged reads_late copies live_bytes
                index_bytes rescued segments_evicted segments_reclaimed over_budget);
        }
        sum
    }

    /// Subscribes a key dump to the items that move from flash back to memory. The channel closes if the
    /// receiver falls behind.
    pub(crate) fn follow_returns(&self) -> Receiver<Listed> {
        let (sender, receiver) = channel(RETURNED_MAX);
        let mut lists = self.lists.lock();
        lists.retain(|list| !list.is_closed());
        lists.push(sender);
        self.has_lists.store(true, Ordering::SeqCst);
        receiver
    }

    /// Notifies the running key dumps that this item is moving from flash back to memory.
    pub(crate) fn note_return(&self, record: &Record) {
        if self.has_lists.load(Ordering::SeqCst) {
            let mut lists = self.lists.lock();
            lists.retain(|list| list.try_send(Listed::of(record)).is_ok());
            self.has_lists.store(!lists.is_empty(), Ordering::SeqCst);
        }
    }
}
