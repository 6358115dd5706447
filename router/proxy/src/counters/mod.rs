//! The router's counters. Each worker has its own [`WorkerCounters`] and, per server, [`ServerCounters`].
//! They are summed on demand for `stats` and /metrics. Each worker counter is declared together with its
//! published names.

pub(crate) mod closed;
pub mod hot_keys;
pub(crate) mod keys;
pub mod large_keys;
pub mod misses;
pub(crate) mod of_servers;
pub mod pools;
pub mod prefixes;
pub mod recent;
pub(crate) mod requests;
pub mod write_paths;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};

use hot_keys::{HotKey, HotKeys, TopKeys};
use keys::{KeyCounters, Keys};
use large_keys::{Carried, LargeKeys};
use miss_reason::{Futile, Tick};
use misses::MissLog;
use of_servers::OfServers;
use parking_lot::Mutex;
use prefixes::{ByPrefix, Prefixes};
use recent::{Average, Rates};
use servers::health::ServerState;
use servers::health::eject::Seen;
use servers::server::Server;
use service::counter::Counter;
use service::histogram::Histogram;
use write_paths::ByWritePath;

use crate::wire::failure::UpstreamError;
use crate::wire::reply::Kind;
use crate::wire::request::{LatencyClass, Op};

/// Reply counts by kind.
#[derive(Debug, Default)]
pub struct ByKind([Counter; Kind::ALL.len()]);

impl ByKind {
    pub(crate) fn count(&self, kind: Kind) {
        self.0[kind.index()].add(1);
    }

    pub fn get(&self, kind: Kind) -> u64 {
        self.0[kind.index()].get()
    }
}

/// Counts of requests that got no reply, by error.
#[derive(Debug, Default)]
pub struct ByError([Counter; UpstreamError::ALL.len()]);

impl ByError {
    pub(crate) fn count(&self, error: UpstreamError) {
        self.add(error, 1);
    }

    pub(crate) fn add(&self, error: UpstreamError, requests: u64) {
        self.0[error.index()].add(requests);
    }

    pub fn get(&self, error: UpstreamError) -> u64 {
        self.0[error.index()].get()
    }

    pub fn total(&self) -> u64 {
        self.0.iter().map(Counter::get).sum()
    }
}

/// Counts client requests by operation. Each key of a multi-get counts as one request.
#[derive(Debug, Default)]
pub struct ByOp([Counter; Op::ALL.len()]);

impl ByOp {
    pub(crate) fn count(&self, op: Op, requests: u64) {
        self.0[op.index()].add(requests);
    }

    pub fn get(&self, op: Op) -> u64 {
        self.0[op.index()].get()
    }
}

/// The latency of one connection: histograms by request class, and averages with the windows of mcrouter.
#[derive(Debug, Default)]
pub struct ByFamily {
    histograms: [Histogram; LatencyClass::ALL.len()],
    pub recent: Average<16>,
    /// All connections of a worker share it.
    of_worker: Arc<Average<64>>,
}

impl ByFamily {
    #[inline]
    pub(crate) fn record(&self, family: LatencyClass, micros: u64) {
        self.histograms[family.index()].record(micros);
        self.recent.record(micros);
        self.of_worker.record(micros);
    }

    pub(crate) fn get(&self, family: LatencyClass) -> &Histogram {
        &self.histograms[family.index()]
    }
}

/// A counter of a worker, with its names in metrics and `stats`.
pub struct WorkerCounter {
    /// The counter's metric name, or empty if it has no metric. The metric is a gauge unless the name ends in
    /// `_total`.
    pub metric: &'static str,
    /// The counter's names in the `stats` reply.
    pub stats: &'static [&'static str],
    pub about: &'static str,
    pub of: fn(&WorkerCounters) -> &Counter,
}

impl WorkerCounter {
    /// Whether this counter's value can go down. `stats reset` does not change such a counter.
    pub fn is_gauge(&self) -> bool {
        !self.metric.is_empty() && !self.metric.ends_with("_total")
    }
}

