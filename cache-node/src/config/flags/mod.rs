//! Parses the command line: memcached's flags, their long names, and Hearth's own flags.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::LazyLock;

use clap::error::ErrorKind;
use clap::{ArgAction, ArgMatches, Command, CommandFactory, FromArgMatches, Parser};
use service::mistake::mistake;

use super::member::ServerSettings;
use super::settings::{Settings, heading};
use super::{Config, ConfigError};
use file::File;
use foreign::{MemcachedNames, PathOption};

mod extended;
mod file;
mod foreign;
mod member;
mod syntax;

/// The action that the command line requests.
#[derive(Debug)]
pub enum Invocation {
    /// Start the server.
    Run {
        /// The checked configuration.
        config: Box<Config>,
        /// Whether the server runs in the background.
        detach: Detach,
        /// Flags of memcached that have no effect here. The log names them once.
        ignored: Vec<String>,
    },
    /// Print this text (help or version) to stdout and exit.
    Print(String),
    /// `--check-config`: open every file and port that a start opens, and report errors.
    Check(Box<Config>),
}

/// Whether the node runs in the background (`-d`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detach {
    /// The node runs in the foreground.
    No,
    /// `-d` was given, so this process must start the node as a background process.
    Asked,
    /// This process is the background process that `-d` started.
    Done,
}

/// Parses the command line, which starts with the program name, and the configuration file if one is named.
pub fn parse_args(args: impl IntoIterator<Item = OsString>) -> Result<Invocation, ConfigError> {
    parse_over(None, args)
}

/// Like [`parse_args`]. The server of a `member` also has the settings of `hearth serve`.
pub(crate) fn parse_over(
    member: Option<&ServerSettings>,
    args: impl IntoIterator<Item = OsString>,
) -> Result<Invocation, ConfigError> {
    let args = service::arguments::normalize(Flags::command(), args);
    let read = command().try_get_matches_from(&args);
    let read = read.and_then(|given| Ok((Flags::from_arg_matches(&given)?, given)));
    let (flags, given) = match read {
        Ok(read) => read,
        Err(error) if matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => {
            return Ok(Invocation::Print(error.to_string()));
        }
        Err(error) => return Err(usage(&error)),
    };
    if flags.license {
        return Ok(Invocation::Print(format!("{LICENSE}\n")));
    }
    flags.foreign.refuse_unsupported()?;
    let file = flags.config.as_deref().map(File::read).transpose()?;
    let mut ignored = Vec::new();
    let mut settings = match &file {
        Some(file) => file.settings(&mut ignored)?,
        None => Settings::default(),
    };
    settings.container_bytes = service::cgroup::memory_limit_bytes();
    let detach = match (flags.detached, flags.daemon) {
        (true, _) => Detach::Done,
        (false, true) => Detach::Asked,
        (false, false) => Detach::No,
    };
    if let Some(member) = member {
        member.override_file(&mut settings);
    }
    let mut settings = flags.over(settings, &given, &mut ignored)?;
    if let Some(member) = member {
        member.add_address(&mut settings);
    }
    if let Some(path) = settings.persist.take() {
        let option = flags
            .settings
            .persist
            .as_ref()
            .map_or(PathOption::Persist, |_path| PathOption::on(&args));
        settings.persist = Some(foreign::beside_memory_file(path, option, &mut ignored));
    }
    let config = settings.check();
    let config = Box::new(config.map_err(|error| match &file {
        Some(file) => file.locate(error, &given),
        None => error,
    })?);
    if let (Some(name), None) = (&flags.password_variable, &config.auth_file) {
        return Err(ConfigError::Usage(format!(
            "{name} is set, but the server reads no password from the environment, and would let everybody in; \
             write a line `user:password` to a file, and add `-Y FILE`"
        )));
    }
    Ok(if flags.check_config {
        Invocation::Check(config)
    } else {
        Invocation::Run {
            config,
            detach,
            ignored,
        }
    })
}

