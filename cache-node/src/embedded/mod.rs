//! The public interface of this crate: runs a node inside another program, or as the `cache-node` binary.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::thread::JoinHandle;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tracing::{error, info, warn};

pub use crate::config::{Config, ConfigError, Listen, UnixSocket};
use crate::config::{Detach, Invocation, parse_args};
pub use crate::directories::FolderError;
use crate::log;
pub use crate::net::StartError;
use crate::net::{self, Bound};
use crate::node::Node;
pub use crate::node::NodeError;
pub use crate::persist::PersistError;
/// Returns the first part of a key, by which recordings group keys.
pub use crate::prefixes::group as key_prefix;
/// The node's item store, usable without the server. Forecasts run their simulations on it.
pub use crate::store::{Change, NewItem, Read, Store, StoreConfig};
pub use crate::ttl::{Jitter, JitterMode};

mod announcer;
mod check;
mod default_admin;
mod detach;
pub mod member;
mod privileges;
mod resources;

use detach::Keep;

/// A node running in threads of this process. Dropping it stops it.
#[derive(Debug)]
pub struct Handle {
    addresses: Vec<SocketAddr>,
    admin_address: Option<SocketAddr>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Handle {
    /// The first TCP address of the node. A node that listens only on a Unix socket has none.
    pub(crate) fn tcp_addr(&self) -> Option<SocketAddr> {
        self.addresses.first().copied()
    }

    /// The first TCP address of the node.
    ///
    /// # Panics
    /// If the configuration had no TCP address. [`Config::embedded`] has one.
    pub fn addr(&self) -> SocketAddr {
        self.tcp_addr().expect("an embedded node listens on TCP")
    }

    /// The HTTP address of metrics and health checks, if the configuration has one.
    pub fn admin_addr(&self) -> Option<SocketAddr> {
        self.admin_address
    }

    /// Stops the node: it answers the requests that it has received, closes all connections and ends its threads.
    pub fn shutdown(mut self) {
        self.stop_and_join();
    }

    fn stop_and_join(&mut self) {
        // The node's thread may have ended already. Then there is nothing to stop or wait for.
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _panicked = thread.join();
        }
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.stop_and_join();
    }
}

/// Starts a node. Clients can connect when this returns.
pub fn start(config: Config) -> Result<Handle, StartError> {
    let bound = net::bind(config, || Ok(()))?;
    let addresses = bound.addresses.clone();
    let admin_address = bound.admin_address;
    let (stop, stopped) = oneshot::channel::<()>();
    let thread = std::thread::Builder::new()
        .name("cache-node".to_owned())
        .spawn(move || {
            let stop = || async { drop(stopped.await) };
            let served = net::serve(bound, |_| {}, stop, std::future::pending);
            if let Err(error) = served.and_then(|node| Ok(node.save()?)) {
                error!(%error, "the embedded node failed");
            }
        });
    let thread = thread.map_err(|error| StartError::system("start a thread", error))?;
    Ok(Handle {
        addresses,
        admin_address,
        stop: Some(stop),
        thread: Some(thread),
    })
}

/// Exit code for an invalid command line, configuration file or environment.
const BAD_CONFIG: u8 = 2;

/// Exit code of a node that shut down cleanly, but could not save its store for the next start.
const NOT_SAVED: u8 = 1;

/// Runs the `cache-node` program and returns its exit code. `args` starts with the program name.
pub fn process_main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let (config, detach, ignored) = match parse_args(args) {
        Ok(Invocation::Run {
            detach: Detach::Asked,
            ..
        }) => return detach::start(),
        Ok(Invocation::Run {
            config,
            detach,
            ignored,
        }) => (*config, detach, ignored),
        Ok(Invocation::Print(text)) => return answer(&text),
        Ok(Invocation::Check(config)) => {
            log::to_stderr(config.verbosity, config.log_format);
            resources::check_container(&config);
            return match check::check(&config) {
                Ok(()) => answer("config ok\n"),
                Err(error) => refuse(&error),
            };
        }
        Err(error) => return refuse(&error),
    };
    if detach == Detach::Done {
        detach::leave_session();
    }
    log::to_stderr(config.verbosity, config.log_format);
    if !ignored.is_empty() {
        warn!(
            flags = ignored.join(", "),
            "these memcached options have no effect in Hearth"
        );
    }
    if let Some(gossip) = &config.gossip
        && let Some(server) = gossip.announce
    {
        let ready = || {
            let _nobody_reads = service::print(&format!("ready announces={server}\n"));
            if detach == Detach::Done {
                detach::release_streams(keep(config.verbosity));
            }
        };
        return match announcer::run(gossip, server, ready) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => refuse(&error),
        };
    }
    let node = match run(config, detach) {
        Ok(node) => node,
        Err(error) => return refuse(&error),
    };
    match node.save() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error}");
            ExitCode::from(NOT_SAVED)
        }
    }
}

