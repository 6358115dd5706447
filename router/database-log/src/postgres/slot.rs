//! Creates the replication slot and its publications, and moves the slot past log that cannot be read.

use std::io;

use changes::Rules;
use tracing::{info, warn};

use super::catalog::Catalog;
use super::connection::{Connection, code};
use super::plugin::Plugin;
use super::publication::Wait;
use super::{problems, publication};
use crate::sink::ChangeSink;

/// The router's replication slot in one database.
pub(super) struct Slot<'a> {
    pub database: &'a dyn ChangeSink,
    pub queries: &'a mut Connection,
    pub name: &'a str,
}

/// Whether the router found its slot, or had to create it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Found {
    Usable,
    Missing,
}

/// Whether an error of the replication stream would repeat at the same position. These SQLSTATE codes mean: a row
/// exceeds 1 GB as text (two codes), a text is not valid in its encoding (two codes), a publication was missing.
pub(super) fn is_unreadable(error: &io::Error) -> bool {
    match code(error) {
        Some("XX000") => error.to_string().contains("alloc request size"),
        Some("42704") => error.to_string().contains("publication"),
        code => matches!(code, Some("54000" | "22021" | "22P05")),
    }
}

/// Whether an error of the replication stream can be about a part of the log. These classes of SQLSTATE mean: not
/// supported, bad data, beyond a limit, an internal error. 58P01 is a missing file.
pub(super) fn may_be_unreadable(error: &io::Error) -> bool {
    code(error).is_some_and(|code| {
        ["0A", "22", "54", "XX", "58P01"]
            .iter()
            .any(|class| code.starts_with(class))
    })
}

