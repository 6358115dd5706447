//! One server's replayer: the shell around `ReadLease` and what is pending for it. It replays that over a connection of its
//! own. Where several routers share a replicated pool, it also looks for the others' stale flags, and sets ours.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use client::ReplyKind;
use protocol::{Exptime, FlushAll, Get, Key, Keys, Request, Response, Store, StoreVerb};
use servers::clock;
use servers::health::tko;
use servers::plain::{Connection, connection};
use servers::proxy::{self, ServerKind};
use servers::server::Server;
use servers::tls::Tls;
use tokio::time::{sleep, timeout};
use tracing::{debug, error, info};

use super::delete_backlog::{EVERYTHING, ReplayBatch};
use super::read_lease::ReadLease;
use super::{Ledger, ServerBacklog, micros, stale_flags};

/// Deletes sent before their replies are read.
const BATCH: usize = 500;
/// A server for which deleting keys one by one would take longer than this is emptied instead, unless it is a proxy.
const REPLAY_MAX_SECONDS: u64 = 30;
/// The longest that a replica may take to answer the replayer where no lease says less.
const PATIENCE_MAX: Duration = Duration::from_secs(1);
/// Some memcacheds keep from a `flush_all` what was stored in the second of its arrival: nothing may have been under way for
/// so long.
const FLUSH_QUIET: Duration = Duration::from_secs(2);
/// Writes that a server has neither answered nor dropped for so long are taken for lost. Nothing is replayed before.
const UNDER_WAY_MAX: Duration = Duration::from_secs(300);
/// How often an invalidation is looked at while it cannot be replayed yet.
const TICK_MAX: Duration = Duration::from_millis(50);
/// The cas unique of every item of a server that has none.
const NO_CAS: u64 = 0;
/// How long the lock of the flags outlives a router that ended while it held it.
const LOCK_SECONDS: i64 = 3;
/// Tries to change flags that other routers change at the same time, before others get their turn.
const FLAG_TRIES: usize = 8;

/// What all replayers work with.
#[derive(Debug)]
pub struct ReplayContext {
    pub invalidations: Arc<Ledger>,
    pub tls: Tls,
}

pub(crate) struct Replayer {
    pub context: Arc<ReplayContext>,
    /// How long a look for stale flags is good for, if there are any: see [`super::BacklogConfig::lease`].
    pub lease: Option<Duration>,
    /// All of the pool, by the names that its routers agree on; this replayer's is at `at`.
    pub servers: Rc<[Arc<Server>]>,
    pub replicas: Rc<[Arc<ServerBacklog>]>,
    pub watch: Rc<RefCell<ReadLease>>,
    pub at: usize,
    /// Per replica, the last [`ServerBacklog::discarded`] that this server's stale flags were cleared for.
    pub discarded: RefCell<Vec<u64>>,
    /// What the server is, once it has been asked over the connection in use.
    pub kind: Cell<Option<ServerKind>>,
}

/// How the deletes that are pending for a server are replayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReplayPlan {
    OneByOne,
    /// By one `flush_all`.
    Flush,
    /// Not at all: the server is a proxy, and which keys it missed is not known any more. A `flush_all` would empty every server
    /// behind it.
    Drop,
}

impl ReplayPlan {
    /// The plan for so many pending deletes; `everything`: one of them stands for all keys.
    const fn new(kind: ServerKind, (depth, everything): (u64, bool), replay_rate: u32) -> Self {
        match kind {
            ServerKind::Proxy if everything => Self::Drop,
            ServerKind::Proxy => Self::OneByOne,
            ServerKind::Cache if everything || is_long(depth, replay_rate) => Self::Flush,
            ServerKind::Cache => Self::OneByOne,
        }
    }
}

/// Whether so many deletes would take too long one by one.
const fn is_long(depth: u64, replay_rate: u32) -> bool {
    depth > replay_rate as u64 * REPLAY_MAX_SECONDS
}

