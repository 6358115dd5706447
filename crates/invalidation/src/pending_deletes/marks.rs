//! What routers with a coordinator tell each other: which servers have missed something, and may not be read.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use servers::clock;
use servers::server::Address;

use super::ack::AckOutcome;
use super::delete_backlog::EVERYTHING;
use super::{Ledger, finish_deletes};

/// A server that has been behind for so long is marked for other routers, even if no client waits for that.
const MARKED_AFTER_SECONDS: u64 = 3;

/// Servers are known by their addresses.
impl Ledger {
    /// The servers to be marked: those that somebody waits for, and those that are away for longer. One write that timed out is
    /// deleted before the others had heard of it.
    pub(crate) fn to_be_announced(&self) -> BTreeSet<String> {
        let mut state = self.state.lock();
        let now = clock::unix().as_secs();
        let for_all = state.waiting.iter().any(|waiting| waiting.replica.is_none());
        let awaited: BTreeSet<usize> = state
            .waiting
            .iter()
            .filter_map(|waiting| waiting.replica)
            .collect();
        for (number, held) in state.held.iter_mut().enumerate() {
            let somebody_waits = for_all || awaited.contains(&number);
            let since = held.pending.oldest_unix();
            held.is_told |= since.is_some_and(|since| somebody_waits || since + MARKED_AFTER_SECONDS < now);
        }
        let told = state.held.iter().filter(|held| held.is_told);
        told.map(|held| held.replica.address.to_string()).collect()
    }

    /// Whether anything is pending.
    pub(crate) fn are_pending(&self) -> bool {
        self.state.lock().bytes > 0
    }

    /// All other routers know that these are marked, and of no other mark.
    pub fn announced(&self, servers: &BTreeSet<String>) {
        let ready = {
            let mut state = self.state.lock();
            for held in &mut state.held {
                held.announced =
                    !held.pending.is_clear() && servers.contains(&held.replica.address.to_string());
            }
            state.release()
        };
        finish_deletes(ready);
    }

    /// Other routers have marked these, and no others, and do not mark more without this one before `until`: they are not read.
    /// Those among them that were until now.
    pub(crate) fn apply_remote_marks(&self, closed: BTreeSet<String>, until: Option<Instant>) -> Vec<String> {
        let mut state = self.state.lock();
        let mut news = Vec::new();
        for held in &state.held {
            let address = held.replica.address.to_string();
            let is_closed = closed.contains(&address);
            if is_closed && !held.replica.is_stale() {
                news.push(address);
            }
            held.replica.set(&held.replica.is_closed, is_closed);
        }
        (state.closed, state.closed_until) = (Some(closed), until);
        news
    }

    /// Others may have marked any server by now: none is read before more is known.
    pub(crate) fn expire_remote_marks(&self) {
        let mut state = self.state.lock();
        if state
            .closed_until
            .take_if(|until| *until <= clock::now())
            .is_some()
        {
            state.closed = None;
            for held in &state.held {
                held.replica.set(&held.replica.is_closed, true);
            }
        }
    }

    /// What others have marked cannot be known: what is not known to be marked is read.
    pub(crate) fn assume_no_marks(&self) {
        if self.state.lock().closed.is_none() {
            self.apply_remote_marks(BTreeSet::new(), None);
        }
    }

    /// Nobody knows any more what was pending for a server.
    pub(crate) fn flush_when_back(&self, server: &str) {
        let replica = {
            let mut state = self.state.lock();
            let number = state.number(&Address::written(server));
            Arc::clone(&state.held[number].replica)
        };
        self.enqueue(&replica, EVERYTHING, None);
    }

    /// Tells those who have waited for so long that their invalidations are not kept.
    pub(crate) fn give_up_waiting(&self, patience: Duration) {
        let now = clock::now();
        let late = {
            let mut state = self.state.lock();
            let late = state
                .waiting
                .extract_if(.., |waiting| now >= waiting.since + patience);
            late.map(|waiting| (waiting.ack, AckOutcome::Refused)).collect()
        };
        finish_deletes(late);
    }
}
