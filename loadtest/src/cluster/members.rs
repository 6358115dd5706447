//! Runs a scenario's nodes as members of `hearth serve`, each at a loopback address of its own.

use std::cell::RefCell;
use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin_api::change::Change;
use admin_api::topology::Topology;
use service::admin::Token;

use super::process::Process;
use super::{Body, Cluster, ClusterError, http, options};
use crate::clock;
use crate::fleet::Fleet;
use crate::scenario::{Nodes, RouterSpec};

/// How long a member may take for a step, and how often it is asked.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);

/// What the members of a run have in common.
#[derive(Debug)]
pub(super) struct Members {
    program: PathBuf,
    /// The middle bytes of their addresses, so that runs do not meet each other.
    network: [u8; 2],
    client_port: u16,
    server_port: u16,
    admin_port: u16,
    token_file: PathBuf,
    token: Token,
    /// The commands `hearth remove` that were started.
    removals: RefCell<Vec<Process>>,
}

fn failed(what: &str, why: impl ToString) -> ClusterError {
    ClusterError::Node {
        node: what.to_owned(),
        source: io::Error::other(why.to_string()),
    }
}

impl Members {
    pub(super) fn new(logs: &Path) -> Result<Self, ClusterError> {
        let own = std::env::current_exe().map_err(ClusterError::Logs)?;
        // `loadtest` has no command `serve`.
        let program = match own.file_name().is_some_and(|name| name == crate::program::BUILT) {
            true => own.with_file_name("hearth"),
            false => own,
        };
        if !program.is_file() {
            return Err(ClusterError::Impossible {
                action: "a run of members",
                needs: "the binary `hearth`. Run the scenario with it, or add --dry-run",
            });
        }
        let token_file = logs.join("admin-token");
        let prepare = || {
            let mut options = OpenOptions::new();
            let mut file =
                atomic_file::private::open(&token_file, options.write(true).create(true).truncate(true))?;
            write!(file, "{:032x}", rand::random::<u128>())?;
            // The listeners exist together, so their ports differ.
            let [a, b, c] = [(); 3].map(|()| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
            let a = a?;
            let b = b?;
            let c = c?;
            Ok([
                a.local_addr()?.port(),
                b.local_addr()?.port(),
                c.local_addr()?.port(),
            ])
        };
        let [client_port, server_port, admin_port] = prepare().map_err(ClusterError::Logs)?;
        Ok(Self {
            program,
            network: [rand::random_range(1..=254), rand::random()],
            client_port,
            server_port,
            admin_port,
            token: Token::new(&token_file)?,
            token_file,
            removals: RefCell::default(),
        })
    }

    /// The token, if `address` is that of a member's server.
    pub(super) fn token_for(&self, address: SocketAddr) -> Option<Token> {
        (address.port() == self.server_port).then(|| self.token.clone())
    }

    fn at(&self, number: usize, port: u16) -> SocketAddr {
        let host = u8::try_from(number + 1).unwrap_or(u8::MAX);
        SocketAddr::from(([127, self.network[0], self.network[1], host], port))
    }

    async fn ask(&self, number: usize, method: &str, path: &str) -> Result<String, ClusterError> {
        let admin = self.at(number, self.admin_port).to_string();
        let body = if method == "GET" { "" } else { "{}" };
        Ok(http::request(method, &admin, path, body, Some(&self.token)).await?)
    }

    /// Repeats a request until its answer `is_right`. `what` completes "the members did not …".
    async fn until(
        &self,
        number: usize,
        (method, path): (&str, &str),
        what: &str,
        is_right: impl Fn(&str) -> Result<bool, ClusterError>,
    ) -> Result<(), ClusterError> {
        let began = clock::now();
        loop {
            let answer = self.ask(number, method, path).await;
            if answer.as_deref().map_or(Ok(false), &is_right)? {
                return Ok(());
            } else if began.elapsed() > TIMEOUT {
                let last = answer
                    .err()
                    .map_or_else(String::new, |error| format!(": {error}"));
                let why = format!("the members did not {what} within a minute{last}");
                return Err(failed(&format!("node{}", number + 1), why));
            }
            tokio::time::sleep(POLL).await;
        }
    }

    pub(super) async fn until_ready(&self, number: usize) -> Result<(), ClusterError> {
        self.until(number, ("GET", "/readyz"), "become ready", |_| Ok(true))
            .await
    }

    /// Creates the cluster from the first `count` members.
    pub(super) async fn found(&self, count: usize) -> Result<(), ClusterError> {
        self.until(0, ("POST", "/member/init"), "found a cluster", |_| Ok(true))
            .await?;
        for number in 0..count {
            self.until_ready(number).await?;
            let has_all = |text: &str| Ok(names(text).len() == count);
            self.until(number, ("GET", "/topology"), "all join", has_all)
                .await?;
            self.until(number, ("GET", "/change"), "settle", |text| Ok(is_over(text)))
                .await?;
        }
        Ok(())
    }
}

/// The names of the servers in an answer to `GET /topology`.
fn names(text: &str) -> Vec<String> {
    let pools = serde_json::from_str::<Topology>(text).unwrap_or_default().pools;
    let servers = pools.into_iter().flat_map(|pool| pool.servers);
    servers.map(|server| server.name).collect()
}

fn is_over(change: &str) -> bool {
    serde_json::from_str::<Change>(change).is_ok_and(|change| change.is_over())
}

impl Cluster {
    /// The address for the clients of a node, if it is a member.
    pub(crate) fn client_address(&self, number: usize) -> Option<SocketAddr> {
        let members = self.members.as_ref()?;
        Some(members.at(number, members.client_port))
    }

