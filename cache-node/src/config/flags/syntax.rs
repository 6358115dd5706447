//! Parses a configuration file into a list of settings, without interpreting them. Supports TOML, flat YAML,
//! shell `NAME=VALUE` lines, and lines of flags as in Debian's memcached.conf.

use std::borrow::Cow;

use toml::de::{DeTable, DeValue};

use super::super::settings::one_line;

/// One parsed setting.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Given {
    /// The setting's name as written, or `TABLE.NAME` inside a table. Empty for a line of command line flags.
    pub(super) name: String,
    /// The values as text, including numbers and booleans. Empty if the setting has no value.
    pub(super) values: Vec<String>,
    /// The line number, starting at 1.
    pub(super) line: usize,
}

/// A syntax error in the configuration file, with its line number.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct SyntaxError {
    pub(super) line: usize,
    pub(super) why: String,
}

fn error(line: usize, why: impl Into<String>) -> SyntaxError {
    SyntaxError {
        line,
        why: why.into(),
    }
}

/// The hint appended to syntax errors.
const EXPECTED: &str = "expected NAME = VALUE, such as port = 11211 or user = \"memcache\"";

/// Parses the text of a configuration file as TOML, or else line by line.
pub(super) fn parse(text: &str) -> Result<Vec<Given>, SyntaxError> {
    let toml_error = match DeTable::parse(text) {
        Ok(table) => {
            let mut given = Vec::new();
            table_in(text, "", table.get_ref(), &mut given)?;
            given.sort_by_key(|given| given.line);
            return Ok(given);
        }
        Err(why) => {
            let line = why.span().map_or(1, |span| line_of(text, span.start));
            error(line, format!("{}; {EXPECTED}", one_line(why.message())))
        }
    };
    lines(text).map_err(|lines_error| if is_toml(text) { toml_error } else { lines_error })
}

/// Whether a file that failed to parse was meant as TOML: it starts with a table, or its first setting has
/// `=` before any colon.
fn is_toml(text: &str) -> bool {
    let mut lines = text.lines().map(without_comment).filter(|line| !line.is_empty());
    lines.next().is_some_and(|line| {
        line.starts_with('[')
            || line
                .find([':', '='])
                .is_some_and(|at| line[at..].starts_with('='))
    })
}

fn line_of(text: &str, at: usize) -> usize {
    1 + text.as_bytes()[..at.min(text.len())]
        .iter()
        .filter(|byte| **byte == b'\n')
        .count()
}

fn table_in(
    text: &str,
    prefix: &str,
    table: &DeTable<'_>,
    given: &mut Vec<Given>,
) -> Result<(), SyntaxError> {
    for (name, value) in table {
        let line = line_of(text, name.span().start);
        let name = format!("{prefix}{}", name.get_ref());
        let values = match value.get_ref() {
            DeValue::Table(table) if prefix.is_empty() => {
                table_in(text, &format!("{name}."), table, given)?;
                continue;
            }
            DeValue::Array(values) => values
                .iter()
                .map(|value| scalar(value.get_ref()))
                .collect::<Option<Vec<_>>>(),
            value => scalar(value).map(|value| vec![value]),
        };
        let values = values.ok_or_else(|| {
            error(
                line,
                format!("{name}: expected text, a number, or a list of them"),
            )
        })?;
        given.push(Given { name, values, line });
    }
    Ok(())
}

fn scalar(value: &DeValue<'_>) -> Option<String> {
    Some(match value {
        DeValue::String(text) => text.clone().into_owned(),
        // Convert only hex and binary numbers to decimal. Octal is used only for permission bits, which the
        // command line also takes in octal.
        DeValue::Integer(number) if number.radix() == 16 || number.radix() == 2 => {
            i64::from_str_radix(number.as_str(), number.radix())
                .ok()?
                .to_string()
        }
        DeValue::Integer(number) => number.as_str().to_owned(),
        DeValue::Float(number) => number.as_str().to_owned(),
        DeValue::Boolean(yes) => yes.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(_) | DeValue::Table(_) => return None,
    })
}

/// Parses a configuration file line by line. This handles every supported format except TOML.
fn lines(text: &str) -> Result<Vec<Given>, SyntaxError> {
    let mut all: Vec<Given> = Vec::new();
    // The setting that the following list items or indented settings belong to.
    let mut parent: Option<usize> = None;
    for (number, raw) in (1..).zip(text.lines()) {
        let line = without_comment(raw);
        if matches!(line, "" | "---" | "...") {
            continue;
        }
        let is_inner = raw.starts_with([' ', '\t']);
        if let (Some(item), Some(parent)) = (line.strip_prefix("- "), parent) {
            all[parent].values.push(plain(item, number)?.into_owned());
            continue;
        }
        if line.starts_with('-') {
            let name = String::new();
            let values = vec![line.to_owned()];
            all.push(Given {
                name,
                values,
                line: number,
            });
            continue;
        }
        let line = line.strip_prefix("export ").unwrap_or(line);
        let end = line
            .find(|c: char| matches!(c, ':' | '=') || c.is_whitespace())
            .ok_or_else(|| error(number, format!("`{line}` has no value; {EXPECTED}")))?;
        let (name, rest) = line.split_at(end);
        let rest = rest.trim_start();
        let value = rest.strip_prefix([':', '=']).unwrap_or(rest).trim();
        let name = match parent {
            Some(parent) if is_inner => format!("{}.{}", all[parent].name, unquoted(name)),
            _ => unquoted(name).to_owned(),
        };
        if !is_inner {
            parent = value.is_empty().then_some(all.len());
        }
        let values = values_in(value, number)?;
        all.push(Given {
            name,
            values,
            line: number,
        });
    }
    Ok(all)
}

