//! The cluster under test: child processes, threads of this process, or an external cluster. It follows the
//! state of a [`Fleet`], and routers are updated through their admin addresses. Nodes are hashed by name
//! (`node1`, …), not by address, so key placement is the same in every run.

mod change;
pub(crate) mod http;
mod members;
mod node;
mod options;
mod pool;
pub(crate) mod process;
pub(crate) mod proxy;
mod routing;
mod start;

use std::collections::HashMap;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::task::Poll;

use service::admin::client::RequestError;
use service::admin::{Token, TokenError};

pub(crate) use self::change::Memory;
use self::members::Members;
pub(crate) use self::node::TIMEOUT;
pub(crate) use self::node::connect;
pub(crate) use self::options::{Behaviour, EARLY_JITTER};
pub(crate) use self::pool::{Pool, changes_pool};
use self::process::{Process, ProcessError};
use self::proxy::Proxy;
pub(crate) use self::routing::GUTTER_EXPTIME;
use crate::access::{Access, Endpoint};
use crate::fleet::Fleet;
use crate::measure::description::{self, ClusterDescription, Routing};
use crate::scenario::{ClusterSpec, Mode, Nodes, RouterSpec, name_of};

/// An error while starting or changing the cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClusterError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Admin(#[from] RequestError),
    #[error("admin_token: {0}")]
    Token(#[from] TokenError),
    #[error("node {node}: {source}")]
    Node { node: String, source: io::Error },
    #[error("{what} could not be started in this process: {why}")]
    Embedded { what: String, why: String },
    #[error("{address}: no such address")]
    Address { address: String },
    #[error("{action} needs {needs}")]
    Impossible {
        action: &'static str,
        needs: &'static str,
    },
    #[error("the directory for logs could not be created: {0}")]
    Logs(io::Error),
}

/// How a node or router runs: as a child process, inside this process, externally, or not any more.
#[derive(Debug)]
enum Body {
    Process(Process),
    Node(cache_node::embedded::Handle),
    Router(router::embedded::Handle),
    Elsewhere,
    Gone,
}

/// A current or former cache node. It has the same index here as in the fleet.
#[derive(Debug)]
pub(crate) struct Node {
    pub name: String,
    /// The node's listen address. Clients may connect through a relay instead: see [`Node::front`].
    pub address: SocketAddr,
    relay: Option<Proxy>,
    body: Body,
}

#[derive(Debug)]
struct Router {
    address: SocketAddr,
    admin: Option<SocketAddr>,
    body: Body,
}

/// The nodes and routers of the cluster under test.
#[derive(Debug)]
pub(crate) struct Cluster {
    spec: ClusterSpec,
    nodes: Vec<Node>,
    /// Nodes that were replaced, and run until the routers have copied their items.
    replaced: Vec<Node>,
    /// How often the node with each name was replaced. A new node must not share the files of the old one.
    replacements: HashMap<String, u32>,
    /// The cluster's routers, each of which serves all nodes. Empty if clients hash keys themselves.
    routers: Vec<Router>,
    /// `None` unless the nodes run `hearth serve`. They then have the routers.
    members: Option<Members>,
    /// Token for the admin port of an external router.
    admin_token: Option<Token>,
    logs: PathBuf,
    needs: Needs,
    access: Access,
    /// The addresses of the nodes and routers that run elsewhere, as the scenario writes them.
    written: HashMap<SocketAddr, String>,
}

/// Features that every node needs because of the scenario's events.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Needs {
    /// Put a relay in front of each node, so that the node can be partitioned or slowed down.
    pub relay: bool,
    /// Give each node a directory to persist its memory in, so that it can restart warm.
    pub memory_kept: bool,
    /// The fraction by which nodes randomize TTLs, if configured.
    pub ttl_jitter: Option<f64>,
}

impl Node {
    /// Returns the address that clients connect to: the node's relay if it has one, otherwise the node
    /// itself.
    #[must_use]
    pub(crate) fn front(&self) -> SocketAddr {
        self.relay.as_ref().map_or(self.address, |relay| relay.address)
    }

    #[must_use]
    pub(crate) fn pid(&self) -> Option<u32> {
        match &self.body {
            Body::Process(process) => Some(process.pid),
            Body::Node(_) | Body::Router(_) | Body::Elsewhere | Body::Gone => None,
        }
    }

    /// False if we have stopped or killed the node.
    #[must_use]
    pub(crate) fn is_up(&self) -> bool {
        !matches!(self.body, Body::Gone)
    }
}

impl Cluster {
    /// Starts the cluster. Its processes write their logs to the directory `logs`.
    pub(crate) async fn start(
        spec: &ClusterSpec,
        fleet: &Fleet,
        logs: &Path,
        needs: Needs,
    ) -> Result<Self, ClusterError> {
        std::fs::create_dir_all(logs).map_err(ClusterError::Logs)?;
        let mut cluster = Self {
            spec: spec.clone(),
            nodes: Vec::new(),
            replaced: Vec::new(),
            replacements: HashMap::new(),
            routers: Vec::new(),
            members: spec.has_members().then(|| Members::new(logs)).transpose()?,
            admin_token: spec
                .admin_token
                .as_deref()
                .map(Token::new)
                .transpose()?
                .or_else(Token::usual),
            logs: logs.to_owned(),
            needs,
            access: Access::default(),
            written: HashMap::new(),
        };
        for node in &fleet.nodes {
            cluster.start_node(&node.name).await?;
        }
        match &spec.router {
            _ if let Some(members) = &cluster.members => members.found(fleet.nodes.len()).await?,
            None => {}
            Some(RouterSpec::Started(routers)) => cluster.start_routers(fleet, routers).await?,
            Some(RouterSpec::Running(written)) => {
                let address = cluster.adopt(written)?;
                cluster.routers.push(Router {
                    address,
                    admin: spec.admin.as_deref().map(resolve).transpose()?,
                    body: Body::Elsewhere,
                });
            }
        }
        Ok(cluster)
    }

