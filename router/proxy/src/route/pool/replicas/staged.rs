//! Writes a key in one round trip. Each replica *stages* the write: it takes the key's lease, keeps the result beside the
//! item, and hides both. `docs/model/staged_writes.rs` checks every schedule.
//!
//! ```text
//! 1  all, at once   prepare 92 incr KEY 1     each has staged it, so any router can finish it
//! 2  all, at once   commit 92 KEY             follows behind the reply to the client
//! ```
//!
//! If the [votes](super::votes) do not allow that, the write is aborted, and takes the [leader path](super::write). It must
//! not happen twice, so it fails if a [recovery](super::recovery) may have used one of its stages.
//!
//! | after the votes | the write may go on, because |
//! |---|---|
//! | all replicas have answered | each stage is aborted, and its server confirms that it was not adopted |
//! | one is silent, and another has staged it in time | the silent one is announced first. A recovery would have needed the other stage |
//! | otherwise | the silent ones confirm the abort later, as after a short outage |

use std::cell::{Cell, RefCell};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use placement::PerReplica;
use protocol::stage::{Answer, LEASE_MIN, Step};
use protocol::token::Token;
use servers::clock::{self, Micros};

use super::lease::new_token;
use super::missed::Missed;
use super::owners::Owners;
use super::replica::{Replica, ask_all, may_have_done};
use super::uniques::{oddness, tagged};
use super::votes::{Timing, Verdict, Vote, verdict};
use crate::counters::write_paths::WritePath;
use crate::route::engine::TaskContext;
use crate::route::engine::deadline::CHECK_EVERY;
use crate::route::engine::requester::Requester;
use crate::route::engine::task::Subrequest;
use crate::route::pool::held::Held;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, Steps};

/// How a staged write has ended.
pub(super) enum Staged<'m> {
    Done(Reply),
    /// It has had no effect, or it is in doubt.
    Aborted(Aborted<'m>),
    /// A recovery may have used it.
    Failed,
}

/// What an aborted write takes to the leader path.
pub(super) struct Aborted<'m> {
    pub reason: WritePath,
    /// The replicas that have failed, so that the first attempt does not wait for them again.
    pub missed: Option<Missed<'m>>,
    /// It must be dispelled before any attempt that does not begin with `missed`.
    pub doubt: Option<Doubt<'m>>,
}

impl Aborted<'_> {
    /// For a write that was not even prepared.
    pub(super) const fn before_start(reason: WritePath) -> Self {
        Self {
            reason,
            missed: None,
            doubt: None,
        }
    }
}

/// The replicas that may have a stage of the write.
pub(super) struct Doubt<'m> {
    silent: Vec<&'m Replica>,
    abort: Rc<OwnedRequest>,
}

impl Doubt<'_> {
    /// Aborts the write at the silent replicas. Returns whether all confirm that no recovery has used it.
    pub(super) async fn dispel(self, cx: &TaskContext) -> bool {
        confirm_abort(&self.silent, &self.abort, cx).await
    }
}

/// A replica that has been set aside meanwhile is asked too. It is only slow, and without its answer the write would fail.
async fn confirm_abort(replicas: &[&Replica], abort: &Rc<OwnedRequest>, cx: &TaskContext) -> bool {
    let mut is_confirmed = true;
    for reply in Vec::from_iter(replicas.iter().map(|replica| cx.ask(&replica.handle, abort))) {
        is_confirmed &= reply.await.answer() == Some(Answer::Ended);
    }
    is_confirmed || host::without(host::Rule::AbortsAreConfirmed)
}

/// The reply to a write that may have taken effect.
pub(super) fn in_doubt() -> Reply {
    Reply::server_error("the write has taken too long, and may have been carried out")
}

/// Why the replicas cannot stage a write of this key now.
pub(super) fn obstacle(replicas: &[&Replica], key: &[u8]) -> Option<WritePath> {
    // A replica that is announced loses its item, so no other one may be likely to lack it.
    let is_well = |replica: &&Replica| {
        replica.may_read(key)
            && !replica.is_filling()
            && !replica.has_failed.get()
            && !replica.account.is_set_aside()
            && !replica.account.may_need_refill()
    };
    if replicas.len() < 2 || !replicas.iter().all(|replica| replica.has_stages()) {
        Some(WritePath::Servers)
    } else if !replicas.iter().all(is_well) {
        Some(WritePath::Unwell)
    } else {
        None
    }
}

