//! A test cluster whose servers and routers can be killed, paused, and cut off from each other or from the
//! coordinator.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    client::Client,
    cluster::Layout,
    etcd::Etcd,
    eventually,
    fault::{Fault, FaultProxy},
    process::{Process, Program},
    scrape,
};

/// The time limit for a process to restart on its old port, on a machine that is busy with other tests.
const START_DEADLINE: Duration = Duration::from_secs(20);
/// The time limit for an orderly stop.
const STOP_DEADLINE: Duration = Duration::from_secs(90);

/// The coordinator through which the routers agree on their server list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Agreement {
    /// No coordinator. There is only one router, or the server list never changes.
    None,
    /// The first router is the coordinator.
    First,
    Etcd,
}

/// How long to wait for a reply on a new connection before assuming that the server is at its connection
/// limit.
const FULL_TIMEOUT: Duration = Duration::from_millis(300);

/// The configuration of a test fleet.
#[derive(Clone, Debug)]
pub struct Plan {
    pub layout: Layout,
    pub server: Program,
    /// Extra flags for each server.
    pub server_args: Vec<String>,
    pub servers: usize,
    pub routers: usize,
    pub agreement: Agreement,
    /// Extra flags for each router.
    pub args: Vec<String>,
}

impl Plan {
    /// In `server_args`, this stands for a directory that only this server uses.
    pub const OWN_DIRECTORY: &str = "{folder}";

    fn args_of_server<'p>(&'p self, directory: &'p Path) -> Vec<&'p str> {
        let more = self.server_args.iter().map(|arg| match arg.as_str() {
            Self::OWN_DIRECTORY => directory.to_str().expect("a plain path"),
            arg => arg,
        });
        ["-m", "64", "-t", "1"].into_iter().chain(more).collect()
    }
}

/// A server behind a fault proxy. The proxy's address stays the same when the server restarts.
#[derive(Debug)]
struct Server {
    process: Process,
    /// The fault proxy between the routers and this server.
    link: FaultProxy,
    directory: PathBuf,
}

#[derive(Debug)]
struct Router {
    process: Option<Process>,
    /// The fault proxy between this router and the coordinator.
    link: Option<FaultProxy>,
    /// The router's client and admin ports. They are assigned at the first start and reused after a restart.
    ports: [u16; 2],
    state: PathBuf,
}

/// Running servers and routers; all end when this is dropped.
#[derive(Debug)]
pub struct Fleet {
    pub plan: Plan,
    routers: Vec<Router>,
    servers: Vec<Server>,
    pub etcd: Option<Etcd>,
    _directory: TempDir,
}

impl Fleet {
    /// Starts the fleet that `plan` describes. The routers use the servers `picked`.
    #[track_caller]
    pub fn start(plan: Plan, picked: &[usize]) -> Self {
        let directory = TempDir::new().expect("a scratch folder");
        let etcd = (plan.agreement == Agreement::Etcd).then(|| Etcd::start().expect("etcd starts"));
        let server = |server| {
            let directory = directory.path().join(format!("server-{server}"));
            let process = Process::start(plan.server, &plan.args_of_server(&directory));
            let link = FaultProxy::start(process.addr());
            Server {
                process,
                link,
                directory,
            }
        };
        let servers = (0..plan.servers).map(server).collect();
        let router = |router| Router {
            process: None,
            link: None,
            ports: [0; 2],
            state: directory.path().join(format!("router-{router}")),
        };
        let mut fleet = Self {
            routers: (0..plan.routers).map(router).collect(),
            servers,
            etcd,
            plan,
            _directory: directory,
        };
        for router in 0..fleet.plan.routers {
            fleet.start_router(router, picked);
        }
        fleet
    }

    /// The servers `picked` as `"n0=…", "n1=…"`, the format of `POST /topology`.
    pub fn listed(&self, picked: &[usize]) -> Vec<String> {
        let one = |server: &usize| format!("n{server}={}", self.servers[*server].link.addr());
        picked.iter().map(one).collect()
    }

    /// Starts a stopped router with its existing state directory, and with the servers `picked` on its command
    /// line.
    #[track_caller]
    pub fn start_router(&mut self, router: usize, picked: &[usize]) {
        self.start_router_with(router, picked, &[]);
    }

    /// Replaces a running router by a new process, which takes over its ports and its state directory.
    #[track_caller]
    pub fn take_over(&mut self, router: usize, picked: &[usize]) {
        let mut old = self.routers[router].process.take().expect("it runs");
        self.start_router_with(router, picked, &["--take-over", &old.admin().to_string()]);
        old.wait(STOP_DEADLINE);
    }

