//! State shared by all threads of a node: configuration, store, counters and connected clients. This module
//! must not depend on tasks or sockets.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use flash::{Flash, Locked, OpenError};
use gossip::Membership;
use login::Users;
use parking_lot::Mutex;
use protocol::UnixSeconds;
use service::admin::{Token, TokenError};

use crate::clients::{Client, Clients, ConnectionMemory, ParkedBuffers, Peer};
use crate::clock::Clock;
use crate::config::{Config, Gossip};
use crate::counters::{Counters, Totals};
use crate::directories::{self, FolderError, Identity, Moment, Opened};
use crate::discovery::Discovery;
use crate::drives::Drives;
use crate::fencing::Registry;
use crate::first_hits::FirstHits;
use crate::flash_tier;
use crate::forgetting::Forgetting;
use crate::latency::Latency;
use crate::miss_reasons::MissReasons;
use crate::persist::{PersistDir, PersistError};
use crate::prefixes::Prefixes;
use crate::reuse::{Forecast, Misses, Period, Reuse};
use crate::router_counters::RouterCounters;
use crate::selections::Selections;
use crate::store::{EvictionListener, Store, StoreConfig};
use crate::tls::{Tls, TlsError};
use crate::watch::Watchers;

/// The state of a cache node, shared by all its threads.
pub(crate) struct Node {
    pub(crate) config: Config,
    pub(crate) store: Store,
    /// The flash tier, which takes items evicted from memory.
    pub(crate) flash: Option<Arc<Drives>>,
    /// The `--persist` directory, where the store survives a restart.
    pub(crate) directory: Option<PersistDir>,
    /// Identifies the cache contents across restarts. Routers read the id and generation from `stats`.
    pub(crate) identity: Identity,
    /// The time source. Only [`Node::read_clock`] reads it, and other code uses the cached time.
    clock: Clock,
    now: AtomicU64,
    /// The time of the last [`Node::refresh_clock`].
    refreshed: AtomicU64,
    /// Wakes the control loop for work that must not wait for the next second.
    pub(crate) needs_maintenance: tokio::sync::Notify,
    pub(crate) started: UnixSeconds,
    /// Certificates and TLS settings, if any listener uses TLS.
    pub(crate) tls: Option<Tls>,
    /// The user accounts, if authentication is required.
    pub(crate) users: Option<Users>,
    /// The shared secret of the cluster.
    pub(crate) cluster_key: Vec<u8>,
    /// Gossip membership, set once the node joins a cluster.
    pub(crate) membership: OnceLock<Membership>,
    /// State for `config get cluster`.
    pub(crate) discovery: Discovery,
    /// The registry of router connections, which `hearth fence` and `hearth epoch` use to close outdated ones.
    pub(crate) routers: Registry,
    pub(crate) router_counters: RouterCounters,
    pub(crate) forgetting: Forgetting,
    pub(crate) selections: Arc<Selections>,
    /// Each streaming reply that walks over all items holds a clone, so that their number has a limit.
    pub(crate) scans: Arc<()>,
    /// The listening sockets.
    pub(crate) listeners: Vec<Listener>,
    /// The shared state of each worker thread, and then of each thread that calls the node through a link.
    pub(crate) workers: Box<[WorkerState]>,
    /// Number of open client connections.
    pub(crate) connections: AtomicUsize,
    /// Memory held by all connections, outside the store.
    pub(crate) connection_memory: ConnectionMemory,
    /// The current memory limit in bytes. The `cache_memlimit` command changes it.
    pub(crate) memory_limit_bytes: AtomicU64,
    /// Clients that are subscribed with `watch`.
    pub(crate) watchers: Arc<Watchers>,
    /// Request counts by key prefix, for `stats detail`.
    pub(crate) prefixes: Prefixes,
    /// Samples how soon keys are read again, to forecast the hit rate at other memory limits.
    pub(crate) reuse: Reuse,
    pub(crate) miss_reasons: MissReasons,
    pub(crate) first_hits: FirstHits,
    /// Set by `lru_crawler enable` and `disable`, and reported in `stats settings`.
    pub(crate) crawler_enabled: AtomicBool,
    /// The level last set by the `verbosity` command.
    pub(crate) verbosity: AtomicU8,
    /// Connections closed by the idle timeout. The control loop counts these, not a worker.
    pub(crate) idle_kicks: AtomicU64,
    /// Connections closed as the largest users when [`ConnectionMemory`] ran out.
    pub(crate) memory_kicks: AtomicU64,
    /// Number of listeners paused by the connection limit.
    pub(crate) listeners_paused: AtomicUsize,
    /// Set when shutdown begins. Health checks fail, and connections close after their pending requests.
    pub(crate) draining: AtomicBool,
    /// Set a moment before that, so that the stages of replicated writes can end first.
    pub(crate) declines_stages: AtomicBool,
    /// The counter values at the last `stats reset`.
    baseline: Mutex<Totals>,
}

