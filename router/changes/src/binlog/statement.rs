//! Finds out what a logged SQL statement does to the rows and columns of tables.
//!
//! Only the forms that are known to keep all rows count as harmless. Any other form replaces the rows of its table.

use super::sql::{Cursor, Mode, Token, tokens};
use crate::row::Table;

/// Maximum number of tokens that are read of a statement that inserts, updates or deletes.
const WRITE_TOKENS_MAX: usize = 10_000;

/// A statement whose effect is not in the log as rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Statement {
    /// Any row of these tables may have changed, appeared or gone.
    Replaces(Vec<Table>),
    /// A table was created or altered. Its rows keep their values, and its columns keep their places.
    Defines(Table),
    /// A column was added in front of others. The rows keep their values.
    MovesColumns(Table),
    /// A database was dropped with all its tables.
    DropsDatabase(String),
    /// A session with `binlog_format = STATEMENT` has written to some of these tables.
    Writes(Vec<Table>),
}

/// A step of an XA transaction. The text is the transaction's ID, as the server prints it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Xa {
    /// The rows that follow are not committed.
    Start,
    /// All rows of the transaction have been logged.
    End(String),
    /// The transaction is prepared. Other transactions can follow before its commit or rollback.
    Prepare,
    /// The rows of a prepared transaction become visible.
    Commit(String),
    /// A prepared transaction is discarded.
    Rollback(String),
}

/// The meaning of a statement in the log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Begin,
    Commit,
    Xa(Xa),
    Truncate(Table),
    Statement(Statement),
    /// The statement changes no table, such as `GRANT` or `CREATE TRIGGER`.
    Definition,
    /// The statement is a part of a transaction, and has no effect here.
    Nothing,
    /// The statement may have changed any table.
    Unknown,
}

/// Classifies a statement that ran with `schema` as its default database.
pub(super) fn meaning(text: &str, schema: &str, mode: Mode) -> Meaning {
    let is_write = |first: Token<'_>| first.is("INSERT REPLACE UPDATE DELETE LOAD");
    let count = match tokens(text, mode).next().is_some_and(is_write) {
        true => WRITE_TOKENS_MAX,
        false => usize::MAX,
    };
    let all: Vec<Token<'_>> = tokens(text, mode).take(count).collect();
    let mut at = Cursor { rest: &all, schema };
    if at.take("XA") {
        // The server writes these statements itself, and the ID is their third word.
        let id = text.split_whitespace().nth(2).unwrap_or_default().to_owned();
        return match at.rest.first() {
            Some(step) if step.is("START BEGIN") => Meaning::Xa(Xa::Start),
            Some(step) if step.is("END") => Meaning::Xa(Xa::End(id)),
            Some(step) if step.is("COMMIT") => Meaning::Xa(Xa::Commit(id)),
            Some(step) if step.is("ROLLBACK") => Meaning::Xa(Xa::Rollback(id)),
            _ => Meaning::Nothing,
        };
    }
    // MariaDB has `SET STATEMENT name = value FOR statement`.
    while at.take("SET") {
        match (at.take("STATEMENT"), at.around("FOR").1) {
            (true, Some(statement)) => at = statement,
            _ => return Meaning::Definition,
        }
    }
    known(at).unwrap_or(Meaning::Unknown)
}

fn known(mut at: Cursor<'_>) -> Option<Meaning> {
    let Some((verb, rest)) = at.rest.split_first() else {
        return Some(Meaning::Nothing);
    };
    at.rest = rest;
    let Token::Word(verb) = verb else { return None };
    let statement = match verb.to_ascii_uppercase().as_str() {
        "BEGIN" => return Some(Meaning::Begin),
        "ROLLBACK" if at.has("TO") => return Some(Meaning::Nothing),
        "COMMIT" | "ROLLBACK" => return Some(Meaning::Commit),
        "SAVEPOINT" | "RELEASE" => return Some(Meaning::Nothing),
        "GRANT" | "REVOKE" | "FLUSH" | "OPTIMIZE" | "INSTALL" | "UNINSTALL" => None,
        // MariaDB's `ANALYZE UPDATE …` carries out the update.
        "ANALYZE" if at.has("TABLE TABLES") => None,
        "TRUNCATE" => {
            at.take("TABLE");
            return at.table().map(Meaning::Truncate);
        }
        "CREATE" => create(at)?,
        "DROP" => drop(at)?,
        "ALTER" => alter(at)?,
        "RENAME" if at.take("USER") => None,
        "RENAME" => {
            at.take("TABLE TABLES");
            at.skip("IF EXISTS");
            let pair = |pair: Cursor<'_>| Some([{ pair }.table()?, pair.around("TO").1?.table()?]);
            let pairs: Option<Vec<_>> = at.list().map(pair).collect();
            Some(Statement::Replaces(pairs?.concat()))
        }
        "REPAIR" => {
            at.skip("NO_WRITE_TO_BINLOG LOCAL TABLE TABLES VIEW");
            Some(Statement::Replaces(listed(at)?))
        }
        "INSERT" | "REPLACE" => {
            at.skip("LOW_PRIORITY DELAYED HIGH_PRIORITY IGNORE INTO");
            Some(Statement::Writes(vec![at.table()?]))
        }
        "LOAD" => Some(Statement::Writes(vec![at.around("TABLE").1?.table()?])),
        "UPDATE" => Some(Statement::Writes(all_names(at.around("SET").0)?)),
        "DELETE" => Some(Statement::Writes(all_names(at.around("WHERE").0)?)),
        _ => return None,
    };
    Some(statement.map_or(Meaning::Definition, Meaning::Statement))
}

