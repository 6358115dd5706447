//! Writes to all servers of a pool while its list changes. That is an AllSyncRoute over `Pool|NAME`.
//!
//! | | fence | pull | settle |
//! |---|---|---|---|
//! | gets read | the old list | the old list | the new list |
//! | a write goes first to | the old list | the old list | the servers that leave |
//! | and then | deletes at the servers that join | goes to those, or is copied there | goes to the new list |
//!
//! Routers are at most one phase apart, so every write reaches each server that any router reads. Items are copied only
//! to the servers that join, under a [placeholder](crate::route::pool::copy). A write ends that claim after it has changed
//! the old servers, so no copy is older than the last write.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use invalidation::ServerBacklog;
use placement::transition::{CLAIM_TTL, Phase};
use servers::server::Server;

use super::agreement;
use super::counters::number;
use crate::route::config::check::{Checker, Pool};
use crate::route::engine::task::join_all;
use crate::route::engine::{
    Answer, Blueprint, Builder, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::route::pool::copy::{Place, fetch, past_placeholders, placeholder_if_missing};
use crate::route::pool::held::is_done;
use crate::route::pool::transition::Moving;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, RequestRef};

/// Replaces the servers of each changing pool among `children` by one route. `in_sync` builds an AllSyncRoute.
pub(super) fn with_changes(
    mut children: Vec<Blueprint>,
    checker: &Checker<'_>,
    in_sync: fn(Vec<Blueprint>) -> Blueprint,
) -> Vec<Blueprint> {
    for name in BTreeSet::from_iter(
        children
            .iter()
            .filter_map(|child| child.member_of().map(str::to_owned)),
    ) {
        if let Some((new, (phase, moving))) = checker.pools.get(&name).zip(checker.change_of_all(&name)) {
            children.retain(|child| child.member_of() != Some(&name));
            children.push(blueprint(new, *phase, moving, in_sync));
        }
    }
    children
}

/// The servers of `pool` that `other` lacks, with their routes.
fn only_in(pool: &Pool, other: &Pool) -> Vec<(Arc<Server>, Blueprint)> {
    let servers = pool.servers.iter().cloned().zip(pool.blueprints());
    servers
        .filter(|(server, _)| !other.has(&server.address))
        .collect()
}

fn blueprint(
    new: &Pool,
    phase: Phase,
    moving: &Arc<Moving>,
    in_sync: fn(Vec<Blueprint>) -> Blueprint,
) -> Blueprint {
    let old = new.with_servers(&moving.servers);
    let moving = Arc::clone(moving);
    let joining = only_in(new, &old);
    let leaving = only_in(&old, new);
    // A placeholder can stand at a joining server until the change is over.
    let guarded =
        new.servers
            .iter()
            .zip(new.blueprints())
            .map(|(server, route)| match old.has(&server.address) {
                true => route,
                false => Blueprint::new(Effect::to(&route), move |builder| {
                    past_placeholders(&builder.once(&route))
                }),
            });
    let read = in_sync(match phase {
        Phase::Settle => guarded.collect(),
        _ => old.blueprints(),
    });
    Blueprint::new(Effect::to(&read), move |builder| {
        Rc::new(InStepRoute {
            phase,
            read: builder.once(&read),
            old: builder.all(&old.blueprints),
            joining: Side::all(&joining, builder),
            leaving: Side::all(&leaving, builder),
            moving: Arc::clone(&moving),
            saves: builder.invalidations.survive(),
        })
    })
}

/// A server that only one of the two lists has.
struct Side {
    route: Handle,
    backlog: Arc<ServerBacklog>,
}

impl Side {
    fn all(servers: &[(Arc<Server>, Blueprint)], builder: &mut Builder<'_>) -> Vec<Self> {
        let side = |(server, route): &(Arc<Server>, Blueprint)| Self {
            route: builder.once(route),
            backlog: builder.invalidations.replica(server),
        };
        servers.iter().map(side).collect()
    }
}

struct InStepRoute {
    phase: Phase,
    /// The route to all servers that this router reads.
    read: Handle,
    old: Box<[Handle]>,
    joining: Vec<Side>,
    leaving: Vec<Side>,
    moving: Arc<Moving>,
    /// Whether pending deletes can outlive this process.
    saves: bool,
}

