//! One server's pending deletes and timed-out writes, and the choice of the next job that resolves them. This
//! module does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use servers::server::Server;

use crate::keys::backlog::Backlog;
use crate::keys::scope::{Pattern, Rings};
use crate::notices::foreign::{Foreign, HELP_AFTER};
use crate::notices::outgoing::{KEYS_MAX, Outgoing, Terms};
use crate::notices::statement::{ConnectionName, Notice, Report, Text};
use crate::pending::accepted::Acceptance;
use crate::pending::blocked_keys::BlockedKeys;
use crate::pending::cleared::{Cleared, PatternDelete};
use crate::pending::conduct::Conduct;
use crate::pending::contents::{Identity, Kind};
use crate::pending::counter::Counter;
use crate::pending::gaps::Gaps;
use crate::pending::gate::ServerBacklog;
use crate::pending::held_keys::HeldKeys;
use crate::pending::outage::Outage;
use crate::pending::refusals::Refusals;
use crate::pending::unanswered::{FENCE_AFTER, Unanswered};

/// The most deletes that are pipelined to a server in one batch.
const BATCH: usize = 500;
/// How often a flush that waits for the other routers is considered again.
const EARLY_TICK: Duration = Duration::from_millis(10);
/// How many origins of items a router remembers for an address, also after the server has left.
const MET_MAX: usize = 8;

/// Counters of one server's pending deletes since the router started.
#[derive(Debug, Default, Clone, Copy)]
pub struct Totals {
    pub enqueued: u64,
    pub replayed: u64,
    pub refused: u64,
    pub discarded: u64,
    /// How often this replica was flagged as stale although a majority of its pool's servers could not store
    /// the flag.
    pub unannounced: u64,
    /// How often reads from this replica were allowed although a majority of its pool's servers could not be
    /// asked for stale flags.
    pub without_quorum: u64,
    /// The number of keys whose timed-out writes were assumed lost after a time limit, without proof that they
    /// can no longer arrive.
    pub late_expired: u64,
    /// How often the server was emptied because it came back with unexpected contents, for example from a
    /// snapshot.
    pub distrusted: u64,
}

/// A set of keys to delete that can be found only by listing all keys of the server.
#[derive(Debug, Clone)]
pub(crate) enum KeySet {
    Matching(Vec<Pattern>),
    NotOwned(Arc<dyn Rings>),
}

impl KeySet {
    /// The room that it takes in a notice.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Matching(patterns) => (patterns.iter().flat_map(|pattern| &pattern.0))
                .map(|part| Text::written_bytes(part))
                .sum(),
            Self::NotOwned(_) => 0,
        }
    }
}

/// What one sweep of a server deletes.
#[derive(Debug)]
pub(crate) enum Due {
    Matching(Vec<PatternDelete>),
    NotOwned(Arc<dyn Rings>),
}

#[derive(Debug)]
pub(crate) struct KeySetEntry {
    pub keys: KeySet,
    /// The first version of this router's announcement to other routers that includes this entry. 0 if they
    /// need not know of it.
    pub announced_in: Option<u64>,
}

/// The stale flags of a replica that several routers use without a coordinator.
#[derive(Debug, Default)]
pub(crate) struct Flagged {
    /// Whether this router has flagged the replica as stale, and the other routers have stopped reading it.
    pub is_announced: bool,
    pub by_others: bool,
    /// How often an operator has discarded all routers' pending deletes for this replica.
    pub discards: u64,
}

/// The router process whose pending deletes a job applies. `None` means this router.
pub(crate) type Owner = Option<String>;

/// A job for the task that applies a server's pending deletes. Its `Report` names the entries that are done
/// once the job succeeds.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Job {
    /// Make the server stop executing requests from a connection (fence it), then delete the keys of that
    /// connection's timed-out writes.
    Fence(ConnectionName, Vec<Text>, Owner, Report),
    Delete(Vec<Text>, Owner, Report),
    /// Check that the server answers. That starts the wait for these timed-out writes, and for other routers.
    Ping(Vec<u64>),
    Wait(Instant),
}

