//! Copies moved keys from their old owners in the background, so that a server change can finish before
//! clients have read every key. It bypasses the routes and talks to the servers directly, using the same
//! claims as a get that misses (see `route::transition`).

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use client::Version;
use cluster::transition::LEASE;
use invalidation::Ledger;
use servers::clock;
use servers::key_list::{InspectError, KeyList, listed_key, open};
use servers::limited::{Lack, learn};
use servers::plain::Connection;
use servers::run_all::run_all;
use servers::server::Server;
use servers::tls::Tls;
use tokio::sync::Mutex;
use tracing::{info, warn};

use crate::route::engine::task::{join_all, unix};
use crate::route::pool::hash::ring::KeyRing;
use crate::route::pool::transition::Moving;
use crate::server_lists::other_routers::is_record;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest};

/// Batch limits per source server: keys, and approximate bytes.
const BATCH: usize = 500;
const BATCH_BYTES: u64 = 4 * 1024 * 1024;
/// Concurrent batches per source server when a copy rate is configured.
const COPIES_AT_ONCE: u32 = 3;
/// By default, copying runs 30 % of the time, so that clients barely notice it.
const WORKS: u32 = 3;
const RESTS: u32 = 7;
/// Delay before retrying a new owner that did not answer.
const AGAIN: Duration = Duration::from_secs(1);
/// How often to read a new owner's eviction statistics.
const EVICTIONS_LOOK: Duration = Duration::from_secs(1);
/// How long a change of servers stays open if the background copy cannot copy all items. In this time, items
/// are copied when clients request them. Servers that are discovered meanwhile are used afterwards.
const STAYS_OPEN: Duration = Duration::from_secs(60);
/// Poll interval while waiting for a change to be stopped.
const STOP_LOOK: Duration = Duration::from_millis(100);

/// Progress and control flags, shared with the copy thread.
#[derive(Debug, Default)]
pub(crate) struct Copying {
    stopped: AtomicBool,
    /// Another change is waiting for this one to end.
    is_awaited: AtomicBool,
    /// The copy thread is running.
    is_under_way: AtomicBool,
    /// Total items on the old owners, and how many were examined so far.
    items: AtomicU64,
    looked_at: AtomicU64,
}

impl Copying {
    /// Stops copying. The remaining items stay on their old owners.
    pub(crate) fn stop(&self) {
        self.stopped.store(true, Relaxed);
    }

    /// Signals that another change is waiting. This change then does not stay open for clients to read
    /// uncopied items.
    pub(crate) fn await_end(&self) {
        self.is_awaited.store(true, Relaxed);
    }

    /// Whether no background copy is running.
    pub(crate) fn is_over(&self) -> bool {
        !self.is_under_way.load(Relaxed)
    }

    /// The fraction of the old owners' items examined so far.
    pub(crate) fn done(&self) -> f64 {
        let (items, looked_at) = (self.items.load(Relaxed), self.looked_at.load(Relaxed));
        #[expect(clippy::cast_precision_loss, reason = "a share to be shown")]
        let share = looked_at as f64 / items.max(1) as f64;
        share.min(1.0)
    }
}

impl Copying {
    /// Gives clients time to request items that could not be copied. Such a get reads the old owner and
    /// copies the item if possible.
    fn stay_open(&self) {
        let until = clock::now() + STAYS_OPEN;
        let is_over = || self.stopped.load(Relaxed) || self.is_awaited.load(Relaxed);
        while clock::now() < until && !is_over() {
            std::thread::park_timeout(STOP_LOOK);
        }
    }
}

/// A guard that clears `is_under_way` when the copy thread ends, for any reason.
struct UnderWay(Arc<Copying>);

impl UnderWay {
    fn begin(copying: &Arc<Copying>) -> Self {
        copying.is_under_way.store(true, Relaxed);
        Self(Arc::clone(copying))
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.is_under_way.store(false, Relaxed);
    }
}

/// Whether the items that moved away from a server were copied, or were left on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Copied,
    /// The server cannot list its keys, or their new owners cannot accept copies.
    LeftThere,
}

/// A pool whose keys are copied to their owners in the ring `after`.
pub(crate) struct Copied {
    pub moving: Arc<Moving>,
    pub after: Arc<KeyRing>,
    pub targets: Vec<Arc<Server>>,
}

