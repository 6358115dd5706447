//! `hearth serve`: starts a server and then a router, and stops them in the opposite order.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use admin_api::member::{Member, Stage};
use cache_node::config::Config;
use cache_node::embedded::member as node;
use router::embedded::member::{
    self as proxy, Ending, Identity, KeptSockets, OpenServer, OwnServer, Ports, SavedItems, Stream,
};
use service::admin::{Access, Token};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::error::Error::{self, Failed, Refused};
use crate::options::Options;
use crate::plan::Plan;
use crate::{directories, exposure, ports, token};

/// How often a member checks that its server runs.
const POLL: Duration = Duration::from_secs(2);

/// The server, once it has started. At a guessed address, that is later than the router.
type Running = Arc<Mutex<Option<node::Started>>>;

fn lock(server: &Running) -> MutexGuard<'_, Option<node::Started>> {
    server.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The server as its router sees it.
struct Neighbour(Running);

impl Neighbour {
    fn of_server(&self) -> Option<node::Reports> {
        lock(&self.0).as_ref().map(node::Started::reports)
    }
}

impl OwnServer for Neighbour {
    fn metrics(&self) -> Option<String> {
        self.of_server().map(|reports| reports.metrics().text())
    }

    fn contents(&self) -> Option<String> {
        self.of_server().map(|reports| reports.contents().to_string())
    }

    fn connect(&self, address: SocketAddr, worker: usize) -> Option<Box<dyn Stream>> {
        Some(Box::new(lock(&self.0).as_ref()?.connect(address, worker)?))
    }
}

pub(crate) fn main(options: &Options, kept: KeptSockets) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ended = runtime.map_err(failed("start a runtime")).and_then(|runtime| {
        let ended = runtime.block_on(async { Prepared::new(options, kept).await?.serve().await });
        // Do not wait for a name lookup that has timed out.
        runtime.shutdown_background();
        ended
    });
    let error = match ended {
        Ok(None) => return ExitCode::SUCCESS,
        // Only the service manager can pass the sockets that it holds.
        Ok(Some(Ending::NewAddress)) if proxy::is_supervised() => {
            Failed("this machine has a new address: start the member again".to_owned())
        }
        Ok(Some(Ending::NewAddress)) => failed("start again at the new address")(start_again()),
        Ok(Some(Ending::Failed(why))) => Failed(why),
        Err(error) => error,
    };
    error.report()
}

fn failed(what: &'static str) -> impl Fn(io::Error) -> Error {
    move |error| Failed(format!("cannot {what}: {error}"))
}

/// Replaces this process by a new one with the same command line. It returns only if that fails.
fn start_again() -> io::Error {
    let mut args = std::env::args_os();
    let called = args.next().unwrap_or_default();
    std::env::current_exe().map_or_else(
        |error| error,
        |program| Command::new(program).arg0(called).args(args).exec(),
    )
}

/// A member whose options, files and ports are checked. Until it serves, it has changed nothing, so a mistake costs no
/// item.
struct Prepared<'o> {
    options: &'o Options,
    state: PathBuf,
    _state_lock: File,
    identity: Identity,
    token: Token,
    ports: Ports,
    kept: KeptSockets,
    server: Option<Config>,
    router: router::Options,
}

impl<'o> Prepared<'o> {
    async fn new(options: &'o Options, mut kept: KeptSockets) -> Result<Self, Error> {
        options.check().map_err(Refused)?;
        let shared_token = token::shared(options).map_err(Refused)?;
        let path = (options.state.clone()).or_else(|| directories::state(|name| std::env::var_os(name)));
        let path =
            path.ok_or_else(|| Refused("HOME is not set: name a directory with --state".to_owned()))?;
        let (state, state_lock) = directories::lock(&path).map_err(Refused)?;
        let token = shared_token
            .map_or_else(|| token::own(&state), Ok)
            .map_err(Refused)?;
        let audience = token::audience().map_err(Refused)?;
        let plan = Plan::new(options, &state, Some(token.clone()), |awaited| {
            eprintln!("hearth: {awaited}");
            // The wait has no limit, so clients must not share it.
            kept = KeptSockets::default();
        });
        let plan = plan.await.map_err(Refused)?;
        let clients = proxy::close_unused(&plan.router, &mut kept, &plan.ports);
        let admins = plan.admin_addresses();
        ports::expect_free(&clients, &admins, plan.server_address().as_slice()).map_err(Refused)?;
        let Plan {
            identity,
            mut router,
            server,
            ignored,
            ports,
        } = plan;
        router.listen = ports.clients[0].ip();
        proxy::log_to_stderr(&router).map_err(Refused)?;
        if !ignored.is_empty() {
            warn!(
                flags = ignored.join(", "),
                "these memcached options have no effect in Hearth"
            );
        }
        // The other machines may start only after this service has.
        let mut prepare_to_wait = || {
            kept = KeptSockets::default();
            // A handler outlasts its stream, so `systemctl reload` does not end the process.
            drop(signal(SignalKind::hangup()));
            proxy::report_ready();
        };
        let access = Access {
            token: Some(token.clone()),
            hosts: router.admin_host.clone(),
            audience,
        };
        (identity
            .await_upgrade(&admins, access, &mut prepare_to_wait)
            .await)
            .map_err(Refused)?;
        if identity.lacks_servers().await {
            prepare_to_wait();
        }
        router.start_as(identity.router_start().await);
        proxy::check(&router).map_err(Refused)?;
        Ok(Self {
            options,
            state,
            _state_lock: state_lock,
            identity,
            token,
            ports,
            kept,
            server,
            router,
        })
    }

