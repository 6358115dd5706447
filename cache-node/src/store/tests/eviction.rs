//! Tests of eviction order and the memory limit.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::{START, delete, get, later, now, set, set_until, settle, store};
use crate::store::{Store, StoreConfig, StoreError};

#[test]
fn items_that_are_read_outlive_a_flood_of_items_that_are_not() {
    let store = store(1 << 20);
    let now = now(&store);
    let hot: Vec<String> = (0..500).map(|n| format!("hot{n}")).collect();
    for key in &hot {
        set(&store, key.as_bytes(), &[b'h'; 100], now).unwrap();
        get(&store, key.as_bytes(), now);
    }
    // Write ten times the memory size, and read a hot key after every 20 writes.
    for n in 0..80_000_usize {
        set(&store, format!("flood{n}").as_bytes(), &[b'f'; 100], now).unwrap();
        if n % 20 == 0 {
            get(&store, hot[n / 20 % hot.len()].as_bytes(), now);
        }
    }
    let left = hot
        .iter()
        .filter(|key| get(&store, key.as_bytes(), now).is_some())
        .count();
    assert_eq!(left, hot.len());
    assert!(store.counters().evicted_unfetched > 70_000);
}

#[test]
fn a_key_that_comes_back_soon_after_its_eviction_is_remembered() {
    let store = store(1 << 20);
    let now = now(&store);
    for n in 0..12_000 {
        set(&store, format!("key{n}").as_bytes(), &[b'v'; 100], now).unwrap();
    }
    let missing: Vec<String> = (0..12_000)
        .rev()
        .map(|n| format!("key{n}"))
        .filter(|key| get(&store, key.as_bytes(), now).is_none())
        .take(500)
        .collect();
    assert_eq!(missing.len(), 500, "memory is short");
    for key in &missing {
        set(&store, key.as_bytes(), &[b'v'; 100], now).unwrap();
    }
    assert!(store.counters().ghost_hits > 400, "{:?}", store.counters());
}

#[test]
fn a_store_without_eviction_refuses_writes_and_reuses_deleted_space() {
    let config = StoreConfig {
        memory_limit_bytes: 1 << 20,
        shards: Some(1),
        evict: false,
        ..StoreConfig::default()
    };
    let store = Store::new(config, START);
    let now = now(&store);
    let fits = (0..100_000)
        .take_while(|n| set(&store, format!("{n}").as_bytes(), &[b'v'; 200], now).is_ok())
        .count();
    assert!((3500..5500).contains(&fits), "{fits}");
    assert_eq!(
        set(&store, b"more", &[b'v'; 200], now),
        Err(StoreError::OutOfMemory)
    );
    assert!(
        (0..fits).all(|n| get(&store, format!("{n}").as_bytes(), now).is_some()),
        "nothing was lost"
    );
    assert_eq!(store.counters().evicted, 0);
    assert!(store.counters().out_of_memory >= 2);
    // Delete every second item. No segment becomes empty, so reusing the memory requires compaction.
    for n in (0..fits).step_by(2) {
        assert!(delete(&store, format!("{n}").as_bytes(), now));
    }
    let again = (0..fits / 3)
        .filter(|n| set(&store, format!("x{n}").as_bytes(), &[b'v'; 200], now).is_ok())
        .count();
    assert_eq!(again, fits / 3);
    assert!(
        (1..fits)
            .step_by(2)
            .all(|n| get(&store, format!("{n}").as_bytes(), now).is_some())
    );
}

#[test]
fn memory_never_exceeds_the_limit_whatever_is_stored() {
    for seed in 0..8 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let limit = (1 << 20) << rng.random_range(0..4);
        let shards = Some(1 << rng.random_range(0..3));
        let config = StoreConfig {
            memory_limit_bytes: limit,
            shards,
            ..StoreConfig::default()
        };
        let store = Store::new(config, START);
        let now = now(&store);
        let mut len_max = 10;
        for n in 0..60_000_u32 {
            if n % 5000 == 0 {
                // Change the item sizes repeatedly, which shifts memory between the index and the log.
                len_max = [10, 200, 3000, 60_000][rng.random_range(0..4)];
            }
            let value = vec![b'v'; rng.random_range(0..len_max)];
            let key = rng.random_range(0..50_000_u32).to_le_bytes();
            let stored = set(&store, &key, &value, now);
            assert!(
                stored.is_ok(),
                "seed {seed}, {n}: {stored:?} {:?}",
                store.counters()
            );
            if n % 100 == 0 {
                let counters = store.counters();
                assert!(counters.used_bytes <= limit, "seed {seed}, {n}: {counters:?}");
            }
        }
    }
}

