//! Forecasts the hit rate of a running fleet after a change, from a short recording. Does no I/O.
//!
//! ```text
//! recording ─▶ Traffic (keys, gaps) ─▶ Stream (the recording, many times over) ─▶ Simulation ─▶ hit rate
//! ```
//!
//! A recording is often shorter than the time that items stay cached. The gaps beyond its end are then
//! extrapolated, as steeply as the measured hit rate requires. [`Model::guess`] says when a figure depends
//! on them.

mod cache;
mod footprint;
mod gaps;
mod segmented_lru;
mod simulation;
mod stream;
mod traffic;

use std::sync::OnceLock;

use cluster::{HashKind, PlacementError};

pub use cache::{Cache, Capacity};
pub use simulation::Member;
pub use traffic::{Share, Traffic};

use footprint::Footprint;
use simulation::{Moved, Simulation};
use stream::{Rests, Sample, Stream};

/// Number of items in a simulation. Larger fleets are simulated with a sample of their keys.
const ITEMS: f64 = 40_000.0;
/// Minimum memory of a simulated cache-node. A much smaller store uses a different memory layout.
const NODE_BYTES: f64 = (2 << 20) as f64;
/// The smallest store that there is.
const STORE_BYTES_MIN: f64 = (1 << 20) as f64;
/// Limit of the recorded requests that one simulation stands for, and of its rounds.
const REQUESTS_MAX: f64 = 6e6;
const ROUNDS_MAX: f64 = 100_000.0;
/// A steady hit rate is measured over at least this many simulated requests.
const MEASURED_MIN: f64 = 50_000.0;
/// Parameters of the model fit: hit rate tolerance, maximum attempts and initial step size.
const MET: f64 = 0.003;
const ATTEMPTS: u32 = 6;
const STEP: f64 = 0.5;
/// Each unit of steepness must bring the hit rate this much closer. Otherwise the fit would answer a small error of
/// the simulation with a wrong curve.
const STEEPNESS_PRICE: f64 = 0.02;
/// The range of the steepness for servers that do not evict. Their memory may hold keys that no client uses
/// any more, so a flatter curve is not believed.
const STEEPNESS: (f64, f64) = (-0.5, 6.0);
/// Gaps are known up to this multiple of the longest observed one.
const NEARLY: f64 = 1.25;
/// A figure is a guess if this share of the requests has gaps that are not known.
const UNKNOWN_MAX: f64 = 0.015;
/// A loop is tight if its keys need between these multiples of the memory.
const TIGHT: std::ops::Range<f64> = 0.85..4.0;
/// Warm-up length, as a multiple of the fleet's retention time.
const SETTLED: f64 = 3.0;
/// Servers that evict have run for at least this multiple of the retention time.
const FILLED: f64 = 1.5;
/// Full servers still learn which items are popular. That takes this multiple of the retention time. At most
/// `LEARNING_REQUESTS_MAX` simulated requests are spent on it.
const LEARNED: f64 = 15.0;
const LEARNING_REQUESTS_MAX: f64 = 400_000.0;
/// A store may evict a new item after this share of its retention time.
const EARLIEST_EVICTION: f64 = 1.0 / 16.0;
/// End points of the reported windows after a change, in multiples of a unit.
const WINDOWS: [f64; 7] = [1.0, 2.0, 5.0, 10.0, 20.0, 40.0, 70.0];
/// The smallest such unit, in gets.
const UNIT_GETS_MIN: f64 = 10_000.0;

/// The measured state of a running fleet.
#[derive(Debug, Clone)]
pub struct Fleet {
    pub members: Vec<Member>,
    pub hash: HashKind,
    pub traffic: Traffic,
    /// Total number of items on all servers.
    pub items: f64,
    pub hit_rate: f64,
    /// The share of the memory that is in use, if the servers do not evict.
    pub filled: Option<f64>,
    /// The gets that the servers had answered before the recording, if that is known.
    pub earlier_gets: Option<f64>,
}

/// The change to forecast.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// Replaces the fleet's server list with these members.
    Members(Vec<Member>),
    /// The same, and a router copies the items whose keys move.
    Copied(Vec<Member>),
    /// The member with this index restarts empty.
    Restart(usize),
}

/// The hit rate in a window that ends `until` gets after the change.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Window {
    pub until: f64,
    pub hit_rate: f64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Forecast {
    pub windows: Vec<Window>,
    pub for_good: f64,
}

/// Why a figure is a guess: items stay in the cache for longer than the recording lasted.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Guess {
    /// About how long an item stays without being used.
    pub retention_seconds: f64,
}

/// Keys that clients use again and again in the same order.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Loop {
    /// The loop's share of the requests.
    pub share: f64,
    /// The time of one round.
    pub seconds: f64,
    /// The memory for all keys that clients use in one round, as a multiple of the fleet's memory.
    pub memory: f64,
}

