//! Selects and loads the configuration that the router starts with.

use std::path::PathBuf;

use cache_node::embedded::Handle;
use discovery::Resolver;
use host::disk::Disk;
use serde_json::{Value, json};
use servers::clock;
use tracing::error;

use super::error::StartError;
use super::settings;
use crate::args::Options;
use control::Saved;
use proxy::route::config::check::ConfigError;
use proxy::route::config::live_state::LiveState;
use proxy::route::tree::Config;
use proxy::settings::Settings;
use proxy::shared::ConfigStatus;

/// The source of the initial configuration, and the files to watch for changes.
pub(super) struct ConfigOrigin {
    source: Value,
    pub file: Option<PathBuf>,
    pub files: Option<Vec<(PathBuf, String)>>,
}

/// Returns the path that `--config` names, or `None` if the option holds the JSON text itself.
pub(super) fn config_path(options: &Options) -> Option<PathBuf> {
    let said = options.config.as_ref()?.to_string_lossy();
    let path = said.strip_prefix("file:").unwrap_or(&said);
    (!said.trim_start().starts_with('{')).then(|| path.into())
}

fn origin(options: &Options, settings: &Settings, embedded: &[String]) -> Result<ConfigOrigin, StartError> {
    if let Some(given) = &options.config {
        let said = given.to_string_lossy();
        let Some(path) = config_path(options) else {
            // Like mcrouter, accept inline JSON instead of a path. There is then no file to watch.
            let here = std::path::Path::new("--config");
            let source = config_file::read(&said, &settings.outside).map_err(|error| error.of_file(here))?;
            return Ok(ConfigOrigin {
                source,
                file: None,
                files: None,
            });
        };
        let loaded = config_file::Watcher::new(path.clone(), Vec::new()).load(&settings.outside);
        let source = loaded.map_err(ConfigError::from)?;
        return Ok(ConfigOrigin {
            source: source.value,
            file: Some(path),
            files: Some(source.files),
        });
    }
    let announced = match options.join.is_empty() {
        true => Vec::new(),
        false => vec![format!("gossip+{}", options.cluster)],
    };
    let servers = [embedded, &options.sharded, &options.replicated, &announced]
        .into_iter()
        .find(|servers| !servers.is_empty())
        .ok_or(StartError::NothingToDo)?;
    Ok(ConfigOrigin {
        source: from_servers(options, servers),
        file: None,
        files: None,
    })
}

/// Builds the configuration document for a server list given on the command line.
fn from_servers(options: &Options, servers: &[String]) -> Value {
    if options.replicated.is_empty() {
        let hash = match options.hash_skip_prefix.as_deref() {
            Some(prefix) => json!({"hash_func": options.hash, "skip_prefix": prefix}),
            None => json!(options.hash),
        };
        let mut pool = json!({"servers": servers, "hash": hash});
        if options.copies > 1 {
            pool["copies"] = json!(options.copies);
        }
        json!({"pools": {"main": pool}, "route": "PoolRoute|main"})
    } else {
        json!({
            "pools": {"main": {"servers": servers}},
            "route": "ReplicatedPoolRoute|main",
        })
    }
}

/// The last valid configuration from the state directory, for a start with an invalid file.
fn last_good(
    options: &Options,
    disk: &Disk,
    check: impl Fn(&Value) -> Result<Config, ConfigError>,
) -> Option<(ConfigOrigin, Config)> {
    let file = config_path(options).filter(|_| options.has_saved_config)?;
    let source = Saved::load(disk.files(), options.spool.as_deref())
        .configurations
        .pop()?;
    let config = check(&source).ok()?;
    let origin = ConfigOrigin {
        source,
        file: Some(file),
        files: None,
    };
    Some((origin, config))
}

/// Loads and checks the configuration that the command line names. Opens only files.
pub(super) fn check(options: &Options) -> Result<Config, StartError> {
    let embedded: Vec<String> = (1..=options.embedded.unwrap_or(0))
        .map(|number| format!("node{number}=127.0.0.1:{number}"))
        .collect();
    let settings = settings::settings(&options.clone().for_embedding(), 1, options.load_tls()?);
    let origin = origin(options, &settings, &embedded)?;
    let live = settings::live_state(options, &settings.tls);
    Config::check(origin.source, &settings.defaults, &live, 1)
        .map_err(|error| place(error, origin.file.as_ref()).into())
}

