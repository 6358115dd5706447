//! The first step of a write: takes the key's [lease](super::lease), reads what the owners hold, and chooses the leader.

use std::rc::Rc;
use std::time::Duration;

use invalidation::MARKER_SUFFIX;
use servers::clock::Micros;

use super::effect::needs_value;
use super::lease::KeyLease;
use super::line::Line;
use super::missed::Missed;
use super::owners::{Owners, Team};
use super::placeholders::{self, Placed};
use super::recovery::Recovery;
use super::replica::{Replica, copyable};
use super::rivals::Demand;
use super::uniques::{oddness, tagged};
use crate::route::engine::TaskContext;
use crate::route::engine::task::Subrequest;
use crate::route::pool::held::Held;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::Reply;
use crate::wire::request::{LEASE_TTL, Op, OwnedRequest, RequestRef, Value};

/// How long a command lets a set go first whose placeholder it has found. That set may wait for the lease of a router which has
/// stopped. A placeholder that stays longer is itself that of such a router.
const YIELD_MAX: Duration = LEASE_TTL.saturating_add(Duration::from_millis(500));
/// A batch of `add`s tries this often before it waits in line. Another router is probably creating the item, which then
/// refuses them without a lease.
const ADD_TRIES: u32 = 8;
/// A server that has been marked down for this long counts as dead.
const STALL_MAX: Duration = Duration::from_secs(10);

/// Returns the requests for one key that wait at this moment. The first is always the same.
pub(super) type Batch<'b> = &'b dyn Fn() -> Vec<Rc<OwnedRequest>>;

/// What the owners of a key hold while this router has the lease.
pub(super) struct Survey<'m> {
    pub team: Team<'m>,
    /// The holders that may be read and have answered, in order.
    pub seen: Vec<(&'m Replica, Held)>,
    /// The owner that runs the commands, and keeps its item meanwhile. It is the first one that has the item, but
    /// servers that are catching up come last.
    pub leader: &'m Replica,
    /// What the leader holds. A set does not ask.
    pub held: Held,
    /// The leader's value, if a command needs it.
    pub value: Option<Value>,
    /// The replicas that got a placeholder together with the request for the lease.
    pub placed: Option<Vec<Placed<'m>>>,
    /// When the router sent the requests that got it the lease.
    pub began: Micros,
}