/// One replica's answer to `prepare`.
struct Ballot<'m> {
    replica: &'m Replica,
    vote: Vote,
    reply: Reply,
    /// Whether it came before any lease of the write could end.
    is_in_time: bool,
}

struct Write<'m> {
    owners: &'m Owners,
    replicas: &'m [&'m Replica],
    request: &'m Rc<OwnedRequest>,
    steps: Steps<'m>,
    cx: &'m TaskContext,
    token: Token,
    /// When the write began, in [`clock::micros`]. The worker's own time does not advance within an iteration.
    began_us: u64,
    /// The worker's count of closed connections, and the sum of the replicas' changes, at that time.
    ended: u64,
    changes: u64,
    ballots: RefCell<Vec<Ballot<'m>>>,
    renewed: Cell<Micros>,
}

fn changes_of(replicas: &[&Replica]) -> u64 {
    replicas.iter().map(|replica| replica.account.changes()).sum()
}

/// Stages `request` at `replicas`, which must have no [`obstacle`].
pub(super) async fn write<'m>(
    owners: &'m Owners,
    replicas: &'m [&'m Replica],
    request: &'m Rc<OwnedRequest>,
    cx: &'m TaskContext,
) -> Staged<'m> {
    let missed = Missed::new(owners);
    let write = Write {
        owners,
        replicas,
        request,
        steps: Steps::of(request),
        cx,
        token: new_token(cx),
        began_us: clock::micros(),
        ended: cx.connections_ended(),
        changes: changes_of(replicas),
        ballots: RefCell::new(Vec::with_capacity(replicas.len())),
        renewed: Cell::new(cx.now()),
    };
    let mut work = pin!(write.run(missed));
    std::future::poll_fn(|context| {
        write.renew_leases();
        work.as_mut().poll(context)
    })
    .await
}

impl<'m> Write<'m> {
    async fn run(&self, missed: Missed<'m>) -> Staged<'m> {
        match self.request.op {
            Op::Cas => Box::pin(self.prepare_cas()).await,
            _ => self.prepare_everywhere().await,
        }
        let votes = PerReplica::from_iter(self.ballots.borrow().iter().map(|ballot| ballot.vote));
        match verdict(self.request.op, &votes, self.replicas.len(), self.timing(&missed)) {
            // The leader path drops it, or waits for it to be sent again.
            Verdict::Commit if self.may_be_resent() => Box::pin(self.abort(WritePath::Late, missed)).await,
            Verdict::Commit => Staged::Done(self.commit()),
            Verdict::Refuse if self.request.op == Op::Add => {
                Staged::Done(Reply::plain(Kind::NotStored, self.request))
            }
            Verdict::Refuse => Staged::Done(Reply::plain(Kind::Exists, self.request)),
            Verdict::Abort(reason) => Box::pin(self.abort(reason, missed)).await,
        }
    }

    fn may_be_resent(&self) -> bool {
        let has_timed_out = (self.cx.requester.as_ref()).is_some_and(Requester::has_timed_out);
        has_timed_out && (self.request.op == Op::Delete || self.cx.is_given_up(self.request))
    }

    /// Keeps the leases of the stages while the write waits for a slow replica, so that no get recovers it.
    fn renew_leases(&self) {
        let now = self.cx.now();
        if now >= self.renewed.get().after(CHECK_EVERY) {
            self.renewed.set(now);
            let renewal = Rc::new(self.request.take_lease().renew_lease());
            for replica in self.voters(Vote::is_staged) {
                self.cx.detach(&replica.handle, &renewal);
            }
        }
    }

    fn voters(&self, is_meant: impl Fn(Vote) -> bool) -> Vec<&'m Replica> {
        let ballots = self.ballots.borrow();
        let meant = ballots.iter().filter(|ballot| is_meant(ballot.vote));
        meant.map(|ballot| ballot.replica).collect()
    }

    fn is_in_time(&self) -> bool {
        Duration::from_micros(clock::micros().saturating_sub(self.began_us)) < LEASE_MIN
    }