/// Since when the replica has answered all there is, as far as this router can tell.
struct QuietPeriod {
    since: u64,
    troubles: (u64, u64),
    /// Since when writes have been under way that nobody waits for.
    under_way_since: Option<u64>,
}

impl QuietPeriod {
    /// Takes note of how often writes were lost and how many are under way; how long it has been quiet since then.
    fn look(&mut self, troubles: (u64, u64), now: u64) -> u64 {
        let is_under_way = troubles.1 > 0;
        self.under_way_since = self.under_way_since.or(Some(now)).filter(|_| is_under_way);
        let is_waited_for = self
            .under_way_since
            .is_some_and(|since| now < since + micros(UNDER_WAY_MAX));
        if troubles != self.troubles || is_waited_for {
            self.troubles = troubles;
            self.since = now;
        }
        now - self.since
    }
}

impl Replayer {
    fn invalidations(&self) -> &Ledger {
        &self.context.invalidations
    }

    fn replica(&self) -> &ServerBacklog {
        &self.replicas[self.at]
    }

    fn server(&self) -> &Server {
        &self.servers[self.at]
    }

    /// Whether there is anything to look at: stale flags of others, or invalidations.
    fn has_business(&self) -> bool {
        self.lease.is_some() || self.replica().has_pending()
    }

    fn patience(&self) -> Duration {
        let lease = self.lease.unwrap_or(PATIENCE_MAX);
        lease.clamp(Duration::from_millis(20), PATIENCE_MAX)
    }

    /// How long a batch of deletes may take.
    fn reply_patience(&self) -> Duration {
        self.server().server_timeout.max(PATIENCE_MAX)
    }

    pub(crate) async fn run(self) {
        let mut failures = 0_u32;
        while self.has_business() {
            let opening = connection(self.server(), &self.context.tls, self.reply_patience());
            let opened = timeout(self.patience(), opening).await.map_err(io::Error::from);
            let error = match opened.flatten() {
                Ok(connection) => {
                    let started = clock::micros();
                    match self.serve_replica(connection).await {
                        Ok(()) => continue,
                        Err(error) => {
                            if clock::micros() - started > micros(tko::PAUSE_MAX) {
                                failures = 0;
                            }
                            error
                        }
                    }
                }
                Err(error) => error,
            };
            debug!(server = %self.server().name, %error, "cannot send pending deletes: the server does not answer");
            self.watch.borrow_mut().down(self.at);
            self.judge();
            let pause = tko::pause_after(failures, rand::random::<f64>());
            failures = failures.saturating_add(1);
            sleep(pause).await;
        }
    }

    /// Looks after the replica until it fails, or there is no more to do.
    async fn serve_replica(&self, mut connection: Connection) -> io::Result<()> {
        self.kind.set(None);
        if self.replica().has_pending() {
            // A proxy's own `stats` say nothing about the servers behind it.
            let may_be_new = match self.server_kind().await {
                Ok(kind) => kind == ServerKind::Cache,
                // It answers, but not as any server that is known. Deletes are all that it gets.
                Err(error) if error.kind() == io::ErrorKind::Other => false,
                Err(error) => return Err(error),
            };
            if may_be_new && self.began_anew(&mut connection).await? {
                return Ok(());
            }
        }
        let mut quiet_period = QuietPeriod {
            since: clock::micros(),
            troubles: self.troubles(),
            under_way_since: None,
        };
        while self.has_business() {
            let asked_at = clock::micros();
            timeout(self.patience(), self.look(&mut connection, asked_at))
                .await
                .map_err(io::Error::from)??;
            self.judge();
            let every = match self.lease {
                Some(lease) => lease / 4,
                None => TICK_MAX,
            };
            if self.replica().has_pending() {
                let until = asked_at + micros(every);
                if self.replay(&mut connection, &mut quiet_period, until).await? {
                    continue;
                }
            }
            let pause = if self.replica().has_pending() {
                every.min(TICK_MAX)
            } else {
                every
            };
            tokio::select! {
                () = sleep(pause) => {}
                () = self.replica().wake.notified() => {}
            }
        }
        Ok(())
    }

