//! Tests of miss classification and of detecting wrong values.

use std::sync::Arc;

use super::{Fake, begin, client, get, keys, replay, run_dry};
use crate::drive::lookaside::Pace;
use crate::workload::popularity::Popularity;
use crate::workload::seed::stream;
use crate::workload::trace::{Op, Row};

#[test]
fn however_many_requests_overlap_each_key_misses_once() {
    let space = keys(500);
    let popularity = Popularity::zipf(500, 1.0, 3).unwrap();
    let mut random = stream(3, "test", 0);
    let rows: Vec<Row> = (0..20_000)
        .map(|_| get(u32::try_from(popularity.draw(&mut random)).unwrap(), &space))
        .collect();
    let distinct = rows
        .iter()
        .map(|row| row.key)
        .collect::<std::collections::HashSet<_>>()
        .len() as u64;
    for window in [1, 16, 256] {
        let core = client(replay(&rows), space.clone(), Pace::Closed { window });
        let (mut bench, mut fakes) = begin(core, Pace::Closed { window }, u64::MAX);
        run_dry(&mut bench, &mut fakes, 0);
        let totals = bench.core.recorder.totals();
        assert_eq!(
            (totals.gets, totals.misses, totals.fills),
            (20_000, distinct, distinct),
            "window {window}"
        );
        assert_eq!(
            (totals.hits, totals.verified),
            (20_000 - distinct, 20_000 - distinct)
        );
        assert_eq!((totals.mismatches, totals.stale_reads, totals.errors), (0, 0, 0));
        assert_eq!(totals.misses_by_reason.compulsory, distinct);
        assert!(bench.core.idle());
    }
}

#[test]
fn a_key_that_is_deleted_because_a_write_failed_does_not_count_as_evicted() {
    let space = keys(2);
    let pace = || Pace::Closed { window: 1 };
    let (mut bench, mut fakes) = begin(client(replay(&[get(0, &space); 3]), space, pace()), pace(), 1);
    bench.pump(0);
    bench.hear(0, b"END\r\n", 1);
    assert!(bench.pump(2)[0].starts_with(b"set "));
    bench.hear(0, b"SERVER_ERROR unavailable\r\n", 3);
    bench.core.set_mark(2);
    let now = run_dry(&mut bench, &mut fakes, 4);
    // Simulate the router replaying its pending delete by removing the item.
    assert_eq!(fakes[0].items.drain().count(), 1);
    bench.core.set_mark(u64::MAX);
    run_dry(&mut bench, &mut fakes, now);
    let reasons = bench.core.recorder.totals().misses_by_reason;
    assert_eq!((reasons.node_cold, reasons.evicted), (1, 0));
}

#[test]
fn a_miss_before_the_router_uses_a_restarted_server_does_not_count_as_evicted() {
    let space = keys(2);
    let pace = || Pace::Closed { window: 1 };
    let (mut bench, mut fakes) = begin(client(replay(&[get(0, &space); 4]), space, pace()), pace(), 1);
    let mut now = run_dry(&mut bench, &mut fakes, 0);
    bench.core.expect_return(0, now);
    // The second get misses, the third shows that the server is in use, and the fourth misses again.
    for mark in [3, u64::MAX] {
        fakes[0].items.clear();
        bench.core.set_mark(mark);
        now = run_dry(&mut bench, &mut fakes, now);
    }
    let reasons = bench.core.recorder.totals().misses_by_reason;
    assert_eq!((reasons.node_cold, reasons.evicted), (1, 1));
}

#[test]
fn every_miss_after_a_change_has_its_reason() {
    let space = keys(100);
    let rows: Vec<Row> = (0..3)
        .flat_map(|_| (0..100).map(|key| get(key, &space)))
        .collect();
    let core = client(replay(&rows), space, Pace::Closed { window: 8 });
    let (mut bench, mut fakes) = begin(core, Pace::Closed { window: 8 }, 100);
    let now = run_dry(&mut bench, &mut fakes, 0);
    assert!(bench.core.at_mark());
    // A third node takes every fourth key (all from node 0); node 1 loses its memory.
    let owners: Arc<[u16]> = (0..100)
        .map(|key| if key % 4 == 0 { 2 } else { key % 2 })
        .collect();
    fakes[1] = Fake::default();
    assert_eq!(bench.core.assign(owners), Some(0.25));
    bench.core.map_mut().lose(1);
    bench.core.set_mark(u64::MAX);
    run_dry(&mut bench, &mut fakes, now);
    let totals = bench.core.recorder.totals();
    let reasons = totals.misses_by_reason;
    assert_eq!(
        (
            reasons.compulsory,
            reasons.remapped,
            reasons.node_cold,
            reasons.evicted
        ),
        (100, 25, 50, 0)
    );
}

