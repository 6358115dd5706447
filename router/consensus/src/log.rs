//! A node's log and records, as `openraft` uses them. Both are in memory, and are saved together.

use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_util::{Stream, StreamExt as _};
use host::disk::{Disk, Survives};
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::{EntryPayload, LogState, RaftLogReader, RaftSnapshotBuilder};
use parking_lot::{Mutex, MutexGuard};

use crate::file::{self, Saved};
use crate::types::{Entry, LogId, Records, Snapshot, SnapshotMeta, Types, Vote, Voters};

#[derive(Debug, Clone)]
pub(crate) struct Log(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    saved: Mutex<Saved>,
    /// The count of saves that the file certainly has.
    durable_saves: AtomicU64,
    /// Whether the file may belong to another node by now.
    is_closed: AtomicBool,
    disk: Disk,
    path: PathBuf,
}

impl Log {
    pub(crate) fn new(saved: Saved, disk: Disk, directory: &std::path::Path) -> Self {
        Self(Arc::new(Shared {
            durable_saves: AtomicU64::new(saved.saves),
            saved: Mutex::new(saved),
            is_closed: AtomicBool::new(false),
            disk,
            path: file::path(directory),
        }))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Saved> {
        self.0.saved.lock()
    }

    pub(crate) fn durable_saves(&self) -> u64 {
        self.0.durable_saves.load(Ordering::Relaxed)
    }

    /// The disk's thread takes the contents, so the order of two calls does not matter.
    pub(crate) async fn save(&self) -> io::Result<()> {
        let shared = Arc::clone(&self.0);
        let job = self.0.disk.run(move |files| {
            if shared.is_closed.load(Ordering::Relaxed) {
                return Err(io::Error::other("the node has left its group"));
            }
            let (saves, text) = {
                let mut saved = shared.saved.lock();
                saved.saves += 1;
                (saved.saves, saved.to_text()?)
            };
            files.replace(&shared.path, text.as_bytes(), Survives::PowerFailure)?;
            shared.durable_saves.store(saves, Ordering::Relaxed);
            Ok(())
        });
        job.await
    }

    /// A file that stays is unused, because it names its group.
    pub(crate) async fn remove(&self) {
        self.0.is_closed.store(true, Ordering::Relaxed);
        let path = self.0.path.clone();
        self.0.disk.run(move |files| drop(files.remove(&path))).await;
    }

    fn snapshot(&self) -> Snapshot {
        let saved = self.lock();
        Snapshot {
            meta: SnapshotMeta {
                last_log_id: saved.applied,
                last_membership: saved.voters.clone(),
            },
            snapshot: saved.records.clone(),
        }
    }

    /// Returns whether the entry has taken effect.
    fn apply_entry(&self, entry: Entry) -> bool {
        let mut saved = self.lock();
        saved.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(voters) => {
                saved.saves_of.retain(|id, _| voters.get_node(id).is_some());
                saved.voters = Voters::new(Some(entry.log_id), voters);
            }
            EntryPayload::Normal(change) if change.term != entry.log_id.leader_id.term => return false,
            EntryPayload::Normal(change) => {
                for (key, value) in change.records {
                    match value {
                        Some(value) => saved.records.insert(key, value),
                        None => saved.records.remove(&key),
                    };
                }
            }
        }
        true
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + openraft::OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let saved = self.lock();
        let entries = saved
            .entries
            .iter()
            .filter(|entry| range.contains(&entry.log_id.index));
        Ok(entries.cloned().collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.lock().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let saved = self.lock();
        Ok(LogState {
            last_purged_log_id: saved.purged,
            last_log_id: saved.entries.last().map(|entry| entry.log_id).or(saved.purged),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.lock().vote = Some(*vote);
        self.save().await
    }

    /// It returns before the save, so that heartbeats go on meanwhile.
    async fn append<I: IntoIterator<Item = Entry>>(
        &mut self,
        entries: I,
        flushed: IOFlushed<Types>,
    ) -> io::Result<()> {
        self.lock().entries.extend(entries);
        let log = self.clone();
        host::spawn(async move { flushed.io_completed(log.save().await) });
        Ok(())
    }

    /// The append that follows saves this.
    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let is_kept = |entry: &Entry| last.is_some_and(|last| entry.log_id.index <= last.index);
        self.lock().entries.retain(is_kept);
        Ok(())
    }

    async fn purge(&mut self, last: LogId) -> io::Result<()> {
        let mut saved = self.lock();
        saved.entries.retain(|entry| entry.log_id.index > last.index);
        saved.purged = Some(last);
        Ok(())
    }
}

impl RaftStateMachine<Types> for Log {
    type SnapshotData = Records;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Voters)> {
        let saved = self.lock();
        Ok((saved.applied, saved.voters.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + openraft::OptionalSend,
    {
        while let Some((entry, responder)) = entries.next().await.transpose()? {
            let has_effect = self.apply_entry(entry);
            if let Some(responder) = responder {
                responder.send(has_effect);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, records: Records) -> io::Result<()> {
        {
            let mut saved = self.lock();
            saved.applied = meta.last_log_id;
            saved.voters = meta.last_membership.clone();
            saved.records = records;
        }
        self.save().await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(Some(self.snapshot()).filter(|snapshot| snapshot.meta.last_log_id.is_some()))
    }
}

impl RaftSnapshotBuilder<Types> for Log {
    type SnapshotData = Records;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        Ok(self.snapshot())
    }
}
