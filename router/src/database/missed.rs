//! Removes stale values after the router has missed database changes, by deleting all keys that match the
//! rules of the affected tables.
//!
//! A file in the state folder lists the tables until that is done, so that the work continues after a
//! restart.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use atomic_file::Survives;
use changes::{MissedChanges, Table};
use database_log::batch::{Batch, Stage};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;
use tracing::{error, info, warn};

use super::{Database, Durability, InvalidateError, UnlessAllAnswer};

const FILE: &str = "database-missed.json";
/// The table name that stands for all tables with an invalidation rule.
const ALL: &str = "*";
/// How long to wait before retrying when the deletes did not reach all servers.
const RETRY: Duration = Duration::from_secs(5);

/// The tables whose changes were missed, and whose cache keys must all be deleted.
#[derive(Debug, Default)]
pub(super) struct Missed {
    file: Option<PathBuf>,
    /// How often each table has missed changes. The count detects a new gap that occurs while its keys are
    /// being deleted.
    tables: Mutex<BTreeMap<String, u64>>,
    changed: Notify,
}

impl Missed {
    /// Loads the tables that an earlier process had not finished.
    pub(super) fn open(state: Option<&Path>) -> Self {
        let file = state.map(|folder| folder.join(FILE));
        let found = file.as_deref().and_then(|file| fs::read(file).ok());
        let found: Vec<String> = found
            .and_then(|text| serde_json::from_slice(&text).ok())
            .unwrap_or_default();
        Self {
            file,
            tables: Mutex::new(found.into_iter().map(|table| (table, 1)).collect()),
            changed: Notify::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tables.lock().is_empty()
    }

    /// Saves "all tables" in advance, in case the process is killed before it calls [`Missed::add`].
    pub(super) fn expect(&self) {
        let tables = self.tables.lock();
        self.keep(tables.keys().map(String::as_str).chain([ALL]));
    }

    /// Undoes `expect`, because no changes were missed after all.
    pub(super) fn withdraw(&self) {
        self.keep(self.tables.lock().keys().map(String::as_str));
    }

    fn add(&self, table: Option<&Table>) {
        let table = table.map_or_else(|| ALL.to_owned(), Table::to_string);
        let mut tables = self.tables.lock();
        *tables.entry(table).or_default() += 1;
        self.keep(tables.keys().map(String::as_str));
        self.changed.notify_one();
    }

    /// Removes the finished tables, unless they have missed changes again.
    fn remove(&self, done: &BTreeMap<String, u64>) {
        let mut tables = self.tables.lock();
        tables.retain(|table, times| done.get(table) != Some(times));
        self.keep(tables.keys().map(String::as_str));
    }

    /// Saves the table list atomically.
    fn keep<'t>(&self, tables: impl Iterator<Item = &'t str>) {
        let Some(file) = &self.file else { return };
        let tables: Vec<&str> = tables.collect();
        let written = || -> io::Result<()> {
            if tables.is_empty() {
                return match fs::remove_file(file) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                    _ => Ok(()),
                };
            }
            file.parent().map_or(Ok(()), fs::create_dir_all)?;
            atomic_file::replace(file, &serde_json::to_vec(&tables)?, Survives::ProcessCrash)
        };
        if let Err(error) = written() {
            error!(%error, "cannot write to the --state folder");
        }
    }
}

impl Database {
    /// Reports that changes to a table, or to all tables, were missed. Unless the rules say to only report
    /// this, the tables' keys are deleted in the background.
    pub(super) fn record_missed(&self, table: Option<&Table>, reason: &str) {
        self.log.gaps.add(1);
        let tables = table.map_or_else(|| "all tables with a rule".to_owned(), Table::to_string);
        match self.rules.load().missed_changes {
            MissedChanges::Delete => {
                error!(%tables, reason, "the router has missed changes of the database: deleting all keys of these tables");
                if let Some(positions) = &self.positions {
                    positions.forget();
                }
                self.missed.add(table);
            }
            MissedChanges::Report => {
                error!(%tables, reason, "the router has missed changes of the database: empty the cache servers to remove old values");
                self.missed.withdraw();
            }
        }
    }

    /// Deletes the keys of tables with missed changes, and retries until it has reached all servers.
    pub(super) async fn delete_missed(self: Arc<Self>) {
        // Delete at once on the reachable servers, and again when all are back. Deleting on every retry would
        // keep the cache empty.
        let mut is_first = true;
        let mut told = String::new();
        loop {
            let tables = self.missed.tables.lock().clone();
            if tables.is_empty() {
                if let Some(positions) = &self.positions {
                    positions.trust();
                }
                self.missed.changed.notified().await;
                is_first = true;
                continue;
            }
            let unless = match std::mem::take(&mut is_first) {
                true => UnlessAllAnswer::DeleteSome,
                false => UnlessAllAnswer::DeleteNone,
            };
            if unless == UnlessAllAnswer::DeleteSome || self.server_down().is_none() {
                match self.delete_tables(&tables, unless).await {
                    Ok(()) => {
                        info!("all keys of tables with missed changes are deleted");
                        self.missed.remove(&tables);
                        told.clear();
                        continue;
                    }
                    Err(InvalidateError::Stopping) => return,
                    Err(error) => {
                        let why = error.to_string();
                        if told != why {
                            warn!(why, "old values may be left at some servers: trying again");
                            told = why;
                        }
                    }
                }
            }
            sleep(RETRY).await;
        }
    }

    async fn delete_tables(
        &self,
        tables: &BTreeMap<String, u64>,
        unless: UnlessAllAnswer,
    ) -> Result<(), InvalidateError> {
        let rules = self.rules.load_full();
        let batch = Batch::new();
        for name in tables.keys() {
            let table = Table::new(name.split('.'));
            let forms = match name.as_str() {
                ALL => rules.all().cloned().collect(),
                _ => rules.of(&table).cloned().collect(),
            };
            self.delete_all(name, forms, &batch, Durability::Log, unless)
                .await?;
        }
        batch.seal();
        let mut stage = batch.stage();
        let finished = stage.wait_for(|stage| *stage == Stage::Finished).await;
        finished.map(drop).map_err(|_closed| InvalidateError::Stopping)
    }
}

#[cfg(test)]
mod tests {
    use changes::Table;

    use super::Missed;

    #[test]
    fn tables_are_remembered_until_their_keys_are_deleted() {
        let folder = tempfile::TempDir::new().expect("a scratch folder");
        let open = || Missed::open(Some(folder.path()));
        let missed = open();
        assert!(missed.is_empty());
        missed.expect();
        assert!(!open().is_empty(), "a killed process leaves its note");
        missed.withdraw();
        assert!(open().is_empty());

        let users = Table::new(["shop", "users"]);
        missed.add(Some(&users));
        let first = missed.tables.lock().clone();
        missed.add(Some(&users));
        missed.remove(&first);
        assert!(!open().is_empty(), "it was missed again meanwhile");
        let second = missed.tables.lock().clone();
        missed.remove(&second);
        assert!(missed.is_empty() && open().is_empty());
    }
}
