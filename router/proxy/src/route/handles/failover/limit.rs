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

/// The tokens of one worker, or `None` before its first request. They outlast a new configuration, which would
/// otherwise fill the bucket.
pub(super) type Bucket = Cell<Option<f64>>;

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
    pub(super) fn request(&self, bucket: &Bucket) {
        let tokens = bucket.get().unwrap_or(self.burst);
        bucket.set(Some((tokens + self.rate).min(self.burst)));
    }

    /// Takes a token for one failover. Returns false if none is left.
    pub(super) fn allows(&self, bucket: &Bucket) -> bool {
        let left = bucket.get().unwrap_or(self.burst) - 1.0;
        if left >= 0.0 {
            bucket.set(Some(left));
        }
        left >= 0.0
    }
}

#[cfg(test)]
mod tests {
    use super::{Bucket, FailoverLimit};

    #[test]
    fn a_new_limit_does_not_fill_the_bucket() {
        let bucket = Bucket::default();
        let of = |burst| FailoverLimit { rate: 0.5, burst };
        let allowed = |limit: FailoverLimit| (0..9).filter(|_| limit.allows(&bucket)).count();
        assert_eq!([of(4.0), of(4.0), of(6.0)].map(allowed), [4, 0, 0]);
        (0..8).for_each(|_| of(2.0).request(&bucket));
        assert_eq!(allowed(of(2.0)), 2);
    }
}
