//! Server discovery and name resolution through DNS, Kubernetes, etcd and gossip. Lookups run on their own
//! thread, never on a worker, and repeat when their TTL expires. The results form a [`Table`], and a changed
//! table is applied like a changed configuration. A host's new address applies at once. A new server list
//! must first pass [`membership_damping`].
//!
//! A failed lookup is repeated here if its [`LookupError`] says that a retry can help. Callers get no errors, and
//! the last answer stays in use. Example: the servers behind a DNS name.
//!
//! ```
//! use std::collections::BTreeSet;
//! use std::time::Duration;
//!
//! use discovery::Resolver;
//! use discovery::table::Query;
//! use servers::server::Source;
//!
//! fn count_servers(resolver: &Resolver, queries: &BTreeSet<Query>) -> usize {
//!     resolver.ask(queries, Duration::from_secs(5));
//!     let source = Source::Addresses { host: "cache.local".into(), port: 11211 };
//!     resolver.table().members(&source).len()
//! }
//! ```

mod error;
pub mod round_trips;
pub mod table;

mod dns;
pub mod members;
pub mod membership_damping;

mod key;
mod kubernetes;
#[cfg(feature = "simulation")]
mod simulated;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc as channel};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use coordination::etcd::Etcd;
use parking_lot::{Mutex, MutexGuard};
use servers::clock;
use servers::server::Source;
use servers::tls::Tls;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tracing::{info, warn};

use dns::{Dns, SystemFiles};
pub use error::LookupError;
use key::Keys;
use kubernetes::Kubernetes;
use members::{Clusters, Gossip};
use membership_damping::{MembershipDamping, Standing};
use table::{Answer, DiscoveredServer, Query, Table};

/// Limits for a record's TTL, to avoid both constant lookups and long-stale results.
const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(300);
/// Minimum and maximum backoff after a failed lookup.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// The name of a container is missing while it is created again. That may take this many lookups.
const FAILURES_WITHOUT_PAUSE: u32 = 120;
/// How often `/etc/hosts` and `/etc/resolv.conf` are checked for changes.
const SYSTEM_FILES_CHECK: Duration = Duration::from_secs(2);
/// The most lookups that wait for the system at a time. Each takes a thread.
const SYSTEM_LOOKUPS_MAX: usize = 64;
/// How long a name that is not in use stays known after a caller has asked for it, as in a dry run. Its first
/// lookup may take four times as long.
const UNWANTED_LASTS: Duration = Duration::from_secs(30);

/// The error of a lookup whose source lists nothing.
const EMPTY: &str = "an empty answer";

/// The state of one recurring lookup.
#[derive(Debug, Clone, Default)]
pub struct LookupState {
    pub last_error: Option<String>,
    /// When the next lookup is due. `None` while one is in flight, and after an error that a retry cannot fix.
    due: Option<Instant>,
    /// The lookup in flight may be outdated, so repeat it as soon as it returns.
    ask_again: bool,
    failures: u32,
    has_answered: bool,
    /// When a caller last asked for a query that is not in use. `None` for a query in use.
    unwanted_since: Option<Instant>,
    /// The latest server list, and since when it has been unchanged.
    latest: Option<(Vec<DiscoveredServer>, Instant)>,
    settling: MembershipDamping,
}

impl LookupState {
    /// The addresses in the latest server list, whether in use or not. `None` for a host lookup.
    pub fn latest_addresses(&self) -> Option<Vec<String>> {
        let (members, _) = self.latest.as_ref()?;
        Some(members.iter().map(|member| member.address.clone()).collect())
    }
}

/// The settings for reaching the discovery sources, such as the DNS server and the Kubernetes API.
#[derive(Default)]
pub struct Sources {
    /// The DNS server to use instead of those in `/etc/resolv.conf`.
    pub dns: Option<SocketAddr>,
    /// The URL of the Kubernetes API. Defaults to the cluster that this pod runs in.
    pub kubernetes: Option<String>,
    pub etcd: Option<Arc<Etcd>>,
    pub gossip: Gossip,
    pub tls: Tls,
}

