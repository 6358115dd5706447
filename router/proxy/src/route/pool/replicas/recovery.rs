//! Finishes a [staged write](super::staged) whose router has died or was paused. The write may have been acknowledged, so
//! its stage becomes the key's value. The recovering router has the key's lease, and has found no visible item.
//!
//! ```text
//! 1  all, at once   adopt 93 KEY      the stage gets a new id, so its writer can no longer end it
//! 2                 the replicas that do not answer are announced
//! 3  the others     ms KEY … C93      they get the value of the winner
//! 4  the winner     ms KEY … C93      last, so that a second recovery would choose the same value
//! ```

use std::rc::Rc;
use std::time::Duration;

use protocol::stage::{Answer, Step, id_of, is_id};
use servers::clock::Micros;

use super::lease::KeyLease;
use super::missed::Missed;
use super::placeholders;
use super::replica::{Replica, ask_all};
use crate::route::engine::TaskContext;
use crate::route::engine::task::unix;
use crate::route::pool::held::{Held, is_done};
use crate::wire::reply::Reply;
use crate::wire::request::{CopiedItem, OwnedRequest, Steps};

/// An adopted stage.
struct Candidate<'m> {
    replica: &'m Replica,
    age: Duration,
    had_item: bool,
    /// The item that it leaves.
    item: Option<CopiedItem>,
}

/// One attempt to recover a key.
pub(super) struct Recovery<'m, 'r> {
    /// All servers of the key.
    pub everyone: &'r [&'m Replica],
    /// Those that may be read, each with what it has shown.
    pub seen: &'r [(&'m Replica, Held)],
    pub lease: &'r KeyLease<'m>,
    pub request: &'r OwnedRequest,
    pub cx: &'r TaskContext,
}

impl<'m> Recovery<'m, '_> {
    /// Returns whether the key has its value again. Otherwise the replicas must be read anew.
    pub(super) async fn run(&self, missed: &mut Missed<'m>) -> bool {
        let id = id_of(host::random::u64());
        let adopted_at = self.cx.now();
        let Some(mut stages) = self.adopt(id, missed).await else {
            return false;
        };
        // An acknowledged write is older than any stage that has followed it, or it is what that stage has found.
        stages.sort_by_key(|stage| (stage.had_item, stage.age));
        let Some(winner) = stages.pop() else {
            return false;
        };
        missed.announce(self.request, self.cx).await;
        if missed.has_failed_to_announce()
            || self.lease.may_have_ended()
            || !winner.replica.may_read(&self.request.key)
        {
            return false;
        }
        let Some(settle) = self.settling(id, &winner, adopted_at).map(Rc::new) else {
            return false;
        };
        let others = Vec::from_iter(stages.iter().map(|stage| stage.replica));
        if !self.settle_others(&others, &settle, missed).await {
            return false;
        }
        let reply = winner.replica.ask(&settle, self.cx).await;
        let is_recovered = is_done(&reply);
        self.cx
            .worker()
            .counters
            .stages_recovered
            .add(is_recovered.into());
        if matches!(reply, Reply::Failed { .. }) {
            missed.add(winner.replica, reply);
        }
        is_recovered
    }

    /// Step 1. Returns `None` if a replica has failed, or has changed since it was read.
    async fn adopt(&self, id: u64, missed: &mut Missed<'m>) -> Option<Vec<Candidate<'m>>> {
        let changes = || -> u64 {
            self.seen
                .iter()
                .map(|(replica, _)| replica.account.changes())
                .sum()
        };
        let changes_before = changes();
        let steps = Steps::of(self.request);
        let key = &self.request.key;
        let mut asked = Vec::new();
        for &(replica, held) in self.seen {
            // The write that has left this placeholder has had its time.
            if let Held::Placeholder(cas) = held
                && !is_id(cas)
            {
                drop(replica.ask(&Rc::new(self.request.give_back(cas)?), self.cx));
            }
            if replica.has_stages() {
                let lease = self.lease.unique_at(replica)?;
                let adopt = Rc::new(steps.other(&Step::Adopt { id, lease, key }));
                asked.push((replica, replica.ask(&adopt, self.cx)));
            }
        }
        let mut stages = Vec::new();
        let mut is_complete = true;
        for (replica, reply) in asked {
            let reply = reply.await;
            match reply.answer() {
                Some(Answer::Adopted { age, had_item, item }) => stages.push(Candidate {
                    replica,
                    age,
                    had_item,
                    item: item.map(|item| CopiedItem {
                        flags: item.flags,
                        ttl: item.ttl.map(u64::from),
                        data: item.data.to_vec().into(),
                        is_stale: false,
                    }),
                }),
                Some(Answer::Empty) => {}
                Some(_) => is_complete = false,
                None => {
                    is_complete = false;
                    missed.add(replica, reply);
                }
            }
        }
        (is_complete && changes() == changes_before).then_some(stages)
    }

    /// The request that replaces an adopted stage with the winner's item. The wait for the announcement does not extend its TTL.
    fn settling(&self, id: u64, winner: &Candidate<'m>, adopted_at: Micros) -> Option<OwnedRequest> {
        let waited = Duration::from_micros(self.cx.now().0.saturating_sub(adopted_at.0));
        let value = winner.item.clone().and_then(|mut item| {
            item.ttl = item.ttl.map(|ttl| ttl.saturating_sub(waited.as_secs()));
            Some((item.flags, item.exptime(unix())?, item.data))
        });
        match value {
            Some(value) => self.request.store_under(id, &value),
            None => self.request.give_back(id),
        }
    }

    /// Step 3. A server that this router may not read can show a stale value to others, so the key is deleted there.
    async fn settle_others(
        &self,
        staged: &[&'m Replica],
        settle: &Rc<OwnedRequest>,
        missed: &mut Missed<'m>,
    ) -> bool {
        let missed_before = missed.replicas().len();
        let mut are_settled = true;
        for (reply, replica) in ask_all(staged, settle, self.cx).into_iter().zip(staged) {
            let reply = reply.await;
            are_settled &= !reply.failed();
            if matches!(reply, Reply::Failed { .. }) {
                missed.add(replica, reply);
            }
        }
        for replica in self.everyone {
            if !missed.has(replica) && self.seen.iter().all(|(seen, _)| !seen.is(replica)) {
                placeholders::delete(replica, self.request, missed, self.cx).await;
            }
        }
        are_settled && missed.replicas().len() == missed_before
    }
}