    #[track_caller]
    fn start_router_with(&mut self, router: usize, picked: &[usize], more: &[&str]) {
        let list = self.listed(picked).join(",");
        let store = match self.plan.agreement {
            Agreement::None => None,
            Agreement::First if router == 0 => None,
            Agreement::First => Some(SocketAddr::from(([127, 0, 0, 1], self.routers[0].ports[1]))),
            Agreement::Etcd => self.etcd.as_ref().map(Etcd::addr),
        };
        let this = &mut self.routers[router];
        if let (None, Some(store)) = (&this.link, store) {
            this.link = Some(FaultProxy::start(store));
        }
        let coordinator = match (&this.link, self.plan.agreement) {
            (Some(link), Agreement::Etcd) => format!("etcd://{}", link.addr()),
            (Some(link), _) => format!("http://{}", link.addr()),
            (None, _) => "own".to_owned(),
        };
        let [port, admin] = this.ports.map(|port| port.to_string());
        let admin = format!("127.0.0.1:{admin}");
        let state = this.state.display().to_string();
        let layout = self.plan.layout.flag();
        let mut args = vec![
            "-l",
            "127.0.0.1",
            "-p",
            &port,
            "--admin",
            &admin,
            layout,
            &list,
            "--state",
            &state,
        ];
        if self.plan.agreement != Agreement::None {
            args.extend(["--coordinator", &coordinator]);
        }
        args.extend(["-t", "2"].iter().chain(more));
        args.extend(self.plan.args.iter().map(String::as_str));
        let process = eventually(START_DEADLINE, "the router starts on its port", || {
            Process::try_start(Program::Router, &args)
        });
        this.ports = [process.addr().port(), process.admin().port()];
        this.process = Some(process);
    }

    /// Kills a router with `SIGKILL`.
    pub fn kill_router(&mut self, router: usize) {
        if let Some(mut process) = self.routers[router].process.take() {
            process.kill();
        }
    }

    /// Stops a router with `SIGTERM`, and waits for its end.
    #[track_caller]
    pub fn stop_router(&mut self, router: usize) {
        if let Some(mut process) = self.routers[router].process.take() {
            process.signal(Signal::TERM);
            process.wait(STOP_DEADLINE);
        }
    }

    /// Returns the router's process, if it is running.
    pub fn router(&self, router: usize) -> Option<&Process> {
        self.routers[router].process.as_ref()
    }

    pub fn running(&self) -> impl Iterator<Item = &Process> {
        self.routers.iter().filter_map(|router| router.process.as_ref())
    }

    /// Sets or clears a fault on the link between a router and the coordinator.
    pub fn cut_off(&self, router: usize, fault: Fault) {
        if let Some(link) = &self.routers[router].link {
            link.set(fault);
        }
    }

    /// A server's process. Its address is the direct one, which bypasses the routers' fault proxy.
    pub fn server(&self, server: usize) -> &Process {
        &self.servers[server].process
    }

    pub fn kill_server(&mut self, server: usize) {
        self.servers[server].process.kill();
    }

    /// Stops a server with `SIGTERM`, and waits for its end.
    #[track_caller]
    pub fn stop_server(&mut self, server: usize) {
        let process = &mut self.servers[server].process;
        process.signal(Signal::TERM);
        process.wait(STOP_DEADLINE);
    }

    /// The fault proxy between the routers and a server.
    pub fn link(&self, server: usize) -> &FaultProxy {
        &self.servers[server].link
    }

    /// Restarts a server that has ended, on its old port.
    #[track_caller]
    pub fn restart_server(&mut self, server: usize) {
        let port = self.servers[server].process.addr().port().to_string();
        let directory = self.servers[server].directory.clone();
        let mut args = vec!["-l", "127.0.0.1", "-p", &port];
        args.extend(self.plan.args_of_server(&directory));
        if self.plan.server.is_stock() {
            args.extend(["-U", "0", "-u", "root"]);
        }
        self.servers[server].process = eventually(START_DEADLINE, "the server starts on its port", || {
            Process::try_start(self.plan.server, &args)
        });
    }

    /// Uses up a server's remaining connections and forces the routers to reconnect. The connections stay
    /// taken until the returned clients are dropped.
    pub fn fill_server(&self, server: usize) -> Vec<Client> {
        const MORE_THAN_ANY: usize = 2000;
        let addr = self.server(server).addr();
        let has_room = |client: &mut Client| {
            let asked = client
                .try_send(b"version\r\n")
                .and_then(|()| client.try_read_line());
            asked.is_ok_and(|line| line.starts_with(b"VERSION"))
        };
        let mut taken = Vec::new();
        while taken.len() < MORE_THAN_ANY
            && let Ok(mut client) = Client::try_connect(addr, FULL_TIMEOUT)
            && has_room(&mut client)
        {
            taken.push(client);
        }
        self.servers[server].link.set(Fault::Cut);
        self.mend(server);
        taken
    }

    /// Pauses or resumes a server.
    pub fn freeze_server(&self, server: usize, is_frozen: bool) {
        let process = &self.servers[server].process;
        match is_frozen {
            true => process.freeze(),
            false => process.signal(Signal::CONT),
        }
    }

    /// Sets or clears a fault on the link between one router and one server.
    pub fn fault(&self, router: usize, server: usize, fault: Fault) {
        if let Some(router) = self.router(router) {
            self.servers[server].link.set_of(router.pid(), fault);
        }
    }

    /// Clears the faults on all links to a server.
    pub fn mend(&self, server: usize) {
        self.servers[server].link.set(Fault::None);
    }

    /// The router's `GET /change` response, which describes the resize in progress.
    #[track_caller]
    pub fn change(router: &Process) -> Value {
        let (_, body) = scrape::get(router.admin(), "/change");
        serde_json::from_str(&body).expect("an answer in JSON")
    }
}
