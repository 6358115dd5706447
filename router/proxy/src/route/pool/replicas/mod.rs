//! The route to a pool in which each key has several owners: a replicated pool, or one with `copies`.
//!
//! No two readable copies of a key ever differ, so a get may read any one. Writes keep it so by taking turns.
//!
//! | module | job |
//! |---|---|
//! | `owners` | which servers hold a key, also while the servers change |
//! | `read` | gets: the nearest copy first, and others after a miss or a late answer |
//! | `waiting_gets` | gets that wait, because a stall or an outage keeps them from all replicas |
//! | `uniques` | the cas uniques that clients see |
//! | `lease` | the right to write a key, which one router has at a time |
//! | `line`, `rivals` | the order in which routers get the lease of a contested key |
//! | `staged`, `votes`, `staging` | writes in one round trip, their verdict, and which pools may have them |
//! | `staged_reads`, `recovery`, `sweep` | gets that meet a stage, and the end of stages whose router is gone |
//! | `survey`, `placeholders`, `write` | the leader path, which all other writes take |
//! | `missed`, `holds` | the replicas that a write has missed, and when they may be deleted |
//! | `reserve` | the first two steps of an `add` in one round trip |
//! | `effect` | finds the result of a command whose leader has failed |
//! | `writes` | lets a router's writes of one key share a lease |
//! | `resent_deletes` | lets a delete run once although its client sends it again |
//! | `at_once` | the markers of late stores |
//! | `pace` | notices slow writes, so that a slow server is set aside |
//! | `restore` | copies an item to an owner that lacks it |
//! | `keep_alive`, `full_pools` | protect all replicas of a key that is in use from eviction |
//!
//! A server that misses a write gets a pending delete for the key, and the key is not read there until the delete is
//! applied. See [`invalidation`]. The client gets a success only after the pending delete is recorded.

mod effect;
pub(crate) mod filling;
pub mod full_pools;
mod replica;
mod rivals;
pub(crate) mod staging;
mod uniques;
mod votes;

mod owners;

mod get_deadline;
mod holds;

mod missed;

mod line;
mod placeholders;

mod lease;

mod recovery;
mod staged_reads;

mod pace;
mod restore;
mod staged;
mod survey;
mod waiting_gets;

mod keep_alive;

mod read;
mod resent_deletes;
mod reserve;

mod write;

mod writes;

mod at_once;
mod sweep;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use discovery::round_trips::RoundTrips;
use invalidation::ServerBacklog;
use placement::transition::Phase;
use servers::server::Server;

use super::checked::Pool;
use super::hash::ring::KeyRing;
use super::server;
use super::transition::Moving;
use crate::route::engine::{
    Answer, Blueprint, Builder, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, RequestRef};
use at_once::MarkerStores;
use filling::Filling;
use full_pools::FullPools;
use keep_alive::KeepAlives;
use owners::Owners;
pub(crate) use read::{ReadFrom, Reading};
use read::{Reads, Start};
use replica::Replica;
use staging::Staging;
pub(crate) use sweep::SWEEP;
use writes::{SharedWrites, Writes};

/// Everything that the route to a pool with replicas is built from.
pub(crate) struct Replicas {
    pub pool: Pool,
    pub ring: Arc<KeyRing>,
    /// The change of servers that is in progress.
    pub change: Option<(Phase, Arc<Moving>)>,
    /// The zone of this router.
    pub zone: Option<String>,
    pub reading: Reading,
    pub filling: Filling,
    pub full_pools: FullPools,
    pub staging: Staging,
    pub round_trips: RoundTrips,
}

impl Replicas {
    pub(crate) fn blueprint(self, effect: Effect) -> Blueprint {
        let pool = &self.pool;
        let mut routes: Vec<_> = pool.servers.iter().cloned().zip(pool.blueprints()).collect();
        for old in self.change.iter().flat_map(|(_, moving)| &moving.servers) {
            if routes.iter().all(|(server, _)| server.address != old.address) {
                routes.push((Arc::clone(old), server::blueprint(Arc::clone(old), None)));
            }
        }
        let writes = Arc::default();
        Blueprint::new(effect, move |builder| self.build(&routes, &writes, builder))
    }