#[test]
fn items_of_one_size_after_another_get_the_memory_of_those_before() {
    let store = store(4 << 20);
    let now = now(&store);
    for n in 0..200_000 {
        set(&store, format!("{n}").as_bytes(), b"", now).unwrap();
    }
    let small = store.counters();
    assert!(
        small.index_bytes > 800_000,
        "many small items need an index: {small:?}"
    );
    for n in 0..3000 {
        set(&store, format!("large{n}").as_bytes(), &[b'v'; 4000], now).unwrap();
        store.tick(now, 256);
    }
    let large = store.counters();
    assert!(
        large.items * 4010 > 3_600_000,
        "the index gave its pages back: {large:?}"
    );
}

#[test]
fn the_limit_can_be_lowered_and_raised_while_running() {
    let store = store(8 << 20);
    let now = now(&store);
    for n in 0..40_000 {
        set(&store, format!("{n}").as_bytes(), &[b'v'; 200], now).unwrap();
    }
    let full = store.counters().items;
    store.set_memory_limit(2 << 20);
    settle(&store, now);
    let counters = store.counters();
    assert!(
        counters.used_bytes <= 2 << 20 && counters.limit_bytes == 2 << 20,
        "{counters:?}"
    );
    assert!(
        counters.items * 4 > full * 7 / 10,
        "no more was evicted than needed: {counters:?}"
    );
    store.set_memory_limit(8 << 20);
    for n in 0..40_000 {
        set(&store, format!("{n}").as_bytes(), &[b'v'; 200], now).unwrap();
    }
    assert!(store.counters().items * 100 > full * 95);
}

#[test]
fn items_that_wait_for_their_only_read_get_the_memory_they_need() {
    let store = store(2 << 20);
    let now = now(&store);
    let mut found = 0;
    // Each item is read once, 650 writes after it was stored. The items not yet read fill a third of the
    // memory.
    for n in 0..12_000 {
        set(&store, format!("token{n}").as_bytes(), &[b'v'; 1000], now).unwrap();
        let is_there = get(&store, format!("token{}", n - 650).as_bytes(), now).is_some();
        found += u32::from(is_there && n >= 8_000);
    }
    assert!(found > 3_400, "{found} of 4,000");
}

#[test]
fn sessions_in_use_stay_while_items_that_wait_for_their_only_read_take_most_of_the_memory() {
    let store = store(8 << 20);
    let now = now(&store);
    let value = [b'v'; 1000];
    let mut logouts = 0;
    // The memory lasts for 75 steps. A token is read after 50, and a user comes back nine times, each after 30.
    for step in 0..900 {
        for token in 100 * step..100 * (step + 1) {
            set(&store, format!("token{token}").as_bytes(), &value, now).unwrap();
            get(&store, format!("token{}", token - 5_000).as_bytes(), now);
        }
        for user in (0..10)
            .map(|request| step - 30 * request)
            .filter(|user| *user >= 0)
        {
            let session = format!("session{user}");
            if get(&store, session.as_bytes(), now).is_none() {
                logouts += u32::from(user != step && step >= 450);
                set(&store, session.as_bytes(), &value, now).unwrap();
                get(&store, session.as_bytes(), now);
            }
        }
    }
    assert_eq!(logouts, 0);
}

#[test]
fn a_loop_over_more_keys_than_fit_finds_many_of_them() {
    let store = store(2 << 20);
    let now = now(&store);
    let mut found = 0;
    for n in 0..25_000 {
        let key = format!("row{}", n % 2_500);
        if get(&store, key.as_bytes(), now).is_some() {
            found += 1;
        } else {
            set(&store, key.as_bytes(), &[b'v'; 1000], now).unwrap();
        }
    }
    assert!(found > 7_500, "{found} of 25,000");
}

#[test]
fn large_items_that_are_read_once_leave_small_popular_ones_in_place() {
    let store = store(4 << 20);
    let now = now(&store);
    let mut rng = SmallRng::seed_from_u64(1);
    let mut missed = 0;
    for n in 0..30_000 {
        let session = format!("session{}", rng.random_range(0..2_500));
        if get(&store, session.as_bytes(), now).is_none() {
            set(&store, session.as_bytes(), &[b's'; 200], now).unwrap();
            missed += u32::from(n >= 20_000);
        }
        if n % 3 == 0 {
            set(&store, format!("page{n}").as_bytes(), &[b'p'; 10_000], now).unwrap();
            get(&store, format!("page{n}").as_bytes(), now);
        }
    }
    assert!(missed < 2_000, "{missed} of 10,000");
}

