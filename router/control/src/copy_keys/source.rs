//! Goes through the key list of one server, and hands the keys that move to batches.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use client::Version;
use decisions::Outcome;
use invalidation::is_routers_item;
use placement::transition::CLAIM_TTL;
use servers::key_list::{InspectError, KeyList, listed_key, open};
use servers::limited::{Lack, learn};
use servers::own_window::OwnWindow;
use servers::plain::Connection;
use servers::server::Server;
use servers::{ServerStats, clock, wait_for_read_items};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{sleep, sleep_until};
use tracing::{debug, info};

use super::batch::{Batches, Missed};
use super::hits::AllHits;
use super::listed::Listed;
use super::moves::{Moves, Need};
use super::new_owner::NewOwner;
use super::progress::Copying;
use super::seen::Seen;
use super::unlisted;
use crate::progress_log::progress;
use crate::shared::Shared;
use proxy::route::engine::task::join_all;
use proxy::route::pool::hash::ring::KeyRing;
use proxy::route::pool::transition::Moving;

/// The limits of a batch for one server: the number of keys, and the approximate bytes.
const BATCH: usize = 500;
const BATCH_BYTES: u64 = 1 << 20;
/// The most keys that a lane sorts into batches for different servers.
const SORTED_MAX: usize = 8000;
/// The batch size for keys whose sizes are unknown.
const KEYS_BATCH: usize = 100;
/// The most batches from one server that are under way. They overlap reads from it with writes to the new owners.
const LANES_MAX: usize = 3;
/// The connections that all copies of a router may have, unless one lane needs more.
const CONNECTIONS_MAX: usize = 256;
/// A server counts as at least this many connections, which limits the memory for lists and batches.
const CONNECTIONS_MIN: usize = 32;
/// Maximum number of passes over a server's key list. One pass may not be enough, because memcached skips items
/// that move between its LRU queues during the dump.
const LISTS_MAX: usize = 4;
/// A pass that has copied at most one in this many items cannot have made a server evict many.
const OVERRUN_SHARE: u64 = 1000;
/// How long a repair repeats the keys whose writes are in its way, after it has copied all others. It outlasts the placeholders
/// that a frozen server has executed late.
const CONTESTED_MAX: Duration = CLAIM_TTL.saturating_add(Duration::from_secs(2));
/// Poll interval while waiting for abandoned placeholders (placeholder items of unfinished copies) to expire.
const PLACEHOLDERS_TICK: Duration = Duration::from_millis(100);

/// A server has a window for each role. A copy enters that of its source first, so no two copies wait for each other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Source,
    Target,
}

/// What all copies of a router share.
pub(crate) struct Allowance {
    connections: Semaphore,
    /// The windows of the servers that are being read or filled, by address.
    windows: parking_lot::Mutex<BTreeMap<(String, Role), Weak<OwnWindow>>>,
    hits: Mutex<AllHits>,
}

impl Default for Allowance {
    fn default() -> Self {
        Self {
            connections: Semaphore::new(CONNECTIONS_MAX),
            windows: parking_lot::Mutex::default(),
            hits: Mutex::default(),
        }
    }
}

/// A server from which items are copied to the servers that own their keys in the new hash ring, `after`.
pub(crate) struct Source {
    pub shared: Arc<Shared>,
    pub server: Arc<Server>,
    pub moving: Arc<Moving>,
    pub after: Arc<KeyRing>,
    /// The servers of the new hash ring in ring order, each with the items that must be copied to it.
    pub targets: Vec<(Arc<Server>, Need)>,
    /// The scope and epoch number of this change of servers. A destination `cache-node` that receives it
    /// rejects work from earlier epochs.
    pub epoch: Option<(String, u64)>,
    pub copying: Arc<Copying>,
    pub allowance: Arc<Allowance>,
}

/// The result of copying one list of keys.
#[derive(Debug, Default)]
struct Pass {
    /// The number of keys to copy that no earlier pass over the server's key list had returned.
    new: usize,
    copied: u64,
    /// Why some items were not copied, though another attempt could copy them.
    failure: Option<String>,
    /// Whether copying is impossible, because a server lacks the meta commands or cas uniques that it needs.
    are_refused: bool,
    /// Whether the list lacked more than a tenth of the items that the server counts. They may also have expired.
    is_short: bool,
    /// The name of a new server that has evicted items, although its disk has room for them.
    overrun: Option<String>,
}

