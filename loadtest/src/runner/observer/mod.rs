//! Watches a cluster that the run did not start, because others may change it at any time.
//!
//! | source | shows |
//! |---|---|
//! | the router's port for clients | servers that join, leave or do not answer, flushes through this router, evictions |
//! | the router's admin address | restarts, flushes and deletes by prefix anywhere, and the routers' reasons for misses |
//! | the servers that a scenario names | their restarts, flushes and evictions |

mod event_log;
mod reports;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use servers::ServerStats;
use service::admin::Token;
use tokio::task::JoinSet;

pub(super) use self::event_log::{CHANGE_SECONDS, EventLog};
use crate::access::{Connection, Endpoint};
use crate::cluster::{Cluster, TIMEOUT, http};
use crate::measure::label::Target;

/// The pauses between two questions: one that a router answers by itself, and one that reaches all servers.
const QUICK: Duration = Duration::from_millis(200);
const SLOW: Duration = Duration::from_secs(1);
/// A server or a router that takes longer to answer counts as silent.
const SILENCE: Duration = Duration::from_secs(1);
/// The most bytes of a router's list of servers.
const POOLS_BYTES_MAX: usize = 1 << 20;

#[derive(Clone)]
struct ClusterObserver {
    event_log: Rc<RefCell<EventLog>>,
    epoch: Instant,
}

/// Starts the tasks that write the event log. Its times count from `epoch`.
pub(super) fn start(cluster: &Cluster, epoch: Instant, tasks: &mut JoinSet<()>) -> Rc<RefCell<EventLog>> {
    let observer = ClusterObserver {
        event_log: Rc::default(),
        epoch,
    };
    let router = cluster.router_addresses().first().copied();
    let servers = cluster.nodes().iter().filter(|node| Some(node.address) != router);
    for node in servers.clone() {
        let name = node.name.clone();
        let endpoint = cluster.endpoint(node.address);
        tasks.spawn_local(
            observer
                .clone()
                .follow_stats(Some(name), endpoint, router.is_none()),
        );
    }
    observer.event_log.borrow_mut().observations.is_complete = servers.count() > 0;
    if let Some(router) = router {
        tasks.spawn_local(observer.clone().follow_servers(cluster.endpoint(router)));
        tasks.spawn_local(
            observer
                .clone()
                .follow_stats(None, cluster.endpoint(router), false),
        );
    }
    if let Some((admin, token)) = cluster.admin() {
        tasks.spawn_local(observer.clone().follow_events(admin, token.cloned()));
    }
    observer.event_log
}

impl ClusterObserver {
    fn now(&self) -> f64 {
        self.epoch.elapsed().as_secs_f64()
    }

    /// Asks a server or a router for its statistics. `notes_silence` is false if another task reports its outages.
    async fn follow_stats(self, server: Option<String>, endpoint: Endpoint, notes_silence: bool) {
        let mut kept = None;
        let timeout = if notes_silence { SILENCE } else { TIMEOUT };
        loop {
            let stats = ask(&endpoint, &mut kept, timeout, async |connection| {
                connection.stats().await.map(ServerStats::of)
            })
            .await;
            if let Some(name) = server.as_ref()
                && notes_silence
            {
                self.event_log
                    .borrow_mut()
                    .server_health(name, stats.is_err(), self.now());
            }
            if let Ok(stats) = stats {
                self.event_log
                    .borrow_mut()
                    .stats(server.as_deref(), &stats, self.now());
            }
            tokio::time::sleep(SLOW).await;
        }
    }

    async fn follow_servers(self, router: Endpoint) {
        let mut kept = None;
        // Other proxies know neither question.
        let has_pools = ask(&router, &mut kept, TIMEOUT, pools).await.is_ok();
        loop {
            let question = async |connection: &mut Connection| match has_pools {
                true => Ok(Some((
                    pools(connection).await?,
                    connection.stats_of(b"servers").await?,
                ))),
                false => Ok(None),
            };
            let answer = ask(&router, &mut kept, SILENCE, question).await;
            self.event_log
                .borrow_mut()
                .health(Target::Router, answer.is_err(), self.now());
            if let Ok(Some((pools, servers))) = answer {
                let mut event_log = self.event_log.borrow_mut();
                event_log.pools(&pools, self.now());
                event_log.servers(&servers, self.now());
            }
            tokio::time::sleep(QUICK).await;
        }
    }

    async fn follow_events(self, admin: String, token: Option<Token>) {
        loop {
            let answer = http::request("GET", &admin, "/cluster/misses?events=all", "", token.as_ref()).await;
            if let Some(misses) = answer.ok().and_then(|text| serde_json::from_str(&text).ok()) {
                self.event_log.borrow_mut().misses(misses, self.now());
            }
            tokio::time::sleep(SLOW).await;
        }
    }
}

/// Asks over the kept connection, or over a new one. The connection is kept only if the answer comes.
async fn ask<T>(
    endpoint: &Endpoint,
    kept: &mut Option<Connection>,
    timeout: Duration,
    question: impl AsyncFnOnce(&mut Connection) -> io::Result<T>,
) -> io::Result<T> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => endpoint.connect(timeout).await?,
    };
    let answer = tokio::time::timeout(timeout, question(&mut connection)).await??;
    *kept = Some(connection);
    Ok(answer)
}

/// The servers of each pool, as `NAME at ADDRESS`.
async fn pools(connection: &mut Connection) -> io::Result<BTreeMap<String, Vec<String>>> {
    connection.ask_for_lines(b"get __mcrouter__.pools\r\n").await?;
    let mut json = Vec::new();
    if connection.line().await?.starts_with(b"VALUE ") {
        while json.len() < POOLS_BYTES_MAX {
            match connection.line().await? {
                end if end == "END" => break,
                line => json.extend_from_slice(&line),
            }
        }
    }
    Ok(serde_json::from_slice(&json)?)
}
