//! Tests of request pacing, with a stalled server and with arrivals beyond the in-flight limit.

use super::{Fake, MS, a_thousand_a_second, begin, client, evenly, keys};
use crate::drive::io_driver::testing::TestDriver;
use crate::drive::load_generator::{LoadGenerator, Plan, Task};
use crate::workload::arrival::{Arrival, Schedule};
use crate::workload::seed::stream;

/// Runs the generator on one connection against a server that replies instantly, except that it stalls from 1
/// s to 2 s.
fn frozen(core: LoadGenerator) -> LoadGenerator {
    let mut bench = TestDriver::new(core, 1);
    let mut fake = Fake::default();
    let mut unanswered = Vec::new();
    for tick in 0..=40_000_u64 {
        let now = tick * MS / 10;
        unanswered.extend_from_slice(&bench.pump(now)[0]);
        if !(1000 * MS..2000 * MS).contains(&now) && !unanswered.is_empty() {
            let reply = fake.answer(&std::mem::take(&mut unanswered));
            bench.hear(0, &reply, now);
        }
    }
    bench.core
}

fn generator() -> LoadGenerator {
    let plan = Plan {
        key_prefix: b"k".to_vec(),
        key_len: 8,
        keys: 100,
        value_len: 10,
        set_share: 0.0,
        multiget: 1,
        pipeline: 1,
    };
    let versions = (0..100).map(|_| std::sync::atomic::AtomicU32::new(0)).collect();
    LoadGenerator::new(plan, stream(1, "bench keys", 0), vec![versions])
}

#[test]
fn an_open_loop_tells_what_users_waited_while_a_closed_loop_omits_it() {
    let mut open = generator();
    let schedule = Schedule::new(Arrival::Constant, 1000.0, 0, stream(1, "arrivals", 0));
    open.start(
        0,
        0..1,
        Task::Open {
            until: 3000 * MS,
            schedule: Box::new(schedule),
            max_in_flight: 10_000,
        },
    );
    let open = frozen(open);
    assert_eq!((open.tally.requests, open.tally.dropped), (3000, 0));
    let response = open.tally.get_latency.response.percentiles();
    // The 1,000 requests that arrived during the stall waited 0.5 s on average.
    assert!(
        (response.mean_us - 1e6 / 6.0).abs() < 3_000.0,
        "{}",
        response.mean_us
    );
    assert!(response.max_us.abs_diff(1_000_000) < 2_000, "{}", response.max_us);

    let mut closed = generator();
    closed.start(
        0,
        0..1,
        Task::Closed {
            until: 3000 * MS,
            left: u64::MAX,
        },
    );
    let closed = frozen(closed);
    let response = closed.tally.get_latency.response.percentiles();
    assert!(
        response.p99_us < 5_000 && response.max_us > 900_000,
        "one request stood for all who would have come"
    );
}

#[test]
fn arrivals_beyond_the_limit_are_dropped_and_counted() {
    let space = keys(10);
    let pace = || a_thousand_a_second(10);
    let core = client(evenly(10, &space), space, pace());
    let (mut bench, _) = begin(core, pace(), u64::MAX);
    // With no replies for 50 ms, 51 requests are due (the first at time 0), and only 10 are sent.
    bench.pump(50 * MS);
    let totals = bench.core.recorder.totals();
    assert_eq!((totals.offered, totals.dropped, totals.gets), (51, 41, 10));
    assert_eq!(bench.core.in_flight(), 10);
}