    fn timing(&self, missed: &Missed<'m>) -> Timing {
        let is_unchanged = |replica: &&Replica| {
            replica.may_read(&self.request.key) && !self.cx.has_reconnected(&replica.account, self.ended)
        };
        if self.is_in_time()
            && changes_of(self.replicas) == self.changes
            && self.replicas.iter().all(is_unchanged)
            && !missed.has_lacked_lease()
        {
            Timing::Current
        } else {
            Timing::Outdated
        }
    }

    /// Records the answers in the order in which they arrive.
    async fn gather(&self, mut asked: PerReplica<(&'m Replica, Subrequest)>) {
        std::future::poll_fn(|context| {
            asked.retain_mut(|(replica, reply)| match Pin::new(reply).poll(context) {
                Poll::Ready(reply) => {
                    self.record(replica, vote_of(&reply), reply);
                    false
                }
                Poll::Pending => true,
            });
            if asked.is_empty() {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    fn record(&self, replica: &'m Replica, vote: Vote, reply: Reply) {
        replica.has_failed.set(vote.is_failure());
        self.ballots.borrow_mut().push(Ballot {
            replica,
            vote,
            reply,
            is_in_time: self.is_in_time(),
        });
    }

    async fn prepare_everywhere(&self) {
        let prepare = Rc::new(self.steps.prepare(self.token, self.request));
        let ask = |replica: &'m Replica| (replica, replica.ask(&prepare, self.cx));
        self.gather(self.replicas.iter().copied().map(ask).collect())
            .await;
        // The commit of another router's last write needs longer to get here than the next request of its client. It has
        // arrived by now, and asking the nearest replica again costs little.
        if let [busy] = self.voters(|vote| !vote.is_staged())[..]
            && self
                .owners
                .near(&self.request.into())
                .is_some_and(|near| near.is(busy))
            && self.voters(|vote| vote == Vote::Busy).len() == 1
        {
            self.ballots
                .borrow_mut()
                .retain(|ballot| !ballot.replica.is(busy));
            self.gather(PerReplica::from_iter([ask(busy)])).await;
        }
    }

    /// Only the replica that has issued a cas unique knows it. A wrong guess of that replica costs a round trip.
    async fn prepare_cas(&self) {
        let Some(unique) = self.request.cas_compared() else {
            return;
        };
        let near = self.owners.near(&self.request.into());
        let guess = self.replicas.iter().copied().min_by_key(|replica| {
            let is_far = near.is_none_or(|near| !near.is(replica));
            (oddness(tagged(unique, self.tag(replica))), is_far)
        });
        if let Some(guess) = guess
            && let Some(issuer) = self.prepare_cas_at(guess, unique).await
            && self.ballots.borrow().is_empty()
        {
            self.prepare_cas_at(issuer, unique).await;
        }
    }

    /// Prepares at `issuer`. The others are read meanwhile, and then compare their own cas uniques. If one of them turns out
    /// to have the client's, it is returned, and the refusal of `issuer` does not count.
    async fn prepare_cas_at(&self, issuer: &'m Replica, unique: u64) -> Option<&'m Replica> {
        let describe = self.request.describe()?;
        let untagged = |replica: &Replica| tagged(unique, self.tag(replica));
        let prepare = |replica: &'m Replica, cas| {
            let command = self.request.with_cas_compared(cas)?;
            let prepare = Rc::new(self.steps.prepare(self.token, &command));
            Some((replica, replica.ask(&prepare, self.cx)))
        };
        let first = PerReplica::from_iter(prepare(issuer, untagged(issuer)));
        let others = Vec::from_iter(self.replicas.iter().copied().filter(|other| !other.is(issuer)));
        let reads = ask_all(&others, &Rc::new(describe), self.cx);
        self.gather(first).await;
        let mut uniques = Vec::new();
        for (&replica, reply) in others.iter().zip(reads) {
            match Held::of(&reply.await) {
                Ok(Held::Item(cas)) => uniques.push((replica, cas)),
                Err(failure @ Reply::Failed { .. }) => self.record(replica, Vote::Unreached, failure),
                Ok(_) | Err(_) => {}
            }
        }
        if self
            .voters(|vote| vote == Vote::Staged { had_item: true })
            .is_empty()
        {
            let (other, _) = uniques.iter().find(|(replica, cas)| *cas == untagged(replica))?;
            self.ballots
                .borrow_mut()
                .retain(|ballot| ballot.vote != Vote::Refused);
            return Some(other);
        }
        if uniques.len() == others.len() && self.is_in_time() {
            let rest = uniques
                .into_iter()
                .filter_map(|(replica, cas)| prepare(replica, cas));
            self.gather(rest.collect()).await;
        }
        None
    }

    fn tag(&self, replica: &Replica) -> u64 {
        self.owners.tag(replica, &self.request.key, &self.request.hashed)
    }

    /// Sends the commits, and returns the reply for the client. No commit is awaited: the stage of one that fails is
    /// recovered.
    fn commit(&self) -> Reply {
        let ballots = self.ballots.take();
        // The client's next get reads this replica, and must see the same cas unique.
        let request = self.request.into();
        let read = self.owners.near(&request).unwrap_or(self.replicas[0]);
        let rank = |ballot: &&Ballot<'m>| {
            let has_deleted = self.request.op == Op::Delete && ballot.vote == Vote::Staged { had_item: true };
            (has_deleted, ballot.replica.is(read))
        };
        let Some(Ballot { replica, reply, .. }) = ballots.iter().max_by_key(rank) else {
            return in_doubt();
        };
        let Some(Answer::Staged {
            ttl, reply: inner, ..
        }) = reply.answer()
        else {
            return in_doubt();
        };
        let commit = Rc::new(self.steps.other(&Step::Commit {
            id: self.token.id,
            ttl,
            key: &self.request.key,
        }));
        for replica in self.replicas {
            self.cx.detach(&replica.handle, &commit);
        }
        let reply = reply.carried(inner, self.request.expect);
        if reply.is_hit() {
            self.cx
                .worker()
                .count_get(&request, &replica.server, |keys| &keys.hits);
        } else {
            self.cx
                .worker()
                .count_get(&request, &replica.server, |keys| &keys.misses);
        }
        match self.tag(replica) {
            0 => reply,
            tag => reply.with_cas_changed(|cas| tagged(cas, tag)),
        }
    }

    async fn abort(&self, reason: WritePath, mut missed: Missed<'m>) -> Staged<'m> {
        let abort = Rc::new(self.steps.other(&Step::Abort {
            id: self.token.id,
            key: &self.request.key,
        }));
        let mut has_witness = false;
        for ballot in &*self.ballots.borrow() {
            has_witness |= ballot.vote.is_staged() && ballot.is_in_time;
            if ballot.vote.is_failure() {
                missed.add(ballot.replica, ballot.reply.clone());
            }
        }
        let silent = self.voters(|vote| vote == Vote::Silent);
        // A replica that only stalls then shows its item again as soon as it runs.
        for replica in &silent {
            self.cx.detach(&replica.handle, &abort);
        }
        let mut is_in_doubt = !silent.is_empty() && !host::without(host::Rule::SilentStagesAreExcluded);
        if is_in_doubt && has_witness {
            missed.announce(self.request, self.cx).await;
            is_in_doubt = missed.has_failed_to_announce();
        }
        let staged = self.voters(Vote::is_staged);
        self.ballots.take();
        // A server that has restarted has forgotten which stages it has adopted.
        let has_restarted = |replica: &&Replica| self.cx.has_reconnected(&replica.account, self.ended);
        if !confirm_abort(&staged, &abort, self.cx).await || staged.iter().any(has_restarted) {
            return Staged::Failed;
        }
        // An attempt that has missed every replica cannot run the write, but it leaves the pending deletes.
        let may_go_on = !is_in_doubt || missed.replicas().len() == self.replicas.len();
        Staged::Aborted(Aborted {
            reason,
            missed: (may_go_on && !missed.replicas().is_empty()).then_some(missed),
            doubt: is_in_doubt.then_some(Doubt { silent, abort }),
        })
    }
}

fn vote_of(reply: &Reply) -> Vote {
    match reply.answer() {
        Some(Answer::Staged { had_item, .. }) => Vote::Staged { had_item },
        Some(Answer::Refused) => Vote::Refused,
        Some(Answer::Busy) => Vote::Busy,
        Some(_) => Vote::Declined,
        None if may_have_done(reply) => Vote::Silent,
        None => Vote::Unreached,
    }
}