    fn build(
        &self,
        routes: &[(Arc<Server>, Blueprint)],
        writes: &Arc<SharedWrites>,
        builder: &mut Builder<'_>,
    ) -> Handle {
        let mut ranks = Vec::from_iter(
            routes
                .iter()
                .map(|(server, _)| (&server.name, server.address.to_string())),
        );
        ranks.sort();
        let servers = routes.iter().enumerate().map(|(place, (server, route))| {
            let address = server.address.to_string();
            Replica {
                place,
                handle: builder.once(route),
                account: builder.invalidations.replica(server),
                ledger: Arc::clone(&builder.invalidations),
                server: Arc::clone(server),
                rank: ranks.partition_point(|(name, other)| (*name, other) < (&server.name, &address)),
                tag: uniques::tag_of(&server.name),
                has_failed: Cell::new(false),
                lease_lacks_since: Cell::new(None),
                round_trip: self.round_trips.to(&address),
                is_filling: self.filling.flag(&self.pool.name, &address),
                changes_keys: self.pool.keeps_routing_prefix,
            }
        });
        let before = self
            .change
            .as_ref()
            .map(|(phase, moving)| (*phase, &moving.before));
        let owners = Rc::new(Owners::new(
            servers.collect(),
            &self.ring,
            before,
            self.zone.as_deref(),
            &builder.worker,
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
            reads: Reads::new(
                self.reading,
                id,
                self.change.as_ref().map(|(_, moving)| Arc::clone(moving)),
                KeepAlives::new(&owners, self.full_pools.of(&self.pool.name)),
            ),
            writes: Writes::new(&owners, writes, self.staging.of(&self.pool.name)),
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
    owners: Rc<Owners>,
    reads: Reads,
    writes: Writes,
    markers: MarkerStores,
}

impl CopiesRoute {
    /// Answers an `mg` with `N`. Only a miss needs the key's lease, so that one client creates the item.
    async fn read_or_create(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let route: Handle = Rc::<Self>::clone(&self);
        match cx.ask(&route, &request.without_creating()).await {
            miss if miss.is_miss() => {
                let reply = self.writes.write(&Rc::new(request.repeated()), &cx).await;
                if reply.is_hit() {
                    let request = RequestRef::from(&request);
                    let leader = &self.owners.leader(&request).server;
                    cx.worker().count_get(&request, leader, |keys| &keys.later_hits);
                }
                reply
            }
            reply => reply,
        }
    }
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
        match cx.request.op {
            Op::Get | Op::Gets => self.reads.step(&self.owners, &self.writes.repairs, cx),
            _ => Step::Task,
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        // Each kind has a future of its own, so that a get does not allocate the room for a write.
        match request.op {
            Op::Get | Op::Gets if tried.memo == waiting_gets::FOR_LEASE => Box::pin(async move {
                let route: Handle = Rc::<Self>::clone(&self);
                waiting_gets::after_renewal(&self.owners, &route, tried.last, &request, &cx).await
            }),
            Op::Get | Op::Gets if tried.memo == waiting_gets::FOR_OUTAGE => Box::pin(async move {
                let route: Handle = Rc::<Self>::clone(&self);
                waiting_gets::after_outage(&self.owners, &route, tried.last, &request, &cx).await
            }),
            Op::Get if tried.memo == SWEEP => Box::pin(async move {
                sweep::sweep(&self.writes, &cx).await;
                Reply::nothing(&request)
            }),
            Op::Get | Op::Gets if tried.last.is_some() => Box::pin(async move {
                let route: Handle = Rc::<Self>::clone(&self);
                let recover = async || self.writes.recover(&request, &cx).await;
                waiting_gets::after_write((&self.owners, &route), tried.memo, &request, recover, &cx).await
            }),
            Op::Get | Op::Gets if request.makes_item() => Box::pin(self.read_or_create(request, cx)),
            Op::Get | Op::Gets => Box::pin(async move { read::with_flags(self, &request, &cx).await }),
            Op::Set if cx.worker().sheds_set.get() => {
                Box::pin(async move { self.writes.shed(&request, &cx).await })
            }
            _ if at_once::is_marker_store(&request) => {
                Box::pin(async move { self.markers.store(&self.writes, &request, &cx).await })
            }
            _ => Box::pin(async move { self.writes.write(&request, &cx).await }),
        }
    }

    fn keeps_order_of_reads(&self) -> bool {
        host::without(host::Rule::WritesWaitAtTheRoot)
    }

    fn sees_past_placeholders(&self) -> bool {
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
        if let Some(near) = self.owners.near(request)
            && matches!(request.op, Op::Get | Op::Gets)
            && Start::of(request) != Start::Leader
        {
            team.holders.sort_by_key(|replica| replica.place != near.place);
        }
        Some(team.holders.into_iter().map(|replica| &replica.handle).collect())
    }
}
