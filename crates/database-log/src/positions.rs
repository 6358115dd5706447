//! Up to where the log of the database is carried out: what reads are compared with.

use ahash::AHashMap;
use changes::binlog::{Gtid, Gtids};
use parking_lot::Mutex;

use super::sampler::Sampler;
use crate::lsn::Lsn;

/// Pages of PostgreSQL's log (`XLOG_BLCKSZ`), and the longer one of their headers (`SizeOfXLogLongPHD`).
const PAGE_BYTES: u64 = 8192;
const PAGE_HEADER_MAX_BYTES: u64 = 40;

/// The end of a transaction in the log, as clients name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// A place in the log: `0/16B3748` in PostgreSQL, `mysql-bin.000003:157` in MySQL.
    Offset(u64),
    /// The number of a transaction in MySQL or MariaDB.
    Gtid(Gtid),
}

impl Position {
    /// Reads a position as the database writes it.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        if let Some(gtid) = Gtid::parse(text) {
            return Some(Self::Gtid(gtid));
        }
        if let Some((file, position)) = text.split_once(':') {
            return Self::in_file(file, position.parse().ok()?);
        }
        // A page of the log begins with a header. A position behind the header means the end of the page before.
        let Lsn(position) = Lsn::parse(text)?;
        let in_page = position % PAGE_BYTES;
        let header = if in_page <= PAGE_HEADER_MAX_BYTES {
            in_page
        } else {
            0
        };
        Some(Self::Offset(position - header))
    }

    /// A place in one of the numbered files of a binary log.
    pub(crate) fn in_file(file: &str, position: u64) -> Option<Self> {
        let (_, number) = file.rsplit_once('.')?;
        let number: u32 = number.parse().ok()?;
        Some(Self::Offset(u64::from(number) << 32 | position))
    }
}

/// The last positions that were reached.
#[derive(Debug, Default)]
struct Reached {
    offset: u64,
    gtids: AHashMap<u128, u64>,
}

impl Reached {
    fn reach(&mut self, position: Position) {
        match position {
            Position::Offset(offset) => self.offset = self.offset.max(offset),
            Position::Gtid(gtid) => {
                let last = self.gtids.entry(gtid.source).or_default();
                *last = gtid.number.max(*last);
            }
        }
    }

    fn is_past(&self, position: Position) -> bool {
        match position {
            Position::Offset(offset) => offset <= self.offset,
            Position::Gtid(gtid) => self
                .gtids
                .get(&gtid.source)
                .is_some_and(|last| gtid.number <= *last),
        }
    }
}

/// How far the log is carried out. Only reads that name a position look here.
#[derive(Debug, Default)]
pub struct Positions {
    state: Mutex<State>,
    /// Reads that are compared with the log.
    pub sampler: Sampler,
}

#[derive(Debug, Default)]
struct State {
    /// All keys up to here have been deleted once.
    applied: Reached,
    /// All of these deletes have been repeated, too.
    finished: Reached,
    /// Keys whose deletes are still to be repeated, and how often. Their values may be old.
    unfinished: AHashMap<Box<[u8]>, u32>,
    /// Changes were missed, and their keys are not deleted yet. Any value may be old.
    is_unsure: bool,
}

impl Positions {
    /// Whether a value under `key` is at least as new as the transaction that ends at `position`.
    pub fn are_past(&self, position: Position, key: &[u8]) -> bool {
        let state = self.state.lock();
        !state.is_unsure
            && (state.finished.is_past(position)
                || state.applied.is_past(position) && !state.unfinished.contains_key(key))
    }

    /// Changes were missed. The positions of another server may mean something else.
    pub fn forget(&self) {
        let mut state = self.state.lock();
        state.is_unsure = true;
        state.applied = Reached::default();
        state.finished = Reached::default();
    }

    /// The router goes on behind these transactions, perhaps at another server, whose files have other positions.
    pub fn go_on(&self, finished: &Gtids) {
        let mut state = self.state.lock();
        state.applied.offset = 0;
        state.finished.offset = 0;
        for gtid in finished.iter() {
            state.finished.reach(Position::Gtid(gtid));
        }
    }

    /// The keys of missed changes are deleted.
    pub fn trust(&self) {
        self.state.lock().is_unsure = false;
    }

    pub fn apply(&self, position: Position) {
        self.state.lock().applied.reach(position);
    }

    pub fn finish(&self, position: Position) {
        self.state.lock().finished.reach(position);
    }

    /// A key is going to be deleted.
    pub fn begin(&self, key: &[u8]) {
        *self.state.lock().unfinished.entry(key.into()).or_default() += 1;
    }

    /// Its last delete is done.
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

    use super::{Position, Positions};

    fn position(text: &str) -> Position {
        Position::parse(text.as_bytes()).expect(text)
    }

    #[test]
    fn positions_are_read_as_databases_write_them() {
        for (text, offset) in [
            // Behind the header of a page: the end of the page before.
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
