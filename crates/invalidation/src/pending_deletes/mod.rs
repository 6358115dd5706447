//! Pending invalidations: deletes that servers missed and must carry out before the keys are read there again (hinted handoff).
//!
//! - G1 An acknowledged delete has been applied on, or is durably pending for, every server that may have the key; else it is
//!   an error.
//! - G2 A key is not read from a server that an invalidation of it is pending for. A replica, which others can stand in for, is
//!   not read at all.
//! - G3 A write that misses a server leaves a delete of the key pending for it.
//!
//! ```text
//! request_sink ────────miss───┐ ┌─journal──▶ writer (files, group commit) ──▶ acks: the client's reply may go
//! route::replicated ─enqueue─▶ Invalidations
//!        ▲                     │ ▲
//!  has, is_readable            ▼ │ take, end_replay
//!                             replayers: one per server that is behind, which also flag replicas stale for other routers
//! ```
//! The core ([`delete_backlog`], [`read_lease`], [`stale_flags`], [`record`]) knows no socket, file, clock or thread.

pub mod ack;
pub mod delete_backlog;
mod marks;
pub mod read_lease;
pub mod record;
pub mod replayer;
pub mod replayers;
mod server_backlog;
pub mod spool;
pub mod stale_flags;
pub mod writer;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ahash::AHashMap;
use parking_lot::{Condvar, Mutex};
use servers::clock;
use servers::server::{Address, Server};
use tokio::sync::Notify;
use tracing::{info, warn};

use ack::{Ack, AckOutcome};
use delete_backlog::{DeleteBacklog, EVERYTHING, ReplayBatch};
use replayers::ReplicatedPool;
pub use server_backlog::ServerBacklog;
use spool::Recovered;
use writer::JournalEntry;

/// A span in the unit of [`clock::micros`].
fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}

/// How invalidations are kept and replayed.
#[derive(Debug, Clone)]
pub struct BacklogConfig {
    /// Bytes of invalidations, of all servers together.
    pub limit_bytes: u64,
    /// Deletes per second and server when replaying.
    pub replay_rate: u32,
    /// How long a server has to answer, and nothing sent to it to be without answer, before anything is replayed to it.
    pub quiet_period: Duration,
    /// How long a look for other routers' stale flags is good for; `None`: there is no other router, nothing durable to
    /// tell them of, or another way.
    pub lease: Option<Duration>,
    /// Servers are marked for other routers in a coordination store.
    pub marks: Option<Marks>,
}

/// How long marks last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marks {
    /// At most as long as this process.
    InMemory,
    /// Until the server has caught up, whatever becomes of this process.
    Durable,
}

/// A server and what is pending for it.
#[derive(Debug)]
struct ReplicaEntry {
    replica: Arc<ServerBacklog>,
    pending: DeleteBacklog,
    /// Other routers are to be told, until it has caught up: somebody may have been answered because they know.
    is_told: bool,
    /// Every router that can know has stopped reading it.
    announced: bool,
    totals: Totals,
    holds: Vec<Arc<dyn crate::scope::Rings>>,
}

/// What has become of invalidations since the start.
#[derive(Debug, Default, Clone, Copy)]
pub struct Totals {
    pub enqueued: u64,
    pub replayed: u64,
    pub refused: u64,
    pub discarded: u64,
    /// Kept though most of the pool's servers could not be told of it.
    pub unannounced: u64,
}

impl ReplicaEntry {
    /// Nobody who would have to be told reads it.
    fn is_announced(&self, marks: Option<Marks>) -> bool {
        self.announced || marks.is_none() && !self.replica.asks_others.load(Ordering::Acquire)
    }
}

#[derive(Debug)]
struct Waiting {
    ack: Ack,
    /// For whose invalidation; `None`: for those of all.
    replica: Option<usize>,
    batch: u64,
    since: Instant,
}

#[derive(Debug)]
struct State {
    held: Vec<ReplicaEntry>,
    by_address: AHashMap<Address, usize>,
    /// Of all that is pending.
    bytes: u64,
    /// The addresses that other routers have marked; `None` while that is not known.
    closed: Option<BTreeSet<String>>,
    /// Until when that holds; `None`: until more is known.
    closed_until: Option<Instant>,
    marks: Option<Marks>,
    journal: Vec<JournalEntry>,
    /// From files of format 1: pending for servers that no configuration has named yet.
    earlier: Vec<Recovered>,
    /// The batch that `journal` will be; and the last one that is through.
    batch: u64,
    written: u64,
    waiting: Vec<Waiting>,
    /// Of files, as the writer counted them last.
    disk_bytes: u64,
    /// Why the last batch could not be written, if it could not.
    write_error: Option<String>,
    stop: bool,
}

