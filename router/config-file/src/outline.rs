//! Source positions in a configuration file: finds duplicate keys and the line of a setting.

use std::collections::HashMap;

use jsonc_parser::ast::Value;
use jsonc_parser::common::Ranged;
use jsonc_parser::{CollectOptions, ParseOptions, parse_to_ast};

use super::error::{ConfigError, REMARKS};

/// Maximum nesting depth of lists and objects.
const DEPTH_MAX: usize = 100;

impl ConfigError {
    /// Adds the file name to the error: `FILE:LINE:COLUMN`, `FILE:LINE: PATH`, or `FILE: PATH` if the line is
    /// unknown.
    pub fn of_file(self, file: &std::path::Path) -> Self {
        let has_line = self.path.starts_with(|first: char| first.is_ascii_digit());
        let line = match has_line {
            true => None,
            false => super::text(file).ok().and_then(|text| line_of(&text, &self.path)),
        };
        let path = match line {
            _ if has_line => format!("{}:{}", file.display(), self.path),
            Some(line) => format!("{}:{line}: {}", file.display(), self.path),
            None => format!("{}: {}", file.display(), self.path),
        };
        Self { path, ..self }
    }
}

/// Returns the line number of byte offset `at` in `text`, starting at 1.
fn line(text: &str, at: usize) -> usize {
    text.as_bytes()[..at]
        .iter()
        .filter(|byte| **byte == b'\n')
        .count()
        + 1
}

/// Rejects excessive nesting, and duplicate keys in an object, of which the first would be silently ignored.
/// Syntax errors are left to the parser.
pub(super) fn check(text: &str, options: &ParseOptions) -> Result<(), ConfigError> {
    match parse_to_ast(text, &CollectOptions::default(), options) {
        Ok(parsed) => parsed.value.map_or(Ok(()), |value| check_value(text, &value, 0)),
        Err(error)
            if matches!(
                error.kind(),
                jsonc_parser::errors::ParseErrorKind::NestingDepthExceeded
            ) =>
        {
            Err(too_deep(text, error.range().start))
        }
        Err(_) => Ok(()),
    }
}

fn too_deep(text: &str, at: usize) -> ConfigError {
    ConfigError {
        path: line(text, at).to_string(),
        message: format!("lists and objects are nested more than {DEPTH_MAX} deep"),
    }
}

fn check_value(text: &str, value: &Value<'_>, depth: usize) -> Result<(), ConfigError> {
    if depth >= DEPTH_MAX && matches!(value, Value::Array(_) | Value::Object(_)) {
        return Err(too_deep(text, value.start()));
    }
    match value {
        Value::Array(list) => {
            let mut items = list.elements.iter();
            items.try_for_each(|item| check_value(text, item, depth + 1))
        }
        Value::Object(object) => {
            let mut seen: HashMap<&str, usize> = HashMap::with_capacity(object.properties.len());
            for property in &object.properties {
                // Whitespace around a key is ignored.
                let name = property.name.as_str().trim();
                let first = seen.insert(name, property.start());
                if let Some(first) = first
                    && !REMARKS.iter().any(|mark| name.starts_with(mark))
                {
                    let first = line(text, first);
                    let second = line(text, property.start());
                    return Err(ConfigError {
                        path: second.to_string(),
                        message: format!(
                            "{name:?} is given twice, in lines {first} and {second}: rename or delete one of them"
                        ),
                    });
                }
                check_value(text, &property.value, depth + 1)?;
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// The line of the setting at a path such as `pools.A.servers[3]`. For a missing last key, returns the line
/// of its parent. `None` if the path is not in the text, for example because a macro generates it.
pub(super) fn line_of(text: &str, path: &str) -> Option<usize> {
    let parsed = parse_to_ast(text, &CollectOptions::default(), &ParseOptions::default()).ok()?;
    let mut here = parsed.value?;
    let mut at = here.start();
    let mut rest = path;
    while !rest.is_empty() {
        let step;
        (step, rest) = next_step(rest)?;
        here = match (here, step) {
            (Value::Object(mut object), Step::Key(name)) => match object.take(&name) {
                Some(property) => {
                    at = property.start();
                    property.value
                }
                None if rest.is_empty() => break,
                None => return None,
            },
            (Value::Array(mut list), Step::Index(index)) if index < list.elements.len() => {
                let item = list.elements.swap_remove(index);
                at = item.start();
                item
            }
            _ => return None,
        };
    }
    Some(line(text, at))
}

enum Step {
    Key(String),
    Index(usize),
}

/// Splits a JSON path such as `pools.A.servers[3]` into its first key or index, and the rest.
fn next_step(path: &str) -> Option<(Step, &str)> {
    if let Some(inside) = path.strip_prefix("[\"") {
        let end = inside.find("\"]")?;
        let name: String = serde_json::from_str(&path[1..end + 3]).ok()?;
        return Some((Step::Key(name), &inside[end + 2..]));
    }
    if let Some(inside) = path.strip_prefix('[') {
        let (index, rest) = inside.split_once(']')?;
        return Some((Step::Index(index.parse().ok()?), rest));
    }
    let path = path.strip_prefix('.').unwrap_or(path);
    let end = path.find(['.', '[']).unwrap_or(path.len());
    Some((Step::Key(path[..end].to_owned()), &path[end..]))
}

#[cfg(test)]
mod tests {
    use super::{check, line_of};
    use jsonc_parser::ParseOptions;

    #[test]
    fn a_key_that_is_given_twice_is_refused_with_both_lines() {
        let refused = |text: &str| {
            check(text, &ParseOptions::default())
                .err()
                .map(|error| error.to_string())
        };
        let error = refused("{\"pools\": {\n \"a\": 1,\n\n \"a\": 2}}").expect("refused");
        assert!(
            error.starts_with("4: \"a\" is given twice, in lines 2 and 4"),
            "{error}"
        );
        assert!(refused("[{\"x\": {\"b\": 1, \"b \": 1}}]").is_some());
        assert_eq!(
            refused("{\"//\": \"a remark\", \"//\": \"another\", \"a\": {\"a\": 1}}"),
            None
        );
    }

    #[test]
    fn what_is_nested_too_deeply_is_refused_quickly() {
        for depth in [101, 100_000] {
            let text = ["[".repeat(depth), "]".repeat(depth)].concat();
            let error = check(&text, &ParseOptions::default()).expect_err("too deep");
            assert!(error.to_string().contains("more than 100 deep"), "{error}");
        }
    }

    #[test]
    fn a_setting_is_found_by_its_path() {
        let text = "{\n\"pools\": {\n\"a.b\": {\n\"servers\": [\n\"x\",\n\"y\"]}},\n\"route\": 1}";
        for (path, line) in [
            ("pools[\"a.b\"].servers[1]", Some(6)),
            ("pools[\"a.b\"].hash", Some(3)),
            ("route", Some(7)),
            ("pools.c.servers", None),
            ("config", Some(1)),
        ] {
            assert_eq!(line_of(text, path), line, "{path}");
        }
    }
}
