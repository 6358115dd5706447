//! Lets periodic tasks wake together. Waking a thread costs more than most of them do.

use std::time::{Duration, Instant};

/// The first time after `now` that lies a whole number of periods after `origin`.
#[must_use]
pub fn next_beat(origin: Instant, period: Duration, now: Instant) -> Instant {
    let passed = now.saturating_duration_since(origin).as_nanos() % period.as_nanos();
    now + period.saturating_sub(Duration::from_nanos_u128(passed))
}

#[cfg(test)]
mod tests {
    use super::{Duration, next_beat};

    #[test]
    fn tasks_that_end_at_different_times_wake_together_within_one_period() {
        let origin = crate::clock::now();
        let ms = Duration::from_millis;
        for (now, next) in [(0, 200), (3, 200), (199, 200), (200, 400), (9050, 9200)] {
            assert_eq!(next_beat(origin, ms(200), origin + ms(now)), origin + ms(next));
        }
    }
}
