//! The environment variable `ROUTER_LOG`: a level, or levels by module.

use tracing_subscriber::filter::{LevelFilter, Targets};

/// The levels, with their names in other programs.
const LEVELS: [(LevelFilter, &[&str]); 6] = [
    (LevelFilter::OFF, &["off", "none", "quiet"]),
    (LevelFilter::ERROR, &["error", "err", "critical", "crit", "fatal"]),
    (LevelFilter::WARN, &["warn", "warning"]),
    (LevelFilter::INFO, &["info", "information", "notice"]),
    (LevelFilter::DEBUG, &["debug", "verbose"]),
    (LevelFilter::TRACE, &["trace", "all"]),
];

/// Modules that had another name: the old one, and the one now.
const FORMER_MODULES: [(&str, &str); 6] = [
    ("router::reload", "router::control"),
    ("router::membership", "router::control::cluster_loop"),
    ("router::announcing", "router::stale_server_marks"),
    ("router::transfer", "router::old_values"),
    ("router::invalidation", "router::pending_deletes"),
    ("router::source", "router::config_file"),
];

fn present_name(module: &str) -> String {
    let renamed = |(old, now): &(&str, &str)| Some(format!("{now}{}", module.strip_prefix(old)?));
    FORMER_MODULES
        .iter()
        .find_map(renamed)
        .unwrap_or_else(|| module.to_owned())
}

/// Reads `LEVEL` or `MODULE=LEVEL,…,LEVEL`. Nothing is `info`.
///
/// # Errors
/// An unknown level, with the known ones.
pub(crate) fn levels(text: &str) -> Result<Targets, String> {
    let (mut default, mut modules) = (LevelFilter::INFO, Vec::new());
    for word in text.split(',').map(str::trim).filter(|word| !word.is_empty()) {
        match word.split_once('=') {
            Some((module, named)) => modules.push((present_name(module.trim()), level(named)?)),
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
            .with_target("router::upstream", LevelFilter::DEBUG)
            .with_default(LevelFilter::WARN);
        assert_eq!(levels("router::upstream=debug, warning"), Ok(by_module));
    }

    #[test]
    fn a_module_is_found_by_its_former_name() {
        assert_eq!(
            levels("router::reload=debug,router::invalidation::replayer=trace"),
            levels("router::control=debug,router::pending_deletes::replayer=trace")
        );
    }

    #[test]
    fn an_unknown_level_is_refused_with_the_nearest_one() {
        let refused = levels("wran").expect_err("no level");
        assert!(refused.contains("did you mean `warn`?"), "{refused}");
        assert!(levels("x=loud").is_err());
    }
}
