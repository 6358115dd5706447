//! The router's built-in coordination store. It is kept in memory, and also in a file or by voters if it must survive a
//! restart. A change is visible only when it is saved. Reads and renewals of sessions do not wait for that.

mod file;
pub mod proposal;
pub mod served;
pub mod table;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use host::disk::Disk;
use parking_lot::Mutex;
use servers::clock;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped, WATCH_MAX};
use file::File;
use proposal::{Proposal, Voters};
use table::Table;

#[derive(Debug)]
pub struct Own {
    saved: Arc<Saved>,
    /// It is locked for a whole change, so that each change begins with the result of the last one.
    turn: Arc<tokio::sync::Mutex<()>>,
    keeper: Keeper,
}

/// What saves the changes.
#[derive(Debug)]
enum Keeper {
    Memory,
    File(File),
    Voters(Voters),
}

#[derive(Debug)]
struct Saved {
    table: Mutex<Table>,
    revision: watch::Sender<Revision>,
    /// Whether another router has got the table.
    is_closed: AtomicBool,
}

impl Saved {
    fn replace(&self, mut changed: Table) {
        let mut table = self.table.lock();
        changed.keep_renewals_of(&table);
        self.revision.send_replace(changed.revision());
        *table = changed;
    }
}

impl Own {
    /// Opens the built-in coordination store. With a disk and a directory, it is loaded from and saved to that directory.
    pub fn open(saved_in: Option<(&Disk, &Path)>) -> Self {
        let file = saved_in.map(|(disk, directory)| File::in_directory(disk, directory));
        let saved = file.as_ref().and_then(File::read);
        let table = saved.unwrap_or_else(Table::after_all_earlier);
        Self::with(table, file.map_or(Keeper::Memory, Keeper::File))
    }

    /// The store of a leader, which begins with the committed `table`.
    pub fn of_leader(table: Table, voters: Voters) -> Self {
        Self::with(table, Keeper::Voters(voters))
    }

    fn with(table: Table, keeper: Keeper) -> Self {
        Self {
            saved: Arc::new(Saved {
                revision: watch::Sender::new(table.revision()),
                table: Mutex::new(table),
                is_closed: AtomicBool::new(false),
            }),
            turn: Arc::default(),
            keeper,
        }
    }

    /// A leader that was paused or cut off must neither show outdated records, nor renew a session.
    fn expect_current(&self) -> Result<(), StoreError> {
        match &self.keeper {
            Keeper::Voters(voters) if !(voters.is_current)() => Err(proposal::no_majority()),
            _ => Ok(()),
        }
    }

    /// Runs `work`, which changes no record, on the current records. It waits only if a session must end first.
    async fn at_once<T>(
        &self,
        work: impl FnOnce(&mut Table) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.expect_current()?;
        {
            let mut table = self.saved.table.lock();
            if table.is_current(clock::now()) {
                return work(&mut table);
            }
        }
        self.change(work).await
    }

    /// Runs `work` on the current records, and saves the result. A change that cannot be saved is not applied.
    async fn change<T>(
        &self,
        work: impl FnOnce(&mut Table) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let locked = Arc::clone(&self.turn).lock_owned().await;
        self.expect_current()?;
        if self.saved.is_closed.load(Ordering::Relaxed) {
            return Err(StoreError::Refused(
                "this router is no longer the coordinator".to_owned(),
            ));
        }
        let (mut changed, now) = {
            let table = self.saved.table.lock();
            (table.clone(), clock::now())
        };
        let before = changed.revision();
        changed.expire(now);
        let answer = work(&mut changed)?;
        let is_news = changed.revision() != before;
        let file = match &self.keeper {
            Keeper::File(file) if is_news => file.clone(),
            Keeper::Voters(voters) if is_news => {
                let proposed = Proposal::make(voters, changed, Arc::clone(&self.saved), locked);
                return proposed.await.map(|()| answer);
            }
            _ => {
                self.saved.replace(changed);
                return Ok(answer);
            }
        };
        // The disk's thread ends the change, also if the caller has stopped waiting.
        let saved = Arc::clone(&self.saved);
        let disk = file.disk().clone();
        let job = disk.run(move |files| {
            let written = file.write(files, &changed);
            written.map_err(|error| StoreError::Refused(format!("{}: {error}", file.path().display())))?;
            saved.replace(changed);
            drop(locked);
            Ok(())
        });
        job.await.map(|()| answer)
    }

    /// Waits for the change in progress, refuses all further ones, and returns the final table.
    pub async fn close(&self) -> Table {
        let _locked = self.turn.lock().await;
        self.saved.is_closed.store(true, Ordering::Relaxed);
        self.saved.table.lock().clone()
    }
}

#[async_trait]
impl Store for Own {
    async fn read(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        self.at_once(|table| Ok(table.read(prefix))).await
    }

    async fn swap(&self, swap: Swap) -> Result<Swapped, StoreError> {
        self.change(|table| table.swap(swap)).await
    }

    /// Waits for a change of any record. It ignores the prefix, because the built-in store holds few other
    /// records.
    async fn watch(&self, _prefix: &str, since: Revision) -> Result<(), StoreError> {
        let changed = async {
            let mut revision = self.saved.revision.subscribe();
            loop {
                let next_end = self.at_once(|table| Ok(table.next_end())).await?;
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
        self.change(|table| {
            table.open_session(id, ttl, clock::now());
            Ok(id)
        })
        .await
    }

    async fn renew(&self, session: SessionId) -> Result<(), StoreError> {
        self.at_once(|table| table.renew(session, clock::now())).await
    }
}

/// The place of the table, which a router can take from another one and give up. Without a directory, it is only in memory.
#[derive(Debug)]
pub struct TableFile(Option<File>);

impl TableFile {
    pub fn new(disk: &Disk, directory: Option<&Path>) -> Self {
        Self(directory.map(|directory| File::in_directory(disk, directory)))
    }

    /// `None` if the file is missing or corrupt.
    pub fn read(&self) -> Option<Table> {
        self.0.as_ref()?.read()
    }

    pub async fn save(&self, table: Table) -> io::Result<()> {
        let Some(file) = self.0.clone() else {
            return Ok(());
        };
        let disk = file.disk().clone();
        disk.run(move |files| file.write(files, &table)).await
    }

    /// A file that cannot be removed stays unused, because the router remembers whose table it has.
    pub async fn remove(&self) {
        if let Some(file) = self.0.clone() {
            let disk = file.disk().clone();
            disk.run(move |files| drop(files.remove(file.path()))).await;
        }
    }

    /// A store that begins with `table`, and saves each change here.
    pub fn serve(&self, table: Table) -> Own {
        Own::with(table, self.0.clone().map_or(Keeper::Memory, Keeper::File))
    }
}