/// Cache server for memcached clients. Short options mean the same as in memcached.
#[derive(Debug, Parser)]
#[command(
    name = "cache-node",
    version = VERSION.as_str(),
    disable_help_subcommand = true,
    disable_help_flag = true,
    disable_version_flag = true,
    after_help = EXAMPLES,
    max_term_width = 80,
    // As getopt_long: the last of a flag given twice counts, and a long name may be cut short.
    args_override_self = true,
    infer_long_args = true
)]
struct Flags {
    #[command(flatten)]
    settings: Settings,
    /// Also shorten expiries that are sent as Unix times [default: off]
    ///
    /// Laravel sends every expiry as a Unix time. With this option, --ttl-jitter shortens the time that is left until
    /// then. No item outlives its Unix time, whatever the mode is.
    ///
    /// Example: --ttl-jitter-absolute
    #[arg(long, help_heading = heading::MEMORY, hide_short_help = true)]
    ttl_jitter_absolute: bool,
    /// Refuse to store items when memory is full [default: evict old items]
    ///
    /// Example: -M
    #[arg(short = 'M', long, help_heading = heading::MEMORY, hide_short_help = true)]
    disable_evictions: bool,
    /// Start without flash if it cannot be opened [default: refuse to start]
    ///
    /// The node then serves from memory only. With this option, the items on flash survive a restart only together
    /// with --persist.
    ///
    /// Example: --flash-optional
    #[arg(long, help_heading = heading::MEMORY, hide_short_help = true)]
    flash_optional: bool,
    /// Keep all memory of the process out of swap [default: off]
    ///
    /// Example: -k
    #[arg(short = 'k', long, help_heading = heading::MEMORY, hide_short_help = true)]
    lock_memory: bool,
    /// Use TLS on TCP ports [default: off]
    ///
    /// Needs a certificate.
    ///
    /// Example: -Z -o ssl_chain_cert=node.pem,ssl_key=node.key
    #[arg(short = 'Z', long = "enable-ssl", help_heading = heading::SECURITY)]
    enable_ssl: bool,
    /// Require SASL authentication and the binary protocol [default: off]
    ///
    /// Users come from the file of -Y, or from the file that the environment variable MEMCACHED_SASL_PWDB names.
    ///
    /// Example: -S -Y /etc/hearth/users
    #[arg(short = 'S', long, help_heading = heading::SECURITY, hide_short_help = true)]
    enable_sasl: bool,
    /// Accept any SASL credentials if authentication is off [default: off]
    ///
    /// Clients that are configured with a user and a password then work unchanged.
    ///
    /// Example: --accept-any-login
    #[arg(long, help_heading = heading::SECURITY, hide_short_help = true)]
    accept_any_login: bool,
    /// Let clients stop the node with `shutdown` [default: off]
    ///
    /// Example: -A
    #[arg(short = 'A', long, help_heading = heading::COMMANDS, hide_short_help = true)]
    enable_shutdown: bool,
    /// Refuse `flush_all` [default: allowed]
    ///
    /// Example: -F
    #[arg(short = 'F', long, help_heading = heading::COMMANDS, hide_short_help = true)]
    disable_flush_all: bool,
    /// Refuse commands that list keys, such as `lru_crawler metadump` [default: allowed]
    ///
    /// Example: -X
    #[arg(short = 'X', long, help_heading = heading::COMMANDS, hide_short_help = true)]
    disable_dumping: bool,
    /// Refuse `watch` [default: allowed]
    ///
    /// Example: -W
    #[arg(short = 'W', long, help_heading = heading::COMMANDS, hide_short_help = true)]
    disable_watch: bool,
    /// Log more: -v, -vv or -vvv [default: warnings]
    ///
    /// -v logs start, stop and reloads. -vv adds connections. -vvv adds requests with their keys. The log goes to stderr.
    ///
    /// Example: -vv
    #[arg(short, long, action = ArgAction::Count, help_heading = heading::MONITORING)]
    verbose: u8,
    /// Read options from this file [default: none]
    ///
    /// The file has long option names in TOML or YAML, or is a memcached.conf. Options on the command line override it.
    ///
    /// Example: --config node.toml, with the line: memory-limit = 1024
    #[arg(long, value_name = "FILE", help_heading = heading::PROCESS)]
    config: Option<PathBuf>,
    /// Check all options and files, then exit
    ///
    /// The exit code is 0 if a start would succeed. This can run while the node serves.
    ///
    /// Example: --config node.toml --check-config
    #[arg(long, help_heading = heading::PROCESS)]
    check_config: bool,
    /// Run in the background [default: off]
    ///
    /// The command returns when the node accepts clients.
    ///
    /// Example: -d -P /run/hearth/node.pid
    #[arg(short, long, help_heading = heading::PROCESS)]
    daemon: bool,
    /// Set for the process that -d starts.
    #[arg(long, hide = true)]
    detached: bool,
    /// Set by the image if this environment variable has a password. The node then refuses to start without users.
    #[arg(long, hide = true, value_name = "NAME")]
    password_variable: Option<String>,
    /// Allow core files of any size [default: off]
    ///
    /// Example: -r
    #[arg(short = 'r', long = "enable-coredumps", help_heading = heading::PROCESS, hide_short_help = true)]
    enable_coredumps: bool,
    /// Set extended options of memcached [default: none]
    #[arg(short = 'o', long = "extended", value_name = "OPTION,...", help_heading = heading::PROCESS)]
    #[arg(long_help = EXTENDED_HELP)]
    extended: Vec<String>,
    /// Print the licence and exit
    #[arg(short = 'i', long, help_heading = heading::PROCESS, hide_short_help = true)]
    license: bool,
    /// Print help: -h in short, --help in full
    #[arg(short, long, action = ArgAction::Help, help_heading = heading::PROCESS)]
    help: Option<bool>,
    /// Print the version and exit
    #[arg(short = 'V', long, action = ArgAction::Version, help_heading = heading::PROCESS)]
    version: Option<bool>,

