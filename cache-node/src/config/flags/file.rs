//! `--config FILE`: settings named like the flags. Each is translated into command line arguments, so both
//! forms behave the same.

use std::ffi::OsString;
use std::path::Path;

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, CommandFactory, FromArgMatches};
use service::{arguments, text_file};

use super::super::ConfigError;
use super::super::settings::Settings;
use super::extended;
use super::syntax::{self, Given};
use super::{Flags, usage};

/// The maximum size of a configuration file in bytes.
const BYTES_MAX: u64 = 1 << 20;
/// Maximum number of settings in a file. About a hundred names exist.
const SETTINGS_MAX: usize = 300;

/// The meaning of a setting name that is not a flag name.
#[derive(Clone, Copy)]
enum Meaning {
    /// The setting is another name for this command line flag.
    Flag(&'static str),
    /// A boolean setting that is the negation of the named flag.
    Not(&'static str),
    /// A setting that maps to the named `-o` option.
    Extended(&'static str),
    /// A boolean that selects one of two `-o` options: on or off.
    Either(&'static str, &'static str),
    /// The setting's value is a string of command line flags.
    Flags,
    /// The setting is accepted but ignored, for the given reason.
    Nothing(&'static str),
}

/// Extra setting names, in lower case and without separators.
const NAMES: &[(&str, Meaning)] = &[
    ("evict", Meaning::Not("disable-evictions")),
    ("enableflushall", Meaning::Not("disable-flush-all")),
    ("enabledumping", Meaning::Not("disable-dumping")),
    ("enablewatch", Meaning::Not("disable-watch")),
    ("verbosity", Meaning::Flag("verbose")),
    ("coredumps", Meaning::Flag("enable-coredumps")),
    (
        "connlimitwaits",
        Meaning::Either("no_maxconns_fast", "maxconns_fast"),
    ),
    ("crawler", Meaning::Either("lru_crawler", "no_lru_crawler")),
    ("watchbuffer", Meaning::Extended("watcher_logbuf_size")),
    ("tls.enable", Meaning::Flag("enable-ssl")),
    // Setting names from the sysconfig file of Red Hat's memcached package.
    ("maxconn", Meaning::Flag("conn-limit")),
    ("cachesize", Meaning::Flag("memory-limit")),
    ("options", Meaning::Flags),
    // Names from openSUSE's package.
    ("memcachedparams", Meaning::Flags),
    ("memcacheduser", Meaning::Flag("user")),
    (
        "memcachedgroup",
        Meaning::Nothing("the node uses the group of its user"),
    ),
    // Names from Gentoo's and Alpine's packages.
    ("memcachedbinary", Meaning::Nothing("it names memcached")),
    ("memusage", Meaning::Flag("memory-limit")),
    ("memcachedrunas", Meaning::Flag("user")),
    ("listenon", Meaning::Flag("listen")),
    ("udpport", Meaning::Nothing("Hearth has no UDP")),
    ("pidbase", Meaning::Nothing("-P names the whole file")),
    ("socket", Meaning::Flag("unix-socket")),
    ("socketmask", Meaning::Flag("unix-mode")),
    ("miscopts", Meaning::Flags),
    // Setting names from Debian's `memcached.conf`.
    ("logfile", Meaning::Nothing("the log goes to stderr")),
    ("daemon", Meaning::Nothing("-d works only on the command line")),
    (
        "enablememcached",
        Meaning::Nothing("it is for memcached's start script"),
    ),
];

/// The command line arguments that one setting of the configuration file translates to.
enum Part {
    Flags(Vec<String>),
    /// One `-o` option. It is kept separate because its value may contain commas.
    Extended(String),
}

/// A parsed configuration file.
pub(super) struct File {
    path: String,
    parts: Vec<(usize, String, Part)>,
    ignored: Vec<String>,
}

impl File {
    /// Reads and parses a configuration file. An error includes the line number.
    pub(super) fn read(path: &Path) -> Result<Self, ConfigError> {
        let text = text_file::read(path, BYTES_MAX).map_err(|error| ConfigError::File {
            path: path.display().to_string(),
            why: format!("cannot be read: {error}"),
        })?;
        let mut file = Self {
            path: path.display().to_string(),
            parts: Vec::new(),
            ignored: Vec::new(),
        };
        let given = syntax::parse(&text).map_err(|error| file.at(error.line, error.why))?;
        if given.len() > SETTINGS_MAX {
            return Err(file.at(
                given[SETTINGS_MAX].line,
                format!("the file has more than {SETTINGS_MAX} settings; remove some"),
            ));
        }
        let command = Flags::command();
        let mut lines = std::collections::HashMap::new();
        for given in given {
            let line = given.line;
            let key = plain(&given.name);
            if !key.is_empty()
                && let Some(first) = lines.insert(key.clone(), line)
            {
                return Err(file.at(
                    line,
                    format!(
                        "{} is already set on line {first}; remove one of them",
                        given.name
                    ),
                ));
            }
            let part = file
                .part(&command, &given, &key)
                .map_err(|why| file.at(line, why))?;
            if let Some(part) = part.map(|part| file.without_lost_pid_file(part)) {
                // Check each setting alone first, so that an error can name its line.
                apply(&[&part], Settings::default(), &mut Vec::new())
                    .map_err(|error| file.at(line, error.to_string()))?;
                file.parts.push((line, key, part));
            }
        }
        Ok(file)
    }

    /// Returns the file's settings, and adds those without effect to `ignored`.
    pub(super) fn settings(&self, ignored: &mut Vec<String>) -> Result<Settings, ConfigError> {
        ignored.extend_from_slice(&self.ignored);
        let parts: Vec<&Part> = self.parts.iter().map(|(_, _, part)| part).collect();
        apply(&parts, Settings::default(), ignored)
    }

    /// Adds the file name and line number to an error about a setting, if the setting came from this file and
    /// not from the command line.
    pub(super) fn locate(&self, error: ConfigError, command_line: &ArgMatches) -> ConfigError {
        let ConfigError::Value { what, why } = &error else {
            return error;
        };
        let name = plain(what.split(' ').next().unwrap_or_default());
        let mut given = command_line.ids().filter(|id| plain(id.as_str()) == name);
        if given.any(|id| command_line.value_source(id.as_str()) == Some(ValueSource::CommandLine)) {
            return error;
        }
        let names = [name, plain(what)];
        let found = self.parts.iter().find(|(_, key, part)| match part {
            Part::Flags(words) => words.iter().any(|word| {
                let word = word.trim_start_matches('-').split('=').next().unwrap_or_default();
                plain(word) == names[0] || what.contains(&format!("(-{word})"))
            }),
            Part::Extended(option) => {
                let option = option.split('=').next().unwrap_or_default();
                names[1].contains(&plain(option)) || *key == names[0]
            }
        });
        match found {
            Some((line, _, _)) => self.at(*line, format!("{what}: {why}")),
            None => error,
        }
    }

    /// Drops a pid file whose directory does not exist. memcached packages create that directory, so it may be
    /// missing when only their configuration file is left.
    fn without_lost_pid_file(&mut self, part: Part) -> Part {
        let Part::Flags(words) = part else {
            return part;
        };
        let (lost, words) = words.into_iter().partition(|word| {
            let path = word
                .strip_prefix("-P=")
                .or_else(|| word.strip_prefix("--pidfile="));
            let directory = path.and_then(|path| Path::new(path).parent());
            directory.is_some_and(|directory| !directory.as_os_str().is_empty() && !directory.exists())
        });
        let lost: Vec<String> = lost;
        self.ignored.extend(
            lost.iter()
                .map(|word| format!("{word} (its directory does not exist)")),
        );
        Part::Flags(words)
    }

    fn at(&self, line: usize, why: String) -> ConfigError {
        ConfigError::File {
            path: format!("{}:{line}", self.path),
            why,
        }
    }

    /// Translates one setting into arguments. Returns `None` if it has no effect.
    fn part(&mut self, command: &Command, given: &Given, key: &str) -> Result<Option<Part>, String> {
        let Given { name, values, .. } = given;
        if name.is_empty() {
            return Ok(Some(Part::Flags(flags_in(command, values))));
        }
        // An empty shell variable counts as unset.
        let is_variable = name.chars().all(|c| c.is_ascii_uppercase() || c == '_');
        if values.is_empty() || (is_variable && values.iter().all(String::is_empty)) {
            return Ok(None);
        }
        let known = NAMES.iter().find(|(known, _)| *known == key);
        let meaning = known.map(|(_, meaning)| *meaning);
        match meaning {
            Some(Meaning::Nothing(why)) => {
                self.ignored.push(format!("{name} ({why})"));
                return Ok(None);
            }
            Some(Meaning::Flags) => return Ok(Some(Part::Flags(flags_in(command, values)))),
            Some(Meaning::Extended(option)) => return extended_part(name, option, values),
            Some(Meaning::Either(on, off)) => {
                let option = if switch(name, values)? { on } else { off };
                return Ok(Some(Part::Extended(option.to_owned())));
            }
            _flag => {}
        }
        let long = match meaning {
            Some(Meaning::Flag(long) | Meaning::Not(long)) => long,
            _none => key,
        };
        let Some(flag) = find(command, name, long) else {
            let option = key
                .strip_prefix("tls.")
                .map_or(key.to_owned(), |name| format!("ssl{name}"));
            if let Some(option) = extended::names().find(|known| plain(known) == option) {
                return extended_part(name, option, values);
            }
            let longs: Vec<&str> = command.get_arguments().filter_map(Arg::get_long).collect();
            return Err(format!(
                "{name}: unknown setting; {}",
                service::did_you_mean(name, &longs)
            ));
        };
        Ok(Some(Part::Flags(flag_words(flag, given, meaning)?)))
    }
}

/// Translates a setting's values into command line arguments for `flag`.
fn flag_words(flag: &Arg, given: &Given, meaning: Option<Meaning>) -> Result<Vec<String>, String> {
    let Given { name, values, .. } = given;
    let long = flag.get_long().unwrap_or_default();
    if matches!(
        long,
        "config" | "check-config" | "detached" | "help" | "version" | "license"
    ) {
        return Err(format!(
            "{name}: works only on the command line; remove this line"
        ));
    }
    Ok(match flag.get_action() {
        ArgAction::Count => {
            let times = match values.first().map(|value| value.parse()) {
                Some(Ok(times)) => times,
                _no_number => usize::from(switch(name, values)?),
            };
            vec![format!("--{long}"); times.min(9)]
        }
        ArgAction::SetTrue => {
            let negated = matches!(meaning, Some(Meaning::Not(_)));
            let on = switch(name, values)? != negated;
            on.then(|| format!("--{long}")).into_iter().collect()
        }
        _value => {
            let is_list = matches!(long, "listen" | "gossip-seed" | "extended");
            if values.len() > 1 && !is_list {
                return Err(format!("{name}: expected one value, not a list"));
            }
            let values = values.iter().map(|value| format!("--{long}={}", value.trim()));
            values.collect()
        }
    })
}

fn extended_part(name: &str, option: &str, values: &[String]) -> Result<Option<Part>, String> {
    let [value] = values else {
        return Err(format!("{name}: expected one value, not a list"));
    };
    Ok(match value.trim() {
        "true" => Some(Part::Extended(option.to_owned())),
        "false" => None,
        value => Some(Part::Extended(format!("{option}={value}"))),
    })
}

/// Splits lines of flags from the configuration file into command line arguments.
fn flags_in(command: &Command, lines: &[String]) -> Vec<String> {
    let words = std::iter::once("cache-node").chain(lines.iter().map(String::as_str));
    let words = arguments::normalize(command.clone(), words.map(OsString::from));
    let words = words.into_iter().skip(1);
    words.filter_map(|word| word.into_string().ok()).collect()
}

/// Finds the flag for a setting name: a single letter, or a long name, ignoring case and separators.
fn find<'c>(command: &'c Command, name: &str, long: &str) -> Option<&'c Arg> {
    let long = plain(long);
    command.get_arguments().find(|flag| {
        let aliases = flag.get_all_aliases().unwrap_or_default();
        let mut names = flag.get_long().into_iter().chain(aliases);
        let is_letter = flag.get_short().is_some_and(|letter| name == letter.to_string());
        is_letter || names.any(|known| plain(known) == long)
    })
}

/// Normalizes a setting name for comparison: lower case, without `-`, `_` or spaces.
fn plain(name: &str) -> String {
    let letters = name.chars().filter(|letter| !matches!(letter, '-' | '_' | ' '));
    letters.flat_map(char::to_lowercase).collect()
}

fn switch(name: &str, values: &[String]) -> Result<bool, String> {
    let value = values.first().map_or("", |value| value.trim()).to_lowercase();
    match value.as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        other => Err(format!("{name}: expected true or false, not `{other}`")),
    }
}

/// Parses the file's translated settings as one command line and applies them to `settings`.
fn apply(parts: &[&Part], settings: Settings, ignored: &mut Vec<String>) -> Result<Settings, ConfigError> {
    let words = parts.iter().flat_map(|part| match part {
        Part::Flags(words) => words.as_slice(),
        Part::Extended(_) => &[],
    });
    let words = std::iter::once("cache-node").chain(words.map(String::as_str));
    let given = Flags::command()
        .try_get_matches_from(words)
        .map_err(|error| usage(&error))?;
    let flags = Flags::from_arg_matches(&given).map_err(|error| usage(&error))?;
    flags.foreign.refuse_unsupported()?;
    if flags.daemon {
        ignored.push("-d in the file (it works only on the command line)".to_owned());
    }
    let mut settings = flags.over(settings, &given, ignored)?;
    for part in parts {
        if let Part::Extended(option) = part {
            extended::note(option, extended::take(&mut settings, option)?, ignored);
        }
    }
    Ok(settings)
}
