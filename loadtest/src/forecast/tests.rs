//! Compares forecasts from a recording with a fully simulated reference fleet.

use placement::{HashKind, Placement, Server, Topology};
use rand::RngExt as _;

use super::cache::Cache;
use super::{Capacity, Change, Fleet, Member, Model, Share, Traffic};
use crate::record::{Found, Seen};
use crate::workload::popularity::Popularity;
use crate::workload::seed::stream;
use crate::workload::trace::{self, Op, Trace};

/// Bytes of key and value of each item.
const SIZE: u32 = 4_000;

/// The reference fleet. Its servers are simulated, and each get takes a millisecond.
struct Real<'a> {
    keys: &'a mut dyn FnMut(u64) -> u64,
    members: Vec<Member>,
    caches: Vec<Cache>,
    gets: u64,
    misses: u64,
}

fn members(count: usize, items: f64) -> Vec<Member> {
    let member = |number| Member {
        name: format!("node{number}"),
        capacity: Capacity::Items(items),
    };
    (0..count).map(member).collect()
}

impl<'a> Real<'a> {
    fn new(items: f64, keys: &'a mut dyn FnMut(u64) -> u64) -> Self {
        Self::of(members(4, items), keys)
    }

    fn of(members: Vec<Member>, keys: &'a mut dyn FnMut(u64) -> u64) -> Self {
        Self {
            keys,
            caches: members.iter().map(|one| Cache::empty(one.capacity)).collect(),
            members,
            gets: 0,
            misses: 0,
        }
    }

    /// Runs gets and returns their hit rate. Calls `hear` with each get's time, server, key and result.
    fn run(&mut self, gets: u64, mut hear: impl FnMut(u64, usize, &str, bool)) -> f64 {
        let servers = self.members.iter().map(|member| Server::new(&member.name));
        let placement = Placement::new(&Topology::new(HashKind::Rendezvous, servers)).unwrap();
        let before = self.misses;
        for _ in 0..gets {
            self.gets += 1;
            let key = format!("{:016x}", (self.keys)(self.gets));
            let now = self.gets as f64 / 1e3;
            let owner = placement.owner(key.as_bytes());
            let hit = self.caches[owner].get(key.as_bytes(), now);
            if !hit {
                self.misses += 1;
                self.caches[owner].set(key.as_bytes(), SIZE, None, now);
            }
            hear(self.gets, owner, &key, hit);
        }
        1.0 - (self.misses - before) as f64 / gets as f64
    }

    /// Warms the servers up, and records the first `servers` of them.
    fn recorded(&mut self, warm_up: u64, gets: u64, servers: usize) -> Fleet {
        self.run(warm_up, |_, _, _, _| {});
        let mut text = trace::HEADER.to_owned();
        let mut seen = Vec::new();
        let hit_rate = self.run(gets, |at, server, key, hit| {
            if server < servers {
                trace::write_row(&mut text, at, key, SIZE.into(), Op::Get, None);
                let found = if hit { Found::Hit } else { Found::Filled };
                seen.push(Seen { found, group: 0 });
            }
        });
        let share = Share {
            keys: servers as f64 / 4.0,
            gets: seen.len() as f64 / gets as f64,
        };
        let stored = self.misses as f64;
        let room = match self.members[0].capacity {
            Capacity::Items(items) => 4.0 * items,
            Capacity::Bytes(bytes) | Capacity::Slabs(bytes) => 4.0 * bytes / f64::from(SIZE),
        };
        Fleet {
            traffic: Traffic::seen(
                &Trace::of("recording", text.as_bytes()).unwrap(),
                &seen,
                0.0,
                share,
            )
            .unwrap(),
            members: self.members.clone(),
            hash: HashKind::Rendezvous,
            items: stored.min(room),
            hit_rate,
            earlier_gets: Some(warm_up as f64),
            filled: (stored < room).then_some(stored / room),
        }
    }
}

fn zipf(keys: u64, alpha: f64) -> Box<dyn FnMut(u64) -> u64> {
    let popularity = Popularity::zipf(keys, alpha, 1).unwrap();
    let mut random = stream(2, "real", 0);
    Box::new(move |_| popularity.draw(&mut random))
}