/// Starts the copy thread. It skips keys for which the old owner has missed a write. If the thread cannot
/// start, keys are still copied when clients read them.
pub(crate) fn start(
    pools: Vec<Copied>,
    rate: Option<u32>,
    tls: &Tls,
    invalidations: &Arc<Ledger>,
    copying: &Arc<Copying>,
) {
    let under_way = UnderWay::begin(copying);
    let (tls, copying) = (tls.clone(), Arc::clone(copying));
    let invalidations = Arc::clone(invalidations);
    let started = std::thread::Builder::new()
        .name("router-copy".to_owned())
        .spawn(move || {
            let _under_way = under_way;
            let sources = pools.into_iter().map(Arc::new).flat_map(|pool| {
                let places = 0..pool.moving.servers.len();
                places
                    .map(move |place| (Arc::clone(&pool), place))
                    .collect::<Vec<_>>()
            });
            let all = Arc::clone(&copying);
            let work = sources.map(|(pool, place)| {
                let source = Source {
                    pool,
                    place,
                    rate,
                    tls: tls.clone(),
                    invalidations: Arc::clone(&invalidations),
                    copying: Arc::clone(&copying),
                };
                async move { source.copy().await }
            });
            match run_all(work) {
                Ok(outcomes) if outcomes.contains(&Outcome::LeftThere) => all.stay_open(),
                Ok(_) => {}
                Err(error) => warn!(%error, "no items are copied in the background"),
            }
        });
    if let Err(error) = started {
        warn!(%error, "no items are copied in the background");
    }
}

/// A server that keys are copied from.
struct Source {
    pool: Arc<Copied>,
    place: usize,
    rate: Option<u32>,
    tls: Tls,
    invalidations: Arc<Ledger>,
    copying: Arc<Copying>,
}

