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
    fn an_unknown_level_is_refused_with_the_nearest_one() {
        let refused = levels("wran").expect_err("no level");
        assert!(refused.contains("did you mean `warn`?"), "{refused}");
        assert!(levels("x=loud").is_err());
    }
}
