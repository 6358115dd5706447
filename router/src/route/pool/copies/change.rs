//! Runs `add`, `incr`, `cas` and the other commands that depend on the item. The other owners keep their copies
//! meanwhile, so the key survives the death of its leader at any step.
//!
//! ```text
//! 1  all, at once      mg KEY c …                 HD c92
//! 2  leader            incr KEY 1, mg KEY t f v   the new value takes effect, and is read
//! 3  others, at once   ms KEY … C92               EX: another write came between, so read the leader again
//! ```
//! A follower's cas unique is read before the leader's value, so a follower never goes back to an earlier value. A
//! write that loses step 3 three times can stop. The last winner has then read the leader after step 2.
//! `docs/model/writes.rs` checks every schedule.
//!
//! Between steps 2 and 3, an owner could lose the new value and get a copy of the old one. So a copy from a follower
//! [waits](super::restore::FOLLOWER_WAIT), and a write that takes longer than [`QUICK`] looks at all owners again.

use std::rc::Rc;
use std::time::{Duration, Instant};

use invalidation::MARKER_SUFFIX;
use servers::clock;

use super::claims;
use super::decide::{decide, is_refused, refusal};
use super::follower::{Asked, Follower};
use super::member::{Found, Member, Missed, is_done, may_have_done};
use super::owners::{Owners, Team};
use super::restore::{Repairs, find, look_at_leader};
use crate::route::engine::TaskContext;
use crate::route::engine::task::Subrequest;
use crate::route::pool::copy::{self, fetch};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{CLAIM_FLAGS, Op, OwnedRequest, Value};

/// A write that has reached all owners within this time is ahead of every copy of the old value.
const QUICK: Duration = Duration::from_millis(20);
/// How often a write tries to store its result at a follower.
const STORES: usize = 3;
/// How long a slow write waits for a later one that has reached only some owners, and how often it looks.
const LATER_WRITE_PATIENCE: Duration = Duration::from_millis(300);
const LATER_WRITE_LOOK: Duration = Duration::from_millis(5);

/// The owners of the key, as one write deals with them.
pub(super) struct Change<'m> {
    owners: &'m Owners,
    request: &'m Rc<OwnedRequest>,
    cx: &'m TaskContext,
    missed: Missed<'m>,
    followers: Vec<Follower<'m>>,
    /// The owners whose copies are of no use. They are replaced by claims, as for a set.
    cleared: Vec<&'m Member>,
    /// The worker's count of closed connections before step 1.
    ended: u64,
    /// When step 2 began, and the leader's count of changes to its pending deletes before that.
    began: Instant,
    leader_changes: u64,
}

pub(super) async fn change(
    owners: &Owners,
    repairs: &Repairs,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    let Team { holders, cleared } = owners.of(&request.key, &request.hashed);
    let mut change = Change::at(holders[0], owners, request, cx);
    change.cleared.clone_from(&cleared);
    let (leader, found) = match change.look_at_all(holders).await {
        Ok(leader) => leader,
        Err(failure) => return change.give_up(failure),
    };
    if is_refused(request, found) {
        let lacking = change.followers.iter().filter(|follower| follower.is_claimed);
        let lacking = Vec::from_iter(lacking.map(|follower| follower.member));
        let refusal = change.give_up(refusal(leader, request, cx).await);
        repairs.begin(&lacking, request, cx);
        return refusal;
    }
    change.claim_missing().await;
    let claimed = claims::claim(&change.cleared, request, &mut change.missed, cx).await;
    // Otherwise a router could copy the old value from a missed server, if the leader loses the new one.
    change.missed.record_early(request, cx).await;
    let (answer, value) = match change
        .missed
        .unrecorded
        .clone()
        .filter(|_| owners.ledger().survive())
    {
        Some(error) => (change.give_up(error), None),
        None => change.run(leader, found).await,
    };
    let mut missed = change.missed;
    missed.record(request, cx).await;
    let is_holder = |member: &Member| cleared.iter().all(|other| other.place != member.place);
    let value_for = |member: &Member| value.as_ref().filter(|_| is_holder(member));
    let disturbed = claims::end(&claimed, value_for, request, &mut missed, cx).await;
    repairs.begin(&disturbed, request, cx);
    missed.record(request, cx).await;
    missed.answer(answer, owners.ledger())
}