    #[command(flatten)]
    foreign: MemcachedNames,
}

const EXAMPLES: &str = "\
Examples:
  hearth cache-node -m 1024 -l 127.0.0.1       1 GiB, for local clients only
  hearth cache-node -m 1024 -e /dev/shm/cache  keep the items over a restart
  hearth cache-node --ttl-jitter 0             exact TTLs, as deny lists need
  hearth cache-node --config node.toml -v      read a file, and log the start";

/// The help text of `-o`. Its lines have at most 70 characters, so that they fit in a terminal of 80 columns.
const EXTENDED_HELP: &str = "\
Set extended options of memcached, separated by commas [default: none]
  idle_timeout=SECONDS     same as --idle-timeout
  no_maxconns_fast         clients over the limit of -c wait
                           [default: they get an error]
  ext_path=FILE:SIZE       same as --flash, with the name of the file
  watcher_logbuf_size=KIB  buffer of a `watch` client [default: 256]
  ssl_chain_cert=FILE      certificate chain (PEM), required by -Z
  ssl_key=FILE             private key [default: in the same file]
  ssl_keyformat=FORMAT     PEM or DER [default: PEM]
  ssl_ca_cert=FILE         CA certificates that verify clients
                           [default: the last one of the chain]
  ssl_verify_mode=NUM      client certificates: 0 ignored,
                           1 optional, 2 or 3 required [default: 0]
  ssl_min_version=NUM      2 for TLS 1.2, 3 for TLS 1.3 [default: 2]
  ssl_ciphers=LIST         cipher suites of TLS 1.2 [default: all]
  ssl_session_cache        TLS session resumption [default: off]
  ssl_wbuf_size=KIB        TLS buffer of a client [default: 16]
Other options of memcached have no effect. The log names them.
Example: -o idle_timeout=600,no_maxconns_fast";

const LICENSE: &str = env!("CARGO_PKG_LICENSE");

static VERSION: LazyLock<String> =
    LazyLock::new(|| format!("{} (speaks as memcached 1.6.40)", service::version()));

/// Builds the clap command, and removes the empty lines between the paragraphs of each option in `--help`.
fn command() -> Command {
    Flags::command().mut_args(|flag| match flag.get_long_help().map(ToString::to_string) {
        Some(text) => flag.long_help(text.replace("\n\n", "\n")),
        None => flag,
    })
}

