//! Reads PostgreSQL's catalog: which tables are partitions or children of others, and which old column values
//! the log contains.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::time::{Duration, Instant};

use changes::{ColumnProblem, Rules, Table};
use servers::clock;

use super::connection::Connection;

/// The query that lists every column of every table: schema, table, column, and whether the log contains the
/// column's old value.
const COLUMNS: &str = "
SELECT n.nspname, c.relname, a.attname, c.relreplident = 'f' OR coalesce(a.attnum = ANY (i.indkey), false)
FROM pg_class c
JOIN pg_namespace n ON n.oid = c.relnamespace
JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
LEFT JOIN pg_index i ON i.indrelid = c.oid
  AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident)
WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND n.nspname NOT IN ('pg_catalog', 'information_schema')
ORDER BY c.oid, a.attnum";

/// Lists each partition or child table with each of its ancestors.
const PARENTS: &str = "
WITH RECURSIVE part (child, parent) AS (
  SELECT inhrelid, inhparent FROM pg_inherits
  UNION SELECT part.child, i.inhparent FROM part JOIN pg_inherits i ON i.inhrelid = part.parent
)
SELECT cn.nspname, c.relname, pn.nspname, p.relname
FROM part
JOIN pg_class c ON c.oid = part.child AND c.relkind = 'r'
JOIN pg_namespace cn ON cn.oid = c.relnamespace
JOIN pg_class p ON p.oid = part.parent
JOIN pg_namespace pn ON pn.oid = p.relnamespace";

/// A query for a fingerprint of all partitions and their parent tables. If the result changes, the reader
/// loads the catalog again.
const VERSION: &str = "
SELECT count(*), coalesce(sum(i.xmin::text::bigint + c.xmin::text::bigint + p.xmin::text::bigint), 0)
FROM pg_inherits i JOIN pg_class c ON c.oid = i.inhrelid JOIN pg_class p ON p.oid = i.inhparent";

/// A table column, and whether PostgreSQL's log contains its old value.
#[derive(Debug, PartialEq, Eq)]
struct Column {
    name: String,
    is_logged: bool,
}

#[derive(Debug, Default)]
struct Known {
    /// The table's ancestors by partitioning or inheritance.
    parents: Vec<Table>,
    columns: Vec<Column>,
}

/// A cached description of the database's tables and their columns.
#[derive(Debug)]
pub(super) struct Catalog {
    read_at: Instant,
    version: Rows,
    tables: HashMap<Table, Known>,
}

/// The rows of a query result. `None` is NULL.
type Rows = Vec<Vec<Option<String>>>;

fn table(schema: &str, name: &str) -> Table {
    Table {
        parts: vec![schema.to_owned(), name.to_owned()],
    }
}

impl Default for Catalog {
    fn default() -> Self {
        Self::of(Vec::new(), Vec::new(), Vec::new())
    }
}

impl Catalog {
    pub(super) fn age(&self) -> Duration {
        self.read_at.elapsed()
    }

    pub(super) async fn read(connection: &mut Connection) -> io::Result<Self> {
        // Read the catalog's fingerprint before the catalog itself, so that any later change is detected.
        let version = connection.query(VERSION).await?;
        let columns = connection.query(COLUMNS).await?;
        Ok(Self::of(version, columns, connection.query(PARENTS).await?))
    }

    /// Whether partitioning and inheritance are unchanged since the catalog was read.
    pub(super) async fn is_current(&self, connection: &mut Connection) -> io::Result<bool> {
        Ok(connection.query(VERSION).await? == self.version)
    }

    fn of(version: Rows, columns: Rows, parents: Rows) -> Self {
        let mut tables: HashMap<Table, Known> = HashMap::new();
        for row in columns {
            if let [Some(schema), Some(name), Some(column), is_logged] = &row[..] {
                let known = tables.entry(table(schema, name)).or_default();
                known.columns.push(Column {
                    name: column.clone(),
                    is_logged: is_logged.as_deref() == Some("t"),
                });
            }
        }
        for row in parents {
            if let [Some(schema), Some(name), Some(parent_schema), Some(parent)] = &row[..] {
                let known = tables.entry(table(schema, name)).or_default();
                known.parents.push(table(parent_schema, parent));
            }
        }
        Self {
            read_at: clock::now(),
            version,
            tables,
        }
    }

    pub(super) fn knows(&self, table: &Table) -> bool {
        self.tables.contains_key(table)
    }

    /// Adds an empty entry for a table that appears in the log but has since been dropped, so that its
    /// changes cause no more catalog reloads.
    pub(super) fn add_dropped(&mut self, table: Table) {
        self.tables.insert(table, Known::default());
    }

    /// A table's ancestors by partitioning or inheritance.
    pub(super) fn parents(&self, table: &Table) -> &[Table] {
        self.tables
            .get(table)
            .map(|known| known.parents.as_slice())
            .unwrap_or_default()
    }

    /// The columns that rules need but that are missing from a table or from the log.
    pub(super) fn problems(&self, rules: &Rules) -> BTreeSet<ColumnProblem> {
        let mut problems = BTreeSet::new();
        for (table, known) in &self.tables {
            let templates = rules
                .of(table)
                .chain(known.parents.iter().flat_map(|parent| rules.of(parent)));
            for column in templates.flat_map(|template| template.columns()) {
                let exact = known.columns.iter().find(|known| known.name == column);
                let folded = || {
                    known
                        .columns
                        .iter()
                        .find(|known| known.name.eq_ignore_ascii_case(column))
                };
                let table = table.to_string();
                match exact.or_else(folded) {
                    Some(column) if column.is_logged => {}
                    Some(found) => {
                        let column = found.name.clone();
                        problems.insert(ColumnProblem::NotLogged { table, column });
                    }
                    None => {
                        let columns: Vec<&str> =
                            known.columns.iter().map(|column| column.name.as_str()).collect();
                        let advice = service::did_you_mean(column, &columns);
                        let column = column.to_owned();
                        problems.insert(ColumnProblem::Unknown {
                            table,
                            column,
                            advice,
                        });
                    }
                }
            }
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use changes::Rules;

    use super::{Catalog, table};

    #[test]
    fn rules_are_held_against_the_tables() {
        let row = |text: &&str| text.split(' ').map(|part| Some(part.to_owned())).collect();
        let columns = ["public users id t", "public users mail f", "public orders_1 id t"];
        let parents = ["public orders_1 public orders", "public orders_1 old sales"];
        let [columns, parents] = [&columns[..], &parents[..]].map(|rows| rows.iter().map(row).collect());
        let catalog = Catalog::of(Vec::new(), columns, parents);
        let problems = |keys: &str| {
            let rules = format!(
                "[[rule]]\ntable = 'public.users'\nkeys = ['{keys}']\n[[rule]]\ntable = 'orders'\nkeys = ['{{idd}}']"
            );
            let rules = Rules::parse(&rules).expect("valid");
            catalog
                .problems(&rules)
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join("\n")
        };
        assert!(!problems("u:{id}").contains("users"));
        assert!(problems("u:{mail}").contains("old value of column \"mail\" in table public.users"));
        assert!(problems("u:{mial}").contains("`mail`"));
        assert!(
            problems("u:{id}").contains("public.orders_1 has no column \"idd\""),
            "rules of the whole table count"
        );
        assert_eq!(
            catalog.parents(&table("public", "orders_1")),
            [table("public", "orders"), table("old", "sales")]
        );
    }
}