    /// What went wrong between this router and the replica, and what may still arrive there.
    fn troubles(&self) -> (u64, u64) {
        self.invalidations()
            .troubles
            .get()
            .map_or((0, 0), |known| known.troubles(self.server()))
    }

    /// Whether everything that was ever sent to the replica has arrived or never will.
    fn is_quiet(&self, quiet_period: &mut QuietPeriod) -> bool {
        self.quiet_for(quiet_period) >= micros(self.invalidations().limits.quiet_period)
    }

    /// How long nothing has been under way that nobody waits for, in microseconds.
    fn quiet_for(&self, quiet_period: &mut QuietPeriod) -> u64 {
        quiet_period.look(self.troubles(), clock::micros())
    }

    async fn server_kind(&self) -> io::Result<ServerKind> {
        if let Some(kind) = self.kind.get() {
            return Ok(kind);
        }
        let kind = timeout(
            self.reply_patience(),
            proxy::kind(self.server(), &self.context.tls),
        )
        .await
        .map_err(io::Error::from)
        .flatten()?;
        self.kind.set(Some(kind));
        Ok(kind)
    }

    /// Prepares what is pending for being replayed: either as keys, or as a flush of a server that may be flushed.
    async fn prepare(&self) -> io::Result<()> {
        let (invalidations, replica) = (self.invalidations(), self.replica());
        let rate = invalidations.limits.replay_rate;
        let (depth, everything) = invalidations.backlog(replica);
        if !everything && !is_long(depth, rate) {
            return Ok(());
        }
        match ReplayPlan::new(self.server_kind().await?, (depth, everything), rate) {
            ReplayPlan::OneByOne => {}
            ReplayPlan::Flush if everything => {}
            ReplayPlan::Flush => invalidations.enqueue(replica, EVERYTHING, None),
            ReplayPlan::Drop => {
                error!(
                    server = %self.server().name,
                    "this server is a proxy, and which keys it missed deletes of is not known (it missed a flush_all, --spool-limit was \
                     reached, or the spool is damaged). It is not flushed, since that would empty every server behind it. Old values \
                     may be read there until they expire: flush the servers behind it if that matters"
                );
                invalidations.drop_pending(replica);
            }
        }
        Ok(())
    }

