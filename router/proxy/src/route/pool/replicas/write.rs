//! The *leader path*: runs the commands that change a key, unless they are [staged](super::staged). All kinds take the
//! same steps, while the router has the key's [lease](super::lease). `docs/model/writes.rs` checks every schedule.
//!
//! ```text
//! 1  all, at once      take the turn, mg KEY c …       the first owner with the item is the leader
//! 2  others, at once   ms KEY 0 F… T5 c                HD c92: the old copy is gone, and we hold claim 92
//! 3  leader            incr KEY 1, mg KEY t f v        the new value takes effect, and is read
//! 4  all, at once      ms KEY … C92, give the turn back
//! ```
//! No server shows the old value once any shows the new one, so a get may read any replica.
//!
//! Steps 2 and 3 need the lease's token, where the server has tokens. Step 4 needs the placeholder, which the next write replaces.
//!
//! | command | difference |
//! |---|---|
//! | one that the item refuses | ends after step 1. Owners that lack the item then get [a replica](super::restore) |
//! | `set` | sends steps 1 and 2 together, unless other routers have lately wanted the lease |
//! | `add` | [does so too](super::reserve) after its first read has missed, and claims the leader as well |
//! | `delete` | claims the leader too, and has no step 3 |
//! | `touch`, `gat` | go to all replicas after step 1, because they change no value |
//!
//! A server that fails is announced before step 3 and after it, which a member [may withdraw](super::holds). If the leader fails, the router finds the
//! [result](super::effect) itself, so the item survives at the followers.

use std::rc::Rc;

use protocol::Exptime;
use protocol::encode::response::NON_NUMERIC;
use servers::clock::Micros;
use servers::server::FailureReply;

use super::effect::{effect, is_not_numeric, needs_value};
use super::holds::Withdrawal;
use super::lease::{KeyLease, is_broken};
use super::line::Line;
use super::missed::Missed;
use super::owners::Owners;
use super::placeholders::{self, Answered, Placed};
use super::read::Start;
use super::replica::{Replica, copyable, may_have_done};
use super::resent_deletes::{ResentDeletes, await_resend, is_plain_delete};
use super::reserve::reserve;
use super::rivals::Rivals;
use super::survey::{Batch, Survey};
use super::uniques::tagged;
use crate::route::engine::TaskContext;
use crate::route::engine::requester::{DROPPED, Requester};
use crate::route::engine::task::{Subrequest, join_all, unix};
use crate::route::pool::held::{Held, as_reply_to, is_done};
use crate::wire::failure::UpstreamError;
use crate::wire::fate::{Errors, Event, Fate};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, RequestRef, Value};

/// How many times one turn goes to the leader. The remaining commands let other routers go first.
const STEPS_MAX: usize = 16;

/// What one turn has done.
pub(super) struct Written<'m> {
    /// The replies to the first requests of the batch. The others have had no effect.
    pub replies: Vec<Reply>,
    /// The owners that should get a replica.
    pub lacking: Vec<&'m Replica>,
    pub began: Micros,
}

/// What step 4 gives to the followers.
enum NewValue {
    /// No command has run, or the router does not know its value.
    AtLeader,
    Known(Option<Value>),
}

/// A leader that has failed or has lost the item.
struct Loss {
    /// The place of each reply that the router has made up, and what the client gets if no follower takes the value.
    /// `None` lets the request try again.
    made_up: Vec<(usize, Option<Reply>)>,
    /// Whether the value depends on what the leader held before the lease.
    needs_item: bool,
}

impl Loss {
    fn repeats_command(&self) -> bool {
        self.made_up.iter().any(|(_, original)| original.is_none())
    }
}

struct Write<'m, 't> {
    owners: &'m Owners,
    cx: &'m TaskContext,
    /// Any request for the key.
    request: &'m Rc<OwnedRequest>,
    requester: &'m dyn Fn(usize) -> Option<Requester>,
    resent_deletes: &'m ResentDeletes,
    /// The client of a delete that has ended the turn, because it may be sent again.
    may_resend: Option<Requester>,
    lease: &'t KeyLease<'m>,
    missed: Missed<'m>,
    survey: Survey<'m>,
    placed: Vec<Placed<'m>>,
    result: NewValue,
    /// Whether the followers have been claimed, and whether the leader has got a command since.
    is_prepared: bool,
    has_run: bool,
    /// Whether a delete has sent its placeholders after a server may have been announced.
    has_cleared: bool,
    /// Whether a server was announced before the lease was taken, as for an aborted stage. A repair may have given it the
    /// item back since.
    was_announced_early: bool,
    /// Whether the survey cannot be relied on, for example because of a write that takes no leases.
    needs_new_lease: bool,
    /// Whether the value no longer depends on the one before the lease.
    is_replaced: bool,
    /// Whether the replicas were equal, and no command can have given the item another TTL.
    keeps_expiry: bool,
    /// The cas unique that the client of the last command has chosen with the meta flag `E`.
    assigned: Option<u64>,
    loss: Option<Loss>,
    replies: Vec<Reply>,
    lacking: Vec<&'m Replica>,
}

/// What a lease is taken for.
#[derive(Clone, Copy)]
pub(super) struct Order<'m> {
    /// The first request of each batch.
    pub request: &'m Rc<OwnedRequest>,
    pub batch: Batch<'m>,
    /// The client of the request in this place of the last batch.
    pub requester: &'m dyn Fn(usize) -> Option<Requester>,
    pub resent_deletes: &'m ResentDeletes,
    pub purpose: Purpose,
    pub deadline: Micros,
}

