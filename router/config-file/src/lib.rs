//! Turns the text of a configuration into plain JSON: removes comments, expands macros, and reads pools and
//! imports from other files.
//!
//! The result is not checked here. The router checks pools and routes. [`error::LoadError`] says whether a
//! retry can help, and a [`Watcher`] loads the files again when they change.
//!
//! ```
//! let config = config_file::parse(r#"{"route": "NullRoute" /* no servers yet */}"#)?;
//! assert_eq!(config["route"], "NullRoute");
//! # Ok::<(), config_file::error::ConfigError>(())
//! ```

pub mod error;
mod yaml;

mod from_yaml;

mod jsonm;
mod outline;
pub mod runtime_vars;
mod serde_error;
pub mod twemproxy;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use error::{ConfigError, LoadError};

/// The prefix that marks a pool as defined in a separate file.
const FILE: &str = "file:";

/// The largest configuration file that is read. Two thousand pools of ten servers are less than 1 MiB.
const FILE_MAX_BYTES: usize = 16 * 1024 * 1024;

/// Parameters that every file can use as `%name%`, with mcrouter's names.
type Params = BTreeMap<String, Value>;

/// Returns the parameters that macros can use: the built-in ones, such as `hostid`, and those of
/// `--config-params`.
pub fn params(
    host_id: &str,
    threads: usize,
    route_prefix: Option<&str>,
    given: &[(String, String)],
) -> Params {
    let prefix = route_prefix.unwrap_or(DEFAULT_PREFIX);
    let mut parts = prefix.split('/').skip(1);
    let own = [
        ("default-route", json!(prefix)),
        ("default-region", json!(parts.next().unwrap_or("."))),
        ("default-cluster", json!(parts.next().unwrap_or("."))),
        ("hostid", json!(host_id)),
        ("num-proxies", json!(threads)),
        ("router-name", json!("router")),
        ("service-name", json!("router")),
        // mcrouter sets this parameter to the name of the protocol that it routes.
        ("router-info-name", json!("Memcache")),
    ];
    own.into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .chain(given.iter().map(|(name, value)| (name.clone(), json!(value))))
        .collect()
}

/// A configuration as plain JSON, with the files that it was read from.
#[derive(Debug, Clone)]
pub struct Source {
    pub value: Value,
    pub files: Files,
}

/// The paths and contents of the files that a configuration was read from, the main file first.
pub type Files = Vec<(PathBuf, String)>;

/// Loads a configuration again when one of its files changes.
#[derive(Debug)]
pub struct Watcher {
    path: PathBuf,
    /// The files that the last attempt read, even if it failed.
    files: Files,
    failure: Option<LoadError>,
}

impl Watcher {
    /// Watches the configuration at `path`. `files` are those that the running configuration was read from.
    pub const fn new(path: PathBuf, files: Files) -> Self {
        Self {
            path,
            files,
            failure: None,
        }
    }

    /// Loads the configuration if its files have changed, or if the last error is retryable. Returns `None` if
    /// there is nothing new, so that the caller reports each error once.
    pub fn load_if_changed(&mut self, outside: &BuildContext) -> Option<Result<Source, LoadError>> {
        // Each path is followed anew, so that a swapped symbolic link counts as a change.
        let is_same = |(path, known): &(PathBuf, String)| text(path).is_ok_and(|now| now == *known);
        let retried = self.failure.clone().filter(LoadError::is_retryable);
        if retried.is_none() && !self.files.is_empty() && self.files.iter().all(is_same) {
            return None;
        }
        let loaded = self.load(outside);
        (loaded.is_ok() || self.failure != retried).then_some(loaded)
    }

    /// Loads the configuration, whether or not its files have changed. Errors name the main file.
    pub fn load(&mut self, outside: &BuildContext) -> Result<Source, LoadError> {
        let mut reader = Reader::default();
        let value = match reader.open(&self.path) {
            Ok(text) => {
                expand(&self.path, &text, outside, &mut reader).map_err(|error| error.of_file(&self.path))
            }
            Err(message) => Err(ConfigError {
                path: self.path.display().to_string(),
                message,
            }),
        };
        let value = value.map_err(match reader.has_failed {
            true => LoadError::Unreadable,
            false => LoadError::Invalid,
        });
        self.failure = value.as_ref().err().cloned();
        self.files.clone_from(&reader.files);
        Ok(Source {
            value: value?,
            files: reader.files,
        })
    }
}

/// Reads the files of one configuration, and keeps their contents.
#[derive(Default)]
struct Reader {
    files: Files,
    has_failed: bool,
}

