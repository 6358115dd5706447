//! Keys with placeholders for columns: `user:{id}`.

use std::fmt;

use crate::row::Value;

/// A key in which `{column}` stands for the value of a column. `{{` and `}}` stand for single braces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Template {
    text: String,
    parts: Vec<Part>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Part {
    Literal(String),
    Column(String),
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Template {
    /// Parses a key template such as `user:{id}`.
    ///
    /// # Errors
    /// Returns a message that explains why the template is invalid.
    pub fn parse(text: &str) -> Result<Self, String> {
        let wrong = |why: &str| Err(format!("key {text:?}: {why}"));
        let mut parts = Vec::new();
        let mut literal = String::new();
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            if let Some(after) = rest.strip_prefix("{{").or_else(|| rest.strip_prefix("}}")) {
                literal.push(first);
                rest = after;
                continue;
            }
            match first {
                '{' => {
                    let Some((column, after)) = rest[1..].split_once('}') else {
                        return wrong("`{` has no `}`. Write {{ for a single brace");
                    };
                    let column = column.trim().trim_matches(['"', '`']);
                    if column.is_empty() || column.contains('{') {
                        return wrong("expected the name of a column between braces, such as user:{id}");
                    }
                    if !literal.is_empty() {
                        parts.push(Part::Literal(std::mem::take(&mut literal)));
                    }
                    parts.push(Part::Column(column.to_owned()));
                    rest = after;
                    continue;
                }
                '}' => return wrong("`}` has no `{`. Write }} for a single brace"),
                blank if blank.is_whitespace() || blank.is_control() => {
                    return wrong("a key has no blanks and no control characters");
                }
                other => literal.push(other),
            }
            rest = &rest[first.len_utf8()..];
        }
        if !literal.is_empty() {
            parts.push(Part::Literal(literal));
        }
        if parts.is_empty() {
            return wrong("a key has at least one character");
        }
        let text = text.to_owned();
        Ok(Self { text, parts })
    }

    /// The columns that the template refers to.
    pub fn columns(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            Part::Column(column) => Some(column.as_str()),
            Part::Literal(_) => None,
        })
    }

    /// Builds the cache key for a row. Returns `None` if a column of the template is NULL or missing from the
    /// database log.
    pub fn key<'v>(&self, value: impl Fn(&str) -> Option<&'v Value>) -> Option<Vec<u8>> {
        let mut key = Vec::with_capacity(self.text.len() + 16);
        for part in &self.parts {
            match part {
                Part::Literal(text) => key.extend_from_slice(text.as_bytes()),
                Part::Column(column) => match value(column)? {
                    Value::Text(text) => key.extend_from_slice(text),
                    Value::Null | Value::NotLogged => return None,
                },
            }
        }
        Some(key)
    }

    /// Whether the template can produce `key` for some row.
    #[must_use]
    pub fn may_make(&self, key: &[u8]) -> bool {
        let mut rest = key;
        let mut is_open = false;
        let last = self.parts.len().saturating_sub(1);
        for (number, part) in self.parts.iter().enumerate() {
            let Part::Literal(text) = part else {
                is_open = true;
                continue;
            };
            let text = text.as_bytes();
            // Match each literal part of the template at its first occurrence. That is enough, because it
            // leaves the most text for the remaining parts.
            let found = match is_open {
                false => rest.starts_with(text).then_some(0),
                true if number == last => rest.ends_with(text).then(|| rest.len() - text.len()),
                true => rest.windows(text.len()).position(|window| window == text),
            };
            let Some(at) = found else { return false };
            rest = &rest[at + text.len()..];
            is_open = false;
        }
        is_open || rest.is_empty()
    }

    /// The template's literal text before, between and after its column placeholders. The first and the last
    /// part may be empty.
    #[must_use]
    pub fn literals(&self) -> Vec<Vec<u8>> {
        let text = |parts: &[Part]| match parts {
            [Part::Literal(text)] => text.clone().into_bytes(),
            _ => Vec::new(),
        };
        let between = self.parts.split(|part| matches!(part, Part::Column(_)));
        between.map(text).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Template;
    use crate::row::Value;

    #[test]
    fn a_template_makes_the_key_of_a_row() {
        let value = |column: &str| match column {
            "id" => Some(Value::from("7")),
            "mail" => Some(Value::from("ann@example.com")),
            "gone" => Some(Value::Null),
            _ => None,
        };
        let values = ["id", "mail", "gone"].map(|column| (column, value(column).expect("a value")));
        let value = |column: &str| {
            values
                .iter()
                .find(|(name, _)| *name == column)
                .map(|(_, value)| value)
        };
        for (template, key) in [
            ("user:{id}", Some("user:7")),
            ("{id}", Some("7")),
            ("{ id }:{mail}:x", Some("7:ann@example.com:x")),
            ("users", Some("users")),
            ("user:{{{id}}}:name", Some("user:{7}:name")),
            ("{\"id\"}", Some("7")),
            ("é{id}", Some("é7")),
            ("{gone}", None),
            ("{other}", None),
        ] {
            let parsed = Template::parse(template).expect(template);
            let made = parsed.key(value);
            assert_eq!(made.as_deref(), key.map(str::as_bytes), "{template}");
            assert!(made.is_none_or(|made| parsed.may_make(&made)), "{template}");
        }
    }

    #[test]
    fn a_template_recognises_its_keys() {
        for (template, key, may) in [
            ("user:{id}", "user:9", true),
            ("user:{id}", "users:9", false),
            ("{a}{b}:x", "1:2:x", true),
            ("{a}:x", "1:x:y", false),
            ("users", "users2", false),
        ] {
            let template = Template::parse(template).expect("valid");
            assert_eq!(template.may_make(key.as_bytes()), may, "{template} {key}");
        }
    }

    #[test]
    fn a_wrong_template_is_refused_with_the_reason() {
        for (template, why) in [
            ("", "at least one"),
            ("user:{id", "no `}`"),
            ("user:id}", "no `{`"),
            ("user:{}", "name of a column"),
            ("user {id}", "blanks"),
        ] {
            let error = Template::parse(template).expect_err(template);
            assert!(error.contains(why), "{error}");
        }
    }
}
