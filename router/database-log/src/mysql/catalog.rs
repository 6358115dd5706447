//! Checks the rules against the catalog: at the start, after a change of the schema or the rules, and each minute.

use std::collections::{BTreeSet, HashSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use changes::binlog::Column;
use changes::{ColumnProblem, Rules, Table};
use parking_lot::Mutex;
use servers::clock;
use tokio::time::sleep;

use super::columns;
use super::connection::code;
use super::queries::{Queries, literals};
use super::start::{Server, Written};
use crate::sink::ChangeSink;

/// The shortest and the longest pause between two checks. The log does not show changed settings and privileges.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A pause is at least this many times as long as the check before it. This spares a database with many tables.
const PAUSE_PER_CHECK: u32 = 10;
/// Maximum number of tables that are remembered.
const TABLES_MAX: usize = 100_000;

const TABLES: &str = "SELECT table_schema, table_name FROM information_schema.tables \
    WHERE table_schema NOT IN ('information_schema', 'performance_schema', 'mysql', 'sys')";
const SETTINGS: &str =
    "SHOW GLOBAL VARIABLES WHERE variable_name IN ('binlog_row_image', 'innodb_native_foreign_keys')";
/// Engines whose tables show the rows of other tables, servers or files.
const ENGINES_WITHOUT_ROWS: [&str; 5] = ["MRG_MYISAM", "FEDERATED", "CONNECT", "SPIDER", "SPHINX"];

#[derive(Debug, Default)]
pub(super) struct Catalog {
    is_outdated: AtomicBool,
    /// The tables with a rule that the checks have found. Dropped tables stay, because the reader may reach their
    /// statement later. `None` if they are not known.
    seen: Mutex<Option<HashSet<Table>>>,
    /// The tables for which the last check has reported that the log lacks a column.
    lacking_columns: Mutex<HashSet<Table>>,
}

/// The settings of the server that decide which changes it logs.
#[derive(Debug, Default)]
struct Settings {
    row_image: String,
    /// MySQL 9.6 and later log the rows that a foreign key changes, unless InnoDB handles the foreign keys.
    logs_cascades: bool,
    written: Written,
}

impl Catalog {
    /// Records that a statement may have changed the schema.
    pub(super) fn outdate(&self) {
        self.is_outdated.store(true, Ordering::Relaxed);
    }

    /// The tables with a rule that have existed since the first check, if that is known.
    pub(super) fn seen(&self) -> Option<Vec<Table>> {
        Some(self.seen.lock().as_ref()?.iter().cloned().collect())
    }

    /// Whether the operator has been warned that the log lacks a column of this table.
    pub(super) fn has_reported_columns_of(&self, table: &Table) -> bool {
        self.lacking_columns.lock().contains(table)
    }

    /// Reports the problems of the rules, until a query fails.
    pub(super) async fn keep_checking(
        &self,
        database: &dyn ChangeSink,
        server: &Server,
        queries: &Queries,
    ) -> io::Result<()> {
        loop {
            let rules = database.rules();
            let began = clock::now();
            self.is_outdated.store(false, Ordering::Relaxed);
            database.report_tables(self.check(&rules, server, queries).await?);
            sleep(PAUSE_MIN.max(began.elapsed() * PAUSE_PER_CHECK)).await;
            while !self.is_outdated.load(Ordering::Relaxed)
                && Arc::ptr_eq(&rules, &database.rules())
                && began.elapsed() < PAUSE_MAX
            {
                sleep(PAUSE_MIN).await;
            }
        }
    }

    async fn check(
        &self,
        rules: &Rules,
        server: &Server,
        queries: &Queries,
    ) -> io::Result<BTreeSet<ColumnProblem>> {
        let mut settings = Settings {
            written: server.written(queries).await?,
            ..Settings::default()
        };
        for [name, value] in queries.texts(SETTINGS).await? {
            match name.as_str() {
                "binlog_row_image" => settings.row_image = value,
                _ => settings.logs_cascades = value == "OFF",
            }
        }
        let tables = queries.texts::<2>(TABLES).await?.into_iter();
        let mut tables: Vec<Table> = tables.map(|parts| Table { parts: parts.into() }).collect();
        tables.retain(|table| rules.of(table).next().is_some());
        self.remember(&tables);
        let with_advice = |mut problem| {
            if let ColumnProblem::Table { why, .. } = &mut problem {
                why.push_str(", or let the router's user SELECT from the table");
            }
            problem
        };
        let mut problems: BTreeSet<_> = rules
            .without_table(&tables)
            .into_iter()
            .map(with_advice)
            .collect();
        let mut lacking_columns = HashSet::new();
        for table in tables {
            let quoted = table
                .parts
                .iter()
                .map(|part| format!("`{}`", part.replace('`', "``")));
            let query = format!("SHOW CREATE TABLE {}", quoted.collect::<Vec<_>>().join("."));
            let definition = match queries.texts(&query).await {
                Ok(mut rows) => rows.pop().map(|[_, definition]| definition),
                // The table was dropped a moment ago.
                Err(error) if matches!(code(&error), Some(1049 | 1146)) => continue,
                Err(error) if code(&error).is_some() => None,
                Err(error) => return Err(error),
            };
            let reasons = settings.table_problems(&table, definition.as_deref());
            problems.extend(reasons.into_iter().map(|why| ColumnProblem::Table {
                table: table.to_string(),
                why,
            }));
            let found = settings.column_problems(rules, &table, &columns::read(queries, &table).await?);
            lacking_columns.extend(found.iter().any(|problem| !problem.is_mistake()).then_some(table));
            problems.extend(found);
        }
        *self.lacking_columns.lock() = lacking_columns;
        Ok(problems)
    }

    fn remember(&self, tables: &[Table]) {
        let mut seen = self.seen.lock();
        let mut all = seen.take().unwrap_or_default();
        all.extend(tables.iter().cloned());
        *seen = (all.len() <= TABLES_MAX).then_some(all);
    }
}

impl Settings {
    /// Why the log does not show all changes of a table. `definition` is what `SHOW CREATE TABLE` has printed.
    /// Unlike `information_schema`, it shows foreign keys to a user of MariaDB who may only `SELECT`.
    fn table_problems(&self, table: &Table, definition: Option<&str>) -> Vec<String> {
        const VIEW: &str = "the log has no rows of views. Write rules for the tables of the view";
        let Some(definition) = definition else {
            return vec![format!(
                "the router cannot read its definition. If it is a table, let the router's user SELECT from all of it. Otherwise {VIEW}"
            )];
        };
        if !definition.starts_with("CREATE TABLE") {
            return vec![format!("it is a view, and {VIEW}")];
        }
        let mut reasons = Vec::new();
        if !table
            .parts
            .first()
            .is_some_and(|schema| self.written.includes(schema))
        {
            reasons.push(
                "binlog_do_db or binlog_ignore_db keeps its database out of the log. Change that setting"
                    .to_owned(),
            );
        }
        for line in definition.lines().map(|line| line.trim().trim_end_matches(',')) {
            let engine = line
                .strip_prefix(") ENGINE=")
                .and_then(|rest| rest.split(' ').next());
            if let Some(engine) =
                engine.filter(|engine| ENGINES_WITHOUT_ROWS.contains(&&*engine.to_uppercase()))
            {
                reasons.push(format!(
                    "the engine {engine} shows rows that are stored elsewhere, and the log lacks the changes there. Write rules for the tables that store them"
                ));
            }
            let actions = line
                .strip_prefix("CONSTRAINT ")
                .filter(|rest| rest.contains(" FOREIGN KEY ("));
            let actions = actions
                .and_then(|rest| rest.rsplit(')').next())
                .unwrap_or_default();
            if !self.logs_cascades && (actions.contains("CASCADE") || actions.contains(" SET ")) {
                reasons.push(format!(
                    "the log lacks the rows that a foreign key changes, so their keys are not deleted. Let the application change these rows itself, or use MySQL 9.6 or later with innodb_native_foreign_keys = OFF. The foreign key is: {line}"
                ));
            }
        }
        reasons
    }

    /// The columns that the rules of a table need, and that the table or the log lacks.
    fn column_problems(
        &self,
        rules: &Rules,
        table: &Table,
        columns: &[(Column, bool)],
    ) -> Vec<ColumnProblem> {
        let has_key = columns.iter().any(|(_, is_in_key)| *is_in_key);
        let is_left_out = |column: &Column| match (self.row_image.as_str(), column.type_name()) {
            ("MINIMAL", _) => true,
            ("NOBLOB", name) => name.ends_with("blob") || name.ends_with("text") || name == "json",
            _ => false,
        };
        let problem = |wanted: &str| {
            let table = table.to_string();
            let column = wanted.to_owned();
            match columns
                .iter()
                .find(|(column, _)| column.name.eq_ignore_ascii_case(wanted))
            {
                // Without a primary key, the log has all columns of the old row.
                Some((found, is_in_key)) => (has_key && !is_in_key && is_left_out(found))
                    .then_some(ColumnProblem::NotLogged { table, column }),
                None => {
                    let names: Vec<&str> = columns.iter().map(|(column, _)| column.name.as_str()).collect();
                    let advice = service::did_you_mean(wanted, &names);
                    (!names.is_empty()).then_some(ColumnProblem::Unknown {
                        table,
                        column,
                        advice,
                    })
                }
            }
        };
        rules
            .of(table)
            .flat_map(|template| template.columns())
            .filter_map(problem)
            .collect()
    }
}

/// Whether a write to this table can change other tables, because it is a view or has a trigger.
pub(super) async fn passes_writes_on(queries: &Queries, table: &Table) -> io::Result<bool> {
    let [schema, name] = literals(table);
    let query = format!(
        "SELECT 1 FROM information_schema.tables \
         WHERE table_schema = {schema} AND table_name = {name} AND table_type = 'VIEW' \
         UNION SELECT 1 FROM information_schema.triggers \
         WHERE event_object_schema = {schema} AND event_object_table = {name}"
    );
    Ok(!queries.rows(&query).await?.is_empty())
}

#[cfg(test)]
mod tests {
    use changes::Table;

    use super::Settings;

    #[test]
    fn a_definition_shows_changes_that_the_log_lacks() {
        let key = "CREATE TABLE `t` (\n  CONSTRAINT `CASCADE` FOREIGN KEY (`p`) REFERENCES `p` (`id`)";
        let mut settings = Settings::default();
        let table = Table::new(["shop", "t"]);
        for (definition, word) in [
            (format!("{key} ON DELETE RESTRICT\n) ENGINE=InnoDB"), None),
            (
                format!("{key} ON UPDATE SET NULL,\n) ENGINE=InnoDB"),
                Some("foreign key"),
            ),
            (format!("{key}\n) ENGINE=MRG_MyISAM UNION=(`a`)"), Some("engine")),
            (
                "CREATE ALGORITHM=UNDEFINED VIEW `t` AS select 1".to_owned(),
                Some("view"),
            ),
        ] {
            let found = settings.table_problems(&table, Some(&definition)).concat();
            assert!(
                word.map_or(found.is_empty(), |word| found.contains(word)),
                "{definition}: {found}"
            );
        }
        let cascade = format!("{key} ON DELETE CASCADE\n) ENGINE=InnoDB");
        settings.logs_cascades = true;
        assert!(settings.table_problems(&table, Some(&cascade)).is_empty());
        settings.written.ignored = "old,shop".to_owned();
        assert!(
            settings
                .table_problems(&table, Some(&cascade))
                .concat()
                .contains("binlog_ignore_db")
        );
    }
}
