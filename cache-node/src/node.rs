//! What all threads of one node share: configuration, store, counters, and who is connected.
//! Must not know tasks or sockets; the server does.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use flash::Flash;
use gossip::Membership;
use login::Users;
use parking_lot::Mutex;
use protocol::UnixSeconds;
use service::admin::{Token, TokenError};

use crate::clients::{Client, Clients, ConnectionMemory, Kept, Peer};
use crate::clock::Clock;
use crate::config::{Config, Gossip};
use crate::counters::{Counters, Totals};
use crate::discovery::Discovery;
use crate::flash_tier;
use crate::latency::Latency;
use crate::persist::{self, PersistDir, PersistError};
use crate::prefixes::Prefixes;
use crate::reuse::{Forecast, Reuse};
use crate::store::{EvictionListener, Store, StoreConfig};
use crate::tls::{Tls, TlsError};
use crate::watch::Watchers;

/// One node.
pub(crate) struct Node {
    pub(crate) config: Config,
    pub(crate) store: Store,
    /// Where items go that memory has no room for.
    pub(crate) flash: Option<Arc<Flash>>,
    /// Where the store outlives this process, if it shall.
    pub(crate) folder: Option<PersistDir>,
    /// Asked by [`Node::refresh_clock`]; everybody else reads what that noted.
    clock: Clock,
    now: AtomicU64,
    pub(crate) started: UnixSeconds,
    /// Certificates and what goes with them, when any listener speaks TLS.
    pub(crate) tls: Option<Tls>,
    /// Who may log in, when clients have to.
    pub(crate) users: Option<Users>,
    /// The secret of the members of its cluster.
    pub(crate) cluster_key: Vec<u8>,
    /// The cluster that it has joined.
    pub(crate) membership: OnceLock<Membership>,
    /// What `config get cluster` answers.
    pub(crate) discovery: Discovery,
    /// What it listens on.
    pub(crate) listeners: Vec<Listener>,
    /// One per worker thread.
    pub(crate) workers: Box<[WorkerState]>,
    /// Client connections now.
    pub(crate) connections: AtomicUsize,
    /// What all of them hold beside the store.
    pub(crate) connection_memory: ConnectionMemory,
    /// The memory limit, which `cache_memlimit` changes, in bytes.
    pub(crate) memory_limit_bytes: AtomicU64,
    /// Who watches what happens here.
    pub(crate) watchers: Arc<Watchers>,
    /// Requests by prefix of their key, when that is wanted.
    pub(crate) prefixes: Prefixes,
    /// How soon keys are read again, for a forecast of the hit rate.
    pub(crate) reuse: Reuse,
    /// What `lru_crawler enable` and `disable` last said, for those who ask in `stats settings`.
    pub(crate) crawler_enabled: AtomicBool,
    /// What `verbosity` last said.
    pub(crate) verbosity: AtomicU8,
    /// Clients closed for silence; the control loop counts these, not a worker.
    pub(crate) idle_kicks: AtomicU64,
    /// Clients closed because they held most of the [`ConnectionMemory`] when there was none left.
    pub(crate) memory_kicks: AtomicU64,
    /// Listeners that take nobody in because the limit of connections is reached.
    pub(crate) listeners_paused: AtomicUsize,
    /// Set once the node begins to stop: health checks fail, connections end after what they were asked.
    pub(crate) draining: AtomicBool,
    /// Counters at the last `stats reset`.
    baseline: Mutex<Totals>,
}

/// A listening socket, as `stats conns` tells it.
#[derive(Debug)]
pub(crate) struct Listener {
    /// Its file descriptor.
    pub(crate) number: i32,
    /// `tcp:ADDRESS` or `unix:PATH`.
    pub(crate) address: String,
}

