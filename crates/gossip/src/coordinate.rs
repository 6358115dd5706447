//! Network coordinates: the distance between two members estimates their round-trip time. Follows Dabek et
//! al., "Vivaldi" (SIGCOMM 2004), with heights that model each host's access link.

use std::time::Duration;

/// How far one round-trip measurement may move a network coordinate and its error estimate. Both values come
/// from the Vivaldi paper.
const STEP: f32 = 0.25;
/// Smallest round-trip time that is used, in milliseconds. Shorter times are measurement noise.
const TIME_MIN: f32 = 0.01;
/// Maximum plausible round-trip time. A longer one indicates a slow machine, not distance.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(2);

/// A network coordinate, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Coordinate {
    pub(crate) place: [f32; 2],
    /// Latency of the host's access link.
    pub(crate) height: f32,
    /// The relative error of estimates. 1 means that nothing is known yet.
    pub(crate) error: f32,
}

impl Default for Coordinate {
    fn default() -> Self {
        Self {
            place: [0.0; 2],
            height: TIME_MIN,
            error: 1.0,
        }
    }
}

impl Coordinate {
    /// Returns the network coordinate, or `None` if one of its components is out of range.
    pub(crate) fn checked(self) -> Option<Self> {
        let limit = TIME_MAX.as_secs_f32() * 1e3;
        let is_sound = self.place.iter().all(|part| part.abs() <= limit)
            && (0.0..=limit).contains(&self.height)
            && (0.0..=1.0).contains(&self.error);
        is_sound.then_some(self)
    }

    /// The estimated round-trip time to `other`.
    #[must_use]
    pub(crate) fn round_trip(&self, other: &Self) -> Duration {
        Duration::from_secs_f32(self.distance(other) / 1e3)
    }

    fn distance(&self, other: &Self) -> f32 {
        let [x, y] = [0, 1].map(|axis| self.place[axis] - other.place[axis]);
        x.hypot(y) + self.height + other.height
    }

    /// Updates the coordinate with a measured `round_trip` to `other`. `angle` is the direction to move in if
    /// both are at the same point.
    pub(crate) fn measured(&mut self, round_trip: Duration, other: &Self, angle: f32) {
        let time = (round_trip.as_secs_f32() * 1e3).max(TIME_MIN);
        let distance = self.distance(other);
        let trust = self.error / (self.error + other.error).max(f32::EPSILON);
        let error = (distance - time).abs() / time;
        self.error = (error * STEP * trust + self.error * (1.0 - STEP * trust)).min(1.0);
        let force = STEP * trust * (time - distance);
        let away = [0, 1].map(|axis| self.place[axis] - other.place[axis]);
        let length = away[0].hypot(away[1]);
        let direction = match length > f32::EPSILON {
            true => away.map(|part| part / length),
            false => [angle.cos(), angle.sin()],
        };
        for (place, part) in self.place.iter_mut().zip(direction) {
            *place += force * part;
        }
        let heights = self.height + other.height;
        self.height = (self.height + force * heights / distance.max(TIME_MIN)).max(TIME_MIN);
        if self.checked().is_none() {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::Coordinate;

    #[test]
    fn distances_become_the_times_measured() {
        // Simulate three sites with ten members each. The table gives the round-trip times between sites in
        // milliseconds.
        let times = [[0.2, 2.0, 30.0], [2.0, 0.2, 31.0], [30.0, 31.0, 0.2]];
        let time = |one: usize, other: usize| times[one % 3][other % 3];
        let mut rng = StdRng::seed_from_u64(1);
        let mut members = [Coordinate::default(); 30];
        for _ in 0..200 {
            for one in 0..30 {
                let other = (one + rng.random_range(1..30)) % 30;
                let noise = rng.random_range(0.9..1.3);
                let there = members[other];
                let round_trip = Duration::from_secs_f32(time(one, other) * noise / 1e3);
                members[one].measured(round_trip, &there, rng.random_range(0.0..6.3));
            }
        }
        for (one, other) in (0..30).flat_map(|one| (0..one).map(move |other| (one, other))) {
            let estimate = members[one].round_trip(&members[other]).as_secs_f32() * 1e3;
            let (least, most) = match time(one, other) {
                0.2 => (0.0, 4.0),
                2.0 => (0.0, 6.0),
                _ => (20.0, 45.0),
            };
            assert!(
                (least..=most).contains(&estimate),
                "{one} to {other}: {estimate} ms"
            );
        }
    }

    #[test]
    fn coordinates_out_of_range_are_refused() {
        let odd = |height, error| {
            Coordinate {
                height,
                error,
                ..Coordinate::default()
            }
            .checked()
        };
        assert!(odd(1.0, 0.5).is_some());
        for (height, error) in [
            (f32::NAN, 0.5),
            (-1.0, 0.5),
            (1e9, 0.5),
            (1.0, 7.0),
            (1.0, f32::INFINITY),
        ] {
            assert!(odd(height, error).is_none(), "{height} {error}");
        }
    }
}
