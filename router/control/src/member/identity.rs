//! The start of a member: who it is, which address it takes, and whether its saved items are current.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use admin_api::member::{Code, Member, Problem, Server, Stage};
use cluster_link::Key;
use decisions::membership::{Choice, Entry, Place, choose};
use decisions::role::{Presence, Security};
use host::disk::Disk;
use service::admin::Token;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{info, warn};

use super::neighbours::Surveyor;
use super::saved::Saved;
use proxy::upstream::own_server::OwnServer;

/// The only pool of a member.
pub(super) const POOL: &str = "main";
/// How often a start checks what it waits for.
const POLL: Duration = Duration::from_millis(500);

/// What the command line says about a member.
#[derive(Debug, Clone)]
pub struct Wishes {
    pub name: String,
    /// The words of `--join`, each as `HOST:PORT`.
    pub join: Vec<String>,
    pub advertise: Option<SocketAddr>,
    /// The admin port without `advertise`.
    pub admin_port: u16,
    pub state: PathBuf,
    pub replicas: usize,
    pub security: Security,
}

/// What a start does with the items that the server has saved.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SavedItems {
    Serve,
    Flush,
}

/// Starts the member's server.
pub type OpenServer = Box<dyn FnOnce(SavedItems) -> Result<(), String> + Send>;

/// Why a member stops without being asked to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    /// It must start again.
    NewAddress,
    Failed(String),
}

/// A member that is about to start. Until it [opens](Self::open), it has changed nothing.
pub struct Identity {
    pub(super) wishes: Wishes,
    pub(super) surveyor: Surveyor,
    pub(super) disk: Disk,
    pub(super) admin: SocketAddr,
    pub(super) join: Vec<Entry>,
    /// Whether the address needs no proof that it leads to the other members.
    pub(super) is_proven: bool,
    pub(super) saved: Saved,
    /// What the file has.
    pub(super) written: Option<Saved>,
    /// Whether the member has got or lost its `--join` since its last start, so that its router's state no longer applies.
    is_dissolved: bool,
    pub presence: watch::Sender<Presence>,
    pub(super) open_server: Option<OpenServer>,
    pub own_server: Option<Arc<dyn OwnServer>>,
    pub ending: Arc<OnceLock<Ending>>,
}

/// The problem of a member whose server has no place yet, or not at its present address.
pub(super) fn not_joined(name: &str, why: &str) -> Problem {
    Problem::new(
        Code::NotJoined,
        format!("the server of {name} has not taken its place in the pool yet{why}"),
        "It does that by itself when no other change runs. If this lasts, fix the other problems.",
    )
}

pub(super) fn log_new(problems: &[Problem], logged: &[Problem]) {
    for Problem { code, what, cure, .. } in problems.iter().filter(|problem| !logged.contains(problem)) {
        match code {
            Code::NoCluster | Code::NotJoined | Code::AddressUnproven => {
                info!(event = code.name(), "{what}. {cure}")
            }
            _ => warn!(event = code.name(), "{what}. {cure}"),
        }
    }
}

pub(super) fn addresses_of(join: &[Entry]) -> Vec<String> {
    join.iter()
        .flat_map(|entry| &entry.addresses)
        .map(ToString::to_string)
        .collect()
}

/// What a member's identity decides about its router.
#[derive(Debug)]
pub struct RouterStart {
    /// The admin addresses at which it looks for the coordinator. `None` for a member that is alone.
    pub members: Option<Vec<String>>,
    pub admin: SocketAddr,
    pub state: PathBuf,
    pub replicas: usize,
    /// The pool. It counts only if this member is alone or founds the cluster.
    pub servers: Vec<String>,
}

impl Identity {
    /// Reads the state directory, and waits for the network, which may come late in a boot. `tell` gets what it waits for.
    pub async fn find(wishes: Wishes, token: Option<Token>, tell: impl FnMut(&str)) -> Result<Self, String> {
        Self::find_with(wishes, Surveyor::new(token), tell).await
    }

