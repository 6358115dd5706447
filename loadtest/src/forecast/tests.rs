//! Compares forecasts from a short recording with a fully simulated reference fleet.

use std::fmt::Write as _;

use cluster::{HashKind, Placement, Server, Topology};
use rand::RngExt as _;

use super::cache::Cache;
use super::{Capacity, Change, Fleet, Member, Model, Traffic};
use crate::workload::popularity::Popularity;
use crate::workload::seed::{Random, stream};
use crate::workload::trace::{self, Op, Trace};

const KEYS: u64 = 30_000;
const WRITES: f64 = 0.1;

/// The reference fleet that forecasts are compared with.
struct Real {
    popularity: Popularity,
    random: Random,
    placement: Placement,
    caches: Vec<Cache>,
    /// Number of accesses so far. It also serves as the clock, at one access per millisecond.
    touches: u64,
}

impl Real {
    fn new(members: &[Member]) -> Self {
        Self {
            popularity: Popularity::zipf(KEYS, 0.95, 1).unwrap(),
            random: stream(2, "real", 0),
            placement: placement(members),
            caches: members
                .iter()
                .map(|member| Cache::empty(member.capacity))
                .collect(),
            touches: 0,
        }
    }

    /// Runs `wanted` gets and returns the hit rate. Appends the requests to `trace`, if given.
    fn run(&mut self, wanted: f64, mut trace: Option<&mut String>) -> f64 {
        let (mut gets, mut hits) = (0.0, 0.0);
        while gets < wanted {
            self.touches += 1;
            let now = self.touches as f64 / 1e3;
            let key = u32::try_from(self.popularity.draw(&mut self.random)).unwrap();
            let text = format!("{key:016x}");
            let op = if self.random.random_bool(WRITES) {
                Op::Set
            } else {
                Op::Get
            };
            let cache = &mut self.caches[self.placement.owner(text.as_bytes())];
            let hit = op == Op::Get && cache.get(text.as_bytes(), now);
            if op == Op::Get {
                gets += 1.0;
                hits += f64::from(u8::from(hit));
            }
            if !hit {
                cache.set(text.as_bytes(), 116, None, now);
            }
            if let Some(trace) = &mut trace {
                let ttl = (!hit).then_some(0);
                trace::write_row(trace, self.touches, &text, 116, op, ttl);
            }
        }
        hits / gets
    }
}

fn placement(members: &[Member]) -> Placement {
    let servers = members.iter().map(|member| Server::new(&member.name));
    Placement::new(&Topology::new(HashKind::Rendezvous, servers)).unwrap()
}

fn members(count: usize, capacity: Capacity) -> Vec<Member> {
    let member = |number| Member {
        name: format!("node{number}"),
        capacity,
    };
    (0..count).map(member).collect()
}

#[test]
fn what_a_full_fleet_loses_with_a_server_is_foreseen() {
    let (capacity, items) = (Capacity::Items(1_500.0), 6_000.0);
    let four = members(4, capacity);
    let mut real = Real::new(&four);
    real.run(200_000.0, None);
    let mut recording = trace::HEADER.to_owned();
    let hit_rate = real.run(60_000.0, Some(&mut recording));
    let trace = Trace::of("recording", recording.as_bytes()).unwrap();
    let fleet = Fleet {
        traffic: Traffic::of(&trace, 0.0, 1.0).unwrap(),
        members: four,
        hash: HashKind::Rendezvous,
        items,
        hit_rate,
    };
    let model = Model::fit(&fleet, &mut || {}).unwrap();
    let three = members(3, capacity);
    let forecast = model.forecast(&Change::Members(three.clone())).unwrap();

    real.placement = placement(&three);
    real.caches.pop();
    let mut told = format!(
        "{capacity:?}: before {hit_rate:.4}, missing {:.4}\n",
        model.missing()
    );
    let mut worst = 0.0_f64;
    let mut from = 0.0;
    for window in &forecast.windows {
        let measured = real.run(window.until - from, None);
        from = window.until;
        worst = worst.max((measured - window.hit_rate).abs());
        let _ = writeln!(
            told,
            "{}: {:.4}, really {measured:.4}",
            window.until, window.hit_rate
        );
    }
    let measured = real.run(200_000.0, None);
    worst = worst.max((measured - forecast.for_good).abs());
    let _ = writeln!(told, "for good: {:.4}, really {measured:.4}", forecast.for_good);
    assert!(worst < 0.015, "{told}");
}