/// Declares the counters: the field, its metric, its names in `stats`, and its description.
macro_rules! worker_counters {
    ($($field:ident $metric:literal [$($stat:literal),*] $about:literal;)+) => {
        /// One worker's counters of its clients and their requests.
        #[derive(Debug, Default)]
        pub struct WorkerCounters {
            pub requests: ByOp,
            /// Replies of servers that went to clients whole. `Self::results` also has the keys of multigets.
            pub replies: ByKind,
            /// Counts the requests of clients that no server replied to, by error.
            pub failures: ByError,
            /// The replies to meta gets, which do not name their keys. The servers' counters have the others.
            pub large_keys: LargeKeys,
            pub write_paths: ByWritePath,
            $(#[doc = $about] pub $field: Counter,)+
        }

        pub const WORKER_COUNTERS: &[WorkerCounter] = &[$(WorkerCounter {
            metric: $metric,
            stats: &[$($stat),*],
            about: $about,
            of: |worker| &worker.$field,
        }),+];
    };
}

worker_counters! {
    connections_open "router_client_connections" ["curr_connections", "num_client_connections"] "Open client connections";
    connections_accepted "router_client_connections_total" ["total_connections"] "Client connections that were accepted";
    connections_rejected "router_client_connections_rejected_total" ["rejected_connections"]
        "Client connections that were refused at the limit (--conn-limit)";
    connections_over_memory "router_client_connections_over_memory_total" []
        "Clients that were closed because they used most of the memory for clients (--client-memory)";
    client_memory "router_client_memory_bytes" []
        "Memory used by partly received requests and unread replies";
    values_dropped "router_values_requested_again_total" []
        "Values for which there was no memory when they arrived, and which were requested again later";
    logins "router_client_logins_total" [] "Successful client authentications";
    logins_refused "router_client_logins_refused_total" ["auth_errors"] "Failed client authentications";
    bytes_read "router_client_read_bytes_total" ["bytes_read"] "Bytes received from clients";
    bytes_written "router_client_written_bytes_total" ["bytes_written"] "Bytes sent to clients";
    paused "router_client_pauses_total" ["conn_yields"]
        "Times the router stopped reading from a client because too many replies were waiting for it";
    batch_delays "router_batch_delays_total" [] "Times a busy thread waited for more requests (--batch-delay)";
    protocol_errors "router_protocol_errors_total" ["proxy_conn_errors"] "Requests that were refused because of a syntax error";
    masked_get_errors "router_get_errors_as_misses_total" ["masked_get_errors"]
        "Gets that failed and were answered as misses";
    unreported_errors "router_detached_errors_total" ["unreported_errors"]
        "Failed requests whose errors no client sees: those with noreply, and background writes to other routes";
    failovers "router_failovers_total" ["failover_all"] "Requests that were sent to another server after an error";
    near_hits "router_near_cache_hits_total" ["near_cache_hits"] "Gets answered by a NearCacheRoute";
    stale_hits "router_stale_hits_total" []
        "Gets of missing keys that were answered with the last known value (serve_stale)";
    late_stores "router_late_stores_dropped_total" []
        "Sets and adds that were dropped or stored only briefly, because their value may be from before a delete";
    refused_checked "router_refused_writes_checked_total" []
        "Keys that the router has checked for a stale value, because it had refused a set or delete";
    refused_deleted "router_refused_writes_deleted_total" []
        "Keys that the router has deleted, because they did not have the value of a refused write";
    stages_recovered "router_stages_recovered_total" []
        "Staged writes that this router has finished, because their own router had died or was paused";
    marker_failures "router_marker_failures_total" []
        "Times the marker of a key could not be read or changed. A stale set of the key may then pass";
    coalesced "router_coalesced_gets_total" ["coalesced_gets"]
        "Gets that shared the request of another client (CoalesceRoute)";
    background_dropped "router_detached_dropped_total" ["background_dropped"]
        "Background requests that were dropped because too many were in progress";
    overdue_requests "router_overdue_requests_total" []
        "Requests that got an error because they waited inside the router beyond their deadline";
    suspended_requests "router_suspended_requests" ["proxy_reqs_waiting"] "Requests in progress that need more than one server";
    dev_null "" ["dev_null_requests"] "Requests that a NullRoute answered";
    failed_with_client_error "" [] "Those of `failures` whose client has got the server's `CLIENT_ERROR`";
    server_errors "" [] "Requests of clients that a route or a server has answered with `SERVER_ERROR`. `failures` lacks them";
    refused_gets "" [] "Keys that were answered as misses because the router does not serve. `failures` lacks them";
    flushes "" ["cmd_flush"] "Times a client flushed all servers";
    get_hits "" ["get_hits"] "Keys that were requested and found";
    get_misses "" ["get_misses"] "Keys that were requested and not found";
    touch_hits "" ["touch_hits"] "Items touched";
    touch_misses "" ["touch_misses"] "Touches of keys that were not there";
    delete_hits "" ["delete_hits"] "Items deleted";
    delete_misses "" ["delete_misses"] "Deletes of keys that were not there";
    incr_hits "" ["incr_hits"] "Numbers incremented";
    incr_misses "" ["incr_misses"] "Increments of keys that were not there";
    decr_hits "" ["decr_hits"] "Numbers decremented";
    decr_misses "" ["decr_misses"] "Decrements of keys that were not there";
    cas_hits "" ["cas_hits"] "Items stored by their cas unique";
    cas_misses "" ["cas_misses"] "Stores by cas unique of keys that were not there";
    cas_badval "" ["cas_badval"] "Stores by another cas unique than the item had";
}

impl WorkerCounters {
    /// The results that clients have got. As in mcrouter, a get counts once for each key.
    pub(crate) fn results(&self, kind: Kind) -> u64 {
        match kind {
            Kind::Hit => self.get_hits.get(),
            Kind::Miss => self.get_misses.get(),
            Kind::ClientError => self.replies.get(kind) + self.failed_with_client_error.get(),
            _ => self.replies.get(kind),
        }
    }

    /// The requests that have failed for their clients.
    pub fn failed_requests(&self) -> u64 {
        self.failures.total() + self.server_errors.get() + self.refused_gets.get()
    }

    /// Counts the keys of a multiget.
    #[inline]
    pub(crate) fn count_keys(&self, op: Op, hits: u64, misses: u64) {
        self.get_hits.add(hits);
        self.get_misses.add(misses);
        if matches!(op, Op::Gat | Op::Gats) {
            self.touch_hits.add(hits);
            self.touch_misses.add(misses);
        }
    }

    /// Iterates over all counters of this worker, in a fixed order.
    fn all(&self) -> impl Iterator<Item = &Counter> {
        let several = self
            .requests
            .0
            .iter()
            .chain(&self.replies.0)
            .chain(&self.failures.0);
        several.chain(WORKER_COUNTERS.iter().map(|counter| (counter.of)(self)))
    }
}

/// One worker's counters for one server.
#[derive(Debug, Default)]
pub struct ServerCounters {
    pub requests: Counter,
    pub replies: ByKind,
    pub keys: KeyCounters,
    pub errors: ByError,
    /// The keys of failed multigets beyond the first of each line.
    pub more_errors: ByError,
    /// Requests that had to wait for room in the window.
    pub queued: Counter,
    /// Those of them that were sent after more than a timeout.
    pub sent_late: Counter,
    pub bytes_read: Counter,
    pub bytes_written: Counter,
    pub tkos: Counter,
    /// Timeouts, broken connections, and failed connects and probes. Simultaneous timeouts count once.
    pub failures: Counter,
    /// Connections abandoned with writes in flight. The server has not closed them yet, and may still execute
    /// the writes.
    pub closing: AtomicU64,
    /// The connection's [`ServerState`], stored as a number.
    pub state: Counter,
    /// 1 if the last attempt to connect has failed because the server refuses the router's credentials, or their lack.
    pub refuses_credentials: Counter,
    /// When the server was last marked down, in the worker's microseconds.
    pub down_at: Counter,
    /// Since when the server had owed a reply at that time.
    pub silent_since: Counter,
    pub latency: ByFamily,
    pub large_keys: LargeKeys,
    registry: Weak<Registry>,
}

impl ServerCounters {
    /// The requests that have waited in the router for over a timeout, or have failed there for lack of time.
    pub fn delayed(&self) -> u64 {
        self.sent_late.get() + self.errors.get(UpstreamError::Late)
    }

    /// Notes for the reasons of misses that the server has answered a store with `error`.
    #[cold]
    pub(crate) fn note_refusal(&self, key: &[u8], error: &[u8]) {
        let why = match error.strip_prefix(b"SERVER_ERROR ").unwrap_or_default() {
            text if text.starts_with(b"object too large") => Futile::TooLarge,
            text if text.starts_with(b"out of memory") => Futile::NoMemory,
            _ => return,
        };
        if let Some(log) = self
            .registry
            .upgrade()
            .as_ref()
            .and_then(|registry| registry.misses.get())
        {
            log.refused(key, why);
        }
    }

    pub fn state(&self) -> ServerState {
        usize::try_from(self.state.get())
            .ok()
            .and_then(|state| ServerState::ALL.get(state).copied())
            .unwrap_or(ServerState::New)
    }

    pub fn by_key(&self) -> Keys {
        self.keys.read(self.requests.get())
    }

    /// The server's results as mcrouter counts them: a get counts once for each key. Hits and misses both count only
    /// where a key is asked first, so that they give the server's hit rate.
    pub fn results(&self, kind: Kind) -> u64 {
        match kind {
            Kind::Hit => self.keys.hits.get(),
            Kind::Miss => self.keys.misses.get(),
            _ => self.replies.get(kind),
        }
    }

    /// The same for the requests that it has not answered.
    pub fn failed_keys(&self, error: UpstreamError) -> u64 {
        self.errors.get(error) + self.more_errors.get(error)
    }

    /// Returns the total number of replies from this server.
    pub fn replied(&self) -> u64 {
        Kind::ALL.into_iter().map(|kind| self.replies.get(kind)).sum()
    }

    /// Returns the number of requests that are waiting for the server's reply.
    pub fn inflight(&self) -> u64 {
        self.requests
            .get()
            .saturating_sub(self.replied() + self.errors.total())
    }
}

/// All counters of the process, by worker and by server.
#[derive(Debug, Default)]
pub struct Registry {
    workers: Mutex<Vec<Arc<WorkerCounters>>>,
    hot_keys: Mutex<Vec<Arc<Mutex<TopKeys>>>>,
    pub by_prefix: Arc<Mutex<Prefixes>>,
    /// It is set if the router has an admin server, which finds the reasons.
    pub misses: OnceLock<MissLog>,
    pub tap: requests::Tap,
    /// The servers that were down when the router's last run ended, and have not answered since. Each has the Unix
    /// time at which its outage began.
    pub still_down: Mutex<BTreeMap<String, u64>>,
    /// When the member of each server last announced an orderly stop.
    pub stops: Mutex<BTreeMap<String, Tick>>,
    destinations: Mutex<BTreeMap<String, Vec<ConnectionCounters>>>,
    /// The errors and failures of the connections that were forgotten.
    former: ServerCounters,
    /// The recent reply time of each worker's servers, by the number of the worker.
    durations: Mutex<BTreeMap<usize, Arc<Average<64>>>>,
    pub rates: Mutex<Rates>,
    pub of_servers: Mutex<OfServers>,
    /// The sums of the workers' counters at the last `stats reset`.
    at_reset: Mutex<WorkerCounters>,
}

/// The counters of one connection of a worker to a server.
#[derive(Debug, Clone)]
pub struct ConnectionCounters {
    pub worker: usize,
    /// The index of this connection among the worker's connections to the server.
    pub lane: usize,
    pub destination: Arc<Server>,
    pub counters: Arc<ServerCounters>,
}

impl ConnectionCounters {
    pub fn keys_of(connections: &[&Self]) -> Keys {
        (connections.iter()).fold(Keys::default(), |sum, one| sum + one.counters.by_key())
    }

    fn is(&self, worker: usize, lane: usize, destination: &Server) -> bool {
        self.worker == worker && self.lane == lane && *self.destination == *destination
    }
}

impl Registry {
    pub(crate) fn worker(&self, hot_keys: &HotKeys) -> Arc<WorkerCounters> {
        let counters = Arc::new(WorkerCounters::default());
        self.workers.lock().push(Arc::clone(&counters));
        self.hot_keys.lock().push(hot_keys.shared());
        counters
    }

    /// The most requested keys, hottest first.
    pub fn hot_keys(&self, most: usize) -> Vec<HotKey> {
        hot_keys::hottest(&self.hot_keys.lock(), most)
    }

    /// The popular keys of the last minute.
    pub fn recent_keys(&self) -> Vec<HotKey> {
        hot_keys::recent(&self.hot_keys.lock(), servers::clock::micros())
    }

    /// The keys whose large values clients have stored or read in the last minute.
    pub fn large_keys(&self) -> BTreeMap<Vec<u8>, Carried> {
        let mut all = BTreeMap::<_, Carried>::new();
        let now = servers::clock::micros();
        let connections = self
            .destinations()
            .into_iter()
            .flat_map(|(_, connections)| connections);
        let mut counted = Vec::from_iter(connections.flat_map(|one| one.counters.large_keys.recent(now)));
        counted.extend(
            self.workers
                .lock()
                .iter()
                .flat_map(|worker| worker.large_keys.recent(now)),
        );
        for (key, carried) in counted {
            let sum = all.entry(key).or_default();
            sum.values += carried.values;
            sum.bytes += carried.bytes;
        }
        all
    }

    pub fn prefixes(&self) -> ByPrefix {
        self.by_prefix.lock().all()
    }

    /// The counters of one worker connection to a server. Existing counters are reused.
    pub(crate) fn destination(
        self: &Arc<Self>,
        (worker, lane): (usize, usize),
        destination: &Arc<Server>,
    ) -> Arc<ServerCounters> {
        let mut destinations = self.destinations.lock();
        let known = destinations.entry(destination.name.clone()).or_default();
        if let Some(found) = known.iter().find(|counted| counted.is(worker, lane, destination)) {
            return Arc::clone(&found.counters);
        }
        let mut counters = ServerCounters {
            registry: Arc::downgrade(self),
            ..ServerCounters::default()
        };
        counters.latency.of_worker = Arc::clone(self.durations.lock().entry(worker).or_default());
        let counters = Arc::new(counters);
        known.push(ConnectionCounters {
            worker,
            lane,
            destination: Arc::clone(destination),
            counters: Arc::clone(&counters),
        });
        counters
    }

    /// A server's reply count, failure count and TKO state over all workers.
    pub fn seen(&self, name: &str) -> Seen {
        let is_tko = matches!(self.state(name), ServerState::SoftTko | ServerState::HardTko);
        let destinations = self.destinations.lock();
        let known = destinations.get(name).into_iter().flatten();
        known.fold(
            Seen {
                is_tko,
                ..Seen::default()
            },
            |seen, counted| Seen {
                replies: seen.replies + counted.counters.replied(),
                failures: seen.failures + counted.counters.failures.get(),
                ..seen
            },
        )
    }

    /// Removes the counters of one connection to a server that is no longer in the configuration.
    pub(crate) fn forget(&self, (worker, lane): (usize, usize), destination: &Server) {
        let mut destinations = self.destinations.lock();
        if let Some(known) = destinations.get_mut(&destination.name) {
            for gone in known.extract_if(.., |counted| counted.is(worker, lane, destination)) {
                for error in UpstreamError::ALL {
                    self.former.errors.add(error, gone.counters.errors.get(error));
                    self.former
                        .more_errors
                        .add(error, gone.counters.more_errors.get(error));
                }
                self.former.failures.add(gone.counters.failures.get());
                self.former.tkos.add(gone.counters.tkos.get());
            }
            if known.is_empty() {
                destinations.remove(&destination.name);
            }
        }
    }

    /// The sum of `errors`, `failures` or `tkos` over all servers, also those that have left.
    pub(crate) fn failures_at_servers(&self, of: impl Fn(&ServerCounters) -> u64) -> u64 {
        let destinations = self.destinations.lock();
        let counts = destinations
            .values()
            .flatten()
            .map(|counted| of(&counted.counters));
        counts.sum::<u64>() + of(&self.former)
    }

    /// The reply time of the servers in microseconds, over about the last 64 requests of each worker.
    pub fn recent_duration_us(&self) -> u64 {
        Average::mean(self.durations.lock().values().map(Arc::as_ref))
    }

    /// Returns the sum of one counter over all workers.
    pub fn sum(&self, of: impl Fn(&WorkerCounters) -> u64) -> u64 {
        self.workers.lock().iter().map(|counters| of(counters)).sum()
    }

    /// The sum over all workers since the last `stats reset`.
    pub(crate) fn since_reset(&self, of: impl Fn(&WorkerCounters) -> u64) -> u64 {
        let before = of(&self.at_reset.lock());
        self.sum(of).saturating_sub(before)
    }

    /// Restarts [`Registry::since_reset`] from zero and clears the hot keys. Metrics are not reset, because
    /// Prometheus would take a falling counter for a restart.
    pub(crate) fn reset(&self) {
        let workers = self.workers.lock();
        let at_reset = self.at_reset.lock();
        at_reset.all().for_each(|sum| sum.set(0));
        for worker in workers.iter() {
            at_reset
                .all()
                .zip(worker.all())
                .for_each(|(sum, counter)| sum.add(counter.get()));
        }
        for top in self.hot_keys.lock().iter() {
            top.lock().reset();
        }
    }

    /// Returns the counters of every server by name, with one entry for each worker connection.
    pub fn destinations(&self) -> Vec<(String, Vec<ConnectionCounters>)> {
        let destinations = self.destinations.lock();
        destinations
            .iter()
            .map(|(name, counted)| (name.clone(), counted.clone()))
            .collect()
    }

    /// The counters of each worker connection to one server.
    pub fn connections_to(&self, name: &str) -> Vec<ConnectionCounters> {
        self.destinations.lock().get(name).cloned().unwrap_or_default()
    }

    /// When the silence began for which a worker has marked a server down since `after`, in microseconds.
    pub fn silent_since(&self, name: &str, after: u64) -> Option<u64> {
        let destinations = self.destinations.lock();
        let all = destinations.get(name)?.iter().map(|counted| &counted.counters);
        let marked = all.filter(|counters| counters.tkos.get() > 0 && counters.down_at.get() >= after);
        marked.map(|counters| counters.silent_since.get()).min()
    }

    /// Returns a server's combined state over all workers. The server is down if any worker has marked it
    /// down.
    pub fn state(&self, name: &str) -> ServerState {
        let destinations = self.destinations.lock();
        destinations
            .get(name)
            .into_iter()
            .flatten()
            .map(|counted| counted.counters.state())
            .max_by_key(|state| match state {
                ServerState::New => 0,
                ServerState::Closed => 1,
                ServerState::Up => 2,
                ServerState::SoftTko => 3,
                ServerState::HardTko => 4,
            })
            .unwrap_or(ServerState::New)
    }

    pub fn refuses_credentials(&self, name: &str) -> bool {
        let destinations = self.destinations.lock();
        let mut connections = destinations.get(name).into_iter().flatten();
        connections.any(|counted| counted.counters.refuses_credentials.get() > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::Registry;
    use super::hot_keys::HotKeys;

    #[test]
    fn a_reset_counts_from_zero_and_leaves_the_sums() {
        let registry = Registry::default();
        let workers = [
            registry.worker(&HotKeys::default()),
            registry.worker(&HotKeys::default()),
        ];
        workers[0].get_hits.add(5);
        workers[1].get_hits.add(2);
        registry.reset();
        workers[1].get_hits.add(1);
        assert_eq!(registry.since_reset(|worker| worker.get_hits.get()), 1);
        assert_eq!(registry.sum(|worker| worker.get_hits.get()), 8);
    }
}