/// A simulation model of a running fleet, fitted to its recorded traffic and measured hit rate.
pub struct Model<'a> {
    fleet: &'a Fleet,
    footprint: Footprint,
    /// The largest multiple of the fleet's memory that `stream` is long enough for.
    reach: f64,
    stream: Stream,
    /// The measured hit rate minus the simulated one.
    missing: f64,
    /// The requests around a change, and the misses of each window if nothing changes.
    unchanged: OnceLock<(Stream, Result<Vec<f64>, PlacementError>)>,
}

fn total(members: &[Member]) -> f64 {
    members.iter().map(|member| member.capacity.amount()).sum()
}

impl Fleet {
    /// The number of items that fit into `memory` times the fleet's memory.
    fn items_in(&self, memory: f64) -> f64 {
        self.items * memory / self.filled.unwrap_or(1.0).max(1e-6)
    }

    /// The share of the keys to simulate, so that each of `stores` stores gets `bytes`.
    fn kept(&self, stores: usize, bytes: f64) -> f64 {
        let least = match self.members[0].capacity {
            Capacity::Items(_) => 0.0,
            Capacity::Bytes(_) | Capacity::Slabs(_) => bytes * stores as f64 / total(&self.members),
        };
        let kept = (ITEMS / self.items).max(least);
        if kept > 0.5 { 1.0 } else { kept }
    }

    /// For servers that do not evict: the steepness at which their items are just those that were used in
    /// some time, and the keys that rest longer are just those that missed.
    fn steepness_of_contents(&self) -> f64 {
        let new = self
            .traffic
            .keys
            .iter()
            .filter(|key| key.was_there == Some(false));
        let new = match self.traffic.keys[0].was_there {
            Some(_) => new.count() as f64 / self.traffic.length(),
            None => 1.0 - self.hit_rate,
        };
        let (mut flat, mut steep) = STEEPNESS;
        for _ in 0..12 {
            let middle = f64::midpoint(flat, steep);
            let footprint = Footprint::new(&self.traffic, middle);
            if footprint.all.at(footprint.retention(self.items)) > new + MET / 3.0 {
                flat = middle;
            } else {
                steep = middle;
            }
        }
        steep
    }
}

impl<'a> Model<'a> {
    /// Fits the model to the fleet's hit rate, for up to twice its memory. Calls `progress` once per step.
    pub fn fit(fleet: &'a Fleet, progress: &mut dyn FnMut()) -> Result<Self, PlacementError> {
        Self::fit_for(fleet, 2.0, progress)
    }

    /// Like [`Model::fit`], for up to `reach` times the memory.
    pub fn fit_for(fleet: &'a Fleet, reach: f64, progress: &mut dyn FnMut()) -> Result<Self, PlacementError> {
        let mut with = |steepness: f64, reach: f64| {
            progress();
            Self::new(fleet, steepness, reach)
        };
        if fleet.filled.is_some() {
            return with(fleet.steepness_of_contents(), reach);
        }
        // If the recording covers the retention time, the hit rate says nothing about longer gaps.
        if Footprint::new(&fleet.traffic, 0.0).retention(fleet.items) < fleet.traffic.observed {
            return with(0.0, reach);
        }
        // A steeper curve raises the hit rate.
        let cost = |(steepness, missing): (f64, f64)| missing.abs() + STEEPNESS_PRICE * steepness.abs();
        let (mut best, mut step) = ((0.0, with(0.0, 1.0)?.missing), STEP);
        for _ in 0..ATTEMPTS {
            if best.1.abs() < MET {
                break;
            }
            let steepness = best.0 + step.copysign(best.1);
            let next = (steepness, with(steepness, 1.0)?.missing);
            step *= if next.1 * best.1 > 0.0 { 1.5 } else { 0.4 };
            if cost(next) < cost(best) {
                best = next;
            }
        }
        with(best.0, reach)
    }

    fn new(fleet: &'a Fleet, steepness: f64, reach: f64) -> Result<Self, PlacementError> {
        let mut model = Self {
            fleet,
            footprint: Footprint::new(&fleet.traffic, steepness),
            reach: reach.max(1.0),
            stream: Stream::default(),
            missing: 0.0,
            unchanged: OnceLock::new(),
        };
        // A quarter of the memory must still make a store.
        let kept = fleet.kept(1, 4.0 * NODE_BYTES);
        let kept = match fleet.members[0].capacity {
            Capacity::Items(_) => kept,
            Capacity::Bytes(_) | Capacity::Slabs(_) => {
                kept.max(4.0 * STORE_BYTES_MIN / total(&fleet.members))
            }
        };
        let sample = Sample::of(kept / fleet.traffic.share.keys);
        let rounds = model.age(model.reach, sample) + model.measured(sample);
        model.stream = model.stream_of(sample, rounds);
        model.missing = fleet.hit_rate - model.simulated_level(&fleet.members)?;
        Ok(model)
    }

