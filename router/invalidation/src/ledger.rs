//! The interface through which the rest of the router records pending deletes and checks which keys it may
//! read.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use ahash::AHashMap;
use host::disk::Disk;
use parking_lot::{Mutex, RwLock};
use servers::clock;
use servers::own_window::OwnWindow;
use servers::server::{Address, Server, unpinned};
use servers::tls::Tls;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::disk::counters::CountersFile;
use crate::disk::gutter_keys::GutterKeys;
use crate::disk::spool::SpoolError;
use crate::disk::storage::{Storage, Unassigned};
use crate::keys::backlog::EVERYTHING;
use crate::keys::scope::{OwnKeys, Pattern, Rings, Scope};
use crate::notices::bulletin::Bulletin;
use crate::notices::in_force::{InForce, Published};
use crate::notices::statement::Report;
use crate::pending::account::{Account, Flagged, KeySet, Totals};
use crate::pending::ack::{Ack, AckOutcome};
use crate::pending::gaps::Gaps;
use crate::pending::gate::ServerBacklog;
use crate::pending::majority::Majority;
use crate::pending::state::{LedgerState, Need, OnDiskError, Standing, Wakers};

/// How long a request waits for its pending deletes to be saved and announced to other routers.
/// `--replica-read-lease` is added to this.
pub const ANNOUNCE_MAX: Duration = Duration::from_millis(2500);
/// How long a starting router waits to learn the other routers' pending deletes.
const FIRST_POLL_MAX: Duration = Duration::from_millis(500);

/// The settings for storing and applying pending deletes.
#[derive(Debug, Clone)]
pub struct BacklogConfig {
    /// The most bytes that the pending deletes of all servers may take together.
    pub limit_bytes: u64,
    /// Deletes per second and server.
    pub replay_rate: u32,
    /// How long timed-out writes may still be executed after their connection was reset. It counts from the
    /// server's next answer.
    pub quiet_period: Duration,
    /// How long a replica may be read after a poll found no stale flag for it. `None` for a single router, and
    /// with a coordinator.
    pub lease: Option<Duration>,
    /// How long the coordinator keeps this router's announced pending deletes. `None` without a coordinator.
    pub marks: Option<Marks>,
}

/// How long the coordinator keeps this router's announcements of pending deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marks {
    /// The announcements last at most as long as this router process runs.
    InMemory,
    /// The announcements last until the deletes are applied, even if this router process ends.
    Durable,
}

/// Whether another process takes a router's place when it ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lifetime {
    Lasting,
    /// The router belongs to a test or a demonstration, so pending deletes in its memory are enough.
    Throwaway,
}

/// The settings of a ledger.
#[derive(Debug, Clone)]
pub struct LedgerConfig {
    pub limits: BacklogConfig,
    pub own_keys: OwnKeys,
    pub tls: Tls,
    /// The directory in which pending deletes are saved (`--state`).
    pub folder: Option<PathBuf>,
    pub disk: Disk,
}

/// A replicated pool of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicatedPool {
    pub name: String,
    pub servers: Vec<Arc<Server>>,
}

/// The servers and replicated pools for which the ledger tracks pending deletes.
#[derive(Debug, Default, Clone)]
pub struct Recipients {
    pub replicated: Vec<ReplicatedPool>,
    /// All servers in use, by address.
    pub servers: AHashMap<Address, Arc<Server>>,
    /// Whether a change of servers is in progress.
    pub is_changing: bool,
}

/// What this router has learned about the other routers from the shared item on the cache servers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Peers {
    /// The processes that are alive and do not reach the coordinator.
    pub out_of_touch: BTreeSet<String>,
    /// The records that other routers use, or have used.
    pub in_force: Vec<InForce>,
    /// The records of those routers that do not reach the coordinator.
    pub out_of_touch_in_force: Vec<InForce>,
    /// Whether the check for other routers is complete: this router reaches the coordinator, or has announced
    /// on the servers that it does not, or no server answers.
    pub has_looked: bool,
    /// Whether this router has reached neither a server nor the coordinator for seconds.
    pub is_cut_off: bool,
}

/// A pending delete could not be saved, or the other routers could not be notified in time. This process
/// still applies it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it could not be saved, or the other routers could not be notified")]
pub struct NotSaved;

/// A future that resolves when a pending delete is saved and announced, as far as the settings require.
/// Dropping it does not cancel the delete.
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