impl<'m> Survey<'m> {
    /// Takes the lease, and returns the requests that have waited until then. Later ones cannot rely on these reads.
    /// Returns `None` at the deadline.
    ///
    /// A batch of `add`s does not wait for the lease if a get would find the item.
    pub(super) async fn take(
        owners: &'m Owners,
        (lease, line, deadline): (&KeyLease<'m>, &Line<'m>, Micros),
        (request, batch): (&Rc<OwnedRequest>, Batch<'_>),
        missed: &mut Missed<'m>,
        cx: &TaskContext,
    ) -> Option<(Self, Vec<Rc<OwnedRequest>>)> {
        let mut is_first = true;
        let mut unchanged = None;
        let first_try = cx.now();
        let mut add_tries = 0;
        let mut busy_before = None;
        loop {
            let mut waiting = batch();
            let is_trying = add_tries < ADD_TRIES && waiting.iter().all(|request| request.op == Op::Add);
            // A router that has the lease at some server is next anyway, and must not wait for those that wait for it.
            if !is_trying && lease.is_empty() && line.demand() == Demand::Contested {
                let everyone = owners.in_order(&request.key, &request.hashed).everyone();
                line.wait(&everyone, deadline, missed).await;
                is_first = false;
                waiting = batch();
            }
            let team = owners.of(&request.key, &request.hashed);
            let batch = waiting;
            let everyone = team.everyone();
            let stamp = || {
                everyone
                    .iter()
                    .map(|replica| replica.account.changes())
                    .sum::<u64>()
            };
            let changes = stamp();
            let ended = cx.connections_ended();
            let began = cx.now();
            // A router that asked everywhere again and again would keep the other servers' turns from its rival.
            let only_at = busy_before.take().map(|busy| [busy]);
            let asked = lease.ask(only_at.as_ref().map_or(&everyone, |busy| busy), missed);
            let had_lease = asked.is_empty();
            let looked = is_first.then(|| line.look(&everyone, missed));
            // A placeholder without the lease saves a round trip. It would disturb a rival, so only a lone set risks it.
            let is_set = std::mem::take(&mut is_first) && request.op == Op::Set && !owners.is_changing();
            let is_well = |replica: &&Replica| {
                replica.may_read(&request.key) && !replica.is_filling() && !replica.has_failed.get()
            };
            // A server that has just stalled may lack the item, so gets need the replica of another one.
            let candidates = owners.by_leadership(&team.holders, &request.into());
            let well = candidates
                .iter()
                .copied()
                .filter(|replica| is_set && is_well(replica));
            let has_stalled =
                |replica: &&Replica| cx.worker().has_seen_stall() && replica.account.is_catching_up();
            let (survey, busy) = match well.min_by_key(has_stalled) {
                Some(leader) => {
                    let followers = everyone
                        .iter()
                        .filter(|replica| !replica.is(leader) && !missed.has(replica));
                    let placeholders = placeholders::ask(
                        followers.map(|replica| (*replica, Held::Unknown)),
                        request,
                        lease,
                        cx,
                    );
                    let busy = lease.answered(asked, missed).await;
                    // Step 2 repeats a placeholder that was refused here.
                    let placed = placeholders.answered(request, lease, missed, cx).await.placed;
                    (Self::of_set(team, leader, placed, missed, began), busy)
                }
                None => {
                    let survey = Self::read(team, &candidates, &batch, missed, cx);
                    let busy = lease.answered(asked, missed).await;
                    (survey.answered(owners, request, missed, began).await, busy)
                }
            };
            if let Some(looked) = looked {
                looked.await;
            }
            if busy.is_some() && lease.must_ask_again() {
                (cx.now() < deadline).then_some(())?;
                continue;
            }
            let first = survey.seen.first().map_or(Held::Unknown, |(_, held)| *held);
            let is_refused = |add: &Rc<OwnedRequest>| add.op == Op::Add && first.refusal(add).is_some();
            match busy {
                _ if (busy.is_some() || only_at.is_some()) && batch.iter().all(is_refused) => {
                    return Some((survey.without_lease(), batch));
                }
                Some(_) if is_trying => {
                    add_tries += 1;
                    // A write that breaks a token must take its floor to all replicas, not only to the busy one.
                    busy_before = if lease.is_breaking() { None } else { busy };
                    continue;
                }
                None if only_at.is_some() => continue,
                Some(_) => line.note_rival(),
                None => line.leave(),
            }
            // After a closed connection, requests can change places. A pending delete shows a write that shared no
            // server with this one. In both cases, only a read after the lease was taken counts.
            let is_outdated =
                cx.connections_ended() != ended || stamp() != changes && survey.placed.is_none();
            unchanged.take_if(|(_, held)| *held != survey.held);
            let (since, _) = *unchanged.get_or_insert((began, survey.held));
            if let Some(busy) = busy {
                if lease.is_empty() {
                    line.wait(&everyone, deadline, missed).await;
                }
                let has_lease = lease.wait_at(busy, deadline, missed).await;
                line.note_rival();
                has_lease.then_some(())?;
            } else if is_outdated && !had_lease {
                continue;
            } else if missed.has_lacked_lease() {
                return Some((survey, batch));
            } else if (survey.awaits_lease(request, missed, cx.now()) || survey.awaits_rival(owners, request))
                && cx.now() < deadline
            {
                lease.release(missed).await;
                lease.pause(first_try).await;
            } else if survey.is_open(owners, request) && cx.now() < since.after(YIELD_MAX) {
                lease.release(missed).await;
                (cx.now() < deadline).then_some(())?;
                lease.pause(since).await;
            } else if survey.needs_recovery(request) {
                let recovery = Recovery {
                    everyone: &everyone,
                    seen: &survey.seen,
                    lease,
                    request,
                    cx,
                };
                if !Box::pin(recovery.run(missed)).await {
                    if missed.has_failed_to_announce() || lease.may_have_ended() || cx.now() >= deadline {
                        return None;
                    }
                    lease.release(missed).await;
                    lease.pause(first_try).await;
                }
            } else {
                return Some((survey, batch));
            }
        }
    }

    /// Keeps only what a get would see. The other owners may be in the middle of a write.
    fn without_lease(mut self) -> Self {
        self.seen.truncate(1);
        self
    }

    fn of_set(
        team: Team<'m>,
        leader: &'m Replica,
        placed: Vec<Placed<'m>>,
        missed: &Missed<'m>,
        began: Micros,
    ) -> Self {
        let next = team.holders.iter().copied().find(|replica| !missed.has(replica));
        Self {
            leader: match next {
                Some(next) if missed.has(leader) => next,
                _ => leader,
            },
            team,
            seen: Vec::new(),
            held: Held::Unknown,
            value: None,
            placed: Some(placed),
            began,
        }
    }

    fn read(
        team: Team<'m>,
        candidates: &[&'m Replica],
        batch: &[Rc<OwnedRequest>],
        missed: &Missed<'m>,
        cx: &TaskContext,
    ) -> Reads<'m> {
        let request = &batch[0];
        let mut wants_value = batch.iter().any(|request| needs_value(request));
        let readable = candidates.iter().copied();
        let readable = readable.filter(|replica| !missed.has(replica) && replica.may_read(&request.key));
        let ask = |replica: &'m Replica| {
            let read = match !replica.has_failed.get() && std::mem::take(&mut wants_value) {
                true => request.read_with_cas(),
                false => request.describe(),
            };
            (replica, read.map(|read| replica.ask(&Rc::new(read), cx)))
        };
        let replies = readable.map(ask).collect();
        Reads { team, replies }
    }

