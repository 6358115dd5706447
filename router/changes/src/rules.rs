//! The rules file, which maps database rows to cache keys.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use service::{amount, text_file};

use crate::row::{Change, Row, Table, Value};
use crate::template::Template;

/// Maximum number of rules in a file.
const RULES_MAX: usize = 10_000;

/// Default for `repeat_after`.
const REPEAT_AFTER: Duration = Duration::from_secs(1);
/// Maximum for `repeat_after`.
const REPEAT_AFTER_MAX: Duration = Duration::from_secs(60);
/// Maximum for `store_within` and `refill_after`.
const LATE_MAX: Duration = Duration::from_secs(3600);

/// Default for `max_delay`.
const MAX_DELAY: Duration = Duration::from_secs(30);
/// Minimum for `max_delay`. A healthy router can measure a few seconds.
const MAX_DELAY_MIN: Duration = Duration::from_secs(5);
/// Default for `max_rows`. Deleting the keys of so many rows takes a few seconds.
const MAX_ROWS: u64 = 100_000;

/// The structure of the TOML rules file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RulesFile {
    #[serde(default, alias = "rules")]
    rule: Vec<RuleText>,
    store_within: Option<String>,
    refill_after: Option<String>,
    repeat_after: Option<String>,
    #[serde(default)]
    missed_changes: MissedChanges,
    max_delay: Option<String>,
    max_rows: Option<u64>,
}

/// What to do when changes of the database were missed, for example after a failover.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MissedChanges {
    /// Delete all cache keys that match a rule's key template.
    #[default]
    Delete,
    /// Only report the gap. Stale values stay until an operator flushes the servers.
    Report,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RuleText {
    table: String,
    #[serde(alias = "key")]
    keys: OneOrMany,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = r#"expected a list of keys such as ["user:{id}"]"#)]
enum OneOrMany {
    One(String),
    Many(Vec<String>),
}

/// Why a rules file is not valid.
#[derive(Debug, thiserror::Error)]
pub enum RulesError {
    /// The rules file cannot be read.
    #[error(transparent)]
    File(#[from] text_file::TextError),
    /// The file's content is invalid.
    #[error("{0}")]
    Text(String),
}

/// A pattern that selects the tables to which a rule applies.
#[derive(Debug, Clone, PartialEq, Eq)]
struct TablePattern {
    /// The parts of the table name, in lower case. `*` matches any characters within a part.
    parts: Vec<String>,
}

/// Maximum number of parts in a table name: database, schema and table.
const PARTS_MAX: usize = 3;

impl TablePattern {
    fn parse(text: &str) -> Result<Self, String> {
        let bare = |part: &str| part.trim().trim_matches(['"', '`']).to_lowercase();
        let parts: Vec<String> = text.split('.').map(bare).collect();
        if parts.len() > PARTS_MAX || parts.iter().any(String::is_empty) {
            return Err(format!(
                "table {text:?}: expected a name such as public.users, shop.users or shop_*.users"
            ));
        }
        Ok(Self { parts })
    }

    /// Whether the pattern matches a table. A pattern that omits the schema or database matches every schema
    /// or database.
    fn matches(&self, table: &Table) -> bool {
        let mut theirs = table.parts.iter().rev();
        let mut ours = self.parts.iter().rev();
        ours.all(|pattern| {
            let part = theirs.next().map(|part| part.to_lowercase());
            part.is_some_and(|part| is_like(pattern.as_bytes(), part.as_bytes()))
        })
    }
}

/// Whether `text` matches `pattern`, in which `*` stands for any characters.
fn is_like(pattern: &[u8], text: &[u8]) -> bool {
    let mut pieces = pattern.split(|byte| *byte == b'*');
    let Some(mut rest) = pieces.next().and_then(|first| text.strip_prefix(first)) else {
        return false;
    };
    let mut pieces: Vec<&[u8]> = pieces.collect();
    let Some(last) = pieces.pop() else {
        return rest.is_empty();
    };
    for piece in pieces {
        let found = match piece {
            [] => Some(0),
            piece => rest.windows(piece.len()).position(|window| window == piece),
        };
        let Some(at) = found else { return false };
        rest = &rest[at + piece.len()..];
    }
    rest.ends_with(last)
}

#[derive(Debug, Clone)]
struct Rule {
    table: TablePattern,
    keys: Vec<Template>,
}

/// The parsed rules file, which maps changed rows to cache keys.
#[derive(Debug, Clone)]
pub struct Rules {
    rules: Vec<Rule>,
    /// The longest time from a client's miss to its store. Until then, a store that may carry a row from before
    /// a change is dropped. Zero turns this off.
    pub store_within: Duration,
    /// How long after the delete of a key all its stores are dropped, whether they answer a miss or not.
    pub refill_after: Duration,
    /// Delay after which the delete of all keys of a table is repeated. Zero turns the repeat off.
    pub repeat_after: Duration,
    /// What to do when the router has missed database changes.
    pub missed_changes: MissedChanges,
    /// While the router is further behind the database's log, keys with a rule are misses. `None` serves them.
    pub max_delay: Option<Duration>,
    /// If a transaction changes more rows of a table, all keys of the table are deleted instead.
    pub max_rows: u64,
}

/// Why a rule cannot delete some of its keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum ColumnProblem {
    /// The table has no column of the name that the rule uses.
    #[error("table {table} has no column {column:?}; {advice}")]
    Unknown {
        /// The name of the changed table.
        table: String,
        /// The column name that the rule uses.
        column: String,
        /// The most similar column name, or a list of all columns.
        advice: String,
    },
    /// The table may have the column, but the database log does not contain its value.
    #[error(
        "the log of the database does not contain the old value of column {column:?} in table {table}, so keys with it are not deleted. \
         In PostgreSQL, run ALTER TABLE {table} REPLICA IDENTITY FULL. In MySQL, set binlog_row_image = FULL"
    )]
    NotLogged {
        /// The name of the changed table.
        table: String,
        /// The column name that the rule uses.
        column: String,
    },
    /// The log does not show some or all changes of the table.
    #[error("table {table}: {why}")]
    Table {
        /// The name of the table, or the pattern of a rule that matches no table.
        table: String,
        /// What is wrong, and what the operator can do.
        why: String,
    },
}

