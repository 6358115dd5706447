//! Decodes one event that is in memory as a whole.

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::bytes::Bytes;
use super::compressed;
use super::gtid::{Gtid, Tag};
use super::rows::{Rows, RowsKind, TableMap};
use super::sql::Mode;
use super::statement::{self, Meaning, Statement, Xa};
use crate::row::Table;

/// Size of an event's header.
pub(super) const HEADER_BYTES: usize = 19;
/// The event type codes of MariaDB's compressed statement and row events.
const COMPRESSED_QUERY: u8 = 165;
const COMPRESSED_ROWS: RangeInclusive<u8> = 166..=171;
/// The event type code of MariaDB's GTID, and its flags for a single statement and for an XA transaction.
const MARIADB_GTID: u8 = 162;
const STANDALONE: u8 = 1;
const PREPARED_XA: u8 = 64;
/// The event type code of `LOAD DATA` that was logged as a statement.
const LOAD_QUERY: u8 = 18;
/// The event type code of the first event of a file, and that of MySQL's compressed transaction.
const FORMAT_DESCRIPTION: u8 = 15;
const TRANSACTION_PAYLOAD: u8 = 40;
/// The flag of an event that a replica may skip if it does not know the type (`LOG_EVENT_IGNORABLE_F`).
const IGNORABLE: u16 = 0x80;
/// Maximum number of cached table maps. The server sends a table map again before each change.
const TABLES_MAX: usize = 10_000;

/// A decoded binlog event.
#[derive(Debug)]
pub enum Event {
    /// The binlog continues in the named file.
    File {
        /// The name of the binlog file.
        name: String,
        /// The offset of the next event in that binlog file.
        position: u64,
    },
    /// A transaction begins.
    Gtid {
        /// The transaction's GTID.
        gtid: Gtid,
        /// The commit time, in microseconds of Unix time. MariaDB does not provide it.
        committed_us: Option<u64>,
    },
    /// A transaction without a GTID begins.
    Anonymous {
        /// The commit time, in microseconds of Unix time.
        committed_us: Option<u64>,
    },
    /// A `BEGIN` statement: the row changes of a transaction follow.
    Begin,
    /// The transaction ends.
    Commit,
    /// Rows of a table were inserted, updated or deleted.
    Rows(Rows),
    /// All rows of a table were deleted.
    Truncate(Table),
    /// A statement has changed tables, and the log does not have their rows.
    Statement(Statement),
    /// A step of an XA transaction.
    Xa(Xa),
    /// A statement that changes no table, such as `GRANT`. It is a transaction of its own.
    Definition,
    /// The concatenated events of a compressed transaction. The decoder returns these events in its place.
    Compressed(Vec<u8>),
    /// A change that may concern any table. The text names the database setting that avoids it.
    Unreadable(&'static str),
    /// An event that changes no rows.
    Other,
}

/// Decodes binlog events in order, and remembers the table maps that row events refer to.
#[derive(Debug, Default)]
pub(super) struct Parser {
    tables: HashMap<u64, Arc<TableMap>>,
}

/// The header fields of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// When the statement began, in seconds of Unix time.
    pub unix_seconds: u32,
    kind: u8,
    server: u32,
    pub(super) length_bytes: u32,
    /// The binlog file offset just after this event. 0 if the event is not stored in the file.
    pub next_position: u32,
    flags: u16,
}

impl Header {
    pub(super) fn read(event: &[u8]) -> Option<Self> {
        let mut bytes = Bytes(event);
        Some(Self {
            unix_seconds: bytes.u32()?,
            kind: bytes.u8()?,
            server: bytes.u32()?,
            length_bytes: bytes.u32()?,
            next_position: bytes.u32()?,
            flags: bytes.u16()?,
        })
    }

    /// The `server_id` of the server that first logged the event.
    #[must_use]
    pub const fn server(&self) -> u32 {
        self.server
    }

    /// Whether this is the first event of a file. Its time is when the server created the file.
    #[must_use]
    pub const fn begins_file(&self) -> bool {
        self.kind == FORMAT_DESCRIPTION
    }

    /// Whether the event holds a whole compressed transaction.
    #[must_use]
    pub const fn holds_transaction(&self) -> bool {
        self.kind == TRANSACTION_PAYLOAD
    }
}

/// How much of an event is in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Held {
    Whole,
    /// The event is too large.
    Start,
}

