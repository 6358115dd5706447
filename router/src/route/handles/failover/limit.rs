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
    tokens: Cell<f64>,
}

impl From<WrittenLimit> for FailoverLimit {
    fn from(written: WrittenLimit) -> Self {
        let burst = written.burst.unwrap_or(BURST).max(1.0);
        Self {
            rate: written.rate.0,
            burst,
            tokens: Cell::new(burst),
        }
    }
}

impl FailoverLimit {
    /// Adds the tokens that one incoming request earns for the failover limit.
    pub(super) fn request(&self) {
        self.tokens.set((self.tokens.get() + self.rate).min(self.burst));
    }

    /// Takes a token for one failover. Returns false if none is left.
    pub(super) fn allows(&self) -> bool {
        let left = self.tokens.get() - 1.0;
        if left >= 0.0 {
            self.tokens.set(left);
        }
        left >= 0.0
    }
}