    pub async fn find_with(
        wishes: Wishes,
        surveyor: Surveyor,
        tell: impl FnMut(&str),
    ) -> Result<Self, String> {
        let disk = Disk::start().map_err(|error| format!("cannot start a thread: {error}"))?;
        let written = Saved::read(disk.files(), &wishes.state)?;
        if let Some(member) = written
            .as_ref()
            .filter(|saved| wishes.join.is_empty() && saved.cluster.is_some())
        {
            return Err(format!(
                "this machine is a member of a cluster, and would serve stale values alone: add --join {}. \
                 To leave for good, run `hearth remove {}` on another machine, and empty {}",
                member.join.join(","),
                wishes.name,
                wishes.state.display()
            ));
        }
        let former = written
            .clone()
            .filter(|saved| saved.join.is_empty() == wishes.join.is_empty());
        if let Some(token) = surveyor.token().filter(|_| !wishes.join.is_empty()) {
            let saved = former.iter().flat_map(|saved| &saved.keys);
            (token.keyring()).keep_former(saved.filter_map(|key| Key::of_saved(key)));
        }
        let (join, admin, is_proven) = await_address(&wishes, &surveyor, former.as_ref(), tell).await;
        let identity = Self {
            is_dissolved: written.is_some() && former.is_none(),
            saved: former.unwrap_or_else(|| Saved::new(admin)),
            presence: watch::Sender::default(),
            open_server: None,
            own_server: None,
            ending: Arc::default(),
            wishes,
            surveyor,
            disk,
            admin,
            join,
            is_proven,
            written,
        };
        identity.describe(None);
        // The router would follow the first of them that answers.
        if identity.saved.cluster.is_none()
            && let Some(Problem { what, cure, .. }) = identity.survey().await.several_clusters()
        {
            return Err(format!("{what}. {cure}"));
        }
        let security = identity.wishes.security;
        if let Some(cluster) = &identity.saved.cluster
            && identity.saved.security.is_some_and(|saved| saved != security)
            && let Some(why) = identity.survey().await.unfit_security(cluster, security)
        {
            return Err(why);
        }
        Ok(identity)
    }

    fn survey(&self) -> impl Future<Output = decisions::membership::Survey> + use<> {
        let surveyor = self.surveyor.clone();
        let own = self.own();
        let join = self.wishes.join.clone();
        async move {
            surveyor
                .survey(&own, &surveyor.resolve(&join).await, BTreeSet::new())
                .await
        }
    }

    pub const fn admin(&self) -> SocketAddr {
        self.admin
    }

    pub fn own(&self) -> Member {
        self.presence.borrow().member.clone()
    }

    pub(super) fn router_state(&self, is_alone: bool) -> PathBuf {
        self.wishes.state.join(if is_alone { "alone" } else { "router" })
    }

    /// Sets what the member says of itself. `server` needs no name.
    pub fn describe(&self, mut server: Option<Server>) {
        let Wishes { name, join, .. } = &self.wishes;
        let saved = &self.saved;
        if let Some(server) = &mut server {
            (server.name).clone_from(saved.place.as_ref().map_or(name, |place| &place.name));
        }
        let stage = match saved.cluster {
            _ if join.is_empty() => Stage::Alone,
            Some(_) => Stage::Joined,
            None => Stage::Waiting,
        };
        let is_new = stage != Stage::Alone && server.is_some() && saved.place.is_none();
        self.presence.send_replace(Presence {
            member: Member {
                id: saved.id.clone(),
                name: name.clone(),
                admin: self.admin.to_string(),
                stage,
                cluster: saved.cluster.clone(),
                server,
                copies: self.wishes.replicas,
                problems: Vec::from_iter(is_new.then(|| not_joined(name, ""))),
                ..Default::default()
            },
            placed_at: saved.place.as_ref().map(|place| place.address.clone()),
            security: Some(self.wishes.security),
            ..Presence::default()
        });
    }

    /// What the router of this member starts with. A member without a server takes the servers of the cluster, and waits
    /// until there is one.
    pub async fn router_start(&self) -> RouterStart {
        let is_alone = self.wishes.join.is_empty();
        let mut named = addresses_of(&self.join);
        named.push(self.admin.to_string());
        let servers = match self.own().server {
            Some(server) => vec![server.entry()],
            None => Vec::from_iter(self.await_servers().await),
        };
        RouterStart {
            members: (!is_alone).then_some(named),
            admin: self.admin,
            state: self.router_state(is_alone),
            replicas: if is_alone { 1 } else { self.wishes.replicas },
            servers,
        }
    }

    /// Whether [`router_start`](Self::router_start) would have to wait for a cluster.
    pub async fn lacks_servers(&self) -> bool {
        self.own().server.is_none() && self.find_servers().await.is_err()
    }

    /// The servers of the cluster, or why none is known.
    async fn find_servers(&self) -> Result<BTreeSet<String>, Vec<Problem>> {
        let saved = crate::Saved::load(self.disk.files(), Some(&self.router_state(false)));
        if let Some(servers) = saved.servers_of(POOL) {
            return Ok(servers);
        }
        let survey = self.survey().await;
        let found = survey
            .proven()
            .find(|(.., report)| report.has_records && !report.servers.is_empty());
        match found {
            Some((.., report)) => Ok(report.servers.clone()),
            None => Err(survey.problems(&self.own())),
        }
    }

