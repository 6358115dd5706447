//! Follows the definitions of the tables. PostgreSQL's log does not contain them, so the catalog is polled.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use changes::{Change, Row, Rules, Table, Template, Value};
use servers::clock;
use tokio::sync::Notify;
use tracing::{info, warn};

use super::catalog::{BOOLEAN, Catalog, Relation};
use super::connection::Connection;
use super::layout::Layout;
use super::plugin::Plugin;
use super::publication::Wait;
use super::snapshot::Snapshot;
use super::{problems, publication};
use crate::batch::Batch;
use crate::sink::ChangeSink;

/// How soon the router tries again to change a publication.
const PUBLISH_RETRY: Duration = Duration::from_secs(2);
/// Maximum number of tables that wait for older transactions. Above it, the oldest waits no longer.
const JOINED_MAX: usize = 1000;

/// The catalog as the router last read it.
pub(super) struct Schema {
    database: Arc<dyn ChangeSink>,
    slot: String,
    pub plugin: Plugin,
    pub catalog: Catalog,
    rules: Arc<Rules>,
    /// The layout for which all deletes are queued.
    pub handled: Layout,
    /// Whether `handled` describes `catalog`.
    is_handled: bool,
    is_unsaved: bool,
    /// When to compare the publications with the rules.
    publish_at: Option<Instant>,
    /// Tables that were just published, each with the transactions that ran then. The log lacks their earlier
    /// changes, so the table's keys are deleted again when they have ended.
    joined: Vec<(Table, Vec<u32>)>,
    /// The last refusal to change a publication that was logged.
    refusal: String,
    /// The publications that the replication stream was started with.
    streamed: Vec<String>,
    /// Signals that a locked table has kept a publication from changing.
    pub blocked: Arc<Notify>,
}

impl Schema {
    /// Reads the catalog. `before` is the last layout for which all keys were deleted, if one is known.
    pub(super) async fn read(
        database: Arc<dyn ChangeSink>,
        queries: &mut Connection,
        (slot, plugin): (&str, Plugin),
        before: Option<Layout>,
    ) -> io::Result<Self> {
        let rules = database.rules();
        let catalog = Catalog::read(queries, &rules, slot).await?;
        let schema = Self {
            handled: before.unwrap_or_else(|| Layout::new(&catalog, plugin, slot)),
            is_handled: false,
            is_unsaved: false,
            database,
            slot: slot.to_owned(),
            plugin,
            catalog,
            rules,
            publish_at: Some(clock::now()),
            joined: Vec::new(),
            refusal: String::new(),
            streamed: Vec::new(),
            blocked: Arc::default(),
        };
        schema.report();
        Ok(schema)
    }

    fn report(&self) {
        let problems = problems::of(&self.catalog, &self.rules, self.plugin, &self.slot);
        if let Some(positions) = self.database.positions() {
            positions.hide_unlogged(self.unlogged());
        }
        self.database.report_tables(problems);
    }

    /// The keys of the tables that wait to be published. Without `max_delay`, the operator prefers old values.
    fn unlogged(&self) -> Vec<Template> {
        let mut templates = Vec::new();
        if self.plugin == Plugin::PgOutput && self.rules.max_delay.is_some() {
            let awaited = publication::awaited(&self.catalog, &self.slot).into_iter();
            for root in awaited.flat_map(|table| self.catalog.roots(table)) {
                templates.extend(self.rules.of(&root.table()).cloned());
            }
        }
        templates
    }

    /// Serves the keys of newly published tables again. Call it when all deletes for the catalog are finished.
    pub(super) fn show_published(&self) {
        if let Some(positions) = self.database.positions() {
            positions.show_all_but(|| self.unlogged());
        }
    }

    pub(super) fn layout(&self) -> Layout {
        Layout::new(&self.catalog, self.plugin, &self.slot)
    }

    /// Records that the router that reads the log has deleted the keys for a layout.
    pub(super) fn leave_to_reader(&mut self, layout: Layout) {
        self.handled = layout;
        self.is_handled = false;
        self.show_published();
    }

    /// Returns `handled` once after each change.
    pub(super) fn take_unsaved(&mut self) -> Option<Layout> {
        std::mem::take(&mut self.is_unsaved).then(|| self.handled.clone())
    }

    fn publications(&self) -> Vec<String> {
        if self.plugin != Plugin::PgOutput {
            return Vec::new();
        }
        let mut names: Vec<String> = self
            .catalog
            .publications
            .iter()
            .map(|known| known.name.clone())
            .collect();
        names.sort();
        names
    }

    /// Returns the publications for a new replication stream. [`Self::check`] fails when there are others.
    pub(super) fn stream_publications(&mut self) -> io::Result<Vec<String>> {
        self.streamed = self.publications();
        if self.plugin == Plugin::PgOutput && !self.streamed.contains(&self.slot) {
            let slot = &self.slot;
            return Err(io::Error::other(format!(
                "the publication {slot} is missing: run CREATE PUBLICATION {slot} FOR TABLE with the tables of the rules"
            )));
        }
        Ok(self.streamed.clone())
    }

    /// Reads the catalog again if it or the rules have changed. Returns whether they have.
    pub(super) async fn refresh(&mut self, queries: &mut Connection) -> io::Result<bool> {
        let rules = self.database.rules();
        if Arc::ptr_eq(&rules, &self.rules) && self.catalog.is_current(queries).await? {
            return Ok(false);
        }
        self.catalog = Catalog::read(queries, &rules, &self.slot).await?;
        self.rules = rules;
        self.is_handled = false;
        self.publish_at = Some(clock::now());
        Ok(true)
    }