#[derive(Debug)]
pub(crate) struct Account {
    pub gate: Arc<ServerBacklog>,
    /// The server's address, as written in state files and in announcements to other routers.
    pub name: String,
    /// The server's connection settings. `None` if the server is not in the configuration.
    pub server: Option<Arc<Server>>,
    pub backlog: Backlog,
    pub doubts: BTreeMap<u64, Unanswered>,
    pub key_sets: BTreeMap<u64, KeySetEntry>,
    pub cleared: Cleared,
    pub holds: BTreeMap<u64, Arc<dyn Rings>>,
    pub held_keys: HeldKeys,
    pub blocked_keys: BlockedKeys,
    /// The pending deletes that other routers have announced for this server, by router process.
    pub foreign: BTreeMap<String, Foreign>,
    pub outgoing: Outgoing,
    pub flagged: Option<Flagged>,
    /// The keys that the server has missed. `None` unless it is in a pool with replicas.
    pub gaps: Option<Gaps>,
    pub conduct: Conduct,
    /// Whether the last attempt to apply pending deletes reached the server.
    pub reaches: bool,
    pub outage: Outage,
    /// Whether the last sweep failed because it needed `flush_all`, which `--own-keys` forbids.
    pub is_stuck: bool,
    /// The refusals that each of the two tasks meets: the one for single keys, and the one for key sets.
    pub refusals: [Refusals; 2],
    /// The last few origins of items that the cluster has used at the address, oldest first. They are not saved.
    pub met: Vec<Identity>,
    /// The account under the other spelling of the address, while routers rename `HOST/IP:PORT` to `HOST:PORT`.
    /// Its pending deletes concern the same machine.
    pub twin: Option<usize>,
    /// Which program the server runs. `None` before the first contact.
    pub kind: Option<Kind>,
    /// Set when a worker asks which program the server runs: memcached, `cache-node` or something else.
    pub to_identify: Option<Arc<Server>>,
    pub contents: Acceptance,
    pub counter: Counter,
    /// The process that this router saw last.
    pub process: Option<Identity>,
    /// When the router last found a new server process at this address.
    pub replaced_at: Option<Instant>,
    /// When that process started, in Unix seconds by the router's clock.
    pub started_unix: Option<u64>,
    /// Whether the server has left its pool. It is emptied before it rejoins, so it needs no pending deletes.
    pub is_dismissed: bool,
    pub totals: Totals,
    /// Since when [`Self::is_idle`] has been true.
    pub idle_since: Option<Instant>,
    /// Whether the last job applied another router's pending deletes.
    has_helped: bool,
}

impl Account {
    pub(crate) fn new(gate: ServerBacklog) -> Self {
        Self {
            name: gate.address.to_string(),
            gate: Arc::new(gate),
            server: None,
            backlog: Backlog::default(),
            doubts: BTreeMap::new(),
            key_sets: BTreeMap::new(),
            cleared: Cleared::default(),
            holds: BTreeMap::new(),
            held_keys: HeldKeys::default(),
            blocked_keys: BlockedKeys::default(),
            foreign: BTreeMap::new(),
            outgoing: Outgoing::default(),
            flagged: None,
            gaps: None,
            conduct: Conduct::default(),
            reaches: true,
            outage: Outage::default(),
            is_stuck: false,
            refusals: Default::default(),
            met: Vec::new(),
            twin: None,
            kind: None,
            to_identify: None,
            contents: Acceptance::default(),
            counter: Counter::default(),
            process: None,
            replaced_at: None,
            started_unix: None,
            is_dismissed: false,
            totals: Totals::default(),
            idle_since: None,
            has_helped: false,
        }
    }

    pub(crate) fn meet(&mut self, origin: &Identity) {
        if !self.met.iter().any(|met| met.has_origin_of(origin)) {
            self.met.drain(..self.met.len().saturating_sub(MET_MAX - 1));
            self.met.push(origin.clone());
        }
    }

    /// Forgets the accepted contents of a server that has left. Its items are still recognised at any address.
    pub(crate) fn forget_contents(&mut self) {
        let contents = std::mem::take(&mut self.contents);
        self.process = None;
        self.counter.forget();
        if let Some(accepted) = contents.own()
            && contents.presumed().is_none()
        {
            accepted.origins().for_each(|origin| self.meet(origin));
        }
    }