    async fn await_servers(&self) -> BTreeSet<String> {
        let mut logged = Vec::new();
        loop {
            let problems = match self.find_servers().await {
                Ok(servers) => return servers,
                Err(problems) => problems,
            };
            log_new(&problems, &logged);
            logged = problems;
            sleep(POLL).await;
        }
    }

    /// Starts the server and saves the member's state, unless its address still needs a proof. Its router does that later.
    pub fn open(&mut self, server: Option<OpenServer>) -> Result<(), String> {
        self.open_server = server;
        if self.is_dissolved {
            let was_alone = !self.wishes.join.is_empty();
            match self.disk.files().remove_folder(&self.router_state(was_alone)) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(self.unwritable(&error));
                }
                _ if was_alone => warn!(
                    "this machine was a cluster of one, and now has --join: that cluster is dissolved, and its server emptied"
                ),
                _ => {}
            }
        }
        if self.is_proven { self.settle() } else { Ok(()) }
    }

    fn unwritable(&self, error: &std::io::Error) -> String {
        format!(
            "cannot write to the state directory {}: {error}",
            self.wishes.state.display()
        )
    }

    /// Takes the address for good.
    pub(super) fn settle(&mut self) -> Result<(), String> {
        let server = self.own().server;
        let name = &self.wishes.name;
        let saved = &mut self.saved;
        let has_moved = saved.admin.ip() != self.admin.ip();
        // Routers know a server's missed writes by its address. Items from any other past may be stale.
        let places = saved.place.as_ref().zip(server.as_ref());
        let is_in_place = !has_moved && places.is_some_and(|(place, server)| place.address == server.address);
        if let Some(open) = self.open_server.take() {
            open(if is_in_place {
                SavedItems::Serve
            } else {
                SavedItems::Flush
            })?;
        }
        if let Some(place) = &mut saved.place {
            place.is_inherited |= has_moved && saved.name.as_ref().unwrap_or(&place.name) != name;
        }
        if self.wishes.join.is_empty()
            && let Some(Server { name, address, .. }) = server
        {
            saved.place = Some(Place {
                name,
                address,
                is_inherited: false,
            });
        }
        saved.admin = self.admin;
        saved.name = Some(name.clone());
        saved.join = self.wishes.join.clone();
        saved.security = Some(self.wishes.security);
        saved.note_keys(self.surveyor.token());
        if self.written.as_ref() == Some(&self.saved) {
            return Ok(());
        }
        let has_all_that_matters = |written: &Saved| {
            (&written.id, written.admin, &written.place) == (&self.saved.id, self.admin, &self.saved.place)
        };
        match self.saved.write(self.disk.files(), &self.wishes.state) {
            Ok(()) => self.written = Some(self.saved.clone()),
            Err(_) if self.written.as_ref().is_some_and(has_all_that_matters) => {}
            Err(error) => return Err(self.unwritable(&error)),
        }
        Ok(())
    }
}

/// Returns the addresses of `--join`, the admin address, and whether that needs no proof.
async fn await_address(
    wishes: &Wishes,
    surveyor: &Surveyor,
    former: Option<&Saved>,
    mut tell: impl FnMut(&str),
) -> (Vec<Entry>, SocketAddr, bool) {
    let interfaces = &*surveyor.neighbours;
    let mut has_told = false;
    loop {
        let join = surveyor.resolve(&wishes.join).await;
        let why = match wishes.advertise {
            Some(given) if interfaces.is_own(given.ip()) => return (join, given, true),
            Some(given) => format!(
                "--advertise {}: this machine does not have that address",
                given.ip()
            ),
            None if join.is_empty() => return (join, (Ipv4Addr::LOCALHOST, wishes.admin_port).into(), true),
            None => match choose(&join, former.map(|former| former.admin.ip()), interfaces) {
                Some(choice) => {
                    return (
                        join,
                        (choice.ip(), wishes.admin_port).into(),
                        !matches!(choice, Choice::Guessed(_)),
                    );
                }
                None => {
                    "no other machine of --join has a name that resolves, and a route from here".to_owned()
                }
            },
        };
        if !std::mem::replace(&mut has_told, true) {
            tell(&format!(
                "waiting for the network, because {why}. If this lasts, check the option, and compare `ip address`"
            ));
        }
        sleep(POLL).await;
    }
}