    /// Whether an owner that has failed with `error` may have the only copy that `request` needs. The more it looks
    /// dead, the more must speak for that, because clients must be able to create items without it.
    pub(super) fn may_lack_item(
        &self,
        owners: &Owners,
        request: &OwnedRequest,
        (slow, error): (&Replica, UpstreamError),
        cx: &TaskContext,
    ) -> bool {
        let down_at = cx.worker().marked_down_at(&slow.server);
        let looks_dead = cx.worker().cannot_connect(&slow.server);
        let is_wary = owners.are_members && !host::without(host::Rule::LoneMissesAreDistrusted);
        // Deletes that have come since then show that the other machine runs, or that this one was cut off.
        let has_lost_items_since = |replica: &Replica| {
            let down_for = cx.now().0.saturating_sub(down_at.unwrap_or_default().0);
            is_wary
                && replica
                    .account
                    .has_had_deletes_within(Duration::from_micros(down_for))
        };
        let may_lack_it = |(replica, held): &(&Replica, Held)| match error {
            _ if host::without(host::Rule::LastCopyStays) => false,
            _ if is_wary && !looks_dead && matches!(held, Held::Placeholder(_)) => true,
            UpstreamError::Timeout => replica.is_filling() || replica.account.may_need_refill(),
            _ if looks_dead && !has_lost_items_since(replica) => false,
            _ if down_at.is_some_and(|at| cx.now() < at.after(STALL_MAX)) => {
                replica.account.may_need_refill()
            }
            _ => replica.account.is_catching_up(),
        };
        needs_last_copy(request)
            && !self.seen.is_empty()
            && match error {
                UpstreamError::Late => !self.held.is_item() || self.leader.account.is_catching_up(),
                _ => self.held.is_absent() && self.seen.iter().all(may_lack_it),
            }
    }

    /// Whether the item may lie on a server that answers, but could not be read a moment ago.
    fn awaits_lease(&self, request: &OwnedRequest, missed: &Missed<'m>, now: Micros) -> bool {
        let is_unseen = |replica: &&&Replica| {
            !missed.has(replica) && self.seen.iter().all(|(other, _)| !other.is(replica))
        };
        let mut unseen = self.team.holders.iter().filter(is_unseen);
        let last_copy = || {
            self.held.is_absent()
                && needs_last_copy(request)
                && self
                    .seen
                    .iter()
                    .all(|(replica, _)| replica.account.may_need_refill())
        };
        request.op != Op::Set
            && !self.held.is_item()
            && unseen.any(|replica| replica.is_readable_soon(&request.key, last_copy(), now))
    }

    /// Whether another router's write holds a replica, and may have the item in its hands.
    fn awaits_rival(&self, owners: &Owners, request: &OwnedRequest) -> bool {
        let holders = &self.team.holders;
        owners.are_members
            && request.op != Op::Set
            && !self.held.is_item()
            && self.seen.len() < holders.len()
            && holders.iter().any(|holder| holder.is_held(&request.key))
    }

    /// Whether a replica has a stage. Its writer has lost the lease, because this router has it.
    pub(super) fn has_stage(&self) -> bool {
        self.seen.iter().any(|(_, held)| held.is_stage())
    }

    /// Whether the answer to `request` depends on a value that only a stage has.
    fn needs_recovery(&self, request: &OwnedRequest) -> bool {
        request.op != Op::Set
            && !self.held.is_item()
            && self.has_stage()
            && (request.op == Op::Get || !host::without(host::Rule::WritesRecoverStages))
    }

    /// Whether the answer to `request` depends on a replica that another request has claimed. That request may be a set
    /// which waits for the lease, and has not taken effect.
    fn is_open(&self, owners: &Owners, request: &Rc<OwnedRequest>) -> bool {
        let mut placeholders = self
            .seen
            .iter()
            .filter(|(_, held)| matches!(held, Held::Placeholder(_)) && !held.is_stage());
        if self.held.is_absent() {
            return request.op != Op::Set && placeholders.next().is_some();
        }
        let unique = request
            .cas_checked()
            .filter(|unique| !self.has_unique(owners, request, *unique));
        let issuer = unique.and_then(|unique| self.issuer(owners, request, unique));
        placeholders.any(|(replica, _)| issuer.is_some_and(|(issuer, _)| issuer.is(replica)))
    }

