//! Everything that one server must forget, and the next thing to do about it. This module does no I/O.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use servers::server::Server;

use crate::backlog::Backlog;
use crate::contents::{Contents, Kind};
use crate::doubt::{Doubt, FENCE_AFTER};
use crate::foreign::Foreign;
use crate::gate::ServerBacklog;
use crate::outgoing::{KEYS_MAX, Outgoing, Terms};
use crate::scope::{Pattern, Rings};
use crate::statement::{ConnectionName, Notice, Report, Text};

/// Deletes that are sent before their replies are read.
const BATCH: usize = 500;

/// What has become of a server's entries since the start.
#[derive(Debug, Default, Clone, Copy)]
pub struct Totals {
    pub enqueued: u64,
    pub replayed: u64,
    pub refused: u64,
    pub discarded: u64,
    /// Times its stale flag took effect although most servers of its pool could not store it.
    pub unannounced: u64,
    /// Times it became readable although most servers of its pool could not be asked for stale flags.
    pub without_quorum: u64,
    /// Keys whose late writes were taken for lost without proof.
    pub late_expired: u64,
    /// Times it was emptied because its contents were not those that the router had seen.
    pub distrusted: u64,
}

/// Keys that only a list of the server's keys can find.
#[derive(Debug, Clone)]
pub(crate) enum Wide {
    Matching(Vec<Pattern>),
    NotOwned(Arc<dyn Rings>),
}

impl Wide {
    fn has(&self, key: &[u8]) -> bool {
        match self {
            Self::Matching(patterns) => patterns.iter().any(|pattern| pattern.matches(key)),
            Self::NotOwned(rings) => rings.is_due(key),
        }
    }
}

#[derive(Debug)]
pub(crate) struct WideEntry {
    pub keys: Wide,
    /// The version of the first statement that lists it. 0 if no other router needs to know.
    pub told_in: Option<u64>,
}

/// The state of a replica that routers without a coordinator share.
#[derive(Debug, Default)]
pub(crate) struct Flagged {
    /// This router's stale flag keeps the others from reading it.
    pub is_announced: bool,
    pub by_others: bool,
    /// Times an operator has discarded the entries of all routers.
    pub discards: u64,
}

/// Whose entries a job carries out: those of another process, or this router's.
pub(crate) type Owner = Option<String>;

/// Work for a server's deleter. Its report names the entries that are settled afterwards.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Job {
    /// Fence a connection, then delete the keys of its late writes.
    Fence(ConnectionName, Vec<Text>, Owner, Report),
    Delete(Vec<Text>, Owner, Report),
    /// See that the server answers, which begins the quiet period of these doubts.
    Ping(Vec<u64>),
    Wait(Instant),
}

