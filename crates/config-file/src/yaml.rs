//! The part of YAML that twemproxy's files consist of: pools with settings, one of which is a list of servers.
//!
//! ```yaml
//! alpha:                       # a pool
//!   listen: 127.0.0.1:22121    # a setting
//!   servers:                   # a list
//!    - 127.0.0.1:11211:1 one
//! ```
//! Anchors, tags and texts of several lines are refused: twemproxy does not read them either.

use std::collections::BTreeMap;

/// The settings of a twemproxy pool, each with its line number.
pub(super) type Settings = BTreeMap<String, (usize, Setting)>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Setting {
    Text(String),
    /// List items, each with its line number.
    List(Vec<(usize, String)>),
}

/// A non-empty line: its number, its indentation, and its text without the comment.
struct Line<'t> {
    number: usize,
    indent: usize,
    text: &'t str,
}

/// Parses a twemproxy file into its pools, in order.
///
/// # Errors
/// A syntax error, with its line.
pub(super) fn read(text: &str) -> Result<Vec<(String, Settings)>, String> {
    let mut pools: Vec<(String, Settings)> = Vec::new();
    // The name of the setting that the following `- item` lines belong to.
    let mut list: Option<String> = None;
    for line in lines(text) {
        let wrong = |what: &str| format!("line {}: {what}", line.number);
        if line.text.starts_with(['&', '*', '!', '|', '>', '{']) || line.text.contains('\t') {
            return Err(wrong("only `name: value` and `- item` are understood here"));
        }
        if let Some(item) = line.text.strip_prefix('-') {
            let of = list.as_ref().zip(pools.last_mut());
            let (name, (_, settings)) = of.ok_or_else(|| wrong("an item that belongs to no list"))?;
            let item = (line.number, unquoted(item));
            if let Some((_, Setting::List(items))) = settings.get_mut(name) {
                items.push(item);
            }
            continue;
        }
        let (name, value) = pair(line.text).ok_or_else(|| wrong("expected `name: value`"))?;
        list = None;
        if line.indent == 0 {
            if !value.is_empty() {
                return Err(wrong(
                    "expected a pool: its name and a colon, and its settings indented below",
                ));
            }
            if pools.iter().any(|(known, _)| *known == name) {
                return Err(wrong(&format!("pool {name:?} is there twice")));
            }
            pools.push((name, Settings::new()));
            continue;
        }
        let Some((_, settings)) = pools.last_mut() else {
            return Err(wrong("a setting before the first pool"));
        };
        let setting = if let Some(inside) = value.strip_prefix('[') {
            let inside = inside
                .strip_suffix(']')
                .ok_or_else(|| wrong("the list lacks its `]`"))?;
            let items = inside.split(',').map(unquoted).filter(|item| !item.is_empty());
            Setting::List(items.map(|item| (line.number, item)).collect())
        } else if value.is_empty() {
            list = Some(name.clone());
            Setting::List(Vec::new())
        } else {
            Setting::Text(unquoted(value))
        };
        if settings.insert(name.clone(), (line.number, setting)).is_some() {
            return Err(wrong(&format!("{name:?} is there twice")));
        }
    }
    Ok(pools)
}

fn lines(text: &str) -> impl Iterator<Item = Line<'_>> {
    let lines = (1..).zip(text.lines()).map(|(number, line)| {
        let said = line.trim_start_matches(' ');
        Line {
            number,
            indent: line.len() - said.len(),
            text: without_remark(said).trim_end(),
        }
    });
    lines.filter(|line| !line.text.is_empty() && !["---", "..."].contains(&line.text))
}

/// Strips a trailing `#` comment.
fn without_remark(line: &str) -> &str {
    let mut quote = None;
    let mut before = ' ';
    for (at, next) in line.char_indices() {
        match (quote, next) {
            (Some(open), _) if open == next => quote = None,
            (None, '"' | '\'') => quote = Some(next),
            (None, '#') if before.is_whitespace() => return &line[..at],
            _ => {}
        }
        before = next;
    }
    line
}

/// Splits a YAML line of the form `name: value`.
fn pair(text: &str) -> Option<(String, &str)> {
    let (name, value) = text
        .split_once(": ")
        .or_else(|| Some((text.strip_suffix(':')?, "")))?;
    Some((unquoted(name), value.trim()))
}

fn unquoted(text: &str) -> String {
    let text = text.trim();
    let inside = ['"', '\'']
        .iter()
        .find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote));
    inside.unwrap_or(text).to_owned()
}

#[cfg(test)]
mod tests {
    use super::{Setting, read};

    #[test]
    fn pools_have_settings_and_a_list_of_servers() {
        let text = "---\r\n# pools\nalpha: # the first\n  listen: 127.0.0.1:22121\n  hash_tag: \"{}\"\n  servers:\n  - a:1:1 one # remark\n  \
                    - 'b:2:1'\nbeta:\n  servers: [c:3:1, d:4:1]\n";
        let pools = read(text).expect("twemproxy reads it");
        let settings = |pool: usize, name: &str| pools[pool].1[name].1.clone();
        let list = |items: &[(usize, &str)]| {
            Setting::List(
                items
                    .iter()
                    .map(|(line, item)| (*line, (*item).to_owned()))
                    .collect(),
            )
        };
        assert_eq!((pools.len(), &*pools[0].0, &*pools[1].0), (2, "alpha", "beta"));
        assert_eq!(settings(0, "listen"), Setting::Text("127.0.0.1:22121".to_owned()));
        assert_eq!(settings(0, "hash_tag"), Setting::Text("{}".to_owned()));
        assert_eq!(settings(0, "servers"), list(&[(7, "a:1:1 one"), (8, "b:2:1")]));
        assert_eq!(settings(1, "servers"), list(&[(10, "c:3:1"), (10, "d:4:1")]));
    }

    #[test]
    fn what_is_no_such_file_is_refused_with_its_line() {
        for (text, complaint) in [
            ("a:\n  b: 1\n  b: 2", "line 3: \"b\" is there twice"),
            ("a:\n  x: 1\na:\n", "line 3: pool \"a\" is there twice"),
            ("  b: 1", "line 1: a setting before"),
            ("a:\n  - x", "line 2: an item that belongs to no list"),
            ("a:\n  nonsense", "line 2: expected `name: value`"),
            ("{\"a\": 1}", "line 1: only"),
            ("a: 1", "line 1: expected a pool"),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.starts_with(complaint), "{text:?}: {error}");
        }
    }
}
