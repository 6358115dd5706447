//! Entry points for `loadtest` and the tests: an in-process router, and the whole program as one function.

pub mod member;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::net::SocketAddr;
use std::process::ExitCode;

use config_file::twemproxy;
use tracing_subscriber::Layer as _;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::args::{Options, hints, log};
use crate::startup;
use crate::startup::running::{Running, Signals};
use crate::tools::check_config;
use proxy::database::sample;
use proxy::net::inherited;

/// A running router. Dropping the handle stops it. [`Handle::shutdown`] first answers the open requests.
pub struct Handle {
    running: Running,
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle")
            .field("addr", &self.addr())
            .field("admin_addr", &self.admin_addr())
            .finish()
    }
}

impl Handle {
    /// The address on which the router accepts clients. With `-p off` it is the address for TLS, or else `0.0.0.0:0`.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        let none = (std::net::Ipv4Addr::UNSPECIFIED, 0).into();
        self.running.addr.or(self.running.tls_addr).unwrap_or(none)
    }

    /// The address of the admin HTTP server, if it is enabled.
    #[must_use]
    pub fn admin_addr(&self) -> Option<SocketAddr> {
        self.running.admin_addr
    }

    /// Answers the open requests, stops the router, and waits until it has stopped.
    pub fn shutdown(mut self) {
        self.running.drain();
    }
}

/// Starts a router on threads of its own and returns once it accepts clients.
///
/// # Errors
/// A bad configuration, or an address that cannot be listened on.
pub fn start(options: Options) -> anyhow::Result<Handle> {
    let running = startup::start(options.for_embedding(), Signals::Ignore, None)?;
    Ok(Handle { running })
}

/// Exit code for an invalid command line or configuration.
const BAD_CONFIG: u8 = 2;

/// Runs the router program and returns its exit code. `args` starts with the program's name.
pub fn process_main<I, T>(args: I) -> ExitCode
where
    I: IntoIterator<Item = T>,
    T: Into<OsString> + Clone,
{
    let mut options = match Options::read(args) {
        Ok(options) => options,
        Err(error) => {
            use clap::error::ErrorKind::{DisplayHelp, DisplayVersion};
            if matches!(error.kind(), DisplayHelp | DisplayVersion) {
                return answer(&error.to_string());
            }
            eprintln!("router: {}", hints::explain(&error));
            return ExitCode::from(BAD_CONFIG);
        }
    };
    if let Some(output) = one_shot_output(&options) {
        return output.map_or_else(|why| refuse(&why), |text| answer(&text));
    }
    if options.check_config {
        return match check_config::check(&options) {
            Ok(checked) if options.strict && !checked.unkept.is_empty() => {
                eprintln!(
                    "router: --strict: these routes and options are not {}",
                    checked.unkept.join(" and not ")
                );
                ExitCode::FAILURE
            }
            Ok(checked) => answer(&checked.text),
            Err(why) => refuse(&why),
        };
    }
    if let Err(why) = log_to_stderr(options.log_format) {
        return refuse(&why);
    }
    if options.listen_sock_fd.is_empty() {
        let systemds = inherited::systemds(std::process::id(), |name| std::env::var(name).ok());
        options.listen_sock_fd.extend(systemds);
    }
    match startup::start(options, Signals::Obey, None) {
        Ok(mut running) => {
            let _ = service::print(&(ready_line(&running) + "\n"));
            match running.wait() {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => {
                    eprintln!("router: {error}");
                    ExitCode::FAILURE
                }
            }
        }
        Err(error) => refuse(&error.to_string()),
    }
}

/// The line that scripts wait for, with the addresses of the router.
fn ready_line(running: &Running) -> String {
    let mut ready = "ready".to_owned();
    if let Some(tcp) = running.addr {
        ready.push_str(&format!(" tcp={tcp}"));
    }
    if let Some(tls) = running.tls_addr {
        ready.push_str(&format!(" tls={tls}"));
    }
    if let Some(unix) = &running.unix {
        ready.push_str(&format!(" unix={}", unix.display()));
    }
    if let Some(admin) = running.admin_addr {
        ready.push_str(&format!(" admin={admin}"));
    }
    ready
}

fn answer(text: &str) -> ExitCode {
    match service::print(text) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => refuse(&error.to_string()),
    }
}

/// The output of options such as `--schema` that print and exit. `None` if the router should serve.
fn one_shot_output(options: &Options) -> Option<Result<String, String>> {
    let configuration =
        |options: &Options| startup::configuration(options).map_err(|error| error.to_string());
    if options.schema {
        return Some(Ok(crate::tools::schema::schema()));
    }
    if let Some([old, new]) = options.diff.as_deref() {
        let read = |path: &std::path::PathBuf| {
            configuration(&Options {
                config: Some(path.clone()),
                sharded: Vec::new(),
                replicated: Vec::new(),
                embedded: None,
                ..options.clone()
            })
        };
        return Some(read(old).and_then(|old| Ok(crate::tools::config_diff::compare(&old, &read(new)?))));
    }
    if let Some([op, key]) = options.explain.as_deref() {
        return Some(
            configuration(options).and_then(|config| proxy::route::tree::explain::explain(&config, op, key)),
        );
    }
    if let Some([client, keys @ ..]) = options.like.as_deref() {
        return Some(crate::tools::verify_placement::like(options, client, keys));
    }
    if let Some([file, pool @ ..]) = options.convert.as_deref() {
        let converted = twemproxy::convert_file(file, pool.first().map(String::as_str));
        return Some(converted.map(|(text, notes)| {
            notes.iter().for_each(|note| eprintln!("router: {note}"));
            text
        }));
    }
    let [table, row] = options.row_keys.as_deref()? else {
        return None;
    };
    Some(sample::keys(options.invalidation_rules.as_deref(), table, row))
}

fn refuse(why: &str) -> ExitCode {
    eprintln!("router: {why}");
    ExitCode::from(BAD_CONFIG)
}

fn log_to_stderr(format: log::Format) -> Result<(), String> {
    let filter = log::levels(&std::env::var("ROUTER_LOG").unwrap_or_default())?;
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    let lines = match format {
        log::Format::Text => lines.with_ansi(std::io::stderr().is_terminal()).boxed(),
        log::Format::Json => lines.json().flatten_event(true).with_ansi(false).boxed(),
    };
    // A program that embeds the router may have installed its own log subscriber. That subscriber is then
    // kept.
    let _ = tracing_subscriber::registry().with(lines).with(filter).try_init();
    Ok(())
}