/// The state of each lookup, by query.
type LookupStates = BTreeMap<Query, LookupState>;

struct Querier {
    dns: Mutex<Dns>,
    kubernetes: Kubernetes,
    keys: Keys,
    clusters: Arc<Clusters>,
}

impl Querier {
    /// Creates the clients for the discovery sources. It must be called inside a Tokio runtime.
    fn new(sources: &Sources, clusters: Arc<Clusters>) -> Self {
        Self {
            dns: Mutex::new(Dns::new(sources.dns)),
            kubernetes: Kubernetes::new(sources.kubernetes.as_deref(), &sources.tls),
            keys: Keys::new(sources.etcd.clone()),
            clusters,
        }
    }

    /// Reads `/etc/hosts` and `/etc/resolv.conf` again. If they cannot be read, the resolver stays as it was.
    fn reread_system_files(&self, sources: &Sources) {
        match self.dns.lock().reread(sources.dns) {
            Ok(()) => info!("/etc/hosts or /etc/resolv.conf has changed: resolving all names again"),
            Err(why) => warn!(
                why,
                "cannot use /etc/resolv.conf: keeping the previous DNS settings"
            ),
        }
    }

    /// Runs a lookup, and returns the answer and its expiry time. An empty answer is an error.
    async fn ask(&self, query: &Query) -> Result<(Answer, Instant), LookupError> {
        let dns = || self.dns.lock().clone();
        let (found, until) = match query {
            Query::Host(host) => {
                let (found, until) = dns().host(host).await?;
                (Answer::addresses(found), until)
            }
            Query::Members(Source::Addresses { host, port }) => {
                let (found, until) = dns().all_addresses(host).await?;
                let at = |address| DiscoveredServer::at(SocketAddr::new(address, *port).to_string());
                (Answer::members(found.into_iter().map(at)), until)
            }
            Query::Members(Source::Service(name)) => dns().members(name).await?,
            // Lookups at these discovery sources block until the server list changes, so their answers have
            // no TTL.
            Query::Members(source @ Source::Endpoints { .. }) => {
                (self.kubernetes.members(source).await?, clock::now())
            }
            Query::Members(Source::Key(key)) => (self.keys.members(key).await?, clock::now()),
            Query::Members(Source::Cluster(name)) => (self.clusters.members(name).await?, clock::now()),
        };
        match found.is_empty() {
            true => Err(LookupError::Unavailable(EMPTY.to_owned())),
            false => Ok((found, until)),
        }
    }
}

/// A command to the resolver thread.
enum Command {
    /// The resolver thread must keep exactly these queries up to date from now on.
    Want(BTreeSet<Query>),
    /// The resolver thread must look these queries up, and then drop the sender to signal that it is done.
    Ask(Vec<Query>, channel::Sender<()>),
    /// A lookup is due earlier than planned.
    Wake,
}

/// Resolves host names and discovery sources, and keeps the results up to date.
#[derive(Clone)]
pub struct Resolver(Arc<Inner>);

struct Inner {
    sources: Sources,
    clusters: Arc<Clusters>,
    /// The current discovery results. Only [`Inner::edit_table`] changes them.
    table: ArcSwap<Table>,
    standings: Mutex<LookupStates>,
    /// A version number that is incremented when the discovery results change.
    changed: watch::Sender<u64>,
    commands: Mutex<Option<mpsc::UnboundedSender<Command>>>,
    lookups: AtomicU64,
    failures: AtomicU64,
}

impl Resolver {
    /// Creates an empty resolver that looks names up in `sources`.
    pub fn new(sources: Sources) -> Self {
        Self(Arc::new(Inner {
            clusters: Arc::new(Clusters::new(sources.gossip.clone())),
            sources,
            table: ArcSwap::default(),
            standings: Mutex::default(),
            changed: watch::Sender::new(0),
            commands: Mutex::default(),
            lookups: AtomicU64::new(0),
            failures: AtomicU64::new(0),
        }))
    }

    pub fn table(&self) -> Arc<Table> {
        self.0.table.load_full()
    }

