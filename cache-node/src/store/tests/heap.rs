//! Tests that large values use their memory well, stay in place, and share the memory with small items.

use std::ops::Range;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::image::{image, restore};
use super::{START, delete, get, now, set, settle};
use crate::store::{Read, Store, StoreConfig};

const LIMIT: u64 = 16 << 20;

/// A store, and values whose bytes follow from their key and length.
struct Traffic {
    store: Store,
    rng: SmallRng,
    noise: Vec<u8>,
}

fn config() -> StoreConfig {
    StoreConfig {
        memory_limit_bytes: LIMIT,
        shards: Some(1),
        ..StoreConfig::default()
    }
}

impl Traffic {
    fn new() -> Self {
        let mut rng = SmallRng::seed_from_u64(1);
        Self {
            store: Store::with_seeds(&config(), START, [1, 2, 3, 4]),
            noise: (0..300_000).map(|_| rng.random()).collect(),
            rng,
        }
    }

    fn value(&self, key: usize, len: usize) -> &[u8] {
        &self.noise[key % 1000..][..len]
    }

    /// Stores random ones of `keys` until it has written `bytes`.
    fn write(&mut self, keys: Range<usize>, lens: Range<usize>, bytes: u64) {
        let mut written = 0;
        while written < bytes {
            let (key, len) = (
                self.rng.random_range(keys.clone()),
                self.rng.random_range(lens.clone()),
            );
            set(
                &self.store,
                &key.to_le_bytes(),
                self.value(key, len),
                now(&self.store),
            )
            .unwrap();
            assert!(self.store.counters().used_bytes <= LIMIT);
            written += len as u64;
        }
    }

    /// Reads and checks the keys. Returns the percentage of the memory that their values take.
    fn read(&self, keys: Range<usize>) -> u64 {
        let lens = keys.filter_map(|key| {
            let found = get(&self.store, &key.to_le_bytes(), now(&self.store))?;
            assert!(found == self.value(key, found.len()), "key {key}");
            Some(found.len() as u64)
        });
        lens.sum::<u64>() * 100 / LIMIT
    }

    /// The address of the first byte of a value.
    fn place(&self, key: usize) -> Option<usize> {
        let key = key.to_le_bytes();
        let mut first = None;
        self.store
            .get(self.store.lookup(&key), now(&self.store), Read::Plain, |item| {
                item?
                    .value
                    .for_each_chunk(|chunk| first = first.or(Some(chunk.as_ptr().addr())));
                first
            })
    }
}

#[test]
fn values_of_mixed_sizes_fill_the_memory_however_often_they_are_replaced() {
    for (keys, lens, percent) in [(3000, 5_000..20_000, 93), (320, 10_000..200_000, 96)] {
        let mut traffic = Traffic::new();
        traffic.write(0..keys, lens.clone(), 10 * LIMIT);
        let filled = traffic.read(0..keys);
        assert!(filled >= percent, "{lens:?}: {filled} %");
        for key in 0..keys {
            delete(&traffic.store, &key.to_le_bytes(), now(&traffic.store));
        }
        let counters = traffic.store.counters();
        assert_eq!((counters.item_bytes, counters.large_bytes), (0, 0));
        assert!(counters.used_bytes < LIMIT / 50, "{counters:?}");
    }
}

#[test]
fn large_values_that_are_read_stay_in_place_while_others_are_replaced_and_evicted() {
    let mut traffic = Traffic::new();
    traffic.write(0..50, 10_000..200_000, 3 * LIMIT);
    let places = |traffic: &Traffic| Vec::from_iter((0..50).map(|key| traffic.place(key).unwrap()));
    let first = places(&traffic);
    for _round in 0..40 {
        places(&traffic);
        traffic.write(100..400, 10_000..200_000, LIMIT / 8);
    }
    let moved = first
        .iter()
        .zip(places(&traffic))
        .filter(|(first, last)| *first != last);
    // Some make room for the index and for the cells of the items.
    assert!(moved.count() <= 5);
}

#[test]
fn memory_moves_between_large_and_small_items_although_some_large_values_stay() {
    let mut traffic = Traffic::new();
    traffic.write(0..2000, 5_000..20_000, 2 * LIMIT);
    // These lie all over the memory.
    let kept = traffic.read(0..200);
    for _round in 0..5 {
        assert_eq!(traffic.read(0..200), kept);
        traffic.write(10_000..40_000, 1000..2000, LIMIT);
    }
    let (large, small) = (traffic.read(0..2000), traffic.read(10_000..40_000));
    assert!(large + small >= 80 && small >= 60, "{large} % and {small} %");
    traffic.write(50_000..50_600, 50_000..60_000, 30 * LIMIT);
    assert!(traffic.read(50_000..50_600) >= 60);
}

#[test]
fn holes_and_queues_survive_a_restart_and_a_lower_limit_is_reached() {
    let mut traffic = Traffic::new();
    traffic.write(0..3000, 100..20_000, 3 * LIMIT);
    let before = traffic.read(0..3000);
    traffic.store = restore(&image(&traffic.store), &config()).unwrap();
    assert_eq!(traffic.read(0..3000), before);
    traffic.write(0..3000, 100..20_000, 3 * LIMIT);
    assert!(traffic.read(0..3000) + 2 >= before);
    traffic.store.set_memory_limit(LIMIT / 4);
    settle(&traffic.store, now(&traffic.store));
    assert!(traffic.store.counters().used_bytes <= LIMIT / 4);
    assert!(traffic.read(0..3000) >= 20);
}