impl Reader {
    fn open(&mut self, path: &Path) -> Result<String, String> {
        let text = text(path).inspect_err(|_| self.has_failed = true)?;
        self.files.push((path.to_owned(), text.clone()));
        Ok(text)
    }
}

/// Reads a configuration file as JSON text. A YAML file is converted.
fn text(path: &Path) -> Result<String, String> {
    let text = as_saved(path)?;
    if from_yaml::is_yaml(&text) {
        return from_yaml::json(&text);
    }
    Ok(text)
}

/// Reads a text file in any supported encoding. UTF-8 is returned byte for byte, because the file watcher
/// compares it.
fn as_saved(path: &Path) -> Result<String, String> {
    let size = std::fs::metadata(path).map_or(0, |file| file.len());
    if size > FILE_MAX_BYTES as u64 {
        return Err(too_large(size));
    }
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => {
            service::text_file::read(path, FILE_MAX_BYTES as u64)
                .map_err(|error| format!("cannot read: {error}"))
        }
        read => read.map_err(|error| format!("cannot read: {error}")),
    }
}

/// Returns the path and the MD5 of each file.
pub fn digests(files: &[(PathBuf, String)]) -> Vec<(String, String)> {
    let digest = |(path, text): &(PathBuf, String)| (path.display().to_string(), md5_of(text));
    files.iter().map(digest).collect()
}

/// Inputs to every configuration that come from outside its file.
#[derive(Debug, Clone, Default)]
pub struct BuildContext {
    pub params: Params,
    /// The file with mcrouter's runtime variables, if there is one.
    pub runtime_vars: Option<PathBuf>,
}

/// Parses and expands a configuration that is given as text. Its imports are relative to the current directory.
pub fn read(text: &str, outside: &BuildContext) -> Result<Value, ConfigError> {
    expand(Path::new("."), text, outside, &mut Reader::default())
}

/// Parses and expands the configuration `text`. Its imports are relative to the directory of `path`.
fn expand(
    path: &Path,
    text: &str,
    outside: &BuildContext,
    reader: &mut Reader,
) -> Result<Value, ConfigError> {
    let params = &outside.params;
    let parsed = parse(text)?;
    let directory = path.parent().unwrap_or(Path::new("."));
    let mut open =
        |written: &str| reader.open(&directory.join(written.strip_prefix(FILE).unwrap_or(written)));
    let mut value = jsonm::expand(parsed, params, &mut open)?;
    if let Some(pools) = value.get_mut("pools").and_then(Value::as_object_mut) {
        for (name, pool) in pools {
            let Some(written) = pool.as_str().filter(|written| written.starts_with(FILE)) else {
                continue;
            };
            let place = |message: String| ConfigError {
                path: format!("pools.{name}"),
                message: format!("{written}: {message}"),
            };
            let text = open(written).map_err(place)?;
            let inside = parse(&text).map_err(|error| place(error.to_string()))?;
            *pool = jsonm::expand(inside, params, &mut open).map_err(|error| place(error.to_string()))?;
        }
    }
    if let Some(vars) = &outside.runtime_vars {
        let place = |message: String| ConfigError {
            path: vars.display().to_string(),
            message,
        };
        let text = reader.open(vars).map_err(place)?;
        let inside = parse(&text).map_err(|error| place(error.to_string()))?;
        runtime_vars::write_into(&mut value, &inside)?;
    }
    Ok(value)
}

fn too_large(bytes: u64) -> String {
    let [given, most] = [bytes, FILE_MAX_BYTES as u64].map(service::amount::bytes_text);
    format!("{given} is more than a configuration file may have, which is {most}")
}