/// A guard that blocks reads of the keys that a server no longer owns, until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Hold {
    ledger: Arc<Ledger>,
    account: usize,
    id: u64,
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut state = self.ledger.state.lock();
        state.accounts[self.account].holds.remove(&self.id);
        state.refresh(self.account);
    }
}

/// The state of one server's pending deletes, for status pages and metrics.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct PendingStatus {
    pub pool: String,
    /// The server's name in its pool.
    pub server: String,
    pub replica: Arc<ServerBacklog>,
    /// Pending deletes of keys and of patterns.
    pub depth: u64,
    pub bytes: u64,
    /// Keys for which a write may still arrive.
    pub in_doubt: u64,
    pub everything: bool,
    pub oldest_unix: Option<u64>,
    /// Whether the other routers know of this router's pending deletes for the server.
    pub announced: bool,
    /// Whether another router has pending deletes for the server.
    pub is_stale: bool,
    /// Whether all reads from the server are blocked.
    pub is_closed: bool,
    /// When the server's process started, as far as a handshake has shown it.
    pub started_unix: Option<u64>,
    pub totals: Totals,
}

/// The ledger: the pending deletes of all servers. A router process has one.
#[derive(Debug)]
pub struct Ledger {
    pub(crate) state: Mutex<LedgerState>,
    pub(crate) wakers: Arc<Wakers>,
    pub limits: BacklogConfig,
    /// The id in the `--state` directory. Empty without a directory.
    pub router_id: String,
    /// The ids that the directory had in other places, and that no earlier process has succeeded.
    former_ids: Vec<String>,
    /// Those ids, from when their routers are known to have ended until their notices are taken over.
    pub(crate) succeeded: Mutex<Vec<String>>,
    pub(crate) bulletin: OnceLock<Arc<dyn Bulletin>>,
    /// A random id of this router process.
    pub(crate) run: String,
    /// How many processes of routers have answered as servers.
    pub(crate) routers_met: AtomicU64,
    pub(crate) own_keys: OwnKeys,
    /// Held by the delete by pattern that is being recorded, so that no two count on the same room.
    pub(crate) pattern_lock: tokio::sync::Mutex<()>,
    /// The patterns that some memcached has yet to delete, and whether there are any.
    pub(crate) to_clear: RwLock<Vec<Pattern>>,
    pub(crate) has_keys_to_clear: AtomicBool,
    pub(crate) tls: Tls,
    /// Where long key lists are kept while they are used: the state directory, or else the one for temporary files.
    pub lists_folder: PathBuf,
    /// The state directory and its files, until the ledger's background task takes them.
    pub(crate) storage: Mutex<Option<Storage>>,
    pub(crate) counters_file: Mutex<Option<CountersFile>>,
    disk: Option<Disk>,
    gutter_keys: Arc<GutterKeys>,
    unassigned: Mutex<Unassigned>,
    /// The replicated pools whose routers share stale flags.
    pub(crate) flagged_pools: Mutex<Vec<ReplicatedPool>>,
    /// The records that this router uses, and whether they have changed since its start.
    pub(crate) in_force: Mutex<(Published, bool)>,
    /// What the servers have said of the records in force before this router wrote there. `None` once it has served.
    pub(crate) found_at_start: Mutex<Option<Vec<Published>>>,
    /// Whether the router has yet to get the records of pools from its coordinator.
    pub(crate) lacks_records: AtomicBool,
    /// The router processes that an operator has declared gone for good, until nothing of them is left.
    pub(crate) given_up: Mutex<BTreeSet<String>>,
    pub(crate) peers: watch::Sender<Peers>,
    durable: bool,
    /// Whether the router is not meant to be restarted.
    is_throwaway: bool,
}

impl Ledger {
    /// Opens the ledger. With a directory, it locks the directory and loads the saved entries.
    pub fn open(config: LedgerConfig) -> Result<Arc<Self>, SpoolError> {
        Self::open_at(config, None, Lifetime::Throwaway)
    }