    /// Returns a receiver that is notified when the discovery results change.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changed.subscribe()
    }

    /// Every query in use with its lookup state and the answer in use.
    pub fn standings(&self) -> Vec<(Query, LookupState, Option<Answer>)> {
        let table = self.table();
        let standings = self.0.standings.lock();
        standings
            .iter()
            .filter(|(_, standing)| standing.unwanted_since.is_none())
            .map(|(query, standing)| (query.clone(), standing.clone(), table.get(query).cloned()))
            .collect()
    }

    /// The addresses of the servers that the sources of `queries` list as shutting down.
    pub fn leaving(&self, queries: &BTreeSet<Query>) -> BTreeSet<String> {
        let standings = self.0.standings.lock();
        let lists = queries
            .iter()
            .filter_map(|query| standings.get(query)?.latest.as_ref());
        let leaving = lists
            .flat_map(|(members, _)| members)
            .filter(|member| member.is_leaving);
        leaving.map(|member| member.address.clone()).collect()
    }

    /// The names of the servers in use that their source no longer lists.
    pub fn unlisted(&self) -> BTreeSet<String> {
        let standings = self.0.standings.lock();
        let table = self.table();
        let mut unlisted = BTreeSet::new();
        for (query, state) in standings.iter() {
            if let (Some(Answer::Members(used)), Some((found, _))) = (table.get(query), &state.latest) {
                let listed = BTreeSet::from_iter(found.iter().map(|member| &member.name));
                let names = used.iter().map(|member| &member.name);
                unlisted.extend(names.filter(|name| !listed.contains(name)).cloned());
            }
        }
        unlisted
    }

    /// The names in the latest answer to `query`, whether in use or not. `None` until the source has answered.
    pub fn latest_names(&self, query: &Query) -> Option<BTreeSet<String>> {
        let standings = self.0.standings.lock();
        let standing = standings.get(query)?;
        if standing.last_error.as_deref() == Some(EMPTY) {
            return Some(BTreeSet::new());
        }
        let (members, _) = standing.latest.as_ref()?;
        Some(members.iter().map(|member| member.name.clone()).collect())
    }

    /// Whether the first lookup of `query` is still running.
    pub fn is_looking_up(&self, query: &Query) -> bool {
        self.0
            .standings
            .lock()
            .get(query)
            .is_some_and(|state| !state.has_answered)
    }

    /// The clusters that this router is a member of.
    pub fn clusters(&self) -> &Clusters {
        &self.0.clusters
    }

    /// The total number of lookups, and of failed ones.
    pub fn counts(&self) -> (u64, u64) {
        let counts = [&self.0.lookups, &self.0.failures].map(|count| count.load(Ordering::Relaxed));
        (counts[0], counts[1])
    }

    /// Sets the list of `source` to the servers that are already in use. Later changes start from that list.
    pub fn hold(&self, source: Source, servers: impl Iterator<Item = DiscoveredServer>) {
        let standings = self.0.standings.lock();
        self.0.edit_table(&standings, |table| {
            table.learn(Query::Members(source), Answer::members(servers));
        });
    }

    /// Applies the discovered server lists that have stayed unchanged for long enough. `standing` reports the
    /// health of a server in use.
    pub fn adopt_stable_lists(
        &self,
        standing: impl Fn(&DiscoveredServer) -> Standing,
        replace_after: Duration,
    ) {
        let now = clock::now();
        let mut standings = self.0.standings.lock();
        let before = self.table();
        let mut next_lists = Vec::new();
        for (query, state) in standings.iter_mut() {
            if let (Some(Answer::Members(used)), Some((found, since))) = (before.get(query), &state.latest) {
                let has_lasting_names = !matches!(query, Query::Members(Source::Addresses { .. }));
                let used = match has_lasting_names {
                    true => used.clone(),
                    false => state
                        .settling
                        .with_successors(used, found, &standing, replace_after, now),
                };
                let next = state
                    .settling
                    .next(&used, (found, *since), &standing, replace_after, now);
                next_lists.push((query.clone(), next));
            }
        }
        self.0.edit_table(&standings, |table| {
            for (query, next) in next_lists {
                table.learn(query, next);
            }
        });
    }

    /// Repeats the DNS lookups that are `wanted` at once, for example because a server cannot be reached. A lookup that
    /// has failed for long keeps its own pace.
    pub fn ask_again(&self, wanted: impl Fn(&Query) -> bool) {
        let mut standings = self.0.standings.lock();
        let mut is_due = false;
        for (query, state) in standings.iter_mut() {
            if query.is_for_dns()
                && wanted(query)
                && state.due.is_some()
                && state.failures < FAILURES_WITHOUT_PAUSE
            {
                state.due = Some(clock::now());
                is_due = true;
            }
        }
        drop(standings);
        if is_due {
            self.send(Command::Wake);
        }
    }

    /// Keeps exactly these queries up to date from now on.
    pub fn want(&self, queries: &BTreeSet<Query>) {
        if self.0.commands.lock().is_some() || !queries.is_empty() {
            self.send(Command::Want(queries.clone()));
        }
    }

    /// Waits until the unresolved `queries` have been looked up, for at most `timeout`.
    pub fn ask(&self, queries: &BTreeSet<Query>, timeout: Duration) {
        let table = self.table();
        let unknown: Vec<_> = queries
            .iter()
            .filter(|query| !table.knows(query))
            .cloned()
            .collect();
        if unknown.is_empty() {
            return;
        }
        #[cfg(feature = "simulation")]
        if host::simulation::is_running() {
            self.0.add(unknown);
            simulated::look_up_due(&self.0);
            return self.send(Command::Wake);
        }
        let (asking, asked) = channel::channel();
        self.send(Command::Ask(unknown, asking));
        // The resolver thread never sends on this channel. It closes the channel when the lookups are done.
        let _ = asked.recv_timeout(timeout);
    }

    /// Waits until the unresolved `queries` have been looked up, without blocking the caller's thread.
    pub async fn resolve(&self, queries: BTreeSet<Query>, timeout: Duration) {
        #[cfg(feature = "simulation")]
        if host::simulation::is_running() {
            return self.ask(&queries, timeout);
        }
        let resolver = Self(Arc::clone(&self.0));
        // Ignore a panic of the lookup. It has been logged, and the names stay unresolved.
        let _ = tokio::task::spawn_blocking(move || resolver.ask(&queries, timeout)).await;
    }

    fn send(&self, command: Command) {
        let mut commands = self.0.commands.lock();
        #[cfg(feature = "simulation")]
        if commands.is_none() && host::simulation::is_running() {
            *commands = Some(simulated::start(&self.0));
        }
        if commands.is_none() {
            let (sender, receiver) = mpsc::unbounded_channel();
            let inner = Arc::downgrade(&self.0);
            let spawned = std::thread::Builder::new()
                .name("router-names".to_owned())
                .spawn(move || run(&inner, receiver));
            match spawned {
                // The resolver thread need not be joined. It stops when all senders of its commands are
                // dropped.
                Ok(_detached) => *commands = Some(sender),
                Err(error) => warn!(%error, "cannot resolve names"),
            }
        }
        if let Some(commands) = commands.as_ref() {
            // Ignore a failure to send the command. If the resolver thread has stopped, it has already logged
            // why.
            let _ = commands.send(command);
        }
    }
}

