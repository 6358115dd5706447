//! Stores a marker of late stores on all owners in one round trip.
//!
//! ```text
//! all, at once   ms MARKER … ME c    or C92, with the cas unique that each owner gave this worker's last store
//! ```
//! | answers | what follows |
//! |---|---|
//! | all have stored it | nothing |
//! | the leader refuses | the followers' copies are taken back |
//! | a follower refuses an add | it may have a marker that the leader has lost. The new one is taken back, and the add takes a [turn](super::write) |
//! | a follower refuses a swap | it gets the leader's marker in a lease |
//!
//! So a follower can hold a marker for a moment that the leader never had. Clients must not see such a value, but they
//! do not read markers. `docs/model/marker_copies.rs` checks every schedule.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use ahash::AHashMap;
use bytes::Bytes;
use invalidation::MARKER_SUFFIX;

use super::missed::Missed;
use super::replica::{Replica, may_have_done};
use super::writes::Writes;
use crate::route::engine::TaskContext;
use crate::route::engine::task::join_all;
use crate::route::pool::held::Held;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest};

/// For how many markers a worker remembers the cas uniques.
const REMEMBERED_MAX: usize = 4096;

/// The owners that have stored the marker, each with its cas unique.
type Written<'m> = Vec<(&'m Replica, u64)>;

pub(super) fn is_marker_store(request: &OwnedRequest) -> bool {
    matches!(request.op, Op::Add | Op::Cas) && request.key.ends_with(MARKER_SUFFIX)
}

/// What the owners have answered to a store.
struct Uniques {
    /// In the order of the owners.
    of_owners: Vec<u64>,
    /// The worker's count of closed connections. A server that has restarted uses the same cas uniques again.
    ended: u64,
}

#[derive(Default)]
pub(super) struct MarkerStores {
    last: RefCell<AHashMap<Bytes, Uniques>>,
}

impl MarkerStores {
    pub(super) async fn store(&self, writes: &Writes, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        match self.try_at_once(writes, request, cx).await {
            Some(reply) => reply,
            None => Box::pin(writes.write(request, cx)).await,
        }
    }

    /// The request for each of `holders`. `None` if one of them is unwell, or its cas unique is unknown.
    fn stores_for(
        &self,
        holders: &[&Replica],
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Option<Vec<Rc<OwnedRequest>>> {
        let last = self.last.borrow_mut().remove(&request.key);
        let is_well = |replica: &&Replica| {
            !replica.account.is_behind.load(Ordering::Acquire)
                && !replica.is_filling()
                && replica.may_read(&request.key)
        };
        if !holders.iter().all(is_well) {
            return None;
        }
        let Some(compared) = request.cas_compared() else {
            return Some(vec![Rc::clone(request); holders.len()]);
        };
        let last =
            last.filter(|last| last.of_owners[0] == compared && last.ended == cx.connections_ended())?;
        let store = |cas: &u64| request.with_cas_compared(*cas).map(Rc::new);
        last.of_owners.iter().map(store).collect()
    }

    fn remember(&self, request: &OwnedRequest, written: &Written<'_>, ended: u64) {
        let mut last = self.last.borrow_mut();
        if last.len() >= REMEMBERED_MAX {
            last.clear();
        }
        let of_owners = written.iter().map(|(_, cas)| *cas).collect();
        last.insert(Bytes::copy_from_slice(&request.key), Uniques { of_owners, ended });
    }

    /// Returns `None` if the store has left nothing behind, and needs a lease.
    async fn try_at_once(
        &self,
        writes: &Writes,
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Option<Reply> {
        // Only a change of servers and a refill copy markers.
        let owners = Some(&*writes.owners).filter(|owners| !owners.is_changing())?;
        let holders = owners.in_order(&request.key, &request.hashed).holders;
        let stores = self.stores_for(&holders, request, cx)?;
        let leader = holders[0];
        let mut missed = Missed::new(owners);
        let ended = cx.connections_ended();
        let asked = Vec::from_iter(
            holders
                .iter()
                .zip(&stores)
                .map(|(replica, store)| replica.ask(store, cx)),
        );
        // If the leader refuses, this read shows whether it holds a marker or only a placeholder. A placeholder counts as
        // a missing marker, so a lease must then decide.
        let held = Held::at(&leader.handle, request, cx);
        let replies = join_all(asked).await;

        let mut written = Written::new();
        let mut refusing = Vec::new();
        for (&replica, reply) in holders.iter().zip(&replies) {
            match (reply.kind(), reply.meta_flag(b'c')) {
                (Kind::Stored, cas) => written.push((replica, cas.unwrap_or(0))),
                _ if replica.place == leader.place && !may_have_done(reply) => {}
                _ if matches!(reply, Reply::Failed { .. }) => missed.add(replica, reply.clone()),
                _ => refusing.push(replica),
            }
        }
        let mut answer = replies.into_iter().next()?;
        let is_final = match answer.kind() {
            _ if may_have_done(&answer) => true,
            Kind::Stored if request.op == Op::Add && !refusing.is_empty() => {
                !take_back(&written, &mut missed, request, cx).await
            }
            Kind::Stored => true,
            kind => {
                take_back(&written, &mut missed, request, cx).await;
                matches!(kind, Kind::Exists | Kind::NotStored)
                    && held
                        .await
                        .is_ok_and(|held| held.is_item() && held.refusal(request).is_some())
            }
        };
        missed.announce(request, cx).await;
        missed.answer(&mut answer, owners.ledger());
        // A server that has restarted may have been refilled with an earlier marker.
        if written.len() == holders.len() && cx.connections_ended() == ended {
            self.remember(request, &written, ended);
        } else if is_final && answer.kind() == Kind::Stored {
            answer = Box::pin(writes.equalize(request, cx)).await.unwrap_or(answer);
        }
        is_final.then_some(answer)
    }
}

/// Removes the marker from the servers that still hold it. Returns false if the first of them may have kept it, or a
/// later marker that builds on it.
async fn take_back<'m>(
    written: &Written<'m>,
    missed: &mut Missed<'m>,
    request: &OwnedRequest,
    cx: &TaskContext,
) -> bool {
    let ask = |&(replica, cas): &(&'m Replica, u64)| {
        Some((replica, replica.ask(&Rc::new(request.give_back(cas)?), cx)))
    };
    let mut is_gone = None;
    for (replica, reply) in Vec::from_iter(written.iter().filter_map(ask)) {
        let reply = reply.await;
        is_gone.get_or_insert(matches!(reply.kind(), Kind::Deleted | Kind::NotFound));
        if !matches!(reply.kind(), Kind::Deleted | Kind::NotFound | Kind::Exists) {
            missed.add(replica, reply);
        }
    }
    is_gone.unwrap_or(true)
}
