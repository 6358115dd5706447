//! The hit rate of several routers.
//!
//! A router's counts begin with its process. A sum over the last minute would lack the gets before a restart, and give
//! the seconds after it the weight of a minute. So the hit rate covers only the time that all routers have counted.

use serde::{Deserialize, Serialize};

const SECONDS_MAX: f64 = 60.0;

/// The gets of one router's clients in the last `seconds`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Gets {
    pub seconds: f64,
    pub hits: f64,
    pub misses: f64,
}

impl Gets {
    /// Adds up the routers. Each has its gets in several spans of time, the shortest first.
    #[must_use]
    pub fn sum(routers: &[Vec<Self>]) -> Self {
        let longest = routers.iter().filter_map(|spans| Some(spans.last()?.seconds));
        let seconds = longest.fold(SECONDS_MAX, f64::min);
        let mut sum = Self {
            seconds,
            ..Self::default()
        };
        for spans in routers {
            let part = Self::within(spans, seconds);
            sum.hits += part.hits;
            sum.misses += part.misses;
        }
        sum
    }

    /// Interpolates between the two nearest spans.
    fn within(spans: &[Self], seconds: f64) -> Self {
        let mut shorter = Self::default();
        for longer in spans {
            if longer.seconds > seconds {
                let share = (seconds - shorter.seconds) / (longer.seconds - shorter.seconds);
                return Self {
                    seconds,
                    hits: shorter.hits + share * (longer.hits - shorter.hits),
                    misses: shorter.misses + share * (longer.misses - shorter.misses),
                };
            }
            shorter = *longer;
        }
        shorter
    }

    /// `spans`, or for a router of an earlier release, which reports none, the span of its rates.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "a few seconds")]
    pub fn or_rates(
        spans: &[Self],
        uptime_seconds: u64,
        hits_per_second: f64,
        misses_per_second: f64,
    ) -> Vec<Self> {
        if !spans.is_empty() {
            return spans.to_vec();
        }
        let seconds = (uptime_seconds as f64).clamp(1.0, SECONDS_MAX);
        vec![Self {
            seconds,
            hits: hits_per_second * seconds,
            misses: misses_per_second * seconds,
        }]
    }

    /// `None` without gets.
    #[must_use]
    pub fn hit_rate(&self) -> Option<f64> {
        let gets = self.hits + self.misses;
        (gets > 0.0).then(|| self.hits / gets)
    }
}
