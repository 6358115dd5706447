//! Chooses TTLs and computes the earliest time at which an item can expire.

use cache_node::embedded::{Jitter, JitterMode};
use protocol::Exptime;
use rand::RngExt;

use crate::scenario::Ttl;
use crate::workload::arrival::Nanos;
use crate::workload::seed::Random;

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
pub(crate) fn earliest_expiry(now: Nanos, ttl: u32, early: f64) -> u32 {
    if ttl == 0 {
        return 0;
    }
    (now as f64 / 1e9 + f64::from(ttl) * (1.0 - early) - 1.0).max(1.0) as u32
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{draw, earliest_expiry, symmetric};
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
    fn nothing_is_called_expired_before_a_node_may_have_let_it_go() {
        let at_10s = 10_000_000_000;
        assert_eq!(earliest_expiry(at_10s, 60, 0.1), 63);
        assert_eq!(earliest_expiry(at_10s, 60, 0.0), 69);
        assert_eq!(earliest_expiry(0, 1, 0.5), 1, "0 would be never");
        assert_eq!(earliest_expiry(at_10s, 0, 0.1), 0);
    }
}
