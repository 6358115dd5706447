//! Tests of cas uniques: each write gets a new one, they grow per key, and moving an item in memory does not
//! change its cas unique.

use std::collections::HashMap;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::image::{image, restore};
use super::{START, delete, get, later, now, observe, set, set_until, store};
use crate::store::{CasPatch, Change, NewItem, Patch, Read, Seconds, Store, StoreConfig};
use protocol::UnixSeconds;

#[test]
fn a_cas_unique_survives_relocation() {
    let store = store(1 << 20);
    let now = now(&store);
    let keys: Vec<String> = (0..50).map(|n| format!("kept{n}")).collect();
    for key in &keys {
        set(&store, key.as_bytes(), b"value", now).unwrap();
    }
    let told: Vec<_> = keys
        .iter()
        .map(|key| observe(&store, key.as_bytes(), now))
        .collect();
    for n in 0..40_000 {
        set(&store, format!("filler{n}").as_bytes(), &[b'f'; 100], now).unwrap();
        // Read the items often enough that they are promoted instead of evicted.
        get(&store, keys[n % keys.len()].as_bytes(), now);
    }
    let counters = store.counters();
    assert!(counters.moved >= 50 && counters.evicted > 1000, "{counters:?}");
    let seen: Vec<_> = keys
        .iter()
        .map(|key| observe(&store, key.as_bytes(), now))
        .collect();
    assert_eq!(seen, told);
}

#[test]
fn each_write_of_a_key_has_a_larger_cas_unique() {
    let store = store(4 << 20);
    let now = now(&store);
    let mut last = 0;
    for n in 0..5000_u32 {
        // Vary the TTL, because each TTL class has its own segments, which were opened at different times.
        let expires =
            [None, Some(30), Some(600), Some(7200)][n as usize * 7 % 4].map(|ttl| Seconds(now.0 + ttl));
        set_until(&store, b"key", &vec![b'v'; n as usize % 300], expires, now).unwrap();
        let cas = observe(&store, b"key", now).unwrap();
        assert!(cas > last, "write {n}: {cas} after {last}");
        last = cas;
        for filler in 0..3 {
            set_until(
                &store,
                format!("{n}.{filler}").as_bytes(),
                &[0; 500],
                expires,
                now,
            )
            .unwrap();
        }
    }
}

/// The cas unique of a removed item must not match a later item with the same key.
#[test]
fn a_cas_unique_never_comes_back_whatever_became_of_its_item() {
    let config = StoreConfig {
        memory_limit_bytes: 1 << 20,
        shards: Some(1),
        threads: 1,
        ..StoreConfig::default()
    };
    for seed in 0..8 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut store = Store::new(config.clone(), START);
        let mut now = now(&store);
        let mut told = HashMap::new();
        for step in 0..20_000 {
            let key = format!("key{}", rng.random_range(0..30));
            let ttl = [None, Some(20), Some(600), Some(7200)][rng.random_range(0..4)];
            let expires = ttl.map(|ttl| later(now, ttl));
            match rng.random_range(0..1000) {
                0 => now = later(now, 15),
                1 => store.flush(now, now),
                2 => store = restore(&image(&store), &config).unwrap_or_else(|refused| panic!("{refused:?}")),
                3..200 => drop(delete(&store, key.as_bytes(), now)),
                200..500 => drop(get(&store, key.as_bytes(), now)),
                500..800 => {
                    let filler = format!("filler{step}");
                    set_until(&store, filler.as_bytes(), &[0; 100], expires, now).unwrap();
                }
                _ => {
                    set_until(&store, key.as_bytes(), &vec![0; step % 60], expires, now).unwrap();
                    let cas = observe(&store, key.as_bytes(), now).unwrap();
                    let before = told.insert(key, cas).unwrap_or(0);
                    assert!(cas > before, "seed {seed}, step {step}: {cas} after {before}");
                }
            }
        }
    }
}

#[test]
fn a_value_whose_cas_unique_was_never_read_is_overwritten_in_place() {
    let store = store(4 << 20);
    let now = now(&store);
    set(&store, b"counter", b"00001", now).unwrap();
    let before = store.counters().item_bytes;
    for n in 0..100_000 {
        set(&store, b"counter", format!("{n:05}").as_bytes(), now).unwrap();
    }
    let counters = store.counters();
    assert_eq!(
        (counters.item_bytes, counters.moved, counters.evicted),
        (before, 0, 0)
    );
    assert_eq!(counters.segment_bytes, 16 << 10, "one segment is enough");
}

#[test]
fn cas_uniques_do_not_come_again_after_a_restart_or_a_delete_and_fit_32_bits() {
    let uniques = |life: u64| {
        let config = StoreConfig {
            shards: Some(1),
            ..StoreConfig::default()
        };
        let start = START.0 + life;
        let store = Store::with_seeds(&config, UnixSeconds(start), [life, 2, 3, 4]);
        let now = store.seconds(UnixSeconds(start));
        (0..1000)
            .map(|_| {
                set(&store, b"key", b"value", now).unwrap();
                let cas = observe(&store, b"key", now).unwrap();
                delete(&store, b"key", now);
                cas
            })
            .collect::<Vec<_>>()
    };
    let mut all: Vec<u64> = (0..20).flat_map(uniques).collect();
    assert!(
        all.iter().all(|&cas| 0 < cas && cas < 1 << 32),
        "every client can hold them"
    );
    let total = all.len();
    all.sort_unstable();
    all.dedup();
    assert_eq!(all.len(), total);
}

#[test]
fn a_client_may_choose_the_cas_unique_and_a_patch_may_renew_it() {
    let store = store(4 << 20);
    let now = now(&store);
    let lookup = store.lookup(b"key");
    let put = |cas| {
        store.update(lookup, now, Read::WithCas, b"v", |_| {
            (
                Change::Put(NewItem {
                    cas,
                    ..NewItem::new(b"v")
                }),
                (),
            )
        })
    };
    let patch = |cas| {
        let patch = Patch {
            cas,
            stale: Some(true),
            ..Patch::default()
        };
        store
            .update(lookup, now, Read::WithCas, b"", |_| (Change::Patch(patch), ()))
            .unwrap()
            .cas
    };
    assert_eq!(put(Some(77)).unwrap().cas, 77);
    assert_eq!(observe(&store, b"key", now), Some(77));
    assert_eq!(patch(CasPatch::Keep), 77);
    let renewed = patch(CasPatch::New);
    assert!(renewed > 77);
    assert_eq!(observe(&store, b"key", now), Some(renewed));
    assert_eq!(patch(CasPatch::Set(5)), 5);
    assert_eq!(put(Some(u64::MAX)).unwrap().cas, u64::MAX);
    let wrapped = put(None).unwrap().cas;
    assert!(wrapped != 0 && observe(&store, b"key", now) == Some(wrapped));
}

#[test]
fn what_is_stored_first_in_each_shard_has_a_cas_unique_of_its_own() {
    let config = StoreConfig {
        memory_limit_bytes: 64 << 20,
        shards: Some(8),
        ..StoreConfig::default()
    };
    let store = Store::new(config, START);
    let now = now(&store);
    let keys = (0..32_u32).map(u32::to_le_bytes);
    let told: std::collections::BTreeSet<_> = keys
        .map(|key| {
            set(&store, &key, b"value", now).unwrap();
            observe(&store, &key, now)
        })
        .collect();
    assert_eq!(told.len(), 32);
}
