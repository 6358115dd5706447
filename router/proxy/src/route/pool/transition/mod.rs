//! Routes over a pool's old and new ring while its servers change. Keys that do not move go straight to their
//! server. For a key that moves, `O` is the old owner and `N` the new one:
//!
//! | | fence | pull | settle |
//! |---|---|---|---|
//! | get | O; on a miss, N | N; on a miss O, and then N again | N |
//! | others | wait for `pull` | copy to N; delete at O; run at N | delete at O; run at N |
//!
//! So O never gets a new value, and loses its item before N changes. An item at O is therefore current, and safe to
//! copy. N has the item before O loses it, so a get that misses at O finds it at N. The copy uses a
//! placeholder at N, which any write there removes.
//!
//! Routers enter `pull` at different times. A get in `fence` therefore reads N too, where another router may have
//! stored the key. N was cleaned before the change, and every write since then has reached it.
//!
//! Nothing is copied to servers that cannot hold claims. An item that exists only at O is then read and
//! changed there until the pull phase ends.

mod copier;
mod decide;
pub(crate) mod moving;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use invalidation::{MARKER_SUFFIX, ServerBacklog};
use placement::transition::{FENCE_MAX, Phase};
use servers::clock;
use servers::server::Server;

use super::hash::ring::KeyRing;
use super::held::Held;
use super::server;
use crate::route::engine::{
    Answer, Blueprint, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
    WorkerContext, ready_reply,
};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef};
use copier::{AtOld, Copier};
use decide::decide;

pub use moving::Moving;
pub use moving::MovingCounters;
pub use moving::Transitions;

/// How long a request waits for the next phase at least.
const TIMEOUT: Duration = Duration::from_millis(500);
/// Until when in a phase requests wait for the next one. A fence that lasts longer is taken back.
const PHASE_TIMEOUT: Duration = FENCE_MAX.saturating_add(TIMEOUT);
/// How often a request checks whether the next phase has begun.
const POLL: Duration = Duration::from_millis(1);

/// Builds the route to a pool whose servers are changing. `new` is the route that uses the ring `after`.
pub(crate) fn blueprint(
    new: Blueprint,
    (after, new_servers): (Arc<KeyRing>, &[Arc<Server>]),
    phase: Phase,
    moving: &Arc<Moving>,
) -> Blueprint {
    let new_servers = Arc::<[_]>::from(new_servers);
    let moving = Arc::clone(moving);
    let servers = moving.servers.iter();
    let old: Vec<Blueprint> = servers
        .map(|server| server::blueprint(Arc::clone(server), None))
        .collect();
    Blueprint::new(Effect::to(&new), move |builder| {
        let new = builder.once(&new);
        let route: Handle = Rc::new(TransitionRoute {
            phase,
            phase_began: moving.enter(phase),
            old: builder.all(&old),
            backlogs: moving
                .servers
                .iter()
                .map(|server| builder.invalidations.replica(server))
                .collect(),
            saves: builder.invalidations.survive(),
            copier: Rc::new(Copier {
                old: builder.all(&old),
                new: Rc::clone(&new),
                after: Arc::clone(&after),
                moving: Arc::clone(&moving),
            }),
            new,
            new_servers: Arc::clone(&new_servers),
            after: Arc::clone(&after),
            moving: Arc::clone(&moving),
        });
        builder.worker.enter_phase(Arc::as_ptr(&moving) as usize, &route);
        route
    })
}

struct TransitionRoute {
    phase: Phase,
    phase_began: Instant,
    /// The routes to the servers from before the change, in the order of the old hash ring.
    old: Box<[Handle]>,
    /// The pending-delete state of each server from before the change.
    backlogs: Box<[Arc<ServerBacklog>]>,
    /// Whether pending deletes can outlive this process.
    saves: bool,
    new: Handle,
    new_servers: Arc<[Arc<Server>]>,
    copier: Rc<Copier>,
    after: Arc<KeyRing>,
    moving: Arc<Moving>,
}

impl TransitionRoute {
    fn old_owner(&self, key: &[u8]) -> Option<&Handle> {
        self.moving
            .old_owner(key, &self.after)
            .map(|place| &self.old[place])
    }

    /// Finishes a read that has not found its key at the new owner. `first` is that server's reply.
    async fn read(
        self: Rc<Self>,
        old: Handle,
        first: Reply,
        request: Rc<OwnedRequest>,
        cx: TaskContext,
    ) -> Reply {
        let counters = &self.moving.counters;
        // A cas unique is of use only at the new owner, so such a read waits for the copy.
        let is_copied = request.op == Op::Gets
            && !first.failed()
            && !matches!(
                self.copier.copy(&old, &request, &cx).await,
                Ok(AtOld::Only(_)) | Err(_)
            );
        let mut reply = match is_copied {
            true => cx.ask(&self.new, &request).await,
            false => cx.ask(&old, &request).await,
        };
        if reply.is_hit() {
            counters.old.fetch_add(1, Relaxed);
            if let Some(peek) = request.peek()
                && request.op == Op::Get
                && !first.failed()
            {
                cx.detach(&(Rc::clone(&self.copier) as Handle), &Rc::new(peek));
            }
            return reply;
        }
        reply = match is_copied {
            true => reply,
            false if first.failed() => first,
            // A write may have moved the item meanwhile.
            false => cx.ask(&self.new, &request).await,
        };
        let counter = if reply.is_hit() {
            &counters.new
        } else {
            &counters.nobody
        };
        counter.fetch_add(1, Relaxed);
        reply
    }

