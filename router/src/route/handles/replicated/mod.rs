//! ReplicatedPoolRoute stores every key on every server of the pool. Once writes have ended, all copies are
//! equal.
//!
//! A key's *leader* is its most preferred readable server. A write first replaces the other copies with
//! claims, then runs on the leader, and then stores the new copies. Any concurrent write removes a claim (see
//! [`crate::route::pool::copy`]):
//!
//! ```text
//! set      1  others, at once   ms KEY 0 F… T5 c     HD c92: the old copy is gone, and we hold claim 92
//!          2  leader            set KEY …            the new value takes effect
//!          3  others, at once   ms KEY … C92         EX: another write came in between, so delete KEY
//! delete   1  leader            delete KEY
//!          2  others, at once   delete KEY
//! ```
//! Suppose that the leader ended with value A and another server with B. B's copy was stored, so no write
//! reached that server between B's claim and B's store. A therefore finished there before B's claim and
//! reached the leader before B, so the leader would hold B. `docs/model/writes.rs` checks every schedule.
//!
//! Commands that depend on the item (`add`, `cas`, `incr`, `append`, …) inspect it first, so that a refused
//! command does not destroy the copies. Reads go to the leader and, after a miss, to the next server, because
//! the leader may have restarted. Some reads try another server first, which keeps its copies from being
//! evicted. If it misses, the item is copied from the leader in the background.
//!
//! A server that misses a write gets a pending delete for the key, and that key is not read there until the
//! delete is applied. See [`invalidation`]. The client gets a success only after the pending delete is
//! recorded. A delete fails unless it is applied or durably pending on every server.

mod read;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use cluster::Preference;
use cluster::transition::LEASE;
use discovery::round_trips::RoundTrip;
use invalidation::{Ledger, ServerBacklog};
use servers::server::{FailureReply, Server};

