//! Reads what PostgreSQL's catalog says about the tables that have a rule, and about their partitions.
//!
//! No query here locks a table, so a long `ALTER TABLE` does not delay it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;

use changes::{Rules, Table};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::connection::Connection;
use super::plugin::publications;

/// Lists all tables and views.
const NAMES: &str = "
SELECT c.oid, n.nspname, c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p', 'v', 'm', 'f') AND c.relpersistence <> 't'
  AND n.nspname NOT IN ('pg_catalog', 'information_schema')";

/// Describes the tables `$OIDS` and their descendants as [`Relation`]. `to_jsonb` reads columns that older servers
/// lack.
const RELATIONS: &str = "
WITH RECURSIVE part (root, oid, path) AS (
  SELECT oid, oid, '' FROM pg_class WHERE oid = ANY ($OIDS)
  UNION SELECT root, inhrelid, path || '/' || inhparent || '@' || i.xmin FROM part JOIN pg_inherits i ON inhparent = part.oid
)
SELECT json_build_object(
  'oid', c.oid::bigint, 'schema', n.nspname, 'name', c.relname, 'kind', c.relkind, 'file', c.relfilenode::bigint,
  'is_logged', c.relpersistence = 'p', 'identity', c.relreplident,
  'roots', p.roots, 'is_created_as_part', EXISTS (
    SELECT FROM pg_attribute a JOIN pg_attribute s ON s.attrelid = c.oid AND s.attnum = -1
    WHERE a.attrelid = c.oid AND a.attinhcount > 0 AND a.xmin = s.xmin AND a.cmin = s.cmin),
  'columns', (
    SELECT coalesce(json_agg(json_build_object(
      'number', a.attnum, 'name', a.attname, 'type_oid', coalesce(nullif(t.typbasetype, 0), t.oid)::bigint,
      'version', a.xmin::text, 'has_default', a.atthasdef OR a.attidentity <> '', 'generated', coalesce(to_jsonb(a) ->> 'attgenerated', ''),
      'is_identity', c.relreplident = 'f' OR EXISTS (
        SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indimmediate AND i.indisvalid
          AND a.attnum = ANY ((i.indkey::int2[])[0:coalesce((to_jsonb(i) ->> 'indnkeyatts')::int, i.indnatts) - 1])
          AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident)),
      'labels', ARRAY (SELECT e.oid || '=' || e.enumlabel FROM pg_enum e WHERE e.enumtypid IN (t.oid, t.typbasetype, t.typelem))
    ) ORDER BY a.attnum), '[]')
    FROM pg_attribute a JOIN pg_type t ON t.oid = a.atttypid WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped))
FROM (SELECT oid, json_object_agg(root, path) AS roots FROM part GROUP BY oid) p
JOIN pg_class c ON c.oid = p.oid JOIN pg_namespace n ON n.oid = c.relnamespace";

/// Describes the publications `$NAMES` as [`Publication`].
const PUBLICATIONS: &str = "
SELECT json_build_object(
  'name', pubname, 'version', p.xmin::text, 'has_all_tables', puballtables, 'is_ours', pg_has_role(pubowner, 'USAGE'),
  'has_updates', pubupdate AND pubdelete,
  'is_complete', pubinsert AND coalesce((j ->> 'pubtruncate')::bool, true) AND NOT coalesce((j ->> 'pubviaroot')::bool, false),
  'has_generated', coalesce(j ->> 'pubgencols' = 's', false),
  'tables', (
    SELECT coalesce(json_object_agg(prrelid, json_build_object(
      'name', prrelid::regclass::text, 'version', r.xmin::text,
      'is_filtered', coalesce(to_jsonb(r) ->> 'prqual', to_jsonb(r) ->> 'prattrs') IS NOT NULL)), '{}')
    FROM pg_publication_rel r WHERE prpubid = p.oid),
  'schemas', $SCHEMAS)
FROM pg_publication p, to_jsonb(p) j WHERE pubname IN ($NAMES)";
const SCHEMAS: &str = "ARRAY (SELECT nspname FROM pg_publication_namespace s JOIN pg_namespace n ON n.oid = pnnspid WHERE pnpubid = p.oid)";

