//! Passes over the store while its index grows and shrinks.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use placement::selection::Selection;

use super::{Store, delete, get, now, set, store};
use crate::store::ScanCursor;

fn keys(prefix: &str, numbers: Range<usize>) -> impl Iterator<Item = Vec<u8>> {
    numbers.map(move |number| format!("{prefix}:{number}").into_bytes())
}

fn fill(store: &Store, prefix: &str, count: usize) {
    for key in keys(prefix, 0..count) {
        set(store, &key, b"v", now(store)).unwrap();
    }
}

fn tidy(store: &Store) {
    while store.tick(now(store), 1024) {}
}

#[test]
fn a_scan_visits_each_lasting_item_while_many_others_come_and_go() {
    let store = store(64 << 20);
    fill(&store, "lasting", 2000);
    let mut seen = BTreeSet::new();
    let mut cursor = Some(ScanCursor::default());
    let mut steps = 0;
    while let Some(at) = cursor {
        match steps {
            0 | 200 => fill(&store, "passing", 100_000),
            100 | 300 => {
                keys("passing", 0..100_000).for_each(|key| assert!(delete(&store, &key, now(&store))));
                tidy(&store);
            }
            _ => {}
        }
        cursor = store.scan(at, now(&store), &mut |key, _item| seen.extend([key.to_vec()]));
        steps += 1;
    }
    assert!(steps > 100, "{steps}");
    assert_eq!(
        keys("lasting", 0..2000).filter(|key| !seen.contains(key)).count(),
        0
    );
}

#[test]
fn a_scan_of_a_store_at_rest_visits_each_item_once() {
    for count in [0, 1, 5000, 33_333] {
        let store = store(64 << 20);
        fill(&store, "key", count);
        let mut seen = 0;
        let mut cursor = Some(ScanCursor::default());
        while let Some(at) = cursor {
            cursor = store.scan(at, now(&store), &mut |_key, _item| seen += 1);
        }
        assert_eq!(seen, count);
    }
}

#[test]
fn forgetting_nearly_all_items_leaves_none_of_them() {
    let store = store(64 << 20);
    fill(&store, "shop", 200_000);
    store.begin_forgetting(&Arc::new(Selection::All(Vec::new()).selector().unwrap()));
    let mut cursor = Some(ScanCursor::default());
    while let Some(at) = cursor {
        cursor = store.drop_forgotten(at, 0).1;
        tidy(&store);
    }
    store.end_forgetting(1);
    let left = keys("shop", 0..200_000).filter(|key| get(&store, key, now(&store)).is_some());
    assert_eq!(left.count(), 0);
}