impl InStepRoute {
    /// Sends a write to servers whose replies the client does not get. Fails if one of them may keep an old value that
    /// a router could read. Returns their replies.
    async fn send(
        &self,
        sides: &[Side],
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Result<Vec<Reply>, Reply> {
        let replies = join_all(cx.ask_all(sides.iter().map(|side| &side.route), request)).await;
        let missed = sides.iter().zip(&replies).filter(|(_, reply)| reply.failed());
        let pending = join_all(
            missed
                .map(|(side, _)| cx.enqueue(&side.backlog, &request.key))
                .collect(),
        )
        .await;
        match self.saves && pending.iter().any(Reply::failed) {
            true => Err(Reply::server_error(
                "a server that joins or leaves is unavailable: try again",
            )),
            false => Ok(replies),
        }
    }

    async fn delete(&self, sides: &[Side], request: &OwnedRequest, cx: &TaskContext) -> Result<(), Reply> {
        match request.delete() {
            Some(delete) => self.send(sides, &Rc::new(delete), cx).await.map(drop),
            None => Ok(()),
        }
    }

    /// Gives a joining server the item that the old servers have now, unless another request does.
    async fn copy(&self, to: &Handle, request: &Rc<OwnedRequest>, cx: &TaskContext) {
        let placeholder = match placeholder_if_missing(to, request, CLAIM_TTL, cx).await {
            Some(Place::Ours(placeholder)) => placeholder,
            Some(Place::Failed(_)) => return self.moving.expect_placeholders(),
            Some(Place::Unclaimable) | None => return,
        };
        let mut value = None;
        for from in &self.old {
            if let Ok(found) = fetch(from, request, cx).await {
                value = found.value(None);
                break;
            }
        }
        if let Some(end) = placeholder.end(request, value.as_ref(), cx)
            && cx.ask(to, &Rc::new(end)).await.failed()
        {
            self.moving.lose_placeholder();
        }
    }

    async fn write_old_first(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Result<Reply, Reply> {
        let reply = cx.ask(&self.read, request).await;
        let is_plain = matches!(request.op, Op::Set | Op::Delete) && !request.has_condition();
        if host::without(host::Rule::JoiningServersGetWrites) {
            return Ok(reply);
        }
        if self.phase == Phase::Pull && is_plain {
            self.send(&self.joining, request, cx).await?;
        } else if is_plain || is_done(&reply) || reply.failed() || reply.is_miss() {
            self.delete(&self.joining, request, cx).await?;
            if self.phase == Phase::Pull {
                for side in &self.joining {
                    self.copy(&side.route, request, cx).await;
                }
            }
        }
        Ok(reply)
    }

    async fn write_leaving_first(
        &self,
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Result<Reply, Reply> {
        // A cas unique is that of another server, and a server that has lost the item must not begin a new one.
        let at_leaving = match request.has_condition() {
            true => self
                .delete(&self.leaving, request, cx)
                .await
                .map(|()| Vec::new())?,
            false => self.send(&self.leaving, &request.without_creating(), cx).await?,
        };
        let reply = cx.ask(&self.read, request).await;
        for (side, own) in self.leaving.chunks(1).zip(&at_leaving) {
            let differs = is_done(own) != is_done(&reply) || number(own) != number(&reply);
            if differs && !own.failed() && agreement::is_needed(&RequestRef::from(request)) {
                self.delete(side, request, cx).await?;
            }
        }
        // While a joining server lacked the key, it may have got a copy from a server that the write had not reached.
        let lacked = reply.is_miss() || reply.kind() == Kind::NotStored && request.op != Op::Add;
        if lacked || request.op == Op::Delete && !request.has_condition() {
            self.delete(&self.joining, request, cx).await?;
        }
        Ok(reply)
    }
}

impl Route for InStepRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match cx.request.op {
            Op::Get | Op::Gets => Step::Forward(&self.read),
            _ => Step::Task,
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let (Ok(reply) | Err(reply)) = match self.phase {
                Phase::Settle => self.write_leaving_first(&request, &cx).await,
                _ => self.write_old_first(&request, &cx).await,
            };
            reply
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(format!("servers change ({}): the old and the new ones", self.phase.name()).into())
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(
            self.old
                .iter()
                .chain(self.joining.iter().map(|side| &side.route))
                .collect(),
        )
    }
}
