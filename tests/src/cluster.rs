//! A test cluster: cache servers, optionally with a router in front.

use std::net::SocketAddr;

use crate::{
    client::Client,
    process::{Process, Program},
    settle,
};

/// How the router uses its servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Each key is stored on one server.
    Sharded,
    /// Each key is stored on every server.
    Replicated,
}

impl Layout {
    /// The router flag that selects this layout.
    pub fn flag(self) -> &'static str {
        match self {
            Self::Sharded => "--sharded",
            Self::Replicated => "--replicated",
        }
    }
}

/// Running servers and an optional router in front of them. All are killed on drop.
#[derive(Debug)]
pub struct Cluster {
    // Declared first so that it is dropped first. A router that outlives its servers would log errors.
    pub router: Option<Process>,
    pub servers: Vec<Process>,
}

impl Cluster {
    /// Starts a single server without a router.
    #[track_caller]
    pub fn single(program: Program, args: &[&str]) -> Self {
        Self {
            router: None,
            servers: vec![Process::start(program, args)],
        }
    }

    /// Starts `count` servers and a router in front of them, and waits until the router has settled.
    #[track_caller]
    pub fn routed(layout: Layout, program: Program, count: usize, router_args: &[&str]) -> Self {
        let servers: Vec<Process> = (0..count)
            .map(|_| Process::start(program, server_args(program)))
            .collect();
        let list = server_list(&servers);
        let args: Vec<&str> = [layout.flag(), &list]
            .into_iter()
            .chain(router_args.iter().copied())
            .collect();
        let router = Process::start(Program::Router, &args);
        settle(&router);
        Self {
            router: Some(router),
            servers,
        }
    }

    /// The address to which clients of the test cluster connect.
    pub fn addr(&self) -> SocketAddr {
        self.router
            .as_ref()
            .or(self.servers.first())
            .map(Process::addr)
            .expect("a cluster has a server")
    }

    #[track_caller]
    pub fn router(&self) -> &Process {
        self.router.as_ref().expect("this cluster has a router")
    }

    #[track_caller]
    pub fn client(&self) -> Client {
        Client::connect(self.addr())
    }

    /// Connects directly to one server, bypassing the router.
    #[track_caller]
    pub fn server_client(&self, index: usize) -> Client {
        Client::behind_router(self.servers.get(index).expect("a server with this index").addr())
    }

    /// Empties the cache as a client does. Behind a router's back, a refill could copy items from a server that is not
    /// flushed yet to one that is.
    #[track_caller]
    pub fn flush(&self) {
        self.client().exchange("flush_all\r\n", "OK\r\n");
    }
}

/// The arguments for a server of a test cluster: one thread and little memory.
fn server_args(program: Program) -> &'static [&'static str] {
    match program {
        Program::CacheNode | Program::Memcached | Program::CurrentMemcached => &["-m", "64", "-t", "1"],
        Program::Router | Program::Loadtest | Program::Hearth => &[],
    }
}

/// Formats the servers as `n0=127.0.0.1:1,n1=127.0.0.1:2,…`. The names stay the same if a server restarts on
/// another port.
pub fn server_list(servers: &[Process]) -> String {
    let named = servers
        .iter()
        .enumerate()
        .map(|(index, server)| format!("n{index}={}", server.addr()));
    named.collect::<Vec<_>>().join(",")
}
