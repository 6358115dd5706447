//! Samples the nodes' statistics, memory and CPU time once a second.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use servers::ServerStats;
use tokio::time::MissedTickBehavior;

use crate::access::{Connection, Endpoint};
use crate::clock;
use crate::cluster::{self, Cluster};
use crate::measure::outcome::NodeRow;

const PERIOD: Duration = Duration::from_secs(1);

/// A node or router process whose statistics are sampled during the run.
#[derive(Debug, Clone)]
struct Subject {
    name: String,
    /// The address for `stats` requests. `None` for routers.
    address: Option<Endpoint>,
    pid: Option<u32>,
}

/// A process's counters at its previous sample.
#[derive(Debug, Clone, Copy, Default)]
struct Counters {
    gets: u64,
    hits: u64,
    evictions: u64,
    cpu_nanos: Option<u64>,
}

/// The nodes and routers whose statistics are sampled during a run, and the samples so far.
#[derive(Debug, Default)]
pub(super) struct Watch {
    subjects: Vec<Subject>,
    last: HashMap<String, Counters>,
    rows: Vec<NodeRow>,
    /// Whether the servers have counted other requests before the run.
    have_history: bool,
}

/// The node and router statistics, shared between the sampling task and the run that adds and removes nodes.
pub(super) type SharedWatch = Rc<RefCell<Watch>>;

/// Samples the statistics of all nodes and routers every second, until the future is dropped.
pub(super) async fn watch(shared: SharedWatch, epoch: Instant) {
    let mut clients = HashMap::new();
    let mut tick = tokio::time::interval(PERIOD);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        sample_all(&shared, epoch, &mut clients).await;
    }
}

/// Samples every node and router once.
pub(super) async fn sample_all(
    shared: &SharedWatch,
    epoch: Instant,
    clients: &mut HashMap<SocketAddr, Connection>,
) {
    let subjects = shared.borrow().subjects.clone();
    for subject in subjects {
        let stats = match &subject.address {
            Some(address) => stats(address, clients).await,
            None => None,
        };
        let t = clock::now().saturating_duration_since(epoch).as_secs_f64();
        shared.borrow_mut().record(&subject, stats.as_ref(), t);
    }
}

async fn stats(endpoint: &Endpoint, clients: &mut HashMap<SocketAddr, Connection>) -> Option<ServerStats> {
    let mut client = match clients.remove(&endpoint.address) {
        Some(client) => client,
        None => endpoint.connect(cluster::TIMEOUT).await.ok()?,
    };
    let stats = ServerStats::of(client.stats().await.ok()?);
    clients.insert(endpoint.address, client);
    Some(stats)
}

impl Watch {
    /// Updates the list of sampled processes from the cluster.
    pub(super) fn follow(&mut self, cluster: &Cluster) {
        self.subjects = cluster
            .nodes()
            .iter()
            .map(|node| Subject {
                name: node.name.clone(),
                address: Some(cluster.endpoint(node.address)),
                pid: node.pid(),
            })
            .collect();
        for (name, pid) in cluster.router_pids() {
            self.subjects.push(Subject {
                name,
                address: None,
                pid: Some(pid),
            });
        }
    }

    /// Leaves out what the servers have counted before their first sample.
    pub(super) fn count_from_now(&mut self) {
        self.have_history = true;
    }

    fn record(&mut self, subject: &Subject, stats: Option<&ServerStats>, t: f64) {
        let cpu_nanos = subject.pid.and_then(service::system::cpu_nanos);
        let rss_bytes = subject.pid.and_then(service::system::resident_bytes);
        let up = stats.is_some() || (subject.address.is_none() && rss_bytes.is_some());
        let no_stats = ServerStats::default();
        let stats = stats.unwrap_or(&no_stats);
        let now = Counters {
            gets: stats.gets,
            hits: stats.hits,
            evictions: stats.evictions.from_lru.unwrap_or(0),
            cpu_nanos,
        };
        let first = if self.have_history {
            now
        } else {
            Counters::default()
        };
        let last = self.last.get(&subject.name).copied().unwrap_or(first);
        // If a counter decreased, the process was restarted, so count from zero.
        let since = |now: u64, last: u64| if now >= last { now - last } else { now };
        let cpu_seconds = cpu_nanos.map(|nanos| since(nanos, last.cpu_nanos.unwrap_or(0)) as f64 / 1e9);
        self.rows.push(NodeRow {
            t,
            node: subject.name.clone(),
            up,
            gets: since(now.gets, last.gets),
            hits: since(now.hits, last.hits),
            evictions: since(now.evictions, last.evictions),
            items: stats.items.unwrap_or(0),
            bytes: stats.item_bytes.unwrap_or(0),
            rss_bytes,
            cpu_seconds,
        });
        if up {
            self.last.insert(subject.name.clone(), now);
        } else {
            self.last.remove(&subject.name);
        }
    }

    /// Returns all samples of the nodes and routers so far.
    pub(super) fn rows(&self) -> &[NodeRow] {
        &self.rows
    }
}