use crate::counters::hot_keys;
use crate::route::config::check::{Checker, ConfigError, Pool};
use crate::route::engine::task::{Subrequest, join_all};
use crate::route::engine::{
    Answer, Blueprint, Built, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::route::pool::amounts::Share;
use crate::route::pool::copy::{Claim, CopyRoute, fetch};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{CLAIM_FLAGS, KeyRequest, Op, OwnedRequest, ReplyFormat, RequestRef, Value};
use read::{LeaderRoute, ReadRoute};

/// Default share of gets that try a non-leader first. It is enough to find missing copies.
const READ_OTHERS: f64 = 0.03;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Replicated {
    pool: Pool,
    /// Share of the gets that go to another server than the key's first server. Default: 0.03. These gets keep the
    /// copies from being evicted.
    read_others: Option<Share>,
    #[serde(default)]
    read: ReadFrom,
}

/// Which server gets read requests first: `leader`, the first server of the key, or `nearest`, a server with a short
/// round trip. `nearest` needs servers that are found by gossip. Default: `leader`.
#[derive(Clone, Copy, PartialEq, Eq, Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
enum ReadFrom {
    #[default]
    Leader,
    Nearest,
}

/// A server counts as nearby if its round trip is at most 1.5 times the shortest plus this many microseconds.
/// The margin covers estimation errors, so that the servers of one site share the reads.
const NEARBY_MICROS: u32 = 2000;

pub(crate) fn build(settings: Replicated, checker: &mut Checker<'_>) -> Built {
    let pool = settings.pool;
    if pool.has_routes() {
        return Err(ConfigError::here(
            "a replicated pool can only contain servers: remove the route handles from its list",
        ));
    }
    let read_others = settings.read_others.map_or(READ_OTHERS, |share| share.0);
    let round_trip = |server: &Arc<Server>| checker.live.round_trips.to(&server.address.to_string());
    let round_trips: Vec<RoundTrip> = pool.servers.iter().map(round_trip).collect();
    let replicated = pool.replicated();
    for (index, server) in pool.servers.iter().enumerate() {
        if pool.servers[..index].contains(server) {
            let why = format!("server {:?} cannot be two replicas", server.name);
            return Err(ConfigError::here(why));
        }
    }
    if !checker.replicated.contains(&replicated) {
        checker.replicated.push(replicated);
    }
    if pool.servers.is_empty() {
        // Treat an empty pool as PoolRoute does.
        return checker.place(&pool, None, None);
    }
    let servers = pool.servers.clone();
    let replicas = pool.blueprints();
    let route = Blueprint::new(move |builder| {
        let members = replicas.iter().zip(&servers).zip(&round_trips);
        let members = members.map(|((replica, server), round_trip)| ReplicaServer {
            handle: builder.once(replica),
            replica: builder.invalidations.replica(server),
            ledger: Arc::clone(&builder.invalidations),
            gets: server.get_errors,
            round_trip: round_trip.clone(),
            knows_meta: Cell::new(None),
        });
        let replicas = Rc::new(Replicas {
            members: members.collect(),
            preference: Preference::new(servers.iter().map(|server| server.name.as_str())),
        });
        let leader: Handle = Rc::new(LeaderRoute(Rc::clone(&replicas)));
        let copies = replicas.members.iter().map(|member| -> Handle {
            Rc::new(CopyRoute {
                from: Rc::clone(&leader),
                to: Rc::clone(&member.handle),
                exptime: None,
            })
        });
        Rc::new(ReplicatedPoolRoute {
            copies: copies.collect(),
            reads: Rc::new(ReadRoute(Rc::clone(&replicas))),
            replicas,
            read_others,
            read: settings.read,
            durable: builder.invalidations.survive(),
        })
    });
    Ok(super::lease::of_pool(route, &pool, checker))
}

/// One server of a replicated pool.
struct ReplicaServer {
    handle: Handle,
    replica: Arc<ServerBacklog>,
    ledger: Arc<Ledger>,
    gets: FailureReply,
    round_trip: RoundTrip,
    /// The worker's count of closed connections when this server was found to support meta commands.
    knows_meta: Cell<Option<u64>>,
}

impl ReplicaServer {
    #[inline]
    fn may_read(&self, key: &[u8]) -> bool {
        self.ledger.may_read_replica(&self.replica, key)
    }

    fn ask(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Subrequest {
        cx.ask(&self.handle, request)
    }

    /// The failure reply for a server that is not read because it has pending deletes.
    fn behind(&self) -> Reply {
        Reply::Failed {
            error: UpstreamError::Enqueued,
            gets: self.gets,
        }
    }

    /// Replaces this server's copy with a claim. On a server without claims, deletes the copy and returns
    /// `None`. Fails if the server does not reply.
    async fn claim(&self, request: &OwnedRequest, cx: &TaskContext) -> Result<Option<Claim>, Reply> {
        if self.knows_meta.get() != Some(cx.connections_ended())
            && let Some(peek) = request.peek()
        {
            // Probe first, because a server without `ms` would execute its data block as commands.
            match self.ask(&as_unconditional(peek), cx).await {
                failed if failed.failed() => return Err(failed),
                reply if reply.kind() == Kind::UnknownCommand => {}
                _ => self.knows_meta.set(Some(cx.connections_ended())),
            }
        }
        if self.knows_meta.get() == Some(cx.connections_ended())
            && let Some(claim) = request.claim_over()
        {
            match Claim::ask(&self.handle, claim, cx).await {
                Ok(claim) => return Ok(Some(claim)),
                Err(failed @ Reply::Failed { .. }) => return Err(failed),
                Err(Reply::Encoded { .. }) => {}
            }
        }
        self.delete(request, cx).await.map(|()| None)
    }

    /// Stores the copy under `claim`. If another write has replaced the claim, deletes the key, because that
    /// value may differ from the leader's.
    async fn store(
        &self,
        claim: Claim,
        request: &OwnedRequest,
        value: Option<&Value>,
        cx: &TaskContext,
    ) -> Result<(), Reply> {
        if let Some(end) = claim.end(request, value, cx) {
            let reply = self.ask(&as_unconditional(end), cx).await;
            match reply.kind() {
                Kind::Stored | Kind::Deleted | Kind::NotFound => return Ok(()),
                _ if matches!(reply, Reply::Failed { .. }) => return Err(reply),
                _ => {}
            }
        }
        self.delete(request, cx).await
    }

    /// Deletes this server's copy.
    async fn delete(&self, request: &OwnedRequest, cx: &TaskContext) -> Result<(), Reply> {
        let Some(delete) = request.delete() else {
            return Ok(());
        };
        let reply = self.ask(&Rc::new(delete), cx).await;
        if reply.failed() { Err(reply) } else { Ok(()) }
    }

    /// Inspects the key on this server. Releases a claim that is left from when another server was the
    /// leader.
    async fn look(&self, request: &OwnedRequest, cx: &TaskContext) -> Result<Found, Reply> {
        let Some(inspect) = request.inspect() else {
            return Ok(Found::Unknown);
        };
        let reply = self.ask(&Rc::new(inspect), cx).await;
        let (cas, ttl) = match reply.inspected() {
            Some(inspected) => inspected,
            None if reply.failed() => return Err(reply),
            None if reply.is_miss() => return Ok(Found::Nothing),
            None => return Ok(Found::Unknown),
        };
        if u64::try_from(ttl).is_ok_and(|ttl| ttl <= LEASE.as_secs())
            && let (Some(look), Some(give_back)) = (request.read_metadata(), request.give_back(cas))
        {
            let reply = self.ask(&Rc::new(look), cx).await;
            if reply.meta_flag(b'f') == Some(CLAIM_FLAGS.into()) && reply.meta_flag(b's') == Some(0) {
                self.ask(&Rc::new(give_back), cx).await;
                return Ok(Found::Nothing);
            }
        }
        Ok(Found::Item(cas))
    }
}

/// Marks a request as independent of the existing item, so that it also goes to a server with pending
/// deletes. Skipping that server would only add another pending delete.
fn as_unconditional(mut request: OwnedRequest) -> Rc<OwnedRequest> {
    request.op = Op::Set;
    Rc::new(request)
}

/// Whether a server was skipped because it has pending deletes. Such a server still accepts deletes.
fn is_left_out(reply: &Reply) -> bool {
    let error = UpstreamError::Enqueued;
    matches!(reply, Reply::Failed { error: why, .. } if *why == error)
}

/// Whether an arithmetic or append request creates the item if it is missing.
fn creates_item(request: &OwnedRequest) -> bool {
    let creates = |single: KeyRequest<'_>| matches!(single, KeyRequest::MetaSet(set) if set.flags.has(b'N'));
    request.makes_item() || request.read(creates).unwrap_or(false)
}

/// Whether a replica has an item under a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Found {
    Nothing,
    /// The replica has an item with this cas unique.
    Item(u64),
    /// The server cannot report the key's state.
    Unknown,
}

impl Found {
    /// Whether a server in this state is certain to refuse the request.
    fn refuses(self, request: &OwnedRequest) -> bool {
        match (request.op, self) {
            (_, Self::Unknown) => false,
            (_, Self::Nothing) if creates_item(request) => false,
            (Op::Add, found) => found != Self::Nothing,
            (Op::Cas, Self::Item(cas)) => request.cas_compared() != Some(cas),
            (_, found) => found == Self::Nothing,
        }
    }
}

/// The servers of a pool, and each key's order of preference.
struct Replicas {
    members: Box<[ReplicaServer]>,
    preference: Preference,
}

impl Replicas {
    /// Returns the readable server with the highest preference score for `key` that is less than `below`, and
    /// that score.
    fn next(&self, key: &[u8], below: u64) -> Option<(u64, &ReplicaServer)> {
        let draws = self.preference.draws(key).zip(&self.members);
        let readable = draws.filter(|(draw, member)| *draw < below && member.may_read(key));
        readable.max_by_key(|(draw, _)| *draw)
    }

    /// All servers in the key's order of preference, with unreadable ones last.
    fn order(&self, key: &[u8]) -> Vec<&ReplicaServer> {
        let mut ranks: Vec<(bool, u64, &ReplicaServer)> = self
            .preference
            .draws(key)
            .zip(&self.members)
            .map(|(draw, member)| (member.may_read(key), draw, member))
            .collect();
        ranks.sort_by_key(|(readable, draw, _)| std::cmp::Reverse((*readable, *draw)));
        ranks.into_iter().map(|(_, _, member)| member).collect()
    }

    /// Whether the key may be read on all servers. Copying requires this, so that all routers agree on a key's leader.
    /// Copies in both directions could restore a deleted item.
    fn are_all_readable(&self, key: &[u8]) -> bool {
        self.members.iter().all(|member| member.may_read(key))
    }
}

struct ReplicatedPoolRoute {
    replicas: Rc<Replicas>,
    /// The route for reads that start at the leader.
    reads: Handle,
    /// One route per server that copies a missing item to it from the leader.
    copies: Box<[Handle]>,
    read_others: f64,
    read: ReadFrom,
    /// Whether pending deletes outlive this process.
    durable: bool,
}

/// Whether a failed request may have been executed, or may still be.
fn may_have_done(reply: &Reply) -> bool {
    match reply {
        Reply::Failed { error, .. } => error.may_have_been_done(),
        Reply::Encoded { .. } => false,
    }
}

/// Whether the leader executed the command, so that the other servers must follow.
fn is_done(reply: &Reply) -> bool {
    matches!(
        reply.kind(),
        Kind::Stored | Kind::Number | Kind::Touched | Kind::Hit | Kind::Deleted
    )
}

impl ReplicatedPoolRoute {
    /// Queues a pending delete for each server in `missed`. Fails if one cannot be recorded.
    async fn enqueue(
        &self,
        request: &OwnedRequest,
        missed: &[&ReplicaServer],
        cx: &TaskContext,
    ) -> Result<(), Reply> {
        let pending = missed
            .iter()
            .map(|member| cx.enqueue(&member.replica, &request.key))
            .collect();
        let kept = join_all(pending).await;
        kept.into_iter().find(Reply::failed).map_or(Ok(()), Err)
    }

    /// Queues further pending deletes of a request. If the earlier ones were not `kept`, the request fails anyway,
    /// and does not wait a second time.
    async fn enqueue_more(
        &self,
        kept: Result<(), Reply>,
        request: &OwnedRequest,
        missed: &[&ReplicaServer],
        cx: &TaskContext,
    ) -> Result<(), Reply> {
        if kept.is_ok() {
            return self.enqueue(request, missed, cx).await;
        }
        for member in missed {
            drop(cx.enqueue(&member.replica, &request.key));
        }
        kept
    }

    /// Deletes on the leader first. Otherwise a concurrent copy from the leader could restore the item on the
    /// other servers.
    async fn delete(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let members = self.replicas.order(&request.key);
        let Some((leader, others)) = members.split_first() else {
            return Reply::nothing(request);
        };
        let led = leader.ask(request, cx).await;
        let has_condition = request.has_condition();
        if has_condition && !is_done(&led) {
            // Only the leader can check the cas unique. No success is reported here, so it does not matter if
            // the pending delete cannot be recorded.
            let missed = if may_have_done(&led) { &members[..1] } else { &[] };
            let _ = self.enqueue(request, missed, cx).await;
            return led;
        }
        // If the delete failed on the leader, queue a pending delete now, so that the item is no longer
        // copied from there.
        let kept = match led.failed() {
            true => self.enqueue(request, &[leader], cx).await,
            false => Ok(()),
        };
        let delete = match request.delete() {
            Some(delete) if has_condition => Rc::new(delete),
            _ => Rc::clone(request),
        };
        let asked = others.iter().map(|member| member.ask(&delete, cx)).collect();
        let replies = join_all(asked).await;
        let missed: Vec<&ReplicaServer> = others
            .iter()
            .zip(&replies)
            .filter_map(|(member, reply)| reply.failed().then_some(*member))
            .collect();
        let kept = self.enqueue_more(kept, request, &missed, cx).await;
        let (failed, answer): (Vec<Reply>, Vec<Reply>) =
            std::iter::once(led).chain(replies).partition(Reply::failed);
        // Report "deleted" if any server had the item. A conditional delete returns the leader's reply.
        let rank = |reply: &Reply| match reply.kind() {
            Kind::NotFound => 0,
            Kind::Deleted => 1,
            _ => 2,
        };
        let answer = match has_condition {
            true => answer.into_iter().next(),
            false => answer.into_iter().max_by_key(rank),
        };
        match (failed.into_iter().next(), kept) {
            // Without a state folder, return the server's error. With one, return the error from saving the
            // pending delete.
            (Some(failed), Err(_)) if !self.durable => failed,
            (Some(_), Err(not_kept)) => not_kept,
            _ => answer.unwrap_or_else(|| Reply::nothing(request)),
        }
    }

    /// Returns `reply`, unless it is a success whose pending deletes should have been saved durably and were
    /// not. Then returns that error.
    fn answer(&self, reply: Reply, kept: Result<(), Reply>) -> Reply {
        match kept {
            Err(not_kept) if self.durable && is_done(&reply) => not_kept,
            _ => reply,
        }
    }

    /// Handles `touch`, `gat` and `gats`. They go to all servers at once, and the client gets the leader's
    /// reply.
    async fn touch(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let members = self.replicas.order(&request.key);
        // Readable servers are sorted first. Only they may supply a value.
        let may_answer = match request.op {
            Op::Touch => members.len(),
            _ => members
                .iter()
                .take_while(|member| member.may_read(&request.key))
                .count(),
        };
        if may_answer == 0 {
            return members
                .first()
                .map_or_else(|| Reply::nothing(request), |first| first.behind());
        }
        let mut replies = join_all(members.iter().map(|member| member.ask(request, cx)).collect()).await;
        let answered = replies[..may_answer].iter().position(|reply| !reply.failed());
        let answer = replies[answered.unwrap_or(0)].clone();
        if answered.is_some() {
            // Delete the copy on servers that skipped the touch, because it could outlive the other copies.
            let left_out: Vec<usize> = (0..members.len())
                .filter(|place| is_left_out(&replies[*place]))
                .collect();
            let deletes = left_out
                .iter()
                .map(|place| Box::pin(members[*place].delete(request, cx)));
            for (place, deleted) in left_out.iter().zip(join_all(deletes.collect()).await) {
                replies[*place] = deleted.err().unwrap_or_else(|| answer.clone());
            }
        }
        let missed = replies
            .iter()
            .zip(members)
            .filter(|(reply, _)| reply.failed() && (is_done(&answer) || may_have_done(reply)));
        let missed: Vec<&ReplicaServer> = missed.map(|(_, member)| member).collect();
        let kept = self.enqueue(request, &missed, cx).await;
        let answer = self.answer(answer, kept);
        if answer.as_ref().may_be_claim() && request.expect == ReplyFormat::Retrieval {
            return Reply::nothing(request);
        }
        answer
    }

    /// Inspects the key on the first of `members` that replies. Servers that fail are moved to `missed`.
    async fn look<'m>(
        &self,
        members: &mut Vec<&'m ReplicaServer>,
        missed: &mut Vec<&'m ReplicaServer>,
        request: &OwnedRequest,
        cx: &TaskContext,
    ) -> Result<Found, Reply> {
        let mut failed = None;
        while let Some(leader) = members.first() {
            if !leader.may_read(&request.key) {
                return Err(failed.unwrap_or_else(|| leader.behind()));
            }
            match leader.look(request, cx).await {
                Ok(found) => return Ok(found),
                Err(reply) => failed = Some(reply),
            }
            missed.push(members.remove(0));
        }
        Err(failed.unwrap_or_else(|| Reply::server_error("a pool without servers")))
    }

    /// Sends a write that the leader is expected to refuse to the leader only, so that the client gets the
    /// server's own reply.
    async fn write_alone<'m>(
        &self,
        members: &[&'m ReplicaServer],
        mut missed: Vec<&'m ReplicaServer>,
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Reply {
        let answer = members[0].ask(request, cx).await;
        if is_done(&answer) {
            // The item changed after the inspection and the write succeeded. Delete the old copies on the
            // other servers.
            let deletes = members[1..]
                .iter()
                .map(|member| Box::pin(member.delete(request, cx)));
            let deleted = join_all(deletes.collect()).await;
            missed.extend(failed(&members[1..], deleted));
        } else {
            missed.clear();
            missed.extend(may_have_done(&answer).then_some(members[0]));
        }
        let kept = self.enqueue(request, &missed, cx).await;
        self.answer(answer, kept)
    }

    /// Handles every command that stores or changes a value.
    async fn write(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let mut members = self.replicas.order(&request.key);
        // Servers that miss this write and need a pending delete.
        let mut missed: Vec<&ReplicaServer> = Vec::new();
        if request.op != Op::Set {
            match self.look(&mut members, &mut missed, request, cx).await {
                Ok(found) if found.refuses(request) => {
                    return self.write_alone(&members, missed, request, cx).await;
                }
                Ok(_) => {}
                Err(failed) => return failed,
            }
        }
        let mut leader = members.remove(0);
        let claims = members.iter().map(|member| Box::pin(member.claim(request, cx)));
        let mut others = Vec::new();
        for (claim, member) in join_all(claims.collect()).await.into_iter().zip(members) {
            match claim {
                Ok(claim) => others.push((member, claim)),
                Err(_) => missed.push(member),
            }
        }
        let mut unsure = Vec::new();
        let answer = loop {
            let answer = leader.ask(request, cx).await;
            unsure.extend(may_have_done(&answer).then_some(leader));
            // Only a set can fail over to another leader, because other commands depend on the old value.
            if !answer.failed() || request.op != Op::Set || others.is_empty() {
                break answer;
            }
            missed.push(leader);
            (leader, _) = others.remove(0);
        };
        let (others, claims): (Vec<&ReplicaServer>, Vec<Claim>) = others
            .into_iter()
            .filter_map(|(member, claim)| Some((member, claim?)))
            .unzip();
        if !is_done(&answer) {
            for (member, claim) in others.iter().zip(claims) {
                if let Some(end) = claim.end(request, None, cx) {
                    cx.detach(&member.handle, &Rc::new(end));
                }
            }
            let kept = self.enqueue(request, &unsure, cx).await;
            return self.answer(answer, kept);
        }
        // Queue the pending deletes before storing the copies. Until then, the old value could be copied from
        // the servers that missed the write.
        let kept = self.enqueue(request, &missed, cx).await;
        let value = match request.op {
            Op::Set | Op::Add | Op::Replace | Op::Cas if !request.may_store_stale() => request.value(),
            _ => {
                let found = fetch(&leader.handle, request, cx).await.ok();
                found.and_then(|found| found.value(None))
            }
        };
        let stores = others
            .iter()
            .zip(claims)
            .map(|(member, claim)| Box::pin(member.store(claim, request, value.as_ref(), cx)));
        let stored = join_all(stores.collect()).await;
        let kept = self
            .enqueue_more(kept, request, &failed(&others, stored), cx)
            .await;
        self.answer(answer, kept)
    }

    /// Returns the key's preferred nearby server, or a random nearby server if the key is hot. Returns `None`
    /// if that is the leader.
    fn nearest(&self, key: &[u8], is_hot: bool) -> Option<usize> {
        let members = &self.replicas.members;
        let micros = |member: &ReplicaServer| match member.may_read(key) {
            true => member.round_trip.micros(),
            false => None,
        };
        let nearest = members.iter().filter_map(micros).min()?;
        let nearby = nearest.saturating_add(nearest / 2).saturating_add(NEARBY_MICROS);
        let draws = self.replicas.preference.draws(key).enumerate();
        let near = draws.filter(|(place, _)| micros(&members[*place]).is_some_and(|micros| micros <= nearby));
        let (place, _) = near.max_by_key(|(_, draw)| if is_hot { host::random::u64() } else { *draw })?;
        let (_, leader) = self.replicas.next(key, u64::MAX)?;
        (!std::ptr::eq(&raw const members[place], leader)).then_some(place)
    }

    /// Returns a non-leader to read first, if this get should use one. A small share of gets does, to keep
    /// copies from being evicted. Gets of hot keys do, to spread the load.
    fn another(&self, cx: &RouteContext<'_>) -> Option<usize> {
        let members = &self.replicas.members;
        if cx.explains || members.len() < 2 {
            return None;
        }
        let key = cx.request.key;
        let is_hot = || cx.worker.hot_keys.share(key) >= hot_keys::share_of_load(members.len());
        if self.read == ReadFrom::Nearest {
            return self.nearest(key, is_hot());
        }
        let drawn = host::random::unit();
        #[expect(clippy::cast_precision_loss, reason = "a few servers")]
        let servers = members.len() as f64;
        if drawn >= self.read_others && (drawn >= 1.0 - 1.0 / servers || !is_hot()) {
            return None;
        }
        let (_, leader) = self.replicas.next(key, u64::MAX)?;
        let first = host::random::below(members.len());
        let mut places = (0..members.len()).map(|place| (first + place) % members.len());
        places.find(|place| {
            let member = &members[*place];
            member.may_read(key) && !std::ptr::eq(member, leader)
        })
    }
}

/// Returns the members whose outcome is an error.
fn failed<'m, T>(members: &[&'m ReplicaServer], outcomes: Vec<Result<T, Reply>>) -> Vec<&'m ReplicaServer> {
    let both = members.iter().zip(outcomes);
    both.filter_map(|(member, outcome)| outcome.is_err().then_some(*member))
        .collect()
}

