//! `hearth serve`: starts a server and then a router, and stops them in the opposite order.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::time::Duration;

use admin_api::build;
use admin_api::change::Change;
use admin_api::member::{Member, Server, Stage};
use cache_node::embedded::internal::{self as node, SavedItems};
use router::OwnZone;
use router::embedded::internal::{self as proxy, Host};
use service::admin::Token;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::ask::Asker;
use crate::error::Error::{self, Failed, Refused};
use crate::membership::{Membership, log_new, not_joined};
use crate::options::{self, ADMIN_PORT, Options};
use crate::place::Place;
use crate::saved::{Saved, StateDirectory};
use crate::{address, directories, founding, parts};

/// How often a member checks that its machine still has its address, or what its start waits for.
const POLL: Duration = Duration::from_secs(2);
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// Why a member has stopped in good order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Asked,
    NewAddress,
}

pub(crate) fn main(options: &Options) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let ended = runtime.map_err(failed("start a runtime")).and_then(|runtime| {
        let ended = runtime.block_on(async { Prepared::new(options).await?.serve().await });
        // Do not wait for a name lookup that has timed out.
        runtime.shutdown_background();
        ended
    });
    let error = match ended {
        Ok(End::Asked) => return ExitCode::SUCCESS,
        Ok(End::NewAddress) => failed("start again at the new address")(start_again()),
        Err(error) => error,
    };
    eprintln!("hearth: {error}");
    error.exit_code()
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
    state: StateDirectory,
    /// The `--join` under which the router has saved a state that no longer applies.
    dissolved: Option<Vec<String>>,
    saved: Saved,
    asker: Asker,
    own: Member,
    server: Option<node::Line>,
    router: proxy::Line,
}

impl<'o> Prepared<'o> {
    async fn new(options: &'o Options) -> Result<Self, Error> {
        options.check().map_err(Refused)?;
        let token = options.admin_token.as_deref().map(Token::new).transpose();
        let token = token.map_err(|why| Refused(format!("--admin-token: {why}")))?;
        let name = options.name.clone().map_or_else(host_name, Ok)?;
        let path = (options.state.clone()).or_else(|| directories::state(|name| std::env::var_os(name)));
        let path =
            path.ok_or_else(|| Refused("HOME is not set: name a directory with --state".to_owned()))?;
        let state = StateDirectory::lock(&path)?;
        let (join, mut former) = (options.join(), state.read()?);
        if join.is_empty() && former.as_ref().is_some_and(|former| former.cluster.is_some()) {
            return Err(Refused(format!(
                "this machine is a member of a cluster, and would serve stale values alone: add --join {}. \
                 To leave for good, run `hearth remove {name}` on another machine, and empty {}",
                former.map(|former| former.join.join(",")).unwrap_or_default(),
                path.display()
            )));
        }
        let dissolved = former.take_if(|former| former.join.is_empty() != join.is_empty());
        let admin = own_address(options, former.as_ref()).await?;
        let asker = Asker {
            own: admin.to_string(),
            token,
        };
        let join = checked_join(&asker, join, former.as_ref()).await?;
        let mut saved = former.unwrap_or_else(|| Saved::new(admin, Vec::new()));
        (saved.admin, saved.join) = (admin, join);

        let server = (!options.no_server).then(|| parts::server(options, admin.ip()));
        let server = server.transpose().map_err(Refused)?;
        let of_router = state.of_router(&saved.join);
        let mut router = parts::router(options, (&name, admin), &of_router, &saved.join).map_err(Refused)?;
        let own = describe(options, name, &saved, server.as_ref(), &router);
        let copies = if own.stage == Stage::Alone { 1 } else { own.copies };
        parts::set_pool(&mut router, own.server.as_ref(), admin.ip(), copies);
        router.check().map_err(Refused)?;
        expect_free_ports(admin, server.as_ref(), router.options())?;
        router.log_to_stderr().map_err(Refused)?;
        if options.no_server && saved.cluster.is_none() {
            await_pool(&asker, &own, &saved.join).await;
        }
        Ok(Self {
            options,
            state,
            dissolved: dissolved.map(|former| former.join),
            saved,
            asker,
            own,
            server,
            router,
        })
    }