/// Returns a text that changes with everything that the queries above read. `xmin` is the transaction that last
/// wrote a row.
const FINGERPRINT: &str = "
SELECT count(*) || ' ' || coalesce(sum(xmin::text::bigint), 0) FROM (
  SELECT xmin FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'f') AND relpersistence <> 't'
  UNION ALL SELECT xmin FROM pg_namespace
  UNION ALL SELECT xmin FROM pg_inherits WHERE inhparent = ANY ($OIDS)
  UNION ALL SELECT xmin FROM pg_attribute WHERE attrelid = ANY ($OIDS)
  UNION ALL SELECT xmin FROM pg_index WHERE indrelid = ANY ($OIDS)
  UNION ALL SELECT xmin FROM pg_enum
  UNION ALL SELECT xmin FROM pg_publication
  UNION ALL SELECT xmin FROM pg_publication_rel $MORE) AS versions";

/// The OID of the type `boolean`.
pub(super) const BOOLEAN: u32 = 16;

#[derive(Debug, Deserialize)]
pub(super) struct Column {
    pub number: i32,
    pub name: String,
    pub type_oid: u32,
    /// The transaction that last changed the column's definition.
    pub version: String,
    pub has_default: bool,
    /// `s` for a stored generated column, `v` for a virtual one, or empty.
    pub generated: String,
    /// Whether the column belongs to the replica identity, so that the log contains its old value.
    pub is_identity: bool,
    /// The values of an enum type.
    pub labels: Vec<String>,
}

/// A table or view that has a rule, or a partition or child of one.
#[derive(Debug, Deserialize)]
pub(super) struct Relation {
    pub oid: u32,
    pub schema: String,
    pub name: String,
    /// `relkind`: `r` table, `p` partitioned table, `v` view, `m` materialized view, `f` foreign table.
    pub kind: char,
    /// The number of the table's file. It changes when the table is rewritten.
    pub file: u32,
    pub is_logged: bool,
    /// `relreplident`: `d` primary key, `i` index, `f` all columns, `n` nothing.
    pub identity: char,
    /// The tables whose rules apply, each with a text that changes when this one is detached and attached.
    pub roots: BTreeMap<u32, String>,
    /// Whether the table has had its parent from the start. `ATTACH PARTITION` rewrites the definitions of all
    /// columns but the system's.
    pub is_created_as_part: bool,
    pub columns: Vec<Column>,
}

impl Relation {
    pub(super) fn table(&self) -> Table {
        Table::new([self.schema.as_str(), self.name.as_str()])
    }

    /// The table's name for SQL.
    pub(super) fn quoted(&self) -> String {
        let [schema, name] = [&self.schema, &self.name].map(|part| part.replace('"', "\"\""));
        format!("\"{schema}\".\"{name}\"")
    }

    pub(super) fn has_identity(&self) -> bool {
        self.columns.iter().any(|column| column.is_identity)
    }

    /// Finds a column as [`changes::Row::get`] does.
    pub(super) fn column(&self, name: &str) -> Option<&Column> {
        let exact = self.columns.iter().find(|column| column.name == name);
        exact.or_else(|| {
            self.columns
                .iter()
                .find(|column| column.name.eq_ignore_ascii_case(name))
        })
    }
}

/// A table that a publication lists.
#[derive(Debug, Deserialize)]
pub(super) struct Listed {
    /// The table's name for SQL.
    pub name: String,
    pub version: String,
    /// Whether only some rows or columns are published.
    pub is_filtered: bool,
}

#[derive(Debug, Deserialize)]
pub(super) struct Publication {
    pub name: String,
    pub version: String,
    pub has_all_tables: bool,
    /// Whether the router's user may change it.
    pub is_ours: bool,
    pub has_updates: bool,
    /// Whether it has inserts and `TRUNCATE`, under the names of the partitions.
    pub is_complete: bool,
    pub has_generated: bool,
    pub tables: BTreeMap<u32, Listed>,
    pub schemas: Vec<String>,
}

/// The tables that have a rule, and the router's publications.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// `server_version_num`, such as 150004.
    pub version: u32,
    pub encoding: String,
    /// All tables and views. Those in `relations` have their OID.
    names: HashMap<Table, Option<u32>>,
    pub relations: BTreeMap<u32, Relation>,
    pub publications: Vec<Publication>,
    fingerprint: String,
}

