//! Tests of the cores against in-memory fake servers, in virtual time.

mod fake;
mod filling;
mod pacing;
mod reasons;

use std::sync::Arc;

use self::fake::Fake;
use super::backing_store::BackingStore;
use super::io_driver::testing::TestDriver;
use super::lookaside::{Lookaside, Map, Pace, Setup};
use super::source::Source;
use crate::measure::recorder::Recorder;
use crate::scenario::{Backend, Fill, Latency, Mix};
use crate::workload::arrival::{Arrival, Schedule};
use crate::workload::keyspace::KeySpace;
use crate::workload::popularity::Popularity;
use crate::workload::seed::stream;
use crate::workload::sizes::Distribution;
use crate::workload::trace::{Op, Row};

const MS: u64 = 1_000_000;

fn backend() -> Backend {
    Backend {
        latency: Latency(Distribution::Fixed(0.0)),
        ..Backend::default()
    }
}

/// A look-aside client of two nodes without a router; even keys live on node 0.
fn client(source: Source, keys: KeySpace, pace: Pace) -> Lookaside {
    client_that(Fill::Lookaside, &backend(), source, keys, pace)
}

fn client_that(fill: Fill, backend: &Backend, source: Source, keys: KeySpace, pace: Pace) -> Lookaside {
    Lookaside::new(setup(fill, backend, source, keys, pace))
}

fn setup(fill: Fill, backend: &Backend, source: Source, keys: KeySpace, pace: Pace) -> Setup {
    let owners = (0..keys.len())
        .map(|key| u16::try_from(key % 2).unwrap())
        .collect();
    let mut map = Map::new(owners);
    (0..3).for_each(|_| map.add_node());
    map.lines = vec![0..1, 1..2, 2..3];
    Setup {
        source,
        keys: Arc::new(keys),
        map,
        pace,
        fill,
        on_error: crate::scenario::OnError::Backend,
        ttl: None,
        jitter: 0.0,
        early: 0.0,
        multiget: 1,
        lens_fixed: true,
        backing: BackingStore::new(backend, stream(1, "backing store", 0)),
        patience: 1000 * MS,
        lone_from: u32::MAX,
        recorder: Recorder::new(1000),
        random: stream(1, "ttl", 0),
        retries: 0,
    }
}

fn keys(count: u32) -> KeySpace {
    let lens = Distribution::Uniform { min: 0.0, max: 100.0 };
    KeySpace::numbered(count, &Distribution::Fixed(6.0), &lens, 1)
}

/// Runs a closed loop until it sends nothing more. In each iteration, the fake servers reply to all requests.
fn run_dry(bench: &mut TestDriver<Lookaside>, fakes: &mut [Fake], mut now: u64) -> u64 {
    for _ in 0..1_000_000 {
        let sent = bench.pump(now);
        now += MS / 10;
        if sent.iter().all(Vec::is_empty) {
            return now;
        }
        for (line, bytes) in sent.iter().enumerate() {
            let reply = fakes[line].answer(bytes);
            bench.hear(line, &reply, now);
        }
    }
    panic!("never at rest");
}

fn replay(rows: &[Row]) -> Source {
    Source::Replay {
        rows: rows.into(),
        position: 0,
        repeat: false,
    }
}

fn get(key: u32, keys: &KeySpace) -> Row {
    Row {
        at_ms: 0,
        key,
        value_len: keys.value_len(key),
        op: Op::Get,
        ttl_seconds: None,
    }
}

/// A source of gets only, with uniform key popularity.
fn evenly(popular: u32, keys: &KeySpace) -> Source {
    Source::Drawn {
        popularity: Popularity::uniform(u64::from(popular), 1),
        mix: Mix {
            get: 1.0,
            set: 0.0,
            delete: 0.0,
        },
        random: stream(1, "requests", 0),
        keys: Arc::new(keys.clone()),
        lone: None,
    }
}

fn a_thousand_a_second(max_in_flight: usize) -> Pace {
    let arrivals = stream(1, "arrivals", 0);
    Pace::Open {
        schedule: Box::new(Schedule::new(Arrival::Constant, 1000.0, 0, arrivals)),
        max_in_flight,
    }
}

/// Sets up the client and three fake servers. The client will send requests until `mark` have been issued.
fn begin(mut core: Lookaside, pace: Pace, mark: u64) -> (TestDriver<Lookaside>, [Fake; 3]) {
    core.start(pace, 0);
    core.set_mark(mark);
    (
        TestDriver::new(core, 3),
        [Fake::default(), Fake::default(), Fake::default()],
    )
}
