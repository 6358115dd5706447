//! The router as a part of `hearth serve`.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

pub use decisions::role::Security;
pub use servers::stream::Stream;

pub use crate::args::MemberSecrets;
use crate::args::{Host, Options, hints};
use crate::startup;
use crate::startup::running::{Running, Signals};
pub use control::member::{Ending, Identity, OpenServer, RouterStart, SavedItems, Wishes};
pub use proxy::net::service_manager::{KeptSockets, is_supervised, report_ready, take_stored};
pub use proxy::upstream::own_server::OwnServer;

/// Applies the words of `--router-args` to the options that `hearth serve` has chosen.
pub fn overridden(options: Options, args: &[OsString]) -> Result<Options, String> {
    let args = std::iter::once("router".into()).chain(args.iter().cloned());
    options
        .overridden_by(args)
        .map_err(|error| hints::explain(&error))
}

/// The number of worker threads.
pub fn threads(options: &Options) -> usize {
    startup::workers::count(options)
}

/// Starts the log of the whole process.
pub fn log_to_stderr(options: &Options) -> Result<(), String> {
    super::log_to_stderr(options.log_format)
}

/// Checks the configuration, and the files that the options name.
pub fn check(options: &Options) -> Result<(), String> {
    (startup::configuration(options).map(drop)).map_err(|error| error.to_string())
}

/// Lowers the limit of clients, with a warning, unless the process can open `other_files` beside theirs.
pub fn leave_files(options: &mut Options, other_files: u64) {
    startup::sockets::raise_file_limit(options, other_files)();
}

/// Closes the kept sockets that these options do not use. Returns the addresses for clients that must be free.
pub fn close_unused(options: &Options, kept: &mut KeptSockets, ports: &Ports) -> Vec<SocketAddr> {
    startup::member_sockets::close_unused(kept, options, &ports.clients)
}

/// Starts the router, which obeys the signals of the process. It waits a few seconds for its coordinator.
pub fn start(
    mut options: Options,
    identity: Identity,
    ports: Ports,
    kept: KeptSockets,
    other_bytes: u64,
) -> Result<Started, String> {
    options.host = Some(Host {
        presence: identity.presence.clone(),
        own_server: identity.own_server.clone(),
        clients: ports.clients,
        local_admin: ports.local_admin,
        other_bytes,
    });
    let ending = Arc::clone(&identity.ending);
    let running =
        startup::start(options, Signals::Obey, Some((identity, kept))).map_err(|error| error.to_string())?;
    report_ready();
    Ok(Started(running, ending))
}

/// Where a member's router listens, besides its admin address.
#[derive(Debug, Clone)]
pub struct Ports {
    pub clients: Vec<SocketAddr>,
    pub local_admin: Option<SocketAddr>,
}

/// A running router.
pub struct Started(Running, Arc<OnceLock<Ending>>);

impl Started {
    pub fn ready_line(&self) -> String {
        super::ready_line(&self.0)
    }

    /// Returns a function that has the effect of SIGTERM on the router.
    pub fn stopper(&self) -> Box<dyn FnOnce() + Send> {
        let asked = Arc::clone(&self.0.stop.asked);
        Box::new(move || asked.notify_one())
    }

    /// Waits until the router has stopped. `None` if it was asked to.
    pub fn wait(mut self) -> Option<Ending> {
        let failure = self.0.wait().err().map(|error| Ending::Failed(error.to_string()));
        failure.or_else(|| self.1.get().cloned())
    }
}