fn run(inner: &std::sync::Weak<Inner>, commands: mpsc::UnboundedReceiver<Command>) {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = match builder
        .enable_all()
        .max_blocking_threads(SYSTEM_LOOKUPS_MAX)
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            warn!(%error, "cannot resolve names");
            return;
        }
    };
    runtime.block_on(keep(inner, commands));
}

/// A query and the result of its lookup.
type FinishedLookup = (Query, Result<(Answer, Instant), LookupError>);

/// Runs lookups as they become due, until the resolver is dropped.
async fn keep(inner: &std::sync::Weak<Inner>, mut commands: mpsc::UnboundedReceiver<Command>) {
    let Some(target) = inner
        .upgrade()
        .map(|inner| Arc::new(Querier::new(&inner.sources, Arc::clone(&inner.clusters))))
    else {
        return;
    };
    let mut asking: JoinSet<FinishedLookup> = JoinSet::new();
    // Callers blocked in `Resolver::ask`, with the queries that they wait for.
    let mut waiting: Vec<(BTreeSet<Query>, channel::Sender<()>)> = Vec::new();
    let mut system_files = SystemFiles::now();
    let mut files_check = tokio::time::interval(SYSTEM_FILES_CHECK);
    files_check.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let due = match inner.upgrade() {
            Some(inner) => inner.due(),
            None => return,
        };
        tokio::select! {
            command = commands.recv() => {
                let (Some(command), Some(inner)) = (command, inner.upgrade()) else { return };
                match command {
                    Command::Want(queries) => inner.want(&queries),
                    Command::Wake => {}
                    Command::Ask(queries, target) => {
                        waiting.push((inner.add(queries), target));
                        waiting.retain(|(queries, _)| !queries.is_empty());
                    }
                }
            }
            Some(Ok((query, answer))) = asking.join_next(), if !asking.is_empty() => {
                let Some(inner) = inner.upgrade() else { return };
                inner.record_answer(&query, answer);
                for (queries, _) in &mut waiting {
                    queries.remove(&query);
                }
                waiting.retain(|(queries, _)| !queries.is_empty());
            }
            () = sleep_until(due) => {}
            _ = files_check.tick() => {
                let Some(inner) = inner.upgrade() else { return };
                inner.forget_unwanted(clock::now());
                let found = SystemFiles::now();
                if found != system_files {
                    system_files = found;
                    target.reread_system_files(&inner.sources);
                    inner.ask_dns_again();
                }
            }
        }
        let Some(inner) = inner.upgrade() else { return };
        for query in inner.take_due() {
            let target = Arc::clone(&target);
            inner.lookups.fetch_add(1, Ordering::Relaxed);
            asking.spawn(async move {
                let answer = target.ask(&query).await;
                (query, answer)
            });
        }
    }
}