/// All invalidations of the process.
#[derive(Debug)]
pub struct Ledger {
    state: Mutex<State>,
    work: Condvar,
    /// Wakes who starts replayers.
    news: Notify,
    /// Wakes who marks servers for other routers.
    pub to_announce: Notify,
    pub limits: BacklogConfig,
    /// Whether invalidations survive this process.
    durable: bool,
    /// This router's name in stale flags.
    pub router_id: String,
    pub(crate) access: std::sync::OnceLock<(servers::tls::Tls, crate::scope::OwnKeys)>,
    pub troubles: std::sync::OnceLock<Arc<dyn replayer::WriteTroubles>>,
    pub(crate) peers: tokio::sync::watch::Sender<crate::Peers>,
    pub(crate) files: std::sync::OnceLock<(Arc<crate::gutter_keys::GutterKeys>, host::disk::Disk)>,
    pub(crate) flushes: Arc<std::sync::atomic::AtomicU64>,
    pub(crate) recipients: tokio::sync::watch::Sender<replayers::Recipients>,
}

/// One server's invalidations, for people and metrics.
#[derive(Debug, Clone)]
pub struct PendingStatus {
    pub pool: String,
    /// What it is called in that pool.
    pub server: String,
    pub replica: Arc<ServerBacklog>,
    pub depth: u64,
    pub bytes: u64,
    pub everything: bool,
    pub oldest_unix: Option<u64>,
    pub announced: bool,
    pub totals: Totals,
}

impl Ledger {
    /// Invalidations in memory only.
    pub fn in_memory(limits: BacklogConfig) -> Arc<Self> {
        Arc::new(Self::new(
            BacklogConfig {
                lease: None,
                ..limits
            },
            false,
            String::new(),
        ))
    }

    fn new(limits: BacklogConfig, durable: bool, router_id: String) -> Self {
        Self {
            state: Mutex::new(State {
                held: Vec::new(),
                by_address: AHashMap::new(),
                bytes: 0,
                closed: limits.marks.is_none().then(BTreeSet::new),
                closed_until: None,
                marks: limits.marks,
                journal: Vec::new(),
                earlier: Vec::new(),
                batch: 1,
                written: if durable { 0 } else { u64::MAX },
                waiting: Vec::new(),
                disk_bytes: 0,
                write_error: None,
                stop: false,
            }),
            work: Condvar::new(),
            news: Notify::new(),
            to_announce: Notify::new(),
            limits,
            durable,
            router_id,
            access: Default::default(),
            files: Default::default(),
            troubles: Default::default(),
            peers: tokio::sync::watch::Sender::new(crate::Peers {
                has_looked: true,
                ..Default::default()
            }),
            recipients: Default::default(),
            flushes: Arc::default(),
        }
    }

    /// Whether invalidations survive this process.
    pub const fn are_durable(&self) -> bool {
        self.durable
    }

    /// What is known of a server, now or later in a configuration.
    pub fn replica(&self, server: &Server) -> Arc<ServerBacklog> {
        let mut state = self.state.lock();
        let number = state.number(&server.address);
        Arc::clone(&state.held[number].replica)
    }

    /// A server missed a write of `key`, or a flush if that is empty.
    pub fn miss(&self, server: &Server, key: &[u8]) {
        self.enqueue(&self.replica(server), key, None);
    }

    /// G2: whether a server may have an old value of `key`.
    pub fn has(&self, server: &Server, key: &[u8]) -> bool {
        let state = self.state.lock();
        let held = state.by_address.get(&server.address);
        let held = held.map(|number| &state.held[*number]);
        held.is_some_and(|held| {
            held.replica.is_stale() || held.pending.has(key) || held.holds.iter().any(|hold| hold.is_due(key))
        })
    }