impl ColumnProblem {
    /// Whether the problem is a mistake in the rule. Otherwise the database does not log enough columns.
    #[must_use]
    pub const fn is_mistake(&self) -> bool {
        matches!(self, Self::Unknown { .. })
    }
}

/// The cache keys that a change invalidates.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Affected<'r> {
    /// The cache keys of the row before and after the change, without duplicates.
    pub keys: BTreeSet<Vec<u8>>,
    /// Templates of a truncated table. Every key that matches one of them is stale.
    pub forms: Vec<&'r Template>,
    /// The missing columns that prevented some keys from being built.
    pub problems: BTreeSet<ColumnProblem>,
}

impl Rules {
    /// The default of [`Rules::store_within`](#structfield.store_within).
    pub const STORE_WITHIN: Duration = Duration::from_secs(60);

    /// Reads and parses a rules file.
    ///
    /// # Errors
    /// Returns the first mistake in the file, with its line number if known.
    pub fn read(path: &Path) -> Result<Self, RulesError> {
        Self::parse(&text_file::read(path, text_file::MAX_CONFIG_BYTES)?)
    }

    /// Parses the text of a rules file.
    ///
    /// # Errors
    /// Returns the first mistake in the text, with its line number if known.
    pub fn parse(text: &str) -> Result<Self, RulesError> {
        let wrong = |why: String| Err(RulesError::Text(why));
        let file: RulesFile = match toml::from_str(text) {
            Ok(file) => file,
            Err(error) => {
                let before = error.span().and_then(|span| text.get(..span.start));
                let line = before.map(|before| 1 + before.matches('\n').count());
                let line = line.map(|line| format!("line {line}: ")).unwrap_or_default();
                return wrong(format!("{line}{}", error.message().replace('\n', "; ")));
            }
        };
        if file.rule.is_empty() {
            return wrong(
                "the file has no rule; add one such as [[rule]] with table = \"public.users\" and keys = [\"user:{id}\"]"
                    .to_owned(),
            );
        }
        if file.rule.len() > RULES_MAX {
            return wrong(format!("the file has more than {RULES_MAX} rules"));
        }
        let mut rules = Vec::new();
        for (number, rule) in file.rule.into_iter().enumerate() {
            let at = |why: String| RulesError::Text(format!("rule {}: {why}", number + 1));
            let keys = match rule.keys {
                OneOrMany::One(key) => vec![key],
                OneOrMany::Many(keys) => keys,
            };
            if keys.is_empty() {
                return Err(at(
                    r#"keys is empty; expected a list such as ["user:{id}"]"#.to_owned()
                ));
            }
            let keys: Result<_, String> = keys.iter().map(|key| Template::parse(key)).collect();
            rules.push(Rule {
                table: TablePattern::parse(&rule.table).map_err(at)?,
                keys: keys.map_err(at)?,
            });
        }
        let late = |name: &str, text: Option<&str>, default| match text.map(|text| (text, amount::time(text)))
        {
            None => Ok(default),
            Some(("off", _)) => Ok(Duration::ZERO),
            Some((_, Ok(time))) if time <= LATE_MAX => Ok(time),
            Some(_) => Err(RulesError::Text(format!(
                "{name}: expected \"off\", or a time of at most 1h, such as \"20s\""
            ))),
        };
        let store_within = late("store_within", file.store_within.as_deref(), Self::STORE_WITHIN)?;
        let refill_after = late("refill_after", file.refill_after.as_deref(), Duration::ZERO)?;
        let repeat_after = file
            .repeat_after
            .as_deref()
            .map_or(Ok(REPEAT_AFTER), amount::time);
        let repeat_after = repeat_after.map_err(|why| RulesError::Text(format!("repeat_after: {why}")))?;
        if repeat_after > REPEAT_AFTER_MAX {
            return wrong("repeat_after: expected at most 60s".to_owned());
        }
        let max_delay = match file.max_delay.as_deref() {
            None => (file.missed_changes == MissedChanges::Delete).then_some(MAX_DELAY),
            Some("off") => None,
            Some(text) => match amount::time(text) {
                Ok(time) if time >= MAX_DELAY_MIN => Some(time),
                _ => return wrong("max_delay: expected \"off\", or a time of at least 5s".to_owned()),
            },
        };
        if file.max_rows == Some(0) {
            return wrong("max_rows: expected at least 1".to_owned());
        }
        Ok(Self {
            rules,
            max_delay,
            max_rows: file.max_rows.unwrap_or(MAX_ROWS),
            store_within,
            refill_after,
            repeat_after,
            missed_changes: file.missed_changes,
        })
    }