/// Adds the file name to an error, if the configuration is from a file.
fn place(error: ConfigError, file: Option<&PathBuf>) -> ConfigError {
    match file {
        Some(file) => error.of_file(file),
        None => error,
    }
}

/// Checks the configuration `named`. If it is invalid, returns the last valid one together with the error.
fn usable(
    options: &Options,
    disk: &Disk,
    named: Result<ConfigOrigin, StartError>,
    check: impl Fn(&Value) -> Result<Config, ConfigError>,
) -> Result<(ConfigOrigin, Config, Option<String>), StartError> {
    let checked = named.and_then(|origin| {
        let config = check(&origin.source).map_err(|error| place(error, origin.file.as_ref()))?;
        Ok((origin, config))
    });
    match checked {
        Ok((origin, config)) => Ok((origin, config, None)),
        Err(why) => {
            let Some((origin, config)) = last_good(options, disk, check) else {
                return Err(why);
            };
            error!(%why, "the configuration has an error: using the last valid one. Correct the file and send SIGHUP");
            Ok((origin, config, Some(why.to_string())))
        }
    }
}

/// The configuration to start with, its origin and its status. It uses the embedded `nodes` if no other
/// servers are given.
pub(super) fn find(
    options: &Options,
    settings: &Settings,
    live: &LiveState,
    names: &Resolver,
    nodes: &[Handle],
    disk: &Disk,
) -> Result<(ConfigOrigin, Config, ConfigStatus), StartError> {
    let nodes = nodes.iter().enumerate();
    let embedded: Vec<String> = nodes
        .map(|(index, node)| format!("node{}={}", index + 1, node.addr()))
        .collect();
    let named = origin(options, settings, &embedded);
    let (origin, config, refused) = usable(options, disk, named, |source| {
        Config::check_with_names(&source.clone().into(), &settings.defaults, live, names, 1)
    })?;
    // The configuration of a member lists only its own server, which is too few for its replicas.
    if settings.member.is_none() {
        config.log_ignored();
    }
    names.want(&config.queries);
    let file = origin.file.as_ref();
    let now = clock::unix().as_secs();
    let status = ConfigStatus {
        origin: file.map_or_else(|| "command line".to_owned(), |file| file.display().to_string()),
        last_attempt_unix: now,
        last_success_unix: now,
        sources: config_file::digests(origin.files.as_deref().unwrap_or_default()),
        failures: u64::from(refused.is_some()),
        last_error: refused,
        apply_error: None,
    };
    Ok((origin, config, status))
}

#[cfg(test)]
mod tests {
    use crate::args::Options;
    use proxy::route::tree::explain::explain;

    #[test]
    fn keys_are_where_a_client_put_them_by_the_part_that_it_hashed() {
        let servers = (1..=5)
            .map(|host| format!("10.0.0.{host}:11211"))
            .collect::<Vec<_>>();
        let listed = servers.join(",");
        let line = [
            "router",
            "--sharded",
            &listed,
            "--hash",
            "pymemcache",
            "--hash-skip-prefix",
            "app:",
        ];
        let options = Options::read(line).expect("a good line");
        let config = super::check(&options).expect("good");
        // The expected servers come from `pymemcache-five` in `crates/placement/src/hash/vectors/clients.jsonl`.
        for (key, server) in [("key:0", 3), ("key:4", 0), ("key:22", 2), ("key:28", 4)] {
            for key in [key.to_owned(), format!("app:{key}")] {
                let explained = explain(&config, "get", &key).expect("told");
                let owner = format!("server: {}\n", servers[server]);
                assert!(explained.ends_with(&owner), "{key}: {explained}");
            }
        }
        let other = config.definition.clone().with_hash("main", "dalli".to_owned());
        assert_eq!(
            other.to_json()["pools"]["main"]["hash"],
            serde_json::json!({"hash_func": "dalli", "skip_prefix": "app:"})
        );
    }
}
