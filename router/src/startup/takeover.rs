//! Takes over from a running router without refusing any client.
//!
//! The new router first lets the old one wait for its lock holders, while that one still gets all clients. It then
//! binds the same ports (`SO_REUSEPORT`), asks the old one to drain, and waits for the
//! state directory and the admin port, which only one router can hold. New clients wait in its accept queue
//! meanwhile. The old router answers its open requests and exits.

use std::path::PathBuf;
use std::time::Duration;

use servers::clock;
use service::admin::Token;
use service::admin::client::{RequestError, request, request_within};

use super::error::StartError;
use proxy::timeouts::STALLED_LOCK_HOLD_MAX;

/// Extra time, beyond its drain timeout, that the old router gets to exit during a takeover.
pub(crate) const GRACE: Duration = Duration::from_secs(5);
/// Poll interval while waiting for the old router to exit.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Waits until the router with the admin address `predecessor` can stop without a delay. An error is ignored,
/// because [`ask_to_leave`] reports it.
pub(crate) fn prepare(predecessor: &str, token: Option<&Token>) {
    let timeout = STALLED_LOCK_HOLD_MAX + Duration::from_secs(1);
    let _ = request_within(timeout, "POST", predecessor, "/drain/prepare", "", token);
}

/// The state directory and the id of the router with the admin address `predecessor`. Releases up to 0.6.0 name no
/// directory.
pub(super) fn state_of(predecessor: &str, token: Option<&Token>) -> Option<(PathBuf, String)> {
    let answer = request("GET", predecessor, "/invalidations", "", token).ok()?;
    let answer: serde_json::Value = serde_json::from_str(&answer).ok()?;
    Some((
        answer["directory"].as_str()?.into(),
        answer["router"].as_str()?.to_owned(),
    ))
}

/// Asks the router with the admin address `predecessor` to drain and exit.
pub(crate) fn ask_to_leave(predecessor: &str, token: Option<&Token>) -> Result<(), RequestError> {
    request("POST", predecessor, "/drain", "", token).map(drop)
}

/// Retries `attempt` while the old router may still hold what it needs, for at most `timeout`.
pub(crate) fn patiently<T>(
    timeout: Duration,
    mut attempt: impl FnMut() -> Result<T, StartError>,
) -> Result<T, StartError> {
    let deadline = clock::now() + timeout;
    loop {
        match attempt() {
            Err(error) if may_pass(&error) && clock::now() < deadline => {
                std::thread::park_timeout(POLL_EVERY)
            }
            outcome => return outcome,
        }
    }
}

fn may_pass(error: &StartError) -> bool {
    match error {
        StartError::Spool(error) => error.is_retryable(),
        _ => true,
    }
}