#[test]
fn what_a_fleet_loses_with_a_server_is_foreseen() {
    let mut random = stream(3, "real", 0);
    let even: Box<dyn FnMut(u64) -> u64> = Box::new(move |_| random.random_range(0..3_600));
    for (what, mut keys, recorded) in [
        ("full", zipf(20_000, 0.95), 4),
        ("one server is recorded", zipf(20_000, 0.95), 1),
        ("nine tenths full", even, 4),
    ] {
        let mut real = Real::new(1_000.0, &mut keys);
        let fleet = real.recorded(40_000, 40_000, recorded);
        real.members.pop();
        let model = Model::fit(&fleet, 1.0, &mut || {}).unwrap();
        let forecast = model.forecast(&Change::Members(real.members.clone())).unwrap();
        let at_first = real.run(10_000, |_, _, _, _| {});
        real.run(20_000, |_, _, _, _| {});
        let for_good = real.run(40_000, |_, _, _, _| {});
        let errors = [
            forecast.windows[0].hit_rate - at_first,
            forecast.for_good - for_good,
        ];
        assert!(
            errors.iter().all(|error| error.abs() < 0.02),
            "{what}: {errors:?}"
        );
    }
}

#[test]
fn simulated_cache_nodes_hit_as_often_as_the_recorded_ones() {
    let nodes = members(4, 0.0).into_iter().map(|member| Member {
        capacity: Capacity::Bytes(f64::from(4 << 20)),
        ..member
    });
    let mut keys = zipf(25_000, 0.9);
    let fleet = Real::of(nodes.collect(), &mut keys).recorded(50_000, 30_000, 4);
    let missing = Model::fit(&fleet, 1.0, &mut || {}).unwrap().missing();
    assert!(missing.abs() < 0.008, "{missing}");
}

#[test]
fn copying_saves_the_misses_of_keys_that_move() {
    let mut keys = zipf(20_000, 0.95);
    let fleet = Real::new(1_000.0, &mut keys).recorded(40_000, 20_000, 4);
    let model = Model::fit(&fleet, 1.0, &mut || {}).unwrap();
    let at_first = |change| model.windows(&change).unwrap()[0].hit_rate - fleet.hit_rate;
    let [left, copied] =
        [Change::Members, Change::Copied].map(|change| at_first(change(members(5, 1_000.0))));
    assert!(copied > 0.0 && copied > left + 0.01, "{left} and {copied}");
}

#[test]
fn a_figure_that_depends_on_longer_gaps_than_were_recorded_is_a_guess() {
    let mut keys = zipf(50_000, 0.8);
    let fleet = Real::new(1_000.0, &mut keys).recorded(30_000, 10_000, 4);
    let model = Model::fit(&fleet, 1.0, &mut || {}).unwrap();
    assert!(model.guess(0.25).is_none() && model.guess(4.0).is_some());
}

#[test]
fn a_loop_that_does_not_quite_fit_is_noticed() {
    let mut popular = zipf(1_000, 0.9);
    let mut keys = |get: u64| match get % 4 {
        0 => 1_000_000 + get / 4 % 2_500,
        _ => popular(get),
    };
    let fleet = Real::new(1_000.0, &mut keys).recorded(20_000, 40_000, 4);
    let model = Model::fit(&fleet, 1.0, &mut || {}).unwrap();
    let found = model.tight_loop(0.75).expect("3,400 keys for 3,000 places");
    assert!(
        (found.share - 0.25).abs() < 0.03 && (found.memory - 0.85).abs() < 0.1,
        "{found:?}"
    );
    assert_eq!(model.tight_loop(2.0), None);

    let mut random = stream(3, "real", 0);
    let mut even = |_| random.random_range(0..3_600);
    let fleet = Real::new(1_000.0, &mut even).recorded(20_000, 40_000, 4);
    let model = Model::fit(&fleet, 1.0, &mut || {}).unwrap();
    assert_eq!(model.tight_loop(0.75), None);
}

#[test]
fn keys_that_are_used_exactly_twice_stay_so_in_later_rounds() {
    // Every second get is of a new key, and the others are of the key that was new 3,001 gets before.
    let mut keys = |get: u64| (get + 10_000 - get % 2 * 3_001) / 2;
    let fleet = Real::new(1_000.0, &mut keys).recorded(20_000, 20_000, 4);
    let model = Model::fit(&fleet, 1.0, &mut || {}).unwrap();
    let stream = model.stream_of(model.stream.sample, 4.0);
    let mut uses = vec![0; stream.identities as usize];
    for step in stream.rounds.iter().flatten() {
        uses[step.identity as usize] += 1;
    }
    let more = uses.iter().filter(|uses| **uses > 2).count();
    assert!(more < uses.len() / 100, "{more} of {}", uses.len());
}

#[test]
fn a_fleet_that_is_still_learning_does_not_gain_hits_from_less_memory() {
    let mut keys = zipf(40_000, 0.9);
    let fleet = Real::new(1_500.0, &mut keys).recorded(20_000, 12_000, 4);
    let model = Model::fit(&fleet, 1.0, &mut || {}).unwrap();
    let smaller = model.level(&members(4, 1_275.0)).unwrap();
    assert!(smaller < fleet.hit_rate, "{smaller} and {}", fleet.hit_rate);
}
