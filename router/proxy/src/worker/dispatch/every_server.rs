//! Requests without a key, such as `flush_all` and `stats`. Each server gets them once, even if it is in
//! several pools. [`Reach`] decides about servers that are routers.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use protocol::encode::response as lines;
use protocol::{Admin, AdminVerb};
use servers::server::Server;

use super::merged_stats;
use super::routers::Reach;
use super::server_stats::{Asked, StatsRoute};
use crate::net::ready::{SocketWaker, Token};
use crate::route::engine::task::{TaskContext, join_all};
use crate::route::engine::{Answer, Explanation, Handle, walk};
use crate::route::engine::{Route, RouteContext, Step, Tried};
use crate::route::handles::all::worst;
use crate::route::pool::server;
use crate::upstream::ServerConnection;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{ClientId, ReplyTo, ServerId};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{OwnedRequest, RequestRef};
use crate::worker::Core;

/// The lane of the connections for slow commands, and how long a server may work on one.
const ASIDE: usize = usize::MAX;
const SLOW_COMMAND_MAX: Duration = Duration::from_secs(10);

/// How the servers' replies are merged into one.
pub(super) enum Merge {
    /// For `flush_all`: return the worst reply of the servers, and increment the flush count to invalidate
    /// the values cached in the router. The function is called unless the flush is refused.
    Flush(Arc<AtomicU64>, Box<dyn Fn()>),
    /// For `flush_all`: flush all servers a second time, then return the worst reply. During the first round,
    /// an item may have been copied to a server that was already flushed.
    FlushTwice(Arc<AtomicU64>, Box<dyn Fn()>),
    /// Return the worst of the servers' replies to an admin command.
    Order,
    /// Merge the servers' statistics into one list.
    Lists,
}

/// The lowest `cache_memlimit` that memcached and `cache-node` accept.
const MEMLIMIT_MIN_MIB: usize = 8;

impl Core {
    /// Whether the reply to `stats GROUP` comes from the servers.
    pub(super) fn asks_servers(&self, group: &[u8]) -> bool {
        let is_forbidden = self.settings.defaults.only_gets && merged_stats::changes_servers(group);
        Asked::of(group).is_some() || merged_stats::is_of_servers(group) && !is_forbidden
    }

    /// Handles `stats` and the stats groups that need data from the servers.
    pub(super) fn stats_of_servers(&mut self, id: ClientId, group: &[u8], to: ReplyTo) {
        let reach = self.reach(id);
        let Some(asked) = Asked::of(group) else {
            // A server may need long for the other groups, because it walks its items or connections.
            let servers = self.every_server_aside(reach);
            return self.ask_each(id, OwnedRequest::stats(group), (servers, Merge::Lists), to);
        };
        let servers = self.connections(reach).map(|(id, upstream)| {
            let server = &upstream.destination;
            (server.address.to_string(), self.over(id, server, reach))
        });
        let route: Handle = Rc::new(StatsRoute::new(asked, servers.collect(), &self.shared));
        self.begin_for(id, &route, asked.request(), to);
    }

    /// Handles `cache_memlimit MB`. The limit is divided equally among the servers, so that `stats` reports
    /// the requested total.
    pub(super) fn cache_memlimit(&mut self, id: ClientId, admin: &Admin<'_>) {
        if self.settings.defaults.only_gets {
            if !admin.noreply {
                let reply = b"SERVER_ERROR this router changes nothing: it has --allow-only-gets\r\n";
                self.sessions.answer_now(id, |out| out.extend_from_slice(reply));
            }
            return;
        }
        let limit = std::str::from_utf8(admin.args)
            .ok()
            .and_then(|text| text.parse::<usize>().ok());
        let Some(limit) = limit else {
            return self
                .sessions
                .answer_now(id, |out| out.extend_from_slice(lines::ERROR));
        };
        let reach = self.reach(id);
        let servers = self.every_server(reach);
        let count = servers.len();
        let share = limit.div_ceil(count.max(1));
        // Each server would name its own minimum, which the client's number may be above.
        if count > 1 && limit < count * MEMLIMIT_MIN_MIB {
            if !admin.noreply {
                let reply = format!(
                    "MEMLIMIT_TOO_SMALL cannot set maxbytes to less than {}m: {count} servers share it\r\n",
                    count * MEMLIMIT_MIN_MIB
                );
                self.sessions
                    .answer_now(id, |out| out.extend_from_slice(reply.as_bytes()));
            }
            return;
        }
        let share = share.to_string();
        let share = Admin {
            verb: AdminVerb::CacheMemlimit,
            args: share.as_bytes(),
            noreply: false,
        };
        let to = if admin.noreply {
            ReplyTo::Discard
        } else {
            self.place(id)
        };
        self.ask_each(id, OwnedRequest::order(&share), (servers, Merge::Order), to);
    }

    /// Reserves the next slot in a client's reply queue.
    pub(super) fn place(&mut self, id: ClientId) -> ReplyTo {
        let place = self.sessions.reserve_reply_slot(id, 0);
        place.map_or(ReplyTo::Discard, |seq| ReplyTo::Client { id, seq })
    }