/// MariaDB logs neither `BEGIN` nor `XA START`. Returns the event that the flags of its GTID stand for.
pub(super) fn implied(header: &Header, event: &[u8]) -> Option<Event> {
    if header.kind != MARIADB_GTID {
        return None;
    }
    match *event.get(HEADER_BYTES + 12)? {
        flags if flags & PREPARED_XA != 0 => Some(Event::Xa(Xa::Start)),
        flags if flags & STANDALONE == 0 => Some(Event::Begin),
        _ => None,
    }
}

/// Strips the checksum from an event. Servers differ in which events have one, so it is detected by computing
/// the CRC.
fn without_checksum(event: &[u8]) -> &[u8] {
    match event.split_last_chunk::<4>() {
        Some((rest, checksum)) if crc32fast::hash(rest).to_le_bytes() == *checksum => rest,
        _ => event,
    }
}

impl Parser {
    /// Returns `None` if the event is malformed, or has an unknown type that may change rows.
    pub(super) fn event(&mut self, event: &[u8], held: Held) -> Option<(Header, Event)> {
        let event = without_checksum(event);
        let header = Header::read(event)?;
        let body = event.get(HEADER_BYTES..)?;
        let Header { kind, server, .. } = header;
        let mut bytes = Bytes(body);
        // No table map is in use between two transactions.
        if matches!(kind, 33 | 34 | 42 | MARIADB_GTID) && self.tables.len() >= TABLES_MAX / 2 {
            self.tables.clear();
        }
        let event = match kind {
            2 | LOAD_QUERY | COMPRESSED_QUERY if held == Held::Whole => query(body, kind)?,
            4 => {
                let position = bytes.uint(8)?;
                let name = String::from_utf8_lossy(bytes.0).into_owned();
                Event::File { name, position }
            }
            16 => Event::Commit,
            19 => {
                self.table_map(body)?;
                Event::Other
            }
            23 | 30 | 166 | 169 => self.rows(RowsKind::Write, body, kind, held)?,
            24 | 31 | 167 | 170 => self.rows(RowsKind::Update, body, kind, held)?,
            25 | 32 | 168 | 171 => self.rows(RowsKind::Delete, body, kind, held)?,
            26 => Event::Unreadable("a larger max_binlog_stmt_cache_size"),
            33 | 34 => {
                bytes.u8()?;
                let source = u128::from_be_bytes(bytes.take(16)?.try_into().ok()?);
                let number = bytes.uint(8)?;
                // Skip a type byte and two sequence numbers that only replicas need. The timestamp's top bit
                // flags a second timestamp.
                let committed_us = bytes
                    .take(17)
                    .and_then(|_| bytes.uint(7))
                    .map(|time| time & ((1 << 55) - 1));
                let tag = Tag::default().of_uuid(source);
                let server = 0;
                let gtid = Gtid {
                    source,
                    tag,
                    server,
                    number,
                };
                match kind {
                    33 => Event::Gtid { gtid, committed_us },
                    _ => Event::Anonymous { committed_us },
                }
            }
            // The first byte is set for `XA COMMIT … ONE PHASE`.
            38 if bytes.u8()? != 0 => Event::Commit,
            38 => Event::Xa(Xa::Prepare),
            39 => self.rows(RowsKind::PartialUpdate, body, kind, held)?,
            42 => tagged_gtid(bytes)?,
            MARIADB_GTID => {
                let number = bytes.uint(8)?;
                let source = u128::from(bytes.u32()?);
                Event::Gtid {
                    gtid: Gtid {
                        source,
                        tag: Tag::default(),
                        server,
                        number,
                    },
                    committed_us: None,
                }
            }
            // These describe files, sessions and replication, or repeat a statement whose rows follow.
            1 | 3 | 5 | 7 | 9 | 11 | 13..=15 | 17 | 27..=29 | 35..=37 | 41 | 160 | 161 | 163 | 164 => {
                Event::Other
            }
            _ if header.flags & IGNORABLE != 0 => Event::Other,
            _ => return None,
        };
        Some((header, event))
    }

    fn table_map(&mut self, body: &[u8]) -> Option<()> {
        let mut bytes = Bytes(body);
        let id = bytes.uint(6)?;
        bytes.u16()?;
        let map = TableMap::read(bytes)?;
        if self.tables.len() >= TABLES_MAX {
            self.tables.clear();
        }
        self.tables.insert(id, Arc::new(map));
        Some(())
    }

