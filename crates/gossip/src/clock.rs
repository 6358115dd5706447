//! The only module that reads the system clocks.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::member::Now;

/// The source of this machine's monotonic time and Unix time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Clock {
    started: Instant,
}

#[expect(
    clippy::disallowed_methods,
    reason = "this is the one place that asks for the time"
)]
impl Clock {
    pub(crate) fn start() -> Self {
        Self {
            started: Instant::now(),
        }
    }

    pub(crate) fn now(&self) -> Now {
        Now {
            monotonic: self.started.elapsed(),
            unix: SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default(),
        }
    }

    /// Converts a monotonic `time` of this clock to an `Instant`.
    pub(crate) fn at(&self, time: Duration) -> Instant {
        self.started + time
    }
}
