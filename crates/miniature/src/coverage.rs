//! How often a range contains the hit rate of a full-size cluster, on seeded workloads of many kinds.

use std::ops::Range;

use crate::cluster::Cluster;
use crate::server::{NEVER, footprint};
use crate::tests::below;
use crate::{Doubt, Estimate, Kind, Layout, Log, Present, Replay, Request, is_drawn, level_for, mix};

const BYTES: u32 = 1000;
/// The keys that three servers with two replicas hold.
const HELD: u32 = 4000;
const KEYS_MAX: u32 = 400_000;
/// One in each millisecond. The hit rate of the last tenth is the true one.
const READS: u32 = 300_000;
const LOGGED_MAX: usize = 16_384;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pattern {
    Uniform,
    Zipf,
    HotSet,
    /// Users come, read their key for a while, and leave for good.
    Sessions,
    /// A share of the reads is of keys that are read once.
    NewKeys,
    Loop,
    /// A job loops over its keys beside a hot set.
    LoopBesideSite,
    /// The same job begins in the last fifth of the time.
    LateScan,
    /// Zipf with an exponent of 0.6.
    FlatZipf,
    /// Three sets of keys, each four times as large as the last, and read as often.
    Tiers,
    /// The popular keys are replaced one by one, as on a news site.
    Drift,
    /// A key is read three times in a row.
    Bursts,
    /// Two sets of keys take turns, each for 20 s.
    Shifts,
}

impl Pattern {
    const ORDINARY: [Self; 5] = [
        Self::Uniform,
        Self::Zipf,
        Self::HotSet,
        Self::FlatZipf,
        Self::Tiers,
    ];
    const OTHERS: [Self; 8] = [
        Self::Sessions,
        Self::NewKeys,
        Self::Loop,
        Self::LoopBesideSite,
        Self::LateScan,
        Self::Drift,
        Self::Bursts,
        Self::Shifts,
    ];
}

#[derive(Debug, Clone, Copy)]
struct Workload {
    pattern: Pattern,
    /// The size of its main set of keys.
    keys: u32,
    /// The share of the reads for its second set.
    share: f64,
    /// The read with which the routers' logs begin.
    logged_from: u32,
}

impl Workload {
    fn drawn(pattern: Pattern, seed: u64) -> Self {
        let draw = |field: u64, limit| below(limit, (seed * 16 + pattern as u64) * 4 + field);
        Self {
            pattern,
            keys: HELD / 2 + draw(0, 3 * HELD),
            share: 0.1 + f64::from(draw(1, 40)) / 100.0,
            logged_from: [0, READS / 2, READS - 40_000, READS - 12_000][draw(2, 4) as usize],
        }
    }

    /// The key of a read. `turn` counts the reads of the second set.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a rank")]
    fn key(&self, read: u32, turn: &mut u32) -> u32 {
        let Self { keys, share, .. } = *self;
        let draw = u64::from(read) << 20 | u64::from(keys);
        let is_second = is_drawn(!draw, share);
        *turn += u32::from(is_second);
        let site = below(HELD / 3, draw);
        match self.pattern {
            Pattern::Uniform => below(keys, draw),
            Pattern::Zipf => f64::from(10 * keys).powf(mix(draw) as f64 / u64::MAX as f64) as u32,
            Pattern::FlatZipf => {
                (f64::from(3 * keys) * (mix(draw) as f64 / u64::MAX as f64).powf(2.5)) as u32
            }
            Pattern::Tiers => below((keys / 4) << (2 * below(3, draw + 3)), draw),
            Pattern::Drift => {
                *turn / 8 + keys - f64::from(keys).powf((mix(draw) as f64 / u64::MAX as f64).sqrt()) as u32
            }
            Pattern::Bursts => below(2 * keys, u64::from(read / 3) << 20 | u64::from(keys)),
            Pattern::Shifts => read / 20_000 % 2 * keys + below(keys / 2, draw),
            Pattern::HotSet if is_second => HELD + below(4 * keys, draw),
            Pattern::Sessions => *turn / 2 + below(keys, draw).min(below(keys, draw + 1)),
            Pattern::NewKeys if is_second => keys + *turn,
            Pattern::NewKeys => below(keys, draw),
            Pattern::Loop => read % keys,
            Pattern::LoopBesideSite if is_second => HELD + *turn % keys,
            Pattern::LateScan if is_second && read > READS / 5 * 4 => HELD + *turn % keys,
            Pattern::LateScan if is_drawn(draw + 2, 0.05) => 5 * HELD + below(10 * HELD, draw),
            Pattern::HotSet | Pattern::LoopBesideSite | Pattern::LateScan => site,
        }
    }

    /// Serves all reads, and returns the true hit rate. `observe` gets each read, its key, and whether it has hit.
    fn serve(&self, layout: &Layout, mut observe: impl FnMut(u32, u32, bool)) -> (f64, Cluster) {
        let mut cluster = Cluster::new(layout, 1.0, KEYS_MAX as usize);
        let mut turn = 0;
        let mut hits = 0;
        for read in 0..READS {
            let key = self.key(read, &mut turn);
            let is_hit = cluster.get(key);
            if !is_hit {
                cluster.store(key, BYTES, NEVER);
            }
            hits += u32::from(is_hit && read >= READS / 10 * 9);
            observe(read, key, is_hit);
        }
        (f64::from(hits) / f64::from(READS / 10), cluster)
    }

