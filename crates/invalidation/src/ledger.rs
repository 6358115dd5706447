//! The ledger's interface for the rest of the router.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use coordination::marks::MarkConfig;
use coordination::records::OnPartition;
use coordination::store::Store;
use host::disk::Disk;
use servers::key_list::{self, InspectError};
use servers::plain::Connection;
use servers::proxy::{self, ServerKind};
use servers::server::{Address, Server};
use servers::tls::Tls;
use tokio::sync::{oneshot, watch};

use crate::gutter_keys::GutterKeys;
use crate::notices::announce;
use crate::pending_deletes::ack::{Ack, AckOutcome};
use crate::pending_deletes::replayers::{self, Recipients};
use crate::pending_deletes::spool::{SpoolError, SyncPolicy};
use crate::pending_deletes::{BacklogConfig, Ledger, writer};
use crate::scope::{OwnKeys, Rings, Scope};
use crate::sweep::{Done, Sweep, SweepOrder, Swept, Target};

/// The settings of a ledger.
#[derive(Debug, Clone)]
pub struct LedgerConfig {
    pub limits: BacklogConfig,
    pub own_keys: OwnKeys,
    pub tls: Tls,
    pub sync: SyncPolicy,
    /// `--state`.
    pub folder: Option<PathBuf>,
    pub disk: Disk,
}

/// The cluster that a router belongs to.
pub struct Membership {
    pub store: Arc<dyn Store>,
    /// The key prefix of the cluster's records.
    pub prefix: String,
    /// The name of this process in `router/ID`.
    pub process: String,
    pub on_partition: OnPartition,
    pub lost_router_after: Duration,
}

/// What the servers show of the other routers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peers {
    /// The processes that are alive and do not reach the coordinator.
    pub out_of_touch: BTreeSet<String>,
    /// By pool, the newest epoch that another router uses.
    pub epochs: BTreeMap<String, u64>,
    /// This router is in touch, or the others know that it is not, or no server answers.
    pub has_looked: bool,
}

/// An entry could not be saved, or the other routers could not be notified in time. It is still carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it could not be saved, or the other routers could not be notified")]
pub struct NotSaved;

/// Resolves when an entry is as safe as this router's settings allow. It may be dropped.
#[derive(Debug)]
pub struct Saved(oneshot::Receiver<AckOutcome>);

impl Future for Saved {
    type Output = Result<(), NotSaved>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|outcome| match outcome {
            Ok(AckOutcome::Durable | AckOutcome::InMemory) => Ok(()),
            Ok(AckOutcome::Refused) | Err(_) => Err(NotSaved),
        })
    }
}

/// While it lives, the keys that are due are not read from a server.
#[derive(Debug)]
#[must_use]
pub struct Hold(Arc<Ledger>, Address, Arc<dyn Rings>);

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.change_holds(&self.1, |holds| {
            let at = holds.iter().position(|held| Arc::ptr_eq(held, &self.2));
            at.map(|at| holds.remove(at));
        });
    }
}

impl Ledger {
    pub fn open(config: LedgerConfig) -> Result<Arc<Self>, SpoolError> {
        let ledger = match &config.folder {
            Some(folder) => writer::start(folder, config.sync, config.limits)?.0,
            None => Self::in_memory(config.limits),
        };
        let gutter_keys = GutterKeys::open(config.folder.as_deref(), config.sync, &config.disk)?;
        let _ = ledger.files.set((Arc::new(gutter_keys), config.disk));
        let _ = ledger.access.set((config.tls, config.own_keys));
        Ok(ledger)
    }

