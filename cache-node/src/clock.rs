//! The node's only time source. Other modules take the time as an argument, so tests can control it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use protocol::UnixSeconds;

/// A clock in whole Unix seconds that never runs backwards. Like memcached, it adds monotonic time to the
/// wall clock at startup, so a wall clock step expires no items. Cheap to clone, and cheap enough to read
/// once per batch of requests.
#[derive(Debug, Clone)]
pub struct Clock(Kind);

#[derive(Debug, Clone)]
enum Kind {
    System {
        started: Instant,
        started_unix_millis: u64,
    },
    /// The Unix time in milliseconds.
    Manual(Arc<AtomicU64>),
}

impl Clock {
    /// Creates a clock that follows the system time.
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the one place that asks for the time"
    )]
    #[must_use]
    pub fn system() -> Self {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let started_unix_millis = u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX);
        Self(Kind::System {
            started: Instant::now(),
            started_unix_millis,
        })
    }

    /// Creates a test clock that only moves on [`advance`](Self::advance). Clones share the same time.
    #[must_use]
    pub fn manual(now: UnixSeconds) -> Self {
        Self(Kind::Manual(Arc::new(AtomicU64::new(now.0.saturating_mul(1000)))))
    }

    /// Advances a manual clock. Has no effect on the system clock.
    pub fn advance(&self, seconds: u64) {
        if let Kind::Manual(now) = &self.0 {
            now.fetch_add(seconds.saturating_mul(1000), Ordering::Relaxed);
        }
    }

    /// Advances a manual clock to this Unix time, unless it is past it.
    #[cfg(feature = "simulation")]
    pub(crate) fn advance_to(&self, time: Duration) {
        if let Kind::Manual(now) = &self.0 {
            now.fetch_max(
                u64::try_from(time.as_millis()).unwrap_or(u64::MAX),
                Ordering::Relaxed,
            );
        }
    }

    /// Returns the current Unix time in whole seconds.
    #[must_use]
    pub fn now(&self) -> UnixSeconds {
        match &self.0 {
            Kind::System {
                started,
                started_unix_millis,
            } => {
                let millis = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
                UnixSeconds(started_unix_millis.saturating_add(millis) / 1000)
            }
            Kind::Manual(now) => UnixSeconds(now.load(Ordering::Relaxed) / 1000),
        }
    }

    /// The wall clock, which may have been corrected since this clock started.
    pub(crate) fn wall(&self) -> UnixSeconds {
        match self.0 {
            Kind::System { .. } => Self::system().now(),
            Kind::Manual(_) => self.now(),
        }
    }

    /// Returns the kernel's boot id and the machine's uptime in seconds. `None` for a test clock, or if
    /// `/proc` does not provide them.
    pub(crate) fn boot(&self) -> Option<(String, u64)> {
        if matches!(self.0, Kind::Manual(_)) {
            return None;
        }
        let id = host::boot_id()?;
        let uptime = std::fs::read_to_string("/proc/uptime").ok()?;
        Some((id, uptime.split('.').next()?.parse().ok()?))
    }

    /// How long the clock has shown its present second. `None` for a manual clock.
    pub(crate) fn part_of_second(&self) -> Option<Duration> {
        matches!(self.0, Kind::System { .. }).then(|| Duration::new(0, self.since_epoch().subsec_nanos()))
    }

    /// The current Unix time with millisecond precision.
    pub(crate) fn since_epoch(&self) -> Duration {
        match &self.0 {
            Kind::System {
                started,
                started_unix_millis,
            } => Duration::from_millis(*started_unix_millis) + started.elapsed(),
            Kind::Manual(now) => Duration::from_millis(now.load(Ordering::Relaxed)),
        }
    }
}

/// Measures elapsed time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stopwatch(Instant);

impl Stopwatch {
    #[expect(
        clippy::disallowed_methods,
        reason = "this is the one place that asks for the time"
    )]
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn elapsed(self) -> Duration {
        self.0.elapsed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manual_clock_stands_still_and_moves_with_its_clones() {
        let clock = Clock::manual(UnixSeconds(1_700_000_000));
        let other = clock.clone();
        assert_eq!(other.now(), UnixSeconds(1_700_000_000));
        clock.advance(61);
        assert_eq!(other.now(), UnixSeconds(1_700_000_061));
    }

    #[test]
    fn the_system_clock_gives_a_plausible_time_and_does_not_run_backwards() {
        let clock = Clock::system();
        let first = clock.now();
        assert!(first > UnixSeconds(1_700_000_000));
        assert!(clock.now() >= first);
    }
}
