//! The route to a pool in which each key has several owners: a replicated pool, or one with `copies`.
//!
//! The first owner that can be read is the key's *leader*. It puts the writes of the key in order, and decides
//! `add`, `cas` and `incr`. If it lacks an item that another owner has, it gets a copy first.
//!
//! | module | job |
//! |---|---|
//! | `owners` | which servers hold a key, also while the servers change |
//! | `read` | gets: the nearest copy first, and others after a miss or a late answer |
//! | `write` | sets |
//! | `change` | `add`, `incr` and the other commands that depend on the item |
//! | `at_once` | the markers of late stores |
//! | `delete` | deletes |
//! | `touch` | `touch` and `gat` |
//! | `pace` | notices slow writes, so that a slow server is set aside |
//! | `restore` | copies an item to an owner that lacks it |
//!
//! Items are copied between any two owners. That is safe because a copy begins with a [claim](super::copy) of the
//! missing key, and every write puts its own claims in the way of copies.
//!
//! A server that misses a write gets a pending delete for the key, and the key is not read there until the delete is
//! applied. See [`invalidation`]. The client gets a success only after the pending delete is recorded.

pub(crate) mod filling;
mod member;

mod claims;
mod decide;
mod follower;
mod owners;

mod pace;
mod restore;

mod delete;
mod read;
mod touch;

mod change;
mod write;

mod at_once;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use cluster::transition::{FENCE_MAX, Phase};
use discovery::round_trips::RoundTrips;
use invalidation::ServerBacklog;
use servers::server::Server;

use super::checked::Pool;
use super::hash::ring::KeyRing;
use super::server;
use super::transition::Moving;
use crate::route::engine::task::unix;
use crate::route::engine::{
    Answer, Blueprint, Builder, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::wire::ids::PoolId;
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, RequestRef};
use at_once::MarkerStores;
use filling::Filling;
pub(crate) use member::LAST_SECONDS;
use member::Member;
use owners::Owners;
use pace::Pace;
use read::Reads;
pub(crate) use read::{ReadFrom, Reading};
pub(crate) use restore::FOLLOWER_WAIT;
use restore::Repairs;

/// How long a request waits for the phase after `fence`, and how often it looks.
const PHASE_PATIENCE: Duration = FENCE_MAX.saturating_add(Duration::from_millis(500));
const PHASE_LOOK: Duration = Duration::from_millis(1);

/// Everything that the route to a pool with copies is built from.
pub(crate) struct Copies {
    pub pool: Pool,
    pub ring: Arc<KeyRing>,
    /// The change of servers that is in progress.
    pub change: Option<(Phase, Arc<Moving>)>,
    /// The zone of this router.
    pub zone: Option<String>,
    pub reading: Reading,
    pub filling: Filling,
    pub round_trips: RoundTrips,
}

impl Copies {
    pub(crate) fn blueprint(self) -> Blueprint {
        let pool = &self.pool;
        let mut routes: Vec<_> = pool.servers.iter().cloned().zip(pool.blueprints()).collect();
        for old in self.change.iter().flat_map(|(_, moving)| &moving.servers) {
            if routes.iter().all(|(server, _)| server.address != old.address) {
                routes.push((Arc::clone(old), server::blueprint(Arc::clone(old), None)));
            }
        }
        Blueprint::new(move |builder| self.build(&routes, builder))
    }

    fn build(&self, routes: &[(Arc<Server>, Blueprint)], builder: &mut Builder<'_>) -> Handle {
        let members = routes.iter().enumerate().map(|(place, (server, route))| {
            let address = server.address.to_string();
            Member {
                place,
                handle: builder.once(route),
                account: builder.invalidations.replica(server),
                ledger: Arc::clone(&builder.invalidations),
                get_errors: server.get_errors,
                change_errors: server.change_failure(),
                round_trip: self.round_trips.to(&address),
                is_filling: self.filling.flag(&self.pool.name, &address),
            }
        });
        let before = self
            .change
            .as_ref()
            .map(|(phase, moving)| (*phase, &moving.before));
        let owners = Rc::new(Owners::new(
            members.collect(),
            &self.ring,
            before,
            self.zone.as_deref(),
            Arc::clone(&self.filling.do_routers_wait),
        ));
        let id = builder.worker.pool_id(&self.pool.name);
        let route: Handle = Rc::new(CopiesRoute {
            what: match self.ring.is_replicated() {
                true => "ReplicatedPoolRoute: every server, the leader first".to_owned(),
                false => format!(
                    "PoolRoute {}: the owners of the key, the leader first",
                    self.pool.name
                ),
            },
            id,
            reads: Reads::new(self.reading, id),
            repairs: Repairs::new(&owners),
            pace: Pace::new(&owners),
            markers: MarkerStores::default(),
            owners,
        });
        builder.worker.set_pool(id, &route);
        route
    }
}

struct CopiesRoute {
    /// The handle's line in explanations.
    what: String,
    id: PoolId,
    owners: Rc<Owners>,
    reads: Reads,
    repairs: Repairs,
    pace: Pace,
    markers: MarkerStores,
}