    async fn serve(mut self) -> Result<End, Error> {
        let mut signals = Signals::new().map_err(failed("receive signals"))?;
        self.introduce();
        let other_bytes = self
            .server
            .as_ref()
            .map_or(0, |server| server.config.memory_limit_bytes);
        let server = self.start_server()?;
        let (admin, join) = (self.saved.admin, self.options.join());
        let server_field = self
            .own
            .server
            .as_ref()
            .map(|server| format!(" server={}", server.address));
        let (is_alone, (report, member)) = (join.is_empty(), watch::channel(self.own));
        let host = Host {
            member,
            routes: founding::routes(report.clone(), self.asker.clone(), join.clone()),
            local_admin: local_admin(admin),
            other_bytes,
        };
        let membership = Membership::new(self.asker, report, &self.state, self.saved, join);
        let (stopper, started) = oneshot::channel();
        let mut router = tokio::task::spawn_blocking(move || {
            let router = self.router.start(host).map_err(Refused)?;
            let _nobody_reads =
                service::print(&(router.ready_line() + &server_field.unwrap_or_default() + "\n"));
            let _has_ended = stopper.send(router.stopper());
            router.wait().map_err(Failed)
        });
        let mut end = End::Asked;
        let stop = async {
            end = tokio::select! {
                () = signals.until_stop(server.as_ref()) => End::Asked,
                () = server_ends(server.as_ref()) => End::Asked,
                () = address_changes(self.options, admin.ip()), if !is_alone => End::NewAddress,
                never = membership.run(), if !is_alone => match never {},
            };
            started.await.into_iter().for_each(|stop| stop());
        };
        let routed = tokio::select! {
            routed = &mut router => routed,
            () = stop => router.await,
        };
        let routed = routed.unwrap_or_else(|error| Err(Failed(format!("the router has failed: {error}"))));
        let stopped = server.map_or(Ok(()), node::Started::stop).map_err(Failed);
        routed.and(stopped).map(|()| end)
    }

    /// Logs what an operator must know before anything else.
    fn introduce(&self) {
        let (Member { name, admin, .. }, state) = (&self.own, self.state.path().display());
        match self.own.stage {
            Stage::Alone => {
                info!(name, %state, "this machine is a cluster of one. To add machines, give all of them --join")
            }
            _ => info!(name, admin, %state, "this machine is a member of a cluster"),
        }
        let jitter = self
            .server
            .as_ref()
            .map(|server| server.config.ttl_jitter.permille);
        if let Some(permille @ 1..) = jitter {
            let percent = f64::from(permille) / 10.0;
            info!(
                "TTL jitter is on: items expire up to {percent} % early. --ttl-jitter 0 keeps each TTL as the client sent it"
            );
        }
        let (ip, router) = (self.saved.admin.ip(), self.router.options());
        let server_is_open =
            self.server.is_some() && self.options.auth_file.is_none() && self.options.tls_ca.is_none();
        let clients = if router.listen.is_unspecified() {
            ip
        } else {
            router.listen
        };
        let exposed = [(ip, server_is_open), (clients, router.auth_file.is_none())];
        if let Some((address, _)) = exposed
            .iter()
            .find(|(ip, is_open)| *is_open && address::is_public(*ip))
        {
            warn!(
                %address,
                "this address is public, and needs no authentication: whoever reaches it can read and change all items. \
                 Use a private address with --advertise and -l, a firewall, or -Y FILE"
            );
        }
    }

