//! The shape of twemproxy's files: pools with settings, one of which is a list of servers.
//!
//! ```yaml
//! alpha:                       # a pool
//!   listen: 127.0.0.1:22121    # a setting
//!   servers:                   # a list
//!    - 127.0.0.1:11211:1 one
//! ```

use std::collections::BTreeMap;

use crate::yaml::{self, Content, Entry, Node};

/// The settings of a twemproxy pool, each with its line number.
pub(super) type Settings = BTreeMap<String, (usize, Setting)>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Setting {
    Text(String),
    /// List items, each with its line number.
    List(Vec<(usize, String)>),
}

/// Parses a twemproxy file into its pools, in order.
///
/// # Errors
/// Returns a message with the line number if the file has a syntax error.
pub(super) fn read(text: &str) -> Result<Vec<(String, Settings)>, String> {
    let mut pools: Vec<(String, Settings)> = Vec::new();
    let Some(file) = yaml::read(text)? else {
        return Ok(pools);
    };
    for pool in entries(file)? {
        if pools.iter().any(|(known, _)| *known == pool.name) {
            return Err(format!("line {}: pool {:?} is there twice", pool.line, pool.name));
        }
        let mut settings = Settings::new();
        for Entry { line, name, value } in entries(pool.value)? {
            if settings.insert(name.clone(), (line, setting(value)?)).is_some() {
                return Err(format!("line {line}: {name:?} is there twice"));
            }
        }
        pools.push((pool.name, settings));
    }
    Ok(pools)
}

/// Whether an unquoted YAML scalar means null.
fn is_nothing(text: &str) -> bool {
    matches!(text, "" | "~")
}

fn entries(node: Node) -> Result<Vec<Entry>, String> {
    match node.content {
        Content::Mapping(entries) => Ok(entries),
        Content::Plain(text) if is_nothing(&text) => Ok(Vec::new()),
        _ => Err(format!(
            "line {}: expected a pool: its name and a colon, and its settings indented below",
            node.line
        )),
    }
}

fn setting(node: Node) -> Result<Setting, String> {
    let text = |Node { line, content }| match content {
        Content::Plain(text) | Content::Quoted(text) => Ok((line, text)),
        // YAML reads an unquoted `hash_tag: {}` as an empty mapping.
        Content::Mapping(entries) if entries.is_empty() => Ok((line, "{}".to_owned())),
        Content::List(_) | Content::Mapping(_) => Err(format!("line {line}: expected a single value")),
    };
    match node.content {
        Content::List(items) => items
            .into_iter()
            .map(text)
            .collect::<Result<_, _>>()
            .map(Setting::List),
        Content::Plain(text) if is_nothing(&text) => Ok(Setting::List(Vec::new())),
        _ => Ok(Setting::Text(text(node)?.1)),
    }
}

#[cfg(test)]
mod tests {
    use super::{Setting, read};

    #[test]
    fn pools_have_settings_and_a_list_of_servers() {
        let text = "---\r\n# pools\nalpha: # the first\n  listen: 127.0.0.1:22121\n  hash_tag: \"{}\"\n  servers:\n  - a:1:1 one # remark\n  \
                    - 'b:2:1'\nbeta:\n  hash_tag: {}\n  servers: [c:3:1, d:4:1]\n";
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
        assert_eq!(settings(1, "hash_tag"), settings(0, "hash_tag"));
        assert_eq!(settings(0, "servers"), list(&[(7, "a:1:1 one"), (8, "b:2:1")]));
        assert_eq!(settings(1, "servers"), list(&[(11, "c:3:1"), (11, "d:4:1")]));
    }

    #[test]
    fn what_is_no_such_file_is_refused_with_its_line() {
        for (text, complaint) in [
            ("a:\n  b: 1\n  b: 2", "line 3: \"b\" is there twice"),
            ("a:\n  x: 1\na:\n", "line 3: pool \"a\" is there twice"),
            ("  b: 1", "line 1: expected a pool"),
            ("a:\n  - x", "line 2: expected a pool"),
            ("a:\n  nonsense", "line 2: expected a pool"),
            ("{\"a\": 1}", "line 1: expected a pool"),
            ("a:\n  b:\n    c: 1", "line 3: expected a single value"),
            ("a: 1", "line 1: expected a pool"),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.starts_with(complaint), "{text:?}: {error}");
        }
    }
}