/// The tables of a list with commas.
fn listed(at: Cursor<'_>) -> Option<Vec<Table>> {
    at.list().map(|mut part| part.table()).collect()
}

/// Every name that could be a table. An `UPDATE` or `DELETE` can write to each table of its join.
fn all_names(mut at: Cursor<'_>) -> Option<Vec<Table>> {
    let mut tables = Vec::new();
    while let Some((first, rest)) = at.rest.split_first() {
        let is_all_columns = rest.starts_with(&[Token::Sign('.'), Token::Sign('*')]);
        match first {
            Token::Word(_) | Token::Name(_) if !is_all_columns && !first.is("FROM") => {
                tables.push(at.table()?)
            }
            _ => at.rest = rest,
        }
    }
    Some(tables)
}

// In the next three functions, `None` is a statement that is not understood, and `Some(None)` changes no table.

fn create(mut at: Cursor<'_>) -> Option<Option<Statement>> {
    let replaces = at.take("OR") && at.take("REPLACE");
    if replaces && at.take("DATABASE SCHEMA") {
        return Some(Some(Statement::DropsDatabase(at.name()?)));
    }
    if !at.take("TABLE") {
        return Some(None);
    }
    at.skip("IF NOT EXISTS");
    let table = at.table()?;
    Some(Some(match replaces || at.has("SELECT") {
        true => Statement::Replaces(vec![table]),
        false => Statement::Defines(table),
    }))
}

fn drop(mut at: Cursor<'_>) -> Option<Option<Statement>> {
    let is_database = at.take("DATABASE SCHEMA");
    if !is_database && !at.take("TABLE TABLES") {
        return Some(None);
    }
    at.skip("IF EXISTS");
    Some(Some(match is_database {
        true => Statement::DropsDatabase(at.name()?),
        false => Statement::Replaces(listed(at)?),
    }))
}

fn alter(mut at: Cursor<'_>) -> Option<Option<Statement>> {
    at.take("ONLINE");
    // MariaDB's `ALTER IGNORE TABLE` deletes the rows that violate a new unique key.
    let mut replaces = at.take("IGNORE");
    at.take("ONLINE");
    if !at.take("TABLE") {
        return Some(None);
    }
    at.skip("IF EXISTS");
    let table = at.table()?;
    if at.take("WAIT") {
        at.name();
    }
    at.take("NOWAIT");
    let mut others = Vec::new();
    let mut moves_columns = false;
    for mut part in at.list() {
        if keeps_rows(part) {
            moves_columns |= part.take("ADD") && part.has("FIRST AFTER");
            continue;
        }
        replaces = true;
        // A partition can be exchanged with a table, or converted to or from one.
        if let (_, Some(mut other)) = part.around("TABLE") {
            others.push(other.table()?);
        } else if part.take("RENAME") && !part.take("COLUMN") {
            part.take("TO AS");
            part.take_sign('=');
            others.push(part.table()?);
        }
    }
    Some(Some(match (replaces, moves_columns) {
        (true, _) => Statement::Replaces([vec![table], others].concat()),
        (false, true) => Statement::MovesColumns(table),
        (false, false) => Statement::Defines(table),
    }))
}

/// Whether a part of `ALTER TABLE` keeps all rows and their values.
fn keeps_rows(mut part: Cursor<'_>) -> bool {
    const OPTIONS: &str = "ALGORITHM LOCK FORCE COMMENT AUTO_INCREMENT ROW_FORMAT KEY_BLOCK_SIZE COMPRESSION \
        ENCRYPTION ENCRYPTED STATS_PERSISTENT STATS_AUTO_RECALC STATS_SAMPLE_PAGES DEFAULT CHARACTER CHARSET \
        COLLATE ENGINE";
    if part.take("ADD ALTER") {
        return true;
    }
    // Another engine may keep no rows, or keep them elsewhere.
    if part.has("ENGINE") && !part.has("InnoDB") {
        return false;
    }
    if part.take("DROP") {
        return part.take("INDEX KEY FOREIGN CONSTRAINT CHECK PRIMARY");
    }
    if part.take("RENAME") {
        return part.take("INDEX KEY");
    }
    // A list partition loses the rows whose values the new lists do not name.
    if part.take("REORGANIZE") {
        return !part.has("IN");
    }
    let is_known = part.rest.is_empty()
        || part.take("ENABLE DISABLE ANALYZE CHECK OPTIMIZE REBUILD COALESCE REMOVE PARTITION");
    is_known || part.take(OPTIONS)
}

