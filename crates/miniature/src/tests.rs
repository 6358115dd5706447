//! Predictions from sampled logs, beside clusters of full size that get the same traffic.

use std::collections::HashSet;

use crate::cluster::Cluster;
use crate::server::{NEVER, footprint};
use crate::{Count, Excerpt, Kind, Layout, Log, Present, Replay, Request, is_drawn, level_for, mix};

const BYTES: u32 = 1000;
/// The keys that three servers with two replicas hold.
const HELD: u32 = 9000;
const KEYS: u32 = 60_000;
const READS: u64 = 900_000;

/// Gives the key of each read.
type Workload = fn(u64) -> u32;

pub(crate) fn below(limit: u32, draw: u64) -> u32 {
    u32::try_from(mix(draw) % u64::from(limit)).unwrap()
}

const WORKLOADS: [(&str, Workload); 3] = [
    ("uniform", |read| below(15_000, read)),
    ("hot set", |read| match is_drawn(!read, 0.8) {
        true => below(6000, read),
        false => 6000 + below(KEYS - 6000, read),
    }),
    ("a few keys with half of the reads", |read| match read % 2 {
        0 => below(3, read),
        _ => below(15_000, read),
    }),
];

fn layout(machines: usize, memory: f64, replicas: usize) -> Layout {
    let each = f64::from(HELD * footprint(BYTES)) * 2.0 / 3.0;
    Layout {
        capacities_bytes: vec![memory * each; machines],
        replicas,
        has_local_reads: true,
    }
}

fn present() -> Present {
    Present {
        layout: layout(3, 1.0, 2),
        held_bytes: 2.0 * f64::from(HELD * footprint(BYTES)),
        held_items: 2.0 * f64::from(HELD),
        has_evicted: true,
    }
}

/// Returns the hit rate of the last third of the reads, and what three routers have logged from the read `logged_from` on.
fn serve(layout: &Layout, workload: Workload, logged_from: u64) -> (f64, Vec<Excerpt>) {
    let mut cluster = Cluster::new(layout, 1.0, KEYS as usize);
    let mut logs = [(); 3].map(|()| Log::new(32_768));
    let mut stored = HashSet::new();
    let mut hits = 0;
    for read in 0..READS {
        let key = workload(read);
        let request = |kind| Request::new(mix(u64::from(key) << 20), kind, BYTES as usize, None, read);
        let mut requests = vec![request(Kind::Hit)];
        if cluster.get(key) {
            hits += u64::from(read >= READS / 3 * 2);
        } else {
            cluster.store(key, BYTES, NEVER);
            let kind = if stored.insert(key) {
                Kind::Miss
            } else {
                Kind::Vanished
            };
            requests = vec![request(kind), request(Kind::Store)];
        }
        if read >= logged_from {
            logs[below(3, read << 24) as usize].add(&requests, 1, level_for(HELD.into(), 3));
        }
    }
    logs[0].count(READS / 3, READS / 3 - hits, READS);
    let excerpts = logs.iter().map(|log| {
        let sent = log.excerpt(32_768, READS);
        let bytes = sent.to_bytes();
        Excerpt {
            counts: sent.counts,
            ..Excerpt::from_bytes(&bytes).unwrap()
        }
    });
    (hits as f64 / (READS / 3) as f64, excerpts.collect())
}

#[test]
fn a_sample_predicts_other_layouts_and_a_short_one_has_a_range_that_holds_the_truth() {
    for (name, workload) in WORKLOADS {
        let (now, excerpts) = serve(&present().layout, workload, 0);
        assert!(excerpts.iter().all(|excerpt| excerpt.level == 3), "{name}");
        let long = Replay::new(excerpts, present()).unwrap();
        let short = Replay::new(serve(&present().layout, workload, READS - 10_000).1, present()).unwrap();
        for other in [
            layout(3, 0.5, 2),
            layout(3, 2.0, 2),
            layout(4, 1.0, 2),
            layout(3, 1.0, 3),
        ] {
            let real = serve(&other, workload, READS).0 - now;
            let shift = long.with(&other);
            assert!(
                (shift.change - real).abs() < 0.02,
                "{name}, {other:?}: {shift:?}, not {real}"
            );
            for shift in [shift, short.with(&other)] {
                let range = shift.change - shift.below..=shift.change + shift.above;
                assert!(range.contains(&real), "{name}, {other:?}: {shift:?} lacks {real}");
            }
        }
    }
}