    fn rows(&self, kind: RowsKind, body: &[u8], event: u8, held: Held) -> Option<Event> {
        let mut bytes = Bytes(body);
        let id = bytes.uint(6)?;
        bytes.u16()?;
        if matches!(event, 30..=32 | 39 | 169..=171) {
            let length = usize::from(bytes.u16()?);
            bytes.take(length.checked_sub(2)?)?;
        }
        let Some(map) = self.tables.get(&id).cloned() else {
            // The last row event of a statement may have no columns, and name a table that has no table map.
            return (bytes.length()? == 0).then_some(Event::Other);
        };
        // Rows without a body cannot be decoded, but still name their table.
        let body = match held {
            Held::Start => Vec::new(),
            Held::Whole if COMPRESSED_ROWS.contains(&event) => {
                // The column count and the bitmaps of present columns come first and are not compressed.
                let all = bytes.0;
                let bits = map.kinds.len().div_ceil(8);
                bytes.length()?;
                bytes.take(if kind == RowsKind::Update { 2 * bits } else { bits })?;
                let plain = &all[..all.len() - bytes.0.len()];
                compressed::inflated(bytes.0).map_or_else(Vec::new, |rows| [plain, &rows].concat())
            }
            Held::Whole => bytes.0.to_vec(),
        };
        Some(Event::Rows(Rows { map, kind, body }))
    }
}

/// Parses MySQL's GTID event with a tag. Each field has its number in front, and all numbers are varints.
fn tagged_gtid(mut bytes: Bytes<'_>) -> Option<Event> {
    // The version of the format, the size, and the last field that a reader must know.
    (0..3).try_for_each(|_| bytes.varint().map(drop))?;
    let mut source = 0;
    let mut tag = Tag::default();
    let mut number = 0;
    let mut committed_us = None;
    while committed_us.is_none() && !bytes.0.is_empty() {
        match bytes.varint()? {
            1 => source = (0..16).try_fold(0, |uuid, _| Some(uuid << 8 | u128::from(bytes.varint()?)))?,
            // The lowest bit is the sign.
            2 => number = bytes.varint()? >> 1,
            3 => {
                let length = usize::try_from(bytes.varint()?).ok()?;
                tag = Tag::new(bytes.take(length)?)?;
            }
            6 => committed_us = Some(bytes.varint()?),
            _ => drop(bytes.varint()?),
        }
    }
    let tag = tag.of_uuid(source);
    let server = 0;
    let gtid = Gtid {
        source,
        tag,
        server,
        number,
    };
    Some(Event::Gtid { gtid, committed_us })
}

/// Parses a statement event. With `binlog_format = ROW`, these are DDL and transaction boundaries.
fn query(body: &[u8], event: u8) -> Option<Event> {
    let mut bytes = Bytes(body);
    bytes.take(8)?;
    let schema = usize::from(bytes.u8()?);
    bytes.u16()?;
    let status = usize::from(bytes.u16()?);
    bytes.take(if event == LOAD_QUERY { 13 } else { 0 })?;
    // The session's settings begin with its flags (0), and go on with its `sql_mode` (1).
    let mode = match bytes.take(status)? {
        [0, _, _, _, _, 1, mode @ ..] | [1, mode @ ..] => Mode(Bytes(mode).uint(8)?),
        _ => Mode::default(),
    };
    let schema = String::from_utf8_lossy(bytes.take(schema)?);
    bytes.u8()?;
    let text = match event {
        COMPRESSED_QUERY => Cow::Owned(compressed::inflated(bytes.0)?),
        _ => Cow::Borrowed(bytes.0),
    };
    Some(
        match statement::meaning(&String::from_utf8_lossy(&text), &schema, mode) {
            Meaning::Begin => Event::Begin,
            Meaning::Commit => Event::Commit,
            Meaning::Xa(step) => Event::Xa(step),
            Meaning::Truncate(table) => Event::Truncate(table),
            Meaning::Statement(statement) => Event::Statement(statement),
            Meaning::Definition => Event::Definition,
            Meaning::Nothing => Event::Other,
            Meaning::Unknown => Event::Unreadable("binlog_format = ROW"),
        },
    )
}

#[cfg(test)]
mod tests {
    use super::{Event, HEADER_BYTES, Header, Held, Parser};
    use crate::binlog::kind::Column;
    use crate::rules::Rules;

    impl Parser {
        fn whole(&mut self, event: &[u8]) -> Option<(Header, Event)> {
            self.event(event, Held::Whole)
        }
    }

    fn event(kind: u8, body: &[u8]) -> Vec<u8> {
        let mut event = vec![0; HEADER_BYTES];
        event[4] = kind;
        event.extend_from_slice(body);
        event
    }

