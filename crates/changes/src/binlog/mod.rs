//! Events of the binary log of MySQL and MariaDB, as a replica receives them.
//!
//! Sources: "Replication Protocol" in MySQL's internals manual, and the pages on replication events in MariaDB's knowledge base.

mod bytes;
mod compressed;
mod gtid;
mod value;

use std::borrow::Cow;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::row::{Change, Row, Table, Value};
use bytes::Bytes;
pub use gtid::{Gtid, Gtids};
use value::Kind;

/// Size of an event's header.
const HEADER_BYTES: usize = 19;
/// The event type codes of MariaDB's compressed statement and row events.
const COMPRESSED_QUERY: u8 = 165;
const COMPRESSED_ROWS: RangeInclusive<u8> = 166..=171;
/// Maximum number of cached table maps. The server sends a table map again before each change.
const TABLES_MAX: usize = 10_000;

/// A column as `information_schema` describes it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Column {
    /// The column's name.
    pub name: String,
    /// The column's SQL type, such as `int(10) unsigned`.
    pub column_type: String,
    /// The character set of a text column.
    pub charset: String,
}

/// A table map event, which describes a table's columns. The binlog has one before each row change.
#[derive(Debug)]
struct TableMap {
    table: Table,
    kinds: Vec<Kind>,
    /// Column names, if `binlog_row_metadata` is `FULL`.
    names: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RowsKind {
    Write,
    Update,
    Delete,
}

/// The undecoded changed rows of one table. Decoding them needs the table's column definitions.
#[derive(Debug)]
pub struct Rows {
    map: Arc<TableMap>,
    kind: RowsKind,
    body: Vec<u8>,
}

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
    /// A `BEGIN` statement: the row changes of a transaction follow.
    Begin,
    /// The transaction ends.
    Commit,
    /// Rows of a table were inserted, updated or deleted.
    Rows(Rows),
    /// All rows of a table were deleted.
    Truncate(Table),
    /// A DDL statement, which may have changed a table's columns. It is a transaction of its own.
    Definition,
    /// The concatenated events of a compressed transaction, already decompressed.
    Compressed(Vec<u8>),
    /// A change in a binlog format that is not supported. The text names the database setting that avoids it.
    Unreadable(&'static str),
    /// An event that changes no rows.
    Other,
}

/// Decodes binlog events in order, and remembers the table maps that row events refer to.
#[derive(Debug, Default)]
pub struct Decoder {
    tables: HashMap<u64, Arc<TableMap>>,
}

/// The header fields of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// When the statement began, in seconds of Unix time.
    pub unix_seconds: u32,
    kind: u8,
    /// The binlog file offset just after this event. 0 if the event is not stored in the file.
    pub next_position: u32,
}

/// Strips the checksum from an event. Servers differ in which events have one, so it is detected by computing
/// the CRC.
fn without_checksum(event: &[u8]) -> &[u8] {
    match event.split_last_chunk::<4>() {
        Some((rest, checksum)) if crc32fast::hash(rest).to_le_bytes() == *checksum => rest,
        _ => event,
    }
}

impl Decoder {
    /// Decodes a binlog event. A compressed transaction yields all the events inside it. Returns `None` if
    /// the event is malformed.
    pub fn events(&mut self, event: &[u8]) -> Option<Vec<(Header, Event)>> {
        let (header, outer) = self.event(event)?;
        let Event::Compressed(events) = outer else {
            return Some(vec![(header, outer)]);
        };
        let mut rest = Bytes(&events);
        let mut found = Vec::new();
        while !rest.0.is_empty() {
            let length = Bytes(rest.0.get(9..)?).u32()?;
            let (mut inner, event) = self.event(rest.take(usize::try_from(length).ok()?)?)?;
            inner.next_position = header.next_position;
            found.push((inner, event));
        }
        Some(found)
    }

    fn event(&mut self, event: &[u8]) -> Option<(Header, Event)> {
        let event = without_checksum(event);
        let mut bytes = Bytes(event);
        let unix_seconds = bytes.u32()?;
        let kind = bytes.u8()?;
        let server = bytes.u32()?;
        let _length = bytes.u32()?;
        let next_position = bytes.u32()?;
        let _flags = bytes.u16()?;
        let header = Header {
            unix_seconds,
            kind,
            next_position,
        };
        let body = event.get(HEADER_BYTES..)?;
        let event = match kind {
            2 | COMPRESSED_QUERY => query(body, kind)?,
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
            23 | 30 | 166 | 169 => self.rows(RowsKind::Write, body, kind)?,
            24 | 31 | 167 | 170 => self.rows(RowsKind::Update, body, kind)?,
            25 | 32 | 168 | 171 => self.rows(RowsKind::Delete, body, kind)?,
            33 => {
                bytes.u8()?;
                let source = u128::from_be_bytes(bytes.take(16)?.try_into().ok()?);
                let number = bytes.uint(8)?;
                // Skip a type byte and two sequence numbers that only replicas need. The timestamp's top bit
                // flags a second timestamp.
                let committed_us = bytes
                    .take(17)
                    .and_then(|_| bytes.uint(7))
                    .map(|time| time & ((1 << 55) - 1));
                Event::Gtid {
                    gtid: Gtid {
                        source,
                        server: 0,
                        number,
                    },
                    committed_us,
                }
            }
            39 => Event::Unreadable("binlog_row_value_options = ''"),
            40 => Event::Compressed(compressed::transaction(body)?),
            162 => {
                let number = bytes.uint(8)?;
                let source = u128::from(bytes.u32()?);
                Event::Gtid {
                    gtid: Gtid {
                        source,
                        server,
                        number,
                    },
                    committed_us: None,
                }
            }
            _ => Event::Other,
        };
        Some((header, event))
    }