impl Flags {
    /// Overrides the file's settings with those `given` on the command line. Options without effect are added
    /// to `ignored`.
    fn over(
        &self,
        mut file: Settings,
        given: &ArgMatches,
        ignored: &mut Vec<String>,
    ) -> Result<Settings, ConfigError> {
        let Settings {
            listen,
            port,
            unix_socket,
            ..
        } = &self.settings;
        if listen.is_some() || port.is_some() || unix_socket.is_some() {
            // An address on the command line replaces all address settings of the file, including the port
            // and the Unix socket.
            file.listen = None;
            file.port = None;
            file.unix_socket = None;
        }
        let mut settings = file;
        settings
            .update_from_arg_matches(given)
            .map_err(|error| usage(&error))?;
        for (is_given, setting, means) in [
            (self.disable_evictions, &mut settings.evict, false),
            (self.enable_shutdown, &mut settings.enable_shutdown, true),
            (self.disable_flush_all, &mut settings.enable_flush_all, false),
            (self.disable_dumping, &mut settings.enable_dumping, false),
            (self.disable_watch, &mut settings.enable_watch, false),
            (self.enable_ssl, &mut settings.tls.enable, true),
            (self.enable_sasl, &mut settings.enable_sasl, true),
            (self.accept_any_login, &mut settings.accept_any_login, true),
            (self.ttl_jitter_absolute, &mut settings.ttl_jitter_absolute, true),
            (self.lock_memory, &mut settings.lock_memory, true),
            (self.flash_optional, &mut settings.flash_optional, true),
            (self.enable_coredumps, &mut settings.core_dumps, true),
        ] {
            if is_given {
                *setting = Some(means);
            }
        }
        if self.verbose > 0 {
            settings.verbosity = Some(self.verbose);
        }
        ignored.extend(self.foreign.ignored());
        let options = self.extended.iter().flat_map(|list| list.split(','));
        for option in options.map(str::trim).filter(|option| !option.is_empty()) {
            extended::note(option, extended::take(&mut settings, option)?, ignored);
        }
        Ok(settings)
    }
}

fn usage(error: &clap::Error) -> ConfigError {
    let text = mistake(error);
    // Drop clap's tip about positional arguments, which have no meaning here.
    let mut text = text
        .split("; tip: to pass ")
        .next()
        .unwrap_or_default()
        .to_owned();
    if error.kind() == ErrorKind::UnknownArgument && !text.contains("tip:") {
        text += "; `hearth cache-node --help` lists all options";
    }
    ConfigError::Usage(text)
}

#[cfg(test)]
mod tests {
    use clap::ArgAction;

    use super::super::settings::heading;
    use super::{EXTENDED_HELP, command};

    fn options(text: &str) -> usize {
        let is_option = |line: &&str| line.starts_with("  -") || line.starts_with("      --");
        text.lines().filter(is_option).count()
    }

    #[test]
    fn short_help_has_few_options_and_full_help_has_all_in_80_columns() {
        let short = command().render_help().to_string();
        let full = command().render_long_help().to_string();
        let visible = command()
            .get_arguments()
            .filter(|flag| !flag.is_hide_set())
            .count();
        assert_eq!(options(&short), 21, "{short}");
        assert_eq!(options(&full), visible, "{full}");
        for line in short.lines().chain(full.lines()) {
            assert!(line.chars().count() <= 80, "{line}");
        }
        for line in EXTENDED_HELP.lines() {
            assert!(full.contains(line), "wrapped: {line}");
        }
    }

    #[test]
    fn every_option_has_a_heading_a_default_and_an_example() {
        for flag in command().get_arguments().filter(|flag| !flag.is_hide_set()) {
            let text = flag.get_long_help().or_else(|| flag.get_help());
            let text = text.map(ToString::to_string).unwrap_or_default();
            let name = flag.get_long().unwrap_or_default();
            assert!(flag.get_help_heading().is_some(), "{name}");
            let prints_and_exits = matches!(flag.get_action(), ArgAction::Help | ArgAction::Version)
                || matches!(name, "check-config" | "license");
            let has_effect = flag.get_help_heading() != Some(heading::IGNORED);
            if has_effect && !prints_and_exits {
                assert!(text.contains("[default: "), "{name}: {text}");
                assert!(text.contains("Example: "), "{name}: {text}");
            }
        }
    }
}
