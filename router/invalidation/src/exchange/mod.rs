//! Builds this router's announcement of pending deletes, and applies those of the other routers.
//!
//! This module does no I/O. The modules `at_coordinator` and `on_servers` transport the announcements.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use coordination::store::SESSION_TTL;
use servers::clock;
use servers::server::Address;
use tracing::{info, warn};

use crate::keys::backlog::EVERYTHING;
use crate::notices::outgoing::{KEYS_MAX, Terms};
use crate::notices::polls::Verdict;
use crate::notices::statement::{Line, Lines, Report, Statement};
use crate::pending::account::KeySet;
use crate::pending::majority::Majority;
use crate::pending::state::LedgerState;
use crate::pending::unanswered::Unanswered;

/// The size limit of the keys in one announcement of a router's pending deletes, for all servers together.
const STATEMENT_BYTES: usize = 64 * 1024;
/// A router process whose heartbeat counter has not changed for this long no longer counts as alive.
const BEAT_SILENT_MAX: Duration = SESSION_TTL.saturating_add(Duration::from_secs(1));
/// How long a router keeps its empty announcement on the cache servers, so that all routers see that its
/// pending deletes are done.
const LINE_STAYS: Duration = Duration::from_secs(10);
/// How long a router remembers another router process that has ended, and keeps announcing that it took over
/// that process's pending deletes.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);
/// The first router takes over the pending deletes of a dead router. The others wait this much longer before
/// they do so.
const STAND_IN_AFTER: Duration = Duration::from_secs(20);

/// With more pending deletes than this, a router may block a dead server as a whole, so that writes stop waiting for
/// announcements.
const FEW_KEYS: usize = 4;

/// While whole servers are blocked, all routers together announce a new position of their directories about this often.
const POSITION_EVERY: Duration = Duration::from_millis(500);

/// A running router puts its announcement on the cache servers within this time.
const PUBLISHED_WITHIN: Duration = Duration::from_millis(500);

/// Another router process.
#[derive(Debug)]
struct Other {
    statement: Statement,
    /// Another process has taken over this process's pending deletes, up to this version of its announcement.
    replaced: u64,
    seen_at: Instant,
    /// When this router first saw the present version of `statement`.
    changed_at: Instant,
    /// The process's last entry in the shared item on the cache servers, and when that entry changed.
    line: Option<(Line, Instant)>,
    /// Since when the process has had no session at the coordinator.
    missing_since: Option<Instant>,
}

impl Other {
    fn new(now: Instant) -> Self {
        Self {
            statement: Statement::default(),
            replaced: 0,
            seen_at: now,
            changed_at: now,
            line: None,
            missing_since: None,
        }
    }

    fn has_notices(&self) -> bool {
        self.statement.version > self.replaced && !self.statement.notices.is_empty()
    }

    fn live_line(&self, now: Instant) -> Option<&Line> {
        let (line, changed_at) = self.line.as_ref()?;
        (now < *changed_at + BEAT_SILENT_MAX).then_some(line)
    }
}

#[derive(Debug)]
pub(crate) struct Exchange {
    pub process: String,
    /// Whether this router is cut off from the coordinator, as of the last call of `Cluster::statement`.
    pub is_out_of_touch: bool,
    /// Whether another router of the cluster has no session, so that it acknowledges no announcement.
    pub is_one_missing: bool,
    /// The processes that an operator has declared gone for good.
    pub given_up: BTreeSet<String>,
    /// Whether this router has stopped serving, so that no more client writes wait for its announcements.
    pub is_leaving: bool,
    own: Arc<Statement>,
    changed_at: Option<Instant>,
    /// When this router last found itself cut off from the coordinator.
    out_of_touch_at: Option<Instant>,
    /// Whether the next announcement to other routers gets a new version even if its content is unchanged.
    must_repeat: bool,
    /// Acknowledgements of announcements before this version are ignored. This router was out of contact, so
    /// another router may have taken over those deletes.
    counts_from: u64,
    others: BTreeMap<String, Other>,
    /// For each dead router process, the version of its announcement whose pending deletes this router took
    /// over, and when.
    replaces: BTreeMap<String, (u64, Instant)>,
}

impl Exchange {
    pub(crate) fn new(process: String, router: String, found_position: u64) -> Self {
        Self {
            process,
            is_out_of_touch: false,
            is_one_missing: false,
            given_up: BTreeSet::new(),
            is_leaving: false,
            own: Arc::new(Statement {
                router,
                found_position: Some(found_position),
                ..Statement::default()
            }),
            changed_at: None,
            out_of_touch_at: None,
            must_repeat: false,
            counts_from: 0,
            others: BTreeMap::new(),
            replaces: BTreeMap::new(),
        }
    }