    pub(crate) fn change_holds(
        &self,
        server: &Address,
        change: impl FnOnce(&mut Vec<Arc<dyn crate::scope::Rings>>),
    ) {
        let mut state = self.state.lock();
        let number = state.number(server);
        let held = &mut state.held[number];
        change(&mut held.holds);
        held.replica.set(&held.replica.is_held, !held.holds.is_empty());
    }

    /// The server missed something about `key`. From here on that is not read there; the ack is settled when the invalidation
    /// is kept.
    pub fn enqueue(&self, replica: &ServerBacklog, key: &[u8], ack: Option<Ack>) {
        let now = clock::unix().as_secs();
        let (outcome, first) = {
            let mut state = self.state.lock();
            let first = state.held[replica.number].pending.is_clear();
            let batch = self.enqueue_in(&mut state, replica.number, key, now);
            let announced = state.held[replica.number].is_announced(state.marks);
            let outcome = match ack {
                None => None,
                Some(ack) if !self.survive() => Some((ack, AckOutcome::InMemory)),
                Some(ack) if announced && batch <= state.written => Some((ack, AckOutcome::Durable)),
                Some(ack) => {
                    state.wait(ack, Some(replica.number), batch);
                    None
                }
            };
            (outcome, first)
        };
        if let Some((ack, outcome)) = outcome {
            ack.finish(outcome);
        }
        if first {
            self.wake();
        }
    }

    /// Makes the invalidation pending, and has it written if it is new: the batch that keeps it.
    fn enqueue_in(&self, state: &mut State, number: usize, key: &[u8], now_unix: u64) -> u64 {
        let room_bytes = self.limits.limit_bytes.saturating_sub(state.bytes);
        let filling = state.batch;
        let (batch, unwritten) = state.change(number, |pending| {
            pending.enqueue(key, now_unix, filling, room_bytes)
        });
        let held = &mut state.held[number];
        held.replica.set(&held.replica.has_pending, true);
        if let Some(unwritten) = unwritten {
            held.totals.enqueued += 1;
            if self.durable {
                state.journal.push(JournalEntry::Enqueued {
                    replica: number,
                    sequence: unwritten.sequence,
                    since_unix: now_unix,
                    key: unwritten.key,
                });
                self.work.notify_one();
            }
        }
        batch
    }

    /// Takes up what files of format 1 have pending for the servers of `pools`. Those files know a server by its pool and its name. They
    /// stay until it is written by the server's address.
    pub(crate) fn take_up_format_1(&self, pools: &[ReplicatedPool]) {
        let now = clock::unix().as_secs();
        let mut state = self.state.lock();
        for recovered in std::mem::take(&mut state.earlier) {
            let address = recovered.named_in_format_1().and_then(|(pool, name)| {
                let mut servers = pools
                    .iter()
                    .filter(|known| known.name == pool)
                    .flat_map(|pool| &pool.servers);
                let server = servers.find(|server| server.name == name || server.address.to_string() == name);
                Some(server?.address.clone())
            });
            let server = recovered.server.replace('\0', "/");
            let deletes = recovered.enqueued.len();
            let Some(address) = address else {
                if deletes > 0 || recovered.damaged {
                    warn!(
                        server,
                        deletes,
                        "deletes are pending for a server that is in no replicated pool: the router keeps them until the server is in one"
                    );
                    state.earlier.push(recovered);
                }
                continue;
            };
            info!(server, %address, deletes, "pending deletes of an older version loaded and converted");
            let number = state.number(&address);
            let everything = recovered.damaged.then(|| Box::from(EVERYTHING));
            let keys = recovered.enqueued.into_iter().map(|(_, _, key)| key);
            for key in everything.into_iter().chain(keys) {
                self.enqueue_in(&mut state, number, &key, now);
            }
            let held = &mut state.held[number];
            held.is_told |= !held.pending.is_clear();
            state.journal.push(JournalEntry::Converted {
                folder: recovered.folder,
            });
        }
        drop(state);
        self.work.notify_one();
        self.wake();
    }

    /// Whether a delete that missed a server may be acknowledged when it is kept. If there may be other routers that read the
    /// old value meanwhile, it may not.
    pub fn stand_for_deletes(&self) -> bool {
        self.survive() && self.limits.lease.is_none()
    }

    /// Whether a server that has missed something catches up even if this process ends.
    pub fn survive(&self) -> bool {
        self.durable || self.limits.marks == Some(Marks::Durable)
    }