async fn sleep_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due.into()).await,
        None => std::future::pending().await,
    }
}

impl Inner {
    /// Edits the table and notifies watchers. The `_standings` guard serialises edits, so that one of two
    /// concurrent answers is not lost.
    fn edit_table(&self, _standings: &MutexGuard<'_, LookupStates>, edit: impl FnOnce(&mut Table)) {
        let before = self.table.load_full();
        let mut table = Table::clone(&before);
        edit(&mut table);
        if table != *before {
            self.table.store(Arc::new(table));
            self.changed.send_modify(|changes| *changes += 1);
        }
    }

    /// Schedules all DNS queries for an immediate new lookup.
    fn ask_dns_again(&self) {
        let now = clock::now();
        let mut standings = self.standings.lock();
        for (_, state) in standings.iter_mut().filter(|(query, _)| query.is_for_dns()) {
            match &mut state.due {
                Some(due) => *due = now,
                None => state.ask_again = true,
            }
        }
    }

    fn due(&self) -> Option<Instant> {
        let standings = self.standings.lock();
        standings.values().filter_map(|standing| standing.due).min()
    }

    /// A query that was only asked for stays until [`Inner::forget_unwanted`] drops it.
    fn want(&self, queries: &BTreeSet<Query>) {
        let mut standings = self.standings.lock();
        standings.retain(|query, state| queries.contains(query) || state.unwanted_since.is_some());
        let kept = BTreeSet::from_iter(queries.iter().chain(standings.keys()).cloned());
        self.edit_table(&standings, |table| table.keep(&kept));
        drop(standings);
        let is_kept = |name: &str| kept.contains(&Query::Members(Source::Cluster(name.to_owned())));
        self.clusters.keep(is_kept);
        let _all = self.add(queries.iter().cloned().collect());
        let mut standings = self.standings.lock();
        for (_, state) in standings.iter_mut().filter(|(query, _)| queries.contains(query)) {
            state.unwanted_since = None;
        }
    }

