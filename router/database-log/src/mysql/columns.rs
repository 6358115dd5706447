//! Keeps the column definitions of the tables that have a rule.
//!
//! The catalog describes a table as it is at the end of the log. A reader that is behind can therefore decode rows
//! with columns that were moved later. It notices that when it reaches the statement that moved them.

use std::collections::HashMap;
use std::io;

use changes::Table;
use changes::binlog::{Column, Rows};

use super::queries::{Queries, literals};
use super::start::Server;

/// Maximum number of tables whose column definitions are kept.
const TABLES_MAX: usize = 10_000;
/// Maximum number of columns of a table in MySQL.
const COLUMNS_MAX: usize = 4096;

/// Reads the columns of a table in their order, each with whether it is a part of the primary key. A column that
/// the router's user may not read has no name.
pub(super) async fn read(queries: &Queries, table: &Table) -> io::Result<Vec<(Column, bool)>> {
    let [schema, name] = literals(table);
    let query = format!(
        "SELECT ordinal_position, column_name, column_type, character_set_name, column_key \
         FROM information_schema.columns WHERE table_schema = {schema} AND table_name = {name} ORDER BY 1"
    );
    let mut columns = Vec::new();
    for [position, name, column_type, charset, key] in queries.texts(&query).await? {
        let before = position.parse::<usize>().unwrap_or(0).saturating_sub(1);
        columns.resize(before.min(COLUMNS_MAX).max(columns.len()), Default::default());
        columns.push((
            Column {
                name,
                column_type,
                charset,
            },
            key == "PRI",
        ));
    }
    Ok(columns)
}

#[derive(Debug)]
struct Known {
    columns: Vec<Column>,
    /// The end of the log just after the columns were read.
    read_at: u64,
    /// The number of columns in the log, and whether they fitted, when the columns were read. `None` after a
    /// statement about the table.
    read_for: Option<(usize, bool)>,
}

#[derive(Debug)]
pub(super) struct Columns {
    tables: HashMap<Table, Known>,
    /// Up to this offset, an earlier connection or process may have read the catalog.
    earlier_reads: u64,
}

/// Whether two names may mean the same table. With `lower_case_table_names`, a statement can use any letter case.
fn is_same(a: &Table, b: &Table) -> bool {
    a.to_string().to_lowercase() == b.to_string().to_lowercase()
}

impl Columns {
    pub(super) fn new(log_end: u64) -> Self {
        Self {
            tables: HashMap::new(),
            earlier_reads: log_end,
        }
    }

    /// The columns of the table of these rows. They are read again if the rows look different than before.
    pub(super) async fn of(
        &mut self,
        rows: &Rows,
        server: &Server,
        queries: &Queries,
    ) -> io::Result<&[Column]> {
        let table = rows.table();
        let shape = |columns: &[Column]| Some((rows.column_count(), rows.fits(columns)));
        if self
            .tables
            .get(table)
            .is_none_or(|known| known.read_for != shape(&known.columns))
        {
            if self.tables.len() >= TABLES_MAX {
                let reads = self.tables.drain().map(|(_, known)| known.read_at);
                self.earlier_reads = reads.fold(self.earlier_reads, u64::max);
            }
            let columns = read(queries, table).await?.into_iter();
            let columns: Vec<Column> = columns.map(|(column, _)| column).collect();
            let read_at = server.written(queries).await?.offset();
            let read_for = shape(&columns);
            self.tables.insert(
                table.clone(),
                Known {
                    columns,
                    read_at,
                    read_for,
                },
            );
        }
        Ok(self.tables.get(table).map_or(&[], |known| &known.columns))
    }

    /// Records that a statement may have changed the columns of a table.
    pub(super) fn outdate(&mut self, table: &Table) {
        let named = self.tables.iter_mut().filter(|(known, _)| is_same(known, table));
        named.for_each(|(_, known)| known.read_for = None);
    }

    /// Whether rows before the statement at `offset` may have been decoded with the columns after it.
    pub(super) fn were_read_after(&self, table: &Table, offset: u64) -> bool {
        let mut named = self.tables.iter().filter(|(known, _)| is_same(known, table));
        offset <= self.earlier_reads || named.any(|(_, known)| offset <= known.read_at)
    }

    /// The tables whose rows the reader has met.
    pub(super) fn tables(&self) -> impl Iterator<Item = &Table> {
        self.tables.keys()
    }
}
