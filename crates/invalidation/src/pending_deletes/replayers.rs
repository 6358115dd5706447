//! The thread of the replayers. A server has one while something is pending for it; the replicas of a pool that several routers
//! may share always have theirs, as long as the pool does not change.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ahash::AHashMap;
use servers::server::{Address, Server};
use tokio::task::AbortHandle;

use super::read_lease::ReadLease;
use super::replayer::{ReplayContext, Replayer};
use super::{Ledger, ServerBacklog};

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
#[derive(Debug, Default, Clone)]
pub struct Recipients {
    pub replicated: Vec<ReplicatedPool>,
    /// All of them.
    pub servers: AHashMap<Address, Arc<Server>>,
}

/// How long a start waits until every replica has been looked at, at most: a server that is down takes its time.
const FIRST_LOOK_MAX: Duration = Duration::from_millis(500);

pub(crate) fn configure_all(ledger: &Ledger, mut recipients: Recipients) {
    ledger.take_up_format_1(&recipients.replicated);
    if ledger.limits.lease.is_none() {
        recipients.replicated.clear();
    }
    for server in recipients.replicated.iter().flat_map(|pool| &pool.servers) {
        recipients.servers.remove(&server.address);
        ledger.replica(server).ask_others();
    }
    ledger.recipients.send_replace(recipients);
}

pub(crate) async fn first_look(ledger: &Ledger) {
    let deadline = servers::clock::now() + FIRST_LOOK_MAX;
    let pools = ledger.recipients.borrow().replicated.clone();
    let replicas: Vec<_> = pools
        .iter()
        .flat_map(|pool| &pool.servers)
        .map(|server| ledger.replica(server))
        .collect();
    while servers::clock::now() < deadline
        && !replicas
            .iter()
            .all(|replica| replica.is_readable() || replica.has_pending())
    {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// The replayers of one pool.
struct PoolReplayers {
    pool: ReplicatedPool,
    replayers: Vec<AbortHandle>,
}

pub(crate) async fn serve(invalidations: Arc<Ledger>, tls: servers::tls::Tls) {
    let mut told = invalidations.recipients.subscribe();
    told.mark_changed();
    let context = Arc::new(ReplayContext { invalidations, tls });
    let mut pool_replayers: Vec<PoolReplayers> = Vec::new();
    let mut servers: AHashMap<Address, Arc<Server>> = AHashMap::new();
    let mut replaying: AHashMap<Address, (Arc<Server>, Vec<AbortHandle>)> = AHashMap::new();
    if let Some(lease) = context.invalidations.limits.lease {
        tokio::task::spawn_local(refuse_late_acks(Arc::clone(&context.invalidations), lease));
    }
    loop {
        tokio::select! {
            _ = told.changed() => {
                let recipients = told.borrow_and_update().clone();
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
async fn refuse_late_acks(invalidations: Arc<Ledger>, lease: Duration) {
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