#[cfg(test)]
mod tests {
    use super::{Meaning, Mode, Statement, meaning};
    use crate::row::Table;

    fn shown(text: &str, mode: u64) -> String {
        let names = |tables: &[Table]| tables.iter().map(Table::to_string).collect::<Vec<_>>().join(" ");
        match meaning(text, "s", Mode(mode)) {
            Meaning::Truncate(table) => format!("empties {table}"),
            Meaning::Statement(Statement::Replaces(tables)) => format!("replaces {}", names(&tables)),
            Meaning::Statement(Statement::Writes(tables)) => format!("writes {}", names(&tables)),
            Meaning::Statement(Statement::Defines(table)) => format!("defines {table}"),
            Meaning::Statement(Statement::MovesColumns(table)) => format!("moves {table}"),
            Meaning::Statement(Statement::DropsDatabase(name)) => format!("drops {name}"),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn statements_name_the_tables_whose_rows_they_change() {
        for (text, expected) in [
            ("BEGIN", "Begin"),
            ("COMMIT", "Commit"),
            ("ROLLBACK TO `a`", "Nothing"),
            ("XA COMMIT X'61',X'',1", "Xa(Commit(\"X'61',X'',1\"))"),
            ("truncate t", "empties s.t"),
            (
                "/* a */ TRUNCATE /* b */ TABLE `e u` . `a``.b`;",
                "empties e u.a`.b",
            ),
            ("-- a\n# b\nTRUNCATE`t`/*c*/", "empties s.t"),
            ("/*!50000TRUNCATE*/ t", "empties s.t"),
            ("SET STATEMENT lock_wait_timeout=5 FOR TRUNCATE t", "empties s.t"),
            ("TRUNCATE `\u{FFFD}`", "Unknown"),
            ("DROP TABLE IF EXISTS `a`,e.b /* by server */", "replaces s.a e.b"),
            ("DROP /*!40005 TEMPORARY */ TABLE IF EXISTS t", "Definition"),
            ("/*!40000 DROP DATABASE IF EXISTS `e`*/", "drops e"),
            ("CREATE OR REPLACE DATABASE e", "drops e"),
            ("RENAME TABLE t TO o, e.n TO t", "replaces s.t s.o e.n s.t"),
            ("RENAME USER a TO b", "Definition"),
            ("CREATE TABLE IF NOT EXISTS n LIKE t", "defines s.n"),
            ("CREATE OR REPLACE TABLE t (id int)", "replaces s.t"),
            ("ALTER TABLE t DROP PARTITION a, b", "replaces s.t"),
            ("ALTER TABLE t TRUNCATE PARTITION ALL", "replaces s.t"),
            (
                "ALTER TABLE t EXCHANGE PARTITION p WITH TABLE e.o",
                "replaces s.t e.o",
            ),
            ("ALTER TABLE t CONVERT TABLE o TO PARTITION p", "replaces s.t s.o"),
            ("ALTER TABLE n ADD x int, RENAME TO t", "replaces s.n s.t"),
            ("ALTER TABLE t MODIFY a decimal(5,1)", "replaces s.t"),
            ("ALTER TABLE t CONVERT TO CHARACTER SET ascii", "replaces s.t"),
            ("ALTER TABLE t DROP a", "replaces s.t"),
            ("ALTER TABLE t COMMENT 'a' ENGINE=BLACKHOLE", "replaces s.t"),
            ("ALTER IGNORE TABLE t ADD UNIQUE (a)", "replaces s.t"),
            (
                "ALTER TABLE t ADD x decimal(5,1) COMMENT 'it\\'s, DROP a', ALGORITHM=INSTANT",
                "defines s.t",
            ),
            ("ALTER TABLE t ADD engine int", "defines s.t"),
            (
                "ALTER TABLE t ADD INDEX (a, b), DROP KEY k, ENGINE=InnoDB",
                "defines s.t",
            ),
            ("/*!40000 ALTER TABLE `t` DISABLE KEYS */", "defines s.t"),
            ("ALTER TABLE t ADD x int AFTER id", "moves s.t"),
            ("CREATE INDEX i ON t (a)", "Definition"),
            ("GRANT ALL ON t TO a", "Definition"),
            ("REPLACE INTO sums SELECT * FROM t", "writes s.sums"),
            ("UPDATE a, e.b SET x = 1", "writes s.a e.b"),
            ("DELETE a.* FROM a WHERE id IN (SELECT id FROM t)", "writes s.a"),
            ("LOAD DATA INFILE 'x' INTO TABLE t", "writes s.t"),
            ("SELECT `s`.`f`()", "Unknown"),
        ] {
            assert_eq!(shown(text, 0), expected, "{text}");
        }
    }

    #[test]
    fn the_mode_of_the_session_decides_what_quotes_mean() {
        assert_eq!(shown("TRUNCATE \"e\".\"t\\\"", 1 << 2), "empties e.t\\");
        assert_eq!(shown("TRUNCATE [t]", 1 << 10), "empties s.t");
        assert_eq!(
            shown("ALTER TABLE t COMMENT '\\', DROP a", 1 << 20),
            "replaces s.t"
        );
    }
}
