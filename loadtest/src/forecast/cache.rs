//! Simulates one server's memory. Stock memcached is modeled by its eviction rules, and a cache-node by its
//! real store.

use cache_node::embedded::member::{is_first_hit, take_over_use, turns_left};
use cache_node::embedded::{Change, NewItem, Read, Store, StoreConfig};
use miniature::Found;
use protocol::UnixSeconds;

use super::segmented_lru::SegmentedLru;

/// The Unix time at which the clock of every simulated store starts.
const START: UnixSeconds = UnixSeconds(1_000_000_000);
/// Fixed seeds keep the simulated stores deterministic.
const SEEDS: [u64; 4] = [1, 2, 3, 4];
/// Number of gets between two rounds of background maintenance in a simulated node.
const TICK_TOUCHES: u32 = 1_000;
const TICK_ITEMS: usize = 4_096;
/// Zero bytes that serve as the content of every simulated value.
static ZEROS: [u8; VALUE_LEN_MAX] = [0; VALUE_LEN_MAX];
/// Longer values are cut to this length, which the default item size limit permits.
const VALUE_LEN_MAX: usize = 1_000_000;

/// A simulated server's kind and memory size.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Capacity {
    /// Stock memcached, limited to this many items of typical size. The count already reflects the overhead
    /// of slabs and headers.
    Items(f64),
    /// A cache-node with this memory limit (`-m`), in bytes.
    Bytes(f64),
    /// Stock memcached with this many bytes of slab memory for items.
    Slabs(f64),
}

impl Capacity {
    /// The server's capacity as a plain number: items for `Items`, otherwise bytes.
    #[must_use]
    pub(crate) fn amount(self) -> f64 {
        let (Self::Items(amount) | Self::Bytes(amount) | Self::Slabs(amount)) = self;
        amount
    }

    /// Scales the capacity by `factor`.
    #[must_use]
    pub(crate) fn times(self, factor: f64) -> Self {
        match self {
            Self::Items(items) => Self::Items(items * factor),
            Self::Bytes(bytes) => Self::Bytes(bytes * factor),
            Self::Slabs(bytes) => Self::Slabs(bytes * factor),
        }
    }
}

/// The use of an item.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Usage {
    Unused,
    /// At memcached.
    Read,
    /// At a cache-node, with this many further turns in its main queue.
    Turns(u8),
}

/// The simulated item store of one server.
pub(crate) enum Cache {
    /// memcached's LRU, limited by item count or, with `by_size`, by slab chunk bytes.
    Memcached {
        lru: SegmentedLru,
        by_size: bool,
    },
    CacheNode {
        store: Box<Store>,
        touches: u32,
    },
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "amounts and seconds, saturating"
)]
fn whole(value: f64) -> u64 {
    value as u64
}

impl Cache {
    pub(crate) fn empty(capacity: Capacity) -> Self {
        match capacity {
            Capacity::Items(amount) | Capacity::Slabs(amount) => Self::Memcached {
                lru: SegmentedLru::new(whole(amount)),
                by_size: matches!(capacity, Capacity::Slabs(_)),
            },
            Capacity::Bytes(bytes) => Self::with_store(&StoreConfig {
                memory_limit_bytes: whole(bytes),
                ..StoreConfig::default()
            }),
        }
    }

    /// An empty cache-node with these settings.
    pub(crate) fn with_store(config: &StoreConfig) -> Self {
        Self::CacheNode {
            store: Box::new(Store::with_seeds(config, START, SEEDS)),
            touches: 0,
        }
    }

    /// Changes the simulated server's memory limit.
    pub(crate) fn resize(&mut self, capacity: Capacity) {
        match (self, capacity) {
            (Self::Memcached { lru, .. }, Capacity::Items(amount) | Capacity::Slabs(amount)) => {
                lru.set_capacity(whole(amount));
            }
            (Self::CacheNode { store, .. }, Capacity::Bytes(bytes)) => store.set_memory_limit(whole(bytes)),
            (cache, capacity) => *cache = Self::empty(capacity),
        }
    }

    /// Reads a key and returns whether it was a hit. `now` is in seconds since the start.
    pub(crate) fn get(&mut self, key: &[u8], now: f64) -> bool {
        self.read(key, now) != Found::Nothing
    }

    /// Like [`Cache::get`].
    pub(crate) fn read(&mut self, key: &[u8], now: f64) -> Found {
        match self {
            Self::Memcached { lru, .. } => match lru.get(name(key), now) {
                true => Found::Hit,
                false => Found::Nothing,
            },
            Self::CacheNode { store, touches } => {
                let now = store.seconds(UnixSeconds(START.0 + whole(now)));
                *touches += 1;
                if *touches == TICK_TOUCHES {
                    *touches = 0;
                    store.tick(now, TICK_ITEMS);
                }
                store.get(store.lookup(key), now, Read::Plain, |item| match item {
                    None => Found::Nothing,
                    Some(item) if is_first_hit(&item) => Found::FirstHit,
                    Some(_) => Found::Hit,
                })
            }
        }
    }