    /// Returns the key templates of all rules.
    pub fn all(&self) -> impl Iterator<Item = &Template> {
        self.rules.iter().flat_map(|rule| &rule.keys)
    }

    /// Returns the key templates of the rules that match a table.
    pub fn of<'r>(&'r self, table: &'r Table) -> impl Iterator<Item = &'r Template> {
        let rules = self.rules.iter().filter(|rule| rule.table.matches(table));
        rules.flat_map(|rule| &rule.keys)
    }

    /// Returns a table of the database or schema `schema` for each rule that can match one there.
    #[must_use]
    pub fn tables_in(&self, schema: &str) -> Vec<Table> {
        let table = |rule: &Rule| {
            let table = Table::new([schema, rule.table.parts.last()?]);
            rule.table.matches(&table).then_some(table)
        };
        self.rules.iter().filter_map(table).collect()
    }

    /// Returns a problem for each rule that matches none of `tables`, which are all tables and views of the
    /// database.
    #[must_use]
    pub fn without_table(&self, tables: &[Table]) -> BTreeSet<ColumnProblem> {
        let is_unmatched = |rule: &&Rule| !tables.iter().any(|table| rule.table.matches(table));
        let problem = |rule: &Rule| ColumnProblem::Table {
            table: rule.table.parts.join("."),
            why: "no such table exists, so its rule deletes no keys. Correct the name in the rule".to_owned(),
        };
        self.rules.iter().filter(is_unmatched).map(problem).collect()
    }

    /// Returns the keys that a change invalidates.
    #[must_use]
    pub fn affected(&self, change: &Change) -> Affected<'_> {
        let mut affected = Affected::default();
        let table = change.table();
        let rules = self.rules.iter().filter(|rule| rule.table.matches(table));
        for template in rules.flat_map(|rule| &rule.keys) {
            match change {
                Change::Truncate { .. } => affected.forms.push(template),
                Change::Row { old, new, .. } => {
                    of_row(template, table, old.as_ref(), new.as_ref(), &mut affected)
                }
            }
        }
        affected
    }
}

