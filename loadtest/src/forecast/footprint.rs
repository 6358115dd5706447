//! How many different keys clients use in a given time. That tells how long a fleet keeps an item, and so
//! how long a simulation must run. Time is counted in recorded requests.

use super::gaps::Survival;
use super::traffic::Traffic;

/// The curves reach this multiple of the recording's length: ten weeks for a recording of one minute.
const HORIZON: f64 = 1e5;
/// Gaps that end later than all but this share of the requests do not matter.
const NEGLIGIBLE: f64 = 0.001;

/// The gaps of each kind and of all keys, extended beyond the recording.
#[derive(Debug, Clone)]
pub(super) struct Footprint {
    pub(super) kinds: Vec<Survival>,
    pub(super) all: Survival,
    /// The share of the fleet's keys that was recorded.
    recorded: f64,
}

impl Footprint {
    /// `steepness` is that of [`Gaps::until`](super::gaps::Gaps::until).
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

    /// The time after which no key comes back any more.
    pub(super) fn last_return(&self) -> f64 {
        let never = self.all.at(f64::INFINITY);
        self.all.time_of(never + NEGLIGIBLE).unwrap_or(1.0)
    }
}
