//! Tests of expiry and flushes: items disappear at the exact second, and background work frees their memory.

use super::image::{image, restore};
use super::{START, delete, get, later, now, set, set_until, settle, store};
use crate::store::{Change, Patch, Read, Seconds, Store, StoreConfig};

const DAY: u32 = 86_400;
const YEAR: u32 = 365 * DAY;

fn touch(store: &Store, key: &[u8], expires: Seconds, now: Seconds) {
    let patch = Patch {
        expires: Some(Some(expires)),
        ..Patch::default()
    };
    let change = |_item: Option<crate::store::Item<'_>>| (Change::Patch(patch), ());
    (store.update(store.lookup(key), now, Read::Plain, b"", change)).unwrap();
}

fn expiry(store: &Store, key: &[u8], now: Seconds) -> Option<Seconds> {
    store.get(store.lookup(key), now, Read::Peek, |item| item?.expires)
}

fn config(memory_limit_bytes: u64, evict: bool) -> StoreConfig {
    StoreConfig {
        memory_limit_bytes,
        evict,
        threads: 1,
        ..StoreConfig::default()
    }
}

#[test]
fn expired_pages_of_any_size_make_room_before_a_live_item_is_evicted_or_refused() {
    for page_bytes in [3000, 6000, 10_000, 100_000, 900_000] {
        for (evict, has_background_work) in [(true, false), (false, false), (true, true)] {
            let store = Store::new(config(32 << 20, evict), START);
            let page = vec![b'p'; page_bytes];
            for second in 0..40 {
                let now = later(now(&store), second);
                let put = |key: String, value: &[u8], ttl| {
                    set_until(&store, key.as_bytes(), value, Some(later(now, ttl)), now).expect("room")
                };
                put(format!("counter{second}"), b"1", 60);
                put(format!("result{second}"), &vec![b'r'; 200_000], DAY);
                for number in 0..3_000_000 / page_bytes {
                    put(format!("page{second}:{number}"), &page, 2);
                }
                if has_background_work {
                    settle(&store, now);
                }
            }
            assert_eq!(store.counters().evicted, 0, "{page_bytes} bytes");
        }
    }
}

#[test]
fn large_values_stop_counting_when_they_expire_also_after_a_touch_or_a_restart() {
    let config = config(256 << 20, true);
    let mut store = Store::new(config.clone(), START);
    let now = now(&store);
    // The scan needs several steps for so many rows.
    for number in 0..10_000_u32 {
        let expires = later(now, [DAY, 10, 20, DAY][number as usize % 4]);
        set_until(&store, &number.to_le_bytes(), &[b'v'; 9000], Some(expires), now).unwrap();
    }
    settle(&store, now);
    touch(&store, &0_u32.to_le_bytes(), later(now, 5), now);
    touch(&store, &1_u32.to_le_bytes(), later(now, DAY), now);
    for (second, items) in [(4, 10_000), (5, 9999), (10, 7500), (19, 7500), (20, 5000)] {
        if second == 19 {
            store = restore(&image(&store), &config).unwrap();
        }
        settle(&store, later(now, second));
        let counters = store.counters();
        assert_eq!(
            (counters.items, counters.large_bytes),
            (items, items * 9000),
            "second {second}"
        );
    }
}

#[test]
fn times_to_live_are_exact_and_nothing_comes_back_at_any_age() {
    // With few ticks, a sweep is under way during the writes and the restart.
    for (step, ticks, restarts) in [100 * DAY, 2 * YEAR, (1 << 27) - 9, 5 * YEAR, 20 * YEAR]
        .into_iter()
        .flat_map(|step| [0, 1, 1000].map(|ticks| (step, ticks)))
        .flat_map(|(step, ticks)| [(step, ticks, false), (step, ticks, true)])
    {
        let config = config(4 << 20, true);
        let mut store = Store::new(config.clone(), START);
        let born = now(&store);
        let mut written = Vec::new();
        // It keeps its segment in use, so that expired items stay there.
        set(&store, b"forever", b"value", born).unwrap();
        for now in (0..40 * YEAR / step).map(|round| later(born, round * step)) {
            let what = format!("steps of {step} s, {ticks} ticks, restarts: {restarts}, at {now:?}");
            (0..ticks).take_while(|_tick| store.tick(now, 1)).for_each(drop);
            for ttl in [0, 1, 20, 30 * DAY, 3 * YEAR] {
                let key = format!("{}:{ttl}", now.0);
                let expires = later(now, ttl);
                set_until(&store, key.as_bytes(), b"value", Some(expires), now).unwrap();
                written.push((key, expires));
            }
            set_until(
                &store,
                format!("past{}", now.0).as_bytes(),
                b"value",
                Some(Seconds(1)),
                now,
            )
            .unwrap();
            if restarts {
                store = restore(&image(&store), &config).unwrap();
            }
            // A scan removes nothing, unlike a get.
            let mut alive = Vec::new();
            let mut cursor = Some(crate::store::ScanCursor::default());
            while let Some(at) = cursor {
                cursor = store.scan(at, now, &mut |key, item| {
                    alive.extend(
                        item.expires
                            .map(|at| (String::from_utf8_lossy(key).into_owned(), at)),
                    );
                });
            }
            written.retain(|(_key, expires)| *expires > now);
            [&mut alive, &mut written]
                .into_iter()
                .for_each(|items| items.sort());
            alive.dedup();
            assert_eq!(alive, written, "{what}");
        }
        let end = later(born, 40 * YEAR);
        touch(&store, b"forever", later(end, 7), end);
        assert_eq!(expiry(&store, b"forever", end), Some(later(end, 7)));
    }
}