/// Runs requests for one key in one turn, without the replicas that are `missed` already. Returns `None` if other writes have kept the lease until the deadline.
pub(super) async fn write<'m>(
    owners: &'m Owners,
    rivals: &'m Rivals,
    order: Order<'m>,
    mut missed: Missed<'m>,
    cx: &'m TaskContext,
) -> Option<Written<'m>> {
    let request = order.request;
    let lease = KeyLease::of(request, cx);
    let line = Line::of(request, rivals, cx);
    let was_announced_early = missed.has_announced();
    let work = async {
        let waits = (&lease, &line, order.deadline);
        let requests = (request, order.batch);
        let mut taken = None;
        if order.purpose == Purpose::NewItem {
            taken = reserve(owners, (&lease, &line), requests, &mut missed, cx).await;
        }
        if taken.is_none() {
            taken = Survey::take(owners, waits, requests, &mut missed, cx).await;
        }
        let Some((mut survey, batch)) = taken else {
            drop(lease.release(&missed));
            return None;
        };
        // A slow server would lose its replica to a pending delete. It is asked again if that leaves time for the steps.
        let slow = missed
            .slow
            .filter(|slow| survey.may_lack_item(owners, request, *slow, cx));
        let is_outdated = missed.has_lacked_lease();
        let cannot_wait = |slow: &Replica, error: UpstreamError| {
            error == UpstreamError::Tko || order.deadline <= cx.now().after(2 * slow.server.server_timeout)
        };
        let failure = match slow {
            Some((slow, error)) if !is_outdated && cannot_wait(slow, error) => {
                Some(slow.failure(error).failing_as(FailureReply::Error))
            }
            _ => None,
        };
        let mut write = Write {
            owners,
            cx,
            request,
            requester: order.requester,
            resent_deletes: order.resent_deletes,
            may_resend: None,
            lease: &lease,
            missed,
            placed: survey.placed.take().unwrap_or_default(),
            survey,
            result: NewValue::AtLeader,
            is_prepared: false,
            has_run: false,
            has_cleared: false,
            was_announced_early,
            needs_new_lease: slow.is_some() || is_outdated,
            is_replaced: false,
            keeps_expiry: order.purpose == Purpose::Commands,
            assigned: None,
            loss: None,
            replies: Vec::from_iter(failure),
            lacking: Vec::new(),
        };
        match order.purpose {
            Purpose::Commands | Purpose::NewItem => write.run(&batch).await,
            Purpose::EqualCopies => {
                if !is_outdated {
                    write.prepare(Whom::Followers).await;
                }
                write
                    .replies
                    .extend((!write.needs_new_lease).then(|| Reply::nothing(request)));
            }
            Purpose::Recovery if is_outdated => {}
            Purpose::Recovery if write.survey.has_stage() => drop(write.prepare(Whom::Followers).await),
            Purpose::Recovery => write.note_lacking_replicas(),
        }
        Some(write.finish().await)
    };
    let written = lease.renewed_during(work).await;
    line.end();
    written
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Commands,
    /// The same, and the first is an `add` whose key one replica has just lacked.
    NewItem,
    /// The only request names the key. All followers get the leader's value.
    EqualCopies,
    /// The same, but only if the key has an abandoned stage.
    Recovery,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Whom {
    Followers,
    /// The leader too, which has no item.
    ForNewItem,
    Everyone,
}

fn is_touch(request: &OwnedRequest) -> bool {
    matches!(request.op, Op::Touch | Op::Gat | Op::Gats) && !request.expires_at_once(unix())
}

/// Whether the command leaves the expiry of an item that it finds.
fn keeps_ttl(request: &OwnedRequest) -> bool {
    request.extends_item() || matches!(request.op, Op::Incr | Op::Decr) && !request.has_flag(b'T')
}

/// Whether the client relies on the old value being gone, also if the reply is "not found".
fn is_invalidation(request: &OwnedRequest) -> bool {
    request.op == Op::Delete && !request.has_condition() || request.expires_at_once(unix())
}

/// How many of the first requests can go to a server together, because none needs the reply to another.
fn alike(batch: &[Rc<OwnedRequest>]) -> usize {
    let class = |request: &OwnedRequest| match request.op {
        Op::Set => Some(0),
        Op::Incr | Op::Decr if !request.has_condition() && !request.has_flag(b'T') => Some(1),
        _ => is_touch(request).then_some(2),
    };
    let first = class(&batch[0]);
    let others = batch[1..]
        .iter()
        .take_while(|other| first.is_some() && class(other) == first);
    1 + others.count()
}

