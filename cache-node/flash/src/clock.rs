//! The only place in this crate that reads the clock.

use std::time::Instant;

#[expect(clippy::disallowed_methods, reason = "the place that may")]
pub(crate) fn now() -> Instant {
    Instant::now()
}
