//! Reads a whole command line. The public [`Options`] are a part of it: a new field there would break their users.

use std::ffi::OsString;
use std::time::Duration;

use clap::FromArgMatches as _;
use clap::parser::ValueSource;
use service::logins::without_login;

use super::log::Format;
use super::member::Host;
use super::member_settings::RouterSettings;
use super::{LOG_FORMAT, NO_PLAIN_PORT, Options, STRICT, command, mcrouter, values};

/// Where a router's state directory comes from, or why it has none.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StateSource {
    /// `--state`.
    Given,
    Default,
    /// The router has port 0 or embedded nodes, or is a part of another program. No process continues its work.
    Throwaway,
    /// `--asynclog-disable`.
    Disabled,
    /// The default directory cannot be used, for this reason.
    Unusable(String),
}

/// All options of a router.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct CommandLine {
    pub options: Options,
    /// For how long a server stays marked down at least.
    pub first_probe_after: Duration,
    /// Whether `--check-config` fails if a promise is not kept.
    pub is_strict: bool,
    /// Whether `--server-timeout` and `--timeouts-until-tko` were left out. The `Options` of a program count as given.
    pub has_default_timeout: bool,
    pub has_default_tko: bool,
    /// The same for `--on-partition`.
    pub has_default_partition: bool,
    pub log_format: Format,
    pub host: Option<Host>,
    pub state: StateSource,
    /// Whether the configuration in the state directory may stand in for a file that has an error.
    pub has_saved_config: bool,
    /// Whether the router has an address that a restart keeps, and is no member.
    pub is_installed: bool,
}

impl From<Options> for CommandLine {
    fn from(options: Options) -> Self {
        Self {
            first_probe_after: mcrouter::first_probe_after(&options.notes),
            is_strict: false,
            has_default_timeout: false,
            has_default_tko: false,
            has_default_partition: false,
            log_format: Format::default(),
            host: None,
            state: match options.spool {
                Some(_) => StateSource::Given,
                None => StateSource::Throwaway,
            },
            has_saved_config: true,
            is_installed: false,
            options,
        }
    }
}

impl CommandLine {
    /// `args` begin with the program's name, and may contain mcrouter's options.
    pub(crate) fn read(args: impl Iterator<Item = OsString>) -> Result<Self, clap::Error> {
        Self::read_over(None, args)
    }

    /// Like [`Self::read`]. The settings of a `member` hold for the options that `args` leave out.
    pub(crate) fn read_over(
        member: Option<RouterSettings>,
        args: impl Iterator<Item = OsString>,
    ) -> Result<Self, clap::Error> {
        let args = service::arguments::normalize_with(command(), args, mcrouter::takes_value);
        Self::read_words(member, args.clone()).map_err(|error| error_without_logins(&args, error))
    }

    fn read_words(member: Option<RouterSettings>, mut args: Vec<OsString>) -> Result<Self, clap::Error> {
        let mut translated = mcrouter::McrouterArgs::default();
        let words = args.iter().skip(1).map(|arg| arg.to_str().map(str::to_owned));
        // Only paths can be invalid UTF-8. mcrouter's options are always UTF-8.
        if let Some(words) = words.collect::<Option<Vec<String>>>() {
            translated = mcrouter::translate(words)
                .map_err(|why| clap::Error::raw(clap::error::ErrorKind::InvalidValue, why))?;
            if member.as_ref().is_some_and(|member| member.tls_cert.is_some()) {
                translated.keep_certificate_for_clients();
            }
            args.truncate(1);
            args.extend(translated.args.iter().map(OsString::from));
        }
        let matches = command().try_get_matches_from(args)?;
        let mut options = Options::from_arg_matches(&matches)?;
        options.notes = translated.notes;
        if let Some(member) = member {
            member.fill(&mut options, &matches);
        }
        if matches
            .get_raw("port")
            .into_iter()
            .flatten()
            .any(|port| port.to_str().is_some_and(values::is_off))
        {
            options.listen_sock_fd.push(NO_PLAIN_PORT);
        }
        for list in [
            &mut options.sharded,
            &mut options.replicated,
            &mut options.join,
            &mut options.admin_host,
        ] {
            *list = list.iter().map(|name| name.trim().to_owned()).collect();
            // A trailing comma in a list leaves an empty name, which is dropped.
            if list.len() > 1 {
                list.retain(|name| !name.is_empty());
            }
        }
        let state = if options.asynclog_disable {
            options.spool = None;
            StateSource::Disabled
        } else if options.spool.is_some() {
            StateSource::Given
        } else {
            StateSource::Default
        };
        let is_default = |option| matches.value_source(option) == Some(ValueSource::DefaultValue);
        Ok(Self {
            options,
            first_probe_after: translated.first_probe_after,
            is_strict: matches.get_flag(STRICT),
            has_default_timeout: is_default("server_timeout"),
            has_default_tko: is_default("timeouts_until_tko"),
            has_default_partition: is_default("on_partition"),
            log_format: matches.get_one(LOG_FORMAT).copied().unwrap_or_default(),
            host: None,
            state,
            has_saved_config: true,
            is_installed: false,
        })
    }
}

/// Returns clap's error for the command line with user names and passwords removed, because clap quotes the
/// arguments that it rejects.
fn error_without_logins(args: &[OsString], error: clap::Error) -> clap::Error {
    let hidden = args
        .iter()
        .map(|arg| without_login(&arg.to_string_lossy()).into());
    let hidden: Vec<OsString> = hidden.collect();
    if hidden == args {
        return error;
    }
    let again = CommandLine::read_words(None, hidden).err();
    again.unwrap_or_else(|| clap::Error::new(error.kind()))
}
