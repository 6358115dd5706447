//! Forecasts the cost of changing a fleet whose memory is full, from a short traffic recording. Does no I/O.
//!
//! ```text
//! recording ─▶ Gaps (reuse times) ─▶ Population (keys per rate) ─▶ Simulation ─▶ hit rate
//! ```
//!
//! The model is tuned until it matches the measured hit rate. It adjusts `bend` (reuse times too long to be
//! recorded) or `room` (usable memory).
//!
//! Replaying the recording would not work, because it is shorter than the time that items stay cached.

mod cache;
mod gaps;
mod population;
mod segmented_lru;
mod simulation;
mod traffic;

use cluster::{HashKind, PlacementError};

pub use cache::{Cache, Capacity};
pub use simulation::Member;
pub use traffic::Traffic;

use population::Population;
use simulation::{Scale, Simulation};

/// Number of items to simulate when predicting a steady-state hit rate. `CHANGE_ITEMS` is the number for a
/// server change. Larger fleets are simulated with a sample of their keys.
const LEVEL_ITEMS: f64 = 40_000.0;
const CHANGE_ITEMS: f64 = 250_000.0;
/// Minimum memory of a simulated cache-node. A much smaller store uses a different memory layout.
const NODE_BYTES_MIN: f64 = (4 << 20) as f64;
/// Parameters of the model fit: hit rate tolerance, maximum attempts and initial step size.
const MET: f64 = 0.002;
const ATTEMPTS: u32 = 5;
const STEP: f64 = 0.5;
/// Reuse times are extrapolated reliably up to this multiple of the longest observed one.
const NEARLY: f64 = 2.0;
/// Upper limit for `bend`, the rate at which the tail of the key reuse time distribution steepens. No mix of
/// key access rates gives a steeper tail.
const BEND_MAX: f64 = 1.0;
/// Number of simulations averaged per change, because the first gets after a change are noisy.
const RUNS: u64 = 3;
/// The length of a simulation's warm-up, as a multiple of the number of gets for which the fleet retains an
/// unused item.
const SETTLED: f64 = 5.0;
/// The simulation treats a key as new if it was idle for this many times as long as the largest simulated fleet
/// would retain it.
const HORIZON: f64 = 4.0;
/// End points of the reported windows after a change, in multiples of `Model::unit`.
const WINDOWS: [f64; 7] = [1.0, 2.0, 5.0, 10.0, 20.0, 40.0, 70.0];
/// Minimum value of `Model::unit`, in gets.
const UNIT_GETS_MIN: f64 = 10_000.0;
/// Length of a steady-state measurement, in multiples of `Model::unit`.
const LEVEL_UNITS: f64 = 40.0;

/// The measured state of a running fleet.
#[derive(Debug, Clone)]
pub struct Fleet {
    pub members: Vec<Member>,
    pub hash: HashKind,
    pub traffic: Traffic,
    /// Total number of items on all servers.
    pub items: f64,
    pub hit_rate: f64,
}

/// The change to forecast.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// Replaces the fleet's server list with these members.
    Members(Vec<Member>),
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

/// A simulation model of a running fleet, fitted to its recorded traffic and measured hit rate.
pub struct Model<'a> {
    fleet: &'a Fleet,
    /// The curvature used to extrapolate key reuse gaps beyond the recording (see [`gaps::Gaps::until`]).
    bend: f64,
    /// The fraction of the servers' memory that the model treats as usable. In memcached, some slab classes
    /// hold unused items while others must evict.
    room: f64,
    /// The measured hit rate minus the simulated one.
    missing: f64,
    /// The number of gets that the forecast uses as its unit of time. It grows with the number of items in the
    /// fleet.
    unit: f64,
}