    fn table_map(&mut self, body: &[u8]) -> Option<()> {
        let mut bytes = Bytes(body);
        let id = bytes.uint(6)?;
        bytes.u16()?;
        let schema = bytes.short_text()?;
        bytes.u8()?;
        let name = bytes.short_text()?;
        bytes.u8()?;
        let count = usize::try_from(bytes.length()?).ok()?;
        let types = bytes.take(count)?;
        let metadata = usize::try_from(bytes.length()?).ok()?;
        let mut metadata = Bytes(bytes.take(metadata)?);
        let mut kinds: Vec<Kind> = types
            .iter()
            .map(|kind| Kind::read(*kind, &mut metadata))
            .collect::<Option<_>>()?;
        bytes.take(count.div_ceil(8))?;
        let mut names = Vec::new();
        while let Some(field) = bytes.u8() {
            let length = usize::try_from(bytes.length()?).ok()?;
            let mut value = Bytes(bytes.take(length)?);
            match field {
                // This field of the table map is a bitmap of the unsigned numeric columns, most significant
                // bit first.
                1 => {
                    for (number, kind) in kinds.iter_mut().filter(|kind| kind.is_number()).enumerate() {
                        let byte = value.0.get(number / 8)?;
                        kind.is_unsigned = byte & (0x80 >> (number % 8)) != 0;
                    }
                }
                4 => {
                    while !value.0.is_empty() {
                        let length = usize::try_from(value.length()?).ok()?;
                        names.push(String::from_utf8_lossy(value.take(length)?).into_owned());
                    }
                }
                _ => {}
            }
        }
        if self.tables.len() >= TABLES_MAX {
            self.tables.clear();
        }
        let table = Table {
            parts: vec![schema, name],
        };
        self.tables.insert(id, Arc::new(TableMap { table, kinds, names }));
        Some(())
    }

    fn rows(&self, kind: RowsKind, body: &[u8], event: u8) -> Option<Event> {
        let mut bytes = Bytes(body);
        let id = bytes.uint(6)?;
        bytes.u16()?;
        if matches!(event, 30..=32 | 169..=171) {
            let length = usize::from(bytes.u16()?);
            bytes.take(length.checked_sub(2)?)?;
        }
        // The last row event of a statement may name a table for which no table map was sent. It changes no
        // rows.
        let Some(map) = self.tables.get(&id) else {
            return Some(Event::Other);
        };
        let (map, mut body) = (Arc::clone(map), bytes.0.to_vec());
        if COMPRESSED_ROWS.contains(&event) {
            // In a compressed row event, the column count and the bitmaps of present columns come first and
            // are not compressed.
            let bits = map.kinds.len().div_ceil(8);
            bytes.length()?;
            bytes.take(if kind == RowsKind::Update { 2 * bits } else { bits })?;
            body.truncate(body.len() - bytes.0.len());
            body.extend(compressed::inflated(bytes.0)?);
        }
        Some(Event::Rows(Rows { map, kind, body }))
    }
}

/// Parses a statement event. With `binlog_format = ROW`, these are DDL and transaction boundaries.
fn query(body: &[u8], event: u8) -> Option<Event> {
    let mut bytes = Bytes(body);
    bytes.take(8)?;
    let schema = usize::from(bytes.u8()?);
    bytes.u16()?;
    let status = usize::from(bytes.u16()?);
    bytes.take(status)?;
    let schema = String::from_utf8_lossy(bytes.take(schema)?).into_owned();
    bytes.u8()?;
    let text = match event {
        COMPRESSED_QUERY => Cow::Owned(compressed::inflated(bytes.0)?),
        _ => Cow::Borrowed(bytes.0),
    };
    let text = String::from_utf8_lossy(&text);
    let text = without_comments(&text);
    let mut words = text
        .split(|letter: char| letter.is_whitespace() || letter == ';')
        .filter(|word| !word.is_empty());
    let first = words.next().unwrap_or_default().to_uppercase();
    Some(match first.as_str() {
        "BEGIN" => Event::Begin,
        "COMMIT" | "ROLLBACK" => Event::Commit,
        "TRUNCATE" => {
            let name = words
                .find(|word| !word.eq_ignore_ascii_case("table"))
                .unwrap_or_default();
            let mut parts: Vec<String> = name
                .split('.')
                .map(|part| part.trim_matches('`').to_owned())
                .collect();
            if parts.len() == 1 {
                parts.insert(0, schema);
            }
            Event::Truncate(Table { parts })
        }
        "INSERT" | "UPDATE" | "DELETE" | "REPLACE" | "LOAD" => Event::Unreadable("binlog_format = ROW"),
        "SAVEPOINT" | "XA" => Event::Other,
        _ => Event::Definition,
    })
}

