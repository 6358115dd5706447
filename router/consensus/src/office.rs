//! What a leader can do in its term.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use host::clock;
use openraft::async_runtime::WatchReceiver as _;
use openraft::{ChangeMembers, Instant as _, RaftMetrics, ServerState};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::lines::exchange;
use crate::log::Log;
use crate::peers::Peers;
use crate::types::{COMMIT_MAX, Change, NodeId, Records, Types, UNHEARD_MAX, Voter};
use crate::wire::Call;

pub(crate) type Raft = openraft::Raft<Types, Log>;

/// A voter that has not answered for this long should be replaced. A reboot of a virtual machine can be over by then.
const SILENT_MAX: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    Leader,
    Fit,
    /// It is stopping, has been silent for 10 s, or has lost its log.
    Gone,
}

/// A voter, as the leader sees it.
#[derive(Debug, Clone)]
pub struct Sitting {
    pub id: NodeId,
    pub voter: Voter,
    pub health: Health,
}

pub struct Office {
    raft: Raft,
    peers: Arc<Peers>,
    term: u64,
    began: Instant,
    /// Whether a change has failed, so that the leader does not know the records any more.
    has_failed: watch::Sender<bool>,
}

impl Office {
    pub(crate) fn new(raft: Raft, peers: Arc<Peers>, term: u64) -> Self {
        Self {
            raft,
            peers,
            term,
            began: clock::now(),
            has_failed: watch::Sender::new(false),
        }
    }

    /// It starts at 1, and no other office of the group has it.
    pub const fn term(&self) -> u64 {
        self.term
    }

    fn is_leader_in(&self, metrics: &RaftMetrics<Types>) -> bool {
        metrics.running_state.is_ok()
            && (metrics.state, metrics.current_term) == (ServerState::Leader, self.term)
    }

    pub(crate) fn leads(&self) -> bool {
        self.is_leader_in(&self.raft.metrics().borrow_watched())
    }

    /// For how long the office lasts without another answer. `None` if it has ended.
    fn rest(&self) -> Option<Duration> {
        let metrics = self.raft.metrics();
        let now = metrics.borrow_watched();
        let unheard = match now.last_quorum_acked {
            _ if now.membership_config.voter_ids().all(|id| id == self.peers.id) => Duration::ZERO,
            Some(acked) => acked.elapsed(),
            None => clock::since(self.began),
        };
        let rest = UNHEARD_MAX.checked_sub(unheard).filter(|rest| !rest.is_zero());
        rest.filter(|_| self.is_leader_in(&now) && !*self.has_failed.borrow())
    }

    /// Whether a majority has answered so recently that it has elected no other leader.
    pub fn is_current(&self) -> bool {
        self.rest().is_some()
    }

    pub(crate) async fn await_end(&self) {
        let mut changes = self.raft.server_metrics();
        let mut has_failed = self.has_failed.subscribe();
        while let Some(rest) = self.rest() {
            tokio::select! {
                biased;
                changed = changes.changed() => if changed.is_err() { return },
                _ = has_failed.changed() => {}
                () = sleep(rest) => {}
            }
        }
    }

    /// Replaces all records, and returns when a majority has saved that. One call must end before the next begins. After an
    /// error, the office has ended, and the next leader may have either records.
    pub async fn commit(&self, mut new: Records) -> Result<(), String> {
        let mut records = BTreeMap::new();
        for (key, old) in &self.peers.log.lock().records {
            let value = new.remove(key);
            if value.as_ref() != Some(old) {
                records.insert(key.clone(), value);
            }
        }
        records.extend(new.into_iter().map(|(key, value)| (key, Some(value))));
        let change = Change {
            term: self.term,
            records,
        };
        let write = async {
            loop {
                match self.raft.client_write(change.clone()).await {
                    Ok(written) => return written.data,
                    // Raft refuses changes after a shorter silence than ends the office. A repeat does no harm.
                    Err(_) if self.is_current() => sleep(RETRY_PAUSE).await,
                    Err(_) => return false,
                }
            }
        };
        if timeout(COMMIT_MAX, write).await == Ok(true) {
            return Ok(());
        }
        self.has_failed.send_replace(true);
        Err("no majority of the voters has saved the change".to_owned())
    }

    /// The voters, and whether the log has exactly them, under their present names.
    pub fn voters(&self) -> (Vec<Sitting>, bool) {
        let voters = self.peers.log.lock().newest_voters();
        let ids = BTreeSet::from_iter(voters.voter_ids());
        let sitting = voters
            .nodes()
            .filter(|(id, _)| ids.contains(id))
            .map(|(id, logged)| {
                let heard = self.peers.heard.lock().get(id).cloned();
                let answered_at = heard.as_ref().and_then(|heard| heard.answered_at);
                let silence = clock::since(answered_at.map_or(self.began, |at| at.max(self.began)));
                let health = match heard {
                    _ if *id == self.peers.id => Health::Leader,
                    Some(heard) if heard.is_gone => Health::Gone,
                    _ if silence >= SILENT_MAX => Health::Gone,
                    _ => Health::Fit,
                };
                Sitting {
                    id: *id,
                    voter: self.peers.voter(*id, logged),
                    health,
                }
            });
        let sitting = Vec::from_iter(sitting);
        let logged = voters.nodes().map(|(_, logged)| &logged.name);
        let has_all_names = logged.eq(sitting.iter().map(|one| &one.voter.name));
        (sitting, voters.get_joint_config().len() == 1 && has_all_names)
    }

    /// Waits until a voter has stopped or lost its log.
    pub async fn await_news(&self) {
        self.peers.news.notified().await;
    }

    /// Asks the member at `address` for its node in this group.
    pub async fn enlist(&self, address: &str) -> Result<(NodeId, Voter), String> {
        let line = (self.peers.dial)(address);
        let reply = exchange(&self.peers, &*line, None, Call::Enlist).await?;
        let (sender, _) = reply.ok_or_else(|| format!("the member at {address} cannot vote now"))?;
        self.peers.note_place(sender.id, &sender.voter);
        Ok((sender.id, sender.voter))
    }

    /// Makes these the voters. A new one first gets the records, so that no change waits for it.
    pub async fn appoint(&self, voters: BTreeMap<NodeId, Voter>) -> Result<(), String> {
        let change = async {
            let before = self.peers.log.lock().newest_voters();
            for (id, voter) in &voters {
                if before.voter_ids().all(|sitting| sitting != *id) {
                    self.raft.add_learner(*id, voter.clone(), true).await?;
                }
            }
            let learners = before
                .membership()
                .non_write_voter_ids()
                .filter(|id| !voters.contains_key(id));
            let changes = vec![
                ChangeMembers::RemoveNodes(learners.collect()),
                ChangeMembers::SetNodes(voters.clone()),
                ChangeMembers::ReplaceAllVoters(voters.keys().copied().collect()),
            ];
            self.raft
                .change_membership(ChangeMembers::Batch(changes), false)
                .await
        };
        match timeout(COMMIT_MAX, change).await {
            Ok(changed) => changed.map(drop).map_err(|error| error.to_string()),
            Err(_late) => Err("a voter has not got the records in time".to_owned()),
        }
    }

    /// Lets the voter `to` win an election at once, and waits for the end of this office.
    pub async fn transfer(&self, to: NodeId) {
        if self.raft.trigger().transfer_leader(to).await.is_ok() {
            let _has_refused = timeout(UNHEARD_MAX, self.await_end()).await;
        }
    }
}
