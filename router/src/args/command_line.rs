//! Reads a whole command line, which may contain mcrouter's options, into [`Options`].

use std::ffi::OsString;

use clap::parser::ValueSource;
use clap::{FromArgMatches as _, Id};
use service::logins::without_login;

use super::{ClientPort, Options, command, mcrouter, values};
use proxy::settings::StateSource;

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
        Self::default().overridden_by(args.into_iter().map(Into::into))
    }

    /// The options for a router inside another program. All values count as given, because the program may have set
    /// them, and the router has no default state directory.
    pub fn for_embedding(self) -> Self {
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

    /// Sets the port for clients without TLS.
    pub const fn set_port(&mut self, port: ClientPort) {
        (self.port, self.is_port_off) = match port {
            ClientPort::Number(port) => (port, false),
            ClientPort::Off => (0, true),
        };
    }

    /// Like [`Self::read`], but the options that `args` leave out keep their values.
    pub(crate) fn overridden_by(self, args: impl Iterator<Item = OsString>) -> Result<Self, clap::Error> {
        let args = service::arguments::normalize_with(command(), args, mcrouter::takes_value);
        self.read_words(args.clone())
            .map_err(|error| error_without_logins(&args, error))
    }

    fn read_words(self, mut args: Vec<OsString>) -> Result<Self, clap::Error> {
        let mut options = self;
        let mut translated = mcrouter::McrouterArgs::default();
        let words = args.iter().skip(1).map(|arg| arg.to_str().map(str::to_owned));
        // Only paths can be invalid UTF-8. mcrouter's options are always UTF-8.
        if let Some(words) = words.collect::<Option<Vec<String>>>() {
            translated = mcrouter::translate(words)
                .map_err(|why| clap::Error::raw(clap::error::ErrorKind::InvalidValue, why))?;
            if options.tls_cert.is_some() {
                translated.keep_certificate_for_clients();
            }
            args.truncate(1);
            args.extend(translated.args.iter().map(OsString::from));
        }
        let mut given = command().try_get_matches_from(args)?;
        let is_default =
            |option: &&Id| given.value_source(option.as_str()) == Some(ValueSource::DefaultValue);
        let left_out = Vec::from_iter(given.ids().filter(is_default).cloned());
        for option in &left_out {
            given
                .try_clear_id(option.as_str())
                .expect("the option has a value");
        }
        options.update_from_arg_matches(&given)?;
        options.notes = translated.notes;
        options.first_probe_after = translated.first_probe_after;
        if let Some(mut ports) = given.get_raw("port") {
            options.is_port_off = ports.any(|port| port.to_str().is_some_and(values::is_off));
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
        options.has_default_timeout = !given.contains_id("server_timeout");
        options.has_default_tko = !given.contains_id("timeouts_until_tko");
        options.has_default_partition = !given.contains_id("on_partition");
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
    let again = Options::default().read_words(hidden).err();
    again.unwrap_or_else(|| clap::Error::new(error.kind()))
}
