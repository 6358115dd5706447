//! Starts a pool with replicas and its routers, changes it, and waits for its states.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{
    client::Client,
    eventually,
    fault::{Fault, FaultProxy},
    files,
    fleet::Fleet,
    process::{Process, Program},
    scrape,
};

pub(super) const TIMEOUT: Duration = Duration::from_secs(90);
/// The routers' state lies here, because writes fail if a busy disk saves their pending deletes too late.
const IN_MEMORY: &str = "/dev/shm";
const ZONES: [&str; 3] = ["a", "b", "c"];
const SERVER_ARGS: [&str; 4] = ["-m", "64", "-t", "1"];

/// How the routers learn the servers and the number of replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    /// `--sharded … --copies N`
    Replicas(usize),
    /// `"copies": N` in a file for each router.
    File(usize),
    Replicated,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub program: Program,
    pub layout: Layout,
    pub servers: usize,
    pub routers: usize,
    /// Whether the first of several routers is their coordinator.
    pub has_coordinator: bool,
    /// Whether servers and routers take the zones `a`, `b` and `c` in turn.
    pub has_zones: bool,
    /// Whether each server is behind a [`FaultProxy`].
    pub has_links: bool,
    /// The default is so long that a busy machine causes no timeout.
    pub server_timeout: &'static str,
    pub router_args: &'static [&'static str],
    /// More options for the first start of each server.
    pub server_args: &'static [&'static str],
}

impl Plan {
    pub(super) const fn new(program: Program, layout: Layout, servers: usize) -> Self {
        Self {
            program,
            layout,
            servers,
            routers: 1,
            has_coordinator: true,
            has_zones: false,
            has_links: false,
            server_timeout: "8s",
            router_args: &[],
            server_args: &[],
        }
    }

    /// Three replicas in three zones, each with two servers and a router.
    pub(super) const fn three_zones(program: Program) -> Self {
        Self {
            routers: 3,
            has_zones: true,
            ..Self::new(program, Layout::Replicas(3), 6)
        }
    }

    #[track_caller]
    pub(super) fn start(self) -> Pool {
        let mut pool = Pool {
            plan: self,
            routers: Vec::new(),
            servers: Vec::new(),
            directory: TempDir::new_in(IN_MEMORY)
                .or_else(|_| TempDir::new())
                .expect("a scratch folder"),
        };
        for place in 0..self.servers {
            pool.servers.push(pool.new_server(place, format!("n{place}")));
        }
        for router in 0..self.routers {
            pool.routers.push(pool.new_router(router));
        }
        pool.await_steady(pool.replicas());
        for router in 0..self.routers {
            let mut client = pool.client(router);
            eventually(TIMEOUT, "the router serves", || {
                match client.ask("incr absent 1") {
                    reply if reply == "NOT_FOUND" => Ok(()),
                    reply => Err(reply),
                }
            });
        }
        pool
    }
}

#[derive(Debug)]
pub(super) struct Server {
    pub name: String,
    pub process: Process,
    zone: Option<&'static str>,
    link: Option<FaultProxy>,
}

impl Server {
    /// The address that the routers use.
    fn address(&self) -> SocketAddr {
        self.link.as_ref().map_or(self.process.addr(), FaultProxy::addr)
    }

    pub(super) fn listed(&self) -> String {
        let zone = self.zone.map(|zone| format!("@{zone}")).unwrap_or_default();
        format!("{}={}{zone}", self.name, self.address())
    }

    /// Connects to the server, bypassing the routers.
    #[track_caller]
    pub(super) fn client(&self) -> Client {
        Client::connect(self.process.addr())
    }

    #[track_caller]
    pub(super) fn fault(&self, fault: Fault) {
        self.link.as_ref().expect("the plan has links").set(fault);
    }

    /// Kills the server if it runs, and starts it empty on the same port.
    #[track_caller]
    pub(super) fn restart(&mut self) {
        self.process.kill();
        let program = self.process.program();
        let port = self.process.addr().port().to_string();
        let mut args = [&["-l", "127.0.0.1", "-p", &port], &SERVER_ARGS[..]].concat();
        if program.is_stock() {
            args.extend(["-U", "0", "-u", "root"]);
        }
        self.process = eventually(TIMEOUT, "the server starts on its port", || {
            Process::try_start(program, &args)
        });
    }
}

#[derive(Debug)]
pub(super) struct Pool {
    pub plan: Plan,
    pub routers: Vec<Process>,
    pub servers: Vec<Server>,
    directory: TempDir,
}

impl Pool {
    /// Starts a server for this place in the list. The routers do not know it yet.
    #[track_caller]
    pub(super) fn new_server(&self, place: usize, name: String) -> Server {
        let process = Process::start(self.plan.program, &[&SERVER_ARGS, self.plan.server_args].concat());
        Server {
            name,
            zone: self.zone(place),
            link: self.plan.has_links.then(|| FaultProxy::start(process.addr())),
            process,
        }
    }

