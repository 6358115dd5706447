//! Clients that are routers. They say so with these commands, which keep requests from circling between routers.
//!
//! | command | meaning |
//! |---|---|
//! | `config from RUN` | The id of the client's process. The reply is `ROUTER` with this one's. If two routers are servers of each other, a request with a key goes only one way |
//! | `config hops N` | The next command for all servers has passed N routers |
//! | `config region PREFIX` | The following requests are from another region. They take the route of this prefix, and go to no other region |

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::{Arc, Once};

use bytes::Bytes;
use invalidation::{Ledger, ServerBacklog};
use protocol::encode::response as lines;
use protocol::{Admin, AdminVerb};
use tracing::warn;

use crate::route::config::regions::PREFIX_MAX_BYTES;
use crate::route::engine::{
    Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried, walk,
};
use crate::route::pool::server;
use crate::upstream::ServerConnection;
use crate::wire::ids::{ClientId, ReplyTo, ServerId};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{FROM_PEER, FROM_REGION, KeyRequest, OwnedRequest, RequestRef};
use crate::worker::Core;

/// A command for all servers passes at most this many routers.
const HOPS_MAX: u8 = 4;
const RUN_MAX_BYTES: usize = 64;

/// How far a command for all servers goes from this router.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reach {
    /// The routers that it has passed, with this one.
    hops: u8,
    has_routers: bool,
}

impl Reach {
    pub(super) fn includes(self, upstream: &ServerConnection) -> bool {
        match upstream.account.is_router() {
            true => self.has_routers,
            false => self.hops <= HOPS_MAX,
        }
    }

    /// The command that a server gets first if it may be a router.
    pub(super) fn notice(self) -> OwnedRequest {
        config(&format!("hops {}", self.hops))
    }
}

fn config(args: &str) -> OwnedRequest {
    OwnedRequest::order(&Admin {
        verb: AdminVerb::Config,
        args: args.as_bytes(),
        noreply: false,
    })
}

/// Sends `config from` over a connection that has opened without it.
struct Introduction {
    route: Handle,
    server: Arc<ServerBacklog>,
    ledger: Arc<Ledger>,
}

impl Route for Introduction {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            if let Some(line) = cx.ask(&self.route, &request).await.bytes() {
                (self.ledger).meet_router(&self.server, String::from_utf8_lossy(line).trim_end());
            }
            Reply::said(Kind::Ok, lines::OK)
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

impl Core {
    /// Sends this router's identity to a server that is itself a router, so that requests cannot circle between them.
    #[cold]
    pub(crate) fn introduce(&mut self, id: ServerId) {
        let Some(upstream) = self.servers.get(id) else {
            return;
        };
        let ledger = Arc::clone(&self.shared.invalidations);
        let request = Rc::new(config(&format!("from {}", ledger.run_id())));
        let route: Handle = Rc::new(Introduction {
            route: server::over(id, &upstream.destination),
            server: Arc::clone(&upstream.account),
            ledger,
        });
        walk::begin(self, &route, &RequestRef::from(&request), ReplyTo::Discard, false);
    }

    /// Answers `config ARGS`, if it is one of these commands.
    pub(super) fn hear_router(&mut self, id: ClientId, args: &[u8]) -> Option<Vec<u8>> {
        let client = self.sessions.clients.get_mut(id)?;
        match str::from_utf8(args).ok()?.split_once(' ')? {
            ("from", run) if run.len() <= RUN_MAX_BYTES => {
                let sender = client.sender.get_or_insert_default();
                sender.run = run.to_owned();
                sender.routers_met = None;
                self.check_sender(id);
                return Some(format!("ROUTER {}\r\n", self.shared.invalidations.run_id()).into_bytes());
            }
            ("hops", hops) => client.sender.get_or_insert_default().hops = hops.parse().ok()?,
            ("region", prefix) if prefix.len() <= PREFIX_MAX_BYTES => {
                client.sender.get_or_insert_default().prefix = Bytes::copy_from_slice(prefix.as_bytes());
                client.from = FROM_REGION;
            }
            _ => return None,
        }
        Some(lines::OK.to_vec())
    }

    /// Marks the requests of a router that is also a server of this one. This router may learn that at any time.
    #[cold]
    pub(super) fn check_sender(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let Some(sender) = &mut client.sender else { return };
        let ledger = &self.shared.invalidations;
        let met = Some(ledger.routers_met());
        if std::mem::replace(&mut sender.routers_met, met) != met && ledger.note_client(&sender.run) {
            client.from = FROM_PEER;
        }
    }

    /// Like [`Self::route_in_order`], with the routing prefix that another region has set for its connection.
    #[inline(never)]
    pub(super) fn route_from_region(
        &mut self,
        place: (ClientId, Option<u32>, bool),
        single: &KeyRequest<'_>,
        to: ReplyTo,
    ) {
        let sender = (self.sessions.clients.get(place.0)).and_then(|client| client.sender.as_ref());
        let request = Rc::new(OwnedRequest {
            from: FROM_REGION,
            routing_prefix: sender.map(|sender| sender.prefix.clone()).unwrap_or_default(),
            ..OwnedRequest::new(single)
        });
        let root = Rc::clone(&self.root);
        self.route_in_order(place, &root, &RequestRef::from(&request), (to, single.quiet()));
    }

    /// Decides how far a client's command for all servers goes. One from another router goes on to routers only if
    /// there are no other servers, as in a tier of routers.
    pub(super) fn reach(&mut self, id: ClientId) -> Reach {
        let sender = (self.sessions.clients.get_mut(id)).and_then(|client| client.sender.as_mut());
        let before = sender.map_or(0, |sender| std::mem::take(&mut sender.hops));
        let mut servers = self.servers.iter().filter(|(_, upstream)| !upstream.retired);
        let is_tier = before < HOPS_MAX - 1 && servers.all(|(_, upstream)| upstream.account.is_router());
        Reach {
            hops: before.saturating_add(1),
            has_routers: before == 0 || is_tier,
        }
    }
}

/// Whether a request from a router that is also a server must not go to `upstream`.
#[cold]
pub(crate) fn would_circle(upstream: &ServerConnection) -> bool {
    static LOGGED: Once = Once::new();
    let leads_back = upstream.account.leads_back();
    if leads_back {
        LOGGED.call_once(|| {
            warn!(
                server = %upstream.destination.name,
                "a request was not passed on, because it would circle: this server is a router that sends requests here. See docs/operate/regions.md"
            );
        });
    }
    leads_back
}