    /// Drops the queries that were asked for a while ago, and have not come into use.
    fn forget_unwanted(&self, now: Instant) {
        let is_over = |state: &LookupState| {
            let lasts = UNWANTED_LASTS * if state.has_answered { 1 } else { 4 };
            state.unwanted_since.is_some_and(|since| since + lasts <= now)
        };
        let mut standings = self.standings.lock();
        let over = Vec::from_iter(
            standings
                .extract_if(.., |_, state| is_over(state))
                .map(|(query, _)| query),
        );
        if over.is_empty() {
            return;
        }
        self.edit_table(&standings, |table| {
            over.iter().for_each(|query| table.forget(query))
        });
        drop(standings);
        let is_over = |name: &str| over.contains(&Query::Members(Source::Cluster(name.to_owned())));
        self.clusters.keep(|name| !is_over(name));
    }

    /// Schedules new queries at once. Returns the queries that have neither an answer nor a failure yet.
    fn add(&self, queries: Vec<Query>) -> BTreeSet<Query> {
        let mut standings = self.standings.lock();
        let table = self.table.load();
        queries
            .into_iter()
            .filter(|query| {
                let standing = standings.entry(query.clone()).or_insert_with(|| LookupState {
                    due: Some(clock::now()),
                    unwanted_since: Some(clock::now()),
                    ..LookupState::default()
                });
                standing.unwanted_since = standing.unwanted_since.map(|_| clock::now());
                standing.failures == 0 && !table.knows(query)
            })
            .collect()
    }

    fn take_due(&self) -> Vec<Query> {
        let now = clock::now();
        let mut standings = self.standings.lock();
        let due = standings
            .iter_mut()
            .filter(|(_, standing)| standing.due.is_some_and(|due| due <= now));
        due.map(|(query, standing)| {
            standing.due = None;
            query.clone()
        })
        .collect()
    }