    /// Like [`Self::open`]. A directory that was last used in another `home` gets a new router id, and keeps its entries.
    pub fn open_at(
        config: LedgerConfig,
        home: Option<&str>,
        lifetime: Lifetime,
    ) -> Result<Arc<Self>, SpoolError> {
        let mut ledger = Self::new(config.limits, config.folder.is_some());
        ledger.is_throwaway = lifetime == Lifetime::Throwaway;
        ledger.own_keys = config.own_keys;
        ledger.tls = config.tls;
        if let Some(directory) = &config.folder {
            let (mut storage, unassigned) =
                Storage::open(config.disk.files(), directory, ledger.state.get_mut())?;
            if let Some(home) = home {
                ledger.former_ids = storage.move_to(config.disk.files(), home)?;
            }
            ledger.lists_folder.clone_from(directory);
            ledger.router_id.clone_from(&storage.router_id);
            ledger.storage = Mutex::new(Some(storage));
            ledger.unassigned = Mutex::new(unassigned);
            let counters = CountersFile::open(config.disk.files(), directory, ledger.state.get_mut());
            ledger.counters_file = Mutex::new(Some(counters));
        }
        ledger.gutter_keys = Arc::new(GutterKeys::open(config.folder.as_deref(), &config.disk)?);
        ledger.disk = Some(config.disk);
        Ok(Arc::new(ledger))
    }

    /// Creates a ledger that keeps its pending deletes only in memory.
    pub fn in_memory(limits: BacklogConfig) -> Arc<Self> {
        Arc::new(Self::new(limits, false))
    }

    fn new(mut limits: BacklogConfig, durable: bool) -> Self {
        // Disable stale flags without a state directory, because they need a router id that survives a restart.
        if !durable {
            limits.lease = None;
        }
        let survives = durable || limits.marks == Some(Marks::Durable);
        let mut state = LedgerState::new(
            limits.limit_bytes,
            if survives {
                AckOutcome::Durable
            } else {
                AckOutcome::InMemory
            },
        );
        state.standing = limits.marks.map(|_| Standing {
            is_blind: true,
            ..Standing::default()
        });
        Self {
            wakers: Arc::clone(&state.wakers),
            state: Mutex::new(state),
            router_id: String::new(),
            former_ids: Vec::new(),
            succeeded: Mutex::default(),
            bulletin: OnceLock::new(),
            run: format!("{:016x}", host::random::u64()),
            routers_met: AtomicU64::new(0),
            own_keys: OwnKeys::default(),
            pattern_lock: tokio::sync::Mutex::default(),
            to_clear: RwLock::default(),
            has_keys_to_clear: AtomicBool::new(false),
            tls: Tls::default(),
            lists_folder: std::env::temp_dir(),
            storage: Mutex::default(),
            counters_file: Mutex::default(),
            disk: None,
            gutter_keys: Arc::default(),
            unassigned: Mutex::default(),
            flagged_pools: Mutex::default(),
            in_force: Mutex::default(),
            found_at_start: Mutex::new(Some(Vec::new())),
            lacks_records: AtomicBool::new(false),
            given_up: Mutex::default(),
            peers: watch::Sender::new(Peers {
                has_looked: limits.marks.is_none(),
                ..Peers::default()
            }),
            limits,
            durable,
            is_throwaway: true,
        }
    }

    /// Sets the servers for which pending deletes are tracked. During a server list change, they include the
    /// keys' old owners.
    pub fn configure(&self, recipients: Recipients) {
        let mut state = self.state.lock();
        let replicas = || recipients.replicated.iter().flat_map(|pool| &pool.servers);
        let all = recipients.servers.values().chain(replicas());
        let mut all: BTreeMap<String, &Arc<Server>> =
            all.map(|server| (server.address.to_string(), server)).collect();
        let is_first = !all.is_empty() && state.accounts.iter().all(|account| account.server.is_none());
        let numbers: Vec<usize> = all.values().map(|server| state.number(&server.address)).collect();
        let has_joined = numbers
            .iter()
            .any(|number| state.accounts[*number].server.is_none());
        let placement = &mut state.placement;
        placement.version += u64::from(has_joined || placement.is_changing != recipients.is_changing);
        placement.is_changing = recipients.is_changing;
        let in_use = state.accounts.iter().filter(|account| account.server.is_some());
        let pinned = BTreeSet::from_iter(in_use.filter_map(|account| unpinned(&account.name)));
        for account in &mut state.accounts {
            // A machine stays the same when `HOST/IP:PORT` becomes `HOST:PORT`.
            let mut machines = all.get(&account.name).into_iter().flat_map(|server| &server.at);
            let was_read = account.server.is_some()
                || machines.any(|at| pinned.contains(&(account.name.clone(), at.ip())));
            account.server = all.remove(&account.name).cloned();
            account.is_dismissed &= account.server.is_none();
            let has_copies = replicas().any(|server| server.address == account.gate.address);
            if has_copies != account.gaps.is_some() {
                account.gaps = has_copies.then(Gaps::default);
                if let Some(gaps) = &mut account.gaps {
                    account.backlog.iter().for_each(|(_, key)| gaps.add(key));
                }
            }
            let lease = if has_copies { self.limits.lease } else { None };
            if lease.is_some() != account.flagged.is_some() {
                account.flagged = lease.map(|_| Flagged::default());
                // A replica that was already in use stays readable for one lease, until the first poll of its
                // stale flags. A new replica must be polled first.
                let first = |lease: Duration| u64::try_from(lease.as_micros()).unwrap_or(0) + clock::micros();
                let until = lease.map_or(u64::MAX, |lease| if was_read { first(lease) } else { 0 });
                account.gate.readable_until.store(until, Ordering::Release);
            }
        }
        if let Some(standing) = state.standing.as_mut()
            && is_first
        {
            // End the read lease until these servers were polled, because other routers may have announced
            // pending deletes there.
            standing.reads_until = None;
            standing.polled_until = None;
            state.check_lease(clock::now());
        }
        state.pair_twins();
        state.learn_contents(clock::now());
        self.assign(&mut state, &recipients.replicated, &numbers);
        numbers.into_iter().for_each(|number| state.refresh(number));
        if self.limits.lease.is_some() {
            *self.flagged_pools.lock() = recipients.replicated;
        }
        self.wakers.supervisor.notify_one();
        self.wakers.server_poller.notify_one();
    }