    /// Deletes the key at the old owner, and returns whether it had an item. `failure` is that of an earlier request
    /// there. Fails if the old value could still be read.
    async fn empty_old(
        &self,
        old: &Handle,
        failure: Option<Reply>,
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Result<bool, Reply> {
        let Some(delete) = request.delete() else {
            return Ok(false);
        };
        let reply = match failure {
            // A server with a pending delete for the key takes no read, but takes a delete.
            None
            | Some(Reply::Failed {
                error: UpstreamError::Enqueued,
                ..
            }) => cx.ask(old, &Rc::new(delete)).await,
            Some(failure) => failure,
        };
        // If the delete failed, queue a pending delete. The write may proceed once that stops all routers from
        // reading or copying the key on the old server.
        if reply.failed()
            && let Some(place) = self.moving.old_owner(&request.hashed, &self.after)
            && cx.enqueue(&self.backlogs[place], &request.key).await.failed()
            && self.saves
        {
            // The server's own failure would count as a pending delete, although the new owner was not tried.
            return Err(Reply::server_error(
                "the server that had the key is unavailable: try again",
            ));
        }
        Ok(reply.is_hit())
    }

    /// Deletes or sets the key at both owners, without a copy. For a moment, neither has an item.
    async fn overwrite(&self, old: &Handle, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        match self.empty_old(old, None, request, cx).await {
            Ok(had_item) => match cx.ask(&self.new, request).await {
                reply if reply.is_miss() && had_item => Reply::plain(Kind::Deleted, request),
                reply => reply,
            },
            Err(failure) => failure,
        }
    }

    /// Moves the item to the new owner, and runs the command there.
    async fn write(self: Rc<Self>, old: Handle, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let is_blind = request.op == Op::Set || request.op == Op::Delete && !request.has_condition();
        let at_old = match self.phase {
            _ if is_blind && host::without(host::Rule::ItemsMoveBeforeWrites) => {
                Ok(AtOld::Only(Held::Nothing))
            }
            Phase::Pull => self.copier.copy(&old, &request, &cx).await,
            _ => Ok(AtOld::Unknown(None)),
        };
        let (emptied, held) = match at_old {
            Err(_) | Ok(AtOld::Only(_)) if is_blind => return self.overwrite(&old, &request, &cx).await,
            Err(failure) => return failure,
            Ok(AtOld::Only(_)) if matches!(request.op, Op::Get | Op::Gets) => {
                match cx.ask(&old, &request.without_creating()).await {
                    hit if hit.is_hit() => return hit,
                    _ => (self.empty_old(&old, None, &request, &cx).await, None),
                }
            }
            // The item stays at the old owner. None is created there, because the new owner may have a newer one.
            Ok(AtOld::Only(Held::Unknown)) if request.op == Op::Add => {
                return Reply::plain(Kind::NotStored, &request);
            }
            Ok(AtOld::Only(Held::Unknown)) => return cx.ask(&old, &request.without_creating()).await,
            // An item that cannot be copied counts as evicted, so gets must not find it either.
            Ok(AtOld::Only(_)) => (self.empty_old(&old, None, &request, &cx).await, None),
            Ok(AtOld::Nothing(held)) => (Ok(false), held),
            Ok(AtOld::Copy(held)) if let Some(refusal) = held.refusal(&request) => return refusal,
            Ok(AtOld::Copy(held)) => (self.empty_old(&old, None, &request, &cx).await, Some(held)),
            Ok(AtOld::Unknown(failure)) => (self.empty_old(&old, failure, &request, &cx).await, None),
        };
        let held = match (emptied, held) {
            (Err(failure), _) => return failure,
            _ if request.op == Op::Set => Held::Unknown,
            (_, Some(held)) => held,
            (_, None) => match Held::at(&self.new, &request, &cx).await {
                Ok(held) => held,
                // A delete that fails there leaves a pending delete.
                Err(_) if is_blind => Held::Unknown,
                Err(failure) => return failure,
            },
        };
        decide(&self.new, held, &request, &cx).await
    }

    /// Stores a marker of late stores, and leaves a copy at the old owner. If the change is taken back, a lost item
    /// costs a miss, but a lost marker would let an old value in.
    async fn store_marker(self: Rc<Self>, old: Handle, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let reply = self.write(Rc::clone(&old), Rc::clone(&request), cx.clone()).await;
        if let Some(copy) = request.as_set()
            && reply.kind() == Kind::Stored
        {
            cx.detach(&old, &Rc::new(copy));
        }
        reply
    }

    fn in_next_phase(&self, worker: &WorkerContext) -> Option<Handle> {
        worker.in_next_phase(Arc::as_ptr(&self.moving) as usize, self)
    }

    /// Delays a request until the change of servers enters its next phase or is taken back, then routes it again.
    /// Returns an error if that takes too long.
    async fn wait(self: Rc<Self>, old: Handle, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let lasted = clock::now().saturating_duration_since(self.phase_began);
        let deadline = cx.now().after(PHASE_TIMEOUT.saturating_sub(lasted).max(TIMEOUT));
        while cx.now() < deadline {
            let back = || self.moving.is_taken_back.load(Relaxed).then(|| Rc::clone(&old));
            if let Some(next) = self.in_next_phase(cx.worker()).or_else(back) {
                return cx.pass_on(&next, &request).await;
            }
            cx.sleep(POLL).await;
        }
        if request.op == Op::Delete && !request.has_condition() {
            return self.overwrite(&old, &request, &cx).await;
        }
        // As in memcached, a failed set deletes the old value.
        if let Some(delete) = request.delete()
            && request.op == Op::Set
        {
            self.overwrite(&old, &Rc::new(delete), &cx).await;
        }
        Reply::server_error("servers are being changed: try again")
    }
}

/// Whether the request changes no item, and creates none.
fn is_read(request: &RequestRef<'_>) -> bool {
    matches!(request.op, Op::Get | Op::Gets) && !request.asks_for_lease()
}

/// Whether the old owner may have an item that this reply lacks. Only the router's own reads see the placeholder of a copy.
fn lacks_item(request: &RequestRef<'_>, reply: ReplyRef<'_>) -> bool {
    reply.is_miss()
        || reply.failed()
        || request.expect == ReplyFormat::MetaPeek && reply.to_reply().is_placeholder()
}

impl Route for TransitionRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match self.old_owner(cx.request.hashed) {
            None => Step::Forward(&self.new),
            Some(_) if cx.request.expect == ReplyFormat::MetaDebug => Step::Forward(&self.new),
            Some(old) if self.phase == Phase::Fence => match cx.request.op {
                // A failure at the new owner must not replace the old owner's miss.
                _ if cx.tried > 1 && cx.last.is_some_and(ReplyRef::failed) => {
                    Step::Reply(cx.request.nothing())
                }
                _ if cx.tried > 1 => Step::Accept,
                _ if cx.last.is_some_and(|reply| !reply.is_miss()) => Step::Accept,
                _ if cx.last.is_some() => Step::Try(&self.new),
                // A handle that repeats `gets` and `cas` keeps this route. Its `cas` goes to the next phase, so the
                // cas unique must come from there too.
                Op::Gets if self.in_next_phase(cx.worker).is_some() => Step::Task,
                _ if is_read(cx.request) => Step::Try(old),
                _ => Step::Task,
            },
            Some(_) if !is_read(cx.request) => Step::Task,
            Some(_) => match cx.last {
                None => Step::Try(&self.new),
                Some(reply) if self.phase == Phase::Pull && lacks_item(cx.request, reply) => Step::Task,
                Some(reply) => {
                    let counters = &self.moving.counters;
                    let counter = if reply.is_hit() {
                        &counters.new
                    } else {
                        &counters.nobody
                    };
                    counter.fetch_add(1, Relaxed);
                    Step::Accept
                }
            },
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let Some(old) = self.old_owner(&request.hashed).cloned() else {
            return ready_reply(Reply::nothing(&request));
        };
        match (request.op, tried.last) {
            _ if self.phase == Phase::Fence => Box::pin(self.wait(old, request, cx)),
            (_, Some(first)) => Box::pin(async move {
                let again = Rc::new(request.repeated());
                let reply = Rc::clone(&self).read(old, first, again, cx.clone()).await;
                // The old owner may be leaving the pool, so the hit is noted at the new one.
                let new = self.new.chosen(&request.hashed).unwrap_or(0);
                if let Some(new) = self.new_servers.get(new)
                    && reply.is_hit()
                {
                    (cx.worker()).count_get(&(&request).into(), new, |keys| &keys.later_hits);
                }
                reply
            }),
            (Op::Add | Op::Cas, _) if self.phase == Phase::Pull && request.key.ends_with(MARKER_SUFFIX) => {
                Box::pin(self.store_marker(old, request, cx))
            }
            _ => Box::pin(self.write(old, request, cx)),
        }
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        let what = if self.old_owner(request.hashed).is_some() {
            "the key moves: its new server, and the old one"
        } else {
            "the key stays"
        };
        Some(format!("servers change ({}): {what}", self.phase.name()).into())
    }

    fn possible_children(&self, request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        let mut asked = vec![&self.new];
        asked.extend(self.old_owner(request.hashed));
        Some(asked)
    }

    fn chosen(&self, key: &[u8]) -> Option<usize> {
        self.new.chosen(key)
    }
}
