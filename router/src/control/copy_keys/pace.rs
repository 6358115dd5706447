//! Decides how fast the router copies items, by what that does to its clients' requests. This module does no I/O and
//! reads no clock.
//!
//! A reply is *slow* if it takes more than twice the 99th percentile from just before the copying. The pace halves
//! when more than one reply in 200 is slow, and grows otherwise.

use std::time::{Duration, Instant};

use service::histogram::Totals;

/// Paces, in items per second. A large item counts as one for each `ITEM_BYTES`.
const RATE_MIN: u64 = 20_000;
const RATE_MAX: u64 = 10_000_000;
/// The pace that estimates assume for a router without clients.
const RATE_USUAL: u64 = 250_000;
/// The first pace. It is also the highest while only other routers have clients, whose replies this one cannot see.
const RATE_BLIND: u64 = 100_000;
pub(super) const ITEM_BYTES: u64 = 4096;
/// A batch takes about this share of a second, so that a slow pace also keeps a server busy only briefly.
const BATCHES_PER_SECOND: u64 = 500;
/// How often the pace is judged.
const WINDOW: Duration = Duration::from_millis(200);
/// A pause after which copying begins anew.
const PAUSE: Duration = Duration::from_secs(5);
/// How often the usual latency is taken while nothing is copied.
const USUAL_EVERY: Duration = Duration::from_secs(1);
/// The fewest replies that give a 99th percentile, and what counts as slow without one.
const USUAL_REPLIES_MIN: u64 = 200;
const SLOW_MICROS: u64 = 2000;
/// Fewer slow replies than this in a window are chance.
const SLOW_REPLIES_MIN: u64 = 3;

/// The time for these items and bytes from each server, at the usual pace without clients and at the slowest. `rate` is
/// `--migration-rate`.
pub(crate) fn expected_seconds(servers: &[(u64, u64)], rate: Option<u32>) -> [u64; 2] {
    let work: u64 = servers
        .iter()
        .map(|(items, bytes)| items + bytes / ITEM_BYTES)
        .sum();
    let fastest = work.div_ceil(RATE_USUAL);
    let Some(rate) = rate else {
        return [fastest, work.div_ceil(RATE_MIN)];
    };
    let longest = servers.iter().map(|(items, _)| items.div_ceil(rate.into())).max();
    [fastest.max(longest.unwrap_or(0)); 2]
}

#[derive(Debug)]
pub(super) struct Pace {
    rate: u64,
    slow_micros: u64,
    /// When the usual latency was last looked at, and the latencies that it does not count.
    rested_at: Option<Instant>,
    earlier: Totals,
    /// When the items that were copied so far are paid for.
    free_at: Option<Instant>,
    /// When the window began, the servers' latencies until then, and the items copied since.
    began: Option<Instant>,
    latencies: Totals,
    items: u64,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            rate: RATE_BLIND,
            slow_micros: SLOW_MICROS,
            rested_at: None,
            earlier: Totals::default(),
            free_at: None,
            began: None,
            latencies: Totals::default(),
            items: 0,
        }
    }
}

impl Pace {
    pub(super) fn batch_keys(&self) -> usize {
        usize::try_from(self.rate / BATCHES_PER_SECOND).unwrap_or(usize::MAX)
    }

    /// Learns the usual latency from the latest replies, unless items are being copied. Older ones could be those of a
    /// bulk load, which would make every reply seem quick.
    pub(super) fn note_usual(&mut self, now: Instant, latencies: impl FnOnce() -> Totals) {
        if self.rested_at.is_some_and(|at| now < at + USUAL_EVERY) {
            return;
        }
        let (all, is_copying) = (latencies(), self.began.is_some_and(|began| now < began + PAUSE));
        let latest = all.since(&self.earlier);
        self.rested_at = Some(now);
        if is_copying {
            self.earlier = all;
        } else if latest.count() >= USUAL_REPLIES_MIN {
            (self.slow_micros, self.earlier) = (2 * latest.quantile(0.99), all);
        }
    }

    /// Books `items`, and returns when the next batch may begin. `latencies` are those of all replies of servers to
    /// clients' requests since the router started.
    pub(super) fn spend(
        &mut self,
        items: u64,
        now: Instant,
        is_alone: bool,
        latencies: impl FnOnce() -> Totals,
    ) -> Instant {
        let lasted = self
            .began
            .map_or(PAUSE, |began| now.saturating_duration_since(began));
        if lasted >= WINDOW {
            let all = latencies();
            if lasted < PAUSE {
                self.judge(&all.since(&self.latencies), lasted, is_alone);
            } else {
                self.rate = RATE_BLIND;
            }
            (self.began, self.latencies, self.items) = (Some(now), all, 0);
        }
        self.items += items;
        let cost = Duration::from_micros(items.saturating_mul(1_000_000) / self.rate);
        // The time that the batch took counts, but a pause is not made up for.
        let free_at = self.free_at.map_or(now, |free_at| (free_at + cost).max(now));
        *self.free_at.insert(free_at)
    }

    fn judge(&mut self, replies: &Totals, lasted: Duration, is_alone: bool) {
        let slow = replies.count() - replies.up_to(self.slow_micros);
        let reached = self.items.saturating_mul(1000) / u64::try_from(lasted.as_millis()).unwrap_or(u64::MAX);
        let rate = match replies.count() {
            0 if is_alone => self.rate * 4,
            0 => RATE_BLIND,
            all if slow >= SLOW_REPLIES_MIN && slow * 200 > all => self.rate.min(reached) / 2,
            _ => self.rate + self.rate / 8,
        };
        self.rate = rate.clamp(RATE_MIN, RATE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use service::histogram::Histogram;

    use super::{Pace, RATE_BLIND, RATE_MAX, RATE_MIN, Totals, USUAL_EVERY, WINDOW};

    /// The pace after ten seconds. In each window, clients get `replies`, of which `slow` take ten times as long.
    fn rate(is_alone: bool, replies: u64, slow: u64) -> u64 {
        let (mut pace, mut now, seen) = (Pace::default(), servers::clock::now(), Histogram::default());
        let totals = || {
            let mut totals = Totals::default();
            seen.add_to(&mut totals);
            totals
        };
        // A bulk load comes before the usual traffic.
        for (count, micros) in [(100_000, 5000), (1000, 100)] {
            (0..count).for_each(|_| seen.record(micros));
            pace.note_usual(now, totals);
            now += USUAL_EVERY;
        }
        for _ in 0..50 {
            pace.spend(pace.rate / 5, now, is_alone, totals);
            pace.note_usual(now, totals);
            (0..replies).for_each(|reply| seen.record(if reply < slow { 1000 } else { 100 }));
            now += WINDOW;
        }
        pace.rate
    }

    #[test]
    fn the_pace_falls_only_while_clients_suffer() {
        assert_eq!(rate(true, 0, 0), RATE_MAX);
        assert_eq!(rate(false, 0, 0), RATE_BLIND);
        assert_eq!(rate(false, 1000, 5), RATE_MAX);
        assert_eq!(rate(true, 2, 2), RATE_MAX);
        assert_eq!(rate(true, 1000, 20), RATE_MIN);
    }
}