    /// Assigns the pending deletes loaded from the state directory to these servers. Files of the old format 1
    /// stay until their entries are saved under the server's address.
    fn assign(&self, state: &mut LedgerState, pools: &[ReplicatedPool], in_use: &[usize]) {
        let mut unassigned = self.unassigned.lock();
        if !in_use.is_empty() && std::mem::take(&mut unassigned.is_damaged) {
            for number in in_use {
                state.will_empty(
                    *number,
                    "the list of pending deletes in the --state directory is damaged",
                );
                state.carry_over(*number, EVERYTHING);
            }
            state.save_doubts();
        }
        for recovered in std::mem::take(&mut unassigned.format_1) {
            let found = recovered.named_in_format_1().and_then(|(pool, name)| {
                let mut servers = pools
                    .iter()
                    .filter(|known| known.name == pool)
                    .flat_map(|pool| &pool.servers);
                servers.find(|server| server.name == name || server.address.to_string() == name)
            });
            let server = recovered.server.replace('\0', "/");
            let deletes = recovered.enqueued.len();
            let Some(found) = found else {
                if deletes > 0 || recovered.damaged {
                    warn!(
                        server,
                        deletes,
                        "deletes are pending for a server that is in no replicated pool: the router keeps them until the server is in one"
                    );
                    unassigned.format_1.push(recovered);
                }
                continue;
            };
            info!(server, address = %found.address, deletes, "pending deletes of an older version loaded and converted");
            let number = state.number(&found.address);
            let keys = recovered.enqueued.iter().map(|(_, _, key)| &**key);
            for key in recovered.damaged.then_some(EVERYTHING).into_iter().chain(keys) {
                state.carry_over(number, key);
            }
            state.converted(recovered.directory);
        }
    }

    /// The servers in use, ordered by address.
    pub fn servers(&self) -> Vec<Arc<Server>> {
        let mut servers: Vec<_> = self
            .state
            .lock()
            .accounts
            .iter()
            .filter(|account| account.is_in_use())
            .filter_map(|account| account.server.clone())
            .collect();
        servers.sort_by_cached_key(|server| server.address.to_string());
        servers
    }

    /// Waits up to 500 ms until this router has read the other routers' pending deletes and stale flags.
    pub async fn first_poll(&self) {
        let is_waiting = || {
            let state = self.state.lock();
            let is_unasked = |account: &Account| !account.gate.has_read_lease() && !account.has_entries();
            state.lacks_polls(clock::now()) || state.accounts.iter().any(is_unasked)
        };
        let polled = async {
            loop {
                let changed = pin!(self.wakers.flags.notified());
                if !is_waiting() {
                    return;
                }
                changed.await;
            }
        };
        let _ = timeout(FIRST_POLL_MAX, polled).await;
    }

    /// Whether this process has learned once which deletes the other routers have pending. Until then, no key is
    /// read from any server.
    pub fn is_informed(&self) -> bool {
        let state = self.state.lock();
        state
            .standing
            .as_ref()
            .is_none_or(|standing| standing.polled_until.is_some())
    }

