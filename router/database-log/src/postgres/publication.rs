//! Keeps the router's publications in step with the rules.
//!
//! PostgreSQL refuses `UPDATE` and `DELETE` on a table that publishes them and has no replica identity. Such
//! tables are therefore in a second publication, which has only `INSERT` and `TRUNCATE`.

use std::collections::BTreeMap;
use std::io;

use tracing::info;

use super::catalog::{Catalog, Column, Publication, Relation};
use super::connection::{Connection, code};
use super::plugin::publications;

/// How long a statement waits for a table that is being altered or vacuumed. Deletes wait meanwhile.
const LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '50ms'";
/// Autovacuum gives way only to a session that has waited for `deadlock_timeout`.
const LONG_LOCK_TIMEOUT: &str = "SET LOCAL statement_timeout = 0; \
    SELECT set_config('lock_timeout', (setting::int + 1000)::text, true) FROM pg_settings WHERE name = 'deadlock_timeout'";

/// How long a change of a publication waits for the lock of its table. Reads and writes of rows do not wait for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    Briefly,
    ForAutovacuum,
}

/// Whether `UPDATE` and `DELETE` keep working if they are published. PostgreSQL 18 also refuses them if the
/// replica identity contains a generated column that is not published.
pub(super) fn may_publish_updates(catalog: &Catalog, relation: &Relation) -> bool {
    let mut identity = relation.columns.iter().filter(|column| column.is_identity);
    relation.has_identity() && identity.all(|column| may_be_identity(catalog, column))
}

/// Whether updates of a published table keep working if this column belongs to its replica identity.
pub(super) fn may_be_identity(catalog: &Catalog, column: &Column) -> bool {
    let has_stored = |publication: &Publication| !publication.has_updates || publication.has_generated;
    match column.generated.as_str() {
        "s" => catalog.version < 180_000 || catalog.publications.iter().all(has_stored),
        generated => generated != "v",
    }
}

/// Returns the tables that belong in each of the two publications.
fn wanted(catalog: &Catalog) -> [BTreeMap<u32, &Relation>; 2] {
    let parts = |whole: u32| {
        catalog
            .relations
            .values()
            .filter(move |part| part.roots.contains_key(&whole))
    };
    // A partitioned table also publishes its future partitions. Only a primary key gives them a replica identity.
    let is_whole = |table: &&Relation| {
        table.kind == 'p'
            && catalog.version >= 130_000
            && table.identity == 'd'
            && table.roots.contains_key(&table.oid)
            && table.columns.iter().all(|column| column.generated != "v")
            && parts(table.oid).all(|part| may_publish_updates(catalog, part))
    };
    let wholes: BTreeMap<u32, &Relation> = catalog
        .relations
        .values()
        .filter(is_whole)
        .map(|table| (table.oid, table))
        .collect();
    let mut updates = wholes.clone();
    let mut inserts = BTreeMap::new();
    for table in catalog
        .relations
        .values()
        .filter(|table| table.kind == 'r' && table.is_logged)
    {
        if !may_publish_updates(catalog, table) {
            inserts.insert(table.oid, table);
        } else if !table.roots.keys().any(|root| wholes.contains_key(root)) {
            updates.insert(table.oid, table);
        }
    }
    [updates, inserts]
}

/// The publications that the router keeps, each with the tables that belong in it. Publications of other users, of
/// all tables and of schemas are left alone.
fn kept<'c>(catalog: &'c Catalog, slot: &str) -> Vec<(&'c Publication, BTreeMap<u32, &'c Relation>)> {
    let is_listing = |known: &Publication| !known.has_all_tables && known.schemas.is_empty();
    if !catalog.publications.iter().all(is_listing) {
        return Vec::new();
    }
    let ours = |name: String| {
        catalog
            .publications
            .iter()
            .find(|known| known.name == name && known.is_ours)
    };
    let pairs = publications(slot).into_iter().zip(wanted(catalog));
    pairs
        .filter_map(|(name, wanted)| Some((ours(name)?, wanted)))
        .collect()
}

/// The tables whose updates the router is going to publish, and that the log does not show yet.
pub(super) fn awaited<'c>(catalog: &'c Catalog, slot: &str) -> Vec<&'c Relation> {
    let is_missing = |table: &&Relation| !catalog.published(table).any(|(known, _)| known.has_updates);
    let of_updates = kept(catalog, slot)
        .into_iter()
        .filter(|(known, _)| known.has_updates);
    of_updates
        .flat_map(|(_, wanted)| wanted.into_values())
        .filter(is_missing)
        .collect()
}