    /// Records the result of a lookup. After a failure, the previous answer stays in use.
    fn record_answer(&self, query: &Query, answer: Result<(Answer, Instant), LookupError>) {
        let mut standings = self.standings.lock();
        let Some(standing) = standings.get_mut(query) else {
            return;
        };
        let now = clock::now();
        let ask_again = std::mem::take(&mut standing.ask_again);
        if !std::mem::replace(&mut standing.has_answered, true) {
            standing.unwanted_since = standing.unwanted_since.and(Some(now));
        }
        match answer {
            Ok((found, until)) => {
                let ttl = until.saturating_duration_since(now).clamp(TTL_MIN, TTL_MAX);
                standing.due = Some(if ask_again { now } else { now + ttl });
                standing.failures = 0;
                standing.last_error = None;
                let known = self.table.load_full();
                let is_known = known.knows(query);
                let is_news = match &found {
                    Answer::Addresses(_) => known.get(query) != Some(&found),
                    Answer::Members(members) => {
                        let latest = standing.latest.as_ref();
                        latest.is_none_or(|(latest, _)| latest != members)
                    }
                };
                if is_known && !is_news {
                    return;
                }
                if let Answer::Members(members) = &found {
                    standing.latest = Some((members.clone(), now));
                }
                let answer = found.describe().join(" ");
                info!(
                    name = query.name(),
                    kind = query.kind(),
                    actual = answer,
                    "name resolved"
                );
                // Host addresses and the first server list apply at once. Later server lists must first stay
                // unchanged for a while.
                if !is_known || matches!(found, Answer::Addresses(_)) {
                    self.edit_table(&standings, |table| {
                        table.learn(query.clone(), found);
                    });
                }
            }
            Err(why) => {
                self.failures.fetch_add(1, Ordering::Relaxed);
                let pause = RETRY_MIN * 2u32.saturating_pow(standing.failures.min(8));
                let pause = if ask_again {
                    Duration::ZERO
                } else {
                    pause.min(RETRY_MAX)
                };
                standing.due = why.is_retryable().then(|| now + pause);
                standing.failures = standing.failures.saturating_add(1);
                if standing.last_error.is_none() {
                    warn!(
                        name = query.name(),
                        kind = query.kind(),
                        why = why.to_string(),
                        "cannot resolve a name: keeping its last known addresses"
                    );
                }
                standing.last_error = Some(why.to_string());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use servers::clock;
    use servers::server::Source;

    use super::{Answer, DiscoveredServer, LookupError, Query, Resolver, Sources};

    #[test]
    fn answers_that_come_together_are_all_kept() {
        const SOURCES: usize = 4;
        for round in 0..300 {
            let resolver = Resolver::new(Sources::default());
            let query = |number: usize| Query::Members(Source::Service(format!("_mc._tcp.{number}")));
            resolver.0.add((0..SOURCES).map(query).collect());
            let together = Barrier::new(SOURCES);
            std::thread::scope(|threads| {
                for number in 0..SOURCES {
                    let resolver = &resolver;
                    let together = &together;
                    threads.spawn(move || {
                        let members =
                            Answer::members([DiscoveredServer::at(format!("cache-{number}:11211"))]);
                        together.wait();
                        // One result comes from the gossip cluster, and the others from DNS.
                        match query(number) {
                            Query::Members(source) if number == 0 => {
                                let held = DiscoveredServer::at("cache-0:11211".to_owned());
                                resolver.hold(source, std::iter::once(held));
                            }
                            query => resolver.0.record_answer(&query, Ok((members, clock::now()))),
                        }
                    });
                }
            });
            let table = resolver.table();
            let known = (0..SOURCES).filter(|number| table.knows(&query(*number))).count();
            assert_eq!(known, SOURCES, "round {round}");
        }
    }

    #[test]
    fn a_failed_lookup_is_repeated_only_if_that_can_help() {
        for (error, is_repeated) in [
            (LookupError::Unavailable("timeout".to_owned()), true),
            (LookupError::NotConfigured("no etcd".to_owned()), false),
        ] {
            let resolver = Resolver::new(Sources::default());
            let query = Query::Members(Source::Key("/servers".to_owned()));
            resolver.0.want(&[query.clone()].into());
            resolver.0.record_answer(&query, Err(error.clone()));
            assert_eq!(resolver.0.due().is_some(), is_repeated, "{error}");
            assert_eq!(resolver.standings()[0].1.last_error, Some(error.to_string()));
        }
    }

    #[test]
    fn a_name_that_does_not_come_into_use_is_hidden_and_then_forgotten() {
        let resolver = Resolver::new(Sources::default());
        let [used, tried] = ["cache-1", "cahce-2"].map(|name| Query::Host(name.to_owned()));
        resolver.0.want(&[used.clone()].into());
        resolver.0.add(vec![used.clone(), tried.clone()]);
        for query in [&used, &tried] {
            let answer = Answer::addresses([[127, 0, 0, 1].into()]);
            resolver.0.record_answer(query, Ok((answer, clock::now())));
        }
        assert_eq!(resolver.standings().len(), 1);
        resolver.0.forget_unwanted(clock::now() + super::UNWANTED_LASTS);
        assert!(resolver.table().knows(&used) && !resolver.table().knows(&tried));
        assert_eq!(resolver.0.standings.lock().len(), 1);
    }

    #[test]
    fn names_are_asked_for_again_when_the_systems_files_change() {
        let resolver = Resolver::new(Sources::default());
        let host = Query::Host("cache-1".to_owned());
        let asked_now = || resolver.0.take_due().len();
        resolver.0.add(vec![host.clone()]);
        assert_eq!(asked_now(), 1, "it is new");
        let found = || {
            Ok((
                Answer::addresses([[127, 0, 0, 1].into()]),
                clock::now() + super::TTL_MAX,
            ))
        };
        resolver.0.record_answer(&host, found());
        assert_eq!(asked_now(), 0, "the answer is still good");
        resolver.0.ask_dns_again();
        assert_eq!(asked_now(), 1, "the files have changed");
        resolver.0.ask_dns_again();
        resolver.0.record_answer(&host, found());
        assert_eq!(asked_now(), 1, "they have changed while it was asked");
    }
}