    /// Starts a member, and returns the address of its server.
    pub(super) async fn start_member(
        &self,
        members: &Members,
        name: &str,
    ) -> Result<(SocketAddr, Body), ClusterError> {
        let known = self.nodes.iter().position(|node| node.name == name);
        let number = known.unwrap_or(self.nodes.len());
        let admin = members.at(number, members.admin_port);
        let server = members.at(number, members.server_port);
        let (Nodes::Started(founders), Some(RouterSpec::Started(routers))) =
            (&self.spec.nodes, &self.spec.router)
        else {
            unreachable!("the run starts its members");
        };
        let join = (0..self.nodes.len().max(*founders))
            .map(|other| members.at(other, members.admin_port).to_string());
        let mut of_server = options::of_server(&self.spec, self.needs.ttl_jitter);
        of_server.push(format!("-p{}", members.server_port));
        let path = |path: &Path| path.display().to_string();
        let persist = self.needs.memory_kept.then(|| path(&self.memory_directory(name)));
        let options = [
            ("name", name.to_owned()),
            ("join", Vec::from_iter(join.take(64)).join(",")),
            ("advertise", admin.to_string()),
            ("listen", admin.ip().to_string()),
            ("port", members.client_port.to_string()),
            ("admin-token", path(&members.token_file)),
            ("copies", self.spec.copies.to_string()),
            ("state", path(&self.file_of(name, "state"))),
            ("persist", persist.unwrap_or_else(|| "off".to_owned())),
            ("router-args", options::of_router(routers).join(" ")),
            ("server-args", of_server.join(" ")),
        ];
        let options = options
            .iter()
            .map(|(option, value)| format!("--{option}={value}"));
        let args = Vec::from_iter(["serve".to_owned()].into_iter().chain(options));
        let log = self.file_of(name, "log");
        let process = Process::start_hearth(&members.program, &args, &log, admin).await?;
        Ok((server, Body::Process(process)))
    }

    /// A member that runs, and that the fleet keeps.
    fn staying(&self, fleet: &Fleet) -> usize {
        let mut members = fleet.members().into_iter();
        members.find(|number| self.nodes[*number].is_up()).unwrap_or(0)
    }

    /// Waits until new members have joined by themselves, and begins to remove those that the fleet lacks.
    pub(super) async fn set_members(&self, members: &Members, fleet: &Fleet) -> Result<(), ClusterError> {
        let asked = self.staying(fleet);
        let log = self.logs.join("remove.log");
        let wanted = Vec::from_iter(
            fleet
                .members()
                .into_iter()
                .map(|number| self.nodes[number].name.clone()),
        );
        let mut leaving = names(&members.ask(asked, "GET", "/topology").await?);
        leaving.retain(|name| !wanted.contains(name));
        if !leaving.is_empty() {
            let admin = members.at(asked, members.admin_port);
            let target = [
                format!("--router={admin}"),
                format!("--admin-token={}", members.token_file.display()),
            ];
            let args = [&["remove".to_owned(), "--yes".to_owned()][..], &target, &leaving].concat();
            let removal = Process::start_hearth(&members.program, &args, &log, admin).await?;
            members.removals.borrow_mut().push(removal);
        }
        let is_done = |text: &str| {
            if members.removals.borrow_mut().iter_mut().any(Process::has_failed) {
                return Err(failed(
                    &leaving.join(", "),
                    format!("`hearth remove` has failed: see {}", log.display()),
                ));
            }
            let names = names(text);
            Ok(names.len() == wanted.len() && wanted.iter().all(|name| names.contains(name)))
        };
        members
            .until(asked, ("GET", "/topology"), "begin the resize", is_done)
            .await?;
        for number in fleet
            .members()
            .into_iter()
            .filter(|number| self.nodes[*number].is_up())
        {
            members.until_ready(number).await?;
        }
        Ok(())
    }

    /// Whether a removal or a migration goes on.
    pub(super) async fn are_members_changing(&self, members: &Members) -> Result<bool, ClusterError> {
        if members.removals.borrow_mut().iter_mut().any(Process::is_running) {
            return Ok(true);
        }
        match self.nodes.iter().position(super::Node::is_up) {
            Some(number) => Ok(!is_over(&members.ask(number, "GET", "/change").await?)),
            None => Ok(false),
        }
    }
}
