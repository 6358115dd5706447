//! Deletes all cache keys of a table from the servers, after `TRUNCATE` or after missed changes. This module
//! queues a pending delete for the table's key patterns twice, `repeat_after` apart, and the ledger carries
//! both out.
//!
//! Until both pending deletes are saved, a file in the state directory lists the table, so that the next start
//! can finish the work.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use changes::Template;
use database_log::batch::Batch;
use host::disk::{Disk, Survives};
use invalidation::{Ledger, Pattern};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};
use tracing::error;

use super::key_changes::KeyChanges;

const FILE: &str = "database-missed.json";
/// The table name that stands for all tables with an invalidation rule.
pub(super) const ALL: &str = "*";
/// How long to wait for servers to delete a table's keys after the pending deletes are saved. Routers without a
/// coordinator can read those keys until they are deleted.
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How often to check whether the router knows its servers again.
const READY_TICK: Duration = Duration::from_millis(50);

/// The tables whose cache keys are not completely deleted yet. The list is saved, so that the next start can
/// finish the work.
#[derive(Debug, Clone, Default)]
pub(super) struct Note(Arc<Mutex<Tables>>);

#[derive(Debug, Default)]
struct Tables {
    /// For each table, the number of unfinished requests to delete all its keys ([`Forgetting`]).
    unfinished: BTreeMap<String, usize>,
    /// Whether the database log reader may be about to find that it missed changes. While this is set, the
    /// saved list covers all tables.
    expects_all: bool,
}

/// A guard that keeps a table in the list of unfinished tables ([`Note`]). Dropping it updates the list in
/// memory, but not the file.
#[derive(Debug)]
pub(super) struct Noted(Note, String);

impl Note {
    /// Reads the tables whose keys an earlier process did not finish deleting. An unreadable file counts as
    /// listing all tables.
    pub(super) async fn read(directory: &Path, disk: &Disk) -> Vec<String> {
        let file = directory.join(FILE);
        let tables = match disk.run(move |files| files.read(&file)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Vec::new(),
            read => read.ok().and_then(|text| serde_json::from_slice(&text).ok()),
        };
        tables.unwrap_or_else(|| vec![ALL.to_owned()])
    }

    pub(super) fn add(&self, table: String) -> Noted {
        *self.0.lock().unfinished.entry(table.clone()).or_default() += 1;
        Noted(self.clone(), table)
    }

    pub(super) fn expect_all(&self) {
        self.0.lock().expects_all = true;
    }

    pub(super) fn withdraw_all(&self) {
        self.0.lock().expects_all = false;
    }

    pub(super) async fn save(&self, directory: &Path, disk: &Disk) {
        let note = self.clone();
        let file = directory.join(FILE);
        let written = disk.run(move |files| {
            let tables = note.0.lock();
            let all = tables.expects_all.then(|| ALL.to_owned());
            let names: Vec<String> = tables.unfinished.keys().cloned().chain(all).collect();
            drop(tables);
            if !names.is_empty() {
                return files.replace(&file, &serde_json::to_vec(&names)?, Survives::ProcessCrash);
            }
            match files.remove(&file) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                removed => removed,
            }
        });
        if let Err(error) = written.await {
            error!(%error, "cannot write to the --state directory");
        }
    }
}

impl Noted {
    pub(super) fn name(&self) -> &str {
        &self.1
    }
}

impl Drop for Noted {
    fn drop(&mut self) {
        let unfinished = &mut self.0.0.lock().unfinished;
        match unfinished.get_mut(&self.1) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(unfinished.remove(&self.1)),
        }
    }
}

/// A request to delete all cache keys of one table. It counts as one delete in its batch.
#[derive(Debug)]
pub(super) struct Forgetting {
    pub templates: Vec<Template>,
    pub batch: Arc<Batch>,
    pub _noted: Noted,
    pub _room: OwnedSemaphorePermit,
}

impl Forgetting {
    /// `changes` says how the routes change keys. It is `None` while the router's list of servers may be outdated.
    pub(super) async fn run(
        &self,
        ledger: &Ledger,
        changes: impl Fn() -> Option<KeyChanges>,
        repeat_after: Duration,
    ) {
        let first = async {
            self.record(ledger, &changes).await;
            self.batch.one_applied();
        };
        let repeat = async {
            if !repeat_after.is_zero() {
                sleep(repeat_after).await;
                self.record(ledger, &changes).await;
            }
        };
        tokio::join!(biased; first, repeat);
        self.batch.one_finished();
    }

    /// Queues pending deletes for the table's key patterns on all servers. Returns once they are applied or, if
    /// they are saved on disk, after a short wait at most.
    async fn record(&self, ledger: &Ledger, changes: impl Fn() -> Option<KeyChanges>) {
        let recorded = loop {
            let Some(known) = changes() else {
                sleep(READY_TICK).await;
                continue;
            };
            let templates = self.templates.iter().map(|template| Pattern(template.literals()));
            let patterns: BTreeSet<Pattern> =
                templates.flat_map(|template| known.patterns(template)).collect();
            if patterns.is_empty() {
                return;
            }
            let recorded = ledger.record_matching(&Vec::from_iter(patterns)).await;
            if changes().is_some() {
                break recorded;
            }
        };
        let servers = ledger.servers();
        let are_saved = ledger.are_durable() && recorded.is_ok();
        let cleaned = async {
            for server in &servers {
                ledger.clean(server).await;
            }
        };
        match are_saved {
            true => timeout(SERVER_TIMEOUT, cleaned).await.unwrap_or_default(),
            false => cleaned.await,
        }
    }
}

#[cfg(test)]
mod tests {
    use host::disk::Disk;

    use super::{FILE, Note};

    #[tokio::test]
    async fn a_table_is_noted_until_its_last_forgetting_ends() {
        let (directory, disk) = (
            tempfile::tempdir().expect("a folder"),
            Disk::start().expect("a thread"),
        );
        let directory = directory.path();
        let note = Note::default();
        let saved = async || {
            note.save(directory, &disk).await;
            Note::read(directory, &disk).await
        };
        note.expect_all();
        assert_eq!(saved().await, ["*"]);
        note.withdraw_all();
        let [first, second] = [(); 2].map(|()| note.add("shop.users".to_owned()));
        drop(first);
        assert_eq!(saved().await, ["shop.users"]);
        drop(second);
        assert!(saved().await.is_empty());
        std::fs::write(directory.join(FILE), "[\"shop").expect("written");
        assert_eq!(Note::read(directory, &disk).await, ["*"]);
    }
}
