//! How long a node was stopped. Times to live run on during that time, whatever happened to the wall clock.

use serde::{Deserialize, Serialize};

/// How far the wall clock may have gone back over a reboot, for small corrections.
const CLOCK_SLACK_SECONDS: u64 = 10;

/// A point in time, by the wall clock and by the time since the machine booted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Moment {
    /// The wall clock time, in Unix seconds.
    pub(crate) wall: u64,
    /// The kernel's boot id and the machine's uptime in seconds, if known.
    pub(crate) boot: Option<(String, u64)>,
}

impl Moment {
    /// Returns the seconds since `earlier`, or `None` if that is unknown because the wall clock went back
    /// across a reboot.
    ///
    /// If the wall clock and the uptime disagree, the longer time counts, because an item may expire early
    /// but not late.
    pub(super) fn since(&self, earlier: &Self) -> Option<u64> {
        let by_wall = self.wall.saturating_sub(earlier.wall);
        match (&self.boot, &earlier.boot) {
            // Both clocks count whole seconds, so they may differ by one.
            (Some((boot, up)), Some((same, was_up))) if boot == same && up >= was_up => {
                Some(by_wall.max((up - was_up).saturating_sub(1)))
            }
            _rebooted => (earlier.wall.saturating_sub(self.wall) <= CLOCK_SLACK_SECONDS).then_some(by_wall),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_was_set_back_does_not_lengthen_times_to_live() {
        let at = |wall, boot: &str, up| Moment {
            wall,
            boot: Some((boot.to_owned(), up)),
        };
        let stop = at(5_000, "a", 100);
        for (start, away) in [
            (at(5_030, "a", 130), Some(30)),
            (at(1_430, "a", 130), Some(29)),
            (at(8_630, "a", 130), Some(3_630)),
            (at(5_030, "b", 10), Some(30)),
            (at(4_995, "b", 10), Some(0)),
            (at(1_430, "b", 10), None),
        ] {
            assert_eq!(start.since(&stop), away, "{start:?}");
        }
    }
}