impl Slot<'_> {
    /// Creates the slot if needed. `was_read` is whether this router has followed the log before.
    pub(super) async fn prepare(&mut self, of_database: &str, was_read: bool) -> io::Result<(Plugin, Found)> {
        let slot = self.name;
        // PostgreSQL 12 and older have no `wal_status`.
        let query = format!(
            "SELECT coalesce(plugin, ''), coalesce(to_jsonb(s) ->> 'wal_status', ''), coalesce(database, '') \
             FROM pg_replication_slots s WHERE slot_name = '{slot}'"
        );
        let found = self.queries.query(&query).await?.into_iter().next();
        if let Some([Some(plugin), Some(status), Some(database)]) = found.as_deref() {
            let plugin = match Plugin::named(plugin) {
                Some(plugin) if database == of_database => plugin,
                _ => {
                    return Err(io::Error::other(format!(
                        "the replication slot {slot} belongs to another application (plugin {plugin}, database {database}): add ?slot=NAME to the URL"
                    )));
                }
            };
            if status != "lost" {
                return Ok((plugin, Found::Usable));
            }
        }
        let missed = match found {
            Some(_) => Some("the database has removed the log that the replication slot needed"),
            None => was_read.then_some(
                "the replication slot was missing, as it is after a failover or when somebody removed it",
            ),
        };
        if missed.is_some() {
            self.database.expect_missed_changes().await;
        }
        if found.is_some() {
            self.queries
                .query(&format!("SELECT pg_drop_replication_slot('{slot}')"))
                .await?;
        }
        let plugin = self.choose_plugin().await?;
        let query = "SELECT current_setting('server_version_num')::int >= 170000 AND NOT pg_is_in_recovery()";
        // A failover slot is copied to PostgreSQL's replicas, if they are configured for that.
        let more = if self.queries.value(query).await? == "t" {
            ", failover => true"
        } else {
            ""
        };
        let create = format!(
            "SELECT pg_create_logical_replication_slot('{slot}', '{}'{more})",
            plugin.name()
        );
        // PostgreSQL first waits for all running transactions.
        match (self.queries.slow_query(&create).await, missed) {
            (Ok(_), Some(reason)) => self.database.missed_changes(None, reason).await,
            (Ok(_), None) => info!(
                slot,
                "replication slot created: the router applies all changes from now on"
            ),
            // Another router created the slot first, and handles any missed changes.
            (Err(error), _) if code(&error) == Some("42710") => {
                self.database.withdraw_missed_changes().await;
                let query = format!("SELECT plugin FROM pg_replication_slots WHERE slot_name = '{slot}'");
                let theirs = Plugin::named(&self.queries.value(&query).await?);
                return Ok((theirs.ok_or(error)?, Found::Missing));
            }
            (Err(error), _) => return Err(error),
        }
        Ok((plugin, Found::Missing))
    }

    /// Chooses the plugin of a new slot. For `pgoutput` it prepares the publications, which must be older than the
    /// slot.
    async fn choose_plugin(&mut self) -> io::Result<Plugin> {
        let rules = self.database.rules();
        let slot = self.name;
        let catalog = Catalog::read(self.queries, &rules, slot).await?;
        let mut refusal = None;
        // An operator who has created the publication wants `pgoutput`.
        let is_chosen = catalog
            .publications
            .iter()
            .any(|known| known.name == slot && !known.is_ours);
        if !is_chosen {
            refusal = needs_generated(&catalog, &rules)
                .then(|| io::Error::other("a rule uses a generated column, which needs PostgreSQL 18"));
            if refusal.is_none() {
                refusal = publication::create(&catalog, self.queries, slot).await?;
            }
        }
        if refusal.is_none() {
            let catalog = Catalog::read(self.queries, &rules, slot).await?;
            let updated = publication::update(&catalog, self.queries, slot, Wait::Briefly).await?;
            // The user may create publications, but does not own the tables.
            refusal = updated.refusal.filter(|error| code(error) == Some("42501"));
        }
        let Some(error) = refusal else {
            return Ok(Plugin::PgOutput);
        };
        warn!(%error, "cannot publish the tables of the rules: the replication slot uses the plugin test_decoding");
        Ok(Plugin::TestDecoding)
    }

    /// Creates the slot's publications again if they were dropped and the database user has the right.
    /// `is_known` says whether the router has used the slot before. Otherwise it may belong to another program.
    pub(super) async fn restore_publications(&mut self, is_known: bool) -> io::Result<()> {
        let slot = self.name;
        let catalog = Catalog::read(self.queries, &self.database.rules(), slot).await?;
        if !is_known && !catalog.publications.iter().any(|known| known.name == slot) {
            return Err(io::Error::other(format!(
                "the replication slot {slot} has no publication of its name. If it belongs to another application, \
                 add ?slot=NAME to the URL. Otherwise run CREATE PUBLICATION {slot}"
            )));
        }
        publication::create(&catalog, self.queries, slot).await.map(drop)
    }

    /// Moves the slot to the end of the log, and reports the missed changes.
    pub(super) async fn skip(&mut self, reason: &str) -> io::Result<()> {
        self.database.expect_missed_changes().await;
        let query = format!(
            "SELECT pg_replication_slot_advance('{}', \
             CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END)",
            self.name
        );
        let mut moved = self.queries.slow_query(&query).await;
        // PostgreSQL 10 cannot move a slot, and no version can move it past a damaged file. A new slot starts at the end.
        if moved
            .as_ref()
            .is_err_and(|error| code(error) == Some("42883") || may_be_unreadable(error))
        {
            moved = self
                .queries
                .query(&format!("SELECT pg_drop_replication_slot('{}')", self.name))
                .await;
        }
        match moved {
            // The server has refused, so the slot has not moved.
            Err(error) if code(&error).is_some() => {
                self.database.withdraw_missed_changes().await;
                Err(error)
            }
            moved => {
                self.database.missed_changes(None, reason).await;
                moved.map(drop)
            }
        }
    }
}

/// Whether a rule uses a generated column that only `test_decoding` sends.
fn needs_generated(catalog: &Catalog, rules: &Rules) -> bool {
    let has_generated = |relation| {
        let names = problems::key_columns(catalog, relation, rules);
        names
            .iter()
            .filter_map(|name| relation.column(name))
            .any(|column| column.generated == "s")
    };
    catalog.version < 180_000 && catalog.relations.values().any(has_generated)
}