/// A pass over a server's key list.
struct List<'h> {
    list: KeyList<Connection>,
    /// The server's clock when the listing began, in Unix seconds.
    its_time: u64,
    /// The keys of all passes, if the server's list can skip items.
    seen: Option<&'h mut Seen>,
    is_first: bool,
    /// The examined keys that the progress includes. Those of a list that was read ahead count as they are copied.
    counted: u64,
}

impl Source {
    /// Makes one attempt to copy the moving keys off this server. `Done` means that no item worth copying is
    /// left.
    pub(crate) async fn copy(self) -> Outcome {
        let name = &self.server.name;
        let pass = match self.copy_lists().await {
            Err(InspectError::Refused(why)) => self.copy_without_list(why).await,
            pass => pass,
        };
        match pass {
            Ok(Pass {
                failure: Some(why), ..
            }) => Outcome::Failed(why),
            Ok(Pass {
                are_refused: true, ..
            }) => Outcome::Refused("a server does not accept migrated items".to_owned()),
            Ok(Pass {
                overrun: Some(name), ..
            }) => Outcome::Refused(format!(
                "{name} evicts items before it has written them to its disk"
            )),
            Ok(Pass { copied, .. }) => {
                if !self.copying.is_stopped() {
                    progress!(
                        copied == 0;
                        server = name,
                        copied, "all items that other servers need from this one are migrated"
                    );
                    self.copying.is_complete.store(true, Relaxed);
                }
                Outcome::Done
            }
            Err(InspectError::Refused(why)) => Outcome::Refused(why),
            Err(InspectError::Unreachable(error)) if invalidation::is_outdated(&error) => Outcome::Outdated,
            Err(error) => {
                debug!(server = name, %error, "a migration attempt has failed");
                Outcome::Failed(format!("{name} is down at {}", self.server.address))
            }
        }
    }

    /// Does what is possible after the server has refused its key list with the reply `why`. During a change, it waits
    /// until the keys in use have moved.
    async fn copy_without_list(&self, why: String) -> Result<Pass, InspectError> {
        learn(&self.server, Lack::KeyLists, true);
        if unlisted::is_empty(&self.shared, &self.server).await? {
            return Ok(Pass::default());
        }
        if self.epoch.is_some() && !self.is_refused_by_a_new_server().await {
            unlisted::await_reads(&self.shared, &self.allowance.hits, &self.copying).await;
        }
        Err(InspectError::Refused(format!(
            "it does not list its keys ({why})"
        )))
    }

    /// Whether a server that joins cannot take copies. Reads then move no items.
    async fn is_refused_by_a_new_server(&self) -> bool {
        for (server, _) in &self.targets {
            if self.moving.before.places_of(&server.address).is_empty()
                && self
                    .open_owner(server)
                    .await
                    .is_ok_and(|owner| !owner.holds_placeholders)
            {
                return true;
            }
        }
        false
    }

    fn moves(&self) -> Moves {
        let needs = self.targets.iter().map(|(_, need)| *need);
        Moves::new(
            Arc::clone(&self.moving.before),
            Arc::clone(&self.after),
            &self.server.address,
            needs,
        )
    }

    fn window(&self, server: &Server, role: Role) -> Arc<OwnWindow> {
        let mut windows = self.allowance.windows.lock();
        windows.retain(|_, window| window.strong_count() > 0);
        let known = windows.entry((server.address.to_string(), role)).or_default();
        known.upgrade().unwrap_or_else(|| {
            let window = Arc::new(self.shared.proxy.invalidations.own_window(server));
            *known = Arc::downgrade(&window);
            window
        })
    }