#[test]
fn an_item_is_gone_at_its_second_and_not_before() {
    let store = store(4 << 20);
    let now = now(&store);
    set_until(&store, b"key", b"value", Some(later(now, 10)), now).unwrap();
    assert!(get(&store, b"key", later(now, 9)).is_some());
    assert_eq!(get(&store, b"key", later(now, 10)), None);
    assert_eq!((store.counters().get_expired, store.counters().items), (1, 0));
    assert!(!delete(&store, b"key", later(now, 10)));
}

#[test]
fn an_expiry_that_is_not_in_the_future_means_at_once() {
    let store = store(4 << 20);
    let now = now(&store);
    for expires in [now, Seconds(0), Seconds(1)] {
        set(&store, b"key", b"old", now).unwrap();
        set_until(&store, b"key", b"new", Some(expires), now).unwrap();
        assert_eq!(get(&store, b"key", now), None, "{expires:?}");
    }
}

#[test]
fn whole_segments_of_expired_items_are_freed_without_evicting_others() {
    let store = store(4 << 20);
    let now = now(&store);
    for n in 0..3000 {
        set(&store, format!("stays{n}").as_bytes(), &[b's'; 200], now).unwrap();
        set_until(
            &store,
            format!("goes{n}").as_bytes(),
            &[b'g'; 400],
            Some(later(now, 50)),
            now,
        )
        .unwrap();
    }
    let full = store.counters();
    let then = later(now, 50);
    settle(&store, then);
    let counters = store.counters();
    assert_eq!(
        (counters.items, counters.expired, counters.expired_unfetched),
        (3000, 3000, 3000)
    );
    assert_eq!(
        (counters.evicted, counters.moved),
        (0, 0),
        "nothing else was looked at"
    );
    assert!(counters.segment_bytes < full.segment_bytes / 2);
    assert!((0..3000).all(|n| get(&store, format!("stays{n}").as_bytes(), then).is_some()));
}

#[test]
fn a_touched_item_outlives_the_segment_it_was_stored_in() {
    let store = store(4 << 20);
    let now = now(&store);
    for n in 0..500 {
        set_until(
            &store,
            format!("{n}").as_bytes(),
            &[b'v'; 100],
            Some(later(now, 30)),
            now,
        )
        .unwrap();
    }
    let patch = Patch {
        expires: Some(Some(later(now, 1000))),
        fetched: Some(true),
        ..Patch::default()
    };
    store
        .update(store.lookup(b"7"), now, Read::Plain, b"", |_| {
            (Change::Patch(patch), ())
        })
        .unwrap();
    settle(&store, later(now, 31));
    assert_eq!(get(&store, b"6", later(now, 31)), None);
    assert!(get(&store, b"7", later(now, 999)).is_some());
    assert_eq!(get(&store, b"7", later(now, 1000)), None);
}

#[test]
fn a_flush_takes_all_stored_before_it_and_nothing_stored_after_it_in_the_same_second() {
    let store = store(4 << 20);
    let now = now(&store);
    for n in 0..2000 {
        set(&store, format!("old{n}").as_bytes(), &[b'o'; 300], now).unwrap();
    }
    store.flush(now, now);
    for n in 0..2000 {
        set(&store, format!("new{n}").as_bytes(), b"new", now).unwrap();
    }
    set(&store, b"old7", b"again", now).unwrap();
    assert_eq!(get(&store, b"old7", now).as_deref(), Some(&b"again"[..]));
    assert_eq!(get(&store, b"old8", now), None);
    settle(&store, later(now, 1));
    let counters = store.counters();
    assert_eq!(
        (counters.items, counters.flushed, counters.evicted),
        (2001, 2000, 0)
    );
    assert!((0..2000).all(|n| get(&store, format!("new{n}").as_bytes(), now).is_some()));
    assert!(
        counters.segment_bytes < 300_000,
        "the memory of the old ones is back: {counters:?}"
    );
}

#[test]
fn a_pending_flush_is_replaced_by_a_later_one() {
    let store = store(4 << 20);
    let now = now(&store);
    set(&store, b"key", b"value", now).unwrap();
    store.flush(later(now, 10), now);
    store.flush(later(now, 20), now);
    assert!(get(&store, b"key", later(now, 19)).is_some());
    set(&store, b"late", b"value", later(now, 19)).unwrap();
    assert_eq!(
        get(&store, b"late", later(now, 20)),
        None,
        "stored before the moment came"
    );
    set(&store, b"key", b"value", later(now, 20)).unwrap();
    assert!(get(&store, b"key", later(now, 30)).is_some());
}

#[test]
fn a_flush_that_is_due_is_not_replaced_by_a_later_one() {
    let store = store(4 << 20);
    let now = now(&store);
    set(&store, b"key", b"value", now).unwrap();
    store.flush(later(now, 10), now);
    store.flush(later(now, 20), later(now, 10));
    assert_eq!(get(&store, b"key", later(now, 10)), None);
}

#[test]
fn the_last_access_is_that_before_the_visit() {
    let store = store(4 << 20);
    let now = now(&store);
    let lookup = store.lookup(b"key");
    let visit = |at: Seconds, read| {
        store.get(lookup, at, read, |item| {
            item.map(|item| (item.last_access, item.fetched))
        })
    };
    set(&store, b"key", b"value", now).unwrap();
    assert_eq!(visit(later(now, 5), Read::Peek), Some((now, false)));
    assert_eq!(visit(later(now, 6), Read::Plain), Some((now, false)));
    assert_eq!(visit(later(now, 9), Read::Peek), Some((later(now, 6), true)));
}
