//! The only module that reads the system clocks. Other code gets the time from here.

use std::time::{Duration, Instant, SystemTime};

/// Returns the current monotonic time.
#[expect(clippy::disallowed_methods, reason = "this is the clock")]
#[inline]
pub fn now() -> Instant {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return tokio::time::Instant::now().into_std();
    }
    Instant::now()
}

/// The time that has passed since `earlier`. `Instant::elapsed` would read the system's clock.
#[inline]
pub fn since(earlier: Instant) -> Duration {
    now().saturating_duration_since(earlier)
}

/// Returns the current Unix time, for timestamps that people or other machines read. It jumps when the clock is corrected.
#[expect(clippy::disallowed_methods, reason = "this is the clock")]
pub fn unix() -> Duration {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return crate::simulation::unix();
    }
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
}

/// Microseconds since the first call in this process. Comparable between threads.
pub fn micros() -> u64 {
    static START: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(now);
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return u64::try_from(crate::simulation::elapsed_here().as_micros()).unwrap_or(u64::MAX);
    }
    u64::try_from(now().duration_since(*START).as_micros()).unwrap_or(u64::MAX)
}

/// Time since a worker's start, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Micros(pub u64);

impl Micros {
    pub fn after(self, span: Duration) -> Self {
        let span = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(span))
    }
}