impl<'m> Change<'m> {
    /// Starts a write. [`Change::is_quick`] counts its time from now.
    pub(super) fn at(
        leader: &Member,
        owners: &'m Owners,
        request: &'m Rc<OwnedRequest>,
        cx: &'m TaskContext,
    ) -> Self {
        Self {
            owners,
            request,
            cx,
            missed: Missed::default(),
            followers: Vec::new(),
            cleared: Vec::new(),
            ended: cx.connections_ended(),
            began: clock::now(),
            leader_changes: leader.account.changes(),
        }
    }

    pub(super) fn miss(&mut self, member: &'m Member, failure: Reply) {
        self.missed.add(member, failure);
    }

    /// Records the pending deletes of the servers that were missed, and returns what the client gets.
    pub(super) async fn finish(mut self, answer: Reply) -> Reply {
        self.missed.record(self.request, self.cx).await;
        self.missed.answer(answer, self.owners.ledger())
    }

    /// Ends a write that the first of `holders` has taken without step 1.
    pub(super) async fn catch_up(mut self, holders: &[&'m Member], answer: Reply) -> Reply {
        let leader = holders[0];
        let followers = holders[1..].iter().filter(|member| !self.missed.has(member));
        let asked = Vec::from_iter(followers.map(|member| Asked::look(member, self.request, self.cx)));
        self.note(asked.into_iter()).await;
        let spread = match self.read_again(leader, 0).await {
            Ok((value, cas)) => self.spread(leader, value, cas).await,
            Err(failure) => Err(failure),
        };
        let answer = match spread {
            Ok(()) => answer,
            Err(failure) => {
                self.missed.add(leader, failure.clone());
                self.give_up(failure)
            }
        };
        self.finish(answer).await
    }

    /// Step 1. Returns the leader and what it holds. If only a follower has the item, the leader gets a copy first.
    async fn look_at_all(&mut self, mut holders: Vec<&'m Member>) -> Result<(&'m Member, Found), Reply> {
        let (request, cx) = (self.request, self.cx);
        let (readable, unreadable): (Vec<_>, Vec<_>) = holders[1..]
            .iter()
            .copied()
            .partition(|member| member.may_read(&request.key));
        self.cleared.extend(unreadable);
        let ask = if request.creates_item() {
            Asked::claim
        } else {
            Asked::look
        };
        let asked = Vec::from_iter(readable.into_iter().map(|member| ask(member, request, cx)));
        let found = look_at_leader(&mut holders, &mut self.missed, request, cx).await;
        let is_refusal = |found: &Found| !found.is_absent() && is_refused(request, *found);
        if request.creates_item() || !found.as_ref().is_ok_and(is_refusal) {
            let is_left = |asked: &Asked<'_>| holders.iter().any(|holder| holder.place == asked.member.place);
            self.note(asked.into_iter().filter(is_left)).await;
        }
        let mut found = found?;
        let has_item =
            |follower: &Follower<'_>| matches!(follower.found, Found::Item { is_ending: false, .. });
        if found.is_absent() && (self.followers.iter().any(has_item) || !holders[0].may_read(&request.key)) {
            found = Box::pin(find(&mut holders, &mut self.missed, request, cx)).await?;
        } else if found.is_absent() && !request.creates_item() && holders.len() > 1 {
            // Another write may have copied the item to the leader, and claimed it everywhere else.
            found = look_at_leader(&mut holders, &mut self.missed, request, cx).await?;
        }
        let leader = holders[0];
        let follows = |member: &Member| holders[1..].iter().any(|holder| holder.place == member.place);
        self.followers.retain(|follower| follows(follower.member));
        self.cleared.retain(|member| member.place != leader.place);
        self.missed.spare(leader);
        Ok((leader, found))
    }

    /// Awaits looks at followers, and sorts those out that cannot take a result by compare-and-swap.
    async fn note(&mut self, asked: impl Iterator<Item = Asked<'m>>) {
        for asked in asked {
            let member = asked.member;
            match asked.seen().await {
                Ok(follower) if follower.found == Found::Nothing || follower.found.cas().is_some() => {
                    self.followers.push(follower);
                }
                Err(failed @ Reply::Failed { .. }) => self.missed.add(member, failed),
                _ => self.cleared.push(member),
            }
        }
    }

    /// Claims the key on the followers that lack it.
    async fn claim_missing(&mut self) {
        let lacking = self
            .followers
            .extract_if(.., |follower| follower.found == Found::Nothing);
        let asked =
            Vec::from_iter(lacking.map(|follower| Asked::claim(follower.member, self.request, self.cx)));
        self.note(asked.into_iter()).await;
        let unclaimed = self
            .followers
            .extract_if(.., |follower| follower.found == Found::Nothing);
        self.cleared.extend(unclaimed.map(|follower| follower.member));
    }

    /// Ends a write that has changed no follower.
    fn give_up(&mut self, reply: Reply) -> Reply {
        self.followers
            .drain(..)
            .for_each(|follower| follower.release(self.request, self.cx));
        reply
    }

    /// Steps 2 and 3. Returns the reply, and the value that the leader had afterwards.
    async fn run(&mut self, leader: &'m Member, found: Found) -> (Reply, Option<Value>) {
        let (request, cx) = (self.request, self.cx);
        let whole = request.whole_value();
        let read = match whole {
            Some(_) => request.describe(),
            None => request.read_with_cas(),
        };
        // Other routes to a server may let the read overtake the command.
        let is_in_order = found != Found::Unknown && leader.handle.server().is_some();
        let read = read.filter(|_| is_in_order).map(Rc::new);
        let mut behind: Option<Subrequest> = None;
        let send = |step: &Rc<OwnedRequest>| {
            let reply = leader.ask(step, cx);
            behind = read.as_ref().map(|read| leader.ask(read, cx));
            reply
        };
        (self.began, self.leader_changes) = (clock::now(), leader.account.changes());
        let answer = decide(leader, found, request, send, cx).await;
        if !is_done(&answer) {
            if may_have_done(&answer) {
                self.missed.add(leader, answer.clone());
            }
            return (self.give_up(answer), None);
        }
        let behind = match behind {
            Some(behind) => Some(behind.await),
            None => None,
        };
        // After a closed connection, each request asks anew what the server can do, and they may change places.
        let behind = behind.filter(|_| cx.connections_ended() == self.ended);
        let held = match (whole, behind) {
            (Some(whole), Some(look)) => Ok((Some(whole), look.meta_flag(b'c'))),
            (Some(whole), None) => {
                let found = leader.look(request, cx).await;
                Ok((Some(whole), found.ok().and_then(Found::cas)))
            }
            (None, Some(item)) if !item.failed() => Ok(held_in(&item)),
            (None, _) => self.read(leader).await,
        };
        if let Ok((Some((CLAIM_FLAGS, ..)), Some(cas))) = held
            && matches!(request.op, Op::Append | Op::Prepend)
            && let Some(give_back) = request.give_back(cas)
        {
            // After many conflicts the command runs without a cas unique, and memcached has added to a claim.
            let reply = leader.ask(&Rc::new(give_back), cx).await;
            if reply.failed() {
                self.missed.add(leader, reply);
            }
            return (self.give_up(Reply::plain(Kind::NotStored, request)), None);
        }
        let spread = match held {
            Ok((value, cas)) => self.spread(leader, value.clone(), cas).await.map(|()| value),
            Err(failure) => Err(failure),
        };
        match spread {
            Ok(value) => (answer, value),
            Err(failure) => {
                self.missed.add(leader, failure.clone());
                (self.give_up(failure), None)
            }
        }
    }

    /// Reads the leader's value and its cas unique. Fails if that may be older than this write.
    async fn read(&self, leader: &Member) -> Result<(Option<Value>, Option<u64>), Reply> {
        let (request, cx) = (self.request, self.cx);
        let Some(read) = request.read_with_cas() else {
            return Ok((None, None));
        };
        if !leader.may_read(&request.key) {
            return Err(leader.failure(UpstreamError::Closed));
        }
        let item = leader.ask(&Rc::new(read), cx).await;
        let may_be_refilled = leader.account.changes() != self.leader_changes && !self.is_quick();
        match item.kind() {
            Kind::UnknownCommand => Ok((
                fetch(&leader.handle, request, cx)
                    .await
                    .ok()
                    .and_then(|it| it.value(None)),
                None,
            )),
            _ if item.failed() => Err(item),
            _ if may_be_refilled || cx.has_reconnected(&leader.account, self.ended) => {
                Err(leader.failure(UpstreamError::Closed))
            }
            _ => Ok(held_in(&item)),
        }
    }

    /// Prepares another try of step 3. The first `claimed` of the cleared owners have their claims already.
    async fn read_again(
        &mut self,
        leader: &Member,
        claimed: usize,
    ) -> Result<(Option<Value>, Option<u64>), Reply> {
        self.claim_missing().await;
        for member in self.cleared.split_off(claimed) {
            claims::delete(member, self.request, &mut self.missed, self.cx).await;
        }
        self.read(leader).await
    }

    /// Replaces the followers' markers with claims. A marker that is stored [at once](super::at_once) can win step 3
    /// without a read of the leader, but not against a claim.
    async fn claim_all(&mut self) {
        let members = Vec::from_iter(self.followers.drain(..).map(|follower| follower.member));
        let claimed = claims::claim(&members, self.request, &mut self.missed, self.cx).await;
        self.followers.extend(claimed.iter().filter_map(|claimed| {
            Some(Follower {
                member: claimed.member,
                found: Found::Claim(claimed.claim?.cas()),
                is_claimed: true,
            })
        }));
    }

    /// Step 3, which ends when each follower has `value`, a later one or none. `cas` is that of the leader.
    async fn spread(
        &mut self,
        leader: &'m Member,
        mut value: Option<Value>,
        mut cas: Option<u64>,
    ) -> Result<(), Reply> {
        let (request, cx) = (self.request, self.cx);
        let had_copies = self.followers.iter().any(|follower| !follower.is_claimed);
        let mut written = Vec::new();
        for round in 0..STORES {
            if round == STORES - 1 && request.key.ends_with(MARKER_SUFFIX) {
                self.claim_all().await;
            }
            if round > 0 {
                (value, cas) = self.read_again(leader, self.cleared.len()).await?;
            }
            let mut asked = Vec::new();
            for follower in self.followers.drain(..) {
                match cx.has_reconnected(&follower.member.account, self.ended) {
                    // A server that has restarted uses the same cas uniques again.
                    true => self
                        .missed
                        .add(follower.member, follower.member.failure(UpstreamError::Closed)),
                    false => asked.push(follower.replace(value.as_ref(), request, cx)),
                }
            }
            for asked in asked {
                let member = asked.member;
                match asked.replaced().await {
                    Ok((follower, true)) => written.extend(follower.found.cas().map(|cas| (member, cas))),
                    Ok((follower, false)) => self.followers.push(follower),
                    Err(failure) => self.missed.add(member, failure),
                }
            }
            if self.followers.is_empty() {
                break;
            }
        }
        if had_copies && !written.is_empty() && !self.is_quick() {
            written.push((leader, cas.unwrap_or(0)));
            Box::pin(self.expect_no_copy(written)).await;
        }
        Ok(())
    }

    /// Whether no copy of an old value can have been made since step 2 began.
    pub(super) fn is_quick(&self) -> bool {
        self.owners.copies_wait(&self.request.key, &self.request.hashed) && clock::now() <= self.began + QUICK
    }

    /// Looks at the owners that had this write's value, each with its cas unique. A later write changes all of them.
    /// If only some have changed, those may have lost the value and got a copy of the old one.
    pub(super) async fn expect_no_copy(&mut self, written: Vec<(&'m Member, u64)>) {
        let (request, cx) = (self.request, self.cx);
        let deadline = cx.now().after(LATER_WRITE_PATIENCE);
        loop {
            let asked = Vec::from_iter(written.iter().map(|(member, _)| Asked::look(member, request, cx)));
            let (mut changed, mut is_any_same) = (Vec::new(), false);
            for (asked, (member, cas)) in asked.into_iter().zip(&written) {
                match asked.seen().await.map(|follower| follower.found.cas()) {
                    Ok(None) => {}
                    Ok(Some(now)) if now == *cas => is_any_same = true,
                    Ok(Some(_)) => changed.push(*member),
                    Err(_) if !member.may_read(&request.key) => {}
                    Err(failure) => return self.missed.add(member, failure),
                }
            }
            if changed.is_empty() || !is_any_same {
                return;
            }
            if cx.now() > deadline {
                return changed
                    .into_iter()
                    .for_each(|member| self.missed.add(member, member.unreadable()));
            }
            cx.sleep(LATER_WRITE_LOOK).await;
        }
    }
}

/// The value that can be copied from the reply to [`OwnedRequest::read_with_cas`], and its cas unique.
fn held_in(reply: &Reply) -> (Option<Value>, Option<u64>) {
    let value = reply
        .item()
        .and_then(|item| copy::Found::with_ttl(item).value(None));
    (value, reply.meta_flag(b'c'))
}