/// A listening socket, as reported by `stats conns`.
#[derive(Debug)]
pub(crate) struct Listener {
    /// The file descriptor of the listening socket.
    pub(crate) number: i32,
    /// The listen address, formatted as `tcp:ADDRESS` or `unix:PATH`.
    pub(crate) address: String,
}

/// Why a file or directory named in the configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A TLS certificate or key file cannot be loaded.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The file of user accounts (`-Y`) cannot be loaded.
    #[error(
        "auth-file (-Y): {}: {source}",
        service::secret_file::name(std::path::Path::new(path))
    )]
    Users {
        /// The path of the user accounts file.
        path: PathBuf,
        /// Why the user accounts file could not be loaded.
        source: io::Error,
    },
    /// The file with the cluster's shared secret cannot be loaded.
    #[error("cluster-key: {0}")]
    ClusterKey(#[from] TokenError),
    /// The `--persist` directory cannot be used.
    #[error(transparent)]
    Persist(#[from] PersistError),
    /// A directory with saved items cannot be used.
    #[error(transparent)]
    Folder(#[from] FolderError),
}

/// The part of a worker's state that other threads can read.
#[derive(Default)]
pub(crate) struct WorkerState {
    pub(crate) counters: Counters,
    pub(crate) latency: Latency,
    pub(crate) clients: Clients,
    /// Number of clients on this worker. Used to pick the worker for a new connection.
    pub(crate) load: AtomicUsize,
}

/// Secrets from files that may be readable only by root. They are loaded before privileges are dropped.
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

/// Reads the cluster's shared secret. The result is empty if no key file is configured.
pub(crate) fn cluster_key(gossip: &Gossip) -> Result<Vec<u8>, TokenError> {
    let secret = gossip.key_file.as_ref().map(|file| Token::new(file)?.secret());
    Ok(secret.transpose()?.unwrap_or_default().into_bytes())
}

impl Node {
    pub(crate) fn new(config: Config, secrets: Secrets, clock: Clock) -> Result<Self, NodeError> {
        Self::with_drives(config, secrets, clock, Locked::start)
    }

    pub(crate) fn store_config(config: &Config) -> StoreConfig {
        StoreConfig {
            memory_limit_bytes: config.memory_limit_bytes,
            item_size_max_bytes: config.item_size_max_bytes,
            shards: None,
            segment_bytes: None,
            evict: config.evict,
            threads: config.threads,
        }
    }

    /// Like `new`. `start` starts each flash file, so that tests can make a drive fail.
    pub(crate) fn with_drives(
        config: Config,
        secrets: Secrets,
        clock: Clock,
        start: impl Fn(Locked) -> Result<Flash, OpenError>,
    ) -> Result<Self, NodeError> {
        let now = clock.now();
        let moment = Moment {
            wall: now.0,
            boot: clock.boot(),
        };
        let Secrets {
            tls,
            users,
            cluster_key,
        } = secrets;
        let watchers = Arc::new(Watchers::new(config.watch_buffer_bytes, clock.clone()));
        let store_config = Self::store_config(&config);
        // Restore the saved items last. They can be loaded only once, so a later startup error would lose them.
        let Opened {
            mut store,
            flash,
            persist,
            identity,
        } = directories::open::<NodeError>(&config, &store_config, &moment, start)?;
        store.report_evictions_to(&(Arc::clone(&watchers) as Arc<dyn EvictionListener>));
        let workers = (0..config.threads).map(|_| WorkerState::default()).collect();
        let connection_memory = ConnectionMemory::new(config.connection_memory_bytes);
        let node = Self {
            miss_reasons: MissReasons::new(store.seconds(now))
                .with_notes(persist.as_ref().and_then(|persist| persist.take_notes(now))),
            first_hits: FirstHits::default(),
            store,
            flash,
            directory: persist,
            identity,
            clock,
            now: AtomicU64::new(now.0),
            refreshed: AtomicU64::new(now.0),
            needs_maintenance: tokio::sync::Notify::new(),
            started: now,
            tls,
            users,
            cluster_key,
            membership: OnceLock::new(),
            discovery: Discovery::default(),
            routers: Registry::default(),
            router_counters: RouterCounters::default(),
            forgetting: Forgetting::default(),
            selections: Selections::new(&connection_memory.budget),
            scans: Arc::default(),
            listeners: Vec::new(),
            workers,
            connections: AtomicUsize::new(0),
            connection_memory,
            memory_limit_bytes: AtomicU64::new(config.memory_limit_bytes),
            watchers,
            prefixes: Prefixes::new(config.detail_enabled, config.prefix_delimiter),
            reuse: Reuse::new(config.admin.is_some(), config.memory_limit_bytes)
                .with_delimiter(config.prefix_delimiter),
            crawler_enabled: AtomicBool::new(config.crawler_enabled),
            verbosity: AtomicU8::new(config.verbosity),
            idle_kicks: AtomicU64::new(0),
            memory_kicks: AtomicU64::new(0),
            listeners_paused: AtomicUsize::new(0),
            draining: AtomicBool::new(false),
            declines_stages: AtomicBool::new(false),
            baseline: Mutex::default(),
            config,
        };
        if let Some(drives) = &node.flash {
            flash_tier::allow_writes(drives, &node.config, 0);
        }
        node.share_memory();
        Ok(node)
    }

    /// Gives so many further threads their own counters, because each set has only one writer.
    pub(crate) fn add_callers(&mut self, callers: usize) {
        self.workers = (0..self.config.threads + callers)
            .map(|_| WorkerState::default())
            .collect();
    }

    /// Saves the store to the `--persist` directory or to flash, if configured. The store must no longer be in
    /// use.
    pub(crate) fn save(&self) -> Result<(), NodeError> {
        self.save_at(Moment {
            wall: self.clock.wall().0,
            boot: self.clock.boot(),
        })
    }

    /// Like `save`, with the machine's clocks at `moment`.
    pub(crate) fn save_at(&self, moment: Moment) -> Result<(), NodeError> {
        if self.flash.is_some() || self.directory.is_some() {
            self.forgetting.finish(&self.store, self.flash.as_deref());
            self.store.delete_staged_keys(self.store.seconds(self.now()));
        }
        let items = (&self.store, self.flash.as_deref(), self.directory.as_ref());
        let saved_at = UnixSeconds(moment.wall);
        let times = (self.clock.now(), moment);
        let run = self.routers.own_run(rand::random);
        directories::save::<NodeError>(&self.config, items, (self.identity, run), times)?;
        if let Some(directory) = &self.directory {
            let notes = self.miss_reasons.notes(self.store.seconds(self.now()));
            directory.save_notes(&notes, saved_at);
        }
        Ok(())
    }

    /// Whether `hearth list` and `hearth forget` are allowed. A selection can have all keys, so they would get around
    /// `-X` and `-F`.
    pub(crate) fn takes_selections(&self) -> bool {
        self.config.dump_enabled && self.config.flush_enabled
    }

    /// Whether the options allow staged writes. With `-M`, a commit could find no memory, and with `-X`, routers could not
    /// list abandoned stages.
    pub(crate) fn has_stages(&self) -> bool {
        self.config.evict && self.config.dump_enabled
    }

    pub(crate) fn takes_stages(&self) -> bool {
        self.has_stages() && !self.declines_stages.load(Ordering::Relaxed)
    }

    /// The keys of the stages that are at least this old.
    pub(crate) fn staged_keys(&self, age: Duration) -> Vec<Vec<u8>> {
        let now = self.precise_time();
        let stages = self.store.stages(self.store.seconds(self.now())).into_iter();
        stages
            .filter(|(_, since)| *since + age <= now)
            .map(|(key, _)| key)
            .collect()
    }

    /// The Unix time with its fraction of a second. Unlike [`Self::now`], it reads the clock.
    pub(crate) fn precise_time(&self) -> Duration {
        self.clock.since_epoch()
    }

    /// Does one step of removing the items that `hearth forget` has hidden. Returns false if no order is unfinished.
    pub(crate) fn forget_some(&self) -> bool {
        self.forgetting.step(&self.store, self.flash.as_deref())
    }

    /// Items in memory and on flash. One that is in both places counts once.
    pub(crate) fn items(&self) -> u64 {
        let flash = self
            .flash
            .as_ref()
            .map(|flash| flash.figures())
            .unwrap_or_default();
        let on_flash = flash.items.saturating_sub(flash.copies);
        on_flash + self.store.counters().items
    }

    /// Sets the node's memory limit, which the store shares with the flash tier's index and buffers.
    pub(crate) fn set_memory_limit(&self, bytes: u64) {
        self.needs_maintenance.notify_one();
        self.memory_limit_bytes.store(bytes, Ordering::Relaxed);
        match &self.flash {
            Some(flash) => {
                flash_tier::limit_indexes(flash, bytes);
                self.share_memory();
            }
            None => self.store.set_memory_limit(bytes),
        }
    }

    /// Sets the store's limit to the node's memory limit minus the memory that the flash tier needs.
    fn share_memory(&self) {
        if let Some(flash) = &self.flash {
            let bytes = self.memory_limit_bytes.load(Ordering::Relaxed);
            let limit = flash_tier::store_limit(flash, bytes);
            // Leave the store's memory limit as it is if it would change by less than 1/128.
            if self.store.memory_limit().abs_diff(limit) > limit / 128 {
                self.store.set_memory_limit(limit);
            }
        }
    }

    /// Forecasts the hit rate for multiples of the current memory limit. Items on flash count as cache
    /// capacity, so they reduce the effect of a memory change.
    #[expect(clippy::cast_precision_loss, reason = "ratios")]
    pub(crate) fn forecast(&self, period: Period, factors: &[f64]) -> Option<Forecast> {
        let memory = self.memory_limit_bytes.load(Ordering::Relaxed).max(1) as f64;
        let on_flash = self.flash.as_ref().map_or(0, |flash| flash.figures().used_bytes) as f64;
        // More memory brings back only evicted items.
        let has_evicted = self.flash.is_some() || self.store.counters().evicted > 0;
        let factors: Vec<f64> = factors
            .iter()
            .map(|factor| if has_evicted { *factor } else { factor.min(1.0) })
            .map(|factor| (factor * memory + on_flash) / (memory + on_flash))
            .collect();
        self.reuse.forecast(period, &factors)
    }

    /// The misses of the last minutes, and those of an LRU cache with multiples of the memory limit beside the flash.
    #[expect(clippy::cast_precision_loss, reason = "ratios")]
    pub(crate) fn misses_lately(&self, factors: &[f64]) -> Option<Misses> {
        let memory = self.memory_limit_bytes.load(Ordering::Relaxed).max(1) as f64;
        let on_flash = self.flash.as_ref().map_or(0, |flash| flash.figures().used_bytes) as f64;
        let factors = factors.iter().map(|factor| factor + on_flash / memory);
        self.reuse.lately(&Vec::from_iter(factors))
    }

    /// Reloads certificates and users. If a file is invalid, its previous contents stay in effect.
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

    /// The cached Unix time in seconds. Items expire by whole seconds, and reading the system clock for each
    /// batch would cost more than parsing a request.
    #[inline]
    pub(crate) fn now(&self) -> UnixSeconds {
        UnixSeconds(self.now.load(Ordering::Relaxed))
    }

    /// Updates the cached time. After a stall, requests can come before the control loop has run. With the old time, a new
    /// lock would expire too early.
    #[inline]
    pub(crate) fn read_clock(&self) -> UnixSeconds {
        let now = self.clock.now();
        if now.0 > self.now().0 {
            self.now.fetch_max(now.0, Ordering::Relaxed);
        }
        now
    }

    pub(crate) fn part_of_second(&self) -> Option<Duration> {
        self.clock.part_of_second()
    }

    /// Updates the cached time, and passes it on to the flash tier, which needs that ten times per second.
    pub(crate) fn refresh_clock(&self) {
        let now = self.read_clock();
        let before = self.refreshed.swap(now.0, Ordering::Relaxed);
        self.miss_reasons.tidy(self.store.seconds(now));
        if let Some(drives) = &self.flash {
            let time = self.store.flash_time(self.store.seconds(now));
            drives.iter().for_each(|drive| drive.tick(time));
            flash_tier::allow_writes(drives, &self.config, now.0.saturating_sub(before));
            self.share_memory();
        }
    }

    /// The peer address of the client with this number, if it is still connected.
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

    /// Sums the counters of all workers since startup. Metrics use these totals because they must never
    /// decrease.
    pub(crate) fn totals(&self) -> Totals {
        let mut totals = Totals::default();
        self.workers
            .iter()
            .for_each(|worker| totals.add(&worker.counters));
        totals.idle_kicks = self.idle_kicks.load(Ordering::Relaxed);
        totals.memory_kicks = self.memory_kicks.load(Ordering::Relaxed);
        totals
    }

    /// Sums the counters of all workers since the last `stats reset`.
    pub(crate) fn totals_since_reset(&self) -> Totals {
        self.totals().since(&self.baseline.lock())
    }

    /// Executes `stats reset`: later `stats` replies count from zero again.
    pub(crate) fn reset(&self) {
        let totals = self.totals();
        *self.baseline.lock() = totals;
        self.prefixes.reset();
    }

    /// Stores the buffers of a waiting connection, or records that it has none. Closes connections if the total
    /// exceeds the connection memory limit.
    pub(crate) fn hold_for(&self, client: &Client, kept: Option<ParkedBuffers>) {
        if self.connection_memory.hold(client, kept) {
            self.needs_maintenance.notify_one();
            self.enforce_connection_memory();
        }
    }

    /// Passes the room of stalled connections on. While there are any, call this ten times per second.
    pub(crate) fn tick_connection_memory(&self) {
        let clients = self.workers.iter().map(|worker| &worker.clients);
        let closed = self
            .connection_memory
            .tick(clients, self.store.waits(), self.store.seconds(self.now()));
        self.memory_kicks.fetch_add(closed as u64, Ordering::Relaxed);
        // Readers that were allowed to exceed the limit may have stalled since.
        self.enforce_connection_memory();
    }

    fn enforce_connection_memory(&self) {
        let clients = self.workers.iter().map(|worker| &worker.clients);
        let closed = self
            .connection_memory
            .make_room(clients, self.store.seconds(self.now()));
        self.memory_kicks.fetch_add(closed as u64, Ordering::Relaxed);
    }

    /// Whether requests must be reported to watchers or `stats detail`.
    #[inline]
    pub(crate) fn is_observed(&self) -> bool {
        self.watchers.want_requests() || self.prefixes.is_on()
    }

    /// Whether the node accepts new connections.
    pub(crate) fn is_accepting(&self) -> bool {
        !self.is_draining() && self.listeners_paused.load(Ordering::Relaxed) == 0
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    /// Advances the manual clock of a node under test.
    #[cfg(test)]
    pub(crate) fn advance_clock(&self, seconds: u64) {
        self.clock.advance(seconds);
        self.refresh_clock();
    }

    /// Returns the seconds since the node started.
    pub(crate) fn uptime(&self) -> u64 {
        self.now().0.saturating_sub(self.started.0)
    }
}