    pub async fn run(self: Arc<Self>, cluster: Option<Membership>, mut ended: watch::Receiver<bool>) {
        let tls = self.access.get().expect("opened").0.clone();
        tokio::task::spawn_local(replayers::serve(Arc::clone(&self), tls));
        let gutter_keys = self.gutter_keys();
        tokio::task::spawn_local(async move { gutter_keys.run().await });
        if let Some(cluster) = cluster {
            let terms = MarkConfig {
                prefix: cluster.prefix,
                router: match self.router_id.as_str() {
                    "" => cluster.process.clone(),
                    kept => kept.to_owned(),
                },
                reader: cluster.process,
                lost_router_after: cluster.lost_router_after,
            };
            announce(
                cluster.store,
                terms,
                Arc::clone(&self),
                cluster.on_partition,
                ended.clone(),
            )
            .await;
        }
        let _ = ended.wait_for(|ended| *ended).await;
        self.stop();
    }

    pub fn configure(&self, recipients: Recipients) {
        replayers::configure_all(self, recipients);
    }

    pub async fn first_look(&self) {
        replayers::first_look(self).await;
    }

    pub fn record(&self, server: &Server, scope: Scope) -> Saved {
        let (tell, told) = oneshot::channel();
        let tell = parking_lot::Mutex::new(Some(tell));
        let ack = Ack::new(move |outcome| {
            let _ = tell.lock().take().map(|tell| tell.send(outcome));
        });
        let key = match &scope {
            Scope::Key(key) => &**key,
            _ => b"",
        };
        self.enqueue(&self.replica(server), key, Some(ack));
        Saved(told)
    }

    pub fn may_read(&self, server: &Server, key: &[u8]) -> bool {
        !self.has(server, key)
    }

    pub async fn clean(&self, server: &Server) {
        while self.replica(server).has_pending() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub fn hold(self: &Arc<Self>, server: &Address, rings: Arc<dyn Rings>) -> Hold {
        self.change_holds(server, |holds| holds.push(Arc::clone(&rings)));
        Hold(Arc::clone(self), server.clone(), rings)
    }

    pub async fn sweep(&self, server: &Server, rings: Arc<dyn Rings>, order: SweepOrder) -> Swept {
        let (tls, own_keys) = self.access.get().expect("opened");
        match proxy::kind(server, tls).await {
            Ok(ServerKind::Cache) => {}
            Ok(ServerKind::Proxy) => return Swept::Proxy,
            Err(error) => return Swept::Unreached(error.to_string()),
        }
        let sweep = Sweep {
            server,
            target: Target::NotOwned(&*rings),
            order: &order,
            own_keys,
            flushes_exactly: false,
            connect: || self.connect(server, None),
        };
        match sweep.run().await {
            Ok(Done::Emptied) => Swept::Deleted(0),
            Ok(Done::Deleted(keys)) => Swept::Deleted(keys),
            Ok(Done::Spared { strays }) => Swept::Shared(strays),
            Err(InspectError::Refused(why)) => Swept::Refused(why),
            Err(InspectError::Unreachable(error)) => Swept::Unreached(error.to_string()),
        }
    }

    pub async fn connect(&self, server: &Server, _epoch: Option<(&str, u64)>) -> io::Result<Connection> {
        key_list::open(server, &self.access.get().expect("opened").0).await
    }

    pub fn servers(&self) -> Vec<Arc<Server>> {
        let recipients = self.recipients.borrow();
        let replicas = recipients.replicated.iter().flat_map(|pool| &pool.servers);
        recipients.servers.values().chain(replicas).cloned().collect()
    }

    pub fn flushes(&self) -> Arc<std::sync::atomic::AtomicU64> {
        Arc::clone(&self.flushes)
    }

    pub fn gutter_keys(&self) -> Arc<GutterKeys> {
        self.files
            .get()
            .map(|(keys, _)| Arc::clone(keys))
            .unwrap_or_default()
    }

    pub fn state_disk(&self) -> Option<&Disk> {
        self.files.get().map(|(_, disk)| disk)
    }

    pub fn dismiss(&self, _server: &Address) {}

    pub fn set_epochs(&self, _epochs: BTreeMap<String, u64>) {}

    pub fn peers(&self) -> watch::Receiver<Peers> {
        self.peers.subscribe()
    }
}
