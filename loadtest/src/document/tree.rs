//! A TOML tree with functions to parse it, to merge files, presets and `--set` values into it, and to write
//! it out.

use std::ops::Range;
use std::sync::Arc;

use toml::de::{DeTable, DeValue};

use super::diagnostic::{Diagnostic, Origin, Source};

/// TOML keys that select an enum variant, as in `{ dist = "zipf", alpha = 0.99 }` or `do = "add_node"`.
pub(crate) const TAGS: [&str; 2] = ["dist", "do"];

/// Values nested deeper than this are refused (no scenario needs more than four levels).
const DEPTH_MAX: usize = 16;

/// A value and its source location.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Node {
    pub origin: Origin,
    pub value: Value,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value {
    String(String),
    Integer(i64),
    Float(f64),
    Boolean(bool),
    /// A TOML date or time. Scenarios do not use them, so the value is not kept.
    Datetime,
    Array(Vec<Node>),
    Table(Vec<Entry>),
}

/// A `key = value` pair in a TOML table. Entries keep the order of the file.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Entry {
    pub key: String,
    pub key_origin: Origin,
    pub node: Node,
}

impl Node {
    /// Returns a table's value for `key`.
    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        match &self.value {
            Value::Table(entries) => entries
                .iter()
                .find(|entry| entry.key == key)
                .map(|entry| &entry.node),
            _ => None,
        }
    }

    /// Removes and returns a table's entry for `key`.
    pub(crate) fn take(&mut self, key: &str) -> Option<Entry> {
        match &mut self.value {
            Value::Table(entries) => {
                let at = entries.iter().position(|entry| entry.key == key)?;
                Some(entries.remove(at))
            }
            _ => None,
        }
    }

    /// Mutable access to a table's value for `key`.
    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        match &mut self.value {
            Value::Table(entries) => entries
                .iter_mut()
                .find(|entry| entry.key == key)
                .map(|entry| &mut entry.node),
            _ => None,
        }
    }

    /// Sets a table's value for `key`, replacing any existing value.
    pub(crate) fn put(&mut self, key: &str, value: Value) {
        let origin = self.origin.clone();
        if let Some(node) = self.get_mut(key) {
            node.value = value;
        } else if let Value::Table(entries) = &mut self.value {
            entries.push(Entry {
                key: key.to_owned(),
                key_origin: origin.clone(),
                node: Self { origin, value },
            });
        }
    }

    /// Mutable access to an array's items.
    pub(crate) fn items_mut(&mut self) -> &mut [Self] {
        match &mut self.value {
            Value::Array(items) => items,
            _ => &mut [],
        }
    }

    /// An array's items. Empty for other value types.
    pub(crate) fn items(&self) -> &[Self] {
        match &self.value {
            Value::Array(items) => items,
            _ => &[],
        }
    }

    pub(crate) fn text(&self) -> Option<&str> {
        match &self.value {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    /// Formats the value as single-line TOML.
    pub(crate) fn inline(&self) -> String {
        match &self.value {
            Value::String(text) => toml::Value::String(text.clone()).to_string(),
            Value::Integer(number) => number.to_string(),
            Value::Float(number) => format!("{number:?}"),
            Value::Boolean(flag) => flag.to_string(),
            Value::Datetime => String::new(),
            Value::Array(items) => {
                let items: Vec<String> = items.iter().map(Self::inline).collect();
                format!("[{}]", items.join(", "))
            }
            Value::Table(entries) => {
                let entries: Vec<String> = entries.iter().map(Entry::inline).collect();
                format!("{{ {} }}", entries.join(", "))
            }
        }
    }

    /// Formats the tree as a TOML file: plain values first, then a section for each table and for each item
    /// in an array of tables.
    pub(crate) fn document(&self) -> String {
        let Value::Table(entries) = &self.value else {
            return self.inline();
        };
        let lines = |entries: &[Entry]| {
            entries
                .iter()
                .map(|entry| entry.inline() + "\n")
                .collect::<String>()
        };
        let mut head = String::new();
        let mut sections = String::new();
        for entry in entries {
            match &entry.node.value {
                Value::Table(inner) => sections += &format!("\n[{}]\n{}", entry.key, lines(inner)),
                Value::Array(items) if items.iter().any(|item| matches!(item.value, Value::Table(_))) => {
                    for item in items {
                        let Value::Table(inner) = &item.value else {
                            continue;
                        };
                        sections += &format!("\n[[{}]]\n{}", entry.key, lines(inner));
                    }
                }
                _ => head += &(entry.inline() + "\n"),
            }
        }
        head + &sections
    }
}

impl Entry {
    fn inline(&self) -> String {
        let bare = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
        let key = if self.key.chars().all(bare) {
            self.key.clone()
        } else {
            format!("{:?}", self.key)
        };
        format!("{key} = {}", self.node.inline())
    }
}

/// Parses a whole TOML text.
pub(crate) fn parse(source: &Arc<Source>) -> Result<Node, Diagnostic> {
    let place = |span: Range<usize>| Origin {
        source: source.clone(),
        span,
    };
    let table = DeTable::parse(&source.text).map_err(|error| {
        Diagnostic::new(
            &place(error.span().unwrap_or(0..0)),
            "this is not valid TOML",
            error.message().replace('\n', ", "),
        )
    })?;
    let entries = convert_table(table.get_ref(), source, 0)?;
    Ok(Node {
        origin: place(table.span()),
        value: Value::Table(entries),
    })
}

/// Parses the value of `--set path=value` at `span` of its source: TOML, or a bare word taken as a string.
pub(crate) fn parse_value(source: &Arc<Source>, span: Range<usize>) -> Result<Node, Diagnostic> {
    let origin = Origin {
        source: source.clone(),
        span: span.clone(),
    };
    let text = &source.text[span];
    match DeValue::parse(text) {
        Ok(value) => convert(value.get_ref(), origin, source, 0).map(|mut node| {
            // Nested spans are relative to the value, not to the source. A flag is short, so let errors point
            // at the whole value.
            flatten_origins(&mut node);
            node
        }),
        Err(_) if !text.starts_with(['[', '{', '"', '\'']) => Ok(Node {
            origin,
            value: Value::String(text.to_owned()),
        }),
        Err(error) => Err(Diagnostic::new(
            &origin,
            "this is not a valid TOML value",
            error.message().replace('\n', ", "),
        )),
    }
}

fn flatten_origins(node: &mut Node) {
    let origin = node.origin.clone();
    match &mut node.value {
        Value::Array(items) => {
            for item in items {
                item.origin = origin.clone();
                flatten_origins(item);
            }
        }
        Value::Table(entries) => {
            for entry in entries {
                entry.key_origin = origin.clone();
                entry.node.origin = origin.clone();
                flatten_origins(&mut entry.node);
            }
        }
        Value::String(_) | Value::Integer(_) | Value::Float(_) | Value::Boolean(_) | Value::Datetime => {}
    }
}

fn convert_table(table: &DeTable<'_>, source: &Arc<Source>, depth: usize) -> Result<Vec<Entry>, Diagnostic> {
    let place = |span: Range<usize>| Origin {
        source: source.clone(),
        span,
    };
    let mut entries = Vec::with_capacity(table.len());
    for (key, value) in table {
        entries.push(Entry {
            key: key.get_ref().to_string(),
            key_origin: place(key.span()),
            node: convert(value.get_ref(), place(value.span()), source, depth + 1)?,
        });
    }
    // The parser sorts keys by name. Restore the file's order for error messages and `scenario.toml`.
    entries.sort_by_key(|entry| entry.key_origin.span.start);
    Ok(entries)
}

fn convert(
    value: &DeValue<'_>,
    origin: Origin,
    source: &Arc<Source>,
    depth: usize,
) -> Result<Node, Diagnostic> {
    if depth > DEPTH_MAX {
        return Err(Diagnostic::new(&origin, "nested too deeply", ""));
    }
    let converted = match value {
        DeValue::String(text) => Value::String(text.to_string()),
        DeValue::Integer(number) => match i64::from_str_radix(number.as_str(), number.radix()) {
            Ok(number) => Value::Integer(number),
            Err(_) => {
                return Err(Diagnostic::new(
                    &origin,
                    "number out of range",
                    "expected at most 2^63 - 1",
                ));
            }
        },
        DeValue::Float(number) => match number.as_str().parse::<f64>() {
            Ok(number) if number.is_finite() => Value::Float(number),
            _ => return Err(Diagnostic::new(&origin, "not a finite number", "")),
        },
        DeValue::Boolean(boolean) => Value::Boolean(*boolean),
        DeValue::Datetime(_) => Value::Datetime,
        DeValue::Array(items) => Value::Array(
            items
                .iter()
                .map(|item| {
                    let place = Origin {
                        source: source.clone(),
                        span: item.span(),
                    };
                    convert(item.get_ref(), place, source, depth + 1)
                })
                .collect::<Result<_, _>>()?,
        ),
        DeValue::Table(table) => Value::Table(convert_table(table, source, depth)?),
    };
    Ok(Node {
        origin,
        value: converted,
    })
}

/// Merges `over` into `base`. Tables merge key by key, and other values are replaced. A table that selects
/// another variant is replaced too, because the old variant's keys no longer apply.
pub(crate) fn merge(base: Node, over: Node) -> Node {
    let (Value::Table(mut below), Value::Table(above)) = (base.value, &over.value) else {
        return over;
    };
    let variant = |entries: &[Entry]| {
        let tag = entries.iter().find(|entry| TAGS.contains(&entry.key.as_str()));
        tag.map(|entry| entry.node.value.clone())
    };
    if variant(above).is_some_and(|other| variant(&below) != Some(other)) {
        return over;
    }
    for entry in above.iter().cloned() {
        match below.iter().position(|old| old.key == entry.key) {
            Some(at) => {
                let old = std::mem::replace(&mut below[at], entry.clone());
                below[at].node = merge(old.node, entry.node);
            }
            None => below.push(entry),
        }
    }
    Node {
        origin: over.origin,
        value: Value::Table(below),
    }
}

/// Sets `value` at a dotted path. A segment selects a table entry by key, or an item in an array of tables by
/// index (from 0) or by `name`. Missing tables are created, but missing arrays are not.
pub(crate) fn set(root: &mut Node, path: &[(String, Origin)], value: Node) -> Result<(), Diagnostic> {
    let Some(((segment, origin), rest)) = path.split_first() else {
        *root = value;
        return Ok(());
    };
    match &mut root.value {
        Value::Table(entries) => {
            let at = entries
                .iter()
                .position(|entry| entry.key == *segment)
                .unwrap_or_else(|| {
                    let node = Node {
                        origin: origin.clone(),
                        value: Value::Table(Vec::new()),
                    };
                    entries.push(Entry {
                        key: segment.clone(),
                        key_origin: origin.clone(),
                        node,
                    });
                    entries.len() - 1
                });
            if rest.is_empty() {
                entries[at].key_origin = origin.clone();
            }
            set(&mut entries[at].node, rest, value)
        }
        Value::Array(items) => {
            let named = |node: &Node| match &node.value {
                Value::Table(entries) => entries
                    .iter()
                    .any(|entry| entry.key == "name" && entry.node.value == Value::String(segment.clone())),
                _ => false,
            };
            let at = items
                .iter()
                .position(named)
                .or_else(|| segment.parse().ok())
                .filter(|at| *at < items.len());
            match at {
                Some(at) => set(&mut items[at], rest, value),
                None => Err(Diagnostic::new(
                    origin,
                    format!("no item `{segment}` in this list"),
                    format!("expected a number below {} or the `name` of an item", items.len()),
                )),
            }
        }
        other => Err(Diagnostic::new(
            origin,
            format!(
                "`{segment}` cannot be set, because the value before it is {} and not a table",
                Node {
                    origin: origin.clone(),
                    value: other.clone()
                }
                .inline()
            ),
            "",
        )),
    }
}
