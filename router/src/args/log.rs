//! The format of the log, and the environment variable `ROUTER_LOG`, which sets one log level or a level for each module.

use tracing_subscriber::filter::{LevelFilter, Targets};

/// The values of `--log-format`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Format {
    #[default]
    Text,
    Json,
}

/// The log levels, each with the names that other programs use for it.
const LEVELS: [(LevelFilter, &[&str]); 6] = [
    (LevelFilter::OFF, &["off", "none", "quiet"]),
    (LevelFilter::ERROR, &["error", "err", "critical", "crit", "fatal"]),
    (LevelFilter::WARN, &["warn", "warning"]),
    (LevelFilter::INFO, &["info", "information", "notice"]),
    (LevelFilter::DEBUG, &["debug", "verbose"]),
    (LevelFilter::TRACE, &["trace", "all"]),
];

/// Modules that had another path in an earlier release: the old path, and the present one.
const FORMER_MODULES: &[(&str, &str)] = &[
    ("router::reload", "router::control"),
    ("router::membership", "router::control::driver"),
    ("router::announcing", "invalidation::at_coordinator"),
    ("router::transfer", "router::control::jobs"),
    ("router::old_values", "router::control::jobs"),
    ("router::invalidation", "invalidation"),
    ("router::invalidation::replayer", "invalidation::deleter"),
    ("router::invalidation::writer", "invalidation::storage"),
    ("router::source", "config_file"),
    ("router::config_file", "config_file"),
    ("router::coordination", "coordination"),
    ("router::discovery", "discovery"),
    ("router::pending_deletes", "invalidation"),
    ("router::pending_deletes::replayer", "invalidation::deleter"),
    ("router::pending_deletes::writer", "invalidation::storage"),
    ("router::stale_server_marks", "invalidation::at_coordinator"),
    ("router::tls", "servers::tls"),
    ("router::health", "servers::health"),
    ("router::upstream::limited", "servers::limited"),
    ("router::upstream::key_list", "servers::key_list"),
    ("router::database", "database_log"),
    ("router::background", "router::startup::background"),
    ("router::running", "router::startup::running"),
    ("router::takeover", "router::startup::takeover"),
    ("router::copy_keys", "router::control::copy_keys"),
    ("router::config_history", "router::control::saved"),
    (
        "router::route::failover::gutter_writes",
        "router::route::engine::gutter_writes",
    ),
    ("router::route::config", "router::route::tree"),
    ("router::worker::sessions", "router::worker::dispatch"),
];

/// Returns the module paths that a log filter for `module` covers: the module itself, and the new paths of code
/// that has moved out of it or out of a parent.
fn present_paths(module: &str) -> impl Iterator<Item = String> {
    let moved = FORMER_MODULES
        .iter()
        .filter_map(move |(old, now)| match module.strip_prefix(old) {
            Some(rest) => Some(format!("{now}{rest}")),
            None => (old.starts_with(module) && !now.starts_with(module)).then(|| (*now).to_owned()),
        });
    moved.chain([module.to_owned()])
}

/// Parses `LEVEL` or `MODULE=LEVEL,…,LEVEL`. The default is `info`.
///
/// # Errors
/// An unknown level, with the known ones.
pub(crate) fn levels(text: &str) -> Result<Targets, String> {
    let mut default = LevelFilter::INFO;
    let mut modules = Vec::new();
    for word in text.split(',').map(str::trim).filter(|word| !word.is_empty()) {
        match word.split_once('=') {
            Some((module, named)) => modules.push((module.trim(), level(named)?)),
            None => default = level(word)?,
        }
    }
    // If two log filters name the same module path, the later one wins, so sort the more specific one last.
    modules.sort_by_key(|(module, _)| module.len());
    let modules = modules
        .into_iter()
        .flat_map(|(module, level)| present_paths(module).map(move |path| (path, level)));
    Ok(Targets::new().with_targets(modules).with_default(default))
}

fn level(name: &str) -> Result<LevelFilter, String> {
    let name = name.trim().to_ascii_lowercase();
    let found = LEVELS.iter().find(|(_, names)| names.contains(&&*name));
    found.map(|(level, _)| *level).ok_or_else(|| {
        let known = LEVELS.map(|(_, names)| names[0]);
        format!(
            "ROUTER_LOG: {name:?} is not a log level; {}. For one module: ROUTER_LOG=info,router::upstream=debug",
            service::did_you_mean(&name, &known)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::levels;
    use tracing_subscriber::filter::{LevelFilter, Targets};

    #[test]
    fn levels_have_the_names_that_other_programs_give_them() {
        for (text, level) in [
            ("warning", LevelFilter::WARN),
            ("WARN", LevelFilter::WARN),
            (" err\r\n", LevelFilter::ERROR),
            ("none", LevelFilter::OFF),
            ("", LevelFilter::INFO),
        ] {
            assert_eq!(levels(text), Ok(Targets::new().with_default(level)), "{text:?}");
        }
        let by_module = Targets::new()
            .with_target("router::worker", LevelFilter::DEBUG)
            .with_default(LevelFilter::WARN);
        assert_eq!(levels("router::worker=debug, warning"), Ok(by_module));
    }

    #[test]
    fn a_module_is_found_by_its_former_name() {
        for (filter, module, is_logged) in [
            ("router::reload=debug", "router::control::builder", true),
            (
                "router::invalidation::replayer=debug",
                "invalidation::deleter",
                true,
            ),
            (
                "router::invalidation::replayer=debug",
                "invalidation::storage",
                false,
            ),
            ("router::database=debug", "router::database::deletes", true),
            ("router::database=debug", "database_log::postgres", true),
            (
                "router::worker::sessions=debug,router::worker=warn",
                "router::worker::dispatch::binary",
                true,
            ),
            ("router::database::mysql=debug", "database_log::postgres", false),
            ("router::upstream=debug", "servers::limited", true),
            ("router=debug", "coordination::etcd", true),
            (
                "router::coordination=warn,router=debug",
                "coordination::etcd",
                false,
            ),
            (
                "router::coordination::etcd=debug,router=warn",
                "coordination::etcd",
                true,
            ),
            ("discovery=debug", "discovery::dns", true),
        ] {
            let levels = levels(filter).expect(filter);
            assert_eq!(
                levels.would_enable(module, &tracing::Level::DEBUG),
                is_logged,
                "{filter}: {module}"
            );
        }
    }

    #[test]
    fn an_unknown_level_is_refused_with_the_nearest_one() {
        let refused = levels("wran").expect_err("no level");
        assert!(refused.contains("did you mean `warn`?"), "{refused}");
        assert!(levels("x=loud").is_err());
    }
}
