//! Forecasts the hit rate of a running fleet after a change, from a short recording. Does no I/O.
//!
//! ```text
//! recording ─▶ Traffic (keys, gaps) ─▶ Stream (the recording, many times over) ─▶ Simulation ─▶ hit rate
//! ```
//!
//! A recording is often shorter than the time that items stay cached. Longer gaps between requests for a key
//! are then extrapolated, with a "steepness" that is fitted to the measured hit rate. [`Model::guess`] says
//! when a figure depends on them. A "round" is one simulated replay of the recording.

mod cache;
mod footprint;
mod gaps;
mod replicas;
mod segmented_lru;
mod simulation;
mod stream;
mod traffic;

use std::sync::OnceLock;

use placement::{HashKind, PlacementError};

pub(crate) use cache::{Cache, Capacity};
pub(crate) use replicas::Wanted;
pub(crate) use simulation::Member;
pub(crate) use traffic::{Key, habits};
pub(crate) use traffic::{Share, Traffic};

use footprint::Footprint;
use simulation::{Moved, Simulation};
use stream::{Rests, Sample, Stream};

/// Number of items in a simulation. Larger fleets are simulated with a sample of their keys.
const ITEMS: f64 = 40_000.0;
/// Minimum memory of a simulated cache-node. A much smaller store uses a different memory layout.
const NODE_BYTES: f64 = (2 << 20) as f64;
/// The smallest memory limit of a simulated server's item store, in bytes.
const STORE_BYTES_MIN: f64 = (1 << 20) as f64;
/// Limits of one simulation: how many requests it covers, and how often it replays the recording.
const REQUESTS_MAX: f64 = 6e6;
const ROUNDS_MAX: f64 = 100_000.0;
/// A steady hit rate is measured over at least this many simulated requests.
const MEASURED_MIN: f64 = 50_000.0;
/// Parameters of the model fit: hit rate tolerance, maximum attempts and initial step size.
const MET: f64 = 0.003;
const ATTEMPTS: u32 = 6;
const STEP: f64 = 0.5;
/// Each unit of steepness added to the key reuse curve must cut the hit rate error by this much.
/// Otherwise the fit would distort the curve to hide small simulation errors.
const STEEPNESS_PRICE: f64 = 0.02;
/// Allowed steepness of the extrapolated key reuse curve, for servers that do not evict.
///
/// Such servers may hold keys that no client uses any more, which makes the curve look too flat.
const STEEPNESS: (f64, f64) = (-0.5, 6.0);
/// Times between requests for a key count as known up to this multiple of the longest recorded one.
const NEARLY: f64 = 1.25;
/// A forecast is marked as a guess if more than this fraction of requests reuse their key after a longer time
/// than the recording shows.
const UNKNOWN_MAX: f64 = 0.015;
/// If clients cycle through keys that need between these multiples of the cache's memory, the forecast warns
/// that it is unreliable.
const TIGHT: std::ops::Range<f64> = 0.85..4.0;
/// Length of a simulation's warm-up, as a multiple of the time that an unused item stays cached.
const SETTLED: f64 = 3.0;
/// Servers that evict are assumed to have run at least this many times as long as an unused item stays
/// cached.
const FILLED: f64 = 1.5;
/// A full cache keeps improving its hit rate for this many times as long as an unused item stays cached. At
/// most `LEARNING_REQUESTS_MAX` simulated requests are spent on that period.
const LEARNED: f64 = 15.0;
const LEARNING_REQUESTS_MAX: f64 = 400_000.0;
/// A server may evict a new item as early as this fraction of the usual time that unused items stay cached.
const EARLIEST_EVICTION: f64 = 1.0 / 16.0;
/// Where the reported hit rate windows end, in gets after the change. Each value is multiplied by the length
/// of the first window.
const WINDOWS: [f64; 7] = [1.0, 2.0, 5.0, 10.0, 20.0, 40.0, 70.0];
/// Minimum length, in gets, of the first hit rate window that is reported after a change.
const UNIT_GETS_MIN: f64 = 10_000.0;
/// The dip after a change is over when the lost items would have expired. So the first window lasts at most this
/// share of the usual time to live, if it still has this many gets.
const SHORT_UNIT: (f64, f64) = (0.25, 1_000.0);
/// If items expire within a round, the change comes after this share of one, as in `resize`. At a round's start, keys
/// take over the items of other keys, whose ages do not fit.
const CHANGE_IN_ROUND: f64 = 0.75;