#[test]
fn deletes_writes_and_evictions_are_told_apart() {
    let space = keys(4);
    let row = |key, op| Row {
        op,
        ..get(key, &space)
    };
    let rows = [
        row(0, Op::Set),
        row(0, Op::Get),
        row(0, Op::Delete),
        row(0, Op::Get),
        row(2, Op::Get),
    ];
    let core = client(replay(&rows), space.clone(), Pace::Closed { window: 1 });
    let (mut bench, mut fakes) = begin(core, Pace::Closed { window: 1 }, u64::MAX);
    run_dry(&mut bench, &mut fakes, 0);
    let totals = *bench.core.recorder.totals();
    assert_eq!(
        (totals.sets, totals.deletes, totals.hits, totals.fills),
        (1, 1, 1, 2)
    );
    assert_eq!(
        (
            totals.misses_by_reason.invalidated,
            totals.misses_by_reason.compulsory
        ),
        (1, 1)
    );
    // An item that disappears without a delete counts as evicted.
    let core = client(
        replay(&[row(1, Op::Set), row(1, Op::Get)]),
        space.clone(),
        Pace::Closed { window: 1 },
    );
    let (mut bench, _) = begin(core, Pace::Closed { window: 1 }, 1);
    run_dry(&mut bench, &mut fakes, 0);
    fakes[1].items.clear();
    bench.core.set_mark(u64::MAX);
    run_dry(&mut bench, &mut fakes, 0);
    assert_eq!(bench.core.recorder.totals().misses_by_reason.evicted, 1);
}

#[test]
fn a_lying_server_is_caught_at_every_hit() {
    let space = keys(10);
    let warm: Vec<Row> = (0..10)
        .map(|key| Row {
            op: Op::Set,
            ..get(key, &space)
        })
        .collect();
    let again: Vec<Row> = (0..10).map(|key| get(key, &space)).collect();
    let rows: Vec<Row> = [warm.clone(), warm, again].concat();
    let core = client(replay(&rows), space, Pace::Closed { window: 1 });
    let (mut bench, mut fakes) = begin(core, Pace::Closed { window: 1 }, 10);
    run_dry(&mut bench, &mut fakes, 0);
    let old = fakes[0].items.get(&b"k00002"[..]).cloned().unwrap();
    bench.core.set_mark(20);
    run_dry(&mut bench, &mut fakes, 0);
    // Plant three bad values: an outdated version (a stale read), another key's value and a flipped bit (both
    // mismatches).
    fakes[0].items.insert(b"k00002".to_vec(), old);
    let other = fakes[0].items.get(&b"k00006"[..]).cloned().unwrap();
    fakes[0].items.insert(b"k00004".to_vec(), other);
    let flipped = &mut fakes[1].items.get_mut(&b"k00005"[..]).unwrap().1;
    let last = flipped.len() - 1;
    flipped[last] ^= 1;
    bench.core.set_mark(u64::MAX);
    run_dry(&mut bench, &mut fakes, 0);
    let totals = bench.core.recorder.totals();
    assert_eq!((totals.hits, totals.verified), (10, 10));
    assert_eq!((totals.mismatches, totals.stale_reads), (2, 1));
    assert_eq!(bench.core.examples.len(), 3);
}

#[test]
fn a_node_that_is_gone_costs_errors_and_backing_store_reads_but_no_wrong_counts() {
    let space = keys(100);
    let rows: Vec<Row> = (0..3)
        .flat_map(|_| (0..100).map(|key| get(key, &space)))
        .collect();
    let core = client(replay(&rows), space, Pace::Closed { window: 8 });
    let (mut bench, mut fakes) = begin(core, Pace::Closed { window: 8 }, 200);
    let mut now = run_dry(&mut bench, &mut fakes, 0);
    bench.cut(1, now);
    bench.core.set_mark(u64::MAX);
    while !bench.core.idle() {
        now = run_dry(&mut bench, &mut fakes, now);
    }
    let totals = bench.core.recorder.totals();
    assert_eq!(
        (totals.gets, totals.hits, totals.misses, totals.errors),
        (300, 150, 100, 50)
    );
    assert_eq!(totals.backend_reads, 150);
}