/// Returns the statements that bring the publications up to date.
fn statements(catalog: &Catalog, slot: &str, wait: Wait) -> Vec<String> {
    let mut drops = Vec::new();
    let mut adds = Vec::new();
    for (known, wanted) in kept(catalog, slot) {
        let alter = format!("ALTER PUBLICATION \"{}\"", known.name);
        // A publication from before an upgrade lacks this setting. It changes which tables are wanted.
        let has_stored = |table: &Relation| table.columns.iter().any(|column| column.generated == "s");
        if catalog.version >= 180_000
            && known.has_updates
            && !known.has_generated
            && catalog.relations.values().any(has_stored)
        {
            return vec![format!("{alter} SET (publish_generated_columns = stored)")];
        }
        let unwanted = known.tables.iter().filter(|(oid, _)| !wanted.contains_key(oid));
        drops.extend(unwanted.map(|(_, listed)| format!("{alter} DROP TABLE ONLY {}", listed.name)));
        let missing = wanted
            .values()
            .filter(|table| !known.tables.contains_key(&table.oid));
        adds.extend(missing.map(|table| table.quoted()).map(|name| match wait {
            Wait::Briefly => format!("{alter} ADD TABLE ONLY {name}"),
            // The session that had the lock may have dropped the primary key. Then `EXPLAIN` fails, and undoes this.
            Wait::ForAutovacuum => format!("{alter} ADD TABLE ONLY {name}; EXPLAIN DELETE FROM ONLY {name}"),
        }));
    }
    // PostgreSQL 18 cannot send a table with generated columns while it is in both publications.
    [drops, adds].concat()
}

/// Runs a statement. Returns the server's message if it refuses.
async fn attempt(queries: &mut Connection, statement: &str, wait: Wait) -> io::Result<Option<io::Error>> {
    let done = match wait {
        Wait::Briefly => queries.query(&format!("{LOCK_TIMEOUT}; {statement}")).await,
        Wait::ForAutovacuum => {
            queries
                .slow_query(&format!("{LONG_LOCK_TIMEOUT}; {statement}"))
                .await
        }
    };
    match done {
        Ok(_) => {
            info!(statement, "publication changed");
            Ok(None)
        }
        Err(error) if code(&error).is_some() => Ok(Some(error)),
        Err(error) => Err(error),
    }
}

/// Creates both publications, unless the first one exists. Returns the server's message if it refuses.
pub(super) async fn create(
    catalog: &Catalog,
    queries: &mut Connection,
    slot: &str,
) -> io::Result<Option<io::Error>> {
    let [updates, inserts] = publications(slot);
    let exists = |name: &String| catalog.publications.iter().any(|known| known.name == *name);
    if exists(&updates) {
        return Ok(None);
    }
    let generated = if catalog.version >= 180_000 {
        " WITH (publish_generated_columns = stored)"
    } else {
        ""
    };
    let truncate = if catalog.version >= 110_000 {
        ", truncate"
    } else {
        ""
    };
    let mut statement = format!("CREATE PUBLICATION \"{updates}\"{generated}");
    if !exists(&inserts) {
        statement =
            format!("{statement}; CREATE PUBLICATION \"{inserts}\" WITH (publish = 'insert{truncate}')");
    }
    // These codes mean that another router was faster.
    let refusal = attempt(queries, &statement, Wait::Briefly).await?;
    Ok(refusal.filter(|error| !matches!(code(error), Some("42710" | "23505"))))
}

/// What [`update`] has done.
#[derive(Debug, Default)]
pub(super) struct Updated {
    pub has_changed: bool,
    /// Whether a table was locked.
    pub is_blocked: bool,
    /// The first error of the server.
    pub refusal: Option<io::Error>,
}

/// Adds and removes tables. A table that is locked is left for the next call.
pub(super) async fn update(
    catalog: &Catalog,
    queries: &mut Connection,
    slot: &str,
    wait: Wait,
) -> io::Result<Updated> {
    let mut updated = Updated::default();
    for statement in statements(catalog, slot, wait) {
        match attempt(queries, &statement, wait).await? {
            None => updated.has_changed = true,
            Some(error) => {
                updated.is_blocked |= code(&error) == Some("55P03");
                updated.refusal = updated.refusal.or(Some(error));
            }
        }
    }
    Ok(updated)
}

/// Whether a table may have rows, also uncommitted ones.
pub(super) async fn may_have_rows(queries: &mut Connection, oid: u32) -> io::Result<bool> {
    match queries
        .value(&format!("{LOCK_TIMEOUT}; SELECT pg_relation_size({oid})"))
        .await
    {
        Err(error) if code(&error).is_some() => Ok(true),
        size => Ok(size? != "0"),
    }
}
