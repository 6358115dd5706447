//! The text of PostgreSQL's output plugin `test_decoding`, which every installation has and which needs no publication.
//!
//! ```text
//! BEGIN 742
//! table public.users: UPDATE: old-key: id[integer]:7 new-tuple: id[integer]:8 name[text]:'O''Brien' bio[text]:null
//! table public.users: DELETE: id[integer]:8
//! table public.users, public.orders: TRUNCATE: (no-flags)
//! COMMIT 742 (at 2026-01-31 12:00:00.5+00)
//! ```
//! Source: `contrib/test_decoding/test_decoding.c` in PostgreSQL.

use crate::row::{Change, Row, Table, Value};

/// One message of PostgreSQL's `test_decoding` output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// A transaction begins.
    Begin,
    /// The transaction ends.
    Commit {
        /// The commit time, in microseconds of Unix time.
        at_us: Option<u64>,
    },
    /// One row change, or one change for each table of a `TRUNCATE`.
    Changes(Vec<Change>),
}

/// Parses one `test_decoding` message. Returns `None` if the text is not recognized.
#[must_use]
pub fn message(text: &str) -> Option<Message> {
    if text == "BEGIN" || text.starts_with("BEGIN ") {
        return Some(Message::Begin);
    }
    if text == "COMMIT" || text.starts_with("COMMIT ") {
        let at_us = text.split_once("(at ").and_then(|(_, at)| time(at));
        return Some(Message::Commit { at_us });
    }
    let mut rest = text.strip_prefix("table ")?;
    let mut tables = Vec::new();
    loop {
        let (schema, after) = identifier(rest)?;
        let (name, after) = identifier(after.strip_prefix('.')?)?;
        tables.push(Table {
            parts: vec![schema, name],
        });
        match after.strip_prefix(", ") {
            Some(after) => rest = after,
            None => {
                rest = after.strip_prefix(": ")?;
                break;
            }
        }
    }
    let (kind, rest) = rest.split_once(':')?;
    if kind == "TRUNCATE" {
        let changes = tables.into_iter().map(|table| Change::Truncate { table });
        return Some(Message::Changes(changes.collect()));
    }
    let table = tables.pop()?;
    let (old, new) = match kind {
        "INSERT" => (None, Some(tuple(rest, true)?.0)),
        "DELETE" => (Some(tuple(rest, false)?.0), None),
        "UPDATE" => match rest.strip_prefix(" old-key:") {
            None => (None, Some(tuple(rest, true)?.0)),
            Some(rest) => {
                let (old, rest) = tuple(rest, false)?;
                (Some(old), Some(tuple(rest.strip_prefix(" new-tuple:")?, true)?.0))
            }
        },
        _ => return None,
    };
    Some(Message::Changes(vec![Change::Row { table, old, new }]))
}

/// Parses a time such as `2026-01-31 12:00:00.5+00)` into Unix microseconds.
fn time(text: &str) -> Option<u64> {
    let time: jiff::Timestamp = text.split(')').next()?.parse().ok()?;
    u64::try_from(time.as_microsecond()).ok()
}

/// Parses an identifier, which may be in double quotes. Returns it and the remaining text.
fn identifier(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let end = text.find(|c: char| !(c.is_ascii_alphanumeric() || c == '_' || c == '$'))?;
        return (end > 0).then(|| (text[..end].to_owned(), &text[end..]));
    };
    unquote(quoted, '"')
}

/// Parses up to the closing quote; a doubled quote is an escaped quote. Returns the content and the remaining
/// text.
fn unquote(text: &str, quote: char) -> Option<(String, &str)> {
    let mut unquoted = String::new();
    let mut rest = text;
    loop {
        let end = rest.find(quote)?;
        unquoted.push_str(&rest[..end]);
        rest = &rest[end + 1..];
        match rest.strip_prefix(quote) {
            Some(after) => {
                unquoted.push(quote);
                rest = after;
            }
            None => return Some((unquoted, rest)),
        }
    }
}

/// Parses columns such as ` id[integer]:7 name[text]:'Ann'`. Returns the row and the remaining text.
fn tuple(text: &str, is_whole: bool) -> Option<(Row, &str)> {
    let mut columns = Vec::new();
    let mut rest = text;
    if let Some(after) = rest.strip_prefix(" (no-tuple-data)") {
        let is_whole = false;
        return Some((Row { columns, is_whole }, after));
    }
    while !rest.is_empty() && !rest.starts_with(" new-tuple:") {
        let (name, after) = identifier(rest.strip_prefix(' ')?)?;
        // The type name in brackets may itself contain brackets, as in `integer[]`.
        let (_, after) = after.strip_prefix('[')?.split_once("]:")?;
        let (value, after) = value(after)?;
        columns.push((name, value));
        rest = after;
    }
    Some((Row { columns, is_whole }, rest))
}