impl<'m> Write<'m, '_> {
    fn tag(&self, replica: &Replica) -> u64 {
        self.owners.tag(replica, &self.request.key, &self.request.hashed)
    }

    fn is_given_up(&self, place: usize, request: &OwnedRequest) -> bool {
        (self.requester)(place).is_some_and(|requester| requester.has_given_up(request.op))
    }

    async fn run(&mut self, batch: &[Rc<OwnedRequest>]) {
        let mut steps = 0;
        let mut only_refuses = true;
        while let rest @ [first, ..] = &batch[self.replies.len()..]
            && steps < STEPS_MAX
            && self.loss.is_none()
            && self.may_resend.is_none()
            && !self.needs_new_lease
            && self.missed.withdrawal.is_none()
            && !self.lease.may_have_ended()
        {
            let place = self.replies.len();
            if self.is_given_up(place, first) {
                self.replies.push(DROPPED);
                continue;
            }
            let requester = (self.requester)(place);
            if self.resent_deletes.is_done(first, requester.as_ref()) {
                self.replies.push(Reply::plain(Kind::NotFound, first));
                continue;
            }
            let request = self.for_leader(first);
            let refusal = self.refusal(&request);
            only_refuses &= refusal.is_some();
            if is_plain_delete(&request) {
                self.delete(&request).await;
                // While the servers change, some writes take no lease.
                let may_wait = !self.owners.is_changing() && !self.needs_new_lease;
                self.may_resend = requester.filter(|client| client.may_time_out() && may_wait);
            } else if let Some(refusal) = refusal {
                self.refuse(&request, refusal).await;
            } else if self.survey.held.is_item() && matches!(request.op, Op::Get | Op::Gets) {
                self.read(&request).await;
            } else if self.survey.held.is_item() && is_touch(&request) && !self.is_prepared {
                self.touch(&rest[..alike(rest)]).await;
            } else {
                let has_company = request.op == Op::Set || self.survey.held.is_item() && !is_touch(&request);
                let others = &rest[1..if has_company { alike(rest) } else { 1 }];
                let awaited = (others.iter().zip(place + 1..))
                    .take_while(|(other, place)| !self.is_given_up(*place, other));
                let others = awaited.map(|(other, _)| self.for_leader(other));
                let run = Vec::from_iter([request].into_iter().chain(others));
                let before = self.replies.len();
                self.change(&run, run.len() == rest.len()).await;
                self.withhold_unreadable(before, first);
                steps += 1;
            }
        }
        // A get asks only two owners, so it could otherwise miss an item that refuses every `add`.
        if only_refuses {
            self.note_lacking_replicas();
        }
    }

    fn note_lacking_replicas(&mut self) {
        if self.survey.held.is_item() {
            let lacking = self.survey.seen.iter().filter(|(_, held)| *held == Held::Nothing);
            self.lacking.extend(lacking.map(|(replica, _)| *replica));
        }
    }

    /// A client that gets `STORED` expects to read the value. It could not, if a lost router has closed the last replica.
    fn withhold_unreadable(&mut self, from: usize, request: &OwnedRequest) {
        let leader = self.survey.leader;
        let is_closed = |replica: &Replica| replica.stays_closed(&request.key);
        let mut reached = self
            .survey
            .team
            .holders
            .iter()
            .filter(|replica| !self.missed.has(replica));
        if request.op == Op::Set && is_closed(leader) && reached.all(|replica| is_closed(replica)) {
            let stored = self.replies[from..].iter_mut().filter(|reply| is_done(reply));
            stored.for_each(|reply| *reply = leader.unreadable().failing_as(leader.server.set_failure()));
        }
    }

    /// Replaces the cas uniques in a client's request with those of the leader.
    fn for_leader(&self, request: &Rc<OwnedRequest>) -> Rc<OwnedRequest> {
        let survey = &self.survey;
        let mut request = Rc::clone(request);
        if let Some(assigned) = request.cas_assigned()
            && let Some(own) = request.with_meta_flag(b'E', tagged(assigned, self.tag(survey.leader)))
        {
            request = Rc::new(own);
        }
        let (Some(unique), Held::Item(cas @ 1..)) = (request.cas_checked(), survey.held) else {
            return request;
        };
        // `ms` with `I` stores a stale item if its cas unique is lower than the item's, and is refused if it is higher.
        let is_lower = || {
            let issuer = survey.issuer(self.owners, &request, unique);
            let is_later = |(replica, held): &(&Replica, Held)| match (issuer, held) {
                (Some((issuer, plain)), Held::Item(now)) => issuer.is(replica) && plain > *now,
                _ => false,
            };
            !survey.seen.iter().any(is_later)
        };
        let own = match survey.has_unique(self.owners, &request, unique) {
            true => cas,
            false if cas > 1 && is_lower() => cas - 1,
            false => cas.wrapping_add(1),
        };
        request.with_cas_compared(own).map_or(request, Rc::new)
    }

    /// The reply to a request that need not go to the leader.
    fn refusal(&self, request: &Rc<OwnedRequest>) -> Option<Reply> {
        let Survey {
            leader, held, value, ..
        } = &self.survey;
        if request.op != Op::Set && self.survey.seen.is_empty() {
            return Some(self.missed.failure.clone().unwrap_or_else(|| leader.unreadable()));
        }
        let is_text = value.as_ref().is_some_and(|value| is_not_numeric(request, value));
        (held.refusal(request)).or_else(|| is_text.then(|| Reply::said(Kind::ClientError, NON_NUMERIC)))
    }

    /// A client that gets "not found" must not see the item again, so the key is deleted at the owners that may have it.
    async fn refuse(&mut self, request: &Rc<OwnedRequest>, refusal: Reply) {
        let Survey {
            seen, team, leader, ..
        } = &self.survey;
        let is_certain =
            seen.len() == team.holders.len() && seen.iter().all(|(_, held)| *held == Held::Nothing);
        let (says_missing, reply) = match refusal {
            Reply::Failed { error, .. } => {
                let gets = request.op.failure_at(&leader.server);
                let deletes = Fate::of(request.op, Event::Unsent(Errors::Hidden)).deletes();
                (
                    gets == FailureReply::NotStored && deletes,
                    Reply::Failed { error, gets },
                )
            }
            reply @ Reply::Encoded { .. } => (self.survey.held.is_absent() && !request.op.is_get(), reply),
        };
        if reply.is_miss() {
            // No server gets this `gat`.
            (self.cx.worker()).count_get(&request.into(), &leader.server, |keys| &keys.misses);
        }
        if is_invalidation(request) || says_missing && !is_certain {
            self.clear().await;
        }
        if self.needs_new_lease {
            return;
        }
        self.replies
            .push(self.missed.answer_missing(reply, self.owners.ledger()));
    }

    /// Whether the pool changes from or to one copy. Other routers may then write to its server without leases, and would
    /// take a placeholder there for an item.
    fn has_plain_writers(&self) -> bool {
        self.owners.is_changing() && self.survey.team.holders.len() == 1
    }

    /// Step 2. Returns the error of a write that cannot go on.
    async fn prepare(&mut self, whom: Whom) -> Option<Reply> {
        let Survey {
            team, seen, leader, ..
        } = &self.survey;
        let spares_leader = whom == Whom::Followers || self.has_plain_writers();
        let is_open = |replica: &&Replica| {
            let is_placed = self.placed.iter().any(|placed| placed.replica.is(replica));
            !(is_placed || self.missed.has(replica) || replica.is(leader) && spares_leader)
        };
        // Markers take no lease. They are decided at the first owner.
        let guarded = seen
            .first()
            .filter(|(first, held)| whom != Whom::Everyone && held.is_absent() && is_open(first));
        let with_held = |replica: &'m Replica| {
            let matters = |(other, held): &&(&Replica, Held)| {
                other.is(replica)
                    && (held.is_item() && whom == Whom::Followers
                        || guarded.is_some_and(|(first, _)| first.is(replica)))
            };
            (
                replica,
                seen.iter().find(matters).map_or(Held::Unknown, |(_, held)| *held),
            )
        };
        let open = team.everyone().into_iter().filter(is_open);
        let asked = placeholders::ask(open.map(with_held), self.request, self.lease, self.cx);
        let Answered { placed, lacks_lease } = asked
            .answered(self.request, self.lease, &mut self.missed, self.cx)
            .await;
        if lacks_lease {
            self.lease.note_broken();
        }
        self.needs_new_lease = lacks_lease
            || guarded.is_some_and(|(first, _)| {
                !self.missed.has(first) && placed.iter().all(|placed| !placed.replica.is(first))
            });
        self.placed.extend(placed);
        self.is_prepared = true;
        if !spares_leader && !self.needs_new_lease {
            let own = self.placed.iter().find(|placed| placed.replica.is(leader));
            let placeholder = own.and_then(|own| own.placeholder);
            self.survey.held =
                placeholder.map_or(Held::Nothing, |placeholder| Held::Placeholder(placeholder.cas()));
            self.survey.value = None;
            self.result = NewValue::Known(None);
            self.is_replaced = true;
        }
        if !host::without(host::Rule::MissedServersAreAnnouncedFirst) {
            self.missed.announce(self.request, self.cx).await;
        }
        let failure = self.missed.unrecorded.clone()?;
        if self.owners.ledger().must_survive() {
            Some(failure)
        } else {
            None
        }
    }

    /// Removes the item everywhere. No placeholder ends before all stand, so no owner can get the item back from another.
    ///
    /// Returns whether the leader had the item, if that can differ from what the survey has found. If the write needs a new
    /// lease afterwards, the item may still be there.
    async fn clear(&mut self) -> Option<bool> {
        if host::without(host::Rule::DeletesClaim) {
            drop(self.lease.release(&self.missed));
            for replica in self.survey.team.everyone() {
                placeholders::delete(replica, self.request, &mut self.missed, self.cx).await;
            }
            self.survey.held = Held::Nothing;
            return None;
        }
        if self.owners.are_members {
            // Until its first placeholder, a delete can start again.
            self.missed.announce(self.request, self.cx).await;
            if self.missed.withdrawal.is_some() {
                return None;
            }
        }
        self.has_cleared |= self.owners.are_members || self.was_announced_early;
        self.prepare(Whom::Everyone).await;
        if self.needs_new_lease || !self.has_plain_writers() {
            return None;
        }
        let leader = self.survey.leader;
        let was_placeholder = matches!(self.survey.held, Held::Placeholder(_));
        let had_item = match self.missed.has(leader) {
            true => None,
            false => placeholders::delete(leader, self.request, &mut self.missed, self.cx).await,
        };
        self.missed.announce(self.request, self.cx).await;
        self.survey.held = Held::Nothing;
        self.survey.value = None;
        self.result = NewValue::Known(None);
        self.is_replaced = true;
        had_item.map(|had_item| had_item && !was_placeholder)
    }

    async fn delete(&mut self, request: &OwnedRequest) {
        let held = self.survey.held;
        let before = self.placed.len();
        let at_leader = self.clear().await;
        if self.needs_new_lease {
            return;
        }
        let unclaimable = self.placed[before..]
            .iter()
            .filter(|placed| placed.placeholder.is_none());
        let had_item =
            held.is_item() || held == Held::Unknown && { unclaimable }.any(|placed| placed.had_item);
        let reply = Reply::plain(
            if at_leader.unwrap_or(had_item) {
                Kind::Deleted
            } else {
                Kind::NotFound
            },
            request,
        );
        self.replies
            .push(self.missed.answer_delete(reply, self.owners.ledger()));
    }

    /// Answers an `mg` with `N` whose item another request has created meanwhile.
    async fn read(&mut self, request: &Rc<OwnedRequest>) {
        let leader = self.survey.leader;
        let reply = leader.ask(request, self.cx).await;
        self.replies
            .push(reply.with_cas_changed(|cas| tagged(cas, self.tag(leader))));
    }

    /// Changes the time to live of all replicas. A near one returns the value.
    async fn touch(&mut self, run: &[Rc<OwnedRequest>]) {
        let Survey { seen, team, .. } = &self.survey;
        let cx = self.cx;
        let lease = self.lease;
        let answered_before = self.replies.len();
        let mut lacks_lease = false;
        self.keeps_expiry = false;
        let mut having = Vec::from_iter(
            seen.iter()
                .filter(|(_, held)| held.is_item())
                .map(|(replica, _)| *replica),
        );
        let near = self.owners.near(&self.request.into());
        if run
            .iter()
            .all(|request| Start::of(&RequestRef::from(request)) != Start::Leader)
        {
            having.sort_by_key(|replica| near.is_none_or(|near| !near.is(replica)));
        }
        let plain = Vec::from_iter(run.iter().map(|request| request.without_creating()));
        let asked = Vec::from_iter(plain.iter().map(|request| lease.send(having[0], request)));
        let bare = run.last().and_then(|last| last.bare_touch()).map(Rc::new);
        let others = bare.iter().flat_map(|bare| {
            having[1..]
                .iter()
                .map(move |replica| (*replica, lease.send(replica, bare)))
        });
        let others = Vec::from_iter(others);
        for (request, reply) in plain.iter().zip(asked) {
            let mut reply = reply.await;
            let mut next = 1;
            // A set that waits for the lease may have claimed the first replica.
            while let Some(other) = having.get(next)
                && !is_done(&reply)
                && !is_broken(&reply)
            {
                if reply.failed() {
                    self.missed.add(having[next - 1], reply);
                }
                reply = lease.send(other, request).await;
                next += 1;
            }
            lacks_lease |= is_broken(&reply);
            let tag = self.tag(having[next - 1]);
            self.replies.push(reply.with_cas_changed(|cas| tagged(cas, tag)));
        }
        for (replica, reply) in others {
            let reply = reply.await;
            lacks_lease |= is_broken(&reply);
            // The last replica stays. The client has got the reply of its server.
            if let failed @ Reply::Failed { .. } = reply
                && having
                    .iter()
                    .any(|other| !other.is(replica) && !self.missed.has(other))
            {
                self.missed.add(replica, failed);
            }
        }
        if lacks_lease {
            // A touch can be repeated, so all of them run again under the next lease.
            self.replies.truncate(answered_before);
            lease.note_broken();
            return self.missed.announce(self.request, cx).await;
        }
        // A replica that was not touched could outlive the others.
        for replica in team.everyone() {
            match seen.iter().find(|(other, _)| other.is(replica)) {
                Some((_, Held::Item(_))) => {}
                Some((_, Held::Nothing)) => self.lacking.push(replica),
                _ if self.missed.has(replica) => {}
                _ => drop(placeholders::delete(replica, self.request, &mut self.missed, cx).await),
            }
        }
        self.survey.value = None;
        if self.was_announced_early {
            self.missed.announce_again(self.request, cx).await;
        } else {
            self.missed.announce(self.request, cx).await;
        }
    }

    /// Steps 2 and 3 for commands that go to the leader together.
    async fn change(&mut self, run: &[Rc<OwnedRequest>], is_last: bool) {
        let first = &run[0];
        let leader = self.survey.leader;
        let cx = self.cx;
        let is_set = first.op == Op::Set;
        if needs_value(first) && self.survey.value.is_none() && self.survey.held.is_item() && !self.has_run {
            // Without the value, the placeholders would destroy the last replicas.
            let found = self.read_leader(None).await.ok();
            let Some((_, value)) = found.filter(|(held, _)| !held.is_absent()) else {
                self.needs_new_lease = true;
                return;
            };
            self.survey.value = value;
        }
        let creates = !is_set && self.survey.held.is_absent();
        let mut error = self
            .prepare(if creates {
                Whom::ForNewItem
            } else {
                Whom::Followers
            })
            .await;
        // A rival that has missed this server would delete the result. A write with holds of its own has ruled that out.
        if self.owners.are_members
            && self.missed.replicas().is_empty()
            && (leader.is_held(&first.key) || self.missed.has_lacked_lease())
        {
            self.needs_new_lease = true;
            return;
        }
        // Another router has announced this server, so it may have made another one the leader.
        if !is_set && !leader.may_read(&first.key) || self.missed.has(leader) {
            if error.is_none() && self.keeps_replicas() {
                return;
            }
            let failure = if self.missed.has(leader) {
                self.missed.failure.clone()
            } else {
                None
            };
            error = error.or(failure).or_else(|| Some(leader.unreadable()));
        }
        if let Some(error) = error {
            let is_gone = is_set && self.missed.has(leader);
            let gets = if is_gone {
                leader.server.set_failure()
            } else {
                FailureReply::Error
            };
            return self
                .replies
                .extend(run.iter().map(|_| error.clone().failing_as(gets)));
        }
        // Step 2 can have waited for the other routers, and a client can have given up meanwhile.
        let is_given_up = (self.replies.len()..)
            .zip(run)
            .any(|(place, request)| self.is_given_up(place, request));
        if self.lease.may_have_ended() || self.needs_new_lease || is_given_up {
            return;
        }
        let ended = cx.connections_ended();
        let forms = Vec::from_iter(run.iter().map(|request| self.form(request)));
        let asked = Vec::from_iter(forms.iter().map(|form| self.lease.send(leader, form)));
        let mut whole = run.last().and_then(|last| last.whole_value());
        let has_jitter = matches!(whole, Some((_, Exptime(2..), _))) && is_set;
        let behind = match whole {
            Some(_) if is_last && !has_jitter => None,
            Some(_) => first.inspect(),
            // Other routes to a server may let the read overtake the command.
            None if leader.handle.server().is_some() => first.read_with_cas(),
            None => None,
        };
        let behind = behind.map(|read| leader.ask(&Rc::new(read), cx));
        let mut replies = join_all(asked).await;
        let mut behind = match behind {
            Some(behind) => Some(behind.await),
            None => None,
        };
        // The refused commands wait for the next lease.
        while replies.pop_if(|reply| is_broken(reply)).is_some() {
            self.lease.note_broken();
            whole = None;
            behind = None;
        }
        if replies.is_empty() {
            return;
        }
        let run = &run[..replies.len()];
        self.has_run = true;
        self.keeps_expiry &= !self.is_replaced && run.iter().all(|request| keeps_ttl(request));
        let after = match (
            replies.iter().find(|reply| matches!(reply, Reply::Failed { .. })),
            whole,
        ) {
            (Some(failure), _) => Err(failure.clone()),
            (None, Some(whole)) if replies.last().is_some_and(is_done) => Ok(stored(whole, behind.as_ref())),
            // After a closed connection, requests can change places.
            (None, None) if cx.connections_ended() == ended => self.read_leader(behind).await,
            (None, _) => self.read_leader(None).await,
        };
        match after {
            Ok((held, value)) if !held.is_absent() => self.note_result(run, &forms, replies, (held, value)),
            Err(failure)
                if self.only_counts(first)
                    && (self.owners.are_members || leader.may_return(&failure, cx)) =>
            {
                // The leader gives up its replica only for a follower that can still take the result. A member whose
                // leader refuses connections may be the one that is cut off.
                placeholders::confirm(&mut self.placed, first, &mut self.missed, cx).await;
                self.note_loss(run, replies, Some(failure));
            }
            after => self.note_loss(run, replies, after.err()),
        }
    }

    /// Whether the command brings no value back if it arrives late.
    fn only_counts(&self, request: &OwnedRequest) -> bool {
        matches!(request.op, Op::Incr | Op::Decr)
            && self.survey.held.is_item()
            && !host::without(host::Rule::LastCopyStays)
    }

    /// Lets the followers have their value back, so that one of them leads the next turn. Returns false if a command has
    /// run, or the value is unknown.
    fn keeps_replicas(&mut self) -> bool {
        let is_unchanged = matches!(self.result, NewValue::AtLeader);
        let Some(value) = self.survey.value.take_if(|_| is_unchanged) else {
            return false;
        };
        self.result = NewValue::Known(Some(value));
        self.loss = Some(Loss {
            made_up: Vec::new(),
            needs_item: true,
        });
        true
    }

    /// The command as the leader gets it. It must not take a placeholder for an item, nor create an item that was there.
    fn form(&self, request: &Rc<OwnedRequest>) -> Rc<OwnedRequest> {
        let form = match self.survey.held {
            _ if request.op == Op::Set => None,
            Held::Placeholder(placeholder) => request.add_under(placeholder).or_else(|| {
                let give_back = request.give_back(placeholder)?;
                drop(self.survey.leader.ask(&Rc::new(give_back), self.cx));
                None
            }),
            Held::Item(cas @ 1..) if request.extends_item() && !request.has_condition() => {
                request.without_creating().change_under(cas)
            }
            Held::Item(_) => return request.without_creating(),
            Held::Nothing | Held::Unknown => None,
        };
        form.map_or_else(|| Rc::clone(request), Rc::new)
    }

    /// What the leader holds, and its value if that can be copied. `asked` is the reply to such a read.
    async fn read_leader(&self, asked: Option<Reply>) -> Result<(Held, Option<Value>), Reply> {
        let reply = match (asked, self.request.read_with_cas()) {
            (Some(reply), _) => reply,
            (None, Some(read)) => self.survey.leader.ask(&Rc::new(read), self.cx).await,
            (None, None) => return Ok((Held::Unknown, None)),
        };
        Ok((Held::of(&reply)?, copyable(&reply)))
    }

    fn note_result(
        &mut self,
        run: &[Rc<OwnedRequest>],
        forms: &[Rc<OwnedRequest>],
        replies: Vec<Reply>,
        (held, value): (Held, Option<Value>),
    ) {
        let leader = self.survey.leader;
        let tag = self.tag(self.survey.leader);
        for ((request, form), reply) in run.iter().zip(forms).zip(replies) {
            // A write that takes no leases has come between. The command is decided again.
            if matches!(reply.kind(), Kind::Exists | Kind::NotFound)
                && form.cas_compared().is_some_and(|cas| cas != 0)
                && request.cas_checked().is_none()
            {
                break;
            }
            if is_done(&reply) {
                self.assigned = request.cas_assigned().map(|assigned| tagged(assigned, tag));
                self.is_replaced |= request.op == Op::Set;
            }
            self.replies
                .push(as_reply_to(request, reply).with_cas_changed(|cas| tagged(cas, tag)));
        }
        self.placed.retain(|placed| !placed.replica.is(leader));
        self.survey.held = held;
        self.survey.seen = vec![(leader, held)];
        self.survey.value = value.clone();
        self.result = NewValue::Known(value);
    }

    /// The leader has failed, or has no item after the commands. Readers may have seen any of their results there, so
    /// all commands count as done.
    fn note_loss(&mut self, run: &[Rc<OwnedRequest>], replies: Vec<Reply>, failure: Option<Reply>) {
        let leader = self.survey.leader;
        let tag = self.tag(self.survey.leader);
        let mut loss = Loss {
            made_up: Vec::new(),
            needs_item: !self.is_replaced && run[0].op != Op::Set,
        };
        // The leader keeps the only copy, unless a command may still replace it.
        let takes_over =
            |placed: &Placed<'_>| !placed.replica.is(leader) && (placed.had_item || !loss.needs_item);
        let is_outdated = self.placed.iter().any(takes_over)
            || !self.only_counts(&run[0]) && replies.iter().any(may_have_done);
        match failure {
            Some(failure) if is_outdated || run[0].op == Op::Set => self.missed.add(leader, failure),
            _ => {}
        }
        let mut value = self.survey.value.take();
        for (request, reply) in run.iter().zip(replies) {
            let effect = effect(request, value.as_ref());
            value = effect.as_ref().map(|(value, _)| value.clone());
            let original = match reply.kind() {
                _ if is_done(&reply) => {
                    self.replies
                        .push(as_reply_to(request, reply).with_cas_changed(|cas| tagged(cas, tag)));
                    continue;
                }
                Kind::ServerError | Kind::UnknownCommand => {
                    Some(reply.failing_as(match self.missed.has(leader) {
                        true => request.op.failure_at(&leader.server),
                        false => FailureReply::Error,
                    }))
                }
                Kind::ClientError if !needs_value(request) => Some(reply),
                _ if self.survey.held == Held::Unknown => Some(reply),
                _ => None,
            };
            let made_up = effect.map(|(_, reply)| reply);
            loss.made_up.push((self.replies.len(), original));
            self.replies
                .push(made_up.unwrap_or_else(|| leader.failure(UpstreamError::Closed)));
        }
        // A server that could not be asked may have refused the command.
        let is_decided = self.survey.held != Held::Unknown || run[0].op == Op::Set;
        self.placed.retain(|placed| !placed.replica.is(leader));
        self.result = NewValue::Known(if is_decided { value } else { None });
        self.loss = Some(loss);
    }

    /// Step 4.
    async fn finish(mut self) -> Written<'m> {
        let request = self.request;
        let leader = self.survey.leader;
        let cx = self.cx;
        if !self.is_prepared && self.placed.is_empty() {
            drop(self.lease.release(&self.missed));
            return self.written();
        }
        // A missed server may have got a replica of the old value since it was announced.
        if self.has_changed() {
            self.missed.announce_again(request, cx).await;
        }
        let resent_in = match &self.may_resend {
            Some(requester) if self.missed.withdrawal.is_none() => await_resend(requester, cx).await,
            _ => None,
        };
        let value = match std::mem::replace(&mut self.result, NewValue::AtLeader) {
            // The other routers go on reading the leader, which may not have run the command.
            _ if self.missed.withdrawal.is_some() && self.missed.has(leader) => None,
            NewValue::Known(value) => value,
            NewValue::AtLeader if self.missed.has(leader) || !leader.may_read(&request.key) => None,
            NewValue::AtLeader => self.read_leader(None).await.ok().and_then(|(_, value)| value),
        };
        let is_last_copy = value.is_some() && self.has_last_copy_to_store();
        let ends = Vec::from_iter(
            self.placed
                .iter()
                .filter_map(|placed| self.end(placed, value.as_ref())),
        );
        let released = self.lease.release(&self.missed);
        let mut replicas = Vec::new();
        let mut disturbed = Vec::new();
        for (replica, reply) in ends {
            let reply = reply.await;
            match reply.kind() {
                Kind::Stored => replicas.push((replica, reply.meta_flag(b'c'))),
                _ if is_last_copy && may_have_done(&reply) => {}
                // The server has a placeholder or nothing, and no item is left that it could lack.
                _ if matches!(reply, Reply::Failed { .. }) && self.owners.are_members && value.is_none() => {}
                _ if matches!(reply, Reply::Failed { .. }) => self.missed.add(replica, reply),
                Kind::Deleted | Kind::NotFound if value.is_some() => self.lacking.push(replica),
                Kind::Deleted | Kind::NotFound => {}
                _ => disturbed.push(replica),
            }
        }
        let was_kept = released.await;
        if !was_kept {
            disturbed = self.survey.team.everyone();
            disturbed
                .retain(|replica| !self.missed.has(replica) && (!replica.is(leader) || self.loss.is_some()));
        }
        for replica in disturbed {
            let leader = Some(leader).filter(|leader| !self.missed.has(leader));
            let leader = leader.or_else(|| replicas.first().map(|(replica, _)| *replica));
            placeholders::remove_foreign(replica, leader, request, &mut self.missed, cx).await;
            self.lacking.extend(value.is_some().then_some(replica));
        }
        // A member deletes no replica for a write that has changed nothing.
        if self.has_changed() || !self.owners.are_members {
            self.missed.announce(request, cx).await;
        }
        if self.missed.withdrawal.is_some() || self.missed.has_lacked_lease() {
            let missed = self.missed.replicas();
            for replica in self
                .placed
                .iter()
                .map(|placed| placed.replica)
                .chain(missed.iter().copied())
            {
                replica.ledger.note_lacking(&replica.account, &request.key);
            }
        }
        self.correct_replies(&replicas);
        if !was_kept && self.missed.failure.is_some() {
            // A replica may have brought the old value from a server that was missed.
            self.replies
                .fill(Reply::server_error("the write has taken too long: try again"));
        }
        let resent_deletes = self.resent_deletes;
        let is_sure = was_kept && self.missed.withdrawal.is_none();
        let written = self.written();
        if let Some(arrivals) = resent_in
            && is_sure
            && (written.replies.last())
                .is_some_and(|reply| matches!(reply.kind(), Kind::Deleted | Kind::NotFound))
        {
            resent_deletes.expect(&request.key, arrivals);
        }
        written
    }

    const fn has_changed(&self) -> bool {
        self.has_run || self.has_cleared
    }

    /// Whether the leader has failed, and one follower takes its place. If that one is slow too, it has its placeholder or the
    /// result. Neither is old, so it needs no pending delete.
    fn has_last_copy_to_store(&self) -> bool {
        matches!(&self.placed[..], [only] if only.had_item && only.placeholder.is_some())
            && self.missed.has(self.survey.leader)
            && !self.loss.as_ref().is_some_and(Loss::repeats_command)
            && !host::without(host::Rule::LastCopyStays)
    }

    /// Ends a placeholder, with the value if this server should have it.
    fn end(
        &self,
        Placed {
            replica,
            placeholder,
            had_item,
            expiry,
        }: &Placed<'m>,
        value: Option<&Value>,
    ) -> Option<(&'m Replica, Subrequest)> {
        let request = self.request;
        let cx = self.cx;
        let Some(placeholder) = placeholder.map(|placeholder| placeholder.on(&replica.account, cx)) else {
            // A server without placeholders may have got a value from a write that takes no leases.
            if !self.has_run {
                return None;
            }
            let delete = Rc::new(request.delete()?);
            return Some((replica, replica.ask(&delete, cx)));
        };
        let is_holder = self.survey.team.holders.iter().any(|holder| holder.is(replica));
        let is_current = *had_item || self.loss.as_ref().is_none_or(|loss| !loss.needs_item);
        let end = match value {
            Some(value) if is_holder && is_current && placeholder.is_good(cx) => {
                let assigned = self.assigned.map(|assigned| tagged(assigned, self.tag(replica)));
                let mut value = value.clone();
                // Servers count seconds in different steps, so the leader's remaining TTL would move the expiry each time.
                if let Some(expiry) = expiry
                    && self.keeps_expiry
                    && !host::without(host::Rule::ReplicasKeepTheirExpiry)
                {
                    value.1 = *expiry;
                }
                let store = request.store_copy(placeholder.cas(), &value, assigned)?;
                // A failed `cas` leaves no pending delete, but only a server that may be read gets one.
                match self.has_last_copy_to_store() && replica.ledger.may_read(&replica.server, &request.key)
                {
                    true => OwnedRequest { op: Op::Cas, ..store },
                    false => store,
                }
            }
            // A set that waits for the lease may have destroyed this replica. The placeholder makes other writes wait for it.
            _ if self.loss.is_some() && self.missed.has(self.survey.leader) => return None,
            _ => request.give_back(placeholder.cas())?,
        };
        Some((replica, replica.ask(&Rc::new(end), cx)))
    }

    /// Takes back the replies that no follower has made true, and gives the last one the cas unique of the near copy.
    fn correct_replies(&mut self, replicas: &[(&Replica, Option<u64>)]) {
        let made_up = self.loss.as_mut().map(|loss| std::mem::take(&mut loss.made_up));
        let made_up = made_up.unwrap_or_default();
        if replicas.is_empty() {
            for (place, original) in made_up.iter().rev() {
                match original {
                    Some(reply) => self.replies[*place] = reply.clone(),
                    None if *place + 1 == self.replies.len() => self.replies.truncate(*place),
                    None => self.replies[*place] = Reply::server_error("the item was lost during the write"),
                }
            }
        }
        let near = self.owners.near(&self.request.into());
        let is_read = |replica: &Replica| self.loss.is_some() || near.is_some_and(|near| near.is(replica));
        if let Some((replica, Some(cas))) = replicas.iter().find(|(replica, _)| is_read(replica))
            && let Some(last) = self.replies.pop()
        {
            let unique = tagged(*cas, self.tag(replica));
            self.replies.push(if is_done(&last) && self.has_run {
                last.with_cas_changed(|_| unique)
            } else {
                last
            });
        }
    }

    fn written(mut self) -> Written<'m> {
        if self.missed.withdrawal == Some(Withdrawal::Outdated) && !self.has_changed() {
            self.replies.clear();
        }
        for reply in &mut self.replies {
            self.missed.answer(reply, self.owners.ledger());
        }
        self.missed.mark_as_failed();
        let is_holder = |replica: &&Replica| self.survey.team.holders.iter().any(|holder| holder.is(replica));
        self.lacking.retain(is_holder);
        Written {
            replies: self.replies,
            lacking: self.lacking,
            began: self.survey.began,
        }
    }
}

