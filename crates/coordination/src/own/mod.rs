//! The router's built-in coordination store. It is kept in memory, and also in a file if it must survive a
//! restart.

mod file;
pub mod served;
pub mod table;

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use host::disk::Disk;
use parking_lot::Mutex;
use servers::clock;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped, WATCH_MAX};
use file::File;
use table::Table;

#[derive(Debug)]
pub struct Own {
    table: Mutex<Table>,
    file: Option<File>,
    revision: watch::Sender<Revision>,
}

impl Own {
    /// Opens the built-in coordination store. With a disk and a folder, it is loaded from and saved to that folder.
    pub fn open(saved_in: Option<(&Disk, &Path)>) -> Self {
        let file = saved_in.map(|(disk, folder)| File::in_folder(disk, folder));
        let saved = file.as_ref().and_then(File::read);
        let table = saved.unwrap_or_else(Table::after_all_earlier);
        Self {
            revision: watch::Sender::new(table.revision()),
            table: Mutex::new(table),
            file,
        }
    }

    /// Runs `work` on the current records. It copies them only if a session must end first.
    fn look<T>(&self, work: impl FnOnce(&Table) -> T) -> Result<T, StoreError> {
        let table = self.table.lock();
        if table.is_current(clock::now()) {
            return Ok(work(&table));
        }
        drop(table);
        self.with(|table| Ok(work(table)))
    }

    /// Runs `work` on the current records, and saves the result.
    fn with<T>(&self, work: impl FnOnce(&mut Table) -> Result<T, StoreError>) -> Result<T, StoreError> {
        let mut table = self.table.lock();
        let mut changed = table.clone();
        changed.expire(clock::now());
        let answer = work(&mut changed)?;
        if changed.revision() != table.revision()
            && let Some(file) = &self.file
        {
            // A change that cannot be saved is not applied. No thread that serves clients takes this lock.
            let kept = file.write(&changed);
            kept.map_err(|error| StoreError::Refused(format!("{}: {error}", file.path().display())))?;
        }
        self.revision.send_replace(changed.revision());
        *table = changed;
        Ok(answer)
    }
}

#[async_trait]
impl Store for Own {
    async fn read(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.look(|table| table.read(prefix))
    }

    async fn swap(&self, swap: Swap) -> Result<Swapped, StoreError> {
        self.with(|table| table.swap(swap))
    }

    /// Waits for a change of any record. It ignores the prefix, because the built-in store holds few other
    /// records.
    async fn watch(&self, _prefix: &str, since: Revision) -> Result<(), StoreError> {
        let changed = async {
            let mut revision = self.revision.subscribe();
            loop {
                let next_end = self.look(Table::next_end)?;
                let rest = next_end.map_or(WATCH_MAX, |end| end.saturating_duration_since(clock::now()));
                tokio::select! {
                    biased;
                    // This cannot fail, because we own the sender.
                    _ = revision.wait_for(|revision| *revision > since) => return Ok(()),
                    () = sleep(rest) => {}
                }
            }
        };
        timeout(WATCH_MAX, changed).await.unwrap_or(Ok(()))
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, StoreError> {
        let id = SessionId(host::random::u64() >> 1);
        self.with(|table| {
            table.open_session(id, ttl, clock::now());
            Ok(id)
        })
    }

    async fn renew(&self, session: SessionId) -> Result<(), StoreError> {
        self.with(|table| table.renew(session, clock::now()))
    }
}