    /// One connection to each server.
    fn connections(&self, reach: Reach) -> impl Iterator<Item = (ServerId, &ServerConnection)> {
        let mut seen = ahash::AHashSet::new();
        (self.servers.iter()).filter(move |(_, upstream)| {
            !upstream.retired
                && upstream.lane != ASIDE
                && reach.includes(upstream)
                && seen.insert(&upstream.destination.address)
        })
    }

    /// The route to a server over the connection `id`.
    fn over(&self, id: ServerId, server: &Arc<Server>, reach: Reach) -> Handle {
        let route = server::over(id, server);
        match self.shared.invalidations.may_be_router(server) {
            true => Rc::new(ToRouter { route, reach }),
            false => route,
        }
    }

    pub(super) fn every_server(&self, reach: Reach) -> Box<[Handle]> {
        self.connections(reach)
            .map(|(id, upstream)| self.over(id, &upstream.destination, reach))
            .collect()
    }

    /// The same over connections that carry no other requests. A server that is down gets none.
    fn every_server_aside(&mut self, reach: Reach) -> Box<[Handle]> {
        let usual = self
            .connections(reach)
            .map(|(id, upstream)| (id, Arc::clone(&upstream.destination), upstream.admits()));
        let usual = Vec::from_iter(usual);
        let aside = |(id, server, admits): (ServerId, Arc<Server>, _)| match admits {
            Err(UpstreamError::Tko | UpstreamError::Drained) => server::over(id, &server),
            _ => {
                let id = self.connection_aside(&server);
                self.over(id, &server, reach)
            }
        };
        usual.into_iter().map(aside).collect()
    }

    /// The connection stays until the configuration changes.
    fn connection_aside(&mut self, server: &Server) -> ServerId {
        let is_meant = |upstream: &ServerConnection| {
            upstream.lane == ASIDE && !upstream.retired && upstream.destination.address == server.address
        };
        if let Some((id, _)) = self.servers.iter().find(|(_, upstream)| is_meant(upstream)) {
            return id;
        }
        let server_timeout = server.server_timeout.max(SLOW_COMMAND_MAX);
        let patient = Arc::new(Server {
            server_timeout,
            ..server.clone()
        });
        self.servers.insert_with(|id| {
            let waker = SocketWaker::new(Token::Server(id.index()), &self.ready);
            ServerConnection::new(
                patient,
                ASIDE,
                Arc::default(),
                &self.shared.invalidations,
                waker,
                &self.settings.upstream,
            )
        })
    }

    pub(super) fn ask_all(&mut self, id: ClientId, request: OwnedRequest, merge: Merge, to: ReplyTo) {
        let reach = self.reach(id);
        self.ask_each(id, request, (self.every_server(reach), merge), to);
    }

    fn ask_each(
        &mut self,
        id: ClientId,
        request: OwnedRequest,
        (servers, merge): (Box<[Handle]>, Merge),
        to: ReplyTo,
    ) {
        let all_servers: Handle = Rc::new(EveryServer { servers, merge });
        self.begin_for(id, &all_servers, request, to);
    }

    fn begin_for(&mut self, id: ClientId, route: &Handle, request: OwnedRequest, to: ReplyTo) {
        self.serving = matches!(to, ReplyTo::Discard).then_some(id);
        walk::begin(self, route, &RequestRef::from(&Rc::new(request)), to, false);
        self.serving = None;
    }
}

/// Sends a router the number of hops, right before the command.
struct ToRouter {
    route: Handle,
    reach: Reach,
}

impl Route for ToRouter {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        // Another kind of proxy answers with an error, which must not count as that of a client's request.
        let _unread = cx.ask(&self.route, &Rc::new(self.reach.notice()));
        Box::pin(cx.ask(&self.route, &request))
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

struct EveryServer {
    servers: Box<[Handle]>,
    merge: Merge,
}

impl Route for EveryServer {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let mut replies = join_all(cx.ask_all(&self.servers, &request)).await;
            if matches!(self.merge, Merge::FlushTwice(..)) {
                let answering = self
                    .servers
                    .iter()
                    .zip(&replies)
                    .filter(|(_, reply)| !reply.failed());
                let again = cx.ask_all(answering.map(|(server, _)| server), &request);
                replies.extend(join_all(again).await);
            }
            match &self.merge {
                Merge::Lists => return merged_stats::merged(replies, |_| None),
                Merge::Flush(flushes, note) | Merge::FlushTwice(flushes, note) => {
                    flushes.fetch_add(1, Ordering::AcqRel);
                    let mut answers = replies.iter().filter(|reply| !reply.failed()).peekable();
                    if answers.peek().is_some() && answers.all(|reply| reply.kind() == Kind::Ok) {
                        note();
                    }
                }
                Merge::Order => {}
            }
            worst(replies).unwrap_or_else(|| Reply::said(Kind::Ok, lines::OK))
        })
    }

    fn keeps_order_of_reads(&self) -> bool {
        matches!(self.merge, Merge::Flush(..) | Merge::FlushTwice(..))
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}