/// What the leader holds after it has stored `whole`. `inspected` is the reply to an `me` behind the store.
fn stored(mut whole: Value, inspected: Option<&Reply>) -> (Held, Option<Value>) {
    let Some((cas, left)) = inspected.and_then(Reply::inspected) else {
        let is_gone = inspected.is_some_and(Reply::is_miss);
        return (if is_gone { Held::Nothing } else { Held::Unknown }, Some(whole));
    };
    // A `cache-node` changes the time to live of a set at random. The replicas get the result, and keep it unchanged.
    if let (_, Exptime(ttl @ 2..=Exptime::RELATIVE_MAX), _) = &mut whole
        && (*ttl / 2..=*ttl * 3 / 2).contains(&left)
    {
        *ttl = left.min(Exptime::RELATIVE_MAX);
    } else if whole.1.0 > Exptime::RELATIVE_MAX {
        // With `--ttl-jitter-absolute`, it also moves a Unix time, but only to an earlier one.
        let asked = whole.1.0.saturating_sub_unsigned(unix().0);
        match left {
            _ if !((asked / 2).max(1)..asked).contains(&left) => {}
            ..=Exptime::RELATIVE_MAX => whole.1.0 = left,
            _ => whole.1.0 -= asked - left,
        }
    }
    (Held::Item(cas), Some(whole))
}