    fn statement(text: &str) -> String {
        let mut body = vec![0; 8];
        body.extend([4, 0, 0, 0, 0]);
        body.extend(b"shop\0");
        body.extend(text.as_bytes());
        let event = Parser::default().whole(&event(2, &body)).expect("an event").1;
        match event {
            Event::Truncate(table) => format!("{table} emptied"),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn events_are_read_with_and_without_their_checksums() {
        let plain = event(4, b"\x04\0\0\0\0\0\0\0log.000001");
        let checked = [&plain[..], &crc32fast::hash(&plain).to_le_bytes()].concat();
        for event in [plain, checked] {
            let event = Parser::default().whole(&event).expect("an event").1;
            assert!(matches!(event, Event::File { name, position: 4 } if name == "log.000001"));
        }
    }

    /// The test data is an update of one row, as MariaDB 10.11 logs it.
    #[test]
    fn rows_are_read() {
        let hex = |text: &str| -> Vec<u8> {
            let digits = text
                .as_bytes()
                .chunks(2)
                .map(|pair| std::str::from_utf8(pair).expect("digits"));
            digits
                .map(|pair| u8::from_str_radix(pair, 16).expect("a byte"))
                .collect()
        };
        let table = "12000000000001000473686f70000575736572730005030ffefef6086400f701fe100a021e";
        let rows = "1200000000000100051f1fe007000000026d370210a421a93cff9a11f1bde702fc000000018000000132\
                    e007000000036e65770210a421a93cff9a11f1bde702fc000000018000000132";
        let mut decoder = Parser::default();
        decoder.whole(&event(19, &hex(table))).expect("a table");
        let Some((_, Event::Rows(rows))) = decoder.whole(&event(24, &hex(rows))) else {
            panic!("no rows")
        };
        let columns = [
            ("id", "int(10) unsigned"),
            ("mail", "varchar(100)"),
            ("e", "enum('a','b')"),
            ("u", "uuid"),
            ("d", "decimal(10,2)"),
        ];
        let columns = columns.map(|(name, column_type)| Column {
            name: name.to_owned(),
            column_type: column_type.to_owned(),
            charset: String::new(),
        });
        let rules = "[[rule]]\ntable = 'shop.users'\nkeys = ['{id}/{mail}/{e}/{u}/{d}']";
        let rules = Rules::parse(rules).expect("valid");
        let changes = rows.changes(&columns).expect("changes");
        let keys: Vec<_> = changes
            .iter()
            .flat_map(|change| rules.affected(change).keys)
            .collect();
        let expected = [
            "7/m7/b/a421a93c-ff9a-11f1-bde7-02fc00000001/1.50",
            "7/new/b/a421a93c-ff9a-11f1-bde7-02fc00000001/1.50",
        ];
        assert_eq!(keys, expected.map(|key| key.as_bytes().to_vec()));
    }

    #[test]
    fn rows_without_a_column_are_refused() {
        let id = [18, 0, 0, 0, 0, 0, 1, 0];
        let table = [&id[..], b"\x01s\0\x01t\0\x01\x03\0\0"].concat();
        // The test events are an insert, an update and a delete. Their bitmaps list no column, so a row would
        // take no bytes.
        for (kind, bitmaps) in [(23, &[0][..]), (24, &[0, 0]), (25, &[0])] {
            let mut decoder = Parser::default();
            decoder.whole(&event(19, &table)).expect("a table");
            let rows = [&id[..], &[1], bitmaps, &[7]].concat();
            let Some((_, Event::Rows(rows))) = decoder.whole(&event(kind, &rows)) else {
                panic!("no rows")
            };
            assert!(rows.changes(&[]).is_none(), "{kind}");
        }
    }

    #[test]
    fn statements_are_classified() {
        for (text, expected) in [
            ("BEGIN", "Begin"),
            ("COMMIT", "Commit"),
            ("truncate users", "shop.users emptied"),
            ("/* by me */ TRUNCATE TABLE `eu`.`users`;", "eu.users emptied"),
            ("CREATE USER ann", "Definition"),
            ("SELECT changes_rows()", "Unreadable(\"binlog_format = ROW\")"),
        ] {
            assert_eq!(statement(text), expected, "{text}");
        }
    }

    #[test]
    fn broken_events_are_refused() {
        for kind in 0..=255 {
            for length in 0..40 {
                let _ = Parser::default().whole(&event(kind, &vec![0xFE; length]));
                let _ = Parser::default().whole(&event(kind, &vec![1; length]));
            }
        }
        assert!(Parser::default().whole(&[0; 5]).is_none());
    }
}