    /// Refreshes the catalog for a router that does not read the log. Returns whether it has changed.
    pub(super) async fn watch(&mut self, queries: &mut Connection) -> io::Result<bool> {
        let has_changed = self.refresh(queries).await?;
        if has_changed {
            self.report();
        }
        Ok(has_changed)
    }

    /// Refreshes the catalog and the publications. Deletes the keys of tables that statements have changed, and
    /// returns the batch of these deletes. `None` means that there are none.
    pub(super) async fn check(&mut self, queries: &mut Connection) -> io::Result<Option<Arc<Batch>>> {
        self.refresh(queries).await?;
        if !self.is_handled && self.streamed != self.publications() {
            return Err(io::Error::other(
                "a publication of the router was created or dropped",
            ));
        }
        self.publish(queries).await?;
        let mut tables = Vec::new();
        if !std::mem::replace(&mut self.is_handled, true) {
            self.report();
            let layout = self.layout();
            self.is_unsaved |= layout != self.handled;
            let differences = layout.since(&self.handled);
            tables = differences.changed;
            let running = Snapshot::read(queries).await?.running().to_vec();
            let mut joined = Vec::new();
            for (table, oid) in differences.joined {
                if !joined.contains(&table) && publication::may_have_rows(queries, oid).await? {
                    joined.push(table);
                }
            }
            if !running.is_empty() {
                self.joined
                    .extend(joined.iter().map(|table| (table.clone(), running.clone())));
            }
            tables.extend(joined);
            self.handled = layout;
        }
        if !self.joined.is_empty() {
            let snapshot = Snapshot::read(queries).await?;
            let has_ended = |running: &[u32]| running.iter().all(|xid| snapshot.has_ended(*xid));
            let excess = self.joined.len().saturating_sub(JOINED_MAX);
            tables.extend(self.joined.drain(..excess).map(|(table, _)| table));
            let ended = self.joined.extract_if(.., |(_, running)| has_ended(running));
            tables.extend(ended.map(|(table, _)| table));
        }
        if tables.is_empty() {
            return Ok(None);
        }
        tables.sort_by(|one, other| one.parts.cmp(&other.parts));
        tables.dedup();
        let batch = Batch::new();
        for table in tables
            .into_iter()
            .filter(|table| self.rules.of(table).next().is_some())
        {
            info!(%table, "rows may have changed without a trace in the log: deleting all keys of the table");
            self.database
                .carry_out(&[Change::Truncate { table }], &batch)
                .await?;
        }
        batch.seal();
        Ok(Some(batch))
    }

    async fn publish(&mut self, queries: &mut Connection) -> io::Result<()> {
        let is_due = self.publish_at.take_if(|at| *at <= clock::now()).is_some();
        if !is_due || self.plugin != Plugin::PgOutput {
            return Ok(());
        }
        let updated = publication::update(&self.catalog, queries, &self.slot, Wait::Briefly).await?;
        if updated.is_blocked {
            self.blocked.notify_one();
        }
        if updated.has_changed {
            self.refresh(queries).await?;
        }
        if let Some(error) = updated.refusal.map(|error| error.to_string()) {
            self.publish_at = Some(clock::now() + PUBLISH_RETRY);
            if self.refusal != error {
                warn!(error, "cannot change the publication: trying again");
                self.refusal = error;
            }
        }
        Ok(())
    }

    /// Returns a change as the rules need it: under the name of each table whose rules apply, and in both spellings
    /// of its booleans.
    pub(super) fn for_rules(&self, change: Change) -> Vec<Change> {
        let Some(relation) = self.catalog.relation(change.table()) else {
            return vec![change];
        };
        let ancestors = self
            .catalog
            .roots(relation)
            .filter(|root| root.oid != relation.oid);
        let mut changes: Vec<Change> = ancestors.map(|root| of_table(&change, root.table())).collect();
        changes.push(change);
        if relation.columns.iter().any(|column| column.type_oid == BOOLEAN) {
            let respelled: Vec<Change> = changes
                .iter()
                .filter_map(|change| self.respelled(change, relation))
                .collect();
            changes.extend(respelled);
        }
        changes
    }

    /// `SELECT` prints a boolean as `t`. A cast to text, most programs and `test_decoding` write `true`. Returns the
    /// change in the other spelling, if a rule uses a boolean.
    fn respelled(&self, change: &Change, relation: &Relation) -> Option<Change> {
        let is_boolean = |name: &str| {
            relation
                .column(name)
                .is_some_and(|column| column.type_oid == BOOLEAN)
        };
        let mut used = self
            .rules
            .of(change.table())
            .flat_map(|template| template.columns());
        if !used.any(is_boolean) {
            return None;
        }
        let Change::Row { table, old, new } = change else {
            return None;
        };
        let respell = |mut row: Row| {
            for (_, value) in row.columns.iter_mut().filter(|(name, _)| is_boolean(name)) {
                let Value::Text(text) = value else { continue };
                *value = Value::from(match &text[..] {
                    b"t" => "true",
                    b"f" => "false",
                    b"true" => "t",
                    _ => "f",
                });
            }
            row
        };
        Some(Change::Row {
            table: table.clone(),
            old: old.clone().map(respell),
            new: new.clone().map(respell),
        })
    }
}

fn of_table(change: &Change, table: Table) -> Change {
    let mut change = change.clone();
    match &mut change {
        Change::Row { table: of, .. } | Change::Truncate { table: of } => *of = table,
    }
    change
}
