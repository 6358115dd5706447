//! `failover_limit` limits the share of requests that may fail over, so that a dead pool does not overload
//! the next one.

use std::cell::Cell;

use crate::route::pool::amounts::Share;

/// mcrouter's default for the `burst` of a failover limit.
const BURST: f64 = 1000.0;

#[derive(serde::Deserialize, schemars::JsonSchema)]
struct WrittenLimit {
    /// Share of all requests that may fail over, from 0 to 1.
    rate: Share,
    /// Number of requests that may fail over at once. Default: 1000.
    burst: Option<f64>,
}

/// Limit for requests that fail over. Example: `{"rate": 0.1}`
// A token bucket that is refilled per request instead of over time.
#[derive(Debug, Clone, serde::Deserialize, schemars::JsonSchema)]
#[serde(from = "WrittenLimit")]
#[schemars(with = "WrittenLimit")]
pub(super) struct FailoverLimit {
    /// Tokens per request, 0 to 1.
    rate: f64,
    burst: f64,
}

/// How many tokens a worker's bucket lacks. It outlasts a new configuration, which would otherwise fill the bucket.
pub(super) type Spent = Cell<f64>;

impl From<WrittenLimit> for FailoverLimit {
    fn from(written: WrittenLimit) -> Self {
        let burst = written.burst.unwrap_or(BURST).max(1.0);
        Self {
            rate: written.rate.0,
            burst,
        }
    }
}

impl FailoverLimit {
    /// Adds the tokens that one incoming request earns for the failover limit.
    pub(super) fn request(&self, spent: &Spent) {
        spent.set((spent.get().min(self.burst) - self.rate).max(0.0));
    }

    /// Takes a token for one failover. Returns false if none is left.
    pub(super) fn allows(&self, spent: &Spent) -> bool {
        let is_allowed = spent.get() + 1.0 <= self.burst;
        if is_allowed {
            spent.set(spent.get() + 1.0);
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::{FailoverLimit, Spent};

    #[test]
    fn a_new_limit_does_not_fill_the_bucket() {
        let (spent, of) = (Spent::default(), |burst| FailoverLimit { rate: 0.5, burst });
        let allowed = |limit: FailoverLimit| (0..9).filter(|_| limit.allows(&spent)).count();
        assert_eq!([of(4.0), of(4.0), of(6.0)].map(allowed), [4, 0, 2]);
        (0..2).for_each(|_| of(2.0).request(&spent));
        assert_eq!(allowed(of(2.0)), 1);
    }
}