/// Why a file or folder of the configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A file of TLS.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The file of users.
    #[error("auth-file (-Y): {path}: {source}")]
    Users {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: io::Error,
    },
    /// The file with the secret of the cluster.
    #[error("cluster-key: {0}")]
    ClusterKey(#[from] TokenError),
    /// The folder of `--persist`.
    #[error(transparent)]
    Persist(#[from] PersistError),
}

/// What one worker lets the others see.
#[derive(Default)]
pub(crate) struct WorkerState {
    pub(crate) counters: Counters,
    pub(crate) latency: Latency,
    pub(crate) clients: Clients,
    /// How many clients it serves: who gets the next one is decided by this.
    pub(crate) load: AtomicUsize,
}

/// What perhaps only root may read, and so is read before root is given up.
#[derive(Default)]
pub(crate) struct Secrets {
    tls: Option<Tls>,
    users: Option<Users>,
    cluster_key: Vec<u8>,
}

impl Secrets {
    pub(crate) fn read(config: &Config, now: UnixSeconds) -> Result<Self, NodeError> {
        let tls = config.tls.as_ref();
        let tls = tls.map(|tls| Tls::load(tls, &config.listen, now)).transpose()?;
        let users = config.auth_file.as_ref().map(|path| {
            let why = |source| NodeError::Users {
                path: path.clone(),
                source,
            };
            Users::load(path).map_err(why)
        });
        let users = users.transpose()?;
        let cluster_key = match &config.gossip {
            Some(gossip) => cluster_key(gossip)?,
            None => Vec::new(),
        };
        Ok(Self {
            tls,
            users,
            cluster_key,
        })
    }
}

/// The secret of a cluster's members; empty if there is none.
pub(crate) fn cluster_key(gossip: &Gossip) -> Result<Vec<u8>, TokenError> {
    let secret = gossip.key_file.as_ref().map(|file| Token::new(file)?.secret());
    Ok(secret.transpose()?.unwrap_or_default().into_bytes())
}

impl Node {
    pub(crate) fn new(config: Config, secrets: Secrets, clock: Clock) -> Result<Self, NodeError> {
        let now = clock.now();
        let Secrets {
            tls,
            users,
            cluster_key,
        } = secrets;
        let watchers = Arc::new(Watchers::new(config.watch_buffer_bytes, clock.clone()));
        let store_config = StoreConfig {
            memory_limit_bytes: config.memory_limit_bytes,
            item_size_max_bytes: config.item_size_max_bytes,
            shards: None,
            segment_bytes: None,
            evict: config.evict,
            threads: config.threads,
        };
        // Last of all that may fail: what is taken from the folder is there no more.
        let (mut store, folder) = match &config.persist {
            Some(path) => {
                let (store, folder) = persist::open(path, &store_config, now)?;
                (store, Some(folder))
            }
            None => (Store::new(store_config, now), None),
        };
        let flash = flash_tier::open(
            &config,
            folder.as_ref().and_then(|folder| folder.restored.saved_at),
        );
        if let Some(flash) = &flash {
            store.use_flash(flash);
        }
        store.report_evictions_to(&(Arc::clone(&watchers) as Arc<dyn EvictionListener>));
        let workers = (0..config.threads).map(|_| WorkerState::default()).collect();
        let node = Self {
            store,
            flash,
            folder,
            clock,
            now: AtomicU64::new(now.0),
            started: now,
            tls,
            users,
            cluster_key,
            membership: OnceLock::new(),
            discovery: Discovery::default(),
            listeners: Vec::new(),
            workers,
            connections: AtomicUsize::new(0),
            connection_memory: ConnectionMemory::new(config.connection_memory_bytes),
            memory_limit_bytes: AtomicU64::new(config.memory_limit_bytes),
            watchers,
            prefixes: Prefixes::new(config.detail_enabled, config.prefix_delimiter),
            reuse: Reuse::new(config.admin.is_some()),
            crawler_enabled: AtomicBool::new(config.crawler_enabled),
            verbosity: AtomicU8::new(config.verbosity),
            idle_kicks: AtomicU64::new(0),
            memory_kicks: AtomicU64::new(0),
            listeners_paused: AtomicUsize::new(0),
            draining: AtomicBool::new(false),
            baseline: Mutex::default(),
            config,
        };
        node.share_memory();
        Ok(node)
    }

    /// Puts the store where the next start will find it, if there is such a place. Nobody may use it any more.
    pub(crate) fn save(&self) -> Result<(), NodeError> {
        let wall = Clock::system().now();
        if let Some(flash) = &self.flash {
            // A folder keeps those in memory.
            if self.folder.is_none() && self.store.awaits_flush() {
                // `flush_all` with a delay: the next process would not know of it.
                flash.remove_all();
            } else if self.folder.is_none() {
                flash_tier::take_all(&self.store, self.store.seconds(self.now()));
            }
            flash_tier::close(flash, wall);
        }
        if let Some(folder) = &self.folder {
            folder.save(&self.store, self.clock.now(), wall)?;
        }
        Ok(())
    }

    /// Items in memory and on flash. Routers drop the pending deletes of a restarted node that reports 0.
    ///
    /// An item that was read from flash keeps its copy there, and counts twice until one copy is gone.
    pub(crate) fn items(&self) -> u64 {
        // Flash is counted first, so that an item that returns to memory meanwhile is not missed.
        let on_flash = self.flash.as_ref().map_or(0, |flash| flash.figures().items);
        on_flash + self.store.counters().items
    }

    /// Sets the memory limit, of which the flash tier takes what it needs.
    pub(crate) fn set_memory_limit(&self, bytes: u64) {
        self.memory_limit_bytes.store(bytes, Ordering::Relaxed);
        match &self.flash {
            Some(_flash) => self.share_memory(),
            None => self.store.set_memory_limit(bytes),
        }
    }

    /// Gives the store the memory that the flash tier leaves.
    pub(crate) fn share_memory(&self) {
        if let Some(flash) = &self.flash {
            let bytes = self.memory_limit_bytes.load(Ordering::Relaxed);
            let limit = flash_tier::store_limit(flash, &self.store.counters(), bytes);
            // Small steps would only cost time.
            if self.store.memory_limit().abs_diff(limit) > limit / 128 {
                self.store.set_memory_limit(limit);
            }
        }
    }

    /// What other amounts of memory would change, as factors of the present one. Where most items are on flash, they change
    /// little.
    #[expect(clippy::cast_precision_loss, reason = "ratios")]
    pub(crate) fn forecast(&self, factors: &[f64]) -> Option<Forecast> {
        let memory = self.memory_limit_bytes.load(Ordering::Relaxed).max(1) as f64;
        let on_flash = self.flash.as_ref().map_or(0, |flash| flash.figures().used_bytes) as f64;
        let factors: Vec<f64> = factors
            .iter()
            .map(|factor| (factor * memory + on_flash) / (memory + on_flash))
            .collect();
        self.reuse.forecast(&factors)
    }

    /// Reads certificates and users again; whatever cannot be used leaves what was there before.
    pub(crate) fn reload(&self) -> Result<(), NodeError> {
        if let Some(tls) = &self.tls {
            tls.refresh(self.now())?;
        }
        if let (Some(users), Some(path)) = (&self.users, &self.config.auth_file) {
            users.reload().map_err(|source| NodeError::Users {
                path: path.clone(),
                source,
            })?;
        }
        Ok(())
    }

    /// The current second, as last noted. Items expire by whole seconds; asking the system for each batch of requests
    /// would cost more than parsing one.
    #[inline]
    pub(crate) fn now(&self) -> UnixSeconds {
        UnixSeconds(self.now.load(Ordering::Relaxed))
    }

    /// Notes the current second; the control loop does so several times in each.
    pub(crate) fn refresh_clock(&self) {
        self.now.store(self.clock.now().0, Ordering::Relaxed);
    }

    /// Where the client with this number comes from, as long as it is there.
    pub(crate) fn peer(&self, number: i32) -> Option<Peer> {
        let mut peer = None;
        for worker in &self.workers {
            worker.clients.for_each(|_slot, client| {
                if client.number() == number {
                    peer = Some(client.peer().clone());
                }
            });
        }
        peer
    }

    /// Counters of all workers since the start: for metrics, which must never fall.
    pub(crate) fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        self.workers
            .iter()
            .for_each(|worker| totals.add(&worker.counters));
        totals.idle_kicks = self.idle_kicks.load(Ordering::Relaxed);
        totals.memory_kicks = self.memory_kicks.load(Ordering::Relaxed);
        totals
    }

    /// Counters of all workers since the last `stats reset`.
    pub(crate) fn totals_since_reset(&self) -> Totals {
        self.totals().since(&self.baseline.lock())
    }

    /// `stats reset`.
    pub(crate) fn reset(&self) {
        let totals = self.totals();
        *self.baseline.lock() = totals;
        self.prefixes.reset();
    }

    /// Keeps what a connection leaves while it waits, or takes note that it leaves nothing, and sees to it that all of them
    /// together hold no more than they may.
    pub(crate) fn hold_for(&self, client: &Client, kept: Option<Kept>) {
        if self.connection_memory.hold(client, kept) {
            let clients = self.workers.iter().map(|worker| &worker.clients);
            let closed = self.connection_memory.make_room(clients);
            self.memory_kicks.fetch_add(closed as u64, Ordering::Relaxed);
        }
    }

    /// Whether what requests do must be seen, for watchers or `stats detail`.
    #[inline]
    pub(crate) fn is_observed(&self) -> bool {
        self.watchers.want_requests() || self.prefixes.is_on()
    }

    /// Whether a new client would be let in.
    pub(crate) fn is_accepting(&self) -> bool {
        !self.is_draining() && self.listeners_paused.load(Ordering::Relaxed) == 0
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    /// Moves a test's clock forward.
    #[cfg(test)]
    pub(crate) fn advance_clock(&self, seconds: u64) {
        self.clock.advance(seconds);
        self.refresh_clock();
    }

    /// Seconds since the start.
    pub(crate) fn uptime(&self) -> u64 {
        self.now().0.saturating_sub(self.started.0)
    }
}
