//! What a node learns of the others from their messages, and of itself: whether its log was reverted.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::log::Log;
use crate::types::{GroupId, NodeId, Voter};
use crate::wire::{Dial, Sender};

/// A node remembers this many others, and then only the voters.
const HEARD_MAX: usize = 64;

#[derive(Debug, Clone)]
pub(crate) struct Heard {
    /// These are newer than what the log says, if the member has moved. Only replies give the name, because a clone
    /// sends its first requests under that of its original.
    pub address: String,
    pub name: Option<String>,
    pub answered_at: Option<Instant>,
    /// Whether the member is stopping, or another one answers at its address.
    pub is_gone: bool,
}

pub(crate) struct Peers {
    pub group: GroupId,
    pub id: NodeId,
    pub log: Log,
    pub dial: Dial,
    pub describe: Box<dyn Fn() -> Voter + Send + Sync>,
    pub is_stopping: AtomicBool,
    /// Whether the node has ended for good.
    pub has_ended: watch::Sender<bool>,
    pub heard: Mutex<BTreeMap<NodeId, Heard>>,
    /// Is notified when a node has gone.
    pub news: Notify,
}

impl Peers {
    pub(crate) fn introduce(&self, to: Option<NodeId>) -> Sender {
        let your_saves = to.and_then(|to| self.log.lock().saves_of.get(&to).copied());
        Sender {
            id: self.id,
            voter: (self.describe)(),
            is_stopping: self.is_stopping.load(Ordering::Relaxed),
            saves: self.log.durable_saves(),
            your_saves: your_saves.unwrap_or(0),
        }
    }

    /// Ends the node if another one has seen a later state of it, whose votes and entries it has forgotten.
    pub(crate) fn check_own_saves(&self, seen: u64) -> bool {
        if seen > self.log.lock().saves {
            self.has_ended.send_replace(true);
        }
        !*self.has_ended.borrow()
    }

    /// Returns whether the message is of the sender's newest state.
    pub(crate) fn admit(&self, sender: &Sender) -> bool {
        let mut saved = self.log.lock();
        let known = saved.saves_of.entry(sender.id).or_default();
        *known = sender.saves.max(*known);
        *known == sender.saves
    }

    pub(crate) fn note(&self, id: NodeId, voter: &Voter, edit: impl FnOnce(&mut Heard)) {
        let mut all = self.heard.lock();
        if all.len() > HEARD_MAX {
            let voters = self.log.lock().newest_voters();
            all.retain(|id, _| voters.get_node(id).is_some());
        }
        let heard = all.entry(id).or_insert_with(|| Heard {
            address: voter.address.clone(),
            name: None,
            answered_at: None,
            is_gone: false,
        });
        let was_gone = heard.is_gone;
        edit(heard);
        if heard.is_gone && !was_gone {
            self.news.notify_one();
        }
    }

    pub(crate) fn note_place(&self, id: NodeId, voter: &Voter) {
        self.note(id, voter, |heard| heard.address.clone_from(&voter.address));
    }

    /// The member that runs the node `id`, which the log gives as `logged`.
    pub(crate) fn voter(&self, id: NodeId, logged: &Voter) -> Voter {
        if id == self.id {
            return (self.describe)();
        }
        match self.heard.lock().get(&id) {
            Some(heard) => Voter {
                name: heard.name.as_ref().unwrap_or(&logged.name).clone(),
                address: heard.address.clone(),
            },
            None => logged.clone(),
        }
    }
}
