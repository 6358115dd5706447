//! Holds the changes of XA transactions from their `XA PREPARE` until their `XA COMMIT`.

use std::collections::BTreeMap;

use changes::{Change, Table};
use serde::{Deserialize, Serialize};

/// Maximum number of prepared transactions. The commit of a further one deletes the keys of all tables.
const TRANSACTIONS_MAX: usize = 10_000;
/// Maximum number of rows that are held in memory, and that are saved with the position in the log.
pub(super) const HELD_ROWS_MAX: usize = 100_000;
pub(super) const SAVED_ROWS_MAX: usize = 2000;

/// The changes of one transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Held {
    rows: Vec<Change>,
    /// The tables that lose all their keys at the commit, because their rows are not held.
    tables: Vec<Table>,
}

impl Held {
    pub(super) fn add(&mut self, changes: Vec<Change>) {
        for change in changes {
            match change {
                _ if self.has_whole(change.table()) => {}
                Change::Row { .. } if self.rows.len() < HELD_ROWS_MAX => self.rows.push(change),
                Change::Row { table, .. } | Change::Truncate { table } => {
                    self.rows.retain(|row| *row.table() != table);
                    self.tables.push(table);
                }
            }
        }
    }

    pub(super) fn has_whole(&self, table: &Table) -> bool {
        self.tables.contains(table)
    }

    /// A copy with at most `rows_max` rows.
    pub(super) fn within(&self, rows_max: usize) -> Self {
        if self.rows.len() <= rows_max {
            return self.clone();
        }
        let mut tables = self.tables.clone();
        for table in self.rows.iter().map(Change::table) {
            if !tables.contains(table) {
                tables.push(table.clone());
            }
        }
        Self {
            rows: Vec::new(),
            tables,
        }
    }

    pub(super) fn into_changes(self) -> Vec<Change> {
        let tables = self.tables.into_iter().map(|table| Change::Truncate { table });
        tables.chain(self.rows).collect()
    }
}

/// The transactions that are prepared at some position of the log, by their IDs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Prepared(BTreeMap<String, Held>);

impl Prepared {
    /// Adds a transaction. If that would hold more than `rows_max` rows in all, only its tables are held.
    pub(super) fn insert(&mut self, id: String, held: &Held, rows_max: usize) {
        if self.0.len() < TRANSACTIONS_MAX {
            let rows: usize = self.0.values().map(|held| held.rows.len()).sum();
            self.0.insert(id, held.within(rows_max.saturating_sub(rows)));
        }
    }

    pub(super) fn remove(&mut self, id: &str) -> Option<Held> {
        self.0.remove(id)
    }
}

#[cfg(test)]
mod tests {
    use changes::{Change, Table};

    use super::{Held, Prepared};

    #[test]
    fn a_transaction_without_room_is_held_as_its_tables() {
        let table = Table::new(["shop", "users"]);
        let rows = vec![
            Change::Row {
                table: table.clone(),
                old: None,
                new: None
            };
            2
        ];
        let mut held = Held::default();
        let mut prepared = Prepared::default();
        held.add(rows.clone());
        for id in ["first", "second"] {
            prepared.insert(id.to_owned(), &held, 3);
        }
        let mut commit = |id| prepared.remove(id).map(Held::into_changes);
        assert_eq!(commit("first"), Some(rows));
        assert_eq!(commit("second"), Some(vec![Change::Truncate { table }]));
        assert_eq!(commit("second"), None);
    }
}