    /// Whether the server may have an old value of `key`, now or later.
    pub(crate) fn forbids(&self, key: &[u8]) -> bool {
        self.gate.is_set_aside()
            || self.contents.is_disputed()
            || host::without(host::Rule::OnlyAffectedKeysAreBlocked) && self.forbids_any()
            || self.backlog.has(key)
            || self.doubts.values().any(|doubt| doubt.writes.have(key))
            || self.has_pattern_for(key)
            || (self.key_sets.values())
                .any(|entry| matches!(&entry.keys, KeySet::NotOwned(rings) if rings.is_due(key)))
            || self.holds.values().any(|rings| rings.is_due(key))
            || self.foreign.values().any(|foreign| foreign.forbids(key))
    }

    /// The pending deletes by pattern of all routers, each with its process and id. This process has no name here.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = (&str, u64, &Vec<Pattern>)> {
        let own = self.key_sets.iter().filter_map(|(id, entry)| match &entry.keys {
            KeySet::Matching(patterns) => Some(("", *id, patterns)),
            KeySet::NotOwned(_) => None,
        });
        own.chain(self.foreign.iter().flat_map(|(process, foreign)| {
            (foreign.matching()).map(|(id, patterns)| (process.as_str(), id, patterns))
        }))
    }

    pub(crate) fn pattern_deletes(&self) -> Vec<PatternDelete> {
        let owned = |(process, id, patterns): (&str, u64, &Vec<Pattern>)| PatternDelete {
            process: process.to_owned(),
            id,
            patterns: patterns.clone(),
        };
        self.patterns().map(owned).collect()
    }

    /// Whether a pending delete by pattern covers `key`, and the key is not cleared.
    fn has_pattern_for(&self, key: &[u8]) -> bool {
        self.patterns().any(|(process, id, patterns)| {
            patterns.iter().any(|pattern| pattern.matches(key)) && !self.cleared.has(process, id, key)
        })
    }

    pub(crate) fn takes_receipts(&self) -> bool {
        self.kind == Some(Kind::Memcached) && self.server.is_some()
    }

    fn is_clearing(&self, now: Instant) -> bool {
        self.takes_receipts() && !self.gate.is_set_aside() && !self.cleared.is_resting(now)
    }

    /// Whether a request for `key` should wait until the key is cleared.
    pub(crate) fn can_clear(&self, key: &[u8], now: Instant) -> bool {
        self.is_clearing(now) && !self.cleared.is_full() && !self.is_closed() && self.has_pattern_for(key)
    }

    /// This router's deletes by pattern under which keys could be cleared, if the server knew it.
    pub(crate) fn to_open(&self, known: Option<u64>, now: Instant) -> Vec<PatternDelete> {
        let has_new = self
            .key_sets
            .range(self.cleared.opened_upto + 1..)
            .next()
            .is_some();
        if !has_new || !self.reaches || !self.is_clearing(now) {
            return Vec::new();
        }
        let mut deletes = self.own_pattern_deletes(known);
        deletes.retain(|delete| delete.id > self.cleared.opened_upto);
        deletes
    }

    /// This router's deletes by pattern that may begin.
    fn own_pattern_deletes(&self, known: Option<u64>) -> Vec<PatternDelete> {
        let mut deletes = self.pattern_deletes();
        deletes.retain(|delete| delete.process.is_empty() && !self.is_early(delete.id, known));
        deletes
    }

    pub(crate) fn forbids_any(&self) -> bool {
        self.has_entries()
            || !self.holds.is_empty()
            || self.is_noticed()
            || self.contents.is_disputed()
            || self.gate.is_set_aside()
    }

    /// Whether another router has announced pending deletes that block reads of some keys from this server.
    pub(crate) fn is_noticed(&self) -> bool {
        self.foreign.values().any(Foreign::forbids_any)
    }

    /// Whether all reads from this server are blocked.
    pub(crate) fn is_closed(&self) -> bool {
        self.backlog.is_everything() || self.foreign.values().any(Foreign::closes)
    }

    /// Whether the router uses this address, and not only its twin.
    pub(crate) fn is_in_use(&self) -> bool {
        self.server
            .as_ref()
            .is_some_and(|server| server.address == self.gate.address)
    }

    /// Whether the server is gone, and nothing refers to it or waits for it.
    pub(crate) fn is_idle(&self) -> bool {
        self.server.is_none()
            && self.to_identify.is_none()
            && !self.has_entries()
            && self.cleared.waiting.is_empty()
            && self.holds.is_empty()
            && self.foreign.is_empty()
            && Arc::strong_count(&self.gate) == 1
    }

    /// Whether to ask the server for its contents, although no client may do that.
    pub(crate) fn needs_probe(&self) -> bool {
        self.is_in_use() && (self.contents.is_disputed() || self.contents.has_stranger())
    }

    /// Whether the router raises a counter on the server. The requests to a proxy may reach several servers.
    pub(crate) fn has_counter(&self) -> bool {
        self.is_in_use() && self.kind.is_some_and(Kind::is_greeted)
    }

    /// Whether this router itself has pending deletes or timed-out writes for the server.
    pub(crate) fn has_entries(&self) -> bool {
        !self.is_clean() || !self.doubts.is_empty()
    }

    /// Whether this router has no pending deletes for the server. Timed-out writes do not count.
    pub(crate) fn is_clean(&self) -> bool {
        self.backlog.is_empty() && self.key_sets.is_empty()
    }

    /// Stores another router's newer notice, and notes the keys that it begins to block. Returns whether it adds a flush
    /// or a delete by pattern.
    pub(crate) fn hear(&mut self, process: &str, notice: &Notice, now_us: u64) -> bool {
        let foreign = self.foreign.entry(process.to_owned()).or_default();
        let was_closed = foreign.closes();
        let mut free = Vec::new();
        if self.gaps.is_some() {
            let late = notice.late.values().flat_map(|writes| &writes.keys);
            free.extend(
                notice
                    .keys
                    .iter()
                    .chain(late)
                    .filter(|key| !foreign.forbids(&key.0)),
            );
        }
        let covers_more = foreign.update(notice.clone());
        if covers_more || foreign.closes() && !was_closed {
            self.blocked_keys.note_all(now_us);
        }
        for key in free {
            if foreign.forbids(&key.0) {
                self.blocked_keys.note(&key.0, now_us);
            }
        }
        covers_more
    }

    /// The room that the pending patterns take in a notice.
    pub(crate) fn pattern_bytes(&self) -> usize {
        self.key_sets.values().map(|entry| entry.keys.bytes()).sum()
    }

    pub(crate) fn late_keys(&self) -> usize {
        self.doubts.values().map(|doubt| doubt.writes.keys.len()).sum()
    }

    /// Whether the pending deletes up to `sequence` are applied, and also the timed-out writes and key sets
    /// with ids up to `id`.
    pub(crate) fn is_settled(&self, sequence: u64, id: u64) -> bool {
        self.backlog.is_settled(sequence) && self.announced_in(id).next().is_none()
    }

    fn announced_in(&self, id: u64) -> impl Iterator<Item = Option<u64>> {
        let doubts = self.doubts.range(..=id).map(|(_, doubt)| doubt.announced_in);
        doubts.chain(self.key_sets.range(..=id).map(|(_, entry)| entry.announced_in))
    }

    /// Whether the other routers have learned of these pending deletes. `known` is the version of this router's
    /// announcement that they have seen, or `None` without a coordinator.
    pub(crate) fn is_known(&self, sequence: u64, id: u64, known: Option<u64>) -> bool {
        let Some(known) = known else {
            return self.flagged.as_ref().is_none_or(|flagged| flagged.is_announced);
        };
        (self.backlog.is_settled(sequence) || self.outgoing.is_known(sequence, known))
            && self
                .announced_in(id)
                .all(|told| told.is_some_and(|told| told <= known))
    }

    /// Whether a flush, or a delete by pattern with an id up to `id`, must wait until the other routers know it.
    /// In a pool with replicas, they could otherwise refill the cleaned server from one that is not clean yet.
    fn is_early(&self, id: u64, known: Option<u64>) -> bool {
        let flush = if self.backlog.is_everything() {
            self.backlog.first()
        } else {
            None
        };
        let last_pattern = self.key_sets.range(..=id).next_back().map(|(id, _)| *id);
        self.gaps.is_some()
            && flush.or(last_pattern).is_some()
            && !self.is_known(flush.unwrap_or(0), last_pattern.unwrap_or(0), known)
    }

    /// Builds this router's announcement of its pending deletes for the server. `None` if there are none.
    pub(crate) fn notice(&mut self, terms: Terms) -> Option<Notice> {
        if !self.has_entries() && self.held_keys.is_empty() {
            self.outgoing = Outgoing::default();
            return None;
        }
        let reaches = (self.reaches || self.outage.is_long_ago(terms.now)) && self.server.is_some();
        // Every router reads every change of every announcement. To bound that work, divide the limit of
        // listed keys among the routers that have pending deletes for this server.
        let stalled_max = terms.stalled_max / (1 + self.foreign.len());
        let terms = Terms {
            reaches,
            stalled_max,
            ..terms
        };
        let listing = match self.gate.is_set_aside() {
            true => self.outgoing.cover(&mut self.backlog, terms),
            false => self.outgoing.list(&mut self.backlog, terms),
        };
        let mut notice = Notice {
            whole: listing.whole,
            keys: listing.keys,
            first: self.backlog.first(),
            upto: listing.upto,
            ..Notice::default()
        };
        let mut keys = 0;
        let mut bytes = 0;
        for (id, doubt) in &mut self.doubts {
            doubt.announced_in.get_or_insert(terms.version);
            keys += doubt.writes.keys.len();
            bytes += doubt
                .writes
                .keys
                .iter()
                .map(|key| Text::written_bytes(&key.0))
                .sum::<usize>();
            if keys > KEYS_MAX || bytes > terms.room_bytes {
                notice.whole = true;
            } else {
                notice.late.insert(*id, doubt.writes.clone());
            }
        }
        match self.outgoing.covers_since() {
            Some(since) => self.held_keys.cover(since),
            None => notice
                .late
                .extend(self.held_keys.list(terms.version, terms.room_bytes / 2)),
        }
        for (id, entry) in &mut self.key_sets {
            if let KeySet::Matching(patterns) = &entry.keys {
                entry.announced_in.get_or_insert(terms.version);
                notice.matching.insert(*id, patterns.clone());
            }
        }
        // Other routers take over a flush or a pattern when `reaches` is false. Keep it true until all know the entry.
        let reaches = reaches || self.is_early(u64::MAX, Some(terms.known));
        (notice != Notice::default()).then_some(Notice { reaches, ..notice })
    }

    /// Whether some pending delete is first announced to the other routers in `version` of this router's
    /// announcement.
    pub(crate) fn awaits(&self, version: u64) -> bool {
        self.outgoing.awaits(version)
            || self.held_keys.awaits(version)
            || self.announced_in(u64::MAX).any(|told| told == Some(version))
    }

    /// The connections with timed-out writes that the server must be told to cut off (fence), each with the
    /// time when that is due.
    fn fences(&self) -> impl Iterator<Item = (Instant, Option<&String>, u64)> {
        let own = self
            .doubts
            .iter()
            .filter_map(|(id, doubt)| Some((doubt.fence_at()?, None, *id)));
        own.chain(self.foreign.iter().flat_map(move |(process, foreign)| {
            let named = foreign
                .late()
                .filter(|(_, writes, _)| writes.connection.is_some());
            let wait = FENCE_AFTER + HELP_AFTER * u32::from(foreign.notice.reaches);
            named.filter_map(move |(id, _, answered_at)| {
                Some((self.outage.put_off(answered_at? + wait), Some(process), id))
            })
        }))
    }

    /// The next step towards applying the pending deletes of another router.
    fn help(&self, now: Instant) -> Option<Job> {
        let open = self.foreign.iter().filter(|(_, foreign)| foreign.may_need_help());
        let due = open.map(|(process, foreign)| {
            (
                foreign.help_at(now).map(|at| self.outage.put_off(at)),
                process,
                &foreign.notice,
            )
        });
        Some(
            match due.min_by_key(|(at, ..)| (at.unwrap_or(now), at.is_none()))? {
                (None, ..) => Job::Ping(Vec::new()),
                (Some(at), ..) if now < at => Job::Wait(at),
                (_, process, notice) => {
                    let keys = notice.keys.iter().cloned().collect();
                    Job::Delete(keys, Some(process.clone()), Report::of_keys(notice.upto))
                }
            },
        )
    }

    pub(crate) fn has_job(&self) -> bool {
        let has_deletes = !self.backlog.is_empty() || self.foreign.values().any(Foreign::may_need_help);
        has_deletes && !self.gate.is_set_aside()
            || self.fences().next().is_some()
            || self.doubts.values().any(Unanswered::awaits_answer)
            || self.foreign.values().any(Foreign::awaits_answer)
    }

    /// Returns the next job for the task that applies this server's pending deletes.
    pub(crate) fn next_job(&mut self, known: Option<u64>, now: Instant) -> Option<Job> {
        let fence = self
            .fences()
            .min()
            .map(|(at, owner, id)| (at, owner.cloned(), id));
        if let Some((_, owner, id)) = fence.clone().filter(|(at, ..)| *at <= now) {
            let (writes, keys) = match &owner {
                None => self
                    .doubts
                    .get(&id)
                    .map(|doubt| (&doubt.writes, doubt.keys_to_delete()))?,
                Some(process) => (self.foreign.get(process)?.notice.late.get(&id))
                    .map(|writes| (writes, writes.keys.clone()))?,
            };
            let keys = keys.into_iter().collect();
            return Some(Job::Fence(
                writes.connection.clone()?,
                keys,
                owner,
                Report::of_id(id),
            ));
        }
        let waiting = self.doubts.iter().filter(|(_, doubt)| doubt.awaits_answer());
        let waiting: Vec<u64> = waiting.map(|(id, _)| *id).collect();
        if !waiting.is_empty() || self.foreign.values().any(Foreign::awaits_answer) {
            return Some(Job::Ping(waiting));
        }
        if self.gate.is_set_aside() {
            return fence.map(|(at, ..)| Job::Wait(at));
        }
        // Jobs alternate between this router's pending deletes and those of other routers.
        let may_help = !std::mem::take(&mut self.has_helped) || self.backlog.is_empty();
        let help_at = match may_help.then(|| self.help(now)).flatten() {
            Some(Job::Wait(at)) => Some(at),
            Some(job) => {
                self.has_helped = true;
                return Some(job);
            }
            None => None,
        };
        if self.is_early(0, known) {
            return Some(Job::Wait(now + EARLY_TICK));
        }
        let count = if self.backlog.is_everything() { 1 } else { BATCH };
        let (sequences, keys): (Vec<u64>, _) = self
            .backlog
            .iter()
            .take(count)
            .map(|(sequence, key)| (sequence, Text(key.into())))
            .unzip();
        let Some(last) = sequences.last() else {
            return help_at
                .into_iter()
                .chain(fence.map(|(at, ..)| at))
                .min()
                .map(Job::Wait);
        };
        // A pending flush empties the server, so it also completes all pending deletes queued after it.
        let upto = if count == 1 { self.backlog.last() } else { *last };
        self.backlog.hand_out(upto);
        Some(Job::Delete(keys, None, Report::of_keys(upto)))
    }

    /// The next pending deletes that require listing all keys of the server. All patterns of a router share one list.
    pub(crate) fn next_sweep(&self, known: Option<u64>) -> Option<(Due, Owner, Report)> {
        let first = self.key_sets.first_key_value();
        let (deletes, owner) = match first.filter(|(id, _)| !self.is_early(**id, known)) {
            Some((id, entry)) => match &entry.keys {
                KeySet::NotOwned(rings) => {
                    return Some((Due::NotOwned(Arc::clone(rings)), None, Report::of_id(*id)));
                }
                KeySet::Matching(_) => (self.own_pattern_deletes(known), None),
            },
            None => {
                let needs_help =
                    |foreign: &Foreign| !foreign.notice.reaches && foreign.matching().next().is_some();
                let (process, _) = self.foreign.iter().find(|(_, foreign)| needs_help(foreign))?;
                let mut deletes = self.pattern_deletes();
                deletes.retain(|delete| delete.process == *process);
                (deletes, Some(process.clone()))
            }
        };
        let ids = deletes.iter().map(|delete| delete.id).collect();
        Some((Due::Matching(deletes), owner, Report { upto: 0, ids }))
    }
}