fn value(text: &str) -> Option<(Value, &str)> {
    if let Some(quoted) = text.strip_prefix('\'').or_else(|| text.strip_prefix("B'")) {
        let (text, rest) = unquote(quoted, '\'')?;
        return Some((Value::Text(text.into_bytes()), rest));
    }
    let (word, rest) = text.split_at(text.find(' ').unwrap_or(text.len()));
    let value = match word {
        "null" => Value::Null,
        "unchanged-toast-datum" => Value::NotLogged,
        word => Value::from(word),
    };
    Some((value, rest))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Message, message};
    use crate::row::{Change, Value};

    /// Parses a message and formats its table, old columns and new columns for comparison.
    fn described(text: &str) -> String {
        let row = |row: &Option<crate::Row>| match row {
            None => "-".to_owned(),
            Some(row) => {
                let column = |(name, value): &(String, Value)| match value {
                    Value::Text(text) => format!("{name}={}", String::from_utf8_lossy(text)),
                    other => format!("{name}:{other:?}"),
                };
                row.columns.iter().map(column).collect::<Vec<_>>().join("|")
            }
        };
        let change = |change: &Change| match change {
            Change::Truncate { table } => format!("{table} emptied"),
            Change::Row { table, old, new } => format!("{table} {} {}", row(old), row(new)),
        };
        match message(text) {
            Some(Message::Changes(changes)) => changes.iter().map(change).collect::<Vec<_>>().join(", "),
            other => format!("{other:?}"),
        }
    }

    #[test]
    fn messages_are_read_as_the_plugin_writes_them() {
        for (text, expected) in [
            ("BEGIN", "Some(Begin)"),
            ("BEGIN 742", "Some(Begin)"),
            ("COMMIT", "Some(Commit { at_us: None })"),
            (
                "COMMIT 742 (at 1970-01-01 00:00:01.5+00)",
                "Some(Commit { at_us: Some(1500000) })",
            ),
            (
                "COMMIT (at 2024-02-29 12:34:56.000789+00)",
                "Some(Commit { at_us: Some(1709210096000789) })",
            ),
            (
                "COMMIT (at 2024-02-29 12:34:56+01)",
                "Some(Commit { at_us: Some(1709206496000000) })",
            ),
            (
                "table public.users: INSERT: id[integer]:7 name[character varying]:'O''Brien: x' tags[integer[]]:'{1,2}' bio[text]:null ok[boolean]:true",
                "public.users - id=7|name=O'Brien: x|tags={1,2}|bio:Null|ok=true",
            ),
            (
                "table public.users: UPDATE: id[integer]:7 bio[text]:unchanged-toast-datum",
                "public.users - id=7|bio:NotLogged",
            ),
            (
                "table public.users: UPDATE: old-key: id[integer]:7 name[text]:' new-tuple:' new-tuple: id[integer]:8 name[text]:'b'",
                "public.users id=7|name= new-tuple: id=8|name=b",
            ),
            ("table public.users: DELETE: id[integer]:7", "public.users id=7 -"),
            ("table public.users: DELETE: (no-tuple-data)", "public.users  -"),
            (
                "table \"My\"\"Shop\".\"Users\": DELETE: \"Id\"[bigint]:-7",
                "My\"Shop.Users Id=-7 -",
            ),
            (
                "table public.a, public.b: TRUNCATE: (no-flags)",
                "public.a emptied, public.b emptied",
            ),
            (
                "table public.users: INSERT: bits[bit]:B'101'",
                "public.users - bits=101",
            ),
            ("table public.users: INSERT: id[integer]", "None"),
            ("message: transactional: 1", "None"),
        ] {
            assert_eq!(described(text), expected, "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn any_text_survives_its_quotes(name in "[^\0]{1,20}", text in "[^\0]{0,40}") {
            let quoted = (name.replace('"', "\"\""), text.replace('\'', "''"));
            let line = format!("table public.t: INSERT: \"{}\"[text]:'{}' id[integer]:7", quoted.0, quoted.1);
            let Some(Message::Changes(changes)) = message(&line) else { return Err(TestCaseError::fail(line)) };
            let [Change::Row { new: Some(row), .. }] = &changes[..] else { return Err(TestCaseError::fail(line)) };
            prop_assert_eq!(&row.columns[0], &(name, Value::from(text.as_str())));
            prop_assert_eq!(row.columns.len(), 2);
        }

        #[test]
        fn no_text_makes_it_panic(text in "(table |BEGIN|[a-z\".:' \\[\\]]){0,30}") {
            let _ = message(&text);
        }
    }
}
