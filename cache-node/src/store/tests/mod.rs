//! Tests of the store through its public interface. A failing random test prints its seed.

mod cas;
mod eviction;
mod expiry;
mod heap;
mod image;
mod large;
mod model;
mod scans;
mod threads;

use protocol::UnixSeconds;

use super::{Change, NewItem, Read, Seconds, Store, StoreConfig, StoreError};

/// The Unix time at which every test's store is created.
const START: UnixSeconds = UnixSeconds(1_750_000_000);

/// Creates a store with one shard and the given memory limit.
fn store(memory_limit_bytes: u64) -> Store {
    Store::new(
        StoreConfig {
            memory_limit_bytes,
            shards: Some(1),
            ..StoreConfig::default()
        },
        START,
    )
}

fn now(store: &Store) -> Seconds {
    store.seconds(START)
}

fn later(now: Seconds, seconds: u32) -> Seconds {
    Seconds(now.0 + seconds)
}

/// Returns a copy of the key's value, or `None` on a miss.
fn get(store: &Store, key: &[u8], now: Seconds) -> Option<Vec<u8>> {
    store.get(store.lookup(key), now, Read::Plain, |item| {
        item.map(|item| {
            let mut value = Vec::new();
            item.value.for_each_chunk(|chunk| value.extend_from_slice(chunk));
            value
        })
    })
}

/// Stores an item without flags or expiry.
fn set(store: &Store, key: &[u8], value: &[u8], now: Seconds) -> Result<u64, StoreError> {
    set_until(store, key, value, None, now)
}

fn set_until(
    store: &Store,
    key: &[u8],
    value: &[u8],
    expires: Option<Seconds>,
    now: Seconds,
) -> Result<u64, StoreError> {
    let updated = store.update(store.lookup(key), now, Read::Plain, value, |_| {
        (
            Change::Put(NewItem {
                expires,
                ..NewItem::new(value)
            }),
            (),
        )
    })?;
    Ok(updated.cas)
}

fn delete(store: &Store, key: &[u8], now: Seconds) -> bool {
    let lookup = store.lookup(key);
    let updated = store.update(lookup, now, Read::Plain, b"", |item| {
        (Change::Delete, item.is_some())
    });
    updated.expect("a delete needs no memory").result
}

/// Reads the cas unique as `gets` would, without counting an access.
fn observe(store: &Store, key: &[u8], now: Seconds) -> Option<u64> {
    store.get(store.lookup(key), now, Read::PeekWithCas, |item| {
        item.map(|item| item.cas())
    })
}

/// Runs the store's background maintenance until no work is left.
fn settle(store: &Store, now: Seconds) {
    let ticks = (0..1_000_000).take_while(|_| store.tick(now, 256)).count();
    assert!(ticks < 1_000_000, "the background work ends");
}