    /// The replay of what three routers have logged.
    fn replay(&self) -> Replay {
        let present = layout(3, 1.0, 2);
        let mut logs = [(); 3].map(|()| Log::new(3 * LOGGED_MAX));
        let mut misses = 0;
        let (_, cluster) = self.serve(&present, |read, key, is_hit| {
            if read < self.logged_from {
                return;
            }
            let hash = mix(u64::from(key) << 20 | u64::from(self.keys));
            let request = |kind| Request::new(hash, kind, BYTES as usize, None, read.into());
            let requests = match is_hit {
                true => &[request(Kind::Hit)][..],
                false => &[request(Kind::Miss), request(Kind::Store)],
            };
            let log = &mut logs[below(3, u64::from(read) << 24) as usize];
            log.add(requests, 1, level_for(HELD.into(), 3));
            misses += u64::from(!is_hit);
            if read % 1000 == 999 {
                log.count(1000, std::mem::take(&mut misses), read.into());
            }
        });
        let held_items = (0..KEYS_MAX).map(|key| cluster.holders(key)).sum::<usize>() as f64;
        let present = Present {
            layout: present,
            held_bytes: held_items * f64::from(footprint(BYTES)),
            held_items,
            has_evicted: held_items > 1.99 * f64::from(HELD),
        };
        let excerpts = logs.iter().map(|log| log.excerpt(LOGGED_MAX, READS.into()));
        Replay::new(excerpts.collect(), present).unwrap()
    }

    /// The estimate and the true hit rate of each other layout.
    fn rows(&self, layouts: &[Layout]) -> Vec<(Estimate, f64)> {
        let replay = self.replay();
        let row = |other| {
            (
                replay.estimate(replay.with(other)),
                self.serve(other, |_, _, _| {}).0,
            )
        };
        layouts.iter().map(row).collect()
    }
}

fn layout(machines: usize, memory: f64, replicas: usize) -> Layout {
    let each = f64::from(HELD * footprint(BYTES)) * 2.0 / 3.0;
    Layout {
        capacities_bytes: vec![memory * each; machines],
        replicas,
        has_local_reads: true,
    }
}

#[derive(Debug, Default)]
struct Score {
    rows: u32,
    with_figure: u32,
    in_range: u32,
    within_3_points: u32,
}

fn score(patterns: &[Pattern], seeds: Range<u64>) -> Score {
    let layouts = [layout(3, 0.5, 2), layout(3, 2.0, 2), layout(4, 1.0, 2)];
    let mut score = Score::default();
    for workload in seeds.flat_map(|seed| patterns.iter().map(move |one| Workload::drawn(*one, seed))) {
        for (estimate, real) in workload.rows(&layouts) {
            let has_figure = estimate.doubt.is_none();
            let is_in_range = (estimate.range[0]..=estimate.range[1]).contains(&real);
            score.rows += 1;
            score.with_figure += u32::from(has_figure);
            score.in_range += u32::from(has_figure && is_in_range);
            score.within_3_points += u32::from(has_figure && (estimate.hit_rate - real).abs() <= 0.03);
            if has_figure && !is_in_range {
                println!("{workload:.2?}: {estimate:.3?}, really {real:.3}");
            }
        }
    }
    println!("{patterns:?}: {score:?}");
    score
}

/// `FORECAST_SEEDS=100..140` measures other workloads.
#[test]
fn nine_of_ten_ranges_contain_the_real_hit_rate() {
    let seeds = std::env::var("FORECAST_SEEDS").unwrap_or_else(|_| "0..2".to_owned());
    let (from, to) = seeds.split_once("..").unwrap();
    let seeds = from.parse().unwrap()..to.parse().unwrap();
    let ordinary = score(&Pattern::ORDINARY, seeds.clone());
    let others = score(&Pattern::OTHERS, seeds);
    let in_range = ordinary.in_range + others.in_range;
    let with_figure = ordinary.with_figure + others.with_figure;
    assert!(10 * in_range >= 9 * with_figure, "{ordinary:?} {others:?}");
    assert!(2 * ordinary.with_figure >= ordinary.rows, "{ordinary:?}");
    assert!(
        10 * ordinary.within_3_points >= 9 * ordinary.with_figure,
        "{ordinary:?}"
    );
}

#[test]
fn a_loop_a_scan_and_a_short_log_are_named_in_place_of_a_figure() {
    for (pattern, keys, logged_from, memory, expected) in [
        (Pattern::Loop, HELD * 3 / 4, 0, 0.5, Some(Doubt::Loop)),
        (Pattern::Loop, HELD / 3, 0, 0.5, None),
        (Pattern::LoopBesideSite, HELD / 2, 0, 0.5, Some(Doubt::Loop)),
        (
            Pattern::LoopBesideSite,
            2 * HELD,
            READS - 12_000,
            3.0,
            Some(Doubt::Scan),
        ),
        (
            Pattern::Uniform,
            2 * HELD,
            READS - 4000,
            0.5,
            Some(Doubt::ShortLog),
        ),
    ] {
        let workload = Workload {
            pattern,
            keys,
            share: 0.4,
            logged_from,
        };
        let (estimate, real) = workload.rows(&[layout(3, memory, 2)])[0];
        let is_in_range = (estimate.range[0]..=estimate.range[1]).contains(&real);
        assert!(
            estimate.doubt == expected && is_in_range,
            "{workload:?}: {estimate:?}, really {real}"
        );
    }
}

#[test]
fn the_hit_rate_and_the_gain_are_of_the_time_since_a_job_has_begun() {
    let workload = Workload {
        pattern: Pattern::LateScan,
        keys: HELD * 5 / 4,
        share: 0.5,
        logged_from: 0,
    };
    let rows = workload.rows(&[layout(3, 1.0, 2), layout(3, 3.0, 2)]);
    let (now, real) = rows[0];
    assert!((now.hit_rate - real).abs() < 0.02, "{now:?}, really {real}");
    let (more, real) = rows[1];
    assert!(
        (more.range[0]..=more.range[1]).contains(&real),
        "{more:?}, really {real}"
    );
}
