//! Tracks how far the database log has been applied, for reads that name a log position.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ahash::AHashMap;
use changes::binlog::{Gtid, Gtids};
use changes::{Rules, Template};
use parking_lot::Mutex;

use super::sampler::Sampler;
use crate::lsn::Lsn;

/// The page size of PostgreSQL's write-ahead log (`XLOG_BLCKSZ`), and the size of its long page header
/// (`SizeOfXLogLongPHD`).
const PAGE_BYTES: u64 = 8192;
const PAGE_HEADER_MAX_BYTES: u64 = 40;

/// The position in the database log at which a transaction ends, as a client specifies it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// An offset in the database log: `0/16B3748` in PostgreSQL, `mysql-bin.000003:157` in MySQL.
    Offset(u64),
    /// A global transaction ID of MySQL or MariaDB.
    Gtid(Gtid),
}

impl Position {
    /// Parses a log position or a GTID in the database's own notation.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        if let Some(gtid) = Gtid::parse(text) {
            return Some(Self::Gtid(gtid));
        }
        if let Some((file, position)) = text.split_once(':') {
            return Self::in_file(file, position.parse().ok()?);
        }
        // Each log page begins with a header. A position right after the header equals the end of the
        // previous page.
        let Lsn(position) = Lsn::parse(text)?;
        let in_page = position % PAGE_BYTES;
        let header = if in_page <= PAGE_HEADER_MAX_BYTES {
            in_page
        } else {
            0
        };
        Some(Self::Offset(position - header))
    }

    /// Combines the number of a binlog file and an offset in that file into one position.
    pub(crate) fn in_file(file: &str, position: u64) -> Option<Self> {
        let (_, number) = file.rsplit_once('.')?;
        let number: u32 = number.parse().ok()?;
        Some(Self::Offset(u64::from(number) << 32 | position))
    }
}

/// The changes that a client wants a value to include.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct After(Wanted);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Wanted {
    One(Position),
    All(Gtids),
}

impl After {
    /// Parses a position, or a set of GTIDs such as MySQL's `gtid_executed`.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let set = Gtids::parse(std::str::from_utf8(text).ok()?).filter(|set| !set.is_empty());
        let wanted = set
            .map(Wanted::All)
            .or_else(|| Position::parse(text).map(Wanted::One));
        wanted.map(Self)
    }
}

/// The furthest log offset, and the transactions, that processing has reached.
#[derive(Debug, Default)]
struct Reached {
    offset: u64,
    gtids: Gtids,
}

impl Reached {
    fn reach(&mut self, position: Position) {
        match position {
            Position::Offset(offset) => self.offset = self.offset.max(offset),
            Position::Gtid(gtid) if self.gtids.contains(gtid) => {}
            Position::Gtid(gtid) => self.gtids.add(gtid),
        }
    }

    fn is_past(&self, After(wanted): &After) -> bool {
        match wanted {
            Wanted::One(Position::Offset(offset)) => *offset <= self.offset,
            Wanted::One(Position::Gtid(gtid)) => self.gtids.contains(*gtid),
            Wanted::All(gtids) => self.gtids.contains_all(gtids),
        }
    }
}

/// How far the database log has been applied. Only reads that name a position consult it.
#[derive(Debug, Default)]
pub struct Positions {
    state: Mutex<State>,
    /// Whether `too_far_behind` is set. Each get reads this, so it needs no lock.
    is_too_far_behind: AtomicBool,
    /// The rules whose keys are misses, while the delay exceeds their `max_delay`.
    too_far_behind: Mutex<Option<Arc<Rules>>>,
    /// Whether `unlogged` has an entry.
    has_unlogged: AtomicBool,
    /// The keys that are misses because the log does not show their tables yet.
    unlogged: Mutex<Vec<Template>>,
    /// Samples reads to measure how many returned values older than the database.
    pub sampler: Sampler,
}