    /// Saves the member's state, and starts its server.
    fn start_server(&mut self) -> Result<Option<node::Started>, Error> {
        let path = self.state.path().display().to_string();
        let unwritable = |error| Refused(format!("cannot write to the state directory {path}: {error}"));
        if let Some(join) = &self.dissolved {
            self.state.forget_router(join).map_err(unwritable)?;
            if join.is_empty() {
                warn!(
                    "this machine was a cluster of one, and now has --join: that cluster is dissolved, and its server emptied"
                );
            }
        }
        self.state.write(&self.saved).map_err(unwritable)?;
        let (Some(mut line), Some(server)) = (self.server.take(), &self.own.server) else {
            return Ok(None);
        };
        if self.options.persist.is_none() {
            match directories::in_shared_memory(self.state.path(), line.config.memory_limit_bytes) {
                Ok(path) => line.config.persist = Some(path),
                Err(why) => warn!(
                    "items will not outlast a restart, because {why}. Enlarge it, or name a directory with --persist"
                ),
            }
        }
        // Routers know a server's missed writes by its address. Items from any other past may be stale.
        let is_in_place = (self.saved.place.as_ref()).is_some_and(|place| place.address == server.address);
        let started = line.start(if is_in_place {
            SavedItems::Serve
        } else {
            SavedItems::Flush
        });
        let started = started.map_err(|error| Refused(error.to_string()))?;
        if self.own.stage == Stage::Alone {
            let (name, address) = (server.name.clone(), server.address.clone());
            self.saved.place = Some(Place { name, address });
            if let Err(error) = self.state.write(&self.saved) {
                let _first_error_counts = started.stop();
                return Err(unwritable(error));
            }
        }
        Ok(Some(started))
    }
}

fn host_name() -> Result<String, Error> {
    let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
    options::name(&name).map_err(|why| {
        Refused(format!(
            "the host name {name:?} cannot name a member, because {why}: add --name"
        ))
    })
}

/// The admin address. A machine that has run before waits for its network, which may come late in a boot.
async fn own_address(options: &Options, former: Option<&Saved>) -> Result<SocketAddr, Error> {
    let (join, former) = (options.join(), former.map(|former| former.admin.ip()));
    let mut has_said = false;
    loop {
        let found = match options.advertise {
            Some(given) => address::is_own(given.ip()).then_some(given),
            None if join.is_empty() => Some((LOOPBACK, ADMIN_PORT).into()),
            None => {
                address::towards(&address::resolve(&join).await, former).map(|ip| (ip, ADMIN_PORT).into())
            }
        };
        let why = match (found, options.advertise) {
            (Some(found), _) => return Ok(found),
            (None, Some(given)) => format!(
                "--advertise {}: this machine does not have that address",
                given.ip()
            ),
            (None, None) => "no machine of --join has a name that resolves, and a route from here".to_owned(),
        };
        if former.is_none() || options.advertise.is_some_and(|given| Some(given.ip()) != former) {
            return Err(Refused(format!(
                "{why}. Check the option, and compare `ip address`"
            )));
        }
        if !std::mem::replace(&mut has_said, true) {
            eprintln!("hearth: waiting for the network, because {why}");
        }
        sleep(POLL).await;
    }
}

/// The machines at which the router may look for its cluster. A new `--join` must not lead it into another one.
async fn checked_join(
    asker: &Asker,
    mut join: Vec<String>,
    former: Option<&Saved>,
) -> Result<Vec<String>, Error> {
    if join.is_empty() || former.is_some_and(|former| former.join == join) {
        return Ok(join);
    }
    let survey = asker.survey(&join).await;
    let Some((former, cluster)) = former.and_then(|former| Some((former, former.cluster.as_ref()?))) else {
        let problem = survey.several_clusters();
        return problem.map_or(Ok(join), |it| Err(Refused(format!("{}. {}", it.what, it.cure))));
    };
    join.retain(|address| survey.foreign(cluster).all(|(foreign, _)| foreign != address));
    Ok(if join.is_empty() {
        former.join.clone()
    } else {
        join
    })
}