    /// Returns the handle through which requests check a server's state without the ledger's lock.
    pub fn replica(&self, server: &Server) -> Arc<ServerBacklog> {
        let mut state = self.state.lock();
        let number = state.number(&server.address);
        Arc::clone(&state.accounts[number].gate)
    }

    /// Records that the keys of `scope` must be deleted from a server. They are not read from it until then.
    pub fn record(&self, server: &Server, scope: Scope) -> Saved {
        let (tell, told) = oneshot::channel();
        let tell = Mutex::new(Some(tell));
        let ack = Ack::new(move |outcome| {
            let _ = tell.lock().take().map(|tell| tell.send(outcome));
        });
        let mut state = self.state.lock();
        let account = state.number(&server.address);
        if matches!(scope, Scope::Matching(_) | Scope::All) {
            state.flushes.fetch_add(1, Ordering::AcqRel);
        }
        let need = match scope {
            Scope::Key(key) => Need {
                account,
                sequence: state.add(account, &key),
                id: 0,
            },
            Scope::All => Need {
                account,
                sequence: state.add(account, EVERYTHING),
                id: 0,
            },
            Scope::Matching(patterns) => {
                state.recent_patterns.note(&patterns, clock::now());
                state.add_key_set(account, KeySet::Matching(patterns))
            }
            Scope::NotOwned(rings) => state.add_key_set(account, KeySet::NotOwned(rings)),
        };
        state.wait(ack, vec![need], self.patience(), OnDiskError::Fail);
        Saved(told)
    }

    /// How long a request waits until its pending deletes are saved and known to the other routers.
    pub fn patience(&self) -> Duration {
        ANNOUNCE_MAX + self.limits.lease.unwrap_or_default()
    }

    /// Records that a server missed a write of `key`, or a flush if the key is empty.
    pub fn miss(&self, server: &Server, key: &[u8]) {
        let mut state = self.state.lock();
        let account = state.number(&server.address);
        state.add(account, key);
    }

    /// Like [`Self::miss`], and finishes `ack` when the pending delete is saved and known to the other routers.
    pub fn enqueue(&self, server: &ServerBacklog, key: &[u8], ack: Ack) {
        let mut state = self.state.lock();
        let account = server.number;
        let sequence = state.add(account, key);
        state.wait(
            ack,
            vec![Need {
                account,
                sequence,
                id: 0,
            }],
            self.patience(),
            OnDiskError::Fail,
        );
    }

    /// Finishes `ack` when all current pending deletes are saved and known to the other routers.
    pub fn when_kept(&self, ack: Ack) {
        let mut state = self.state.lock();
        let open = state.accounts.iter().filter(|account| account.has_entries());
        let needs = open.map(|account| Need {
            account: account.gate.number,
            sequence: account.backlog.last(),
            id: state.last_id(),
        });
        let needs = needs.collect();
        state.wait(ack, needs, self.patience(), OnDiskError::Fail);
    }

    /// Finishes `ack` when a server's current pending deletes are known to the other routers, and saved if the disk
    /// allows it.
    pub fn when_kept_for(&self, server: &ServerBacklog, entries: Entries, ack: Ack) {
        let mut state = self.state.lock();
        let account = server.number;
        let sequence = match entries {
            Entries::LateWrites => 0,
            Entries::All => state.accounts[account].backlog.last(),
        };
        let id = state.last_id();
        state.wait(
            ack,
            vec![Need {
                account,
                sequence,
                id,
            }],
            self.patience(),
            OnDiskError::Wait,
        );
    }

    /// Whether `key` may be read from the server: no pending delete or timed-out write affects it, and the read
    /// lease is valid.
    pub fn may_read(&self, server: &Server, key: &[u8]) -> bool {
        let state = self.state.lock();
        !state.forbids_at(&server.address, key) && !state.is_blind(clock::now())
    }

    /// Like [`Self::may_read`], for a replica. It takes no lock while the server has nothing to forget.
    #[inline]
    pub fn may_read_replica(&self, server: &ServerBacklog, key: &[u8]) -> bool {
        server.has_read_lease() && (!server.is_behind.load(Ordering::Acquire) || self.allows(server, key))
    }

    #[cold]
    fn allows(&self, server: &ServerBacklog, key: &[u8]) -> bool {
        let state = self.state.lock();
        !state.forbids(&state.accounts[server.number], key) && !state.is_blind(clock::now())
    }