impl Source {
    async fn copy(self) -> Outcome {
        let server = Arc::clone(&self.pool.moving.servers[self.place]);
        let name = &server.name;
        loop {
            match self.copy_list(&server).await {
                Ok(Copies { taken: false, .. }) => return Outcome::LeftThere,
                Ok(Copies { copied, left: 0, .. }) => {
                    info!(
                        server = name,
                        copied, "all items that moved to other servers are copied"
                    );
                    return Outcome::Copied;
                }
                Ok(Copies { copied, left, .. }) => {
                    warn!(
                        server = name,
                        copied, left, "a server that should receive items does not answer"
                    );
                }
                // Keys are still copied when clients read them.
                Err(InspectError::Refused(_)) => {
                    learn(&server, Lack::KeyLists, true);
                    return Outcome::LeftThere;
                }
                Err(error) => {
                    warn!(server = name, %error, "some items were not copied in the background: clients get them from the old server or as misses");
                    return Outcome::Copied;
                }
            }
            if self.copying.stopped.load(Relaxed) {
                return Outcome::Copied;
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Lists all keys of the server and copies those that move.
    async fn copy_list(&self, server: &Server) -> Result<Copies, InspectError> {
        let mut connection = open(server, &self.tls).await?;
        if !connection
            .version()
            .await?
            .is_some_and(Version::has_meta_commands)
        {
            // Without meta commands, the server cannot report an item's TTL.
            learn(server, Lack::MetaCommands, true);
            return Ok(Copies {
                taken: false,
                ..Copies::default()
            });
        }
        let stats = connection.stats().await?;
        let number = |name: &str| stats.get(name).and_then(|number| number.parse::<u64>().ok());
        let items = number("curr_items").unwrap_or(0);
        self.copying.items.fetch_add(items, Relaxed);
        // The server's clock may differ from ours.
        let its_time = number("time").unwrap_or_else(|| clock::unix().as_secs());
        let list = KeyList::begin(connection).await?;
        let list = Mutex::new(List { list, its_time });
        // Concurrent batches overlap reads from the old owner with writes to the new one.
        let concurrency = if self.rate.is_some() { COPIES_AT_ONCE } else { 1 };
        let copies = (0..concurrency).map(|_| Box::pin(self.copy_batches(server, &list, concurrency)));
        let mut all = Copies::default();
        for copy in join_all(copies.collect()).await {
            let Copies { copied, left, taken } = copy?;
            all.copied += copied;
            all.left += left;
            all.taken &= taken;
        }
        Ok(all)
    }

    /// Copies batches from `list` until it ends. `concurrency` is the number of tasks that do this
    /// concurrently.
    async fn copy_batches(
        &self,
        server: &Server,
        list: &Mutex<List>,
        concurrency: u32,
    ) -> Result<Copies, InspectError> {
        let mut from = open(server, &self.tls).await?;
        let mut to: HashMap<usize, NewOwner> = HashMap::new();
        let mut all = Copies::default();
        loop {
            let batch = self.next_batch(server, &mut *list.lock().await).await?;
            if batch.is_empty() {
                return Ok(all);
            }
            let began = clock::now();
            let count = u32::try_from(batch.len()).unwrap_or(u32::MAX);
            let mut of_each: HashMap<usize, Vec<Listed>> = HashMap::new();
            for (target, item) in batch {
                of_each.entry(target).or_default().push(item);
            }
            for (target, items) in of_each {
                let count = items.len();
                match self.copy_items(&mut from, (&mut to, target), items).await {
                    Ok(Some(stored)) => all.copied += stored,
                    Ok(None) => all.taken = false,
                    Err(_) => {
                        to.remove(&target);
                        all.left += count;
                    }
                }
            }
            let took = began.elapsed();
            let rest = match self.rate {
                Some(rate) => (Duration::from_secs(1) * count * concurrency / rate).saturating_sub(took),
                None => took * RESTS / WORKS,
            };
            // Even a sleep of zero would take a millisecond.
            if !rest.is_zero() {
                tokio::time::sleep(rest).await;
            }
        }
    }

    /// The next listed items to copy, each with its target server. Empty at the end of the list.
    async fn next_batch(&self, server: &Server, list: &mut List) -> io::Result<Vec<(usize, Listed)>> {
        // At least ten batches per second, to keep a low rate smooth.
        let whole = self
            .rate
            .map_or(BATCH, |rate| BATCH.min((rate / 10).max(1) as usize));
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while !self.copying.stopped.load(Relaxed) {
            let Some(line) = list.list.next().await? else {
                break;
            };
            let line = &line[..];
            self.copying.looked_at.fetch_add(1, Relaxed);
            if let Some(key) = listed_key(line)
                && !is_record(&key)
                && let Some(target) = self.target(&key)
                && !self.invalidations.has(server, &key)
            {
                bytes += listed_number(line, b" size=").unwrap_or(0);
                let item = Listed {
                    request: OwnedRequest::sample(Op::Get, &key),
                    class: listed_number(line, b" cls="),
                    idle: listed_number(line, b" la=")
                        .map(|last_used| list.its_time.saturating_sub(last_used)),
                };
                batch.push((target, item));
            }
            if batch.len() == whole || bytes > BATCH_BYTES {
                break;
            }
        }
        Ok(batch)
    }

    /// The index of the key's new owner, if the key moves away from this server.
    fn target(&self, key: &[u8]) -> Option<usize> {
        let Copied { moving, after, .. } = &*self.pool;
        let is_mine = moving.old_owner(key, after) == Some(self.place) && moving.is_up_to_date(key);
        is_mine.then(|| after.placing().owner(key))
    }

    /// Claims keys at their new owner, reads the claimed ones from the old owner, and stores them. Returns
    /// how many were stored, or `None` if the new owner does not support claims.
    async fn copy_items(
        &self,
        from: &mut Connection,
        (to, target): (&mut HashMap<usize, NewOwner>, usize),
        items: Vec<Listed>,
    ) -> io::Result<Option<u64>> {
        let moving = &self.pool.moving;
        let to = match to.entry(target) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(NewOwner::open(&self.pool.targets[target], &self.tls).await?),
        };
        if !to.holds_claims {
            return Ok(None);
        }
        let listed = items.len();
        let keys = to.would_keep(items).await?;
        moving
            .counters
            .cold
            .fetch_add((listed - keys.len()) as u64, Relaxed);
        let to = &mut to.connection;
        let claims = keys.iter().map(|key| key.claim_missing(LEASE));
        let claims = ask_all(to, claims.collect()).await?;
        let claimed: Vec<(OwnedRequest, u64)> = keys
            .into_iter()
            .zip(claims)
            .filter_map(|(key, reply)| {
                let claimed = reply.filter(|reply| reply.kind() == Kind::Stored)?;
                Some((key, claimed.meta_flag(b'c').filter(|lease| *lease != 0)?))
            })
            .collect();
        // We now hold claims, and must fill or release each one.
        let ended = async {
            // Skip keys that are not up to date on the old owner: a write may have missed that server before
            // the key was claimed.
            let reads = claimed
                .iter()
                .map(|(key, _)| key.read_item().filter(|_| moving.is_up_to_date(&key.key)));
            let found = ask_all(from, reads.collect()).await.unwrap_or_default();
            let mut found = found.into_iter();
            let ends = claimed.iter().map(|(key, lease)| {
                let item = found.next().flatten().and_then(|reply| reply.item());
                let value = item.and_then(|item| Some((item.flags, item.exptime(unix())?, item.data)));
                let copy = value.and_then(|value| key.store_under(*lease, &value));
                copy.or_else(|| key.give_back(*lease))
            });
            let ends: Vec<Option<OwnedRequest>> = ends.collect();
            let sizes: Vec<usize> = ends
                .iter()
                .map(|end| end.as_ref().map_or(0, |end| end.wire.len()))
                .collect();
            let replies = ask_all(to, ends).await?;
            Ok::<_, io::Error>(replies.into_iter().zip(sizes))
        };
        let ended = ended.await.inspect_err(|_| moving.lose_claim())?;
        let mut copied = 0;
        for (reply, size) in ended {
            match reply.map(|reply| reply.kind()) {
                Some(Kind::Stored) => {
                    copied += 1;
                    moving.counters.stored.fetch_add(1, Relaxed);
                    moving.counters.copied_bytes.fetch_add(size as u64, Relaxed);
                }
                Some(Kind::ServerError) => moving.lose_claim(),
                _ => {
                    moving.counters.refused.fetch_add(1, Relaxed);
                }
            }
        }
        Ok(Some(copied))
    }
}

/// The result of copying one server's key list.
#[derive(Debug)]
struct Copies {
    copied: u64,
    /// Items that were not copied because a new owner did not answer.
    left: usize,
    /// Whether all the servers that the keys move to accept copied items.
    taken: bool,
}

impl Default for Copies {
    fn default() -> Self {
        Self {
            copied: 0,
            left: 0,
            taken: true,
        }
    }
}

/// A server's key listing.
struct List {
    list: KeyList<Connection>,
    /// The server's clock when the listing began, in Unix seconds.
    its_time: u64,
}

/// An item from a server's key listing.
struct Listed {
    request: OwnedRequest,
    class: Option<u64>,
    /// Seconds since the item was last accessed.
    idle: Option<u64>,
}

/// A server that keys move to.
struct NewOwner {
    connection: Connection,
    holds_claims: bool,
    /// The server's eviction statistics, by slab class.
    evictions: HashMap<u64, Evictions>,
    looked: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Evictions {
    count: u64,
    /// Idle time in seconds of the items that are being evicted. `None` if there are no evictions.
    idle: Option<u64>,
}

impl NewOwner {
    async fn open(server: &Server, tls: &Tls) -> io::Result<Self> {
        let mut connection = open(server, tls).await?;
        let has_meta = connection
            .version()
            .await?
            .is_some_and(Version::has_meta_commands);
        learn(server, Lack::MetaCommands, !has_meta);
        let mut holds_claims = has_meta;
        if has_meta {
            let settings = connection.stats_of(b"settings").await.unwrap_or_default();
            holds_claims = settings.get("cas_enabled").is_none_or(|enabled| enabled != "no");
            learn(server, Lack::CasUniques, !holds_claims);
        }
        Ok(Self {
            connection,
            holds_claims,
            evictions: HashMap::new(),
            looked: None,
        })
    }

    /// Drops items that would evict more recently used ones from a full server.
    async fn would_keep(&mut self, items: Vec<Listed>) -> io::Result<Vec<OwnedRequest>> {
        let now = clock::now();
        if self.looked.is_none_or(|looked| now >= looked + EVICTIONS_LOOK) {
            self.look().await?;
            self.looked = Some(now);
        }
        let is_kept = |item: &Listed| {
            let evictions = item.class.and_then(|class| self.evictions.get(&class));
            let evicted = evictions.and_then(|evictions| evictions.idle);
            item.idle
                .zip(evicted)
                .is_none_or(|(idle, evicted)| idle <= evicted)
        };
        let kept = items.into_iter().filter(is_kept);
        Ok(kept.map(|item| item.request).collect())
    }

    async fn look(&mut self) -> io::Result<()> {
        let stats = self.connection.stats_of(b"items").await?;
        let number = |class: u64, name: &str| {
            let said = stats.get(&format!("items:{class}:{name}"))?;
            said.parse::<u64>().ok()
        };
        let classes = stats.keys().filter_map(|name| {
            let class = name.strip_prefix("items:")?.strip_suffix(":evicted")?;
            class.parse().ok()
        });
        self.evictions = classes
            .map(|class| {
                let count = number(class, "evicted").unwrap_or(0);
                let before = self.evictions.get(&class).map_or(count, |before| before.count);
                let idle = number(class, "evicted_time").filter(|_| count > before);
                (class, Evictions { count, idle })
            })
            .collect();
        Ok(())
    }
}

/// Pipelines the requests and returns their replies in order. A `None` request yields `None`.
async fn ask_all(
    connection: &mut Connection,
    requests: Vec<Option<OwnedRequest>>,
) -> io::Result<Vec<Option<Reply>>> {
    for request in requests.iter().flatten() {
        connection.queue_spelled(&request.wire, request.expect);
    }
    let mut replies = Vec::with_capacity(requests.len());
    for request in requests {
        replies.push(match request {
            Some(_) => {
                let client::Reply { kind, bytes } = connection.reply().await?;
                Some(Reply::Said { kind, bytes })
            }
            None => None,
        });
    }
    Ok(replies)
}

/// Parses the number after `name`, such as ` size=`, in a line of a key listing.
fn listed_number(line: &[u8], name: &[u8]) -> Option<u64> {
    let from = memchr::memmem::find(line, name)? + name.len();
    let digits = line[from..]
        .iter()
        .take_while(|byte| byte.is_ascii_digit())
        .count();
    std::str::from_utf8(&line[from..from + digits]).ok()?.parse().ok()
}