    /// Whether this is a cache-node that routers count as full.
    pub(crate) fn is_full_node(&self) -> bool {
        let Self::CacheNode { store, .. } = self else {
            return false;
        };
        let counters = store.counters();
        counters.evicted > 0 && counters.item_bytes >= counters.limit_bytes / 2
            || counters.item_bytes >= counters.limit_bytes / 8 * 7
    }

    /// Gives a copy the use of its original, as a router does.
    pub(crate) fn take_over(&mut self, key: &[u8], usage: Usage, now: f64) {
        match (&*self, usage) {
            (_, Usage::Unused) => {}
            (Self::CacheNode { store, .. }, Usage::Turns(turns)) => {
                take_over_use(
                    store,
                    key,
                    turns,
                    store.seconds(UnixSeconds(START.0 + whole(now))),
                );
            }
            (_, Usage::Read | Usage::Turns(_)) => {
                self.get(key, now);
                self.get(key, now);
            }
        }
    }

    /// What a key list would show of a key. `None` if it has no item. This is no read.
    pub(crate) fn usage(&self, key: &[u8], now: f64) -> Option<Usage> {
        match self {
            Self::Memcached { lru, .. } => match lru.was_read(name(key), now)? {
                true => Some(Usage::Read),
                false => Some(Usage::Unused),
            },
            Self::CacheNode { store, .. } => {
                let now = store.seconds(UnixSeconds(START.0 + whole(now)));
                store.get(store.lookup(key), now, Read::Peek, |item| {
                    Some(turns_left(&item?).map_or(Usage::Unused, Usage::Turns))
                })
            }
        }
    }

    /// Stores a key; `size` is that of key and value, `ttl` in seconds.
    pub(crate) fn set(&mut self, key: &[u8], size: u32, ttl: Option<u32>, now: f64) {
        self.try_set(key, size, ttl, now);
    }

    /// Like [`Cache::set`]. Returns false if the server refuses the item.
    pub(crate) fn try_set(&mut self, key: &[u8], size: u32, ttl: Option<u32>, now: f64) -> bool {
        match self {
            Self::Memcached { lru, by_size } => {
                let weight = if *by_size { chunk(size) } else { 1 };
                lru.set(
                    name(key),
                    weight,
                    ttl.map_or(f64::INFINITY, |ttl| now + f64::from(ttl)),
                    now,
                );
                true
            }
            Self::CacheNode { store, .. } => {
                let at = START.0 + whole(now);
                let expires = ttl.map(|ttl| store.seconds(UnixSeconds(at + u64::from(ttl))));
                let value = &ZEROS[..(size as usize).saturating_sub(key.len()).min(VALUE_LEN_MAX)];
                let item = NewItem {
                    expires,
                    ..NewItem::new(value)
                };
                let at = store.seconds(UnixSeconds(at));
                let stored = store.update(store.lookup(key), at, Read::Plain, value, |_| {
                    (Change::Put(item), ())
                });
                stored.is_ok()
            }
        }
    }

    pub(crate) fn delete(&mut self, key: &[u8], now: f64) {
        match self {
            Self::Memcached { lru, .. } => lru.delete(name(key)),
            Self::CacheNode { store, .. } => {
                let now = store.seconds(UnixSeconds(START.0 + whole(now)));
                let _needs_no_room =
                    store.update(store.lookup(key), now, Read::Plain, b"", |_| (Change::Delete, ()));
            }
        }
    }
}

/// Returns the bytes that an item occupies in stock memcached: key, value and 59 bytes of its own, rounded up
/// to the next chunk size (`slabs_init`, with the growth factor 1.25).
pub(super) fn chunk(size: u32) -> u32 {
    const LARGEST: u32 = 512 << 10;
    let needed = size.saturating_add(59);
    let mut chunk = 96_u32;
    while chunk < needed.min(LARGEST) {
        chunk = (chunk + chunk / 4).next_multiple_of(8);
    }
    chunk.min(LARGEST).max(needed)
}

fn name(key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

#[cfg(test)]
mod tests {
    use super::{Cache, Capacity};

    #[test]
    fn both_kinds_keep_what_fits_until_it_expires() {
        for capacity in [
            Capacity::Items(1_000.0),
            Capacity::Bytes(1_048_576.0),
            Capacity::Slabs(1_048_576.0),
        ] {
            let mut cache = Cache::empty(capacity);
            cache.set(&u32::to_le_bytes(1), 100, None, 0.0);
            cache.set(&u32::to_le_bytes(2), 100, Some(10), 0.0);
            assert!(
                cache.get(&u32::to_le_bytes(1), 0.0)
                    && cache.get(&u32::to_le_bytes(2), 5.0)
                    && !cache.get(&u32::to_le_bytes(2), 11.0),
                "{capacity:?}"
            );
            cache.delete(&u32::to_le_bytes(1), 11.0);
            assert!(!cache.get(&u32::to_le_bytes(1), 11.0), "{capacity:?}");
            for key in 10..20_000 {
                cache.set(&u32::to_le_bytes(key), 100, None, 12.0);
            }
            assert!(
                !cache.get(&u32::to_le_bytes(10), 12.0) && cache.get(&u32::to_le_bytes(19_999), 12.0),
                "{capacity:?}"
            );
        }
    }
}
