//! The format of the log, and the environment variable `ROUTER_LOG`, which sets one log level or a level for each module.

use tracing_subscriber::filter::{LevelFilter, Targets};

/// The values of `--log-format`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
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

/// Parses `LEVEL` or `MODULE=LEVEL,…,LEVEL`. The default is `info`.
///
/// # Errors
/// An unknown level, with the known ones.
pub(crate) fn levels(text: &str) -> Result<Targets, String> {
    let mut default = LevelFilter::INFO;
    // It logs each step of Raft, and each request to a machine that is off as an error.
    let mut modules = vec![("openraft".to_owned(), LevelFilter::OFF)];
    for word in text.split(',').map(str::trim).filter(|word| !word.is_empty()) {
        match word.split_once('=') {
            Some((module, named)) => {
                let level = level(named)?;
                modules.extend(paths(module.trim()).map(|path| (path, level)));
            }
            None => default = level(word)?,
        }
    }
    Ok(Targets::new().with_targets(modules).with_default(default))
}

/// The crates that `router` stands for, besides itself.
const PARTS: [&str; 3] = ["proxy", "control", "admin"];

/// The module paths that a name covers. `router::upstream` finds its module in any part of the router, and
/// `router::control` is that part.
fn paths(module: &str) -> impl Iterator<Item = String> {
    let inside = module
        .strip_prefix("router")
        .filter(|rest| rest.is_empty() || rest.starts_with("::"));
    let in_parts = inside
        .into_iter()
        .flat_map(|rest| PARTS.map(|part| format!("{part}{rest}")));
    let part = module.strip_prefix("router::");
    in_parts.chain(part.into_iter().chain([module]).map(str::to_owned))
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
    use tracing::Level;
    use tracing_subscriber::filter::LevelFilter;

    #[test]
    fn levels_have_the_names_that_other_programs_give_them() {
        for (text, level) in [
            ("warning", LevelFilter::WARN),
            ("WARN", LevelFilter::WARN),
            (" err\r\n", LevelFilter::ERROR),
            ("none", LevelFilter::OFF),
            ("", LevelFilter::INFO),
        ] {
            assert_eq!(
                levels(text).map(|levels| levels.default_level()),
                Ok(Some(level)),
                "{text:?}"
            );
        }
    }

    #[test]
    fn the_name_router_covers_its_parts() {
        let shows = |text, module| levels(text).expect("levels").would_enable(module, &Level::DEBUG);
        assert!(shows("router::worker=debug, warning", "proxy::worker::dispatch"));
        assert!(shows("proxy::worker=debug", "proxy::worker::dispatch"));
        assert!(shows("router::control=debug", "control::driver"));
        assert!(shows("router=debug", "admin::edit"));
        assert!(shows("router=debug", "router::startup"));
        assert!(!shows("router::worker=debug", "proxy::upstream"));
        assert!(!shows("router=debug", "coordination::link"));
        assert!(!shows("debug", "openraft::core") && shows("openraft=debug", "openraft::core"));
    }

    #[test]
    fn an_unknown_level_is_refused_with_the_nearest_one() {
        let refused = levels("wran").expect_err("no level");
        assert!(refused.contains("did you mean `warn`?"), "{refused}");
        assert!(levels("x=loud").is_err());
    }
}