fn array<'a>(oids: impl Iterator<Item = &'a u32>) -> String {
    let oids: Vec<String> = oids.map(u32::to_string).collect();
    format!("'{{{}}}'::oid[]", oids.join(","))
}

async fn objects<T: DeserializeOwned>(queries: &mut Connection, query: &str) -> io::Result<Vec<T>> {
    let texts = queries.query(query).await?.into_iter().flatten().flatten();
    Ok(texts
        .map(|text| serde_json::from_str(&text))
        .collect::<Result<_, _>>()?)
}

impl Catalog {
    pub(super) async fn read(queries: &mut Connection, rules: &Rules, slot: &str) -> io::Result<Self> {
        // The queries share one snapshot. After an error, the caller closes the connection.
        queries
            .query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
            .await?;
        let mut catalog = Self {
            version: queries
                .value("SHOW server_version_num")
                .await?
                .parse()
                .unwrap_or(0),
            encoding: queries.value("SHOW server_encoding").await?,
            ..Self::default()
        };
        let mut ruled = BTreeSet::new();
        for row in queries.query(NAMES).await? {
            if let [Some(oid), Some(schema), Some(name)] = &row[..] {
                let table = Table::new([schema.as_str(), name.as_str()]);
                ruled.extend(rules.of(&table).next().and(oid.parse::<u32>().ok()));
                catalog.names.insert(table, None);
            }
        }
        for relation in
            objects::<Relation>(queries, &RELATIONS.replace("$OIDS", &array(ruled.iter()))).await?
        {
            catalog.names.insert(relation.table(), Some(relation.oid));
            catalog.relations.insert(relation.oid, relation);
        }
        let schemas = if catalog.version >= 150_000 {
            SCHEMAS
        } else {
            "'[]'::json"
        };
        let names = format!("'{}'", publications(slot).join("', '"));
        let query = PUBLICATIONS
            .replace("$SCHEMAS", schemas)
            .replace("$NAMES", &names);
        catalog.publications = objects(queries, &query).await?;
        catalog.fingerprint = catalog.fingerprint_now(queries).await?;
        queries.query("COMMIT").await?;
        Ok(catalog)
    }

    async fn fingerprint_now(&self, queries: &mut Connection) -> io::Result<String> {
        let more = match self.version >= 150_000 {
            true => "UNION ALL SELECT xmin FROM pg_publication_namespace",
            false => "",
        };
        let query = FINGERPRINT.replace("$MORE", more);
        queries
            .value(&query.replace("$OIDS", &array(self.relations.keys())))
            .await
    }

    pub(super) async fn is_current(&self, queries: &mut Connection) -> io::Result<bool> {
        Ok(self.fingerprint_now(queries).await? == self.fingerprint)
    }

    pub(super) fn names(&self) -> Vec<Table> {
        self.names.keys().cloned().collect()
    }

    pub(super) fn knows(&self, table: &Table) -> bool {
        self.names.contains_key(table)
    }

    /// Notes a table that is in the log but no longer exists, so that its rows cause no more queries.
    pub(super) fn add_dropped(&mut self, table: &Table) {
        self.names.entry(table.clone()).or_default();
    }

    pub(super) fn relation(&self, table: &Table) -> Option<&Relation> {
        self.relations.get(&(*self.names.get(table)?)?)
    }

    /// The tables whose rules apply to the rows of `relation`: itself, or its ancestors, or both.
    pub(super) fn roots<'c>(&'c self, relation: &'c Relation) -> impl Iterator<Item = &'c Relation> {
        relation.roots.keys().filter_map(|root| self.relations.get(root))
    }

    /// The publications that contain a table. Each comes with the entry that lists the table or an ancestor, if any.
    pub(super) fn published<'c>(
        &'c self,
        relation: &'c Relation,
    ) -> impl Iterator<Item = (&'c Publication, Option<&'c Listed>)> {
        self.publications.iter().filter_map(move |publication| {
            let ancestors = || self.roots(relation).filter(|root| root.kind == 'p');
            let listed = ancestors()
                .chain([relation])
                .find_map(|table| publication.tables.get(&table.oid));
            let is_in_schema = ancestors()
                .chain([relation])
                .any(|table| publication.schemas.contains(&table.schema));
            (publication.has_all_tables || is_in_schema || listed.is_some()).then_some((publication, listed))
        })
    }
}