    /// Replays until nothing is pending or `until` has come. True: there is more to do at once.
    async fn replay(
        &self,
        connection: &mut Connection,
        quiet_period: &mut QuietPeriod,
        until: u64,
    ) -> io::Result<bool> {
        let (invalidations, replica) = (self.invalidations(), self.replica());
        // Another pool may have the same server.
        let Ok(_turn) = replica.replaying.try_lock() else {
            return Ok(false);
        };
        while self.is_quiet(quiet_period) {
            let started = clock::now();
            self.prepare().await?;
            let batch = invalidations.take(replica, BATCH);
            if batch == ReplayBatch::Everything && self.kind.get() != Some(ServerKind::Cache) {
                // The limit was reached just now: first it has to be known whether the server may be flushed.
                invalidations.end_replay(replica, false);
                return Ok(true);
            }
            // A write may have gone astray between the look and the taking: then its invalidation is among those taken.
            let quiet_for = self.quiet_for(quiet_period);
            let is_early = batch == ReplayBatch::Everything && quiet_for < micros(FLUSH_QUIET);
            if is_early || !self.is_quiet(quiet_period) {
                invalidations.end_replay(replica, false);
                return Ok(false);
            }
            let count = match &batch {
                ReplayBatch::Nothing => return Ok(false),
                ReplayBatch::Everything => 1,
                ReplayBatch::Keys(keys) => keys.len(),
            };
            let delivered = timeout(self.reply_patience(), deliver(connection, &batch))
                .await
                .map_err(io::Error::from)
                .flatten();
            // While their replay is on the way they are made pending anew, so that they outlast it.
            let refused = delivered.as_deref().unwrap_or_default();
            for key in refused {
                invalidations.enqueue(replica, key, None);
            }
            let all_refused = refused.len() == count;
            let any_refused = !refused.is_empty();
            invalidations.end_replay(replica, delivered.is_ok());
            delivered?;
            if all_refused {
                return Err(io::Error::other("it refuses the deletes"));
            }
            if any_refused {
                return Ok(false);
            }
            if !replica.has_pending() {
                info!(server = %self.server().name, "the server has all its pending deletes");
                return Ok(true);
            }
            let share = u32::try_from(count).unwrap_or(u32::MAX);
            let rate = invalidations.limits.replay_rate.max(1);
            tokio::time::sleep_until((started + Duration::from_secs(1) * share / rate).into()).await;
            if clock::micros() >= until {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the server is empty because it was started after all that it missed: then nothing has to be deleted, and nothing is
    /// on its way from before. If so, nothing is pending any more.
    async fn began_anew(&self, connection: &mut Connection) -> io::Result<bool> {
        let (invalidations, replica) = (self.invalidations(), self.replica());
        let Some((sequence, missed_unix)) = invalidations.newest(replica) else {
            return Ok(false);
        };
        let stats = timeout(self.reply_patience(), connection.stats())
            .await
            .map_err(io::Error::from)
            .flatten()?;
        let number = |name: &str| stats.get(name)?.parse::<u64>().ok();
        let (Some(0), Some(uptime)) = (number("curr_items"), number("uptime")) else {
            return Ok(false);
        };
        // Both clocks count whole seconds.
        if clock::unix().as_secs() <= missed_unix + uptime + 1 {
            return Ok(false);
        }
        info!(server = %self.server().name, "the server has restarted and is empty: its pending deletes are not needed");
        invalidations.need_no_replay(replica, sequence);
        Ok(!replica.has_pending())
    }

    /// Asks which replicas are flagged stale, and sets or takes away our own stale flags. Without stale flags only whether it answers.
    async fn look(&self, connection: &mut Connection, mut asked_at: u64) -> io::Result<()> {
        if self.lease.is_none() {
            connection.queue(&Request::Version);
            return connection.expect(&[ReplyKind::Version]).await;
        }
        let router = &self.invalidations().router_id;
        for _ in 0..FLAG_TRIES {
            let found = stale_flags_of(connection).await?;
            let stored = found.as_ref().map_or("", |(value, _)| value.as_str());
            let discarded: Vec<u64> = self
                .replicas
                .iter()
                .map(|replica| replica.discarded.load(Ordering::Acquire))
                .collect();
            let cleared = self.cleared(stored, &discarded);
            let value = cleared.as_deref().unwrap_or(stored);
            let names = self.servers.iter().map(|server| server.name.as_str());
            let pending = self.replicas.iter().map(|replica| replica.has_pending());
            let wanted: Vec<(&str, bool)> = names.zip(pending).collect();
            let flagged_stale: Vec<bool> = wanted
                .iter()
                .map(|(server, _)| {
                    stale_flags::of_others(value, router).any(|mark| stale_flags::names(mark, server))
                })
                .collect();
            let own: Vec<bool> = wanted
                .iter()
                .map(|(server, wanted)| *wanted && stale_flags::has(value, router, server))
                .collect();
            self.watch
                .borrow_mut()
                .answered(self.at, asked_at, clock::micros(), flagged_stale.clone(), &own);
            let changed = match (stale_flags::changed(value, router, &wanted).or(cleared), &found) {
                (Some(changed), _) => changed,
                // An item that is there is a hit for the server's statistics, one that is not a miss.
                (None, None) => String::new(),
                (None, Some(_)) => {
                    self.discarded.replace(discarded);
                    return Ok(());
                }
            };
            if changed.len() > stale_flags::VALUE_MAX_BYTES {
                return Err(io::Error::other("too many marks"));
            }
            let is_stored = match found {
                Some((stored, NO_CAS)) => swap_under_lock(connection, &stored, &changed).await?,
                Some((_, cas)) => {
                    store_item(connection, StoreVerb::Cas(cas), (stale_flags::KEY, 0), &changed).await?
                }
                None => store_item(connection, StoreVerb::Add, (stale_flags::KEY, 0), &changed).await?,
            };
            if is_stored {
                let own: Vec<bool> = wanted.iter().map(|(_, wanted)| *wanted).collect();
                self.watch
                    .borrow_mut()
                    .answered(self.at, asked_at, clock::micros(), flagged_stale, &own);
                self.discarded.replace(discarded);
                return Ok(());
            }
            // Another router was faster.
            asked_at = clock::micros();
        }
        Ok(())
    }

    /// The stale flags without anybody's of replicas that the operator has discarded since the last time.
    fn cleared(&self, value: &str, discarded: &[u64]) -> Option<String> {
        let known = self.discarded.borrow();
        let mut cleared = None;
        for (at, server) in self.servers.iter().enumerate() {
            if known.get(at) != discarded.get(at) {
                let value = cleared.as_deref().unwrap_or(value);
                cleared = stale_flags::cleared(value, &server.name).or(cleared);
            }
        }
        cleared
    }

    /// Draws the conclusions for all replicas of the pool.
    fn judge(&self) {
        if self.lease.is_none() {
            return;
        }
        let watch = self.watch.borrow();
        let now = clock::micros();
        for (at, replica) in self.replicas.iter().enumerate() {
            let Some(readable) = watch.readable(at) else {
                // What was found before this replayer was started is good for its lease.
                continue;
            };
            if readable.flagged_stale && !replica.flagged_stale.swap(true, Ordering::Relaxed) {
                info!(server = %self.servers[at].name, "another router has pending deletes for this server: no reads from it until they are applied");
            }
            if !readable.flagged_stale {
                replica.flagged_stale.store(false, Ordering::Relaxed);
            }
            if readable.until > 0 && !readable.with_quorum {
                replica.without_quorum.fetch_add(1, Ordering::Relaxed);
            }
            replica.read_until(readable.until);
            if replica.has_pending()
                && let Some(in_force) = watch.in_force(at, now)
                && in_force.from <= now
            {
                self.invalidations().announce(replica, in_force.most);
            }
        }
    }
}

/// Sends what is pending. The keys whose deletes the server answered with an error: a proxy does so while the server of those keys is
/// down, and carries out the others.
async fn deliver(connection: &mut Connection, batch: &ReplayBatch) -> io::Result<Vec<Arc<[u8]>>> {
    let keys = match batch {
        ReplayBatch::Nothing => return Ok(Vec::new()),
        ReplayBatch::Everything => {
            let (delay, noreply) = (None, false);
            connection.queue(&Request::FlushAll(FlushAll { delay, noreply }));
            connection.expect(&[ReplyKind::Ok]).await?;
            return Ok(Vec::new());
        }
        ReplayBatch::Keys(keys) => keys,
    };
    // A key that no request can name is held by no server.
    let asked: Vec<&Arc<[u8]>> = keys.iter().filter(|key| connection.queue_delete(key)).collect();
    let mut refused = Vec::new();
    for key in asked {
        let reply = connection.reply().await?;
        match reply.kind {
            ReplyKind::Deleted | ReplyKind::NotFound => {}
            ReplyKind::ServerError => refused.push(Arc::clone(key)),
            _ => return Err(reply.unexpected()),
        }
    }
    Ok(refused)
}

/// The item of stale flags and its cas unique, if there is one.
async fn stale_flags_of(connection: &mut Connection) -> io::Result<Option<(String, u64)>> {
    let request = Request::Get(Get {
        with_cas: true,
        touch: None,
        keys: Keys::one(stale_flags::KEY).expect("written without a blank"),
    });
    let reply = connection.ask(&request).await?;
    match (reply.kind, reply.responses().next()) {
        (ReplyKind::Miss, _) => Ok(None),
        (
            ReplyKind::Hit,
            Some(Response::Value {
                data, cas: Some(cas), ..
            }),
        ) => Ok(Some((String::from_utf8_lossy(data).into_owned(), cas))),
        _ => Err(reply.unexpected()),
    }
}

/// Replaces the stale flags `old` of a server without cas uniques (`memcached -C`), which refuses every `cas`. A second item is the
/// lock: one router at a time. False if another router has the lock, or has changed the flags.
async fn swap_under_lock(connection: &mut Connection, old: &str, new: &str) -> io::Result<bool> {
    let lock = (stale_flags::LOCK, LOCK_SECONDS);
    if !store_item(connection, StoreVerb::Add, lock, "").await? {
        return Ok(false);
    }
    let found = stale_flags_of(connection).await?;
    let is_unchanged = found.is_some_and(|(found, _)| found == old);
    let is_stored =
        is_unchanged && store_item(connection, StoreVerb::Set, (stale_flags::KEY, 0), new).await?;
    connection.queue_delete(stale_flags::LOCK.as_bytes());
    connection
        .expect(&[ReplyKind::Deleted, ReplyKind::NotFound])
        .await?;
    Ok(is_stored)
}

/// Stores an item that lives for so many seconds, or for ever with 0. False if `verb` forbids it.
async fn store_item(
    connection: &mut Connection,
    verb: StoreVerb,
    (key, seconds): (Key<'_>, i64),
    data: &str,
) -> io::Result<bool> {
    let request = Request::Store(Store {
        verb,
        key,
        flags: 0,
        exptime: Exptime(seconds),
        data: data.as_bytes(),
        noreply: false,
    });
    let reply = connection.ask(&request).await?;
    match reply.kind {
        ReplyKind::Stored => Ok(true),
        ReplyKind::Exists | ReplyKind::NotStored | ReplyKind::NotFound => Ok(false),
        _ => Err(reply.unexpected()),
    }
}

/// Reports writes to a server whose fate is unknown.
pub trait WriteTroubles: std::fmt::Debug + Send + Sync {
    /// How often writes to `server` were lost, and how many abandoned writes it may still carry out.
    fn troubles(&self, server: &Server) -> (u64, u64);
}

#[cfg(test)]
mod tests {
    use super::{QuietPeriod, ReplayPlan, ServerKind, UNDER_WAY_MAX, micros};

    #[test]
    fn a_proxy_is_never_flushed() {
        for (backlog, cache, proxy) in [
            ((300, false), ReplayPlan::OneByOne, ReplayPlan::OneByOne),
            ((301, false), ReplayPlan::Flush, ReplayPlan::OneByOne),
            ((1, true), ReplayPlan::Flush, ReplayPlan::Drop),
        ] {
            assert_eq!(
                ReplayPlan::new(ServerKind::Cache, backlog, 10),
                cache,
                "{backlog:?}"
            );
            assert_eq!(
                ReplayPlan::new(ServerKind::Proxy, backlog, 10),
                proxy,
                "{backlog:?}"
            );
        }
    }

    #[test]
    fn it_is_quiet_once_nothing_is_under_way_that_could_arrive_late() {
        let mut quiet = QuietPeriod {
            since: 0,
            troubles: (0, 0),
            under_way_since: None,
        };
        assert_eq!(quiet.look((0, 0), 10), 10);
        assert_eq!(quiet.look((0, 1), 20), 0);
        assert_eq!(quiet.look((0, 1), 30), 0, "it may still take effect");
        assert_eq!(quiet.look((1, 0), 40), 0, "a connection was closed");
        assert_eq!(quiet.look((1, 0), 50), 10);
        assert_eq!(quiet.look((1, 1), 60), 0);
        let later = 60 + micros(UNDER_WAY_MAX);
        assert_eq!(quiet.look((1, 1), later - 1), 0);
        assert_eq!(quiet.look((1, 1), later), 1, "it is taken for lost");
    }
}
