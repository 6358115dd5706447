//! Decodes the rows of an event.

use std::collections::HashMap;
use std::sync::Arc;

use super::bytes::Bytes;
use super::kind::{Column, Kind, code};
use super::value::{Printed, printed};
use crate::row::{Change, Row, Table, Value};

/// A table map event, which describes a table's columns. The binlog has one before each row change.
#[derive(Debug)]
pub(super) struct TableMap {
    table: Table,
    pub kinds: Vec<Kind>,
    /// Column names, if `binlog_row_metadata` is `FULL`.
    names: Vec<String>,
}

impl TableMap {
    pub(super) fn read(mut bytes: Bytes<'_>) -> Option<Self> {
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
                        let byte = value.0.get(number / 8).unwrap_or(&0);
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
        let table = Table {
            parts: vec![schema, name],
        };
        Some(Self { table, kinds, names })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RowsKind {
    Write,
    Update,
    /// An update that may have only the differences of JSON values (`binlog_row_value_options`).
    PartialUpdate,
    Delete,
}

/// The undecoded changed rows of one table. Decoding them needs the table's column definitions.
#[derive(Debug)]
pub struct Rows {
    pub(super) map: Arc<TableMap>,
    pub(super) kind: RowsKind,
    pub(super) body: Vec<u8>,
}

/// SQL expressions, and the text that the database has printed for each.
pub type Answers = HashMap<String, String>;

/// The rows of an event, and what they lack.
#[derive(Debug, Default)]
pub struct Decoded {
    /// The changed rows.
    pub changes: Vec<Change>,
    /// SQL expressions for values that only the database can print. Decode the rows again with the answers.
    pub questions: Vec<String>,
    /// Whether the text of a wanted value is unknown.
    pub lacks_text: bool,
    /// Whether the log leaves out a wanted column, because `binlog_row_image` is not `FULL`.
    pub lacks_column: bool,
}

/// How a `BIT` column is printed. `SELECT` sends its bytes, and many client libraries turn them into a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bits {
    Bytes,
    Number,
}

/// One pass over the rows of an event.
struct Pass<'p> {
    rows: &'p Rows,
    /// The definition of each logged column that is wanted.
    columns: &'p [Option<Column>],
    answers: &'p Answers,
    bits: Bits,
    decoded: &'p mut Decoded,
}

fn is_set(bits: &[u8], number: usize) -> bool {
    bits.get(number / 8)
        .is_some_and(|byte| byte >> (number % 8) & 1 == 1)
}

impl Rows {
    /// The table that was changed.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.map.table
    }

    /// The number of columns that the table had when the event was logged, including hidden ones.
    #[must_use]
    pub fn column_count(&self) -> usize {
        self.map.kinds.len()
    }

    /// Whether the rows were left out, because they exceed the size limit of an event or cannot be decompressed.
    #[must_use]
    pub const fn are_left_out(&self) -> bool {
        self.body.is_empty()
    }

    /// Whether the binlog contains the names of the table's columns.
    #[must_use]
    pub fn has_names(&self) -> bool {
        self.map.names.len() == self.map.kinds.len()
    }

    /// Whether the logged columns have the types of `columns`. Either list may be longer: hidden columns are at
    /// the end of the log's, and later additions are at the end of the catalog's.
    #[must_use]
    pub fn fits(&self, columns: &[Column]) -> bool {
        let mut pairs = self.map.kinds.iter().zip(columns);
        !columns.is_empty() && pairs.all(|(kind, column)| kind.fits(column))
    }

    /// Decodes all columns of the event's rows. `columns` holds the table's column definitions, as far as they are
    /// known. Values that only the database can print are [`Value::NotLogged`]. Returns `None` if the event is
    /// malformed.
    #[must_use]
    pub fn changes(&self, columns: &[Column]) -> Option<Vec<Change>> {
        let columns: Vec<_> = (0..self.column_count())
            .map(|place| Some(self.column(place, columns)))
            .collect();
        let mut decoded = Decoded::default();
        self.pass(&columns, &Answers::new(), Bits::Number, &mut decoded)?;
        Some(decoded.changes)
    }

    /// Decodes the columns with the `wanted` names. Rows with a wanted `BIT` column are returned twice, with its
    /// bytes and with its number. Returns `None` if the event is malformed.
    #[must_use]
    pub fn decode(&self, columns: &[Column], wanted: &[&str], answers: &Answers) -> Option<Decoded> {
        let name = |place: usize| {
            self.map
                .names
                .get(place)
                .or(columns.get(place).map(|column| &column.name))
        };
        let is_named =
            |place: usize, wanted: &str| name(place).is_some_and(|name| name.eq_ignore_ascii_case(wanted));
        let places = 0..self.column_count();
        // Only a whole row shows that a rule names a column that does not exist.
        let lacks_one = wanted
            .iter()
            .any(|wanted| !places.clone().any(|place| is_named(place, wanted)));
        let is_wanted = |place: usize| wanted.iter().any(|wanted| is_named(place, wanted));
        let wanted: Vec<_> = places
            .clone()
            .map(|place| is_wanted(place).then(|| self.column(place, columns)))
            .collect();
        let mut decoded = Decoded::default();
        self.pass(&wanted, answers, Bits::Bytes, &mut decoded)?;
        if places
            .clone()
            .any(|place| is_wanted(place) && self.map.kinds[place].code == code::BIT)
        {
            self.pass(&wanted, answers, Bits::Number, &mut decoded)?;
        }
        if lacks_one {
            let others = places.filter(|place| !is_wanted(*place)).filter_map(name);
            let others: Vec<_> = others.map(|name| (name.clone(), Value::NotLogged)).collect();
            for change in &mut decoded.changes {
                let Change::Row { old, new, .. } = change else {
                    continue;
                };
                for row in [old, new].into_iter().flatten() {
                    row.columns.extend_from_slice(&others);
                    row.is_whole = true;
                }
            }
        }
        Some(decoded)
    }

    /// The definition of a logged column. If the log has its name, the column may have moved since.
    fn column(&self, place: usize, columns: &[Column]) -> Column {
        let Some(name) = self.map.names.get(place) else {
            return columns.get(place).cloned().unwrap_or_default();
        };
        let known = columns
            .iter()
            .find(|column| column.name == *name && self.map.kinds[place].fits(column));
        Column {
            name: name.clone(),
            ..known.cloned().unwrap_or_default()
        }
    }

    fn pass(
        &self,
        columns: &[Option<Column>],
        answers: &Answers,
        bits: Bits,
        decoded: &mut Decoded,
    ) -> Option<()> {
        Pass {
            rows: self,
            columns,
            answers,
            bits,
            decoded,
        }
        .run()
    }
}