fn values_in(value: &str, line: usize) -> Result<Vec<String>, SyntaxError> {
    if matches!(value, "" | "~" | "null") {
        return Ok(Vec::new());
    }
    let Some(list) = value.strip_prefix('[') else {
        return Ok(vec![plain(value, line)?.into_owned()]);
    };
    let list = list
        .strip_suffix(']')
        .ok_or_else(|| error(line, "the list does not end on its line; close it with ]"))?;
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    items.map(|item| Ok(plain(item, line)?.into_owned())).collect()
}

/// Removes the quotes around a value. Rejects unclosed quotes and unsupported YAML syntax.
fn plain(value: &str, line: usize) -> Result<Cow<'_, str>, SyntaxError> {
    let value = value.trim();
    let inner = unquoted(value);
    if inner.len() == value.len() && value.starts_with(['"', '\'']) {
        return Err(error(line, format!("the quote of {value} is not closed")));
    }
    if inner.len() == value.len() && value.starts_with(['{', '|', '>', '&', '*', '!']) {
        return Err(error(
            line,
            format!("`{value}` is not supported; write the value as text, such as \"64\""),
        ));
    }
    Ok(Cow::Borrowed(inner))
}

fn unquoted(text: &str) -> &str {
    let inner = ['"', '\''].into_iter().find_map(|quote| {
        let inner = text.strip_prefix(quote)?.strip_suffix(quote)?;
        (!inner.contains(quote)).then_some(inner)
    });
    inner.unwrap_or(text)
}

/// Strips the comment and surrounding whitespace from a line.
fn without_comment(line: &str) -> &str {
    let mut quote = None;
    let mut before = ' ';
    for (at, letter) in line.char_indices() {
        match (quote, letter) {
            (None, '#') if before.is_whitespace() => return line[..at].trim(),
            (None, '"' | '\'') => quote = Some(letter),
            (Some(open), _) if open == letter => quote = None,
            _ => {}
        }
        before = letter;
    }
    let line = line.trim();
    if line.starts_with(';') { "" } else { line }
}

#[cfg(test)]
mod tests {
    use super::{SyntaxError, parse};

    fn read(text: &str) -> Vec<(usize, String)> {
        let given = parse(text).unwrap_or_else(|error| panic!("{text}: {error:?}"));
        let flat = |given: super::Given| (given.line, format!("{}={}", given.name, given.values.join("|")));
        given.into_iter().map(flat).collect()
    }

    #[test]
    fn settings_are_found_in_every_format_with_their_line() {
        for (text, expected) in [
            (
                "port = 1\nlisten = ['a', \"b\"]\nuser = \"x\"\n",
                &["port=1", "listen=a|b", "user=x"][..],
            ),
            (
                "port: 1\nlisten: [a, 'b']\nuser: x # me\n",
                &["port=1", "listen=a|b", "user=x"],
            ),
            (
                "PORT=1\nLISTEN=a:5\nUSER=\"x\"\n",
                &["PORT=1", "LISTEN=a:5", "USER=x"],
            ),
            (
                "-m 64\nlogfile /var/log/x\n-l ::1\n",
                &["=-m 64", "logfile=/var/log/x", "=-l ::1"],
            ),
            (
                "port = 1\nlisten = 127.0.0.1\nuser =\n",
                &["port=1", "listen=127.0.0.1", "user="],
            ),
        ] {
            let expected: Vec<_> = (1..).zip(expected.iter().map(ToString::to_string)).collect();
            assert_eq!(read(text), expected, "{text}");
        }
        let nested = [
            (1, "listen=a|b".to_owned()),
            (4, "tls=".to_owned()),
            (5, "tls.key=k".to_owned()),
            (6, "port=1".to_owned()),
        ];
        assert_eq!(read("listen:\n  - a\n  - b\ntls:\n  key: k\nport: 1\n"), nested);
        assert_eq!(read("[tls]\nkey = 'k'\n"), [(2, "tls.key=k".to_owned())]);
        assert_eq!(read("# nothing\n\n---\n"), []);
    }

    #[test]
    fn a_syntax_error_names_its_line() {
        for (text, line) in [
            ("port = 1\nuser = \"x\n", 2),
            ("port: 1\nuser: 'x\n", 2),
            ("port: 1\nnonsense\n", 2),
            ("port: 1\nlisten: [a,\n", 2),
            ("a = 1\nport = [[1]]\n", 2),
        ] {
            let Err(SyntaxError { line: found, why }) = parse(text) else {
                panic!("{text} was read");
            };
            assert_eq!(found, line, "{text}: {why}");
        }
        let deep = format!("a = {}", "[".repeat(100_000));
        assert!(parse(&deep).is_err());
    }
}