/// A replay of one log, for tests that look only at the differences between layouts.
fn replay(mut log: Log, now_millis: u64, present: Present) -> Replay {
    log.count(1, 0, now_millis);
    Replay::new(vec![log.excerpt(100_000, now_millis)], present).unwrap()
}

/// A replay of these requests, one in each millisecond, on servers that hold 9,000 items.
fn replay_of(requests: impl Iterator<Item = (u64, Kind, Option<u32>)>) -> Replay {
    let mut log = Log::new(100_000);
    let mut now = 0;
    for (key, kind, ttl) in requests {
        now += 1;
        log.add(
            &[Request::new(mix(key), kind, BYTES as usize, ttl, now)],
            kind.is_get().into(),
            0,
        );
    }
    replay(log, now, present())
}

#[test]
fn more_memory_brings_back_evicted_items_and_no_others() {
    // A loop over 12,000 keys, which takes at least 24 s.
    let gain = |ttl, after: &'static [Kind]| {
        let kinds = [&[Kind::Miss, Kind::Store], after].concat();
        let reads = (0..30_000).flat_map(|read| kinds.iter().map(move |kind| (read % 12_000, *kind, ttl)));
        replay_of(reads).with(&layout(3, 2.0, 2)).change
    };
    assert!(gain(None, &[]) > 0.2, "evicted");
    assert_eq!(gain(Some(20), &[]), 0.0, "expired");
    assert_eq!(gain(None, &[Kind::Delete]), 0.0, "deleted");
    let new_keys = (0..30_000).flat_map(|key| [(key, Kind::Miss, None), (key, Kind::Store, None)]);
    let replay = replay_of(new_keys);
    assert_eq!(replay.with(&layout(3, 2.0, 2)).change, 0.0, "never read twice");
    assert_eq!(replay.without_one_server().change, 0.0);
}

#[test]
fn a_log_stays_within_its_limit_and_keeps_the_count_of_all_gets() {
    let mut log = Log::new(1000);
    for second in 0..100 {
        let keys = (0..500).map(|key| {
            if key % 2 == 0 {
                1 << 8
            } else {
                mix(second * 500 + key)
            }
        });
        let requests = Vec::from_iter(keys.map(|hash| Request::new(hash, Kind::Hit, 1, None, second * 1000)));
        log.add(&requests, 5000, 3);
    }
    let excerpt = log.excerpt(usize::MAX, 99_000);
    assert_eq!((excerpt.level, excerpt.requests.len()), (3, 1000));
    let hot = excerpt
        .requests
        .iter()
        .filter(|request| request.key == 16)
        .count();
    assert!(hot < 200, "{hot} requests are for the hot key");
    let gets: u32 = excerpt.requests.iter().map(|request| request.gets).sum();
    assert!(gets.abs_diff(5 * excerpt.reach_millis) <= 5000, "{gets}");
    log.expire(99_000 + 3_600_001);
    assert!(log.excerpt(usize::MAX, 0).requests.is_empty());
}

#[test]
fn damaged_bytes_are_no_excerpt_and_odd_ones_do_not_panic() {
    assert_eq!(
        [&[][..], &[0; 6], &[9; 25]].map(Excerpt::from_bytes),
        [None, None, None]
    );
    for seed in 0..200_u64 {
        let mut bytes =
            Vec::from_iter((0..5 + 20 * 50).map(|place| mix(seed << 16 | place).to_le_bytes()[0]));
        bytes[0] %= 4;
        bytes.iter_mut().skip(6).step_by(20).for_each(|kind| *kind %= 6);
        let mut excerpt = Excerpt::from_bytes(&bytes).unwrap();
        excerpt.counts = Vec::from_iter((0..50).map(|place| {
            let [millis, gets, misses] =
                [0, 1, 2].map(|field| below(u32::MAX, seed << 16 | place << 2 | field));
            Count { millis, gets, misses }
        }));
        if let Some(replay) = Replay::new(vec![excerpt], present()) {
            let estimate = replay.estimate(replay.with(&layout(2, 0.5, 1)));
            assert!((0.0..=1.0).contains(&estimate.hit_rate), "{estimate:?}");
        }
    }
}