    /// Settles `ack` when all is kept that has been missed until now.
    pub fn when_kept(&self, ack: Ack) {
        let ready = {
            let mut state = self.state.lock();
            let batch = state.batch - u64::from(state.journal.is_empty());
            state.wait(ack, None, batch);
            state.release()
        };
        finish_deletes(ready);
        self.to_announce.notify_one();
    }

    /// Has replayers look at once: those of other replicas have to tell of it.
    fn wake(&self) {
        self.news.notify_one();
        self.to_announce.notify_one();
        for held in &self.state.lock().held {
            if held.replica.asks_others.load(Ordering::Acquire) {
                held.replica.wake.notify_one();
            }
        }
    }

    /// The servers that invalidations are pending for.
    fn behind(&self) -> Vec<Arc<ServerBacklog>> {
        let state = self.state.lock();
        let replicas = state.held.iter().map(|held| &held.replica);
        replicas
            .filter(|replica| replica.has_pending())
            .cloned()
            .collect()
    }

    /// Every router that can know has stopped reading the replica.
    pub fn announce(&self, replica: &ServerBacklog, most_are_told: bool) {
        let ready = {
            let mut state = self.state.lock();
            let held = &mut state.held[replica.number];
            if held.announced || held.pending.is_clear() {
                return;
            }
            held.announced = true;
            held.totals.unannounced += u64::from(!most_are_told);
            state.release()
        };
        finish_deletes(ready);
    }

    /// The oldest invalidations, to be replayed now; `Invalidations::end_replay` has to follow.
    pub fn take(&self, replica: &ServerBacklog, count: usize) -> ReplayBatch {
        self.state.lock().held[replica.number].pending.take(count)
    }

    /// How many invalidations are pending for the replica, and whether one of them stands for all keys.
    fn backlog(&self, replica: &ServerBacklog) -> (u64, bool) {
        let pending = &self.state.lock().held[replica.number].pending;
        (pending.depth(), pending.is_everything())
    }

    /// See [`DeleteBacklog::newest`].
    fn newest(&self, replica: &ServerBacklog) -> Option<(u64, u64)> {
        self.state.lock().held[replica.number].pending.newest()
    }

    /// What was taken has been replayed, or not.
    fn end_replay(&self, replica: &ServerBacklog, replayed: bool) {
        if replayed {
            self.replayed(replica, DeleteBacklog::replayed);
        } else {
            self.state.lock().held[replica.number].pending.not_replayed();
        }
    }

    /// See [`DeleteBacklog::need_no_replay`].
    fn need_no_replay(&self, replica: &ServerBacklog, upto: u64) {
        self.replayed(replica, |pending| pending.need_no_replay(upto));
    }

    fn replayed(&self, replica: &ServerBacklog, change: impl FnOnce(&mut DeleteBacklog) -> (u64, u64)) {
        let ready = {
            let mut state = self.state.lock();
            let (sequence, count) = state.change(replica.number, change);
            state.held[replica.number].totals.replayed += count;
            self.after(&mut state, replica, sequence)
        };
        finish_deletes(ready);
    }

    /// Forgets what is pending for a server, by this router and all others; how many invalidations of this one that were.
    pub fn discard(&self, replica: &ServerBacklog) -> u64 {
        replica.discarded.fetch_add(1, Ordering::AcqRel);
        let count = self.drop_pending(replica);
        self.wake();
        count
    }

    /// Forgets what this router has pending for a server; how many invalidations that were.
    fn drop_pending(&self, replica: &ServerBacklog) -> u64 {
        let (ready, count) = {
            let mut state = self.state.lock();
            let (sequence, count) = state.change(replica.number, DeleteBacklog::discard);
            state.held[replica.number].totals.discarded += count;
            (self.after(&mut state, replica, sequence), count)
        };
        finish_deletes(ready);
        count
    }

    fn after(&self, state: &mut State, replica: &ServerBacklog, sequence: u64) -> Vec<(Ack, AckOutcome)> {
        if self.durable {
            state.journal.push(JournalEntry::Replayed {
                replica: replica.number,
                sequence,
            });
            self.work.notify_one();
        }
        let held = &mut state.held[replica.number];
        if !held.pending.is_clear() {
            return Vec::new();
        }
        (held.is_told, held.announced) = (false, false);
        held.replica.set(&held.replica.has_pending, false);
        state.release()
    }