    /// Returns the measured hit rate of the unchanged fleet minus its simulated hit rate.
    #[must_use]
    pub fn missing(&self) -> f64 {
        self.missing
    }

    /// The smallest multiple of the fleet's memory that the model can simulate.
    #[must_use]
    pub fn least_memory(&self) -> f64 {
        STORE_BYTES_MIN / (total(&self.fleet.members) * self.stream.kept)
    }

    /// The time for which `memory` times the fleet's memory keeps an unused item.
    fn retention(&self, memory: f64) -> f64 {
        self.footprint.retention(self.fleet.items_in(memory))
    }

    /// For servers that do not evict: the longest time for which any of their items has rested.
    fn longest_rest(&self) -> Option<f64> {
        let rest = self
            .footprint
            .retention(self.fleet.items)
            .min(self.footprint.last_return());
        (self.fleet.filled).map(|_| rest.max(NEARLY * self.fleet.traffic.length()))
    }

    /// The rounds after which `memory` times the fleet's memory is warm.
    fn warm_up(&self, memory: f64, sample: Sample) -> f64 {
        let last_return = self
            .longest_rest()
            .unwrap_or_else(|| self.footprint.last_return());
        let time = match self.retention(memory) {
            retention if retention * EARLIEST_EVICTION < last_return && self.fleet.filled.is_none() => {
                SETTLED * retention
            }
            retention => (SETTLED * retention).min(SETTLED * last_return),
        };
        let length = self.fleet.traffic.length();
        let most = (REQUESTS_MAX / (length * sample.multiple())).min(ROUNDS_MAX);
        (time / length).min(most).ceil().max(1.0)
    }

    /// The rounds after which `memory` times the fleet's memory has learned as much as the fleet has today. A young
    /// fleet must not be compared with an old one, which hits more with the same memory.
    fn age(&self, memory: f64, sample: Sample) -> f64 {
        let (warm, length) = (self.warm_up(memory, sample), self.fleet.traffic.length());
        if self.fleet.filled.is_some_and(|filled| memory >= filled) {
            return warm;
        }
        let retention = self.retention(memory) / length;
        let most = LEARNING_REQUESTS_MAX / (length * sample.multiple());
        let learned = (LEARNED * retention).min(most).ceil().max(warm);
        let (Some(gets), None) = (self.fleet.earlier_gets, self.fleet.filled) else {
            return learned;
        };
        let slower = (self.retention(memory) / self.retention(1.0)).max(1.0);
        // The items may be older than the counters.
        (gets / self.gets_per_round() * slower)
            .max(FILLED * retention)
            .min(learned)
    }

    /// The rounds over which a steady hit rate is measured.
    fn measured(&self, sample: Sample) -> f64 {
        (MEASURED_MIN / (self.fleet.traffic.length() * sample.multiple())).ceil()
    }