    /// Whether some copy of the item has the cas unique that a client knows. The replicas of a marker can differ, so only
    /// the leader's counts.
    pub(super) fn has_unique(&self, owners: &Owners, request: &OwnedRequest, unique: u64) -> bool {
        self.seen.iter().any(|(replica, held)| {
            let counts = replica.is(self.leader) || !request.key.ends_with(MARKER_SUFFIX);
            counts && *held == Held::Item(tagged(unique, owners.tag(replica, &request.key, &request.hashed)))
        })
    }

    /// The replica that a client's cas unique most likely comes from, and the number without its tag.
    pub(super) fn issuer(
        &self,
        owners: &Owners,
        request: &OwnedRequest,
        unique: u64,
    ) -> Option<(&'m Replica, u64)> {
        let plain = |replica| tagged(unique, owners.tag(replica, &request.key, &request.hashed));
        let (issuer, _) = self.seen.iter().min_by_key(|(replica, held)| {
            let current = match *held {
                Held::Item(cas) | Held::Placeholder(cas) if !held.is_stage() => cas,
                _ => 0,
            };
            (oddness(plain(replica)), plain(replica).abs_diff(current))
        })?;
        Some((issuer, plain(issuer)))
    }
}

/// Whether a wrong miss would reset a counter or free a lock.
fn needs_last_copy(request: &OwnedRequest) -> bool {
    !request.op.leaves_old() && !request.op.is_get() && !request.key.ends_with(MARKER_SUFFIX)
}

/// Reads of the owners that are under way.
struct Reads<'m> {
    team: Team<'m>,
    replies: Vec<(&'m Replica, Option<Subrequest>)>,
}

impl<'m> Reads<'m> {
    async fn answered(
        self,
        owners: &Owners,
        request: &Rc<OwnedRequest>,
        missed: &mut Missed<'m>,
        began: Micros,
    ) -> Survey<'m> {
        let mut found: Vec<(&Replica, Held, Option<Reply>)> = Vec::new();
        for (replica, reply) in self.replies {
            let reply = match reply {
                Some(reply) => Some(reply.await),
                None => None,
            };
            let read = match request.extends_item() && !request.has_condition() {
                true => Held::lasting,
                false => Held::of,
            };
            match reply.as_ref().map_or(Ok(Held::Unknown), read) {
                _ if missed.has(replica) || !replica.may_read(&request.key) => {}
                Ok(held) => {
                    replica.lease_lacks_since.set(None);
                    found.push((replica, held, reply));
                }
                Err(failure) => missed.add(replica, failure),
            }
        }
        // A route above this one has placeholders of its own. They count as items for the requests that make and end them.
        let is_named = |(replica, held, _): &(&Replica, Held, _)| {
            let tag = || owners.tag(replica, &request.key, &request.hashed);
            matches!(held, Held::Placeholder(cas) if request.cas_checked() == Some(tagged(*cas, tag())))
        };
        if found
            .iter()
            .all(|(_, held, _)| held.is_absent() && !held.is_stage())
            && (found.iter().any(is_named) || RequestRef::from(request).is_placeholder())
        {
            for (_, held, _) in &mut found {
                if let Held::Placeholder(cas) = *held {
                    *held = Held::Item(cas);
                }
            }
        }
        // The replicas of a marker can differ, so the first one always counts.
        let may_lose_it =
            |replica: &Replica| replica.account.is_catching_up() && !request.key.ends_with(MARKER_SUFFIX);
        let best = found.iter().min_by_key(|(replica, held, _)| {
            (
                !held.is_item(),
                *held != Held::Unknown,
                held.is_item() && may_lose_it(replica),
            )
        });
        let answering = self
            .team
            .holders
            .iter()
            .copied()
            .find(|replica| !missed.has(replica));
        Survey {
            leader: best
                .map(|(leader, ..)| *leader)
                .or(answering)
                .unwrap_or(self.team.holders[0]),
            held: best.map_or(Held::Unknown, |(_, held, _)| *held),
            value: best.and_then(|(_, _, reply)| copyable(reply.as_ref()?)),
            seen: found.iter().map(|(replica, held, _)| (*replica, *held)).collect(),
            team: self.team,
            placed: None,
            began,
        }
    }
}
