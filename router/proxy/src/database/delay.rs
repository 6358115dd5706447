//! Turns the keys with a rule into misses while the log is unread for longer than `max_delay`. The time in which the
//! router was stopped counts too.

use std::time::Duration;

use database_log::log::Role;
use database_log::saved::Folder;
use host::disk::Survives;
use servers::clock;
use tokio::time::sleep;
use tracing::{debug, error, info};

use super::Database;

/// How often the delay is compared with `max_delay`, and how often it is saved.
const CHECK_TICK: Duration = Duration::from_millis(250);
const SAVE_TICK: Duration = Duration::from_secs(2);
/// Holds the Unix second up to which the router has read the log.
const FILE: &str = "database-read.json";

impl Database {
    /// Takes over the delay of the last process, before the router answers its first get.
    pub(super) fn inherit_delay(&self) {
        let directory = if self.url.is_some() {
            self.state.as_ref()
        } else {
            None
        };
        let text = directory.and_then(|directory| std::fs::read(directory.join(FILE)).ok());
        if let Some(read_unix) = text.and_then(|text| serde_json::from_slice(&text).ok()) {
            let age = clock::unix().saturating_sub(Duration::from_secs(read_unix));
            self.log.inherit_delay(age);
            self.check_delay();
        }
    }

    pub(super) async fn save_delay(&self) {
        let (Some(Some(Folder { path, disk })), Some(_)) = (self.directory.get(), &self.url) else {
            return;
        };
        loop {
            let read_unix = clock::unix().saturating_sub(self.log.unread_for()).as_secs();
            let file = path.join(FILE);
            let text = read_unix.to_string();
            let saved = disk.run(move |files| files.replace(&file, text.as_bytes(), Survives::ProcessCrash));
            // An older file only makes the next process more careful.
            if let Err(error) = saved.await {
                debug!(%error, "cannot save the delay of the database's log");
            }
            sleep(SAVE_TICK).await;
        }
    }

    pub(super) async fn watch_delay(&self) {
        while self.positions.is_some() {
            sleep(CHECK_TICK).await;
            self.check_delay();
        }
    }

    fn check_delay(&self) {
        let Some(positions) = &self.positions else { return };
        let rules = self.rules.load_full();
        // A standby sees only what the reader has finished, which can take `repeat_after` longer.
        let grace = rules.repeat_after * u32::from(self.log.role() == Role::Standby);
        let is_behind = rules
            .max_delay
            .is_some_and(|max| self.log.unread_for() > max + grace);
        match (positions.hides_keys(), is_behind) {
            (false, true) => {
                error!("the router is more than max_delay behind the database: keys with a rule are misses");
            }
            (true, false) => info!("keys with a rule are served again"),
            _ => {}
        }
        positions.hide_keys_of(is_behind.then_some(rules));
    }
}
