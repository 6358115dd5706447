//! A router in this process, and the whole program behind one function: the doors `loadtest` and the tests come in by.

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::ExitCode;

use config_file::twemproxy;
use coordination::etcd::Login;
use service::admin::Token;
use service::mistake;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::args::{Options, log};
use crate::database::{Database, sample};
use crate::net::inherited;
use crate::route::pool::checked::PoolView;
use crate::route::tree::Config;
use crate::startup;
use crate::startup::running::{Running, Signals};

/// A running router. Dropping it stops it; [`Handle::shutdown`] lets it answer what it was asked first.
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
    /// Where clients connect.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.running.addr
    }

    /// Where the admin HTTP server listens, if it does.
    #[must_use]
    pub fn admin_addr(&self) -> Option<SocketAddr> {
        self.running.admin_addr
    }

    /// Answers what was asked, then stops; waits for that.
    pub fn shutdown(mut self) {
        self.running.drain();
    }
}

/// Starts a router on threads of its own and returns once it accepts clients.
///
/// # Errors
/// A bad configuration, or an address that cannot be listened on.
pub fn start(options: Options) -> anyhow::Result<Handle> {
    let running = startup::start(options, Signals::Ignore)?;
    Ok(Handle { running })
}

/// Exit code of a command line or configuration that cannot be served.
const BAD_CONFIG: u8 = 2;

/// The whole program: `args` starts with the program's name.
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
            let mut told = mistake::mistake(&error);
            if let Some(word) = mistake::stray_word(&error) {
                told += &format!("; for a configuration file, write -c {word}");
            }
            eprintln!("router: {told}");
            return ExitCode::from(BAD_CONFIG);
        }
    };
    if let Some(told) = tell(&options) {
        return match told {
            Ok(text) => answer(&text),
            Err(why) => refuse(&why),
        };
    }
    if let Err(why) = log_to_stderr() {
        return refuse(&why);
    }
    if options.listen_sock_fd.is_empty() {
        options.listen_sock_fd = inherited::systemds(std::process::id(), |name| std::env::var(name).ok());
    }
    match startup::start(options, Signals::Obey) {
        Ok(mut running) => {
            let mut ready = format!("ready tcp={}", running.addr);
            if let Some(tls) = running.tls_addr {
                ready.push_str(&format!(" tls={tls}"));
            }
            if let Some(unix) = &running.unix {
                ready.push_str(&format!(" unix={}", unix.display()));
            }
            if let Some(admin) = running.admin_addr {
                ready.push_str(&format!(" admin={admin}"));
            }
            let _ = service::print(&(ready + "\n"));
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

fn answer(text: &str) -> ExitCode {
    match service::print(text) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => refuse(&error.to_string()),
    }
}

/// What is to be told instead of serving, if that is what was asked for.
fn tell(options: &Options) -> Option<Result<String, String>> {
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
            configuration(options).and_then(|config| crate::route::tree::explain::explain(&config, op, key)),
        );
    }
    if let Some([client, key]) = options.like.as_deref() {
        return Some(crate::tools::verify_placement::like(options, client, key));
    }
    if let Some([file, pool @ ..]) = options.convert.as_deref() {
        let converted = twemproxy::convert_file(file, pool.first().map(String::as_str));
        return Some(converted.map(|(text, notes)| {
            notes.iter().for_each(|note| eprintln!("router: {note}"));
            text
        }));
    }
    if let Some([table, row]) = options.row_keys.as_deref() {
        return Some(sample::keys(options.invalidation_rules.as_deref(), table, row));
    }
    let checked = || {
        check_places(options)?;
        let config = configuration(options)?;
        let ignored = config.ignored.iter().map(|what| format!("ignored: {what}\n"));
        Ok(ignored.chain(["config ok\n".to_owned(), cold(&config)]).collect())
    };
    options.check_config.then(checked)
}

/// Opens what a start opens beside the configuration, as far as that disturbs no router that runs.
fn check_places(options: &Options) -> Result<(), String> {
    for (flag, file) in [
        ("--admin-token", &options.admin_token),
        ("--cluster-key", &options.cluster_key),
    ] {
        if let Some(file) = file {
            Token::new(file).map_err(|error| format!("{flag}: {error}"))?;
        }
    }
    Database::new(options, None).map_err(|error| error.to_string())?;
    if let Some(file) = &options.coordinator_login {
        Login::read(file).map_err(|error| format!("--coordinator-login {}: {error}", file.display()))?;
    }
    // On any free port: a router that runs may have the one that is asked for.
    let listens = |flag: &str, host: &str| {
        let bare = host.trim_matches(['[', ']']);
        let bound = match bare.parse::<std::net::IpAddr>() {
            Ok(ip) => service::listen::or_ipv4((ip, 0).into(), TcpListener::bind),
            Err(_a_name) => TcpListener::bind((bare, 0)),
        };
        let advice = |error: std::io::Error| {
            let more = service::listening_advice(&error);
            format!("{flag}: cannot listen on {host}: {error}{more}")
        };
        bound.map(drop).map_err(advice)
    };
    listens("--listen", &options.listen.to_string())?;
    if let Some((host, _)) = options.admin.as_deref().and_then(|admin| admin.rsplit_once(':')) {
        listens("--admin", host)?;
    }
    let folders = [
        ("--state", options.spool.as_deref()),
        (
            "--unix-socket",
            options.unix_socket.as_deref().and_then(Path::parent),
        ),
    ];
    for (flag, folder) in folders {
        // A folder that is not there yet is made where the nearest one above it is.
        let there = folder.and_then(|folder| folder.ancestors().find(|folder| folder.exists()));
        if let Some(there) = there {
            writable(there).map_err(|error| format!("{flag}: {}: {error}", there.display()))?;
        }
    }
    Ok(())
}

/// Whether a file can be made in `folder`: one is, and is removed again.
fn writable(folder: &Path) -> std::io::Result<()> {
    let probe = folder.join(format!(".check-config-{}", std::process::id()));
    std::fs::File::create(&probe)?;
    std::fs::remove_file(&probe)
}

/// The pools whose keys are misses after a change of their servers, a line each.
fn cold(config: &Config) -> String {
    let hashed = config.pools.iter().filter(|view| view.hashed.is_some());
    let cold = hashed.filter(|view| view.ring().is_none() || !config.is_alone(view));
    let line = |view: &PoolView| {
        let why = "its keys are placed in more than one way";
        format!(
            "pool {}: a change of its servers causes misses, because {why}\n",
            view.pool.name
        )
    };
    cold.map(line).collect()
}

fn refuse(why: &str) -> ExitCode {
    eprintln!("router: {why}");
    ExitCode::from(BAD_CONFIG)
}

fn log_to_stderr() -> Result<(), String> {
    let filter = log::levels(&std::env::var("ROUTER_LOG").unwrap_or_default())?;
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(std::io::stderr().is_terminal());
    // Another subscriber may be there already: the program around us logs then.
    let _ = tracing_subscriber::registry().with(lines).with(filter).try_init();
    Ok(())
}