impl CopiesRoute {
    /// Whether `route` has replaced this one, in a later phase.
    fn is_replaced_by(&self, route: &Handle) -> bool {
        !std::ptr::addr_eq(Rc::as_ptr(route), self)
    }

    /// Awaits a write, and notes how long it took.
    async fn timed(
        &self,
        write: impl Future<Output = Reply>,
        request: &OwnedRequest,
        cx: &TaskContext,
    ) -> Reply {
        let began = cx.now();
        let reply = write.await;
        self.pace.note(&self.owners, request, began, &reply, cx);
        reply
    }

    /// Reports the failure of any step as one of the client's command.
    fn as_change(&self, reply: Reply) -> Reply {
        match reply {
            Reply::Failed { error, .. } => Reply::Failed {
                error,
                gets: self.owners.members[0].change_errors,
            },
            reply @ Reply::Encoded { .. } => reply,
        }
    }

    /// Holds a request until the next phase begins. Two routers could otherwise decide it at different leaders.
    async fn wait_for_leader(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let deadline = cx.now().after(PHASE_PATIENCE);
        while cx.now() < deadline {
            if let Some(next) = cx.pool(self.id).filter(|route| self.is_replaced_by(route)) {
                return cx.ask(&next, &request).await;
            }
            cx.sleep(PHASE_LOOK).await;
        }
        Reply::server_error("servers are being changed: try again")
    }
}

/// Whether the request leaves a value that depends on the item, and that the other owners can get.
fn is_change(request: &OwnedRequest) -> bool {
    let ops = [
        Op::Add,
        Op::Replace,
        Op::Append,
        Op::Prepend,
        Op::Cas,
        Op::Incr,
        Op::Decr,
    ];
    ops.contains(&request.op) && !request.may_store_stale()
}

impl Route for CopiesRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if invalidation::is_reserved(cx.request.key) {
            // Routers announce pending deletes to each other under these keys. A client could use them to make every
            // server look stale.
            return match cx.request.op.is_get() {
                true => Step::Nothing,
                false => Step::Reply(Reply::server_error("the key is reserved for routers")),
            };
        }
        let is_replaced = || {
            cx.worker
                .pool(self.id)
                .is_some_and(|route| self.is_replaced_by(&route))
        };
        match cx.request.op {
            // A handle that repeats `gets` and `cas` keeps this route. Its `cas` goes to the next leader, so the cas
            // unique must come from there too.
            Op::Gets if self.owners.awaits_leader(cx.request.key, cx.request.hashed) && is_replaced() => {
                Step::Task
            }
            Op::Get | Op::Gets => self.reads.step(&self.owners, &self.repairs, cx),
            _ => Step::Task,
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let is_decided_by_leader = match request.op {
            Op::Gets => cx.pool(self.id).is_some_and(|route| self.is_replaced_by(&route)),
            Op::Get | Op::Gat | Op::Gats | Op::Touch | Op::Set => false,
            Op::Delete => request.has_condition(),
            _ => true,
        };
        if is_decided_by_leader && self.owners.awaits_leader(&request.key, &request.hashed) {
            return Box::pin(self.wait_for_leader(request, cx));
        }
        // Each kind has a future of its own, so that a set does not allocate the room for all of them.
        match request.op {
            Op::Get if read::lacks_flags(&RequestRef::from(&request)) => {
                Box::pin(async move { read::with_flags(self, &request, &cx).await })
            }
            Op::Get | Op::Gets => {
                Box::pin(async move { read::at_leader(&self.owners, tried.last, &request, &cx).await })
            }
            Op::Delete if !request.keeps_item() => Box::pin(async move {
                let delete = pin!(delete::delete(&self.owners, &self.repairs, &request, &cx));
                self.timed(delete, &request, &cx).await
            }),
            Op::Touch | Op::Gat | Op::Gats if !request.expires_at_once(unix()) => Box::pin(async move {
                let touch = pin!(touch::touch(&self.owners, &self.repairs, &request, &cx));
                self.timed(touch, &request, &cx).await
            }),
            _ if at_once::is_marker_store(&request) => Box::pin(async move {
                let store = self.markers.store(&self.owners, &self.repairs, &request, &cx);
                self.as_change(store.await)
            }),
            _ if is_change(&request) => Box::pin(async move {
                let change = pin!(change::change(&self.owners, &self.repairs, &request, &cx));
                self.as_change(self.timed(change, &request, &cx).await)
            }),
            _ => Box::pin(async move {
                let write = pin!(write::write(&self.owners, &self.repairs, &request, &cx));
                self.timed(write, &request, &cx).await
            }),
        }
    }

    fn sees_past_claims(&self) -> bool {
        true
    }

    fn after_attempt(&self, server: &ServerBacklog) -> u64 {
        read::after_attempt(&self.owners, server)
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(self.what.clone().into())
    }

    fn possible_children(&self, request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        let mut team = self.owners.of(request.key, request.hashed);
        if let Some(near) = self
            .owners
            .near(request)
            .filter(|_| read::may_go_anywhere(request))
        {
            team.holders.sort_by_key(|member| member.place != near.place);
        }
        Some(team.holders.into_iter().map(|member| &member.handle).collect())
    }
}
