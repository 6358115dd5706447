//! Converts a YAML configuration to JSON. Each value stays on its line, so that errors report the right line
//! number.

use serde_json::Number;

use super::yaml::{self, Content, Node};

/// Whether a configuration is YAML rather than JSON, which is so if its first line begins with a name. A
/// twemproxy file is YAML too, but is excluded because it is not a router configuration.
pub(super) fn is_yaml(text: &str) -> bool {
    let mut lines = text
        .trim_start_matches('\u{feff}')
        .split(['\n', '\r'])
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#') && *line != "---");
    let has_name = lines
        .next()
        .is_some_and(|line| line.starts_with(|c: char| c.is_ascii_alphabetic()) && line.contains(':'));
    has_name && !lines.any(|line| line.starts_with("listen:"))
}

/// Converts YAML text to JSON text.
///
/// # Errors
/// Returns a message with the line number if the YAML is invalid or has no JSON equivalent.
pub(super) fn json(text: &str) -> Result<String, String> {
    let mut writer = Writer::default();
    if let Some(node) = yaml::read(text)? {
        writer.value(&node, "");
    }
    Ok(writer.json)
}

/// The settings whose YAML values are booleans. Elsewhere, `yes`, `no`, `on` and `off` stay text, because a
/// pool may have such a name.
const SWITCHES: &[&str] = &[
    "all_sync",
    "auto_eject_hosts",
    "both_full_set",
    "bucketize",
    "enable_failure_domains",
    "enable_lease_pairing",
    "error_on_empty",
    "failover_tag",
    "fanout_deletes",
    "first_hit",
    "ignore_normal_reply_index",
    "keep_routing_prefix",
    "modify_inplace",
    "return_best_on_error",
    "tls_insecure_skip_verify",
    "use_ssl",
];

/// Converts an unquoted scalar to a JSON number, boolean, null or string.
fn plain(value: &str, name: &str) -> String {
    if SWITCHES.contains(&name) {
        match value.to_ascii_lowercase().as_str() {
            "yes" | "y" | "on" => return "true".to_owned(),
            "no" | "n" | "off" => return "false".to_owned(),
            _ => {}
        }
    }
    match value {
        "" | "~" | "null" => "null".to_owned(),
        "true" | "True" | "TRUE" | "false" | "False" | "FALSE" => value.to_ascii_lowercase(),
        _ if serde_json::from_str::<Number>(value).is_ok() => value.to_owned(),
        _ => quoted(value),
    }
}

fn quoted(value: &str) -> String {
    serde_json::Value::from(value).to_string()
}

/// Builds the JSON text for a YAML configuration.
#[derive(Default)]
struct Writer {
    json: String,
    /// The number of newlines written to the JSON output so far.
    lines: usize,
}

impl Writer {
    /// Writes a YAML value as JSON. `name` is the value's key, if it is in a mapping.
    fn value(&mut self, node: &Node, name: &str) {
        self.go_to(node.line);
        match &node.content {
            Content::Plain(text) => self.json.push_str(&plain(text, name)),
            Content::Quoted(text) => self.json.push_str(&quoted(text)),
            Content::List(items) => self.each(['[', ']'], items, |writer, item| writer.value(item, "")),
            Content::Mapping(entries) => self.each(['{', '}'], entries, |writer, entry| {
                writer.go_to(entry.line);
                writer.json.extend([&quoted(&entry.name), ":"]);
                writer.value(&entry.value, &entry.name);
            }),
        }
    }

    /// Writes `items` between brackets, with commas.
    fn each<T>(&mut self, [open, close]: [char; 2], items: &[T], write: impl Fn(&mut Self, &T)) {
        self.json.push(open);
        for (index, item) in items.iter().enumerate() {
            if index > 0 {
                self.json.push(',');
            }
            write(self, item);
        }
        self.json.push(close);
    }

    /// Writes newlines until the JSON output reaches `line`, so that its line numbers match those of the YAML
    /// file.
    fn go_to(&mut self, line: usize) {
        while self.lines + 1 < line {
            self.json.push('\n');
            self.lines += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    #[test]
    fn every_spelling_of_a_boolean_is_read() {
        for (words, json) in [
            ("yes On YES True TRUE", "true"),
            ("no Off NO False FALSE", "false"),
        ] {
            for word in words.split(' ') {
                assert_eq!(super::plain(word, "auto_eject_hosts"), json);
            }
        }
        assert_eq!(super::plain("no", "pool"), "\"no\"");
    }

    #[test]
    fn yaml_becomes_json_with_the_same_lines() {
        let text = "# cache\n---\npools:\n  main:\n    servers:\n      - a=10.0.0.1:11211\n      - \"[::1]:1\"\n    server_timeout: 250\n\
                    route: {type: PoolRoute, pool: main, hash: 'rendezvous'} # all\n";
        assert!(super::is_yaml(text));
        let json = super::json(text).unwrap();
        assert_eq!(
            serde_json::from_str::<Value>(&json).unwrap(),
            json!({
                "pools": {"main": {"servers": ["a=10.0.0.1:11211", "[::1]:1"], "server_timeout": 250}},
                "route": {"type": "PoolRoute", "pool": "main", "hash": "rendezvous"}
            })
        );
        assert_eq!(json.lines().position(|line| line.contains("[::1]:1")), Some(6));
    }

    #[test]
    fn json_and_twemproxys_file_are_no_configuration_in_yaml() {
        for text in [
            "{\"route\": 1}",
            "// a\n{}",
            "alpha:\n  listen: 127.0.0.1:1\n",
            "",
        ] {
            assert!(!super::is_yaml(text), "{text}");
        }
    }

    #[test]
    fn what_cannot_be_json_is_refused_with_its_line() {
        let deep = format!("a: {}", "[".repeat(100_000));
        let deep_block = format!("a:\n{}x", "- ".repeat(100_000));
        for (text, words) in [
            (deep_block.as_str(), "line 2: recursion limit"),
            ("a: &x 1\nb: *x\n", "line 2: aliases"),
            ("a: 1\n---\nb: 1\n", "one document"),
            ("? [a]\n: 1\n", "expected a name"),
            ("a: 1\n b: 2\n", "line 2"),
            (deep.as_str(), "line 1: recursion limit"),
        ] {
            let error = super::json(text).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