impl<'a> Model<'a> {
    /// Fits the model to the fleet's hit rate. Calls `progress` once per step.
    pub fn fit(fleet: &'a Fleet, progress: &mut dyn FnMut()) -> Result<Self, PlacementError> {
        let gaps = &fleet.traffic.gaps;
        let mut model = Self {
            fleet,
            bend: gaps.bend(),
            room: 1.0,
            missing: 0.0,
            unit: (fleet.items / 12.0).max(UNIT_GETS_MIN),
        };
        // If the recording roughly covers the retention time, the reuse times are known, so fit the usable
        // memory instead.
        let all_recorded = model.retention_gets(fleet.items) < NEARLY * gaps.observed();
        let mut off = |lever: f64| {
            if all_recorded {
                model.room = lever.exp2();
            } else {
                model.bend = (gaps.bend() + lever).min(BEND_MAX);
            }
            progress();
            Ok(model.level(&fleet.members)? - fleet.hit_rate)
        };
        // The fitted parameter is either the usable memory or the steepness of the reuse time tail. Increasing
        // either raises the hit rate.
        let (mut best, mut step) = ((0.0, off(0.0)?), STEP);
        for _ in 0..ATTEMPTS {
            if best.1.abs() < MET {
                break;
            }
            let lever = best.0 - step.copysign(best.1);
            let next = (lever, off(lever)?);
            if next.1.abs() < best.1.abs() {
                best = next;
            } else {
                step /= 2.0;
            }
        }
        // Evaluate the best parameter again, which also restores it in the model.
        model.missing = -off(best.0)?;
        Ok(model)
    }

    /// Returns the measured hit rate of the unchanged fleet minus its simulated hit rate.
    #[must_use]
    pub fn missing(&self) -> f64 {
        self.missing
    }

    /// The retention time: the number of gets until `items` distinct keys have been requested.
    fn retention_gets(&self, items: f64) -> f64 {
        let mut seen = 0.0;
        let curve = self.fleet.traffic.gaps.until(items * 1e3, self.bend);
        curve
            .windows(2)
            .find(|pair| {
                seen += (pair[1].0 - pair[0].0) * pair[0].1;
                seen > items
            })
            .map_or(items * 1e3, |pair| pair[1].0)
    }

    /// The fraction of keys to simulate: enough for `items` items and for `NODE_BYTES_MIN` per node.
    fn kept(&self, items: f64) -> f64 {
        let least = self.fleet.members.iter().map(|member| match member.capacity {
            Capacity::Items(_) | Capacity::Slabs(_) => 0.0,
            Capacity::Bytes(bytes) => NODE_BYTES_MIN / bytes,
        });
        least.fold(items / self.fleet.items, f64::max).min(1.0)
    }

    /// Creates a simulation and warms it up to steady state.
    fn simulation(
        &self,
        members: &[Member],
        items: f64,
        seed: u64,
    ) -> Result<Simulation<'_>, PlacementError> {
        let kept = self.kept(items);
        let horizon = HORIZON * self.retention_gets(2.0 * self.fleet.items);
        let gaps = self.fleet.traffic.gaps.until(horizon, self.bend);
        let population = Population::fit(&gaps, kept);
        let scale = Scale {
            keys: kept,
            memory: kept * self.room,
        };
        let mut simulation = Simulation::new(
            &self.fleet.traffic,
            population,
            scale,
            self.fleet.hash,
            members,
            seed,
        )?;
        simulation.run(SETTLED * self.retention_gets(self.fleet.items));
        Ok(simulation)
    }

    /// Predicts the steady-state hit rate of a fleet with these members.
    pub fn level(&self, members: &[Member]) -> Result<f64, PlacementError> {
        Ok(self
            .simulation(members, LEVEL_ITEMS, 0)?
            .run(LEVEL_UNITS * self.unit)
            + self.missing)
    }

    /// Predicts the hit rate right after a change and in the long run.
    pub fn forecast(&self, change: &Change) -> Result<Forecast, PlacementError> {
        let mut windows = WINDOWS.map(|units| Window {
            until: units * self.unit,
            hit_rate: self.missing,
        });
        for run in 1..=RUNS {
            let mut simulation = self.simulation(&self.fleet.members, CHANGE_ITEMS, run)?;
            match change {
                Change::Members(members) => simulation.become_these(members)?,
                Change::Restart(number) => simulation.empty(*number),
            }
            let mut from = 0.0;
            for window in &mut windows {
                window.hit_rate += simulation.run(window.until - from) / RUNS as f64;
                from = window.until;
            }
        }
        Ok(Forecast {
            windows: windows.to_vec(),
            for_good: match change {
                Change::Members(members) => self.level(members)?,
                Change::Restart(_) => self.fleet.hit_rate,
            },
        })
    }
}

#[cfg(test)]
mod tests;
