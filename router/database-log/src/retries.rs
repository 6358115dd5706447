//! The wait between attempts to read the log.

use std::time::{Duration, Instant};

use servers::clock;
use tokio::time::sleep;
use tracing::error;

use super::error::FollowError;
use super::log::Role;
use super::sink::ChangeSink;
use super::url::DatabaseUrl;

/// Initial and maximum backoff after a database error.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// The minimum pause after an error that only an operator can fix. It spares the database a burst of failed
/// logins.
const REFUSED_MIN: Duration = Duration::from_secs(1);

/// Exponential backoff between attempts to read the log.
pub(crate) struct Retries {
    wait: Duration,
    /// When the last attempt to connect to the database began.
    began: Instant,
    /// The error that was logged last.
    logged: String,
}

impl Default for Retries {
    fn default() -> Self {
        Self {
            wait: RETRY_MIN,
            began: clock::now(),
            logged: String::new(),
        }
    }
}

impl Retries {
    /// Logs the error unless it is a repeat, then sleeps for the backoff time.
    pub(crate) async fn wait(&mut self, database: &dyn ChangeSink, url: &DatabaseUrl, error: FollowError) {
        database.status().set_role(Role::Disconnected);
        if self.began.elapsed() > 2 * RETRY_MAX {
            *self = Self::default();
        }
        let pause = self.pause_after(&error);
        let error = error.to_string();
        if self.logged != error {
            error!(database = %url.shown(), error, "cannot read the log of the database: trying again");
            self.logged.clone_from(&error);
        }
        *database.status().error.lock() = Some(error);
        sleep(pause).await;
        self.began = clock::now();
    }

    /// Returns the pause before the next attempt, and doubles the one after it.
    fn pause_after(&mut self, error: &FollowError) -> Duration {
        let pause = match error.is_retryable() {
            true => self.wait,
            false => self.wait.max(REFUSED_MIN),
        };
        self.wait = (pause * 2).min(RETRY_MAX);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::{FollowError, Retries};

    #[test]
    fn an_error_that_needs_an_operator_skips_the_quick_attempts() {
        for (error, pauses_ms) in [
            (FollowError::Interrupted(String::new()), [100, 200, 400, 800]),
            (FollowError::Refused(String::new()), [1000, 2000, 4000, 5000]),
        ] {
            let mut retries = Retries::default();
            assert_eq!(
                pauses_ms.map(|_| retries.pause_after(&error).as_millis()),
                pauses_ms
            );
        }
    }
}