    async fn serve(mut self) -> Result<Option<Ending>, Error> {
        let mut signals = Signals::new().map_err(failed("receive signals"))?;
        self.introduce();
        if self.options.persist.is_some() || self.options.no_server {
            directories::free_shared_memory(&self.state, self.options.persist.as_deref());
        }
        let of_server = self.server.as_mut().map(node::take_share).unwrap_or_default();
        proxy::leave_files(&mut self.router, of_server.files);
        let server = Running::default();
        let open = self
            .server
            .take()
            .map(|config| self.opener(config, Arc::clone(&server)));
        self.identity.own_server = Some(Arc::new(Neighbour(Arc::clone(&server))));
        let opened = self.identity.open(open).map_err(Refused);
        let server_field = self
            .identity
            .own()
            .server
            .map(|server| format!(" server={}", server.address));
        let (stopper, started) = oneshot::channel();
        let mut router = tokio::task::spawn_blocking(move || {
            opened?;
            let router = proxy::start(self.router, self.identity, self.ports, self.kept, of_server.bytes)
                .map_err(Refused)?;
            let _nobody_reads =
                service::print(&(router.ready_line() + &server_field.unwrap_or_default() + "\n"));
            let _has_ended = stopper.send(router.stopper());
            Ok(router.wait())
        });
        let stop = async {
            tokio::select! {
                () = signals.until_stop(&server) => {}
                () = server_ends(&server) => {}
            }
            started.await.into_iter().for_each(|stop| stop());
        };
        let (routed, was_asked) = tokio::select! {
            routed = &mut router => (routed, false),
            () = stop => (router.await, true),
        };
        let routed = routed.unwrap_or_else(|error| Err(Failed(format!("the router has failed: {error}"))));
        let stopped = lock(&server)
            .take()
            .map_or(Ok(()), node::Started::stop)
            .map_err(Failed);
        let ending = routed?.filter(|ending| !was_asked || *ending != Ending::NewAddress);
        stopped.map(|()| ending)
    }

    /// Logs what an operator must know before anything else.
    fn introduce(&self) {
        let Member {
            name, admin, stage, ..
        } = self.identity.own();
        let state = self.state.display();
        match stage {
            Stage::Alone => {
                info!(name, %state, "this machine is a cluster of one. To add machines, give all of them --join")
            }
            _ => info!(name, admin, %state, "this machine is a member of a cluster"),
        }
        let jitter = self.server.as_ref().map(|server| server.ttl_jitter.permille);
        if let Some(permille @ 1..) = jitter {
            let percent = f64::from(permille) / 10.0;
            info!(
                "TTL jitter is on: items expire up to {percent} % early. --ttl-jitter 0 keeps each TTL as the client sent it"
            );
        }
        let ip = self.identity.admin().ip();
        let mut clients = self.ports.clients.iter().map(|address| {
            if address.ip().is_unspecified() {
                ip
            } else {
                address.ip()
            }
        });
        if self.router.auth_file.is_none()
            && let Some(address) = clients.find(|ip| exposure::is_public(*ip))
        {
            warn!(
                %address,
                "this address is public, and needs no authentication: whoever reaches it can read and change all items. \
                 Use a private address with -l, a firewall, or -Y FILE"
            );
        }
    }

    /// Returns the function that starts the server, and puts it into `running`.
    fn opener(&self, mut config: Config, running: Running) -> OpenServer {
        if !self.options.dial_own_server {
            config.callers = proxy::threads(&self.router);
        }
        if self.options.persist.is_none() {
            match directories::in_shared_memory(&self.state, config.memory_limit_bytes) {
                Ok(path) => config.persist = Some(path),
                Err(why) => warn!(
                    "items will not outlast a restart, because {why}. Enlarge /dev/shm, or name a directory with --persist"
                ),
            }
        }
        let keyring = Arc::clone(self.token.keyring());
        Box::new(move |saved| {
            let saved = match saved {
                SavedItems::Serve => node::SavedItems::Serve,
                SavedItems::Flush => node::SavedItems::Flush,
            };
            *lock(&running) = Some(node::start(config, saved, keyring).map_err(|error| error.to_string())?);
            Ok(())
        })
    }
}

async fn server_ends(server: &Running) {
    while !lock(server).as_ref().is_some_and(node::Started::has_ended) {
        sleep(POLL).await;
    }
}

/// The router obeys these signals too, once it has started.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hang_up: signal(SignalKind::hangup())?,
        })
    }

    /// Completes on a signal to stop. Until then, SIGHUP reloads the server's certificates and users.
    async fn until_stop(&mut self, server: &Running) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                _ = self.hang_up.recv() => if let Some(Err(error)) = lock(server).as_ref().map(node::Started::reload) {
                    error!(%error, "SIGHUP: reload failed; the server keeps the former certificates and users");
                },
            }
        }
    }
}
