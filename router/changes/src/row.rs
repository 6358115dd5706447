//! Database-independent types that describe a changed row.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The value of a column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Value {
    /// The column is SQL NULL.
    Null,
    /// The value as the database prints it.
    Text(Vec<u8>),
    /// The database log omits the column's value, because it did not change.
    NotLogged,
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.as_bytes().to_vec())
    }
}

/// A database row: column names and their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// Column names and values, in the table's order.
    pub columns: Vec<(String, Value)>,
    /// Whether the row lists all columns of its table. For the old version of a row, database logs often
    /// contain only the primary key.
    pub is_whole: bool,
}

impl Row {
    /// The value of a column, or `None` if the row does not list it. Prefers an exact name match, then
    /// ignores case, as databases do.
    #[must_use]
    pub fn get(&self, column: &str) -> Option<&Value> {
        let exact = self.columns.iter().find(|(name, _)| name == column);
        let folded = || {
            let mut columns = self.columns.iter();
            columns.find(|(name, _)| name.eq_ignore_ascii_case(column))
        };
        exact.or_else(folded).map(|(_, value)| value)
    }
}

/// The full name of a table: schema and table in PostgreSQL, database and table in MySQL. For PostgreSQL,
/// Debezium also puts the database in front.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Table {
    /// The parts of the name, outermost first. The last part is the table.
    pub parts: Vec<String>,
}

impl Table {
    /// Creates a table name from its parts. Empty parts are left out.
    pub fn new<'p>(parts: impl IntoIterator<Item = &'p str>) -> Self {
        let parts = parts.into_iter().filter(|part| !part.is_empty());
        Self {
            parts: parts.map(str::to_owned).collect(),
        }
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.parts.join("."))
    }
}

/// One change to a database table: a changed row, or a truncation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A row was inserted, updated or deleted.
    Row {
        /// The table of the row.
        table: Table,
        /// The row before the change, with the columns that the database log contains.
        old: Option<Row>,
        /// The row after the change.
        new: Option<Row>,
    },
    /// The table was truncated: all its rows were deleted at once.
    Truncate {
        /// The table that was truncated.
        table: Table,
    },
}

impl Change {
    /// Returns the table that was changed.
    #[must_use]
    pub const fn table(&self) -> &Table {
        match self {
            Self::Row { table, .. } | Self::Truncate { table } => table,
        }
    }
}
