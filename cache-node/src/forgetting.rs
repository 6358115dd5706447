//! Carries out `hearth forget`. The selected items are misses at once. A pass over memory and then over flash removes
//! them in small steps, and serves all orders that were waiting when it began.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tracing::warn;

use crate::clock::Stopwatch;
use crate::drives::Drives;
use crate::selections::{KEY_STEPS_MAX, Prepared, Share};
use crate::store::{ScanCursor, Store};

/// The most orders that wait for the end of a pass. Each request is checked against all of them.
const ORDERS_MAX: usize = 256;
/// How long a stop goes on with a pass over flash.
const FLASH_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Forgetting {
    /// It is locked while an order is given to the shards, so all have the same sequence.
    orders: Mutex<Orders>,
    /// The number of the last order whose items are removed.
    done: AtomicU64,
    removed_items: AtomicU64,
    pass: Mutex<Option<Pass>>,
    pub(crate) has_work: Notify,
}

#[derive(Debug, Default)]
struct Orders {
    /// The number of the last order.
    last: u64,
    /// The unfinished orders, oldest first: the steps to test a key, and the memory.
    waiting: VecDeque<(u64, Share)>,
}

impl Orders {
    fn key_steps(&self) -> u64 {
        self.waiting.iter().map(|(key_steps, _share)| key_steps).sum()
    }
}

#[derive(Debug, Clone, Copy)]
struct Pass {
    /// The last order that this pass serves.
    order: u64,
    at: Position,
}

#[derive(Debug, Clone, Copy)]
enum Position {
    Memory(ScanCursor),
    Flash { drive: usize, from: u64 },
}

impl Forgetting {
    /// Hides the selected items. Returns the number of the order, or `None` if too many are waiting.
    pub(crate) fn begin(&self, store: &Store, selection: Prepared) -> Option<u64> {
        let Prepared {
            keys,
            key_steps,
            mut share,
            ..
        } = selection;
        let mut orders = self.orders.lock();
        if orders.waiting.len() >= ORDERS_MAX || orders.key_steps() + key_steps > KEY_STEPS_MAX {
            return None;
        }
        store.begin_forgetting(&keys);
        share.leave_connection();
        orders.waiting.push_back((key_steps, share));
        orders.last += 1;
        self.has_work.notify_one();
        Some(orders.last)
    }

    pub(crate) fn done(&self) -> u64 {
        self.done.load(Ordering::Acquire)
    }

    pub(crate) fn removed_items(&self) -> u64 {
        self.removed_items.load(Ordering::Relaxed)
    }

    /// Removes some items, which can block for a read of flash. Returns false if there was nothing to do.
    pub(crate) fn step(&self, store: &Store, flash: Option<&Drives>) -> bool {
        let mut slot = self.pass.lock();
        let pass = slot.take().unwrap_or_else(|| Pass {
            order: self.orders.lock().last,
            at: Position::Memory(ScanCursor::default()),
        });
        let Some(orders) = usize::try_from(pass.order - self.done())
            .ok()
            .filter(|orders| *orders > 0)
        else {
            return false;
        };
        let (removed, next) = match pass.at {
            Position::Memory(cursor) => {
                let key_steps = self.orders.lock().key_steps();
                let (removed, next) = store.drop_forgotten(cursor, key_steps);
                (
                    removed,
                    Some(next.map_or(Position::Flash { drive: 0, from: 0 }, Position::Memory)),
                )
            }
            Position::Flash { drive, from } => drop_on_flash(store, flash, drive, from),
        };
        self.removed_items.fetch_add(removed, Ordering::Relaxed);
        *slot = next.map(|at| Pass { at, ..pass });
        if next.is_none() {
            store.end_forgetting(orders);
            self.orders.lock().waiting.drain(..orders);
            self.done.store(pass.order, Ordering::Release);
        }
        true
    }

    /// Removes all forgotten items before the store is saved. If that takes too long on flash, flash is emptied.
    pub(crate) fn finish(&self, store: &Store, mut flash: Option<&Drives>) {
        let watch = Stopwatch::start();
        while self.step(store, flash) {
            let is_on_flash = || {
                matches!(
                    *self.pass.lock(),
                    Some(Pass {
                        at: Position::Flash { .. },
                        ..
                    })
                )
            };
            if let Some(drives) = flash.take_if(|_| is_on_flash() && watch.elapsed() > FLASH_TIMEOUT) {
                warn!(
                    "the node stops while it looks for deleted keys on flash: the items on flash are not kept"
                );
                drives.remove_all();
            }
        }
    }
}

/// Removes the forgotten items of one segment. Returns how many, and where to go on.
fn drop_on_flash(store: &Store, flash: Option<&Drives>, drive: usize, from: u64) -> (u64, Option<Position>) {
    let Some(file) = flash.and_then(|drives| drives.iter().nth(drive)) else {
        return (0, None);
    };
    let mut keys: Vec<Box<[u8]>> = Vec::new();
    let next = file
        .scan(from, |record| keys.push(record.key().into()))
        .unwrap_or_else(|error| {
            warn!(%error, "a flash file cannot be searched for deleted keys, so it is emptied");
            file.remove_all();
            None
        });
    let removed = keys
        .iter()
        .map(|key| u64::from(store.drop_if_forgotten(key)))
        .sum();
    let next = next.map_or(
        Position::Flash {
            drive: drive + 1,
            from: 0,
        },
        |from| Position::Flash { drive, from },
    );
    (removed, Some(next))
}
