//! The only module of the test crate that reads the clock or sleeps.

use std::time::{Duration, Instant};

/// Returns the current time of the monotonic clock.
#[expect(clippy::disallowed_methods, reason = "the tests' clock")]
pub fn now() -> Instant {
    Instant::now()
}

/// Sleeps for `duration`. Use it only for a poll interval or to let a TTL run out, never to wait for an
/// event.
#[expect(clippy::disallowed_methods, reason = "the tests' clock")]
pub fn pause(duration: Duration) {
    std::thread::sleep(duration);
}