    /// What is pending for these servers; each is told of with its pool's name.
    pub fn statuses<'s>(
        &self,
        servers: impl Iterator<Item = (&'s str, &'s Arc<Server>)>,
    ) -> Vec<PendingStatus> {
        let state = self.state.lock();
        let status = |(pool, server): (&str, &Arc<Server>)| {
            let held = &state.held[*state.by_address.get(&server.address)?];
            Some(PendingStatus {
                pool: pool.to_owned(),
                server: server.name.clone(),
                replica: Arc::clone(&held.replica),
                depth: held.pending.depth(),
                bytes: held.pending.bytes(),
                everything: held.pending.is_everything(),
                oldest_unix: held.pending.oldest_unix(),
                announced: held.announced,
                totals: held.totals,
            })
        };
        servers.filter_map(status).collect()
    }

    /// Invalidations that were enqueued since the start.
    pub fn enqueued(&self) -> u64 {
        let state = self.state.lock();
        state.held.iter().map(|held| held.totals.enqueued).sum()
    }

    /// Bytes of the spool's files, and why it could not be written last, if it could not.
    pub fn disk(&self) -> (u64, Option<String>) {
        let state = self.state.lock();
        (state.disk_bytes, state.write_error.clone())
    }

    /// Requests that wait for theirs to be kept.
    pub fn waiting(&self) -> usize {
        self.state.lock().waiting.len()
    }

    /// Ends the writer once everything has been written.
    pub fn stop(&self) {
        self.state.lock().stop = true;
        self.work.notify_all();
    }
}

impl State {
    fn wait(&mut self, ack: Ack, replica: Option<usize>, batch: u64) {
        let since = clock::now();
        self.waiting.push(Waiting {
            ack,
            replica,
            batch,
            since,
        });
    }

    fn number(&mut self, address: &Address) -> usize {
        if let Some(number) = self.by_address.get(address) {
            return *number;
        }
        let number = self.held.len();
        let closed = self.closed.as_ref();
        let is_closed = closed.is_none_or(|closed| closed.contains(&address.to_string()));
        self.held.push(ReplicaEntry {
            replica: Arc::new(ServerBacklog::new(address.clone(), number, is_closed)),
            pending: DeleteBacklog::default(),
            is_told: false,
            announced: false,
            totals: Totals::default(),
            holds: Vec::new(),
        });
        self.by_address.insert(address.clone(), number);
        number
    }

    /// Changes what is pending for a server.
    fn change<R>(&mut self, number: usize, change: impl FnOnce(&mut DeleteBacklog) -> R) -> R {
        let pending = &mut self.held[number].pending;
        let before = pending.bytes();
        let changed = change(pending);
        self.bytes = self.bytes + pending.bytes() - before;
        changed
    }

    /// Acks whose invalidations are kept, or replayed already.
    fn release(&mut self) -> Vec<(Ack, AckOutcome)> {
        let Self {
            held,
            waiting,
            written,
            marks,
            ..
        } = self;
        let mut ready = Vec::new();
        waiting.retain(|waiting| {
            let is_written = waiting.batch <= *written;
            let is_kept = match waiting.replica {
                Some(replica) => {
                    held[replica].pending.is_clear() || is_written && held[replica].is_announced(*marks)
                }
                None => {
                    let is_announced = |held: &ReplicaEntry| held.is_announced(*marks);
                    is_written
                        && held
                            .iter()
                            .all(|held| held.pending.is_clear() || is_announced(held))
                }
            };
            if is_kept {
                ready.push((waiting.ack.clone(), AckOutcome::Durable));
            }
            !is_kept
        });
        ready
    }
}

fn finish_deletes(ready: Vec<(Ack, AckOutcome)>) {
    for (ack, outcome) in ready {
        ack.finish(outcome);
    }
}

