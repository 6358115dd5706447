//! Converts a YAML configuration to JSON. Each value stays on its line, so that errors report the right line
//! number.

use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::Number;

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
/// Invalid YAML, or YAML with no JSON equivalent, with its line.
pub(super) fn json(text: &str) -> Result<String, String> {
    let mut writer = Writer::default();
    let mut documents = 0;
    // The name that the next value belongs to.
    let mut name = String::new();
    // Normalise line endings.
    let text = text
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        .replace('\r', "\n");
    for event in Parser::new_from_str(&text) {
        let (event, span) = event.map_err(|why| format!("line {}: {}", why.marker().line(), why.info()))?;
        let line = span.start.line();
        let wrong = |why: &str| format!("line {line}: {why}");
        match event {
            Event::DocumentStart(_) => documents += 1,
            Event::Alias(_) => return Err(wrong("aliases such as *name are not supported; write the value")),
            Event::Scalar(value, style, ..) => {
                writer.separate(line);
                let json = match style {
                    ScalarStyle::Plain if !writer.is_at_name() => plain(&value, &name),
                    _ => quoted(&value),
                };
                name = if writer.is_at_name() {
                    value.to_string()
                } else {
                    String::new()
                };
                writer.json.push_str(&json);
                writer.count();
            }
            Event::SequenceStart(..) | Event::MappingStart(..) if writer.is_at_name() => {
                return Err(wrong("expected a name"));
            }
            Event::SequenceStart(..) => writer.open(line, '['),
            Event::MappingStart(..) => writer.open(line, '{'),
            Event::SequenceEnd => writer.close(']'),
            Event::MappingEnd => writer.close('}'),
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => {}
        }
        if documents > 1 {
            return Err(wrong("expected one document, and another one begins here"));
        }
    }
    Ok(writer.json)
}

/// Settings that are true or false. Elsewhere, `yes`, `no`, `on` and `off` are text: a pool may have such a name.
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

/// Builds the JSON text.
#[derive(Default)]
struct Writer {
    json: String,
    /// The number of newlines written to the JSON output so far.
    lines: usize,
    /// The stack of unclosed YAML lists and mappings. Each entry says whether it is a mapping, and how many
    /// keys and values it has so far.
    open: Vec<(bool, usize)>,
}

impl Writer {
    /// Whether the next YAML value is the key of a mapping.
    fn is_at_name(&self) -> bool {
        matches!(self.open.last(), Some((true, written)) if written % 2 == 0)
    }

    /// Writes the separator and the newlines before a value that starts on `line`.
    fn separate(&mut self, line: usize) {
        match self.open.last() {
            Some((true, written)) if written % 2 == 1 => self.json.push(':'),
            Some((_, written)) if *written > 0 => self.json.push(','),
            _ => {}
        }
        while self.lines + 1 < line {
            self.json.push('\n');
            self.lines += 1;
        }
    }

    fn count(&mut self) {
        if let Some((_, written)) = self.open.last_mut() {
            *written += 1;
        }
    }

    fn open(&mut self, line: usize, bracket: char) {
        self.separate(line);
        self.count();
        self.json.push(bracket);
        self.open.push((bracket == '{', 0));
    }

    fn close(&mut self, bracket: char) {
        self.json.push(bracket);
        self.open.pop();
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
        for (text, words) in [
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