#[test]
fn a_log_that_begins_with_an_empty_cache_gets_no_old_items_for_one_early_hit() {
    // The cache holds about half of the 520 pages, so with twice the memory none of them is evicted.
    // The misses that remain are of keys that are read only once: one read in 20.
    let small = Layout {
        capacities_bytes: vec![276.0 * f64::from(footprint(BYTES)); 3],
        ..layout(3, 1.0, 2)
    };
    let mut cluster = Cluster::new(&small, 1.0, 20_000);
    let mut log = Log::new(100_000);
    // The clocks of two routers can put a hit before the store of its key.
    log.add(&[Request::new(mix(0), Kind::Hit, BYTES as usize, None, 0)], 1, 0);
    let mut misses = 0.0;
    for read in 0..9000 {
        let key = if read % 20 == 0 {
            520 + read
        } else {
            below(520, read.into())
        };
        let request = |kind| Request::new(mix(key.into()), kind, BYTES as usize, None, read.into());
        if cluster.get(key) {
            log.add(&[request(Kind::Hit)], 1, 0);
        } else {
            cluster.store(key, BYTES, NEVER);
            log.add(&[request(Kind::Miss), request(Kind::Store)], 1, 0);
            misses += f64::from(read >= 4500) / 4500.0;
        }
    }
    let present = Present {
        held_bytes: small.capacities_bytes.iter().sum(),
        held_items: 3.0 * 276.0,
        layout: small.clone(),
        has_evicted: true,
    };
    let replay = replay(log, 9000, present);
    let left = misses - replay.with(&Layout { replicas: 1, ..small }).change;
    assert!((left - 0.05).abs() < 0.015, "{left} of the reads miss");
}

#[test]
fn servers_keep_a_part_of_a_loop_that_is_far_longer_than_their_memory() {
    let each = 240.0 * f64::from(footprint(BYTES));
    let layout = Layout {
        capacities_bytes: vec![each; 3],
        ..layout(3, 1.0, 2)
    };
    let mut cluster = Cluster::new(&layout, 1.0, 900);
    let mut hits = 0.0;
    for read in 0..21_000 {
        match cluster.get(read % 900) {
            true => hits += f64::from(read >= 14_000) / 7000.0,
            false => cluster.store(read % 900, BYTES, NEVER),
        }
    }
    assert!(hits > 0.25, "{hits}");
}

#[test]
fn a_loop_that_fits_only_on_all_servers_loses_more_than_the_items_of_a_stopped_one() {
    const LOOP_KEYS: u32 = 900;
    const LOGGED_READS: u32 = 24 * LOOP_KEYS;
    let small = Layout {
        capacities_bytes: vec![480.0 * f64::from(footprint(BYTES)); 3],
        ..layout(3, 1.0, 2)
    };
    let mut cluster = Cluster::new(&small, 1.0, LOOP_KEYS as usize);
    let mut log = Log::new(100_000);
    let mut misses_while_down = 0.0;
    for read in 0..2 * LOGGED_READS {
        if read == LOGGED_READS {
            cluster.stop_one();
        }
        let key = read % LOOP_KEYS;
        let request = |kind| Request::new(mix(key.into()), kind, BYTES as usize, None, read.into());
        let mut requests = vec![request(Kind::Hit)];
        if !cluster.get(key) {
            cluster.store(key, BYTES, NEVER);
            requests = vec![request(Kind::Miss), request(Kind::Store)];
            misses_while_down += f64::from(read >= LOGGED_READS);
        }
        if read < LOGGED_READS {
            log.add(&requests, 1, 0);
        }
    }
    let present = Present {
        held_bytes: small.capacities_bytes.iter().sum(),
        held_items: 3.0 * 480.0,
        layout: small,
        has_evicted: true,
    };
    let replay = replay(log, LOGGED_READS.into(), present);
    let shift = replay.without_one_server();
    let lost = misses_while_down / f64::from(LOGGED_READS);
    assert!(lost > 0.25, "{lost}");
    assert!(
        (shift.change + lost).abs() < 0.02,
        "{shift:?}, but {lost} are lost"
    );
}

#[test]
fn masked_requests_have_nothing_of_the_public_hash_and_still_pair_up() {
    let keys = [1, 2, 3, 1].map(|key| Request::new(mix(key) >> 8, Kind::Hit, 1, None, 0));
    let public = Excerpt {
        requests: keys.to_vec(),
        ..Default::default()
    };
    let [mut one, mut other] = [public.clone(), public.clone()];
    one.mask_keys();
    other.mask_keys();
    let hashes = |excerpt: &Excerpt| Vec::from_iter(excerpt.requests.iter().map(|request| request.key));
    assert!(hashes(&one) != hashes(&public) && hashes(&one) != hashes(&other));
    assert_eq!(one.requests[0], one.requests[3]);
    assert!(one.requests.iter().all(|request| request.level == 0));
}
