//! Keeps the router's publications in step with the rules.
//!
//! PostgreSQL refuses `UPDATE` and `DELETE` on a table that publishes them and has no replica identity. Such
//! tables are therefore in a second publication, which has only `INSERT` and `TRUNCATE`.

use std::collections::BTreeMap;
use std::io;

use tracing::info;

use super::catalog::{Catalog, Relation};
use super::connection::{Connection, code};
use super::plugin::publications;

/// How long a statement waits for a table that is being altered or vacuumed. Deletes wait meanwhile.
const LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '50ms'";

/// Whether `UPDATE` and `DELETE` keep working if they are published. PostgreSQL 18 also refuses them if the
/// replica identity contains a generated column that is not published.
pub(super) fn may_publish_updates(catalog: &Catalog, relation: &Relation) -> bool {
    let has_stored = catalog
        .publications
        .iter()
        .all(|publication| !publication.has_updates || publication.has_generated);
    let is_refused = |generated: &str| generated == "v" || generated == "s" && !has_stored;
    let mut identity = relation.columns.iter().filter(|column| column.is_identity);
    relation.has_identity()
        && !(catalog.version >= 180_000 && identity.any(|column| is_refused(&column.generated)))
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
    let (mut updates, mut inserts) = (wholes.clone(), BTreeMap::new());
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

/// Returns the statements that bring the publications up to date. Publications of other users, of all tables and of
/// schemas are left alone.
fn statements(catalog: &Catalog, slot: &str) -> Vec<String> {
    let mut statements = Vec::new();
    let is_listing = |all: bool, schemas: &[String]| !all && schemas.is_empty();
    if !catalog
        .publications
        .iter()
        .all(|known| is_listing(known.has_all_tables, &known.schemas))
    {
        return statements;
    }
    for (name, wanted) in publications(slot).iter().zip(wanted(catalog)) {
        let Some(known) = catalog
            .publications
            .iter()
            .find(|known| known.name == *name && known.is_ours)
        else {
            continue;
        };
        let alter = format!("ALTER PUBLICATION \"{name}\"");
        let unwanted = known.tables.iter().filter(|(oid, _)| !wanted.contains_key(oid));
        statements.extend(unwanted.map(|(_, listed)| format!("{alter} DROP TABLE ONLY {}", listed.name)));
        let missing = wanted
            .values()
            .filter(|table| !known.tables.contains_key(&table.oid));
        statements.extend(missing.map(|table| format!("{alter} ADD TABLE ONLY {}", table.quoted())));
    }
    statements
}

/// Runs a statement. Returns the server's message if it refuses.
async fn attempt(queries: &mut Connection, statement: &str) -> io::Result<Option<io::Error>> {
    match queries.query(&format!("{LOCK_TIMEOUT}; {statement}")).await {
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
    let refusal = attempt(queries, &statement).await?;
    Ok(refusal.filter(|error| !matches!(code(error), Some("42710" | "23505"))))
}

/// What [`update`] has done.
#[derive(Debug, Default)]
pub(super) struct Updated {
    pub has_changed: bool,
    /// The first error of the server.
    pub refusal: Option<io::Error>,
}

/// Adds and removes tables. A table that is locked is left for the next call.
pub(super) async fn update(catalog: &Catalog, queries: &mut Connection, slot: &str) -> io::Result<Updated> {
    let mut updated = Updated::default();
    for statement in statements(catalog, slot) {
        match attempt(queries, &statement).await? {
            None => updated.has_changed = true,
            Some(error) => updated.refusal = updated.refusal.or(Some(error)),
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
