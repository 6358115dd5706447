//! Clock access and date formatting. No other module reads the system clocks.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Returns the current time of the monotonic clock.
#[must_use]
#[expect(
    clippy::disallowed_methods,
    reason = "this module is where the program asks for the time"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Returns the time since the Unix epoch, or zero if the system clock is set before the epoch.
#[must_use]
#[expect(
    clippy::disallowed_methods,
    reason = "this module is where the program asks for the time"
)]
pub(crate) fn unix_now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Formats a Unix time for use in a directory name, such as `20261122T032947Z`.
#[must_use]
pub(crate) fn utc_stamp(unix_time: Duration) -> String {
    let time = jiff::Timestamp::UNIX_EPOCH.checked_add(unix_time);
    time.unwrap_or(jiff::Timestamp::MAX)
        .strftime("%Y%m%dT%H%M%SZ")
        .to_string()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    #[test]
    fn a_stamp_has_the_date_and_the_time_in_utc() {
        assert_eq!(
            super::utc_stamp(Duration::from_secs(1_795_318_187)),
            "20261122T032947Z"
        );
    }
}