/// The MD5 of a text, in hexadecimal.
pub fn md5_of(text: &str) -> String {
    use md5::{Digest, Md5};
    let digest = Md5::digest(text.as_bytes());
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// mcrouter's default routing prefix, which a key without prefix belongs to.
pub const DEFAULT_PREFIX: &str = "/././";

/// Reads JSON with comments and trailing commas.
pub fn parse(text: &str) -> Result<Value, ConfigError> {
    // Skip the byte-order mark that editors on Windows put at the start of UTF-8 files.
    let text = text.trim_start_matches('\u{feff}');
    let options = jsonc_parser::ParseOptions {
        allow_comments: true,
        allow_trailing_commas: true,
        allow_loose_object_property_names: false,
        ..jsonc_parser::ParseOptions::default()
    };
    if text.len() > FILE_MAX_BYTES {
        return Err(ConfigError {
            path: "config".to_owned(),
            message: too_large(text.len() as u64),
        });
    }
    outline::check(text, &options)?;
    match jsonc_parser::parse_to_serde_value::<Value>(text, &options) {
        Ok(value) if value.is_null() => Err(ConfigError {
            path: "config".to_owned(),
            message: "expected an object, found nothing".to_owned(),
        }),
        Ok(value) => Ok(value),
        Err(_) if text.lines().any(|line| line.trim_start().starts_with("listen:")) => Err(ConfigError {
            path: "config".to_owned(),
            message: "this is a file of twemproxy; `hearth router --convert FILE` converts it".to_owned(),
        }),
        Err(_) if !text.trim_start().starts_with(['{', '/', '[', '"']) => Err(ConfigError {
            path: "1".to_owned(),
            message: r#"expected JSON such as {"pools": {"main": {"servers": ["10.0.0.1:11211"]}}, "route": "PoolRoute|main"}"#
                .to_owned(),
        }),
        Err(error) => {
            let text = error.to_string();
            let placed = text
                .rsplit_once(" on line ")
                .and_then(|(message, place)| Some((message, place.split_once(" column ")?)));
            Err(match placed {
                Some((message, (line, column))) => ConfigError {
                    path: format!("{line}:{}", column.trim_end_matches('.')),
                    message: message.to_owned(),
                },
                None => ConfigError {
                    path: "config".to_owned(),
                    message: text,
                },
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{BuildContext, Watcher, params};
    use serde_json::json;

    #[test]
    fn pools_and_imports_come_from_files_of_their_own_and_are_watched() {
        let directory = tempfile::tempdir().expect("a folder");
        let write =
            |name: &str, text: &str| std::fs::write(directory.path().join(name), text).expect("written");
        write("pool.json", "{\"servers\": [\"%host%:1\",]} // a pool");
        write("route.json", "\"PoolRoute|A\"");
        let text = r#"{"pools": {"A": "file:pool.json"}, "route": "@import(route.json)"}"#;
        let path = directory.path().join("config.json");
        std::fs::write(&path, text).expect("written");
        write("vars.json", "{}");
        let outside = BuildContext {
            params: params("h7", 1, None, &[("host".to_owned(), "10.0.0.1".to_owned())]),
            runtime_vars: Some(directory.path().join("vars.json")),
        };
        let mut watcher = Watcher::new(path, Vec::new());
        let source = watcher.load(&outside).expect("a good configuration");
        assert_eq!(
            source.value,
            json!({"pools": {"A": {"servers": ["10.0.0.1:1"]}}, "route": "PoolRoute|A"})
        );
        assert!(watcher.load_if_changed(&outside).is_none());
        for (name, text) in [
            ("vars.json", "{\"range\": [0, 1]}"),
            ("pool.json", "{\"servers\": []}"),
        ] {
            write(name, text);
            assert!(matches!(watcher.load_if_changed(&outside), Some(Ok(_))), "{name}");
            assert!(watcher.load_if_changed(&outside).is_none(), "{name}");
        }
        std::fs::remove_file(directory.path().join("pool.json")).expect("removed");
        let error = watcher.load(&outside).expect_err("a file is gone");
        assert!(
            error.to_string().contains("pools.A: file:pool.json: cannot read"),
            "{error}"
        );
    }

    #[test]
    fn an_error_in_any_file_is_reported_once_and_its_repair_is_noticed() {
        let directory = tempfile::tempdir().expect("a folder");
        let [main, pool] = ["config.json", "pool.json"].map(|name| directory.path().join(name));
        let mut watcher = Watcher::new(main.clone(), Vec::new());
        let mut expect = |outcome: Result<(), bool>| {
            let outside = BuildContext::default();
            let loaded = watcher.load_if_changed(&outside).expect("something new");
            assert_eq!(loaded.map(drop).map_err(|error| error.is_retryable()), outcome);
            assert!(watcher.load_if_changed(&outside).is_none());
        };
        let (unreadable, invalid) = (Err(true), Err(false));
        expect(unreadable);
        for (path, text, outcome) in [
            (&main, r#"{"pools": {"A": "file:pool.json"}}"#, unreadable),
            (&pool, r#"{"servers": []}"#, Ok(())),
            (&pool, r#"{"servers": ["#, invalid),
            (&pool, r#"{"servers": []}"#, Ok(())),
        ] {
            std::fs::write(path, text).expect("written");
            expect(outcome);
        }
    }
}