#[cfg(any(test, feature = "testing"))]
impl Ledger {
    /// Invalidations that count as kept and that nobody writes or replays.
    pub fn for_tests() -> Arc<Self> {
        let limits = BacklogConfig {
            limit_bytes: 1 << 20,
            replay_rate: 1,
            quiet_period: Duration::ZERO,
            lease: None,
            marks: None,
        };
        Arc::new(Self::new(limits, true, "tests".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;
    use std::sync::Arc;
    use std::thread::JoinHandle;
    use std::time::Duration;

    use servers::clock;
    use servers::server::{Address, Server};

    use super::ack::Ack;
    use super::delete_backlog::ReplayBatch;
    use super::record::Record;
    use super::replayers::ReplicatedPool;
    use super::spool::SyncPolicy;
    use super::{BacklogConfig, Ledger, Marks, ServerBacklog, writer};

    fn start(folder: &Path) -> (Arc<Ledger>, JoinHandle<()>) {
        let limits = BacklogConfig {
            limit_bytes: 1 << 20,
            replay_rate: 1,
            quiet_period: Duration::ZERO,
            lease: None,
            marks: Some(Marks::Durable),
        };
        writer::start(folder, SyncPolicy::Off, limits).expect("an empty folder")
    }

    fn replica(invalidations: &Ledger, address: &str) -> Arc<ServerBacklog> {
        let mut state = invalidations.state.lock();
        let number = state.number(&Address::written(address));
        Arc::clone(&state.held[number].replica)
    }

    /// The mark is what keeps the others from reading what somebody was told is deleted.
    #[test]
    fn others_are_told_of_a_server_until_it_has_caught_up() {
        let folder = tempfile::tempdir().expect("a scratch folder");
        let server = BTreeSet::from(["h:1".to_owned()]);
        let (invalidations, thread) = start(folder.path());
        let ack = Ack::new(|_outcome| {});
        let behind = replica(&invalidations, "h:1");
        invalidations.enqueue(&behind, b"k", Some(ack));
        assert_eq!(invalidations.to_be_announced(), server, "somebody waits");
        invalidations.announced(&server);
        // A router has joined that has not heard of it yet.
        invalidations.announced(&BTreeSet::new());
        assert_eq!(invalidations.to_be_announced(), server);
        invalidations.stop();
        thread.join().expect("the writer ends");
        drop(invalidations);

        let (invalidations, thread) = start(folder.path());
        assert_eq!(invalidations.to_be_announced(), server, "after a restart");
        let behind = replica(&invalidations, "h:1");
        invalidations.take(&behind, 1);
        invalidations.end_replay(&behind, true);
        assert_eq!(invalidations.to_be_announced(), BTreeSet::new());
        invalidations.stop();
        thread.join().expect("the writer ends");
    }

    /// The pool `main` of two servers, as a configuration names them.
    fn pool(servers: &[&str]) -> ReplicatedPool {
        ReplicatedPool {
            name: "main".to_owned(),
            servers: servers.iter().map(|server| Server::for_tests(server)).collect(),
        }
    }

    fn pending(invalidations: &Ledger, address: &str) -> u64 {
        let state = invalidations.state.lock();
        let number = state.by_address.get(&Address::written(address));
        number.map_or(0, |number| state.held[*number].pending.depth())
    }

    /// Writes one server's file as format 1 has it.
    fn write_format_1(folder: &Path, server: &str, keys: &[&str]) {
        let mut bytes = Vec::new();
        let replica = server.as_bytes();
        Record::Of { replica }.write(&mut bytes);
        for (sequence, key) in (1..).zip(keys) {
            let (since_unix, key) = (1, key.as_bytes());
            Record::Enqueued {
                sequence,
                since_unix,
                key,
            }
            .write(&mut bytes);
        }
        let folder = folder.join(server.replace('\0', "."));
        std::fs::create_dir_all(&folder).expect("a folder");
        std::fs::write(folder.join("00000001.debt"), bytes).expect("written");
    }

    #[test]
    fn pending_deletes_of_format_1_are_taken_up_by_the_addresses_of_their_servers() {
        let folder = tempfile::tempdir().expect("a scratch folder");
        write_format_1(folder.path(), "main\0b", &["k1", "k2", "k3"]);
        write_format_1(folder.path(), "main\0gone", &["k4"]);
        for first in [true, false] {
            let (invalidations, thread) = start(folder.path());
            invalidations.take_up_format_1(&[pool(&["a=h:1", "b=h:2"])]);
            assert_eq!(pending(&invalidations, "h:2"), 3, "first: {first}");
            assert!(replica(&invalidations, "h:2").has_pending());
            assert_eq!(pending(&invalidations, "h:1"), 0);
            invalidations.stop();
            thread.join().expect("the writer ends");
            assert!(!folder.path().join("main.b").exists(), "converted");
            assert!(folder.path().join("main.gone").exists(), "it may be back");
        }
        let (invalidations, thread) = start(folder.path());
        invalidations.take_up_format_1(&[pool(&["a=h:1", "gone=h:3"])]);
        assert_eq!(pending(&invalidations, "h:3"), 1, "it is back");
        invalidations.stop();
        thread.join().expect("the writer ends");
    }

    /// A copy of what an earlier release stored: see `tests/stored/router/README.md`.
    fn stored(name: &str) -> tempfile::TempDir {
        let from = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../tests/stored/router")
            .join(name);
        let folder = tempfile::tempdir().expect("a scratch folder");
        copy(&from, folder.path());
        folder
    }

    fn copy(from: &Path, to: &Path) {
        std::fs::create_dir_all(to).expect("a folder");
        for entry in std::fs::read_dir(from).expect("there") {
            let path = entry.expect("an entry").path();
            let to = to.join(path.file_name().expect("a name"));
            match path.is_dir() {
                true => copy(&path, &to),
                false => drop(std::fs::copy(&path, &to).expect("room")),
            }
        }
    }

    #[test]
    fn what_earlier_releases_stored_opens_whole() {
        for name in ["format-1", "format-2", "coordinator-records-1"] {
            let folder = stored(name);
            let id = std::fs::read_to_string(folder.path().join("router-id")).expect("there");
            for start_number in 1..3 {
                let (invalidations, thread) = start(folder.path());
                invalidations.take_up_format_1(&[pool(&["a=127.0.0.1:26001", "b=127.0.0.1:26002"])]);
                assert_eq!(invalidations.router_id, id, "{name}");
                let found =
                    ["127.0.0.1:26001", "127.0.0.1:26002"].map(|server| pending(&invalidations, server));
                assert_eq!(found, [0, 20], "{name}, start {start_number}");
                let server = replica(&invalidations, "127.0.0.1:26002");
                let ReplayBatch::Keys(keys) = invalidations.take(&server, 100) else {
                    panic!("{name}: not keys");
                };
                let expected: BTreeSet<String> = (0..20).map(|number| format!("user:{number}")).collect();
                let keys = keys.iter().map(|key| String::from_utf8_lossy(key).into_owned());
                assert_eq!(keys.collect::<BTreeSet<_>>(), expected, "{name}");
                invalidations.stop();
                thread.join().expect("the writer ends");
            }
        }
    }

    #[test]
    fn files_of_format_1_stay_while_the_new_ones_cannot_be_written() {
        let folder = tempfile::tempdir().expect("a scratch folder");
        write_format_1(folder.path(), "main\0b", &["k1"]);
        let (invalidations, thread) = start(folder.path());
        // A file where the server's folder would be.
        let taken = super::spool::folder_name("h:2");
        std::fs::write(folder.path().join(taken), "").expect("written");
        invalidations.take_up_format_1(&[pool(&["a=h:1", "b=h:2"])]);
        assert_eq!(pending(&invalidations, "h:2"), 1);
        invalidations.stop();
        thread.join().expect("the writer ends");
        assert!(folder.path().join("main.b").exists());
    }

    #[test]
    fn no_server_is_read_while_others_may_mark_it_unheard() {
        let folder = tempfile::tempdir().expect("a scratch folder");
        let (invalidations, thread) = start(folder.path());
        let server = replica(&invalidations, "h:1");
        assert!(!server.is_readable(), "nothing is known yet");
        invalidations.apply_remote_marks(BTreeSet::new(), Some(clock::now() + Duration::from_secs(60)));
        invalidations.expire_remote_marks();
        assert!(server.is_readable());
        invalidations.apply_remote_marks(BTreeSet::new(), Some(clock::now()));
        invalidations.expire_remote_marks();
        assert!(!server.is_readable());
        assert!(
            !replica(&invalidations, "h:2").is_readable(),
            "nor one that is new"
        );
        invalidations.apply_remote_marks(BTreeSet::new(), None);
        assert!(server.is_readable());
        invalidations.stop();
        thread.join().expect("the writer ends");
    }
}
