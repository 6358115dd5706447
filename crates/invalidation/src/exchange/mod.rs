//! Writes this router's statement, and applies the statements of the others. This module does no I/O: the
//! coordinator's client and the lookout carry the statements.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use coordination::store::SESSION_TTL;
use servers::clock;
use servers::server::Address;
use tracing::{info, warn};

use crate::account::Wide;
use crate::backlog::EVERYTHING;
use crate::books::Books;
use crate::doubt::Doubt;
use crate::outgoing::Terms;
use crate::statement::{Line, Lines, Report, Statement};

/// The size of the keys that one statement lists, for all servers together.
const STATEMENT_BYTES: usize = 64 * 1024;
/// A process whose beat has stood still for this long is not counted as alive.
const BEAT_SILENT_MAX: Duration = SESSION_TTL.saturating_add(Duration::from_secs(1));
/// How long a statement without notices stays on the servers, so that every reader sees them end.
const LINE_STAYS: Duration = Duration::from_secs(10);
/// How long a router remembers a process that has ended, and says that it has replaced one.
const REMEMBERED_FOR: Duration = Duration::from_secs(600);
/// How much longer the other routers wait for the first one to take over from an ended process.
const STAND_IN_AFTER: Duration = Duration::from_secs(20);

/// Another router process.
#[derive(Debug)]
struct Other {
    statement: Statement,
    /// Its statements up to this version were taken over by another process.
    replaced: u64,
    seen_at: Instant,
    /// Its last line on the servers, and when that changed.
    line: Option<(Line, Instant)>,
    /// Since when the coordinator has no session of it.
    missing_since: Option<Instant>,
}