    /// Blocks all reads if the poll for other routers' pending deletes is overdue, for example after a process
    /// pause. Returns how soon a worker must call this again.
    pub fn check_lease(&self) -> Duration {
        let mut state = self.state.lock();
        let now = clock::now();
        state.check_lease(now);
        let left = |standing: &Standing| {
            standing
                .lease_end()
                .map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
        };
        state.standing.as_ref().map_or(Duration::MAX, left)
    }

    /// Waits until this router has nothing left to delete on the server. Keys that only wait for a late write do
    /// not count.
    pub async fn clean(&self, server: &Server) {
        let gate = self.replica(server);
        loop {
            let changed = pin!(gate.changed.notified());
            if self.state.lock().accounts[gate.number].is_clean() {
                return;
            }
            changed.await;
        }
    }

    /// Takes the keys that a server with replicas has missed, once this router has nothing left to delete there.
    pub fn take_gaps(&self, server: &Server) -> Gaps {
        let mut state = self.state.lock();
        let number = state.number(&server.address);
        let account = &mut state.accounts[number];
        let is_clean = account.is_clean();
        match &mut account.gaps {
            Some(gaps) if is_clean => std::mem::take(gaps),
            _ => Gaps::default(),
        }
    }

    /// Blocks reads of the keys that the server no longer owns, until the result is dropped. The block is
    /// neither saved nor sent to other routers.
    pub fn hold(self: &Arc<Self>, server: &Address, rings: Arc<dyn Rings>) -> Hold {
        let mut state = self.state.lock();
        let account = state.number(server);
        let id = state.new_id();
        state.accounts[account].holds.insert(id, rings);
        state.refresh(account);
        let ledger = Arc::clone(self);
        Hold { ledger, account, id }
    }

    /// Whether a [`Hold`] blocks reads from the server.
    pub fn is_held(&self, server: &Server) -> bool {
        let state = self.state.lock();
        let account = state.find(&server.address);
        account.is_some_and(|account| !account.holds.is_empty())
    }

    /// Drops the pending deletes of a server that has left its pool, because it is emptied before it rejoins.
    /// Its timed-out writes are still tracked.
    pub fn dismiss(&self, server: &Address) {
        let mut state = self.state.lock();
        let number = state.number(server);
        let is_recorded = state.recorded.contains_key(&state.accounts[number].name);
        let account = &mut state.accounts[number];
        if account.is_dismissed {
            return;
        }
        account.is_dismissed = true;
        // An ejected server is still probed. It would be judged by the record, which may lack its last restart.
        if !(account.is_in_use() && is_recorded) {
            account.forget_contents();
        }
        for foreign in account.foreign.values_mut() {
            foreign.notice.whole = false;
            foreign.done.upto = foreign.notice.upto;
            foreign.done.ids.extend(foreign.notice.matching.keys());
        }
        let upto = account.backlog.last();
        let ids = account.key_sets.keys().copied().collect();
        state.remove(number, &Report { upto, ids });
        state.save_doubts();
        state.refresh(number);
    }

    /// Drops everything that any router has for a server, on an operator's order. Returns the number of this
    /// router's pending deletes.
    pub fn discard(&self, server: &ServerBacklog) -> u64 {
        let mut state = self.state.lock();
        let number = server.number;
        let account = &mut state.accounts[number];
        for foreign in account.foreign.values_mut() {
            foreign.notice.whole = false;
            let ids = foreign
                .notice
                .late
                .keys()
                .chain(foreign.notice.matching.keys())
                .copied()
                .collect();
            foreign.carried_out(&Report {
                upto: foreign.notice.upto,
                ids,
            });
        }
        if let Some(flagged) = &mut account.flagged {
            flagged.discards += 1;
        }
        let ids = account
            .doubts
            .keys()
            .chain(account.key_sets.keys())
            .copied()
            .collect();
        let upto = account.backlog.last();
        let count = state.remove(number, &Report { upto, ids });
        state.accounts[number].totals.discarded += count;
        state.refresh(number);
        self.wakers.statement_changed();
        self.wakers.flags.notify_waiters();
        count
    }

    /// Sets the records that this router uses. They are published on the cache servers for routers that are cut
    /// off from the coordinator.
    pub fn set_in_force(&self, in_force: InForce) {
        let (before, has_changed) = &mut *self.in_force.lock();
        if before.in_force != in_force && before.in_force != InForce::default() {
            *has_changed = true;
            self.wakers.server_poller.notify_one();
        }
        before.advance(in_force);
    }

