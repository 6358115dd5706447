//! Polls for a condition with a deadline, instead of sleeping for a fixed time.

use std::time::Duration;

use crate::clock::{now, pause};

/// The interval between attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Retries `attempt` until it returns `Ok`. After `deadline`, panics with `what` and the last error.
#[track_caller]
pub fn eventually<T>(deadline: Duration, what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let started = now();
    loop {
        let last = match attempt() {
            Ok(value) => return value,
            Err(last) => last,
        };
        assert!(
            started.elapsed() < deadline,
            "not within {deadline:?}: {what}; last seen: {last}"
        );
        pause(POLL_INTERVAL);
    }
}