/// Waits until a machine of `join` has a pool. The first router of a new cluster stores its own list of servers, which
/// must not be that of a machine without one.
async fn await_pool(asker: &Asker, own: &Member, join: &[String]) {
    let mut logged = Vec::new();
    loop {
        let survey = asker.survey(join).await;
        for partner in survey.partners() {
            let change = asker.get_at::<Change>(&partner.admin, "/change").await;
            if change.is_ok_and(|change| change.doubt().is_none()) {
                return;
            }
        }
        let problems = survey.problems(own);
        log_new(&problems, &logged);
        logged = problems;
        sleep(POLL).await;
    }
}

fn describe(
    options: &Options,
    name: String,
    saved: &Saved,
    server: Option<&node::Line>,
    router: &proxy::Line,
) -> Member {
    let zone = match &router.options().zone {
        Some(OwnZone::Named(zone)) => zone.clone(),
        _ => name.to_ascii_lowercase(),
    };
    let server = server.and_then(|line| line.config.listen.first()).map(|listen| {
        build!(Server {
            name: saved.place.as_ref().map_or(&name, |place| &place.name).clone(),
            address: listen.address.to_string(),
            zone,
            uses_tls: options.tls_ca.is_some(),
        })
    });
    let stage = match saved.cluster {
        _ if saved.join.is_empty() => Stage::Alone,
        Some(_) => Stage::Joined,
        None => Stage::Waiting,
    };
    let is_new = stage != Stage::Alone && server.is_some() && saved.place.is_none();
    build!(Member {
        id: saved.id.clone(),
        admin: saved.admin.to_string(),
        stage,
        cluster: saved.cluster.clone(),
        server,
        copies: options.copies.into(),
        problems: Vec::from_iter(is_new.then(|| not_joined(&name, ""))),
        name,
    })
}

/// The admin address at which the operator's commands look by default.
fn local_admin(admin: SocketAddr) -> Option<SocketAddr> {
    (!admin.ip().is_loopback()).then_some((LOOPBACK, admin.port()).into())
}

fn expect_free_ports(
    admin: SocketAddr,
    server: Option<&node::Line>,
    router: &router::Options,
) -> Result<(), Error> {
    let for_clients = "If memcached still runs, stop it: `systemctl disable --now memcached`. \
                       The same goes for hearth-cache-node. To run both for a while, choose another port with -p";
    let for_admin =
        "Stop the other router or member on this machine, or choose another port with --advertise IP:PORT";
    let for_server =
        "Find the process with `ss -lntp` and stop it, or choose another port with --server-args '-p PORT'";
    let clients = SocketAddr::new(router.listen, router.port);
    let ports = [
        (router.listen_sock_fd.is_empty().then_some(clients), for_clients),
        (Some(admin), for_admin),
        (local_admin(admin), for_admin),
        (
            server.and_then(|line| Some(line.config.listen.first()?.address)),
            for_server,
        ),
    ];
    for (address, fix) in ports
        .into_iter()
        .filter_map(|(address, fix)| Some((address?, fix)))
    {
        if TcpListener::bind(address).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
            return Err(Refused(format!("another process listens on {address}. {fix}")));
        }
    }
    Ok(())
}

/// Completes when the machine has another address in place of `ip`, as after a new lease from DHCP.
async fn address_changes(options: &Options, ip: IpAddr) {
    loop {
        sleep(POLL).await;
        if options.advertise.is_none()
            && !address::is_own(ip)
            && let Some(new) = address::towards(&address::resolve(&options.join()).await, Some(ip))
            && !new.is_loopback()
        {
            return warn!(former = %ip, %new, "this machine has a new address: the member restarts");
        }
    }
}

async fn server_ends(server: Option<&node::Started>) {
    while !server.is_some_and(node::Started::has_ended) {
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
    async fn until_stop(&mut self, server: Option<&node::Started>) {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return,
                _ = self.interrupt.recv() => return,
                _ = self.hang_up.recv() => if let Some(Err(error)) = server.map(node::Started::reload) {
                    error!(%error, "SIGHUP: reload failed; the server keeps the former certificates and users");
                },
            }
        }
    }
}