#[test]
fn a_node_that_was_started_again_is_back_with_its_first_hit() {
    let space = keys(2);
    let rows = [0, 0, 1, 1].map(|key| get(key, &space));
    let core = client(replay(&rows), space, Pace::Closed { window: 1 });
    let (mut bench, mut fakes) = begin(core, Pace::Closed { window: 1 }, 3);
    bench.core.expect_return(1, 0);
    let now = run_dry(&mut bench, &mut fakes, 0);
    assert_eq!(
        bench.core.returns().max(),
        Some(0),
        "only the other node had hits"
    );
    bench.core.set_mark(u64::MAX);
    run_dry(&mut bench, &mut fakes, now);
    assert!(bench.core.returns().max() >= Some(now));
}

#[test]
fn a_delete_that_did_not_reach_the_copy_is_told_apart_from_an_old_value() {
    let space = keys(2);
    let row = |op| Row { op, ..get(0, &space) };
    let rows = [row(Op::Set), row(Op::Delete), row(Op::Get)];
    let core = client(replay(&rows), space.clone(), Pace::Closed { window: 1 });
    let (mut bench, mut fakes) = begin(core, Pace::Closed { window: 1 }, 1);
    run_dry(&mut bench, &mut fakes, 0);
    let copy = fakes[0].items.clone();
    bench.core.set_mark(2);
    run_dry(&mut bench, &mut fakes, 0);
    fakes[0].items = copy;
    bench.core.set_mark(u64::MAX);
    run_dry(&mut bench, &mut fakes, 0);
    let totals = bench.core.recorder.totals();
    assert_eq!((totals.hits, totals.stale_reads, totals.lost_deletes), (1, 1, 1));
}

#[test]
fn a_key_of_a_replicated_pool_is_lost_with_its_last_copy() {
    let space = keys(10);
    let rows: Vec<Row> = (0..3).flat_map(|_| (0..10).map(|key| get(key, &space))).collect();
    let core = client(replay(&rows), space, Pace::Closed { window: 1 });
    let (mut bench, mut fakes) = begin(core, Pace::Closed { window: 1 }, 10);
    let map = bench.core.map_mut();
    map.replicas = Some(vec![0, 1]);
    map.router = true;
    map.owners = vec![0; 10].into();
    let mut now = 0;
    while !bench.core.at_mark() {
        now = run_dry(&mut bench, &mut fakes, now);
    }
    // A miss counts as evicted as long as one replica has kept its items.
    for (lost, evicted, cold) in [(&[1][..], 10, 0), (&[0, 1], 10, 10)] {
        lost.iter().for_each(|node| bench.core.map_mut().lose(*node));
        fakes[0] = Fake::default();
        bench.core.set_mark(bench.core.issued() + 10);
        while !bench.core.at_mark() {
            now = run_dry(&mut bench, &mut fakes, now);
        }
        let reasons = bench.core.recorder.totals().misses_by_reason;
        assert_eq!((reasons.evicted, reasons.node_cold), (evicted, cold), "{lost:?}");
    }
}

#[test]
fn a_miss_is_no_eviction_while_most_servers_of_a_replicated_pool_are_down() {
    let space = keys(10);
    let rows: Vec<Row> = (0..3).flat_map(|_| (0..10).map(|key| get(key, &space))).collect();
    let core = client(replay(&rows), space, Pace::Closed { window: 1 });
    let (mut bench, mut fakes) = begin(core, Pace::Closed { window: 1 }, 10);
    let map = bench.core.map_mut();
    map.replicas = Some(vec![0, 1, 2]);
    map.router = true;
    map.owners = vec![0; 10].into();
    let mut now = 0;
    while !bench.core.at_mark() {
        now = run_dry(&mut bench, &mut fakes, now);
    }
    for (down, evicted, cold) in [(1, 10, 0), (2, 10, 10)] {
        bench.core.map_mut().unreachable[down] = true;
        fakes[0] = Fake::default();
        bench.core.set_mark(bench.core.issued() + 10);
        while !bench.core.at_mark() {
            now = run_dry(&mut bench, &mut fakes, now);
        }
        let reasons = bench.core.recorder.totals().misses_by_reason;
        assert_eq!((reasons.evicted, reasons.node_cold), (evicted, cold), "{down}");
    }
}
