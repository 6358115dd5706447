//! One member's part in a group.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use host::disk::Disk;
use openraft::async_runtime::WatchReceiver as _;
use openraft::type_config::alias;
use openraft::vote::RaftLeaderId as _;
use openraft::{Membership, RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tracing::warn;

use crate::file::Saved;
use crate::lines::Lines;
use crate::log::Log;
use crate::office::{Office, Raft};
use crate::peers::Peers;
use crate::types::{COMMIT_MAX, GroupId, LogId, NodeId, Records, Snapshot, Types, Voter, Voters, config};
use crate::wire::{Call, Dial, Outcome, Reply, Request, encode};

/// The pause between two attempts to write to a disk that has failed.
const DISK_PAUSE: Duration = Duration::from_secs(1);

pub struct Setup {
    pub disk: Disk,
    pub directory: PathBuf,
    pub dial: Dial,
    /// Returns this member. Its name can change.
    pub describe: Box<dyn Fn() -> Voter + Send + Sync>,
}

/// It answers and votes only while it [runs](Self::run).
pub struct Node {
    peers: Arc<Peers>,
    raft: Mutex<Option<Raft>>,
    office: watch::Sender<Option<Arc<Office>>>,
}

impl Node {
    fn new(saved: Saved, setup: Setup) -> Self {
        Self {
            peers: Arc::new(Peers {
                group: saved.group,
                id: saved.id,
                log: Log::new(saved, setup.disk, &setup.directory),
                dial: setup.dial,
                describe: setup.describe,
                is_stopping: AtomicBool::new(false),
                has_ended: watch::Sender::new(false),
                heard: Mutex::default(),
                news: Notify::new(),
            }),
            raft: Mutex::default(),
            office: watch::Sender::new(None),
        }
    }

    /// The node in the state directory, if there is one. This blocks.
    pub fn open(setup: Setup) -> Option<Self> {
        Some(Self::new(
            Saved::read(setup.disk.files(), &setup.directory)?,
            setup,
        ))
    }

    /// Saves a new node. With `records`, it founds `group` as its only voter, and otherwise it waits for a leader.
    pub async fn create(setup: Setup, group: GroupId, records: Option<Records>) -> io::Result<Self> {
        let id = host::random::u64();
        let mut saved = Saved {
            group,
            id,
            ..Saved::default()
        };
        if let Some(records) = records {
            // The first entry counts as purged, so each further node begins with a snapshot.
            let first = Some(LogId::new(
                alias::LeaderIdOf::<Types>::new(0, id).to_committed(),
                0,
            ));
            saved.voters = Voters::new(
                first,
                Membership::from(BTreeMap::from([(id, (setup.describe)())])),
            );
            saved.purged = first;
            saved.applied = first;
            saved.records = records;
        }
        let node = Self::new(saved, setup);
        node.peers.log.save().await.map(|()| node)
    }

    pub fn group(&self) -> GroupId {
        self.peers.group
    }

    pub fn id(&self) -> NodeId {
        self.peers.id
    }

    /// The committed records, as far as this node knows them.
    pub fn records(&self) -> Records {
        self.peers.log.lock().records.clone()
    }

    /// The names of the voters, with the index of the entry that has them. During a change, they are the new ones.
    pub fn voters(&self) -> (u64, BTreeMap<NodeId, String>) {
        let voters = self.peers.log.lock().newest_voters();
        let ids = voters.get_joint_config().last().cloned().unwrap_or_default();
        let nodes = voters.nodes().filter(|(id, _)| ids.contains(id));
        let names = nodes.map(|(id, logged)| (*id, logged.name.clone()));
        (voters.log_id().map_or(0, |log_id| log_id.index), names.collect())
    }

    /// Updates the address of the node `id`. The log has an outdated one if that member's address has changed.
    pub fn note_place(&self, id: NodeId, voter: &Voter) {
        self.peers.note_place(id, voter);
    }

    /// Asks the leader to give this member's vote to a spare one.
    pub fn announce_stop(&self) {
        self.peers.is_stopping.store(true, Ordering::Relaxed);
    }

    /// The office of this node while it leads.
    pub fn offices(&self) -> watch::Receiver<Option<Arc<Office>>> {
        self.office.subscribe()
    }

    /// Ends the node for good, and removes its file.
    pub async fn remove(&self) {
        self.peers.has_ended.send_replace(true);
        self.peers.log.remove().await;
    }

    /// Returns when the node is removed, or turns out to have been reverted.
    pub async fn run(&self) {
        let mut has_ended = self.peers.has_ended.subscribe();
        let mut is_first = true;
        while !*has_ended.borrow() {
            tokio::select! {
                biased;
                _ = has_ended.wait_for(|has_ended| *has_ended) => {}
                () = self.run_raft(std::mem::take(&mut is_first)) => {}
            }
            self.office.send_replace(None);
            let raft = self.raft.lock().take();
            if let Some(raft) = raft {
                let _has_failed = raft.shutdown().await;
            }
        }
    }

    /// Returns when Raft must start anew, as a follower: its disk has failed, or it is a leader that cannot commit.
    async fn run_raft(&self, is_first: bool) {
        let log = &self.peers.log;
        // Raft takes what it finds for durable.
        while !is_first && log.save().await.is_err() {
            sleep(DISK_PAUSE).await;
        }
        // With a committed vote, a former leader would go on leading, and a follower would wait for one.
        log.lock().vote.iter_mut().for_each(|vote| vote.committed = false);
        let lines = Lines(Arc::clone(&self.peers));
        let raft = match Raft::new(self.peers.id, Arc::new(config()), lines, log.clone(), log.clone()).await {
            Ok(raft) => raft,
            Err(error) => {
                warn!(%error, "this voter's log is unusable: it gets the records from the others");
                self.peers.has_ended.send_replace(true);
                return;
            }
        };
        *self.raft.lock() = Some(raft.clone());
        if is_first {
            // After a restart of all members, there is no leader to wait for. Otherwise the pre-vote fails.
            let _has_failed = raft.trigger().elect(true).await;
        }
        let mut metrics = raft.metrics();
        loop {
            let (is_running, term) = {
                let now = metrics.borrow_watched();
                (
                    now.running_state.is_ok(),
                    (now.state == ServerState::Leader).then_some(now.current_term),
                )
            };
            match term {
                _ if !is_running => return sleep(DISK_PAUSE).await,
                Some(term) if !self.lead(&raft, term).await => return,
                Some(_) => {}
                None if metrics.changed().await.is_err() => return sleep(DISK_PAUSE).await,
                None => {}
            }
        }
    }

    /// Holds the office of `term`. Returns whether Raft knows that it has ended.
    async fn lead(&self, raft: &Raft, term: u64) -> bool {
        let office = Arc::new(Office::new(raft.clone(), Arc::clone(&self.peers), term));
        // Once an own entry is applied, so are those of all earlier leaders.
        let is_settled = |now: &RaftMetrics<Types>| {
            now.current_term != term || now.last_applied.is_some_and(|last| last.leader_id.term == term)
        };
        let is_in_time = raft
            .wait(Some(COMMIT_MAX))
            .metrics(is_settled, "own entry")
            .await
            .is_ok();
        if is_in_time && office.is_current() {
            self.office.send_replace(Some(Arc::clone(&office)));
            office.await_end().await;
            self.office.send_replace(None);
        }
        !office.leads()
    }

    /// Returns the reply to another node's request.
    pub async fn answer(
        &self,
        Request {
            group,
            to,
            from,
            call,
        }: Request,
    ) -> String {
        let peers = &*self.peers;
        if group != peers.group
            || to.is_some_and(|to| to != peers.id)
            || !peers.check_own_saves(from.your_saves)
        {
            return Request::refusal();
        }
        let raft = self.raft.lock().clone().filter(|_| peers.admit(&from));
        let outcome = match raft {
            _ if to.is_none() => Some(Outcome::Enlisted),
            Some(raft) => {
                peers.note_place(from.id, &from.voter);
                carry_out(&raft, call).await
            }
            None => None,
        };
        encode(&Reply::Some((
            peers.introduce(Some(from.id)),
            outcome.unwrap_or(Outcome::Ignored),
        )))
    }
}

/// `None` if Raft has stopped.
async fn carry_out(raft: &Raft, call: Call) -> Option<Outcome> {
    Some(match call {
        Call::Enlist => Outcome::Enlisted,
        Call::Append(request) => raft.append_entries(request).await.ok()?.into(),
        Call::PreVote(request) => Outcome::Voted(raft.pre_vote(request).await.ok()?),
        Call::Vote(request) => Outcome::Voted(raft.vote(request).await.ok()?),
        Call::Snapshot(vote, meta, snapshot) => Outcome::Installed(
            raft.install_full_snapshot(vote, Snapshot { meta, snapshot })
                .await
                .ok()?,
        ),
        Call::Transfer(request) => Outcome::Transferred(raft.handle_transfer_leader(request).await.ok()?),
    })
}