impl Pass<'_> {
    fn run(&mut self) -> Option<()> {
        let Rows { map, kind, body } = self.rows;
        let mut bytes = Bytes(body);
        let count = usize::try_from(bytes.length()?).ok()?;
        if count != map.kinds.len() {
            return None;
        }
        let first = bytes.take(count.div_ceil(8))?;
        let second = match kind {
            RowsKind::Update | RowsKind::PartialUpdate => bytes.take(count.div_ceil(8))?,
            RowsKind::Write | RowsKind::Delete => &[],
        };
        // A column that only the new row of an update lacks has kept its value.
        self.decoded.lacks_column =
            (0..count).any(|place| self.columns[place].is_some() && !is_set(first, place));
        while !bytes.0.is_empty() {
            let left = bytes.0.len();
            let row = Some(self.row(&mut bytes, first, &[])?);
            let (old, new) = match kind {
                RowsKind::Write => (None, row),
                RowsKind::Delete => (row, None),
                RowsKind::Update => (row, Some(self.row(&mut bytes, second, &[])?)),
                RowsKind::PartialUpdate => {
                    let jsons = map.kinds.iter().filter(|kind| kind.code == code::JSON).count();
                    let has_differences = bytes.length()? & 1 == 1;
                    let differences = bytes.take(if has_differences { jsons.div_ceil(8) } else { 0 })?;
                    (row, Some(self.row(&mut bytes, second, differences)?))
                }
            };
            // Reject a row without columns. It takes no bytes, so this loop over the rows would never end.
            if bytes.0.len() == left {
                return None;
            }
            let table = map.table.clone();
            self.decoded.changes.push(Change::Row { table, old, new });
        }
        Some(())
    }

    /// Reads a row with the columns of the bitmap `present`. `differences` has a bit for each JSON column, which is
    /// set if the log has only the difference to the old value.
    fn row(&mut self, bytes: &mut Bytes<'_>, present: &[u8], differences: &[u8]) -> Option<Row> {
        let kinds = &self.rows.map.kinds;
        let listed = (0..kinds.len()).filter(|place| is_set(present, *place));
        let nulls = bytes.take(listed.clone().count().div_ceil(8))?;
        let mut row = Row::default();
        for (number, place) in listed.enumerate() {
            let kind = kinds[place];
            let raw = match is_set(nulls, number) {
                true => None,
                false => Some(kind.take(bytes)?),
            };
            let Some(column) = &self.columns[place] else {
                continue;
            };
            let jsons_before = || {
                kinds[..place]
                    .iter()
                    .filter(|kind| kind.code == code::JSON)
                    .count()
            };
            let value = match raw {
                None => Value::Null,
                Some(_) if kind.code == code::JSON && is_set(differences, jsons_before()) => Value::NotLogged,
                Some(raw) => self.text(kind, raw, column).map_or(Value::NotLogged, Value::Text),
            };
            self.decoded.lacks_text |= value == Value::NotLogged;
            row.columns.push((column.name.clone(), value));
        }
        row.is_whole = row.columns.len() == kinds.len();
        Some(row)
    }

    fn text(&mut self, kind: Kind, raw: &[u8], column: &Column) -> Option<Vec<u8>> {
        if kind.code == code::BIT && self.bits == Bits::Number {
            return Some(Bytes(raw).big(raw.len())?.to_string().into_bytes());
        }
        match printed(kind, raw, column)? {
            Printed::Text(text) => Some(text),
            Printed::Sql(question) => {
                let answer = self.answers.get(&question).map(|text| text.clone().into_bytes());
                self.decoded
                    .questions
                    .extend(answer.is_none().then_some(question));
                answer
            }
        }
    }
}