#[test]
fn values_of_any_size_fill_the_memory() {
    for len in [2_800, 5_500, 11_000, 17_000, 40_000] {
        let store = store(8 << 20);
        let now = now(&store);
        let value = vec![b'v'; len];
        // Each value is read, so that it also moves to the main queue.
        for n in 0..(20 << 20) / len {
            set(&store, format!("{n}").as_bytes(), &value, now).unwrap();
            get(&store, format!("{n}").as_bytes(), now);
        }
        let percent = store.counters().items * len as u64 * 100 / (8 << 20);
        assert!(percent >= 86, "values of {len} bytes fill {percent} %");
    }
}

#[test]
fn large_values_with_a_time_to_live_give_way_when_their_reads_end() {
    let store = store(4 << 20);
    let now = now(&store);
    let value = vec![b'v'; 50_000];
    let mut missed = 0;
    for (set, n) in (0..2).flat_map(|set| (0..2_000).map(move |n| (set, n))) {
        let key = format!("{set}:{}", n % 60);
        if get(&store, key.as_bytes(), now).is_none() {
            set_until(&store, key.as_bytes(), &value, Some(later(now, 600)), now).unwrap();
            missed += u32::from(n >= 1_000);
        }
    }
    assert!(missed < 20, "{missed} of 2,000");
}

#[test]
fn a_store_without_eviction_does_not_grow_after_its_limit_was_lowered() {
    let config = StoreConfig {
        memory_limit_bytes: 2 << 20,
        evict: false,
        ..StoreConfig::default()
    };
    let store = Store::new(config, START);
    let now = now(&store);
    for n in 0..6_000 {
        if n == 1_500 {
            store.set_memory_limit(1 << 20);
        }
        let _refused = set(&store, format!("{n}").as_bytes(), &[b'v'; 1_000], now);
    }
    assert!(store.counters().items < 1_600, "{:?}", store.counters());
}

#[test]
fn values_in_pieces_are_stored_while_reclaim_moves_many_tiny_items() {
    let store = store(1 << 20);
    let now = now(&store);
    for n in 0..31_500 {
        let len = if n % 6_300 < 6_000 { 0 } else { 4_100 + n % 9_000 };
        let stored = set(&store, format!("{n}").as_bytes(), &vec![b'v'; len], now);
        assert!(stored.is_ok(), "{n}: {stored:?}");
    }
}

#[test]
fn a_key_that_is_read_and_saved_outlives_a_flood_of_keys_that_are_read_once() {
    let store = store(1 << 20);
    let now = now(&store);
    for n in 0..40_000 {
        let key = format!("once{n}");
        set(&store, key.as_bytes(), &[b'f'; 100], now).unwrap();
        get(&store, key.as_bytes(), now);
    }
    let saved = Vec::from_iter((0..100).map(|n| format!("saved{n}")));
    for key in &saved {
        set(&store, key.as_bytes(), &[b's'; 100], now).unwrap();
        get(&store, key.as_bytes(), now);
        set(&store, key.as_bytes(), &[b's'; 100], now).unwrap();
    }
    for n in 0..3_000 {
        set(&store, format!("after{n}").as_bytes(), &[b'f'; 100], now).unwrap();
    }
    assert!(saved.iter().all(|key| get(&store, key.as_bytes(), now).is_some()));
}

#[test]
fn the_store_knows_how_long_an_item_that_was_in_use_lasts_without_use() {
    const ITEMS_PER_SECOND: u32 = 10;
    let store = store(1 << 20);
    let start = now(&store);
    for n in 0..5_000 {
        set(&store, format!("unread{n}").as_bytes(), &[b'v'; 1000], start).unwrap();
    }
    assert_eq!(store.idle_eviction_seconds(start), None);
    for n in 0..5_000 {
        let key = format!("read{n}");
        let now = later(start, n / ITEMS_PER_SECOND);
        set(&store, key.as_bytes(), &[b'v'; 1000], now).unwrap();
        get(&store, key.as_bytes(), now);
        get(&store, key.as_bytes(), now);
    }
    let expected = store.counters().items / u64::from(ITEMS_PER_SECOND);
    let seconds = store.idle_eviction_seconds(later(start, 500)).unwrap();
    assert!(
        expected.abs_diff(seconds.into()) < expected / 5,
        "{seconds} s instead of {expected}"
    );
    assert_eq!(store.idle_eviction_seconds(later(start, 5_000)), None);
    let now = later(start, 500);
    store.flush(now, now);
    assert_eq!(
        store.idle_eviction_seconds(now),
        None,
        "an empty store evicts nothing"
    );
}

#[test]
fn a_copy_in_a_new_store_keeps_the_idle_time_of_its_original() {
    let store = store(1 << 20);
    let start = now(&store);
    for n in 0..2_000 {
        let key = format!("copy{n}");
        set(&store, key.as_bytes(), &[b'v'; 1000], start).unwrap();
        store.take_over_use(store.lookup(key.as_bytes()), 0, Some(900), start);
    }
    assert_eq!(store.idle_eviction_seconds(start), Some(900));
}
