//! Rows that change by statements about their tables, and columns that are hidden or move.

use tests::database::Database;

use super::{Flavor, Reader, rule, session};

/// What statements do to the keys of row 1 and row 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Deletes {
    Nothing,
    First,
    Both,
}

const PLAIN: &str = "(id int PRIMARY KEY, n int)";
const PARTS: &str =
    "(id int, n int) PARTITION BY LIST (id) (PARTITION a VALUES IN (1), PARTITION b VALUES IN (2))";

/// Each case has the definition of a table, statements with `$` for its name, and their effect.
const BOTH_SERVERS: &[(&str, &str, Deletes)] = &[
    (
        PLAIN,
        "/* a */ TRUNCATE -- b\n TABLE /* c */ shop . `$`",
        Deletes::Both,
    ),
    (
        PLAIN,
        "SET sql_mode = ANSI_QUOTES; TRUNCATE \"$\"; SET sql_mode = DEFAULT",
        Deletes::Both,
    ),
    (PARTS, "ALTER TABLE $ DROP PARTITION a", Deletes::Both),
    (PARTS, "ALTER TABLE $ TRUNCATE PARTITION a", Deletes::Both),
    (
        PARTS,
        "CREATE TABLE $_x (id int, n int); ALTER TABLE $ EXCHANGE PARTITION a WITH TABLE $_x",
        Deletes::Both,
    ),
    (
        PLAIN,
        "CREATE TABLE $_new LIKE $; RENAME TABLE $ TO $_old, $_new TO $",
        Deletes::Both,
    ),
    (
        PLAIN,
        "DROP TABLE IF EXISTS `$`; CREATE TABLE `$` (id int)",
        Deletes::Both,
    ),
    (PLAIN, "ALTER TABLE $ MODIFY n decimal(5,1)", Deletes::Both),
    (
        PLAIN,
        "ALTER TABLE $ ADD x int, ADD INDEX (n); CREATE TABLE IF NOT EXISTS $ (id int); OPTIMIZE TABLE $",
        Deletes::Nothing,
    ),
    (
        PLAIN,
        "CREATE TABLE $_y LIKE $; TRUNCATE /* $ */ $_y; ALTER TABLE $_y DROP n; DROP TABLE $_y",
        Deletes::Nothing,
    ),
    (
        PLAIN,
        "CREATE DATABASE other_$; CREATE TABLE other_$.$ LIKE $; DROP DATABASE other_$",
        Deletes::Nothing,
    ),
    (
        PLAIN,
        "CREATE TABLE $_z LIKE $; SET binlog_format = STATEMENT; INSERT INTO $_z SELECT * FROM $; SET binlog_format = ROW",
        Deletes::Nothing,
    ),
    (
        PLAIN,
        "SET binlog_format = STATEMENT; UPDATE $ SET n = 5; SET binlog_format = ROW",
        Deletes::Both,
    ),
    (
        "(id int, n int) ENGINE = MyISAM",
        "DELETE FROM $ WHERE id = 1",
        Deletes::First,
    ),
];
const MARIADB: &[(&str, &str, Deletes)] = &[
    (
        "(id int, n text UNIQUE)",
        "UPDATE $ SET n = 5 WHERE id = 1",
        Deletes::First,
    ),
    (
        "(id int, n int) WITH SYSTEM VERSIONING",
        "UPDATE $ SET n = 5 WHERE id = 1",
        Deletes::First,
    ),
    (PLAIN, "CREATE OR REPLACE TABLE $ SELECT 3 AS id", Deletes::Both),
];
const MYSQL: &[(&str, &str, Deletes)] = &[
    (
        "(id int, n int, KEY ((n + 1)))",
        "UPDATE $ SET n = 5 WHERE id = 1",
        Deletes::First,
    ),
    (
        "(id int PRIMARY KEY, n int, j json DEFAULT (json_object('a', repeat('x', 200))))",
        "SET binlog_row_value_options = PARTIAL_JSON; UPDATE $ SET j = json_set(j, concat(char(36 USING ascii), '.a'), 'y') WHERE id = 1",
        Deletes::First,
    ),
];

pub(super) fn statements_delete_the_keys_of_their_tables_only(database: &Database, flavor: Flavor) {
    let cases = [
        BOTH_SERVERS,
        if flavor == Flavor::MySql { MYSQL } else { MARIADB },
    ]
    .concat();
    let cases: Vec<_> = (0..).map(|number| format!("s{number}")).zip(cases).collect();
    let mut sql = session(database);
    for (table, (definition, ..)) in &cases {
        sql.query(&format!(
            "CREATE TABLE {table} {definition}; INSERT INTO {table} (id, n) VALUES (1, 1), (2, 2)"
        ));
    }
    sql.query("CREATE DATABASE other; CREATE TABLE other.dumped (id int)");
    let rules: String = cases.iter().map(|(table, _)| rule(table)).collect();
    let mut reader = Reader::start(database, &(rules + &rule("dumped").replace("shop.", "")));
    reader.expect_problems(&[]);
    for (table, (_, statements, _)) in &cases {
        reader.client.set(&format!("{table}:1"), "old");
        reader.client.set(&format!("{table}:2"), "old");
        sql.query(&statements.replace('$', table));
    }
    reader.client.set("dumped:1", "old");
    sql.query("/*!40000 DROP DATABASE IF EXISTS other*/");
    reader.expect_deleted("dumped:1");
    reader.catch_up();
    for (table, (.., deletes)) in &cases {
        for (id, is_kept) in [(1, *deletes == Deletes::Nothing), (2, *deletes != Deletes::Both)] {
            match is_kept {
                true => reader.expect_kept(&format!("{table}:{id}")),
                false => reader.expect_deleted(&format!("{table}:{id}")),
            }
        }
    }
}

pub(super) fn rows_are_read_with_the_columns_of_their_time(database: &Database, flavor: Flavor) {
    let mut sql = session(database);
    let tables = ["watched", "moved", "pushed", "mails"];
    let hidden = if flavor == Flavor::MySql {
        "KEY ((n + 1))"
    } else {
        "UNIQUE (note)"
    };
    for table in tables {
        sql.query(&format!(
            "CREATE TABLE {table} (id int, n int PRIMARY KEY, note text, {hidden})"
        ));
        sql.query(&format!(
            "INSERT INTO {table} (id, n) VALUES (1, 11), (2, 12), (3, 13)"
        ));
    }
    let mut reader = Reader::start(database, &tables.map(rule).concat());
    reader.expect_problems(&[]);
    for key in ["watched:1", "watched:2", "moved:1", "pushed:1", "mails:1"] {
        reader.client.set(key, "old");
    }
    // A reader that keeps up knows that its columns are from before the statement.
    sql.query("DELETE FROM watched WHERE id = 3");
    reader.catch_up();
    sql.query("ALTER TABLE watched ADD x int FIRST, ADD y int; DELETE FROM watched WHERE id = 1");
    reader.expect_deleted("watched:1");
    sql.query(
        "SET binlog_row_image = MINIMAL; UPDATE mails SET id = 5 WHERE id = 1; SET binlog_row_image = FULL",
    );
    reader.expect_deleted("mails:1");
    reader.expect_kept("watched:2");
    reader.restart(|sql| {
        sql.query("DELETE FROM moved WHERE id = 1; ALTER TABLE moved MODIFY n int FIRST");
        sql.query("DELETE FROM pushed WHERE id = 1; ALTER TABLE pushed ADD x int FIRST");
    });
    reader.expect_deleted("moved:1");
    reader.expect_deleted("pushed:1");
}
