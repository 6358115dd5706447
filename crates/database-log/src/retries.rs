//! The wait between attempts to read the log.

use std::time::{Duration, Instant};

use servers::clock;
use tokio::time::sleep;
use tracing::error;

use super::log::Role;
use super::sink::ChangeSink;
use super::url::DatabaseUrl;

/// Initial and maximum backoff after a database error.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(5);

/// Exponential backoff between attempts to read the log.
pub(crate) struct Retries {
    wait: Duration,
    /// When the last attempt to connect to the database began.
    began: Instant,
    told: String,
}

impl Default for Retries {
    fn default() -> Self {
        Self {
            wait: RETRY_MIN,
            began: clock::now(),
            told: String::new(),
        }
    }
}

impl Retries {
    /// Logs the error unless it is a repeat, then sleeps for the backoff time.
    pub(crate) async fn wait(&mut self, database: &dyn ChangeSink, url: &DatabaseUrl, error: String) {
        database.status().set_role(Role::Disconnected);
        if self.began.elapsed() > 2 * RETRY_MAX {
            *self = Self::default();
        }
        if self.told != error {
            error!(database = %url.shown(), error, "cannot read the log of the database: trying again");
            self.told.clone_from(&error);
        }
        *database.status().error.lock() = Some(error);
        sleep(self.wait).await;
        self.wait = (self.wait * 2).min(RETRY_MAX);
        self.began = clock::now();
    }
}
