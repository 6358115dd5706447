//! The only module of the test crate that reads the clock or sleeps.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Returns the current time of the monotonic clock.
#[expect(clippy::disallowed_methods, reason = "the tests' clock")]
pub fn now() -> Instant {
    Instant::now()
}

/// Returns the time of the wall clock in seconds since 1970.
#[expect(clippy::disallowed_methods, reason = "the tests' clock")]
pub fn unix_seconds() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

/// Sleeps for `duration`. Use it only for a poll interval or to let a TTL run out, never to wait for an
/// event.
#[expect(clippy::disallowed_methods, reason = "the tests' clock")]
pub fn pause(duration: Duration) {
    std::thread::sleep(duration);
}
