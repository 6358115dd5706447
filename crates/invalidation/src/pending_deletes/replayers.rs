//! The thread of the replayers. A server has one while something is pending for it; the replicas of a pool that several routers
//! may share always have theirs, as long as the pool does not change.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use ahash::AHashMap;
use servers::server::{Address, Server};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

use super::read_lease::ReadLease;
use super::replayer::{ReplayContext, Replayer};
use super::{Invalidations, ServerBacklog};

/// How long a request waits for its pending delete to be saved and announced, beyond the read lease.
const ANNOUNCE_MAX: Duration = Duration::from_secs(5);
/// Poll interval for requests that have waited longer.
const LATE_ACK_TICK: Duration = Duration::from_secs(1);

/// A replicated pool of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicatedPool {
    pub name: String,
    pub servers: Vec<Arc<Server>>,
}

/// The servers of a configuration.
#[derive(Debug, Default)]
pub struct Recipients {
    pub replicated: Vec<ReplicatedPool>,
    /// All of them.
    pub servers: AHashMap<Address, Arc<Server>>,
}

/// How long a start waits until every replica has been looked at, at most: a server that is down takes its time.
const FIRST_LOOK_MAX: Duration = Duration::from_millis(500);

/// The replayers from outside. They end when this is dropped.
#[derive(Debug)]
pub struct Replayers {
    invalidations: Arc<Invalidations>,
    recipients: mpsc::UnboundedSender<Recipients>,
}

impl Replayers {
    /// Tells them the servers of a configuration that is about to be used.
    pub fn configure(&self, mut recipients: Recipients) {
        self.invalidations.take_up_format_1(&recipients.replicated);
        if self.invalidations.limits.lease.is_none() {
            // There is no other router to ask: a replica is a server like any other.
            recipients.replicated.clear();
        }
        for server in recipients.replicated.iter().flat_map(|pool| &pool.servers) {
            recipients.servers.remove(&server.address);
            self.invalidations.replica(server).ask_others();
        }
        // They end with the process: a receiver that is gone needs no telling.
        let _ = self.recipients.send(recipients);
    }
}

/// Starts the replayers' thread.
pub fn start(context: Arc<ReplayContext>) -> std::io::Result<(Replayers, JoinHandle<()>)> {
    let invalidations = Arc::clone(&context.invalidations);
    let (recipients, told) = mpsc::unbounded_channel();
    let (tell, made) = std::sync::mpsc::channel();
    let thread = std::thread::Builder::new()
        .name("router-replay".to_owned())
        .spawn(move || {
            // Made and dropped here: whoever starts a router may be inside a runtime, where none can be dropped.
            let runtime = Builder::new_current_thread()
                .enable_all()
                .build_local(LocalOptions::default());
            match runtime {
                Ok(runtime) => {
                    let _ = tell.send(Ok(()));
                    runtime.block_on(serve(context, told));
                }
                Err(error) => {
                    let _ = tell.send(Err(error));
                }
            }
        })?;
    made.recv()
        .unwrap_or_else(|_| Err(std::io::Error::other("the thread ended at once")))?;
    let replayers = Replayers {
        invalidations,
        recipients,
    };
    Ok((replayers, thread))
}

/// Waits until every replica of `pools` has been looked at, so that the first reads find them readable.
pub fn first_look(invalidations: &Invalidations, pools: &[ReplicatedPool]) {
    let Some(_) = invalidations.limits.lease else {
        return;
    };
    let deadline = servers::clock::now() + FIRST_LOOK_MAX;
    let replicas: Vec<Arc<ServerBacklog>> = pools
        .iter()
        .flat_map(|pool| &pool.servers)
        .map(|server| invalidations.replica(server))
        .collect();
    while servers::clock::now() < deadline
        && !replicas
            .iter()
            .all(|replica| replica.is_readable() || replica.has_pending())
    {
        std::thread::park_timeout(Duration::from_millis(2));
    }
}

/// The replayers of one pool.
struct PoolReplayers {
    pool: ReplicatedPool,
    replayers: Vec<AbortHandle>,
}

async fn serve(context: Arc<ReplayContext>, mut told: mpsc::UnboundedReceiver<Recipients>) {
    let mut pool_replayers: Vec<PoolReplayers> = Vec::new();
    let mut servers: AHashMap<Address, Arc<Server>> = AHashMap::new();
    let mut replaying: AHashMap<Address, (Arc<Server>, Vec<AbortHandle>)> = AHashMap::new();
    if let Some(lease) = context.invalidations.limits.lease {
        tokio::task::spawn_local(refuse_late_acks(Arc::clone(&context.invalidations), lease));
    }
    loop {
        tokio::select! {
            recipients = told.recv() => {
                let Some(recipients) = recipients else { return };
                servers = recipients.servers;
                configure(&context, &mut pool_replayers, recipients.replicated);
            }
            () = context.invalidations.news.notified() => {}
        }
        replaying.retain(|address, (server, started)| {
            let stays = servers.get(address) == Some(server);
            if !stays {
                started.iter().for_each(AbortHandle::abort);
            }
            stays && !started.iter().all(AbortHandle::is_finished)
        });
        for replica in context.invalidations.behind() {
            if let Some(server) = servers.get(&replica.address)
                && !replaying.contains_key(&replica.address)
            {
                let started = replayers(&context, std::slice::from_ref(server), None);
                replaying.insert(replica.address.clone(), (Arc::clone(server), started));
            }
        }
    }
}

/// Answers requests whose pending delete no replica could announce, because all replicas are down.
async fn refuse_late_acks(invalidations: Arc<Invalidations>, lease: Duration) {
    loop {
        tokio::time::sleep(LATE_ACK_TICK).await;
        invalidations.give_up_waiting(lease + ANNOUNCE_MAX);
    }
}

fn configure(context: &Arc<ReplayContext>, known: &mut Vec<PoolReplayers>, pools: Vec<ReplicatedPool>) {
    known.retain(|known| {
        let stays = pools.contains(&known.pool);
        if !stays {
            known.replayers.iter().for_each(AbortHandle::abort);
        }
        stays
    });
    for pool in pools {
        if !known.iter().any(|known| known.pool == pool) {
            let replayers = replayers(context, &pool.servers, context.invalidations.limits.lease);
            known.push(PoolReplayers { pool, replayers });
        }
    }
}

/// Starts a replayer for each of `servers`, which tell each other's stale flags if there is a `lease`.
fn replayers(
    context: &Arc<ReplayContext>,
    servers: &[Arc<Server>],
    lease: Option<Duration>,
) -> Vec<AbortHandle> {
    let servers: Rc<[Arc<Server>]> = servers.into();
    let replicas: Rc<[Arc<ServerBacklog>]> = servers
        .iter()
        .map(|server| context.invalidations.replica(server))
        .collect();
    let watch = ReadLease::new(replicas.len(), lease.map_or(0, super::micros));
    let watch = Rc::new(RefCell::new(watch));
    let discarded: Vec<u64> = replicas
        .iter()
        .map(|replica| replica.discarded.load(Ordering::Acquire))
        .collect();
    (0..servers.len())
        .map(|at| {
            let replayer = Replayer {
                context: Arc::clone(context),
                lease,
                replicas: Rc::clone(&replicas),
                watch: Rc::clone(&watch),
                servers: Rc::clone(&servers),
                at,
                discarded: RefCell::new(discarded.clone()),
                kind: Cell::new(None),
            };
            tokio::task::spawn_local(replayer.run()).abort_handle()
        })
        .collect()
}