    fn batches(&self) -> Batches<'_> {
        Batches {
            window: self.window(&self.server, Role::Source),
            ledger: &self.shared.proxy.invalidations,
            server: &self.server,
            moving: &self.moving,
            copying: &self.copying,
            has_copies: self.after.has_copies(),
            is_mending: false,
        }
    }

    async fn open_owner(&self, server: &Server) -> io::Result<NewOwner> {
        let window = self.window(server, Role::Target);
        NewOwner::open(
            &self.shared.proxy.invalidations,
            server,
            self.epoch.as_ref(),
            window,
        )
        .await
    }

    /// Copies the items of `keys` from this server to the servers that need them. Keys that this server lacks
    /// are skipped.
    async fn copy_keys(&self, keys: &BTreeSet<Arc<[u8]>>) -> Result<(), Missed> {
        let connect = self.shared.proxy.invalidations.connect(&self.server, None);
        let mut from = connect.await.or(Err(Missed::Closed))?;
        let moves = self.moves();
        let mut needed = BTreeMap::<_, Vec<_>>::new();
        for key in keys {
            for target in moves.targets_of(key) {
                needed.entry(target).or_default().push(Listed {
                    key: key.to_vec(),
                    ..Listed::default()
                });
            }
        }
        let batches = Batches {
            is_mending: true,
            ..self.batches()
        };
        for (target, mut items) in needed {
            let mut to = self
                .open_owner(&self.targets[target].0)
                .await
                .or(Err(Missed::NewOwner))?;
            let mut ends_at = None;
            while !items.is_empty() && ends_at.is_none_or(|at| clock::now() < at) {
                for batch in std::mem::take(&mut items).chunks(KEYS_BATCH) {
                    if self.copying.is_stopped() || !to.holds_placeholders {
                        break;
                    }
                    let copied = batches.copy(&mut from, &mut to, batch.to_vec()).await;
                    match copied.or(Err(Missed::Closed))? {
                        Err(Missed::Contested(rest)) => items.extend(rest),
                        copied => drop(copied?),
                    }
                }
                ends_at.get_or_insert_with(|| clock::now() + CONTESTED_MAX);
            }
            if !items.is_empty() {
                let server = &self.targets[target].0.name;
                let keys = items.len();
                info!(
                    server,
                    keys, "keys that are written all the time get their replicas from these writes"
                );
            }
        }
        Ok(())
    }

    async fn copy_lists(&self) -> Result<Pass, InspectError> {
        let moves = self.moves();
        if moves.targets() == 0 {
            return Ok(Pass::default());
        }
        let Some((_, stats)) = self.visit().await? else {
            return Ok(Pass {
                are_refused: true,
                ..Pass::default()
            });
        };
        let lanes = (CONNECTIONS_MAX / 2 / (moves.targets() + 1)).clamp(1, LANES_MAX);
        let connections = (lanes * (moves.targets() + 1) + 1).clamp(CONNECTIONS_MIN, CONNECTIONS_MAX);
        let _permits = tokio::select! {
            biased;
            permits = self.allowance.connections.acquire_many(u32::try_from(connections).unwrap_or(1)) => permits,
            () = self.copying.stopped() => return Ok(Pass::default()),
        };
        let is_exact = stats.process.contents_id.is_some();
        let mut seen = (!is_exact).then(|| Seen::for_items(self.copying.items()));
        let mut copied = 0;
        let mut lists = 0;
        let mut is_first = true;
        loop {
            // An abandoned placeholder on the new server makes its key look already copied, so
            // another pass is needed after it expires.
            let has_placeholders = !self.moving.placeholders_are_over();
            let mut pass = self.copy_list(&moves, lanes, seen.as_mut(), is_first).await?;
            copied += pass.copied;
            lists += 1;
            // Any of the copies may have been evicted, so the next pass offers all keys again.
            pass.overrun.take_if(|_| pass.copied <= copied / OVERRUN_SHARE);
            let is_last = pass.failure.is_some() || pass.are_refused || self.copying.is_stopped();
            // With too many keys to remember, a second pass offers all of them to their new servers again.
            let has_forgotten = seen.as_ref().is_some_and(Seen::is_overfull);
            let is_whole = is_exact || (pass.new == 0 || has_forgotten) && lists > 1;
            let has_placeholders = has_placeholders || !self.moving.placeholders_are_over();
            if is_last || is_whole && !has_placeholders && pass.overrun.is_none() || lists == LISTS_MAX {
                return Ok(Pass { copied, ..pass });
            }
            is_first = has_placeholders || has_forgotten || pass.overrun.is_some();
            if lists == 1 && !is_exact && pass.is_short {
                tokio::select! {
                    biased;
                    () = self.copying.stopped() => {}
                    () = wait_for_read_items() => {}
                }
            }
            let until = clock::now() + CLAIM_TTL + PLACEHOLDERS_TICK;
            while !self.moving.placeholders_are_over() && !self.copying.is_stopped() && clock::now() < until {
                sleep(PLACEHOLDERS_TICK).await;
            }
        }
    }

    /// Connects to the server, and notes how many items it has. Returns `None` if it cannot report their TTLs.
    async fn visit(&self) -> io::Result<Option<(Connection, ServerStats)>> {
        let mut connection = open(&self.server, &self.shared.proxy.settings.tls).await?;
        if !connection
            .version()
            .await?
            .is_some_and(Version::has_meta_commands)
        {
            learn(&self.server, Lack::MetaCommands, true);
            return Ok(None);
        }
        let stats = ServerStats::ask(&mut connection).await?;
        self.copying.items.store(stats.items.unwrap_or(0), Relaxed);
        Ok(Some((connection, stats)))
    }

    /// Lists the keys that move, and copies them. A pass that `is_first` also copies the keys that were seen before.
    async fn copy_list(
        &self,
        moves: &Moves,
        lanes: usize,
        seen: Option<&mut Seen>,
        is_first: bool,
    ) -> Result<Pass, InspectError> {
        let Some((connection, stats)) = self.visit().await? else {
            return Ok(Pass {
                are_refused: true,
                ..Pass::default()
            });
        };
        // The server's clock may differ from ours.
        let its_time = stats.process.time.unwrap_or_else(|| clock::unix().as_secs());
        let (list, counted) = tokio::select! {
            biased;
            list = self.list(connection, &stats, moves) => list?,
            () = self.copying.stopped() => return Ok(Pass::default()),
        };
        self.copying.is_listed.store(true, Relaxed);
        let list = Mutex::new(List {
            list,
            its_time,
            seen,
            is_first,
            counted,
        });
        let pass = (0..lanes).map(|_| Box::pin(self.run_lane(&list, moves, lanes)));
        let mut all = Pass {
            is_short: counted < stats.items.unwrap_or(0) / 10 * 9,
            ..Pass::default()
        };
        for pass in join_all(pass.collect()).await {
            let pass = pass?;
            all.new += pass.new;
            all.copied += pass.copied;
            all.failure = all.failure.or(pass.failure);
            all.are_refused |= pass.are_refused;
            all.overrun = all.overrun.or(pass.overrun);
        }
        Ok(all)
    }

    /// Begins a list with all keys that move. Also returns how many keys were read ahead.
    async fn list(
        &self,
        mut connection: Connection,
        stats: &ServerStats,
        moves: &Moves,
    ) -> Result<(KeyList<Connection>, u64), InspectError> {
        if stats.forgotten().is_some() {
            match KeyList::of(connection, &moves.keys()).await {
                // The node may be older than this router's hash.
                Err(InspectError::Refused(_)) => {
                    connection = open(&self.server, &self.shared.proxy.settings.tls).await?
                }
                list => return Ok((list?, 0)),
            }
        }
        let mut list = KeyList::begin(connection).await?;
        let mut lines = 0_u64;
        let is_wanted = |line: &[u8]| {
            let is_wanted = listed_key(line).is_some_and(|key| !moves.targets_of(&key).is_empty());
            self.copying.examined.fetch_add(u64::from(!is_wanted), Relaxed);
            lines += 1;
            if lines.is_multiple_of(1 << 16) {
                self.copying.advance();
            }
            is_wanted
        };
        list.read_ahead(&self.shared.proxy.invalidations.lists_folder, is_wanted)
            .await?;
        Ok((list, lines))
    }

    /// Copies batches, one after the other, until the list ends. `lanes` such tasks share the list.
    async fn run_lane(&self, list: &Mutex<List<'_>>, moves: &Moves, lanes: usize) -> io::Result<Pass> {
        let mut from = None;
        let mut all = Pass::default();
        let copier = self.batches();
        let mut to: BTreeMap<usize, Option<NewOwner>> = BTreeMap::new();
        loop {
            let batches = self.next_batches(&mut *list.lock().await, moves).await?;
            if batches.is_empty() {
                for (target, owner) in &mut to {
                    if let Some(owner) = owner
                        && owner.was_overrun().await
                    {
                        all.overrun = Some(self.targets[*target].0.name.clone());
                    }
                }
                return Ok(all);
            }
            let from = match &mut from {
                Some(from) => from,
                None => from.insert(
                    self.shared
                        .proxy
                        .invalidations
                        .connect(&self.server, None)
                        .await?,
                ),
            };
            for (target, (items, _)) in batches {
                let count = items.len();
                let server = &self.targets[target].0;
                let began = clock::now();
                all.new += count;
                if self.shared.proxy.invalidations.is_held(server) {
                    // The cleaning would delete the copies too.
                    self.miss(
                        count,
                        format!("{} has not deleted its stale values yet", server.name),
                        &mut all,
                    );
                    continue;
                }
                let owner = match to.entry(target) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(new) => match self.open_owner(server).await {
                        Err(error) if invalidation::is_outdated(&error) => return Err(error),
                        opened => new.insert(opened.ok()),
                    },
                };
                let copied = match owner {
                    Some(owner) if !owner.holds_placeholders => {
                        all.are_refused = true;
                        continue;
                    }
                    Some(owner) => copier.copy(from, owner, items).await?,
                    None => Err(Missed::NewOwner),
                };
                match copied {
                    Ok(copied) => {
                        all.copied += copied;
                        if all.failure.is_none() || copied > 0 {
                            self.copying.advance();
                        }
                        self.keep_rate(began, copied, lanes).await;
                    }
                    Err(Missed::NewOwner) => {
                        *owner = None;
                        self.miss(
                            count,
                            format!("{} is down at {}", server.name, server.address),
                            &mut all,
                        );
                    }
                    Err(Missed::TooSlow | Missed::Contested(_)) => {
                        let why = format!(
                            "an item takes more than {CLAIM_TTL:?} from {} to {}",
                            self.server.name, server.name
                        );
                        self.miss(count, why, &mut all);
                    }
                    Err(Missed::Closed) => {
                        let why = format!(
                            "{} cannot be read before its pending deletes are done",
                            self.server.name
                        );
                        self.miss(count, why, &mut all);
                    }
                }
            }
        }
    }

    fn miss(&self, count: usize, why: String, all: &mut Pass) {
        self.copying.missed.fetch_add(count as u64, Relaxed);
        all.failure = Some(why);
    }

    /// Waits after a batch that has stored `copied` items, as long as `--migration-rate` requires.
    async fn keep_rate(&self, began: Instant, copied: u64, lanes: usize) {
        let rate = self.shared.proxy.settings.warm_rate;
        let until = rate
            .map(|rate| began + Duration::from_micros(copied * lanes as u64 * 1_000_000 / u64::from(rate)));
        // Even a sleep of zero takes a millisecond.
        if let Some(until) = until.filter(|until| *until > clock::now()) {
            sleep_until(until.into()).await;
        }
    }

    /// Reads keys until one target has a full batch. Returns the items and their bytes by target, or nothing at the end
    /// of the list.
    async fn next_batches(
        &self,
        list: &mut List<'_>,
        moves: &Moves,
    ) -> io::Result<BTreeMap<usize, (Vec<Listed>, u64)>> {
        // With a low rate, about ten small batches a second avoid bursts.
        let rate = self.shared.proxy.settings.warm_rate;
        let sorted_max = rate.map_or(SORTED_MAX, |rate| SORTED_MAX.min((rate / 10).max(1) as usize));
        let mut batches = BTreeMap::<_, (Vec<_>, u64)>::new();
        let mut sorted = 0;
        let mut is_full = false;
        while !self.copying.is_stopped() && !is_full && sorted < sorted_max {
            let Some(line) = list.list.next().await? else {
                break;
            };
            let key = listed_key(&line);
            self.count_examined(list, key.is_some());
            let Some(key) = key.filter(|key| !is_routers_item(key)) else {
                continue;
            };
            let targets = moves.targets_of(&key);
            if targets.is_empty()
                || !(list.seen.as_mut().is_none_or(|seen| seen.insert(&key)) || list.is_first)
            {
                continue;
            }
            let item = Listed::of(key, &line, list.its_time);
            sorted += 1;
            for (target, item) in targets.iter().zip(std::iter::repeat_n(item, targets.len())) {
                let (items, bytes) = batches.entry(*target).or_default();
                *bytes += item.size_bytes;
                items.push(item);
                is_full |= items.len() >= BATCH || *bytes >= BATCH_BYTES;
            }
        }
        Ok(batches)
    }

    /// Adds the line that was just taken from the list to the progress.
    fn count_examined(&self, list: &mut List<'_>, has_key: bool) {
        let received = list.list.examined() - std::mem::replace(&mut list.counted, list.list.examined());
        let was_read_ahead = received == 0 && has_key && !list.list.is_selected();
        self.copying
            .examined
            .fetch_add(received + u64::from(was_read_ahead), Relaxed);
    }
}

/// Repairs a replica by copying `keys` to it from those `sources` that answer. One readable source counts as
/// success, because all owners of a key have the same item.
pub(crate) async fn mend(sources: Vec<Source>, keys: BTreeSet<Arc<[u8]>>) -> Outcome {
    let mut is_any_read = sources.is_empty();
    for source in sources.iter().filter(|source| !source.copying.is_stopped()) {
        match source.copy_keys(&keys).await {
            Ok(()) => is_any_read = true,
            Err(Missed::Closed | Missed::TooSlow | Missed::Contested(_)) => {}
            Err(Missed::NewOwner) => return Outcome::Failed("the server is down".to_owned()),
        }
    }
    match is_any_read {
        true => Outcome::Done,
        false => Outcome::Failed("no other replica can be read".to_owned()),
    }
}