/// The measured state of a running fleet.
#[derive(Debug, Clone)]
pub(crate) struct Fleet {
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
pub(crate) enum Change {
    /// Replaces the fleet's server list with these members.
    Members(Vec<Member>),
    /// Replaces the fleet's server list, and a router copies the items whose keys move to another server.
    Copied(Vec<Member>),
    /// The member with this index restarts empty.
    Restart(usize),
}

/// The hit rate in a window that ends `until` gets after the change.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Window {
    pub until: f64,
    pub hit_rate: f64,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Forecast {
    pub windows: Vec<Window>,
    pub for_good: f64,
}

/// Marks a forecast as uncertain, because items stay cached for longer than the recording lasted.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Guess {
    /// About how long an unused item stays cached before it is evicted.
    pub retention_seconds: f64,
}

/// Keys that clients use again and again in the same order.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Loop {
    /// The fraction of all requests that belong to this repeating sequence of keys.
    pub share: f64,
    /// How long clients take for one pass through the repeating sequence of keys.
    pub seconds: f64,
    /// The memory for all keys used during one pass of the loop, as a multiple of the fleet's memory.
    pub memory: f64,
}

/// A simulation model of a running fleet, fitted to its recorded traffic and measured hit rate.
pub(crate) struct Model<'a> {
    fleet: &'a Fleet,
    footprint: Footprint,
    /// The largest memory size, as a multiple of today's, for which `stream` has enough requests to warm up.
    reach: f64,
    stream: Stream,
    /// The measured hit rate minus the simulated one.
    missing: f64,
    /// Cached baseline for forecasts: the simulated requests, and the misses per window with no server
    /// change.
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

    /// The fraction of the keys to simulate: a sample, but large enough that each of the `stores` simulated
    /// servers has at least `bytes` of memory.
    fn kept(&self, stores: usize, bytes: f64) -> f64 {
        let least = match self.members[0].capacity {
            Capacity::Items(_) => 0.0,
            Capacity::Bytes(_) | Capacity::Slabs(_) => bytes * stores as f64 / total(&self.members),
        };
        let kept = (ITEMS / self.items).max(least);
        if kept > 0.5 { 1.0 } else { kept }
    }

    /// Fits the steepness of the key reuse curve for servers that do not evict.
    ///
    /// It assumes that they hold exactly the keys used within some period. The fraction of requests whose key
    /// was idle for longer must then match the observed misses.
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
    /// Fits the model to the fleet's hit rate, for up to `reach` times its memory. Calls `progress` once per step.
    pub(crate) fn fit(
        fleet: &'a Fleet,
        reach: f64,
        progress: &mut dyn FnMut(),
    ) -> Result<Self, PlacementError> {
        let mut with = |steepness: f64, reach: f64| {
            progress();
            Self::new(fleet, steepness, reach)
        };
        if fleet.filled.is_some() {
            return with(fleet.steepness_of_contents(), reach);
        }
        // If items are evicted sooner than the longest recorded reuse time, there is nothing to extrapolate.
        if Footprint::new(&fleet.traffic, 0.0).retention(fleet.items) < fleet.traffic.observed {
            return with(0.0, reach);
        }
        // Search for the steepness that matches the measured hit rate. With a steeper reuse curve, keys are
        // requested again sooner and hit more often.
        let cost = |(steepness, missing): (f64, f64)| missing.abs() + STEEPNESS_PRICE * steepness.abs();
        let mut best = (0.0, with(0.0, 1.0)?.missing);
        let mut step = STEP;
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
        // Sample enough keys that a simulated server is still large enough at a quarter of its memory.
        let kept = match fleet.traffic.replicas {
            1 => fleet.kept(1, 4.0 * NODE_BYTES),
            // Servers with replicas cannot be merged into one.
            _ => fleet.kept(fleet.members.len(), 2.0 * NODE_BYTES),
        };
        let kept = match fleet.members[0].capacity {
            Capacity::Items(_) => kept,
            Capacity::Bytes(_) | Capacity::Slabs(_) => {
                kept.max(4.0 * STORE_BYTES_MIN / total(&fleet.members))
            }
        };
        let sample = Sample::of(kept / fleet.traffic.share.keys);
        let rounds = model.age(model.reach, sample) + model.measured(sample);
        model.stream = model.stream_of(sample, rounds);
        model.missing = fleet.hit_rate - model.simulated_level(&fleet.members, fleet.traffic.replicas)?;
        Ok(model)
    }

    /// Returns the measured hit rate of the unchanged fleet minus its simulated hit rate.
    #[must_use]
    pub(crate) fn missing(&self) -> f64 {
        self.missing
    }

    /// The smallest multiple of the fleet's memory that the model can simulate.
    #[must_use]
    pub(crate) fn least_memory(&self) -> f64 {
        STORE_BYTES_MIN / (total(&self.fleet.members) * self.stream.kept)
    }

    /// How long an unused item stays cached with `memory` times the fleet's memory, in recorded requests.
    fn retention(&self, memory: f64) -> f64 {
        self.footprint.retention(self.fleet.items_in(memory))
    }

    /// The longest time since any cached item was last used, in recorded requests. `None` if servers evict.
    fn longest_rest(&self) -> Option<f64> {
        let rest = self
            .footprint
            .retention(self.fleet.items)
            .min(self.footprint.last_return());
        (self.fleet.filled).map(|_| rest.max(NEARLY * self.fleet.traffic.length()))
    }

    /// How many replays of the recording it takes to warm up a cache with `memory` times the fleet's memory.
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

    /// How many replays of the recording make a simulated cache of `memory` times today's size as mature as
    /// the real fleet.
    ///
    /// Ages must match, because a cache that has run for longer hits more often with the same memory.
    fn age(&self, memory: f64, sample: Sample) -> f64 {
        let warm = self.warm_up(memory, sample);
        let length = self.fleet.traffic.length();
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
        // The servers' get counters may understate how long the items have been cached, so apply a minimum
        // age.
        (gets / self.gets_per_round() * slower)
            .max(FILLED * retention)
            .min(learned)
    }

    /// How many replays of the recording a simulation needs to measure a steady hit rate.
    fn measured(&self, sample: Sample) -> f64 {
        (MEASURED_MIN / (self.fleet.traffic.length() * sample.multiple())).ceil()
    }

    fn stream_of(&self, sample: Sample, rounds: f64) -> Stream {
        let rests = Rests {
            kinds: self.footprint.kinds.clone(),
            longest: self.longest_rest(),
        };
        // A get that repeats a key within this time always hits: even 1/200 of the memory keeps items so
        // long.
        let close = self.footprint.retention(self.fleet.items / 200.0);
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "limited, and saturating"
        )]
        let rounds = rounds.min(2.0 * ROUNDS_MAX).ceil() as usize;
        Stream::new(&self.fleet.traffic, &rests, sample, rounds, close)
    }

    /// The number of gets that the whole fleet receives in the duration of the recording.
    fn gets_per_round(&self) -> f64 {
        self.fleet.traffic.gets_per_second() * self.fleet.traffic.seconds
    }

    fn simulated_level(&self, members: &[Member], replicas: usize) -> Result<f64, PlacementError> {
        let fleet = self.fleet;
        let stream = &self.stream;
        // If sampling leaves any server too small to simulate, merge all servers into one with their total
        // memory.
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
        let simulated = if replicas == 1 && members.iter().any(is_small) {
            &as_one
        } else {
            members
        };
        let mut simulation = Simulation::new(&fleet.traffic, stream, fleet.hash, simulated, replicas)?;
        // All memory sizes are measured on the same final requests, so that comparing them adds little noise.
        let end = stream.rounds.len() as f64;
        let measured = self.measured(stream.sample);
        let memory = self.room(members, replicas).min(self.reach);
        simulation.skip_to((end - measured - self.age(memory, stream.sample)).max(0.0));
        simulation.run_until(end - measured);
        Ok(1.0 - simulation.run_until(end) / (measured * self.gets_per_round()))
    }

    /// Predicts the steady-state hit rate of a fleet with these members.
    pub(crate) fn level(&self, members: &[Member]) -> Result<f64, PlacementError> {
        self.level_with(members, self.fleet.traffic.replicas)
    }

    /// Like [`Model::level`], with another replication factor.
    pub(crate) fn level_with(&self, members: &[Member], replicas: usize) -> Result<f64, PlacementError> {
        if members == self.fleet.members && replicas == self.fleet.traffic.replicas {
            return Ok(self.fleet.hit_rate);
        }
        Ok((self.simulated_level(members, replicas)? + self.missing).clamp(0.0, 1.0))
    }

    /// The keys for which these members have room, as a multiple of today's.
    pub(crate) fn room(&self, members: &[Member], replicas: usize) -> f64 {
        total(members) / total(&self.fleet.members) * (self.fleet.traffic.replicas as f64 / replicas as f64)
    }

    /// Predicts the hit rate while one server is down, until clients have read as many keys as the fleet holds.
    pub(crate) fn with_one_down(&self) -> Result<f64, PlacementError> {
        let fleet = self.fleet;
        let stream = &self.stream;
        let end = stream.rounds.len() as f64;
        let measured = self.measured(stream.sample);
        let rounds = (fleet.items.max(UNIT_GETS_MIN / 2.0) / self.gets_per_round()).min(measured);
        let misses = |change: fn(&mut Simulation<'_>)| {
            let replicas = fleet.traffic.replicas;
            let mut simulation =
                Simulation::new(&fleet.traffic, stream, fleet.hash, &fleet.members, replicas)?;
            simulation.skip_to((end - measured - self.age(1.0, stream.sample)).max(0.0));
            simulation.run_until(end - measured);
            change(&mut simulation);
            Ok::<_, PlacementError>(simulation.run_until(end - measured + rounds))
        };
        let lost = misses(|simulation| simulation.stop_last())? - misses(|_| {})?;
        Ok((fleet.hit_rate - lost.max(0.0) / (rounds * self.gets_per_round())).max(0.0))
    }

    /// Returns a `Guess` if the hit rate with `memory` times the fleet's memory depends on key reuse times
    /// that are longer than the recording.
    #[must_use]
    pub(crate) fn guess(&self, memory: f64) -> Option<Guess> {
        let traffic = &self.fleet.traffic;
        let gaps = &self.footprint.all;
        let today = self.footprint.retention(self.fleet.items);
        let then = self.retention(memory);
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

    /// Finds a repeating sequence of keys that barely fits, or does not fit, into `memory` times the fleet's
    /// memory.
    ///
    /// The hit rate of such keys depends on which of them a server happens to hold, so it cannot be
    /// simulated.
    #[must_use]
    pub(crate) fn tight_loop(&self, memory: f64) -> Option<Loop> {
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
    pub(crate) fn forecast(&self, change: &Change) -> Result<Forecast, PlacementError> {
        Ok(Forecast {
            windows: self.windows(change)?,
            for_good: match change {
                Change::Members(members) | Change::Copied(members) => self.level(members)?,
                Change::Restart(_) => self.fleet.hit_rate,
            },
        })
    }

    /// Predicts the hit rate in successive windows after a change, by simulating the same requests with and
    /// without the change.
    pub(crate) fn windows(&self, change: &Change) -> Result<Vec<Window>, PlacementError> {
        let fleet = self.fleet;
        let sample = Sample::of(fleet.kept(fleet.members.len(), NODE_BYTES) / fleet.traffic.share.keys);
        let mut begin = self.age(1.0, sample);
        let gets = self.gets_per_round();
        let mut unit = (fleet.items / 12.0).max(UNIT_GETS_MIN);
        if let Some(ttl) = fleet.traffic.usual_ttl() {
            let short = SHORT_UNIT.0 * ttl * fleet.traffic.gets_per_second();
            unit = unit.min((short / SHORT_UNIT.1).round().max(1.0) * SHORT_UNIT.1);
            if ttl < fleet.traffic.seconds {
                begin = begin.floor() + CHANGE_IN_ROUND;
            }
        }
        let ends = WINDOWS.map(|units| units * unit).into_iter();
        let ends: Vec<f64> = ends
            .filter(|end| *end <= (self.warm_up(1.0, sample) * gets).max(2.0 * unit))
            .collect();
        let misses = |stream: &Stream, change: Option<&Change>| {
            let mut simulation = Simulation::new(&fleet.traffic, stream, fleet.hash, &fleet.members, 1)?;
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
