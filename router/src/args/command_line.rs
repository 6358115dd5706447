//! Reads a whole command line, which may contain mcrouter's options, into [`Options`].

use std::ffi::OsString;

use clap::FromArgMatches as _;
use clap::parser::ValueSource;
use service::logins::without_login;

use super::member_settings::RouterSettings;
use super::{Options, command, mcrouter, values};

/// Where a router's state directory comes from, or why it has none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum StateSource {
    /// `--state`.
    Given,
    #[default]
    Default,
    /// The router has port 0 or embedded nodes, or is a part of another program. No process continues its work.
    Throwaway,
    /// `--asynclog-disable`.
    Disabled,
    /// The default directory cannot be used, for this reason.
    Unusable(String),
}

impl Options {
    /// Parses a command line that begins with the program's name. It may contain mcrouter's options.
    ///
    /// # Errors
    /// Returns the first error in the command line, ready to print.
    pub fn read<I, T>(args: I) -> Result<Self, clap::Error>
    where
        I: IntoIterator<Item = T>,
        T: Into<OsString> + Clone,
    {
        Self::read_over(None, args.into_iter().map(Into::into))
    }

    /// The options for a router inside another program. All values count as given, because the program may have set
    /// them, and the router has no default state directory.
    pub(crate) fn for_embedding(self) -> Self {
        Self {
            has_default_timeout: false,
            has_default_tko: false,
            has_default_partition: false,
            state_source: match self.spool {
                Some(_) => StateSource::Given,
                None => StateSource::Throwaway,
            },
            ..self
        }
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
        let mut options = Self::from_arg_matches(&matches)?;
        options.notes = translated.notes;
        options.first_probe_after = translated.first_probe_after;
        if let Some(member) = member {
            member.fill(&mut options, &matches);
        }
        if matches
            .get_raw("port")
            .into_iter()
            .flatten()
            .any(|port| port.to_str().is_some_and(values::is_off))
        {
            options.is_port_off = true;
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
        options.state_source = if options.asynclog_disable {
            options.spool = None;
            StateSource::Disabled
        } else if options.spool.is_some() {
            StateSource::Given
        } else {
            StateSource::Default
        };
        let is_default = |option| matches.value_source(option) == Some(ValueSource::DefaultValue);
        options.has_default_timeout = is_default("server_timeout");
        options.has_default_tko = is_default("timeouts_until_tko");
        options.has_default_partition = is_default("on_partition");
        Ok(options)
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
    let again = Options::read_words(None, hidden).err();
    again.unwrap_or_else(|| clap::Error::new(error.kind()))
}