impl Route for ReplicatedPoolRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if invalidation::is_reserved(cx.request.key) {
            // Reject the reserved keys under which routers announce pending deletes to each other. A client
            // could use them to make every replica look stale.
            return match cx.request.op.is_get() {
                true => Step::Nothing,
                false => Step::Reply(Reply::server_error("the key is reserved for routers")),
            };
        }
        match (cx.request.op, cx.request.expect) {
            (Op::Get, ReplyFormat::Retrieval) => {}
            // A cas unique must come from the leader.
            (Op::Get | Op::Gets, _) => return Step::Forward(&self.reads),
            _ => return Step::Task,
        }
        let Some(reply) = cx.last else {
            let Some(place) = self.another(cx) else {
                return Step::Forward(&self.reads);
            };
            cx.memo = place as u64;
            return Step::Try(&self.replicas.members[place].handle);
        };
        let has_it = reply.is_hit() && !reply.may_be_claim();
        if cx.tried == 1 && !has_it {
            if reply.failed() {
                cx.memo = u64::MAX;
            }
            return Step::Try(&self.reads);
        }
        if cx.tried > 1
            && has_it
            && let Some(copy) = usize::try_from(cx.memo)
                .ok()
                .and_then(|place| self.copies.get(place))
            && self.replicas.are_all_readable(cx.request.key)
        {
            cx.detach(copy);
        }
        Step::Accept
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            match request.op {
                Op::Delete => self.delete(&request, &cx).await,
                Op::Touch | Op::Gat | Op::Gats => self.touch(&request, &cx).await,
                _ => self.write(&request, &cx).await,
            }
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("ReplicatedPoolRoute: every server, the leader first".into())
    }

    fn possible_children(&self, request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        let order = self.replicas.order(request.key).into_iter();
        Some(order.map(|member| &member.handle).collect())
    }
}
