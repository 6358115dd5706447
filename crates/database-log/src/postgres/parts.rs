//! Applies rules to the changed rows of partitions and child tables. The log names the partition, but a rule
//! may name its parent.
//!
//! A table can be attached to a parent at any time, and the log does not report it. Recent changes are
//! therefore kept until the router has checked the catalog again.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use changes::{Change, ColumnProblem, Table};

use super::catalog::Catalog;
use super::connection::Connection;
use crate::batch::Batch;
use crate::sink::ChangeSink;

/// How often the whole catalog is read again. This is expensive for a large database.
const CATALOG_AGE_MAX: Duration = Duration::from_secs(60);
/// After this many row changes, the router checks whether their tables have been attached to a parent table.
const UNCHECKED_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(super) struct Parts {
    catalog: Catalog,
    /// The row changes since the router last checked which tables have parent tables.
    unchecked: Vec<Change>,
}

fn of_table(change: &Change, table: &Table) -> Change {
    let mut change = change.clone();
    match &mut change {
        Change::Row { table: of, .. } | Change::Truncate { table: of } => of.clone_from(table),
    }
    change
}

impl Parts {
    pub(super) async fn read(queries: &mut Connection) -> io::Result<Self> {
        Ok(Self {
            catalog: Catalog::read(queries).await?,
            unchecked: Vec::new(),
        })
    }

    /// Queues deletes for changed rows, by the rules of their tables and of those tables' parents.
    pub(super) async fn carry_out(
        &mut self,
        database: &dyn ChangeSink,
        queries: &mut Connection,
        changes: Vec<Change>,
        batch: &Arc<Batch>,
    ) -> io::Result<()> {
        if changes.iter().any(|change| !self.catalog.knows(change.table())) {
            self.read_again(database, queries).await?;
            for change in &changes {
                if !self.catalog.knows(change.table()) {
                    self.catalog.add_dropped(change.table().clone());
                }
            }
        }
        database.carry_out(&changes, batch).await?;
        let of_parents: Vec<Change> = changes
            .iter()
            .flat_map(|change| {
                let parents = self.catalog.parents(change.table()).iter();
                parents.map(|parent| of_table(change, parent))
            })
            .collect();
        database.carry_out(&of_parents, batch).await?;
        self.unchecked.extend(changes);
        if self.unchecked.len() >= UNCHECKED_MAX {
            self.check(database, queries).await?;
        }
        Ok(())
    }

    /// Checks whether tables have new parents, and reloads the catalog if so.
    pub(super) async fn check(
        &mut self,
        database: &dyn ChangeSink,
        queries: &mut Connection,
    ) -> io::Result<()> {
        if !self.unchecked.is_empty() && !self.catalog.is_current(queries).await? {
            self.read_again(database, queries).await?;
        }
        self.unchecked.clear();
        Ok(())
    }

    /// Reloads the table catalog. If a table has a new parent table, applies the parent's rules to the
    /// table's recent changes.
    async fn read_again(&mut self, database: &dyn ChangeSink, queries: &mut Connection) -> io::Result<()> {
        let before = std::mem::replace(&mut self.catalog, Catalog::read(queries).await?);
        let mut of_parents = Vec::new();
        for change in std::mem::take(&mut self.unchecked) {
            let known = before.parents(change.table());
            let new = self.catalog.parents(change.table()).iter();
            of_parents.extend(
                new.filter(|parent| !known.contains(parent))
                    .map(|parent| of_table(&change, parent)),
            );
        }
        database.carry_out(&of_parents, &Batch::new()).await.map(drop)
    }

    /// The columns that rules need but that are missing from a table or from the log.
    pub(super) async fn problems(
        &mut self,
        database: &dyn ChangeSink,
        queries: &mut Connection,
    ) -> io::Result<BTreeSet<ColumnProblem>> {
        if self.catalog.age() > CATALOG_AGE_MAX {
            self.read_again(database, queries).await?;
        }
        Ok(self.catalog.problems(&database.rules()))
    }
}