impl Other {
    fn new(now: Instant) -> Self {
        Self {
            statement: Statement::default(),
            replaced: 0,
            seen_at: now,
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
    own: Arc<Statement>,
    changed_at: Option<Instant>,
    /// The next statement gets a new version even if it says the same.
    must_repeat: bool,
    /// The newest version that stands at the coordinator or on a server.
    published: u64,
    /// Older versions no longer count as known, because another router may have taken them over.
    counts_from: u64,
    others: BTreeMap<String, Other>,
    /// The versions that this router has taken over, and when.
    replaces: BTreeMap<String, (u64, Instant)>,
}

impl Exchange {
    pub(crate) fn new(process: String, router: String) -> Self {
        Self {
            process,
            own: Arc::new(Statement {
                router,
                ..Statement::default()
            }),
            changed_at: None,
            must_repeat: false,
            published: 0,
            counts_from: 0,
            others: BTreeMap::new(),
            replaces: BTreeMap::new(),
        }
    }

    /// Brings this router's statement up to date.
    pub(crate) fn compose(&mut self, books: &mut Books, now: Instant) -> Arc<Statement> {
        self.replaces.retain(|_, (_, at)| now < *at + REMEMBERED_FOR);
        self.others
            .retain(|_, other| other.has_notices() || now < other.seen_at + REMEMBERED_FOR);
        let servers = books
            .accounts
            .iter()
            .filter(|account| account.has_entries())
            .count();
        let terms = Terms {
            version: self.own.version + 1,
            published: self.published,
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
            version: self.own.version,
            replaces: replaces.collect(),
            ..Statement::default()
        };
        for account in &mut books.accounts {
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
        if std::mem::take(&mut self.must_repeat) || next != *self.own {
            next.version = terms.version;
            (self.own, self.changed_at) = (Arc::new(next), Some(now));
            books.wakers.statement_changed();
        }
        Arc::clone(&self.own)
    }

    pub(crate) fn published(&mut self, version: u64) {
        self.published = self.published.max(version);
    }

    /// Records that the others could see at `at` that this process is alive.
    pub(crate) fn had_contact(&mut self, books: &mut Books, at: Instant) {
        let Some(standing) = &mut books.standing else {
            return;
        };
        if standing.known_until.is_some_and(|until| until <= clock::now()) {
            (standing.known, self.counts_from) = (0, self.own.version + 1);
            self.must_repeat |= !self.own.notices.is_empty();
        }
        standing.known_until = standing.known_until.max(Some(at + SESSION_TTL));
    }

    /// Records that every router that reads servers obeys the statement `version`, or a newer one.
    pub(crate) fn known(&self, books: &mut Books, version: u64) {
        if let Some(standing) = &mut books.standing
            && version >= self.counts_from
            && version > standing.known
        {
            standing.known = version;
            books
                .accounts
                .iter_mut()
                .for_each(|account| account.outgoing.prune(version));
            books.release();
        }
    }

    /// Applies the statements that were found at the coordinator or on a server.
    pub(crate) fn hear<'a>(
        &mut self,
        books: &mut Books,
        statements: impl Iterator<Item = (&'a String, &'a Statement)>,
        now: Instant,
    ) {
        let (mut changed, mut predecessors) = (BTreeSet::new(), Vec::new());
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
            .for_each(|process| self.apply_notices(books, process, now));
        self.apply_reports(books);
        predecessors
            .iter()
            .for_each(|process| self.take_over(books, process, now));
        books.wakers.statement_changed();
    }

    fn apply_notices(&self, books: &mut Books, process: &String, now: Instant) {
        let standing = self.others.get(process).filter(|other| other.has_notices());
        let notices = standing.map(|other| &other.statement.notices);
        for number in 0..books.accounts.len() {
            let account = &mut books.accounts[number];
            let is_named = notices.is_some_and(|notices| notices.contains_key(&account.name));
            if !is_named && account.foreign.remove(process).is_some() {
                books.refresh(number);
            }
        }
        for (server, notice) in notices.into_iter().flatten() {
            let number = books.number(&Address::written(server));
            let foreign = books.accounts[number].foreign.entry(process.clone()).or_default();
            if notice.whole && !foreign.notice.whole {
                info!(
                    server,
                    "another router has pending deletes for this server: no reads from it until they are applied"
                );
            }
            if foreign.update(notice.clone(), now) {
                books.flushes.fetch_add(1, Ordering::AcqRel);
            }
            books.refresh(number);
        }
    }

    /// A report of any router settles the entries for all.
    fn apply_reports(&self, books: &mut Books) {
        for (owner, reports) in self.others.values().flat_map(|other| &other.statement.reports) {
            for (server, report) in reports {
                let number = books.number(&Address::written(server));
                if *owner == self.process {
                    books.carried_out(number, &None, report);
                } else if let Some(foreign) = books.accounts[number].foreign.get_mut(owner) {
                    foreign.done.add(report);
                    books.refresh(number);
                }
            }
        }
    }

    /// Applies the lines of the item on a server.
    pub(crate) fn hear_lines(&mut self, books: &mut Books, lines: &Lines, now: Instant) {
        if host::without("notices on the servers") {
            return;
        }
        self.hear(
            books,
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

    /// Whether another process still needs its line on the servers.
    pub(crate) fn keeps_line(&self, process: &str, now: Instant) -> bool {
        self.others
            .get(process)
            .is_some_and(|other| other.has_notices() || other.live_line(now).is_some())
    }

    /// Whether the others need this router's line, even while it is in touch with the coordinator.
    pub(crate) fn needs_line(&self, now: Instant) -> bool {
        !self.own.notices.is_empty()
            || self.changed_at.is_some_and(|at| now < at + LINE_STAYS)
            || self.out_of_touch(now).next().is_some()
    }

    /// The live processes that do not reach the coordinator.
    pub(crate) fn out_of_touch(&self, now: Instant) -> impl Iterator<Item = &String> {
        let is_out = move |other: &Other| other.live_line(now).is_some_and(|line| line.is_out_of_touch);
        self.others
            .iter()
            .filter(move |(_, other)| is_out(other))
            .map(|(process, _)| process)
    }

    /// By pool, the newest epoch on the lines of live processes.
    pub(crate) fn epochs(&self, now: Instant) -> BTreeMap<String, u64> {
        let mut newest = BTreeMap::new();
        let lines = self.others.values().filter_map(|other| other.live_line(now));
        for (pool, epoch) in lines.flat_map(|line| &line.epochs) {
            let known = newest.entry(pool.clone()).or_insert(0);
            *known = (*epoch).max(*known);
        }
        newest
    }

    pub(crate) fn has_notices_of(&self, process: &str) -> bool {
        self.others.get(process).is_some_and(Other::has_notices)
    }

    /// Whether any router has a notice.
    pub(crate) fn has_notices(&self) -> bool {
        !self.own.notices.is_empty() || self.others.values().any(Other::has_notices)
    }

    /// Records that the coordinator does not answer. Sessions then end without their routers.
    pub(crate) fn lost_coordinator(&mut self) {
        self.others
            .values_mut()
            .for_each(|other| other.missing_since = None);
    }

    /// Takes over from the processes that have been gone for `patience`. `sessions` are the processes that the
    /// coordinator knows. Returns those whose records can be removed once this router's statement is written.
    pub(crate) fn bury(
        &mut self,
        books: &mut Books,
        sessions: &BTreeSet<&String>,
        patience: Duration,
        now: Instant,
    ) -> BTreeSet<String> {
        let is_first = sessions.first() == Some(&&self.process);
        let patience = if is_first {
            patience
        } else {
            patience + STAND_IN_AFTER
        };
        let mut gone = BTreeSet::new();
        for (process, other) in &mut self.others {
            other.missing_since = other
                .missing_since
                .or(Some(now))
                .filter(|_| !sessions.contains(process));
            let is_overdue = other.missing_since.is_some_and(|since| since + patience <= now);
            let is_replaced = self
                .replaces
                .get(process)
                .is_some_and(|(version, _)| *version >= other.statement.version);
            if is_replaced || is_overdue && other.live_line(now).is_none() {
                gone.insert(process.clone());
            }
        }
        gone.iter()
            .for_each(|process| self.take_over(books, process, now));
        gone
    }

    /// Makes the open entries of an ended process entries of this router.
    fn take_over(&mut self, books: &mut Books, process: &String, now: Instant) {
        let Some(other) = self.others.get_mut(process).filter(|other| other.has_notices()) else {
            return;
        };
        other.replaced = other.statement.version;
        self.replaces.insert(process.clone(), (other.replaced, now));
        // This router has loaded the files of its predecessor, which hold what the notices leave out.
        let is_predecessor = !self.own.router.is_empty() && other.statement.router == self.own.router;
        let now_unix = clock::unix().as_secs();
        for number in 0..books.accounts.len() {
            let Some(foreign) = books.accounts[number].foreign.remove(process) else {
                continue;
            };
            for key in foreign.notice.keys.iter().filter(|_| foreign.has_keys()) {
                books.carry_over(number, &key.0);
            }
            if foreign.notice.whole && !is_predecessor {
                warn!(
                    server = books.accounts[number].name,
                    "a router with pending deletes for this server has disappeared: the server is emptied"
                );
                books.carry_over(number, EVERYTHING);
            }
            for (_, writes, since) in foreign.late() {
                if books.accounts[number]
                    .doubts
                    .values()
                    .all(|doubt| doubt.writes != *writes)
                {
                    let since_unix = now_unix.saturating_sub((now - since).as_secs());
                    books.add_doubt(
                        number,
                        Doubt::inherited(writes.clone(), since_unix, now, now_unix),
                    );
                }
            }
            for (_, patterns) in foreign.matching() {
                books.add_wide(number, Wide::Matching(patterns.clone()));
            }
            books.refresh(number);
        }
    }
}

#[cfg(test)]
mod tests;