/// Adds the keys that a template produces for the old and the new row. If the database log omits an unchanged
/// column in one of the two rows, the value comes from the other.
fn of_row(
    template: &Template,
    table: &Table,
    old: Option<&Row>,
    new: Option<&Row>,
    affected: &mut Affected<'_>,
) {
    fn value<'v>(row: Option<&'v Row>, column: &str) -> Option<&'v Value> {
        row?.get(column).filter(|value| **value != Value::NotLogged)
    }
    for (row, other) in [(old, new), (new, old)] {
        if row.is_some() {
            let key = template.key(|column| value(row, column).or_else(|| value(other, column)));
            affected.keys.extend(key.filter(|key| !key.is_empty()));
        }
    }
    for column in template.columns() {
        if value(old, column).is_some() || value(new, column).is_some() {
            continue;
        }
        let whole = [new, old].into_iter().flatten().find(|row| row.is_whole);
        let table = table.to_string();
        let column = column.to_owned();
        affected.problems.insert(match whole {
            Some(row) if row.get(&column).is_none() => {
                let columns: Vec<&str> = row.columns.iter().map(|(name, _)| name.as_str()).collect();
                let advice = service::did_you_mean(&column, &columns);
                ColumnProblem::Unknown {
                    table,
                    column,
                    advice,
                }
            }
            _ => ColumnProblem::NotLogged { table, column },
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Rules, is_like};
    use crate::row::{Change, Row, Table, Value};

    const RULES: &str = r#"
[[rule]]
table = "public.users"                     # a comment
keys = ["user:{id}", "mail:{mail}"]

[[rule]]
table = "shop_*.users"
keys = "shop-user:{id}"
"#;

    fn row(columns: &[(&str, &str)]) -> Row {
        Row {
            columns: columns
                .iter()
                .map(|(name, text)| ((*name).to_owned(), Value::from(*text)))
                .collect(),
            is_whole: true,
        }
    }

    fn keys(rules: &Rules, table: &str, old: Option<Row>, new: Option<Row>) -> (Vec<String>, Vec<String>) {
        let table = Table::new(table.split('.'));
        let change = Change::Row { table, old, new };
        let affected = rules.affected(&change);
        let text = |key: &Vec<u8>| String::from_utf8_lossy(key).into_owned();
        let problems = affected.problems.iter().map(ToString::to_string);
        (affected.keys.iter().map(text).collect(), problems.collect())
    }

    #[test]
    fn the_old_and_the_new_row_count() {
        let rules = Rules::parse(RULES).expect("valid");
        let old = row(&[("id", "7"), ("mail", "a@x")]);
        let new = row(&[("id", "7"), ("mail", "b@x")]);
        for (old, new, expected) in [
            (Some(&old), Some(&new), vec!["mail:a@x", "mail:b@x", "user:7"]),
            (None, Some(&new), vec!["mail:b@x", "user:7"]),
            (Some(&old), None, vec!["mail:a@x", "user:7"]),
        ] {
            let found = keys(&rules, "public.users", old.cloned(), new.cloned());
            assert_eq!(found.0, expected);
            assert!(found.1.is_empty(), "{found:?}");
        }
        assert_eq!(
            keys(&rules, "shop_eu.users", None, Some(new.clone())).0,
            ["shop-user:7"]
        );
        assert!(keys(&rules, "public.orders", None, Some(new)).0.is_empty());
    }

    #[test]
    fn names_match_as_a_database_folds_them() {
        let new = Some(row(&[("ID", "7")]));
        for (pattern, table, matches) in [
            ("Public.Users", "public.users", true),
            ("public.users", "public.Users", true),
            ("\"public\".\"Users\"", "public.Users", true),
            ("`shop`.`users`", "shop.users", true),
            ("users", "public.users", true),
            ("public.users", "shop.public.users", true),
            ("shop.public.users", "shop.public.users", true),
            ("shop.public.users", "public.users", false),
            ("*.users", "any.users", true),
            ("public.*", "public.users", true),
            ("public.user", "public.users", false),
        ] {
            let rules = format!("[[rule]]\ntable = '{pattern}'\nkeys = ['u:{{id}}']\n");
            let rules = Rules::parse(&rules).expect(pattern);
            let found = keys(&rules, table, None, new.clone()).0;
            assert_eq!(found == ["u:7"], matches, "{pattern} {table}");
        }
    }

    #[test]
    fn an_unknown_column_is_named_with_the_nearest_one() {
        let rules = Rules::parse("[[rule]]\ntable = 'users'\nkeys = ['m:{mial}', 'u:{id}']").expect("valid");
        let new = row(&[("id", "7"), ("mail", "a@x")]);
        let (found, problems) = keys(&rules, "public.users", None, Some(new));
        assert_eq!(found, ["u:7"], "the other keys are known");
        let [problem] = &problems[..] else {
            panic!("{problems:?}")
        };
        for part in ["public.users", "\"mial\"", "`mail`"] {
            assert!(problem.contains(part), "{problem}");
        }
    }

    #[test]
    fn a_log_that_lacks_old_values_gives_the_keys_that_it_can() {
        let rules = Rules::parse(RULES).expect("valid");
        let key_only = Row {
            is_whole: false,
            ..row(&[("id", "7")])
        };
        let (found, problems) = keys(&rules, "public.users", Some(key_only.clone()), None);
        assert_eq!(found, ["user:7"]);
        assert!(problems[0].contains("old value"), "{problems:?}");
        // Some database logs list only the changed columns of the new row.
        let changed = Row {
            is_whole: false,
            ..row(&[("mail", "b@x")])
        };
        let (found, _) = keys(&rules, "public.users", Some(key_only), Some(changed));
        assert_eq!(found, ["mail:b@x", "user:7"]);
    }

    #[test]
    fn files_are_read_as_editors_save_them() {
        let windows = format!("\u{feff}{}", RULES.replace('\n', "\r\n"));
        assert_eq!(Rules::parse(&windows).expect("valid").rules.len(), 2);
        let rules = format!("repeat_after = \"250ms\"\n{RULES}");
        assert_eq!(
            Rules::parse(&rules).expect("valid").repeat_after,
            Duration::from_millis(250)
        );
    }

    #[test]
    fn a_mistake_in_a_file_is_named() {
        for (text, parts) in [
            ("", &["no rule"][..]),
            (
                "[[rule]]\ntable = 'a.b.c.d'\nkeys = ['k']",
                &["rule 1", "a.b.c.d"],
            ),
            ("[[rule]]\ntable = 'a'\nkeys = []", &["rule 1", "keys"]),
            ("[[rule]]\ntable = 'a'\nkeys = ['k{']", &["rule 1", "k{"]),
            (
                "[[rule]]\ntabel = 'a'\nkeys = ['k']",
                &["line 2", "tabel", "table"],
            ),
            ("[[rule]]\ntable = 'a'\n", &["keys"]),
            ("[[rule]]\ntable = 'a'\nkeys = 1", &["list of keys"]),
            (
                "store_within = '2h'\n[[rule]]\ntable = 'a'\nkeys = ['k']",
                &["store_within"],
            ),
            ("[[rule]\n", &["line 1"]),
            (
                "max_delay = '1s'\n[[rule]]\ntable = 'a'\nkeys = ['k']",
                &["max_delay", "off"],
            ),
            ("max_rows = 0\n[[rule]]\ntable = 'a'\nkeys = ['k']", &["max_rows"]),
            (
                "missed_changes = 'ignore'\n[[rule]]\ntable = 'a'\nkeys = ['k']",
                &["ignore", "report"],
            ),
            (
                "repeat_after = '2h'\n[[rule]]\ntable = 'a'\nkeys = ['k']",
                &["repeat_after"],
            ),
        ] {
            let error = Rules::parse(text).expect_err(text).to_string();
            for part in parts {
                assert!(error.contains(part), "{text}: {error}");
            }
            assert!(!error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn stars_stand_for_any_characters() {
        for (pattern, text, matches) in [
            ("shop_*", "shop_eu", true),
            ("*_eu", "shop_eu", true),
            ("s*_*u", "shop_eu", true),
            ("*", "", true),
            ("a*a", "a", false),
            ("shop", "shops", false),
            ("**", "x", true),
        ] {
            assert_eq!(
                is_like(pattern.as_bytes(), text.as_bytes()),
                matches,
                "{pattern} {text}"
            );
        }
    }
}
