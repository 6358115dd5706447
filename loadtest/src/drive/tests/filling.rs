//! Tests of how misses are filled: leases, backing store retries and staleness.

use super::{
    MS, a_thousand_a_second, backend, begin, client_that, evenly, get, keys, replay, run_dry, setup,
};
use crate::drive::lookaside::{Lookaside, Pace};
use crate::scenario::{Backend, Fill, Latency};
use crate::workload::seed::stream;
use crate::workload::sizes::Distribution;
use crate::workload::trace::{Op, Row};

/// Simulates a thundering herd: 1,000 gets per second for one missing key, with a backing store that takes
/// 100 ms.
fn herd(fill: Fill) -> crate::measure::outcome::Totals {
    let space = keys(2);
    let pace = || a_thousand_a_second(10_000);
    let slow = Backend {
        latency: Latency(Distribution::Fixed(0.1)),
        ..backend()
    };
    let core = client_that(fill, &slow, evenly(1, &space), space, pace());
    let (mut bench, mut fakes) = begin(core, pace(), u64::MAX);
    for tick in 0..10_000 {
        let now = tick * MS / 10;
        for (line, bytes) in bench.pump(now).iter().enumerate() {
            let reply = fakes[line].answer(bytes);
            bench.hear(line, &reply, now);
        }
    }
    *bench.core.recorder.totals()
}

#[test]
fn of_a_herd_one_client_asks_the_backing_store_under_a_lease_and_all_without() {
    let leased = herd(Fill::Lease);
    assert_eq!(
        (leased.backend_reads, leased.misses, leased.fills, leased.errors),
        (1, 1, 1, 0)
    );
    assert!(leased.hits > 890, "{leased:?}");
    let plain = herd(Fill::Lookaside);
    // Without leases, expect 1 + request rate × fetch time = 101 backing store reads.
    assert!(plain.backend_reads.abs_diff(101) <= 2, "{}", plain.backend_reads);
}

/// Runs 1,000 misses against a backing store that always fails, with `times` retries each. Returns the
/// numbers of reads and errors.
fn retried(times: u64) -> (u64, u64) {
    let space = keys(1_000);
    let rows: Vec<Row> = (0..1_000).map(|key| get(key, &space)).collect();
    let failing = Backend {
        fail: 1.0,
        ..backend()
    };
    let mut setup = setup(
        Fill::Lookaside,
        &failing,
        replay(&rows),
        space,
        Pace::Closed { window: 4 },
    );
    setup.retries = times;
    let core = Lookaside::new(setup);
    let (mut bench, mut fakes) = begin(core, Pace::Closed { window: 4 }, u64::MAX);
    let mut now = 0;
    while !bench.core.idle() {
        assert!(now < 60_000 * MS, "never at rest");
        now += MS;
        for (line, bytes) in bench.pump(now).iter().enumerate() {
            let reply = fakes[line].answer(bytes);
            bench.hear(line, &reply, now);
        }
    }
    let totals = bench.core.recorder.totals();
    (totals.backend_reads, totals.errors)
}

#[test]
fn retries_multiply_backing_store_reads() {
    assert_eq!(retried(0), (1_000, 1_000));
    assert_eq!(retried(2), (3_000, 1_000), "each three times, and then an error");
}

#[test]
fn however_a_miss_is_filled_nothing_read_is_stale_and_nothing_is_lost() {
    let space = keys(20);
    let mut random = stream(5, "test", 0);
    let rows: Vec<Row> = (0..4_000)
        .map(|_| {
            let op = match rand::RngExt::random_range(&mut random, 0..10) {
                0 => Op::Set,
                1 => Op::Delete,
                _ => Op::Get,
            };
            Row {
                op,
                ..get(rand::RngExt::random_range(&mut random, 0..20), &space)
            }
        })
        .collect();
    for fill in [Fill::Lookaside, Fill::Lease] {
        for window in [1, 7] {
            let pace = || Pace::Closed { window };
            let core = client_that(fill, &backend(), replay(&rows), space.clone(), pace());
            let (mut bench, mut fakes) = begin(core, pace(), u64::MAX);
            let mut now = 0;
            while !bench.core.idle() {
                now = run_dry(&mut bench, &mut fakes, now) + 20 * MS;
            }
            let totals = bench.core.recorder.totals();
            let told = format!("{fill:?}, window {window}: {totals:?}");
            assert_eq!(
                (totals.stale_reads, totals.mismatches, totals.errors),
                (0, 0, 0),
                "{told}"
            );
            assert_eq!(totals.hits + totals.misses, totals.gets, "{told}");
            assert_eq!(
                totals
                    .misses_by_reason
                    .named()
                    .iter()
                    .map(|(_, misses)| misses)
                    .sum::<u64>(),
                totals.misses,
                "{told}"
            );
            assert_eq!(totals.sets + totals.deletes + totals.gets, 4_000, "{told}");
        }
    }
}

#[test]
fn an_abandoned_write_that_lands_last_is_named_with_its_stale_value() {
    let space = keys(2);
    let set = Row {
        op: Op::Set,
        ..get(0, &space)
    };
    let pace = || Pace::Closed { window: 1 };
    let rows = replay(&[set, set, get(0, &space)]);
    let core = client_that(Fill::Lookaside, &backend(), rows, space, pace());
    let (mut bench, [mut server, ..]) = begin(core, pace(), u64::MAX);
    let abandoned = bench.pump(0).remove(0);
    bench.time_out(0, MS);
    let later = bench.pump(2 * MS).remove(0);
    let replies = [later, abandoned].map(|write| server.answer(&write));
    bench.hear(0, &replies.concat(), 3 * MS);
    let read = bench.pump(4 * MS).remove(0);
    bench.hear(0, &server.answer(&read), 5 * MS);
    let totals = bench.core.recorder.totals();
    assert_eq!((totals.abandoned_writes, totals.stale_reads), (1, 1));
    assert!(
        bench.core.examples[0].contains("abandoned"),
        "{:?}",
        bench.core.examples
    );
}
