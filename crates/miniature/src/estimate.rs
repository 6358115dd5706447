//! The result for one layout: a hit rate with its range, or the reason why there is none.

use crate::counts::Reads;

/// A wider range is no forecast.
const WIDTH_MAX: f64 = 0.1;

/// What makes a range wide.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Doubt {
    /// Clients read more keys round and round than fit.
    Loop,
    /// Many gets miss keys that the log has not had before.
    Scan,
    /// The parts of the log differ.
    Unsettled,
    #[default]
    ShortLog,
}

/// The change of the hit rate in another layout, and by how much the true one can be lower or higher.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Shift {
    pub(crate) change: f64,
    pub(crate) below: f64,
    pub(crate) above: f64,
    /// The largest part of that range.
    pub(crate) doubt: Doubt,
    /// Whether the layout has more room for each key, so that it cannot lose hits. Otherwise it cannot gain any.
    pub(crate) has_more_room: bool,
}

/// The hit rate of a layout.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Estimate {
    pub hit_rate: f64,
    pub range: [f64; 2],
    /// Why there is no forecast. The range then has the limits for any traffic, and the hit rate is the lower one.
    pub doubt: Option<Doubt>,
}

impl Shift {
    /// A loss of this share of all gets, which is known without a replay.
    #[must_use]
    pub fn loss(share: f64) -> Self {
        Self {
            change: -share,
            ..Self::default()
        }
    }

    /// The lower of two changes, neither of which is known exactly.
    pub(crate) fn min(self, other: Self) -> Self {
        let change = self.change.min(other.change);
        let low = |shift: &Self| shift.change - shift.below;
        let lowest = if low(&other) < low(&self) { other } else { self };
        let highest = (self.change + self.above).min(other.change + other.above);
        Self {
            change,
            below: change - low(&lowest),
            above: highest - change,
            ..lowest
        }
    }

    /// Adds the change to the hit rate of the `reads` in which it was measured.
    pub(crate) fn added_to(self, reads: Reads) -> Estimate {
        let now = reads.hit_rate();
        let chance = reads.chance();
        let hit_rate = (now + self.change).clamp(0.0, 1.0);
        let range = [
            hit_rate - self.below.hypot(chance),
            hit_rate + self.above.hypot(chance),
        ];
        let [low, high] = range.map(|end| end.clamp(0.0, 1.0));
        if self == Self::default() || self.doubt != Doubt::Loop && high - low <= WIDTH_MAX {
            return Estimate {
                hit_rate,
                range: [low, high],
                doubt: None,
            };
        }
        let range = match self.has_more_room {
            true => [(now - chance).max(0.0), 1.0],
            false => [0.0, (now + chance).min(1.0)],
        };
        Estimate {
            hit_rate: range[0],
            range,
            doubt: Some(self.doubt),
        }
    }
}
