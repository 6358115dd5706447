//! How many different keys clients use in a given time. That tells how long a fleet keeps an item, and so
//! how long a simulation must run. Time is counted in recorded requests.

use super::gaps::Survival;
use super::traffic::Traffic;

/// Key reuse times are extrapolated up to this multiple of the recording's length: ten weeks for one minute.
const HORIZON: f64 = 1e5;
/// The fraction of requests with the longest key reuse times, which is ignored when sizing a simulation.
const NEGLIGIBLE: f64 = 0.001;

/// Distributions of the time between requests for the same key, per group of similar keys and overall. They
/// are extrapolated beyond the recording.
#[derive(Debug, Clone)]
pub(super) struct Footprint {
    pub(super) kinds: Vec<Survival>,
    pub(super) all: Survival,
    /// The share of the fleet's keys that was recorded.
    recorded: f64,
}

impl Footprint {
    /// Extrapolates the recorded key reuse times. A higher `steepness` makes keys come back sooner: see
    /// [`Gaps::until`](super::gaps::Gaps::until).
    pub(super) fn new(traffic: &Traffic, steepness: f64) -> Self {
        let kinds = traffic.kinds.iter();
        let kinds: Vec<Survival> = kinds
            .map(|kind| kind.gaps.until(HORIZON * traffic.length(), steepness))
            .collect();
        Self {
            all: Survival::mixed(kinds.iter().zip(traffic.kinds.iter().map(|kind| kind.share))),
            kinds,
            recorded: traffic.share.keys,
        }
    }

    /// The time in which clients use `items` different keys.
    pub(super) fn retention(&self, items: f64) -> f64 {
        self.all.time_of_area(items * self.recorded)
    }

    /// The number of different keys that clients use in `time`.
    pub(super) fn items(&self, time: f64) -> f64 {
        self.all.area_until(time) / self.recorded
    }

    /// The idle time, in recorded requests, after which a key is almost never requested again.
    pub(super) fn last_return(&self) -> f64 {
        let never = self.all.at(f64::INFINITY);
        self.all.time_of(never + NEGLIGIBLE).unwrap_or(1.0)
    }
}
