//! Decides how long a client sends nothing to a store that fails or is overloaded. This module does no I/O.

use std::time::{Duration, Instant};

/// This many failures in a row cause no pause, because a single broken connection causes them too.
const FREE_FAILURES: u32 = 2;
const PAUSE_FIRST: Duration = Duration::from_millis(250);
/// A store that has lost its data waits only one session TTL for the routers, so they must return well within it.
pub(crate) const AWAY_PAUSE_MAX: Duration = Duration::from_secs(2);
pub(crate) const OVERLOADED_PAUSE_MAX: Duration = Duration::from_secs(8);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Backoff {
    failures: u32,
    until: Option<Instant>,
    why: String,
}

impl Backoff {
    /// The last failure, while no request may be sent.
    pub(crate) fn refusal(&self, now: Instant) -> Option<String> {
        (Some(now) < self.until).then(|| self.why.clone())
    }

    /// A pause that has begun stays, because this request was sent before it.
    pub(crate) const fn succeeded(&mut self) {
        self.failures = 0;
    }

    /// `jitter` is a random number from 0 to 1.
    pub(crate) fn failed(&mut self, why: String, longest: Duration, jitter: f64, now: Instant) {
        if let Some(doublings) = self.failures.checked_sub(FREE_FAILURES) {
            let pause = longest.min(PAUSE_FIRST * (1 << doublings.min(8)));
            self.until = self.until.max(Some(now + pause.mul_f64(0.5 + jitter / 2.0)));
        }
        self.failures = self.failures.saturating_add(1);
        self.why = why;
    }

    /// Obeys the header `Retry-After`.
    pub(crate) fn retry_after(&mut self, pause: Duration, jitter: f64, now: Instant) {
        let pause = pause.min(RETRY_AFTER_MAX).mul_f64(1.0 + jitter / 4.0);
        self.until = self.until.max(Some(now + pause));
    }
}

#[cfg(test)]
mod tests {
    use super::{AWAY_PAUSE_MAX, Backoff, Duration};

    #[test]
    fn pauses_double_up_to_their_limit_and_retry_after_outlasts_a_success() {
        let mut backoff = Backoff::default();
        let now = servers::clock::now();
        for millis in [0, 0, 250, 500, 1000, 2000, 2000] {
            backoff.failed(String::new(), AWAY_PAUSE_MAX, 1.0, now);
            assert_eq!(backoff.until.unwrap_or(now) - now, Duration::from_millis(millis));
        }
        backoff.retry_after(Duration::from_secs(8), 0.0, now);
        backoff.succeeded();
        let refuses = |seconds| backoff.refusal(now + Duration::from_secs(seconds)).is_some();
        assert_eq!([7, 8].map(refuses), [true, false]);
    }
}