#[derive(Debug, Default)]
struct State {
    /// The keys of all changes up to this log position have been deleted once.
    applied: Reached,
    /// The deletes of all changes up to this log position have also been repeated.
    finished: Reached,
    /// Keys whose deletes must still be repeated, with the number of such deletes. Their cached values may be
    /// stale.
    unfinished: AHashMap<Box<[u8]>, u32>,
    /// Whether database changes were missed and their keys are not deleted yet. Any cached value may then be
    /// stale.
    is_unsure: bool,
}

impl Positions {
    /// Whether a value under `key` is at least as new as the transaction that ends at `position`.
    #[cfg(test)]
    fn are_past(&self, position: Position, key: &[u8]) -> bool {
        self.include(&After(Wanted::One(position)), key)
    }

    /// Whether a value under `key` is at least as new as all the changes that a client has named.
    pub fn include(&self, after: &After, key: &[u8]) -> bool {
        let state = self.state.lock();
        !state.is_unsure
            && (state.finished.is_past(after)
                || state.applied.is_past(after) && !state.unfinished.contains_key(key))
    }

    /// Turns the keys of tables that the log does not show yet into misses.
    pub(crate) fn hide_unlogged(&self, templates: Vec<Template>) {
        let mut unlogged = self.unlogged.lock();
        for template in templates {
            if !unlogged.contains(&template) {
                unlogged.push(template);
            }
        }
        self.has_unlogged.store(!unlogged.is_empty(), Ordering::Relaxed);
    }

    /// Serves the keys of tables that were not in the log again, except for those of `templates`.
    pub(crate) fn show_all_but(&self, templates: impl FnOnce() -> Vec<Template>) {
        if self.has_unlogged.load(Ordering::Relaxed) {
            let templates = templates();
            self.has_unlogged.store(!templates.is_empty(), Ordering::Relaxed);
            *self.unlogged.lock() = templates;
        }
    }

    /// Turns the keys of `rules` into misses. `None` ends that.
    pub fn hide_keys_of(&self, rules: Option<Arc<Rules>>) {
        self.is_too_far_behind.store(rules.is_some(), Ordering::Relaxed);
        *self.too_far_behind.lock() = rules;
    }

    /// Whether the router is so far behind that keys with a rule are misses.
    pub fn hides_keys(&self) -> bool {
        self.is_too_far_behind.load(Ordering::Relaxed)
    }

    /// Whether `key` is a miss because the router is too far behind, or the log does not show its table yet.
    pub fn hides(&self, key: &[u8]) -> bool {
        let rules = self.hides_keys().then(|| self.too_far_behind.lock().clone());
        let names = |template: &Template| template.may_make(key);
        rules.flatten().is_some_and(|rules| rules.all().any(names))
            || self.has_unlogged.load(Ordering::Relaxed) && self.unlogged.lock().iter().any(names)
    }

    /// Resets all positions after missed changes, and trusts none until their keys are deleted.
    pub fn forget(&self) {
        self.state.lock().is_unsure = true;
        self.begin_anew();
    }

    /// Resets all positions, because the log has gone back and will use them again.
    pub(crate) fn begin_anew(&self) {
        let mut state = self.state.lock();
        state.applied = Reached::default();
        state.finished = Reached::default();
    }

    /// Continues with the log after the transactions `finished`. It resets the file offsets, because they
    /// differ between servers after a failover.
    pub(crate) fn go_on(&self, finished: &Gtids) {
        self.finish_all(finished);
        let mut state = self.state.lock();
        state.applied.offset = 0;
        state.finished.offset = 0;
    }

    pub(crate) fn finish_all(&self, finished: &Gtids) {
        let mut state = self.state.lock();
        state.applied.gtids.add_all(finished);
        state.finished.gtids.add_all(finished);
    }

    /// Records that the keys of the missed changes are deleted, so positions are valid again.
    pub fn trust(&self) {
        self.state.lock().is_unsure = false;
    }