    /// Updates and returns this router's announcement of its pending deletes.
    pub(crate) fn compose(&mut self, state: &mut LedgerState, now: Instant) -> Arc<Statement> {
        if self.is_out_of_touch {
            self.out_of_touch_at = Some(now);
        }
        if let Some(standing) = &mut state.standing {
            standing.lacks_a_router = self.is_one_missing || self.is_out_of_touch;
        }
        self.replaces.retain(|_, (_, at)| now < *at + REMEMBERED_FOR);
        self.others
            .retain(|_, other| other.has_notices() || now < other.seen_at + REMEMBERED_FOR);
        let servers = state
            .accounts
            .iter()
            .filter(|account| account.has_entries())
            .count();
        // A router that is cut off from the coordinator sees an announced key only after a read lease. To
        // spare each write that wait, block the whole server instead of listing keys.
        let is_slow = self.is_out_of_touch || self.out_of_touch(now).next().is_some();
        let covers_early = !self.is_leaving && !host::without(host::Rule::WritesGoOnWithoutCoordinator);
        let covers_at_once = is_slow && covers_early;
        let terms = Terms {
            stalled_max: if covers_at_once || host::without(host::Rule::NoticeNamesKeys) {
                0
            } else {
                KEYS_MAX
            },
            version: self.own.version + 1,
            known: state.standing.as_ref().map_or(0, |standing| standing.known),
            reaches: true,
            room_bytes: STATEMENT_BYTES / servers.max(1),
            now,
        };
        let replaces = self
            .replaces
            .iter()
            .map(|(process, (version, _))| (process.clone(), *version));
        let mut next = Statement {
            router: self.own.router.clone(),
            found_position: self.own.found_position,
            version: self.own.version,
            replaces: replaces.collect(),
            ..Statement::default()
        };
        for account in &mut state.accounts {
            // A blocked server is emptied if this router dies. That costs little if the server has replicas. Otherwise
            // it is worth it only while another router has died, because each write then waits for a read lease.
            let stalled_max = match (account.gaps.is_some(), self.is_one_missing) {
                _ if !covers_early => terms.stalled_max,
                (true, true) => 0,
                (true, false) | (false, true) => terms.stalled_max.min(FEW_KEYS),
                (false, false) => terms.stalled_max,
            };
            let terms = Terms { stalled_max, ..terms };
            next.notices
                .extend(account.notice(terms).map(|notice| (account.name.clone(), notice)));
            self.must_repeat |= account.awaits(terms.version);
            for (process, foreign) in account
                .foreign
                .iter()
                .filter(|(_, foreign)| foreign.did != Report::default())
            {
                let reports = next.reports.entry(process.clone()).or_default();
                reports.insert(account.name.clone(), foreign.did.clone());
            }
        }
        if next.notices.values().any(|notice| notice.whole) {
            // Every router acknowledges each announcement, so more routers must announce less often.
            let routers = 1 + self.others.values().filter(|other| other.has_notices()).count();
            state.advance_position(POSITION_EVERY * u32::try_from(routers).unwrap_or(u32::MAX), now);
            next.saved_position = Some(state.journal.position.saved);
        }
        if std::mem::take(&mut self.must_repeat) || next != *self.own {
            next.version = terms.version;
            self.own = Arc::new(next);
            self.changed_at = Some(now);
            state.wakers.statement_changed();
        }
        Arc::clone(&self.own)
    }

    /// Records that this router showed the other routers at the time `at` that it is alive.
    pub(crate) fn had_contact(&mut self, state: &mut LedgerState, at: Instant) {
        let Some(standing) = &mut state.standing else {
            return;
        };
        if standing.known_until.is_some_and(|until| until <= clock::now()) {
            standing.known = 0;
            self.counts_from = self.own.version + 1;
            self.must_repeat |= !self.own.notices.is_empty();
        }
        standing.known_until = standing.known_until.max(Some(at + SESSION_TTL));
    }

    /// Records that all routers have seen `version` of this router's announcement, or a newer one, and no
    /// longer read its keys.
    pub(crate) fn known(&self, state: &mut LedgerState, version: u64) {
        if let Some(standing) = &mut state.standing
            && standing.reached.majority != Majority::Lost
            && version >= self.counts_from
            && version > standing.known
        {
            standing.known = version;
            state
                .accounts
                .iter_mut()
                .for_each(|account| account.outgoing.prune(version));
            state.release();
        }
    }