fn answer(text: &str) -> ExitCode {
    match service::print(text) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => refuse(&error),
    }
}

fn refuse(error: &dyn std::error::Error) -> ExitCode {
    eprintln!("cache-node: {error}");
    ExitCode::from(BAD_CONFIG)
}

fn run(mut config: Config, detach: Detach) -> Result<Arc<Node>, StartError> {
    config.admin = config.admin.or_else(|| default_admin::address(&config));
    // The image sets this. A container's network decides who reaches it, and manifests for memcached have no `-l`.
    if std::env::var_os("HEARTH_NODE_CLIENTS").is_some_and(|clients| clients == "any") {
        config.audience = crate::config::Audience::AnyMachine;
    }
    let user = config.user.clone();
    let pid_path = config.pid_file.clone();
    let lock_memory = config.lock_memory;
    resources::check_container(&config);
    if config.core_dumps {
        resources::allow_core_dumps();
    }
    let mut _pid_file = None;
    let bound = net::bind(config, || {
        _pid_file = pid_path.map(PidFile::write).transpose()?;
        if lock_memory {
            resources::allow_locked_memory();
        }
        // Change the user before any thread starts: privileges are per thread, and new threads inherit them.
        user.map_or(Ok(()), |user| privileges::become_user(&user))
    })?;
    if lock_memory {
        resources::lock_memory();
    }
    let node = Arc::clone(&bound.node);
    let announce = |bound: &Bound| {
        announce(bound);
        if detach == Detach::Done {
            detach::release_streams(keep(bound.node.config.verbosity));
        }
    };
    let stop = || {
        let node = Arc::clone(&node);
        stop_signal(move || node.reload())
    };
    net::serve(bound, announce, stop, stop)
}

/// A background process keeps stderr only if `-v` is given.
const fn keep(verbosity: u8) -> Keep {
    match verbosity {
        0 => Keep::Nothing,
        _ => Keep::Log,
    }
}

/// The pid file of `-P`, removed on drop.
struct PidFile(PathBuf);

impl PidFile {
    fn write(path: PathBuf) -> Result<Self, StartError> {
        let written = std::fs::write(&path, format!("{}\n", std::process::id()));
        written.map_err(|error| {
            StartError::system(format!("write the process id to {} (-P)", path.display()), error)
        })?;
        Ok(Self(path))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        let _left_behind = std::fs::remove_file(&self.0);
    }
}

/// Prints the `ready` line with the listen addresses. Scripts and tests wait for it.
fn announce(bound: &Bound) {
    let mut line = String::from("ready");
    let list = |addresses: &[SocketAddr]| {
        addresses
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>()
            .join(",")
    };
    if !bound.addresses.is_empty() {
        // Writing to memory cannot fail.
        let _infallible = write!(line, " tcp={}", list(&bound.addresses));
    }
    if let Some(unix) = &bound.node.config.unix {
        let _infallible = write!(line, " unix={}", unix.path.display());
    }
    if let Some(admin) = bound.admin_address {
        let _infallible = write!(line, " admin={admin}");
    }
    info!(threads = bound.node.config.threads, "{line}");
    // If stdout is closed, no process is waiting for this line.
    let _nobody_reads = service::print(&(line + "\n"));
}

/// Completes on a stop signal. Until then, `SIGHUP` reloads certificates and users. The handlers are
/// installed by this call and not at the first poll, because a signal may arrive right after the `ready`
/// line.
fn stop_signal(reload: impl Fn() -> Result<(), NodeError>) -> impl Future<Output = ()> {
    let on = |kind| signal(kind).ok();
    let [mut interrupt, mut terminate, mut user1, mut hangup] = [
        on(SignalKind::interrupt()),
        on(SignalKind::terminate()),
        on(SignalKind::user_defined1()),
        on(SignalKind::hangup()),
    ];
    async move {
        loop {
            tokio::select! {
                Some(()) = recv(&mut interrupt) => return,
                Some(()) = recv(&mut terminate) => return,
                Some(()) = recv(&mut user1) => return,
                Some(()) = recv(&mut hangup) => match reload() {
                    Ok(()) => info!("SIGHUP: reloaded certificates and users"),
                    Err(error) => error!(%error, "SIGHUP: reload failed; the node keeps the former certificates and users"),
                },
                else => std::future::pending().await,
            }
        }
    }
}

async fn recv(signal: &mut Option<tokio::signal::unix::Signal>) -> Option<()> {
    signal.as_mut()?.recv().await
}