fn without_comments(text: &str) -> &str {
    let mut text = text.trim_start();
    while let Some((_, rest)) = text.strip_prefix("/*").and_then(|rest| rest.split_once("*/")) {
        text = rest.trim_start();
    }
    text
}

impl Rows {
    /// The table that was changed.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.map.table
    }

    /// The number of columns that the table had when the event was logged.
    #[must_use]
    pub fn column_count(&self) -> usize {
        self.map.kinds.len()
    }

    /// Whether the binlog contains the names of the table's columns.
    #[must_use]
    pub fn has_names(&self) -> bool {
        self.map.names.len() == self.map.kinds.len()
    }

    /// Decodes the event's row changes. `columns` holds the table's column definitions, as far as they are
    /// known. Returns `None` if the event is malformed.
    #[must_use]
    pub fn changes(&self, columns: &[Column]) -> Option<Vec<Change>> {
        let mut bytes = Bytes(&self.body);
        let count = usize::try_from(bytes.length()?).ok()?;
        if count != self.map.kinds.len() {
            return None;
        }
        let before = bytes.take(count.div_ceil(8))?;
        let after = match self.kind {
            RowsKind::Update => bytes.take(count.div_ceil(8))?,
            RowsKind::Write | RowsKind::Delete => before,
        };
        let mut changes = Vec::new();
        while !bytes.0.is_empty() {
            let left = bytes.0.len();
            let (old, new) = match self.kind {
                RowsKind::Write => (None, Some(self.row(&mut bytes, after, columns)?)),
                RowsKind::Delete => (Some(self.row(&mut bytes, before, columns)?), None),
                RowsKind::Update => {
                    let old = self.row(&mut bytes, before, columns)?;
                    (Some(old), Some(self.row(&mut bytes, after, columns)?))
                }
            };
            // Reject a row without columns. It takes no bytes, so this loop over the rows would never end.
            if bytes.0.len() == left {
                return None;
            }
            let table = self.map.table.clone();
            changes.push(Change::Row { table, old, new });
        }
        Some(changes)
    }

    fn row(&self, bytes: &mut Bytes<'_>, present: &[u8], columns: &[Column]) -> Option<Row> {
        let is_set = |bits: &[u8], number: usize| {
            bits.get(number / 8)
                .is_some_and(|byte| byte >> (number % 8) & 1 == 1)
        };
        let listed = (0..self.map.kinds.len()).filter(|number| is_set(present, *number));
        let nulls = bytes.take(listed.clone().count().div_ceil(8))?;
        let mut row = Row::default();
        let unknown = Column::default();
        for (place, number) in listed.enumerate() {
            let column = columns.get(number).unwrap_or(&unknown);
            let value = match is_set(nulls, place) {
                true => Value::Null,
                false => self.map.kinds[number].value(bytes, column)?,
            };
            let name = self.map.names.get(number).unwrap_or(&column.name);
            row.columns.push((name.clone(), value));
        }
        row.is_whole = row.columns.len() == self.map.kinds.len();
        Some(row)
    }
}

#[cfg(test)]
mod tests {
    use super::{Column, Decoder, Event, HEADER_BYTES};
    use crate::rules::Rules;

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
        let event = Decoder::default().event(&event(2, &body)).expect("an event").1;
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
            let event = Decoder::default().event(&event).expect("an event").1;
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
        let mut decoder = Decoder::default();
        decoder.event(&event(19, &hex(table))).expect("a table");
        let Some((_, Event::Rows(rows))) = decoder.event(&event(24, &hex(rows))) else {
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
            let mut decoder = Decoder::default();
            decoder.event(&event(19, &table)).expect("a table");
            let rows = [&id[..], &[1], bitmaps, &[7]].concat();
            let Some((_, Event::Rows(rows))) = decoder.event(&event(kind, &rows)) else {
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
            ("ALTER TABLE users ADD x int", "Definition"),
            ("UPDATE users SET x = 1", "Unreadable(\"binlog_format = ROW\")"),
        ] {
            assert_eq!(statement(text), expected, "{text}");
        }
    }

    #[test]
    fn broken_events_are_refused() {
        for kind in 0..=255 {
            for length in 0..40 {
                let _ = Decoder::default().event(&event(kind, &vec![0xFE; length]));
                let _ = Decoder::default().event(&event(kind, &vec![1; length]));
            }
        }
        assert!(Decoder::default().event(&[0; 5]).is_none());
    }
}