    /// Starts a router. It gets the state directory of any earlier router with this number.
    #[track_caller]
    pub(super) fn new_router(&self, router: usize) -> Process {
        let list = self.listed().join(",");
        let replicas = self.replicas().to_string();
        let file = self.file(router).display().to_string();
        let mut args = match self.plan.layout {
            Layout::Replicas(_) => vec!["--sharded", &list, "--copies", &replicas],
            Layout::Replicated => vec!["--replicated", &list],
            Layout::File(replicas) => {
                self.write_file(router, replicas);
                vec!["-c", &file]
            }
        };
        let state = self.directory.path().join(format!("state-{router}"));
        let state = state.display().to_string();
        let timeout = self.plan.server_timeout;
        args.extend(["--state", &state, "-t", "2"]);
        args.extend(["--server-timeout", timeout, "--connect-timeout", "8s"]);
        args.extend(self.zone(router).into_iter().flat_map(|zone| ["--zone", zone]));
        let coordinator = match router {
            0 => "own".to_owned(),
            _ => format!("http://{}", self.routers[0].admin()),
        };
        args.extend(match self.plan.routers {
            // With a lease, a router stops reading when a busy machine has paused it for that long.
            1 => ["--replica-read-lease", "0ms"],
            _ if self.plan.has_coordinator => ["--coordinator", &coordinator],
            _ => ["--replica-read-lease", "60s"],
        });
        args.extend(self.plan.router_args);
        Process::start(Program::Router, &args)
    }

    fn zone(&self, place: usize) -> Option<&'static str> {
        self.plan.has_zones.then_some(ZONES[place % ZONES.len()])
    }

    /// The places of the servers that share their zone with `router`.
    pub(super) fn near(&self, router: usize) -> Vec<usize> {
        let is_near = |place: &usize| self.servers[*place].zone == self.zone(router);
        (0..self.servers.len()).filter(is_near).collect()
    }

    /// The number of replicas in the plan.
    pub(super) fn replicas(&self) -> usize {
        match self.plan.layout {
            Layout::Replicas(replicas) | Layout::File(replicas) => replicas,
            Layout::Replicated => self.servers.len(),
        }
    }

    pub(super) fn listed(&self) -> Vec<String> {
        self.servers.iter().map(Server::listed).collect()
    }

    fn file(&self, router: usize) -> PathBuf {
        self.directory.path().join(format!("router-{router}.json"))
    }

    pub(super) fn write_file(&self, router: usize, replicas: usize) {
        let pool = json!({"servers": self.listed(), "hash": "rendezvous", "copies": replicas});
        let config = json!({"pools": {"main": pool}, "route": "PoolRoute|main"});
        files::replace(&self.file(router), config.to_string());
    }

    #[track_caller]
    pub(super) fn client(&self, router: usize) -> Client {
        Client::connect(self.routers[router].addr())
    }

    #[track_caller]
    pub(super) fn metric(&self, router: usize, name: &str) -> f64 {
        let metrics = scrape::metrics(self.routers[router].admin());
        let sample = format!("{name}{{pool=\"main\"}}");
        *metrics.get(&sample).unwrap_or_else(|| panic!("no {sample}"))
    }

    /// Sends `POST /topology` to a router, which must accept it.
    #[track_caller]
    pub(super) fn post(&self, router: usize, change: &Value) {
        eventually(TIMEOUT, "the router can take a change", || {
            match scrape::post(self.routers[router].admin(), "/topology", &change.to_string()) {
                (200 | 202, _) => Ok(()),
                (503, answer) => Err(answer),
                (status, answer) => panic!("{change}: {status} {answer}"),
            }
        });
    }

    /// Waits until `is_so` holds for `GET /change` at each router.
    #[track_caller]
    pub(super) fn await_change(&self, what: &str, is_so: impl Fn(&Value) -> bool) {
        for router in &self.routers {
            eventually(TIMEOUT, what, || match Fleet::change(router) {
                change if is_so(&change) => Ok(()),
                change => Err(change.to_string()),
            });
        }
    }

    /// Waits until all routers use `self.servers`, no change is in progress, and `copies` copies are full.
    #[track_caller]
    pub(super) fn await_steady(&self, replicas: usize) {
        let named = |server: &Server| (server.name.clone(), server.address().to_string());
        let wanted: BTreeMap<String, String> = self.servers.iter().map(named).collect();
        for router in &self.routers {
            eventually(TIMEOUT, "the router uses the servers and copies", || {
                let (_, body) = scrape::get(router.admin(), "/topology");
                let topology: Value = serde_json::from_str(&body).expect("an answer in JSON");
                let pool = &topology["pools"][0];
                let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
                let servers = pool["servers"].as_array().into_iter().flatten();
                let used = servers.map(|server| (text(&server["name"]), text(&server["address"])));
                let is_so = used.collect::<BTreeMap<_, _>>() == wanted && pool["copies"] == replicas;
                is_so.then_some(()).ok_or(body)
            });
        }
        let full = match (self.plan.layout, replicas) {
            (Layout::Replicas(_) | Layout::File(_), 1) => Value::Null,
            _ => json!({"wanted": replicas, "full": replicas, "filling": [], "unlisted": [], "refusing": []}),
        };
        self.await_change("the pool is steady and full", |change| {
            change["phase"] == "steady" && change["copies"]["main"] == full
        });
    }

    /// Waits until the routers know that a server does not answer. Such a server is neither full nor filling.
    #[track_caller]
    pub(super) fn await_loss(&self) {
        let wanted = self.replicas();
        let lost =
            json!({"wanted": wanted, "full": wanted - 1, "filling": [], "unlisted": [], "refusing": []});
        self.await_change("a copy is lost", |change| change["copies"]["main"] == lost);
    }

    /// Waits until the routers refill this server, and no other.
    #[track_caller]
    pub(super) fn await_filling(&self, place: usize) {
        let filling = json!([self.servers[place].name]);
        self.await_change("the server is filling", |change| {
            change["copies"]["main"]["filling"] == filling
        });
    }
}
