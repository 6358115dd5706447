//! A replicated pool shared by several routers, with a separate fault proxy on each link between a router and
//! a replica.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use rustix::process::Signal;
use tempfile::TempDir;

use crate::{
    client::Client,
    eventually,
    fault::{Fault, FaultProxy},
    process::{self, Process, Program},
    scrape,
};

/// The time limit for a replica to get its pending deletes and be read again, on a machine that is busy with
/// other tests.
pub const PAID_WITHIN: Duration = Duration::from_secs(60);

/// A replicated pool `n0 n1 …` and its routers.
#[derive(Debug)]
pub struct Replicas {
    pub routers: Vec<Option<Process>>,
    /// The fault proxies, indexed as `links[router][replica]`.
    pub links: Vec<Vec<FaultProxy>>,
    pub nodes: Vec<Process>,
    addrs: Vec<SocketAddr>,
    spools: Vec<PathBuf>,
    more: Vec<String>,
    directory: TempDir,
}

impl Replicas {
    /// Starts `nodes` cache nodes and `routers` routers, each router with its own state directory.
    #[track_caller]
    pub fn start(nodes: usize, routers: usize, more: &[&str]) -> Self {
        let directory = TempDir::new().expect("a scratch folder");
        let spools = (0..routers)
            .map(|router| directory.path().join(format!("spool-{router}")))
            .collect();
        Self::start_with(nodes, spools, more, directory)
    }

    /// Starts the nodes, and one router for each state directory in `spools`.
    #[track_caller]
    pub fn start_with(nodes: usize, spools: Vec<PathBuf>, more: &[&str], directory: TempDir) -> Self {
        let nodes: Vec<Process> = (0..nodes)
            .map(|_| Process::start(Program::CacheNode, &["-m", "64", "-t", "1"]))
            .collect();
        let addrs: Vec<SocketAddr> = nodes.iter().map(Process::addr).collect();
        let links = spools
            .iter()
            .map(|_| addrs.iter().map(|addr| FaultProxy::start(*addr)).collect())
            .collect();
        let mut replicas = Self {
            routers: spools.iter().map(|_| None).collect(),
            links,
            nodes,
            addrs,
            spools,
            more: more.iter().map(|&arg| arg.to_owned()).collect(),
            directory,
        };
        for router in 0..replicas.routers.len() {
            replicas.start_router(router);
        }
        replicas
    }

    pub fn folder(&self) -> &std::path::Path {
        self.directory.path()
    }

    pub fn spool(&self, router: usize) -> &std::path::Path {
        &self.spools[router]
    }

    /// Starts a stopped router with its existing state directory.
    #[track_caller]
    pub fn start_router(&mut self, router: usize) {
        let list: Vec<String> = self.links[router]
            .iter()
            .enumerate()
            .map(|(replica, link)| format!("n{replica}={}", link.addr()))
            .collect();
        let list = list.join(",");
        let spool = self.spools[router].display().to_string();
        let mut args = vec!["--replicated", &list, "--spool", &spool, "-t", "2"];
        args.extend(process::SHORT_TIMEOUTS);
        args.extend(self.more.iter().map(String::as_str));
        self.routers[router] = Some(Process::start(Program::Router, &args));
    }

    /// Kills a router with `SIGKILL`.
    pub fn kill_router(&mut self, router: usize) {
        if let Some(mut process) = self.routers[router].take() {
            process.kill();
        }
    }

    #[track_caller]
    pub fn router(&self, router: usize) -> &Process {
        self.routers[router].as_ref().expect("this router runs")
    }

    #[track_caller]
    pub fn client(&self, router: usize) -> Client {
        Client::connect(self.router(router).addr())
    }

    /// Connects directly to one replica, bypassing the routers and fault proxies.
    #[track_caller]
    pub fn direct(&self, replica: usize) -> Client {
        Client::behind_router(self.addrs[replica])
    }

    pub fn freeze(&self, replica: usize) {
        self.nodes[replica].freeze();
    }

    pub fn thaw(&self, replica: usize) {
        self.nodes[replica].signal(Signal::CONT);
    }

    pub fn kill_node(&mut self, replica: usize) {
        self.nodes[replica].kill();
    }

    /// Restarts a killed node, empty, on its old port.
    #[track_caller]
    pub fn restart_node(&mut self, replica: usize) {
        self.nodes[replica] = Process::restart_node(self.addrs[replica]);
    }

    pub fn fault(&self, router: usize, replica: usize, fault: Fault) {
        self.links[router][replica].set(fault);
    }

    /// The value of a router's metric for one replica.
    #[track_caller]
    pub fn metric(&self, router: usize, name: &str, replica: usize) -> f64 {
        let label = format!("server=\"n{replica}\"");
        scrape::sum(&scrape::metrics(self.router(router).admin()), name, &[&label])
    }

    /// Waits until a router has no pending deletes for a replica and reads from it again.
    #[track_caller]
    pub fn await_paid(&self, router: usize, replica: usize) {
        eventually(PAID_WITHIN, "the replica is paid and read again", || {
            let pending = self.metric(router, "router_invalidations_pending", replica);
            let readable = self.metric(router, "router_replica_readable", replica);
            if pending == 0.0 && readable == 1.0 {
                return Ok(());
            }
            Err(format!("owed {pending}, readable {readable}"))
        });
    }
}