    /// Uses TLS and a login for all nodes and routers.
    #[must_use]
    pub(crate) fn with_access(self, access: Access) -> Self {
        Self { access, ..self }
    }

    /// How to connect to a node or a router.
    #[must_use]
    pub(crate) fn endpoint(&self, address: SocketAddr) -> Endpoint {
        let written = self.written.get(&address);
        let token = self
            .members
            .as_ref()
            .and_then(|members| members.token_for(address));
        let access = self.access.clone().with_token(token);
        access.to(address, written.map_or("", String::as_str))
    }

    /// Resolves the address of a node or a router that runs elsewhere.
    fn adopt(&mut self, written: &str) -> Result<SocketAddr, ClusterError> {
        let address = resolve(written)?;
        self.written.insert(address, written.to_owned());
        Ok(address)
    }

    /// Returns the address of the externally started node with this name.
    fn elsewhere(&self, name: &str) -> Option<&str> {
        let Nodes::Running(nodes) = &self.spec.nodes else {
            return None;
        };
        let found = nodes
            .iter()
            .chain(&self.spec.spares)
            .find(|text| name_of(text) == name)?;
        Some(
            found
                .split_once('=')
                .map_or(found.as_str(), |(_, address)| address),
        )
    }

    #[must_use]
    pub(crate) fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Returns the routers' addresses, over which clients spread their connections. Empty if there is no
    /// router.
    #[must_use]
    pub(crate) fn router_addresses(&self) -> Vec<SocketAddr> {
        self.routers.iter().map(|router| router.address).collect()
    }

    #[must_use]
    pub(crate) fn is_routed(&self) -> bool {
        !self.routers.is_empty() || self.members.is_some()
    }

    /// Returns the name and pid of each router that runs as our child process.
    #[must_use]
    pub(crate) fn router_pids(&self) -> Vec<(String, u32)> {
        let pid = |(place, router): (usize, &Router)| match &router.body {
            Body::Process(process) => Some((router_name(place), process.pid)),
            Body::Node(_) | Body::Router(_) | Body::Elsewhere | Body::Gone => None,
        };
        self.routers.iter().enumerate().filter_map(pid).collect()
    }

    /// Returns a one-line, human-readable description of the cluster.
    #[must_use]
    pub(crate) fn describe(spec: &ClusterSpec) -> String {
        if let Some(RouterSpec::Running(router)) = &spec.router
            && spec.has_only_router()
        {
            return description::behind_router(router);
        }
        let (servers, memory_bytes) = match &spec.nodes {
            Nodes::Started(count) => (*count, Some(spec.node.memory.0)),
            Nodes::Running(nodes) => (nodes.len(), None),
        };
        if spec.has_members() {
            return description::of_members(servers, spec.node.memory.0, spec.copies);
        }
        let routing = Self::facts(spec).routing;
        ClusterDescription {
            servers,
            memory_bytes,
            program: spec.node.program.as_deref(),
            replicas: spec.copies,
            zones: spec.zones,
            routing,
            hash: &spec.hash.to_string(),
            is_embedded: spec.mode == Mode::Embedded,
        }
        .to_string()
    }

    pub(crate) fn facts(spec: &ClusterSpec) -> description::ClusterFacts {
        let routing = match &spec.router {
            None => Routing::Direct,
            Some(_) if spec.replicated => Routing::Replicated,
            Some(_) => Routing::Sharded,
        };
        let servers = match &spec.nodes {
            Nodes::Started(count) => *count,
            Nodes::Running(nodes) => nodes.len(),
        };
        let is_known = !spec.has_only_router();
        description::ClusterFacts {
            routing,
            has_copies: spec.has_copies(),
            servers: is_known.then_some(servers),
            hash: is_known.then(|| spec.hash.to_string()),
        }
    }
}

/// Names a router by its index: `router`, `router2` and so on. The first has no number, because it is usually
/// the only one.
fn router_name(place: usize) -> String {
    match place {
        0 => "router".to_owned(),
        _ => format!("router{}", place + 1),
    }
}

fn resolve(address: &str) -> Result<SocketAddr, ClusterError> {
    let found = service::look_up(address)
        .ok()
        .and_then(|found| found.first().copied());
    found.ok_or_else(|| ClusterError::Address {
        address: address.to_owned(),
    })
}

/// Runs the futures concurrently on this thread. Waits for all, then returns the first error in input order.
async fn together<E>(acts: impl Iterator<Item = impl Future<Output = Result<(), E>>>) -> Result<(), E> {
    let mut acts: Vec<_> = acts.map(|act| (Box::pin(act), None)).collect();
    poll_fn(|cx| {
        let mut all = true;
        for (act, result) in acts.iter_mut().filter(|(_, result)| result.is_none()) {
            match act.as_mut().poll(cx) {
                Poll::Ready(done) => *result = Some(done),
                Poll::Pending => all = false,
            }
        }
        if all { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    acts.into_iter().filter_map(|(_, result)| result).collect()
}
