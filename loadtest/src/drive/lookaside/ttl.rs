//! Chooses TTLs and computes the earliest time at which an item can expire.

use cache_node::embedded::{Jitter, JitterMode};
use protocol::Exptime;
use rand::RngExt;

use crate::scenario::Ttl;
use crate::workload::arrival::Nanos;
use crate::workload::seed::Random;

/// Number of trace rows to replay before the replay speed can be estimated.
const ROWS_MIN: u64 = 1_000;
const PASSED_MS_MIN: f64 = 10_000.0;
/// The longest relative TTL, 30 days. memcached reads a larger exptime as a Unix time.
const RELATIVE_TTL_MAX: u32 = 30 * 86_400;

/// Scales a trace's TTLs to the replay speed. Otherwise nothing would expire when an hour of traffic is
/// replayed in a minute.
#[derive(Debug, Default)]
pub(super) struct TraceTime {
    /// The factor by which TTLs are scaled until the replay speed is measured. `None` if the requests have no
    /// timestamps.
    pub(super) expected: Option<f64>,
    rows: u64,
    began: Nanos,
    last_ms: u32,
    passed_ms: f64,
    took_ms: f64,
}

impl TraceTime {
    /// Records that the trace row with the timestamp `at_ms` is sent at `now`, to measure the replay speed.
    pub(super) fn note(&mut self, at_ms: u32, now: Nanos) {
        if self.rows == 0 {
            (self.began, self.last_ms) = (now, at_ms);
        }
        self.rows += 1;
        // When a trace repeats, its elapsed time keeps accumulating.
        self.passed_ms += f64::from(at_ms.saturating_sub(self.last_ms));
        self.last_ms = at_ms;
        self.took_ms = now.saturating_sub(self.began) as f64 / 1e6;
    }

    /// The factor by which TTLs are scaled: the replay's elapsed time divided by the trace's elapsed time.
    pub(super) fn factor(&self) -> f64 {
        // Trust the measured speed only after enough trace time, because many traces have only whole seconds.
        let is_measured = self.rows >= ROWS_MIN && self.passed_ms >= PASSED_MS_MIN && self.took_ms > 0.0;
        match is_measured {
            true => self.took_ms / self.passed_ms,
            false => self.expected.unwrap_or(1.0),
        }
    }

    /// Returns the scaled TTL. A nonzero TTL stays at least one second, and is not made an absolute time.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "floats saturate"
    )]
    pub(super) fn scale(&self, ttl: u32) -> u32 {
        match ttl {
            0 => 0,
            ttl => ((f64::from(ttl) * self.factor()).round() as u32).clamp(1, RELATIVE_TTL_MAX),
        }
    }
}

/// Jitter that makes a TTL shorter or longer by up to this fraction.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "floats saturate"
)]
pub(super) fn symmetric(share: f64) -> Jitter {
    Jitter {
        permille: (share * 1000.0).round() as u32,
        mode: JitterMode::Symmetric,
    }
}

/// Applies jitter to a TTL in seconds, as a server does.
pub(super) fn jittered(ttl: u32, jitter: Jitter, random: &mut Random) -> u32 {
    u32::try_from(jitter.apply(Exptime(ttl.into()), random.random()).0).unwrap_or(ttl)
}

/// Draws the TTL in seconds for one store: the scenario's TTL with `jitter`. 0 means no expiry.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "floats saturate"
)]
pub(super) fn draw(ttl: Option<&Ttl>, jitter: Jitter, random: &mut Random) -> u32 {
    let Some(ttl) = ttl else { return 0 };
    let base = ttl.base.map_or_else(
        || {
            let mut left: f64 = random.random();
            let drawn = ttl.mix.iter().find(|one| {
                left -= one.share;
                left < 0.0
            });
            drawn.or(ttl.mix.last()).map_or(1.0, |one| one.ttl.as_secs_f64())
        },
        |base| base.0.as_secs_f64(),
    );
    jittered((base.round() as u32).max(1), jitter, random)
}

/// The earliest second at which an item stored or touched at `now` can expire. Nodes may shorten the TTL by
/// the fraction `early`. 0 means never, so an item with a TTL gets at least 1.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "floats saturate"
)]
pub(super) fn earliest_expiry(now: Nanos, ttl: u32, early: f64) -> u32 {
    if ttl == 0 {
        return 0;
    }
    (now as f64 / 1e9 + f64::from(ttl) * (1.0 - early) - 1.0).max(1.0) as u32
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{TraceTime, draw, earliest_expiry, symmetric};
    use crate::scenario::{Time, Ttl, TtlShare};
    use crate::workload::seed::stream;

    #[test]
    fn a_ttl_is_the_scenarios_with_its_jitter_or_one_of_several() {
        let ttl = Ttl {
            base: Some(Time(Duration::from_secs(1_000_000))),
            mix: Vec::new(),
            jitter: None,
        };
        let mut random = stream(1, "ttl", 0);
        let drawn: Vec<u32> = (0..20_000)
            .map(|_| draw(Some(&ttl), symmetric(0.1), &mut random))
            .collect();
        let within = |from: u32, to: u32| drawn.iter().filter(|ttl| (from..to).contains(ttl)).count();
        assert_eq!(within(900_000, 1_100_001), 20_000);
        // A quarter of the range should get a quarter of the draws, within four standard deviations.
        assert!(
            within(900_000, 950_000).abs_diff(5_000) < 245,
            "{}",
            within(900_000, 950_000)
        );
        let share = |seconds, share| TtlShare {
            ttl: Duration::from_secs(seconds),
            share,
        };
        let mixed = Ttl {
            base: None,
            mix: vec![share(60, 0.7), share(600, 0.3)],
            jitter: None,
        };
        let long = (0..10_000)
            .filter(|_| draw(Some(&mixed), symmetric(0.0), &mut random) == 600)
            .count();
        assert!(long.abs_diff(3_000) < 184, "{long}");
        assert_eq!(draw(None, symmetric(0.1), &mut random), 0);
    }

    #[test]
    fn the_ttls_of_a_trace_keep_pace_with_its_replay() {
        // The trace has 100 rows per second and is replayed 100 times faster.
        let mut time = TraceTime {
            expected: Some(0.02),
            ..TraceTime::default()
        };
        assert_eq!(time.scale(3_600), 72, "also those of the first rows");
        (0..50_000_u32).for_each(|row| time.note(row * 10, u64::from(row) * 100_000));
        assert_eq!(time.scale(3_600), 36);
        assert_eq!(time.scale(0), 0, "never stays never");
        assert_eq!(time.scale(5), 1);
    }

    #[test]
    fn nothing_is_called_expired_before_a_node_may_have_let_it_go() {
        let at_10s = 10_000_000_000;
        assert_eq!(earliest_expiry(at_10s, 60, 0.1), 63);
        assert_eq!(earliest_expiry(at_10s, 60, 0.0), 69);
        assert_eq!(earliest_expiry(0, 1, 0.5), 1, "0 would be never");
        assert_eq!(earliest_expiry(at_10s, 0, 0.1), 0);
    }
}