    /// Records that all routers with a session at the coordinator have seen `version`.
    pub(crate) fn acknowledged(&self, state: &mut LedgerState, version: u64) {
        if let Some(standing) = &mut state.standing {
            standing.reached.acknowledged = version;
            let known = standing.reached.known_at_coordinator();
            self.known(state, known);
        }
    }

    /// Records what the servers that answer show of this router's announcement.
    pub(crate) fn polled(&self, state: &mut LedgerState, verdict: &Verdict) {
        if let Some(standing) = &mut state.standing {
            standing.reached.stored = verdict.stored.min(self.own.version);
            let known = verdict.known.max(standing.reached.known_at_coordinator());
            self.known(state, known);
        }
    }

    /// Applies the other routers' announcements of pending deletes, as read from the coordinator or from a
    /// cache server.
    pub(crate) fn hear<'a>(
        &mut self,
        state: &mut LedgerState,
        statements: impl Iterator<Item = (&'a String, &'a Statement)>,
        now: Instant,
    ) {
        let mut changed = BTreeSet::new();
        let mut predecessors = Vec::new();
        for (process, statement) in statements.filter(|(process, _)| **process != self.process) {
            let other = self
                .others
                .entry(process.clone())
                .or_insert_with(|| Other::new(now));
            other.seen_at = now;
            if statement.version <= other.statement.version {
                continue;
            }
            other.statement.clone_from(statement);
            other.changed_at = now;
            changed.insert(process.clone());
            if !statement.router.is_empty() && statement.router == self.own.router && other.replaced == 0 {
                predecessors.push(process.clone());
            }
            for (ended, version) in &statement.replaces {
                if *ended == self.process {
                    self.must_repeat |= *version >= self.own.version;
                    continue;
                }
                let other = self
                    .others
                    .entry(ended.clone())
                    .or_insert_with(|| Other::new(now));
                other.replaced = other.replaced.max(*version);
                changed.insert(ended.clone());
            }
        }
        if changed.is_empty() {
            return;
        }
        changed
            .iter()
            .for_each(|process| self.apply_notices(state, process, now));
        self.apply_reports(state);
        let own = Arc::clone(&self.own);
        predecessors
            .iter()
            .for_each(|process| self.take_over(state, process, Some(&own), now));
        state.wakers.statement_changed();
    }

    /// Takes over the pending deletes of all processes of the router `former`, whose state directory this one has.
    pub(crate) fn succeed(&mut self, state: &mut LedgerState, former: &str, now: Instant) {
        let ended = self
            .others
            .iter()
            .filter(|(_, other)| other.statement.router == former);
        let ended = Vec::from_iter(ended.map(|(process, _)| process.clone()));
        let own = Arc::clone(&self.own);
        for process in &ended {
            self.take_over(state, process, Some(&own), now);
        }
    }

    fn apply_notices(&self, state: &mut LedgerState, process: &String, now: Instant) {
        let standing = self.others.get(process).filter(|other| other.has_notices());
        let notices = standing.map(|other| &other.statement.notices);
        for number in 0..state.accounts.len() {
            let account = &mut state.accounts[number];
            let is_named = notices.is_some_and(|notices| notices.contains_key(&account.name));
            if !is_named && account.foreign.remove(process).is_some() {
                state.refresh(number);
            }
        }
        for (server, notice) in notices.into_iter().flatten() {
            let number = state.number(&Address::written(server));
            let foreign = state.accounts[number].foreign.entry(process.clone()).or_default();
            if notice.whole && !foreign.notice.whole {
                info!(
                    server,
                    "another router has pending deletes for this server: no reads from it until they are applied"
                );
            }
            let is_new = |(id, _): &(&u64, _)| !foreign.notice.matching.contains_key(id);
            for (_, patterns) in notice.matching.iter().filter(is_new) {
                state.recent_patterns.note(patterns, now);
            }
            if state.accounts[number].hear(process, notice, clock::micros()) {
                state.flushes.fetch_add(1, Ordering::AcqRel);
            }
            state.refresh(number);
        }
    }

    /// Marks pending deletes as done when any router reports that it has applied them.
    fn apply_reports(&self, state: &mut LedgerState) {
        for (owner, reports) in self.others.values().flat_map(|other| &other.statement.reports) {
            for (server, report) in reports {
                let number = state.number(&Address::written(server));
                if *owner == self.process {
                    state.carried_out(number, &None, report);
                } else if let Some(foreign) = state.accounts[number].foreign.get_mut(owner) {
                    foreign.done.add(report);
                    state.refresh(number);
                }
            }
        }
    }

    /// Applies the other routers' announcements and heartbeats from the shared item on a cache server.
    pub(crate) fn hear_lines(&mut self, state: &mut LedgerState, lines: &Lines, now: Instant) {
        if host::without(host::Rule::NoticesOnTheServers) {
            return;
        }
        self.hear(
            state,
            lines.iter().map(|(process, line)| (process, &line.statement)),
            now,
        );
        for (process, line) in lines {
            if let Some(other) = self.others.get_mut(process)
                && other
                    .line
                    .as_ref()
                    .is_none_or(|(before, _)| before.beat < line.beat)
            {
                other.line = Some((line.clone(), now));
            }
        }
    }

    /// Adds the announcements that are only at the coordinator to `lines`, if a router does not reach it. Their
    /// routers may have died before they wrote to the servers. Returns whether any was added.
    pub(crate) fn relay(&self, lines: &mut Lines, now: Instant) -> bool {
        let is_needed = self.out_of_touch(now).next().is_some();
        if !is_needed {
            return false;
        }
        let mut has_added = false;
        for (process, other) in &self.others {
            let published = lines.get(process).map_or(0, |line| line.statement.version);
            let is_overdue = other.changed_at + PUBLISHED_WITHIN <= now;
            if other.has_notices() && published < other.statement.version && is_overdue {
                let line = lines.entry(process.clone()).or_default();
                line.statement.clone_from(&other.statement);
                has_added = true;
            }
        }
        has_added
    }

    /// Whether another router's entry must stay in the shared item on the cache servers, because that router is
    /// alive or has pending deletes.
    pub(crate) fn keeps_line(&self, process: &str, now: Instant) -> bool {
        self.others
            .get(process)
            .is_some_and(|other| other.has_notices() || other.live_line(now).is_some())
    }

    /// Whether this router must publish its state on the cache servers although it reaches the coordinator. It
    /// must if it has or just had pending deletes, or if another router is cut off. It also must if it was just cut off
    /// itself. Otherwise its last entry would mark it as unreachable until that entry expires, and delay resizes.
    pub(crate) fn needs_line(&self, now: Instant) -> bool {
        !self.own.notices.is_empty()
            || self.changed_at.is_some_and(|at| now < at + LINE_STAYS)
            || self.out_of_touch_at.is_some_and(|at| now < at + BEAT_SILENT_MAX)
            || self.out_of_touch(now).next().is_some()
    }

    /// Whether this router's entry on the cache servers needs a heartbeat. It does not while all routers reach the
    /// coordinator and know its pending deletes: an entry with those stays in the item without one.
    pub(crate) fn needs_heartbeat(&self, state: &LedgerState, now: Instant) -> bool {
        self.is_out_of_touch
            || self.own.notices.is_empty()
            || self.awaits_others(state, now)
            || self.out_of_touch(now).next().is_some()
    }

    /// Whether this router has pending deletes, and another one may not have seen its latest announcement.
    pub(crate) fn awaits_others(&self, state: &LedgerState, now: Instant) -> bool {
        !self.own.notices.is_empty() && state.known(now) < Some(self.own.version)
    }

    /// The live processes that do not reach the coordinator.
    pub(crate) fn out_of_touch(&self, now: Instant) -> impl Iterator<Item = &String> {
        let is_out = move |other: &Other| other.live_line(now).is_some_and(|line| line.is_out_of_touch);
        self.others
            .iter()
            .filter(move |(_, other)| is_out(other))
            .map(|(process, _)| process)
    }

    /// What the other live routers have published on the cache servers.
    pub(crate) fn lines(&self, now: Instant) -> impl Iterator<Item = &Line> {
        self.others.values().filter_map(move |other| other.live_line(now))
    }

    fn has_notices_of(&self, process: &str) -> bool {
        self.others.get(process).is_some_and(Other::has_notices)
    }

    /// Whether this router or any other has announced pending deletes.
    pub(crate) fn has_notices(&self) -> bool {
        !self.own.notices.is_empty() || self.others.values().any(Other::has_notices)
    }

    /// Records that the coordinator does not answer. Sessions of live routers may then expire, so the timers
    /// that declare a router dead are reset.
    pub(crate) fn lost_coordinator(&mut self) {
        self.others
            .values_mut()
            .for_each(|other| other.missing_since = None);
    }

    /// Takes over the pending deletes of routers that have been missing from `sessions` for `timeout`. Returns
    /// the routers whose records can be removed once this router's announcement is written.
    pub(crate) fn bury(
        &mut self,
        state: &mut LedgerState,
        sessions: &BTreeSet<&String>,
        timeout: Duration,
        now: Instant,
    ) -> BTreeSet<String> {
        // The routers that a minority lacks are probably running.
        if (state.standing.as_ref()).is_some_and(|standing| standing.reached.majority == Majority::Lost) {
            self.lost_coordinator();
        }
        let is_first = sessions.first() == Some(&&self.process);
        let timeout = if is_first {
            timeout
        } else {
            timeout + STAND_IN_AFTER
        };
        // Take over at once from an ended process that a new one has replaced, because the new process may
        // never have seen its last announcement.
        let successors: BTreeMap<String, Statement> = self
            .others
            .keys()
            .filter(|process| self.has_notices_of(process))
            .filter_map(|process| Some((process.clone(), self.successor(process, sessions)?.clone())))
            .collect();
        let mut gone = BTreeSet::new();
        for (process, other) in &mut self.others {
            other.missing_since = if sessions.contains(process) {
                None
            } else {
                other.missing_since.or(Some(now))
            };
            let has_ended = successors.contains_key(process) || self.given_up.contains(process);
            let is_overdue = other
                .missing_since
                .is_some_and(|since| has_ended || since + timeout <= now);
            let is_replaced = self
                .replaces
                .get(process)
                .is_some_and(|(version, _)| *version >= other.statement.version);
            if is_replaced || is_overdue && other.live_line(now).is_none() {
                gone.insert(process.clone());
            }
        }
        for process in &gone {
            self.take_over(state, process, successors.get(process), now);
        }
        gone
    }

    /// The announcement of a running process other than `process` that has the same state directory.
    fn successor(&self, process: &str, sessions: &BTreeSet<&String>) -> Option<&Statement> {
        let of = |process: &str| self.others.get(process).map(|other| &other.statement);
        let router = &of(process)?.router;
        let running = sessions.iter().filter(|running| **running != process);
        std::iter::once(&*self.own)
            .chain(running.filter_map(|running| of(running)))
            .find(|statement| !router.is_empty() && statement.router == *router)
    }

    /// Takes over the unfinished pending deletes of a router process that has ended. The state files of its successor
    /// hold the keys that were not announced, unless a power failure or a restore has come between.
    fn take_over(
        &mut self,
        state: &mut LedgerState,
        process: &String,
        successor: Option<&Statement>,
        now: Instant,
    ) {
        let Some(other) = self.others.get_mut(process).filter(|other| other.has_notices()) else {
            return;
        };
        let has_all_keys = successor.is_some_and(|successor| successor.has_all_keys_of(&other.statement));
        other.replaced = other.statement.version;
        self.replaces.insert(process.clone(), (other.replaced, now));
        let now_unix = clock::unix().as_secs();
        for number in 0..state.accounts.len() {
            let Some(foreign) = state.accounts[number].foreign.remove(process) else {
                continue;
            };
            if foreign.has_keys() {
                for key in &foreign.notice.keys {
                    state.carry_over(number, &key.0);
                }
            }
            if foreign.notice.whole && !has_all_keys {
                warn!(
                    server = state.accounts[number].name,
                    "a router with pending deletes for this server has disappeared, lost its power, or returned with an older state directory: the server is emptied"
                );
                state.carry_over(number, EVERYTHING);
            }
            for (_, writes, since) in foreign.late() {
                if writes.is_hold {
                    // A write that went on has saved its pending delete first.
                    if !has_all_keys {
                        for key in &writes.keys {
                            state.carry_over(number, &key.0);
                        }
                    }
                } else if state.accounts[number]
                    .doubts
                    .values()
                    .all(|doubt| doubt.writes != *writes)
                {
                    let since_unix = now_unix.saturating_sub((now - since.unwrap_or(now)).as_secs());
                    state.add_doubt(
                        number,
                        Unanswered::inherited(writes.clone(), since_unix, now, now_unix),
                    );
                }
            }
            for (_, patterns) in foreign.matching() {
                state.add_key_set(number, KeySet::Matching(patterns.clone()));
            }
            state.refresh(number);
        }
    }
}

#[cfg(test)]
mod tests;