    pub(crate) fn apply(&self, position: Position) {
        self.state.lock().applied.reach(position);
    }

    pub fn finish(&self, position: Position) {
        self.state.lock().finished.reach(position);
    }

    /// Records that a delete of `key` is queued.
    pub fn begin(&self, key: &[u8]) {
        *self.state.lock().unfinished.entry(key.into()).or_default() += 1;
    }

    /// Records that a delete of `key` is finished, including its repeat.
    pub fn end(&self, key: &[u8]) {
        let unfinished = &mut self.state.lock().unfinished;
        if let Some(count) = unfinished.get_mut(key) {
            *count -= 1;
            if *count == 0 {
                unfinished.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use changes::binlog::Gtids;

    use super::{After, Position, Positions};

    fn position(text: &str) -> Position {
        Position::parse(text.as_bytes()).expect(text)
    }

    #[test]
    fn positions_are_read_as_databases_write_them() {
        for (text, offset) in [
            // A position just after a page header is treated as the end of the previous page.
            ("0/2000", 0x2000),
            ("0/2018", 0x2000),
            ("0/2028", 0x2000),
            ("0/2030", 0x2030),
            ("mysql-bin.000003:157", 3 << 32 | 157),
        ] {
            assert_eq!(position(text), Position::Offset(offset), "{text}");
        }
        for wrong in ["", "me", "a:b", "7"] {
            assert_eq!(Position::parse(wrong.as_bytes()), None, "{wrong}");
        }
    }

    #[test]
    fn a_key_that_is_deleted_again_is_not_read_until_then() {
        let positions = Positions::default();
        let at = position("0/100");
        positions.begin(b"changed");
        positions.apply(at);
        assert!(positions.are_past(at, b"other") && !positions.are_past(at, b"changed"));
        assert!(!positions.are_past(position("0/101"), b"other"));
        positions.end(b"changed");
        assert!(positions.are_past(at, b"changed"));
        positions.begin(b"changed");
        positions.finish(at);
        assert!(
            positions.are_past(at, b"changed"),
            "the later change is another one"
        );
    }

    #[test]
    fn nothing_is_read_by_position_until_missed_changes_are_made_up_for() {
        let positions = Positions::default();
        let at = position("0/100");
        positions.finish(at);
        positions.forget();
        positions.finish(at);
        assert!(!positions.are_past(at, b"k"));
        positions.trust();
        assert!(positions.are_past(at, b"k") && !positions.are_past(position("0/101"), b"k"));
    }

    #[test]
    fn after_a_failover_transactions_count_and_positions_do_not() {
        let positions = Positions::default();
        positions.finish(position("log.000009:4"));
        positions.go_on(&Gtids::parse("0-1-42").expect("valid"));
        assert!(!positions.are_past(position("log.000002:4"), b"k"));
        assert!(positions.are_past(position("0-1-42"), b"k"));
    }

    #[test]
    fn a_read_waits_for_each_transaction_that_it_names() {
        let positions = Positions::default();
        let group = "aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee";
        positions.go_on(&Gtids::parse(&format!("{group}:1-2")).expect("valid"));
        positions.apply(position(&format!("{group}:1000001")));
        for (numbers, is_past) in [
            ("2", true),
            ("3", false),
            ("1-2:1000001", true),
            ("1-3:1000001", false),
            ("1,0-1-42", false),
        ] {
            let after = After::parse(format!("{group}:{numbers}").as_bytes()).expect(numbers);
            assert_eq!(positions.include(&after, b"k"), is_past, "{numbers}");
        }
    }

    #[test]
    fn transactions_are_counted_for_each_source() {
        let positions = Positions::default();
        positions.apply(position("0-1-42"));
        for (text, is_past) in [
            ("0-1-42", true),
            ("0-2-41", true),
            ("0-1-43", false),
            ("1-1-1", false),
        ] {
            assert_eq!(positions.are_past(position(text), b"k"), is_past, "{text}");
        }
    }
}