    /// Says whether the router has yet to get its records from the coordinator. The ledger has a session of its own,
    /// which may succeed first.
    pub fn set_lacks_records(&self, lacks_records: bool) {
        self.lacks_records.store(lacks_records, Ordering::Relaxed);
    }

    /// Takes over the pending deletes of a router process without waiting any longer for its return.
    pub fn give_up(&self, process: String) {
        self.given_up.lock().insert(process);
        self.wakers.coordinator.notify_one();
    }

    /// The processes that were [given up](Self::give_up), except those that have returned.
    pub fn given_up(&self, has_returned: impl Fn(&str) -> bool) -> BTreeSet<String> {
        let mut given_up = self.given_up.lock();
        given_up.retain(|process| !has_returned(process));
        given_up.clone()
    }

    pub fn peers(&self) -> watch::Receiver<Peers> {
        self.peers.subscribe()
    }

    /// A counter that grows with each flush (`All`) and each delete by pattern (`Matching`) of any router.
    pub fn flushes(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.state.lock().flushes)
    }

    /// Takes the last deletes by pattern of any router, each with the time at which this router learned of it.
    pub fn take_recent_patterns(&self) -> Vec<(Vec<Pattern>, Instant)> {
        self.state.lock().recent_patterns.take()
    }

    /// The keys that were written to failover pools.
    pub fn gutter_keys(&self) -> Arc<GutterKeys> {
        Arc::clone(&self.gutter_keys)
    }

    /// The thread that writes the `--state` directory.
    pub const fn state_disk(&self) -> Option<&Disk> {
        self.disk.as_ref()
    }

    /// Whether pending deletes are saved in a state directory.
    pub const fn are_durable(&self) -> bool {
        self.durable
    }

    /// Whether pending deletes survive the end of this process, in the state directory or at the coordinator.
    pub fn survive(&self) -> bool {
        self.durable || self.limits.marks == Some(Marks::Durable)
    }

    /// Whether a write that has missed a replica fails unless its pending delete survives the end of this process.
    pub fn must_survive(&self) -> bool {
        self.survive() || !self.is_throwaway
    }

    /// Whether a delete that missed a server may be acknowledged once it is saved as pending. It may not if
    /// routers without a coordinator could read the old value meanwhile.
    pub fn stand_for_deletes(&self) -> bool {
        self.survive() && self.limits.lease.is_none()
    }

    /// The state of the pending deletes of these servers. Each server is passed with the name of its pool.
    pub fn statuses<'s>(
        &self,
        servers: impl Iterator<Item = (&'s str, &'s Arc<Server>)>,
    ) -> Vec<PendingStatus> {
        let state = self.state.lock();
        let now = clock::now();
        let known = state.known(now);
        let status = |(pool, server): (&str, &Arc<Server>)| {
            let account = state.find(&server.address)?;
            let has_others = known.is_some() || account.flagged.is_some();
            Some(PendingStatus {
                pool: pool.to_owned(),
                server: server.name.clone(),
                replica: Arc::clone(&account.gate),
                depth: account.backlog.len() + account.key_sets.len() as u64,
                bytes: account.backlog.bytes(),
                in_doubt: account.late_keys() as u64,
                everything: account.backlog.is_everything(),
                oldest_unix: account.backlog.oldest_unix(),
                announced: has_others
                    && account.has_entries()
                    && account.is_known(account.backlog.last(), u64::MAX, known),
                is_stale: account.is_noticed()
                    || account.flagged.as_ref().is_some_and(|flagged| flagged.by_others),
                is_closed: account.is_closed() || !account.gate.has_read_lease() || state.lacks_polls(now),
                started_unix: account.started_unix,
                totals: account.totals,
            })
        };
        servers.filter_map(status).collect()
    }

    /// Pending deletes that were added since the start.
    pub fn enqueued(&self) -> u64 {
        self.state.lock().enqueued
    }

    /// The size of the segment files, and why the last write failed, if it did.
    pub fn disk(&self) -> (u64, Option<String>) {
        let journal = &self.state.lock().journal;
        (journal.disk_bytes, journal.error.clone())
    }

    /// The number of requests that wait for their pending deletes to be saved and announced to the other
    /// routers.
    pub fn waiting(&self) -> usize {
        self.state.lock().waiting()
    }

    /// The number of requests that timed out while their pending deletes were being saved and announced to the
    /// other routers.
    pub fn overdue(&self) -> u64 {
        self.state.lock().overdue
    }

    /// A ledger for tests. It reports its pending deletes as saved, and no task applies them.
    #[cfg(any(test, feature = "testing"))]
    pub fn for_tests() -> Arc<Self> {
        let limits = BacklogConfig {
            limit_bytes: 1 << 20,
            replay_rate: 1,
            quiet_period: Duration::ZERO,
            lease: None,
            marks: None,
        };
        Arc::new(Self::new(limits, true))
    }

    pub fn former_ids(&self) -> Vec<String> {
        self.former_ids.clone()
    }

    /// Notes that the router `former` runs, so that no later process of this copy of its directory succeeds it.
    pub fn disown(&self, former: String) {
        self.state.lock().forget_former_id(former);
    }

    /// Takes over the notices of the router `former`, whose directory this router has.
    pub fn succeed(&self, former: String) {
        self.succeeded.lock().push(former);
        self.wakers.coordinator.notify_one();
    }

    pub fn set_bulletin(&self, bulletin: Arc<dyn Bulletin>) {
        self.bulletin.get_or_init(|| bulletin);
    }

    /// Whether another router has closed the whole server, and may not be there to open it again.
    pub fn stays_closed(&self, server: &ServerBacklog) -> bool {
        let state = self.state.lock();
        let mut others = state.accounts[server.number].foreign.values();
        (state.standing.as_ref()).is_some_and(|standing| standing.lacks_a_router)
            && others.any(|other| other.notice.whole)
    }

    pub fn set_majority(&self, majority: Majority) {
        let now = clock::now();
        let mut state = self.state.lock();
        state.notice_gap(now);
        if let Some(standing) = &mut state.standing {
            standing.reached.majority = majority;
            standing.reached.renew(now);
            state.check_lease(now);
        }
    }

    /// The name of the counter that this router raises on its servers. On memcached, it is an item.
    pub fn counter_name(&self) -> String {
        self.own_keys.counter_name()
    }

    /// Whether the servers showed at this router's start that its cluster had gone on from this epoch of `pool`.
    pub fn was_passed(&self, pool: &str, epoch: u64) -> bool {
        let found = self.found_at_start.lock();
        found.iter().flatten().any(|item| item.has_passed(pool, epoch))
    }

    /// Lets [`Self::was_passed`] be false from now on.
    pub fn stop_looking_back(&self) {
        self.found_at_start.lock().take();
    }

    /// Writes this router's records to the servers, although they have not changed.
    pub fn publish_in_force(&self) {
        self.in_force.lock().1 = true;
        self.wakers.server_poller.notify_one();
    }

    /// Since when half of the servers have answered a poll.
    pub fn half_answered_since(&self) -> Option<Instant> {
        self.state.lock().standing.as_ref()?.reached.half_answered_since
    }

    /// How long ago the read lease has ended. `None` if it lasts, or if this process has never had one.
    pub fn lease_lapsed_for(&self) -> Option<Duration> {
        let end = self.state.lock().standing.as_ref()?.lease_end()?;
        clock::now().checked_duration_since(end)
    }

    /// When the last gap in a member's read lease has ended, in the microseconds of the clock. 0 if there was none.
    pub fn last_gap_end(&self) -> u64 {
        let state = self.state.lock();
        state.standing.as_ref().map_or(0, |standing| standing.gap_end_us)
    }

    /// Whether the last poll for the other routers' pending deletes has had an answer, by the address of the server. It
    /// is known only while a majority is needed.
    pub fn polled_servers(&self) -> BTreeMap<String, bool> {
        let state = self.state.lock();
        (state.standing.as_ref()).map_or_else(Default::default, |standing| standing.reached.polled.clone())
    }

    /// A new window for work of the router's own at `server`.
    pub fn own_window(&self, server: &Server) -> OwnWindow {
        self.replica(server).own_window(server)
    }

    /// Whether the router may read from this server as far as its leases go.
    pub fn has_read_lease(&self, server: &ServerBacklog) -> bool {
        server.has_read_lease() && !self.check_lease().is_zero()
    }

    /// Whether a known pending delete or timed-out write affects `key` at the server.
    pub fn may_be_stale(&self, server: &Server, key: &[u8]) -> bool {
        self.state.lock().forbids_at(&server.address, key)
    }
}

/// Whether a request waits only for a server's timed-out writes, or for its pending deletes too.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entries {
    LateWrites,
    All,
}