#[derive(Debug)]
pub(crate) struct Account {
    pub gate: Arc<ServerBacklog>,
    /// The address, as files and notices have it.
    pub name: String,
    /// How to reach it, while the configuration has it.
    pub server: Option<Arc<Server>>,
    pub backlog: Backlog,
    pub doubts: BTreeMap<u64, Doubt>,
    pub wide: BTreeMap<u64, WideEntry>,
    pub holds: BTreeMap<u64, Arc<dyn Rings>>,
    /// By process.
    pub foreign: BTreeMap<String, Foreign>,
    /// A router of an older release has pending deletes for it.
    pub is_marked: bool,
    /// A router of an older release has not seen this router's mark.
    pub lacks_mark: bool,
    pub outgoing: Outgoing,
    pub flagged: Option<Flagged>,
    /// Whether the deleter's last attempt reached it.
    pub reaches: bool,
    /// `None` before the first contact.
    pub kind: Option<Kind>,
    /// A worker wants to know its kind.
    pub to_identify: Option<Arc<Server>>,
    pub contents: Option<Contents>,
    /// When another process was last found at its address.
    pub replaced_at: Option<Instant>,
    /// It has left its pool, and is emptied before it returns.
    pub is_dismissed: bool,
    pub totals: Totals,
    /// The last job was for another router.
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
            wide: BTreeMap::new(),
            holds: BTreeMap::new(),
            foreign: BTreeMap::new(),
            is_marked: false,
            lacks_mark: false,
            outgoing: Outgoing::default(),
            flagged: None,
            reaches: true,
            kind: None,
            to_identify: None,
            contents: None,
            replaced_at: None,
            is_dismissed: false,
            totals: Totals::default(),
            has_helped: false,
        }
    }

    /// Whether the server may have an old value of `key`, now or later.
    pub(crate) fn forbids(&self, key: &[u8]) -> bool {
        self.is_marked
            || host::without("narrow doubt") && self.forbids_any()
            || self.backlog.has(key)
            || self.doubts.values().any(|doubt| doubt.writes.have(key))
            || self.wide.values().any(|entry| entry.keys.has(key))
            || self.holds.values().any(|rings| rings.is_due(key))
            || self.foreign.values().any(|foreign| foreign.forbids(key))
    }

    pub(crate) fn forbids_any(&self) -> bool {
        self.has_entries() || !self.holds.is_empty() || self.is_noticed()
    }

    /// Whether another router keeps this one from reading some key.
    pub(crate) fn is_noticed(&self) -> bool {
        self.is_marked || self.foreign.values().any(Foreign::forbids_any)
    }

    /// Whether no key at all may be read.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_marked || self.backlog.is_everything() || self.foreign.values().any(Foreign::closes)
    }

    /// Whether this router has entries of its own.
    pub(crate) fn has_entries(&self) -> bool {
        !self.is_clean() || !self.doubts.is_empty()
    }

    /// Whether this router has nothing to delete there now.
    pub(crate) fn is_clean(&self) -> bool {
        self.backlog.is_empty() && self.wide.is_empty()
    }

    pub(crate) fn late_keys(&self) -> usize {
        self.doubts.values().map(|doubt| doubt.writes.keys.len()).sum()
    }

    /// Whether the entries up to `sequence`, and those with ids up to `id`, are settled.
    pub(crate) fn is_settled(&self, sequence: u64, id: u64) -> bool {
        self.backlog.is_settled(sequence) && self.told_in(id).next().is_none()
    }

    fn told_in(&self, id: u64) -> impl Iterator<Item = Option<u64>> {
        let doubts = self.doubts.range(..=id).map(|(_, doubt)| doubt.told_in);
        doubts.chain(self.wide.range(..=id).map(|(_, entry)| entry.told_in))
    }

    /// Whether the other routers know these entries. `known` is the version of the statement that they know, and
    /// `None` without a coordinator.
    pub(crate) fn is_known(&self, sequence: u64, id: u64, known: Option<u64>) -> bool {
        let Some(known) = known else {
            return self.flagged.as_ref().is_none_or(|flagged| flagged.is_announced);
        };
        !self.lacks_mark
            && (self.backlog.is_settled(sequence) || self.outgoing.is_known(sequence, known))
            && self
                .told_in(id)
                .all(|told| told.is_some_and(|told| told <= known))
    }

    /// This router's notice about the server, if it has entries.
    pub(crate) fn notice(&mut self, terms: Terms) -> Option<Notice> {
        let reaches = self.reaches && self.server.is_some();
        let listing = self.outgoing.list(&mut self.backlog, Terms { reaches, ..terms });
        let mut notice = Notice {
            whole: listing.whole,
            keys: listing.keys,
            upto: listing.upto,
            ..Notice::default()
        };
        let (mut keys, mut bytes) = (0, 0);
        for (id, doubt) in &mut self.doubts {
            doubt.told_in.get_or_insert(terms.version);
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
        for (id, entry) in &mut self.wide {
            if let Wide::Matching(patterns) = &entry.keys {
                entry.told_in.get_or_insert(terms.version);
                notice.matching.insert(*id, patterns.clone());
            }
        }
        (notice != Notice::default()).then_some(Notice { reaches, ..notice })
    }

    /// Whether an entry becomes known only with the statement `version`.
    pub(crate) fn awaits(&self, version: u64) -> bool {
        self.outgoing.awaits(version) || self.told_in(u64::MAX).any(|told| told == Some(version))
    }

    /// The connections to fence, each with its time.
    fn fences(&self) -> impl Iterator<Item = (Instant, Option<&String>, u64)> {
        let own = self
            .doubts
            .iter()
            .filter_map(|(id, doubt)| Some((doubt.fence_at()?, None, *id)));
        own.chain(self.foreign.iter().flat_map(|(process, foreign)| {
            let named = foreign
                .late()
                .filter(|(_, writes, _)| writes.connection.is_some());
            named.map(move |(id, _, since)| (since + FENCE_AFTER, Some(process), id))
        }))
    }

    /// A notice whose keys this router should delete.
    fn to_help(&self) -> Option<(&String, &Foreign)> {
        let needs_help =
            |foreign: &Foreign| foreign.has_keys() && !(foreign.notice.is_of_all() && foreign.notice.reaches);
        self.foreign.iter().find(|(_, foreign)| needs_help(foreign))
    }

    pub(crate) fn has_job(&self) -> bool {
        !self.backlog.is_empty()
            || self.to_help().is_some()
            || self.fences().next().is_some()
            || self.doubts.values().any(Doubt::awaits_answer)
    }

    /// Hands out the next job.
    pub(crate) fn next_job(&mut self, now: Instant) -> Option<Job> {
        let fence = self
            .fences()
            .min()
            .map(|(at, owner, id)| (at, owner.cloned(), id));
        if let Some((_, owner, id)) = fence.clone().filter(|(at, ..)| *at <= now) {
            let writes = match &owner {
                None => &self.doubts.get(&id)?.writes,
                Some(process) => self.foreign.get(process)?.notice.late.get(&id)?,
            };
            let keys = writes.keys.iter().cloned().collect();
            return Some(Job::Fence(
                writes.connection.clone()?,
                keys,
                owner,
                Report::of_id(id),
            ));
        }
        let reset = self.doubts.iter().filter(|(_, doubt)| doubt.awaits_answer());
        let reset: Vec<u64> = reset.map(|(id, _)| *id).collect();
        if !reset.is_empty() {
            return Some(Job::Ping(reset));
        }
        // This router's keys and those of others take turns.
        let may_help = !std::mem::take(&mut self.has_helped) || self.backlog.is_empty();
        if let Some((process, foreign)) = self.to_help().filter(|_| may_help) {
            let keys = foreign.notice.keys.iter().cloned().collect();
            let job = Job::Delete(keys, Some(process.clone()), Report::of_keys(foreign.notice.upto));
            self.has_helped = true;
            return Some(job);
        }
        let count = if self.backlog.is_everything() { 1 } else { BATCH };
        let (sequences, keys): (Vec<u64>, _) = self
            .backlog
            .iter()
            .take(count)
            .map(|(sequence, key)| (sequence, Text(Arc::clone(key))))
            .unzip();
        let Some(last) = sequences.last() else {
            return fence.map(|(at, ..)| Job::Wait(at));
        };
        // Emptying the server settles the keys behind that entry too.
        let upto = if count == 1 { self.backlog.last() } else { *last };
        self.backlog.hand_out(upto);
        Some(Job::Delete(keys, None, Report::of_keys(upto)))
    }

    /// The next entry that needs a list of the server's keys.
    pub(crate) fn next_sweep(&self) -> Option<(Wide, Owner, Report)> {
        if let Some((id, entry)) = self.wide.first_key_value() {
            return Some((entry.keys.clone(), None, Report::of_id(*id)));
        }
        let mut unreached = self.foreign.iter().filter(|(_, foreign)| !foreign.notice.reaches);
        unreached.find_map(|(process, foreign)| {
            let (id, patterns) = foreign.matching().next()?;
            Some((
                Wide::Matching(patterns.clone()),
                Some(process.clone()),
                Report::of_id(id),
            ))
        })
    }
}