    fn stream_of(&self, sample: Sample, rounds: f64) -> Stream {
        let rests = Rests {
            kinds: self.footprint.kinds.clone(),
            longest: self.longest_rest(),
        };
        // Even a small part of the memory keeps an item from one close get to the next.
        let close = self.footprint.retention(self.fleet.items / 200.0);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "limited, and saturating"
        )]
        let rounds = rounds.min(2.0 * ROUNDS_MAX).ceil() as usize;
        Stream::new(&self.fleet.traffic, &rests, sample, rounds, close)
    }

    /// The gets that the whole fleet receives in one round.
    fn gets_per_round(&self) -> f64 {
        self.fleet.traffic.gets_per_second() * self.fleet.traffic.seconds
    }

    fn simulated_level(&self, members: &[Member]) -> Result<f64, PlacementError> {
        let (fleet, stream) = (self.fleet, &self.stream);
        // Servers that would be too small are simulated as one.
        let is_small = |member: &Member| {
            let least = if stream.kept < 0.9 {
                NODE_BYTES
            } else {
                0.9 * STORE_BYTES_MIN
            };
            !matches!(member.capacity, Capacity::Items(_)) && member.capacity.amount() * stream.kept < least
        };
        let as_one = [Member {
            name: members[0].name.clone(),
            capacity: members[0]
                .capacity
                .times(total(members) / members[0].capacity.amount()),
        }];
        let simulated = if members.iter().any(is_small) {
            &as_one
        } else {
            members
        };
        let mut simulation = Simulation::new(&fleet.traffic, stream, fleet.hash, simulated)?;
        // All simulations measure the same rounds, so that their difference has little noise.
        let (end, measured) = (stream.rounds.len() as f64, self.measured(stream.sample));
        let memory = (total(members) / total(&fleet.members)).min(self.reach);
        simulation.skip_to((end - measured - self.age(memory, stream.sample)).max(0.0));
        simulation.run_until(end - measured);
        Ok(1.0 - simulation.run_until(end) / (measured * self.gets_per_round()))
    }

    /// Predicts the steady-state hit rate of a fleet with these members.
    pub fn level(&self, members: &[Member]) -> Result<f64, PlacementError> {
        if members == self.fleet.members {
            return Ok(self.fleet.hit_rate);
        }
        Ok((self.simulated_level(members)? + self.missing).clamp(0.0, 1.0))
    }

    /// Whether the hit rate with `memory` times the fleet's memory depends on gaps that were not recorded.
    #[must_use]
    pub fn guess(&self, memory: f64) -> Option<Guess> {
        let (traffic, gaps) = (&self.fleet.traffic, &self.footprint.all);
        let (today, then) = (self.footprint.retention(self.fleet.items), self.retention(memory));
        let unknown = match self.fleet.filled {
            Some(filled) if memory >= filled => 0.0,
            None if memory > 1.0 => gaps.at(today.max(traffic.observed)),
            None if memory == 1.0 => 0.0,
            _ => gaps.at(traffic.observed) - gaps.at(today),
        };
        (then > NEARLY * traffic.observed && unknown > UNKNOWN_MAX).then(|| Guess {
            retention_seconds: then / traffic.length() * traffic.seconds,
        })
    }

    /// A loop that barely fits into `memory` times the fleet's memory, or does not quite fit. A server keeps the part
    /// of such a loop that it happens to hold, so a simulation cannot tell its hit rate.
    #[must_use]
    pub fn tight_loop(&self, memory: f64) -> Option<Loop> {
        let traffic = &self.fleet.traffic;
        let loops = self.footprint.all.peaks().map(|(gap, share)| Loop {
            share,
            seconds: gap / traffic.length() * traffic.seconds,
            memory: self.footprint.items(gap) / self.fleet.items_in(1.0),
        });
        loops
            .filter(|found| memory != 1.0 && TIGHT.contains(&(found.memory / memory)))
            .max_by(|one, other| one.share.total_cmp(&other.share))
    }

    /// Predicts the hit rate right after a change and in the long run.
    pub fn forecast(&self, change: &Change) -> Result<Forecast, PlacementError> {
        Ok(Forecast {
            windows: self.windows(change)?,
            for_good: match change {
                Change::Members(members) | Change::Copied(members) => self.level(members)?,
                Change::Restart(_) => self.fleet.hit_rate,
            },
        })
    }

    /// Predicts the hit rate after a change, from the difference to the same requests without the change.
    pub fn windows(&self, change: &Change) -> Result<Vec<Window>, PlacementError> {
        let fleet = self.fleet;
        let sample = Sample::of(fleet.kept(fleet.members.len(), NODE_BYTES) / fleet.traffic.share.keys);
        let (begin, gets) = (self.age(1.0, sample), self.gets_per_round());
        let unit = (fleet.items / 12.0).max(UNIT_GETS_MIN);
        let ends = WINDOWS.map(|units| units * unit).into_iter();
        let ends: Vec<f64> = ends
            .filter(|end| *end <= (self.warm_up(1.0, sample) * gets).max(2.0 * unit))
            .collect();
        let misses = |stream: &Stream, change: Option<&Change>| {
            let mut simulation = Simulation::new(&fleet.traffic, stream, fleet.hash, &fleet.members)?;
            simulation.run_until(begin);
            match change {
                None => {}
                Some(Change::Members(members)) => simulation.become_these(members, Moved::Left)?,
                Some(Change::Copied(members)) => simulation.become_these(members, Moved::Copied)?,
                Some(Change::Restart(number)) => simulation.empty(*number),
            }
            let windows = ends.iter().map(|end| simulation.run_until(begin + end / gets));
            Ok(windows.collect::<Vec<f64>>())
        };
        let (stream, unchanged) = self.unchanged.get_or_init(|| {
            let stream = self.stream_of(sample, begin + ends[ends.len() - 1] / gets);
            let unchanged = misses(&stream, None);
            (stream, unchanged)
        });
        let extra = misses(stream, Some(change))?.into_iter().zip(unchanged.clone()?);
        let starts = std::iter::once(&0.0).chain(&ends);
        let windows = extra
            .zip(starts.zip(&ends))
            .map(|((with, without), (from, until))| Window {
                until: *until,
                hit_rate: (fleet.hit_rate - (with - without) / (until - from)).clamp(0.0, 1.0),
            });
        Ok(windows.collect())
    }
}

#[cfg(test)]
mod tests;
