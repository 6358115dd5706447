//! Collects the groups of `stats` that monitoring asks for. The reply comes in time, whatever the servers do.

use std::borrow::Cow;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use parking_lot::{MappedMutexGuard, MutexGuard};
use servers::server::FailureReply;

use super::merged_stats;
use crate::counters::Registry;
use crate::counters::of_servers::{Group, Question, ServerSums, StoresBy};
use crate::route::engine::task::TaskContext;
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, Tried};
use crate::shared::Shared;
use crate::stats::{self, Stats};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{OwnedRequest, RequestRef};

/// How long a client waits for the servers. memcached_exporter allows one second for three groups, one after the other.
const TIMEOUT: Duration = Duration::from_millis(250);

/// A `stats` command that is answered here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Asked {
    Plain,
    /// mcrouter's groups with rates and their counters.
    Rates,
    All,
    Items,
    Slabs,
}

impl Asked {
    pub(super) fn of(group: &[u8]) -> Option<Self> {
        let first_word = group.trim_ascii().split(|byte| *byte == b' ').next()?;
        Some(match first_word {
            b"" | b"basic" => Self::Plain,
            b"count" | b"ods" => Self::Rates,
            b"all" | b"detailed" => Self::All,
            b"items" => Self::Items,
            b"slabs" => Self::Slabs,
            _ => return None,
        })
    }

    /// The request for the servers.
    pub(super) fn request(self) -> OwnedRequest {
        OwnedRequest::stats(match self {
            Self::Plain | Self::Rates | Self::All => b"",
            Self::Items => b"items",
            Self::Slabs => b"slabs",
        })
    }

    fn sums(self, registry: &Registry) -> MappedMutexGuard<'_, ServerSums> {
        let group = match self {
            Self::Plain | Self::Rates | Self::All => Group::General,
            Self::Items => Group::Items,
            Self::Slabs => Group::Slabs,
        };
        MutexGuard::map(registry.of_servers.lock(), |all| all.of(group))
    }
}

/// Asks all servers. For one that is late, its last reply stands in.
pub(super) struct StatsRoute {
    asked: Asked,
    /// The address of each server, and the route to it.
    servers: Vec<(String, Handle)>,
    /// The router's own statistics, which lack the servers' totals.
    own: Stats,
    stores_by: StoresBy,
    registry: Arc<Registry>,
}

impl StatsRoute {
    pub(super) fn new(asked: Asked, servers: Vec<(String, Handle)>, shared: &Shared) -> Self {
        let own = match asked {
            Asked::Plain => stats::general(shared),
            Asked::Rates => stats::for_mcrouter(shared),
            Asked::All => stats::all(shared),
            Asked::Items | Asked::Slabs => Stats::new(),
        };
        let registry = Arc::clone(&shared.registry);
        let has_copies = shared.config.load().pools.iter().any(|view| view.replicas() > 1);
        Self {
            asked,
            servers,
            own,
            stores_by: if has_copies {
                StoresBy::Router
            } else {
                StoresBy::Servers
            },
            registry,
        }
    }

    fn sums(&self) -> MappedMutexGuard<'_, ServerSums> {
        self.asked.sums(&self.registry)
    }

    /// The value of a statistic that must not fall.
    fn counter(&self, name: &str) -> Option<u64> {
        if name != "total_items" {
            return self.sums().sum(name);
        }
        let mut of_servers = self.registry.of_servers.lock();
        let of_clients = self.registry.sum(|worker| worker.replies.get(Kind::Stored));
        Some(of_servers.total_items(self.stores_by, of_clients))
    }

    /// The replies that come in time, in the order of the servers.
    async fn replies(self: &Rc<Self>, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Vec<Option<Reply>> {
        let addresses = || self.servers.iter().map(|(address, _)| address.as_str());
        let question = self.sums().ask(addresses());
        let ask = |(server, address)| {
            let all = Rc::clone(self);
            let counted: Handle = Rc::new(Counted {
                all,
                server,
                question,
            });
            (cx.ask(&counted, request), !self.sums().is_overdue(address), None)
        };
        let mut asked = Vec::from_iter(addresses().enumerate().map(ask));
        let mut deadline = cx.sleep(TIMEOUT);
        poll_fn(|task| {
            let mut waits = false;
            for (subrequest, is_awaited, reply) in asked.iter_mut().filter(|(.., reply)| reply.is_none()) {
                match Pin::new(subrequest).poll(task) {
                    Poll::Ready(answer) => *reply = Some(answer),
                    Poll::Pending => waits |= *is_awaited,
                }
            }
            match waits {
                true => Pin::new(&mut deadline).poll(task),
                false => Poll::Ready(()),
            }
        })
        .await;
        asked.into_iter().map(|(.., reply)| reply).collect()
    }

    fn stand_in(&self, address: &str) -> Reply {
        match self.sums().give_up(address) {
            Some(bytes) => Reply::encoded(Kind::Ok, bytes),
            None => Reply::Failed {
                error: UpstreamError::Timeout,
                gets: FailureReply::Miss,
            },
        }
    }
}

impl Route for StatsRoute {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let replies = self.replies(&request, &cx).await.into_iter().zip(&self.servers);
            let replies =
                replies.map(|(reply, (address, _))| reply.unwrap_or_else(|| self.stand_in(address)));
            let replies = Vec::from_iter(replies);
            let counter = |name: &str| self.counter(name);
            let general = || merged_stats::general(self.own.clone(), &replies, counter);
            let list = match self.asked {
                Asked::Items | Asked::Slabs => return merged_stats::merged(replies, counter),
                Asked::Plain => merged_stats::fitted(general()),
                Asked::Rates | Asked::All => general(),
            };
            Reply::encoded(Kind::Ok, merged_stats::listed(list).into())
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

/// Asks one server, and counts its reply even if the client has stopped waiting.
struct Counted {
    all: Rc<StatsRoute>,
    server: usize,
    question: Question,
}

impl Route for Counted {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let (address, route) = &self.all.servers[self.server];
            let reply = cx.ask(route, &request).await;
            (self.all.sums()).answer(self.question, address, merged_stats::list_in(&reply));
            reply
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

// memcached_exporter's three commands must leave a fifth of its second for the network.
const _: () = assert!(3 * TIMEOUT.as_millis() <= 800);
