//! What a router knows about the role, and how the rest of the router adds to it and reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use admin_api::coordinator as api;
use consensus::{Node, Office};
use coordination::Term;
use coordination::own::TableFile;
use coordination::records::{PoolRecord, View, fingerprint};
use coordination::store::{Revision, Store};
use decisions::Predecessors;
use decisions::role::{
    self, ADDRESSES_MAX, Claim, Holdings, Order, Own, Post, Presence, Report, Standing, Voting,
};
use host::disk::Disk;
use invalidation::{Bulletin, Ledger};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use servers::clock;
use servers::server::Server;
use service::admin::Token;
use tokio::sync::{Notify, watch};

use super::file::Saved;
use super::network::Network;
use super::seal::Seal;

/// How long an item, a hint or a rival counts after it was last seen. All are renewed each second.
pub(super) const NEWS_LAST: Duration = Duration::from_secs(4);
/// The members of a healthy founding have all joined within this time.
const FOUNDING_MS: u64 = 30_000;

pub struct Setup {
    pub cluster: String,
    pub prefix: String,
    /// The router's id, name and admin address.
    pub router: String,
    pub name: String,
    pub address: Option<String>,
    /// The addresses in `--coordinator`. `own` has none.
    pub named: Vec<String>,
    /// Set if the router is a part of `hearth serve`.
    pub member: Option<watch::Sender<Presence>>,
    pub token: Option<Token>,
    pub network: Arc<dyn Network>,
    /// It holds the role in its turn.
    pub ledger: Weak<Ledger>,
    pub disk: Disk,
    pub directory: Option<PathBuf>,
}

impl Setup {
    pub(super) fn option(&self) -> String {
        match self.named.is_empty() {
            true => "own".to_owned(),
            false => format!("http://{}", self.named.join(",")),
        }
    }

    /// `None` unless the router is a member.
    pub(super) fn for_node(&self) -> Option<consensus::Setup> {
        let presence = self.member.clone()?;
        let address = self.address.clone()?;
        let network = Arc::clone(&self.network);
        Some(consensus::Setup {
            disk: self.disk.clone(),
            directory: self.directory.clone()?,
            dial: Box::new(move |address| network.line(address)),
            describe: Box::new(move || consensus::Voter {
                name: presence.borrow().voter_name().to_owned(),
                address: address.clone(),
            }),
        })
    }
}

/// Where the requests for the coordinator go.
#[derive(Clone)]
pub(super) enum Seat {
    /// They wait, because the router is finding that out.
    Pending,
    Vacant,
    /// The second field is the digest of the term.
    Here(Arc<coordination::own::Own>, String),
    There(Arc<dyn Store>),
}

/// The outcome of the last request to another router's store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contact {
    Untried,
    Works,
    Fails,
}

/// A request to be asked, from a router whose term may differ.
#[derive(Serialize, Deserialize)]
pub(super) struct Hint {
    pub address: String,
    pub term: Option<String>,
}

pub(super) struct State {
    pub saved: Saved,
    pub order: Option<Order>,
    /// The addresses in `--coordinator`, or the present ones of a member's `--join`.
    pub named: Vec<String>,
    pub contact: Contact,
    /// When the coordinator has last answered a request for its store, or was last exchanged.
    pub answered_at: Option<Instant>,
    /// Whether the first round of questions is under way.
    pub is_starting: bool,
    /// Whether the next round asks everybody, so that all learn of a new term.
    pub has_news: bool,
    /// Whether the coordinator in `--coordinator` has no term, since the last failure to reach it.
    pub names_one_without_role: bool,
    /// Why the last round has found no coordinator.
    pub vacancy: String,
    pub held: Holdings,
    servers: BTreeSet<String>,
    pub hints: BTreeMap<String, (Option<String>, Instant)>,
    /// The item of each server.
    pub posts: BTreeMap<String, (Post, Instant)>,
    pub has_polled: bool,
    pub rival: Option<(String, Instant)>,
    /// The id of the coordinator from which this router has taken over, and when.
    pub deposed: Option<(String, Instant)>,
    /// The servers that a router asks while it [awaits a witness](Own::awaits_witness), and since when one has answered.
    pub possible_servers: Vec<Arc<Server>>,
    pub reaches_server_since: Option<Instant>,
    /// When the servers last showed another router that reaches a coordinator.
    router_in_touch_at: Option<Instant>,
    pub leads_since_unix_ms: Option<u64>,
    /// The term in which this process has taken the role without a witness.
    pub presumed: Option<Term>,
    /// Set while this member has the seat by an election.
    pub office: Option<Arc<Office>>,
}

pub struct Role {
    pub(super) setup: Setup,
    /// Whether this is a member that had no cluster at its start.
    is_newcomer: bool,
    pub(super) seal: Seal,
    pub(super) table_file: TableFile,
    pub(super) state: Mutex<State>,
    pub(super) seat: watch::Sender<Seat>,
    /// Locked while the role moves. It has what the file holds.
    pub(super) turn: tokio::sync::Mutex<Option<Saved>>,
    pub(super) wake: Notify,
    /// This member's node in the group of its claim.
    pub(super) node: watch::Sender<Option<Arc<Node>>>,
    /// Locked while this member gets a node, and while it changes the voters. Lock `turn` after them.
    pub(super) enlisting: tokio::sync::Mutex<()>,
    pub(super) appointing: tokio::sync::Mutex<()>,
    /// The highest revision that a follower has read in full.
    pub(super) read_by_follower: watch::Sender<Revision>,
}

impl fmt::Debug for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Role")
    }
}

pub(super) fn unix_ms() -> u64 {
    u64::try_from(clock::unix().as_millis()).unwrap_or(u64::MAX)
}

pub(super) fn digest(claim: &Claim) -> String {
    fingerprint(&claim.term)
}

pub(super) fn described(claim: &Claim) -> api::Coordinator {
    api::Coordinator {
        cluster_id: claim.term.origin.id.clone(),
        term: claim.term.number,
        router: claim.router.clone(),
        name: claim.name.clone(),
        address: claim.address.clone(),
    }
}

impl Role {
    /// Reads the state directory. A follower can use its coordinator at once. A router that may have the role must first
    /// [ask the others](Self::run).
    pub fn open(setup: Setup) -> Arc<Self> {
        let option = setup.option();
        let directory = setup.directory.as_deref();
        let written = directory.and_then(|directory| Saved::load(setup.disk.files(), directory));
        let earlier = written.clone().filter(|saved| saved.cluster == setup.cluster);
        let order = Order::of(
            earlier.as_ref().map(|saved| &*saved.option),
            &option,
            &setup.named,
        );
        // A member's `--join` only says where to look.
        let order = if setup.member.is_none() { order } else { None };
        let mut saved = earlier.unwrap_or_else(|| Saved::new(&setup.cluster, &option));
        if saved.option == "own" && option != "own" && saved.routers.all().is_empty() {
            // A cluster of one router dissolves.
            saved = Saved::new(&setup.cluster, &option);
        }
        saved.routers.doubt(clock::unix().as_secs());
        let table_file = TableFile::new(&setup.disk, directory);
        // A directory without `coordinator.json` has a store and no claim.
        let has_store =
            saved.held.is_some() || saved.claim.is_none() && setup.named.is_empty() && order.is_none();
        let mut held = Holdings::default();
        if let Some(table) = has_store.then(|| table_file.read()).flatten() {
            held.read_in = saved.held.as_ref().map(|claim| claim.term.clone());
            held.snapshot = table.read(&setup.prefix);
            held.table = Some(table);
        }
        let role = Self {
            is_newcomer: setup.member.is_some() && !setup.named.is_empty() && saved.claim.is_none(),
            seal: Seal(setup.token.clone()),
            table_file,
            state: Mutex::new(State {
                saved,
                order,
                named: setup.named.clone(),
                contact: Contact::Untried,
                answered_at: None,
                is_starting: true,
                has_news: false,
                names_one_without_role: false,
                vacancy: String::new(),
                held,
                servers: BTreeSet::new(),
                hints: BTreeMap::new(),
                posts: BTreeMap::new(),
                has_polled: false,
                rival: None,
                deposed: None,
                possible_servers: Vec::new(),
                reaches_server_since: None,
                router_in_touch_at: None,
                leads_since_unix_ms: None,
                presumed: None,
                office: None,
            }),
            seat: watch::Sender::new(Seat::Pending),
            turn: tokio::sync::Mutex::new(written),
            wake: Notify::new(),
            enlisting: tokio::sync::Mutex::default(),
            appointing: tokio::sync::Mutex::default(),
            node: watch::Sender::new(setup.for_node().and_then(Node::open).map(Arc::new)),
            read_by_follower: watch::Sender::new(0),
            setup,
        };
        let own = role.own();
        match (&own.report.claim, &role.setup.named[..]) {
            (Some(claim), _) if own.may_inherit(claim) => role.state.lock().saved.via = None,
            (Some(claim), _) => role.send_to(own.via.as_deref(), Some(claim)),
            (None, [address]) if role.setup.member.is_none() => role.send_to(Some(address), None),
            (None, _) => {}
        }
        Arc::new(role)
    }

    pub(super) fn seat(&self) -> Seat {
        self.seat.borrow().clone()
    }

    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        self.node.borrow().clone()
    }

    /// Sends the requests for the coordinator to another router from now on.
    pub(super) fn send_to(&self, via: Option<&str>, claim: Option<&Claim>) {
        let via = via.filter(|via| Some(*via) != self.setup.address.as_deref());
        let store = via.map(|via| self.setup.network.store(via, claim.map(digest)));
        {
            let mut state = self.state.lock();
            state.contact = Contact::Untried;
            state.answered_at = Some(clock::now());
        }
        self.seat.send_replace(store.map_or(Seat::Vacant, Seat::There));
    }

    fn report_of(&self, state: &State) -> Report {
        let standing = match (&*self.seat.borrow(), state.contact) {
            (Seat::Here(..), _) if state.saved.routers.has_running() => Standing::Coordinator,
            (Seat::Here(..), _) => Standing::Alone,
            (Seat::There(_), Contact::Works) => Standing::Follower,
            _ => Standing::Stranded,
        };
        let setup = &self.setup;
        let claim = state.saved.claim.clone();
        Report {
            cluster: setup.cluster.clone(),
            router: setup.router.clone(),
            name: setup.name.clone(),
            address: setup.address.clone(),
            is_established: role::is_established(claim.as_ref(), standing, unix_ms()),
            claim,
            standing,
            has_records: !state.held.followed.is_empty(),
            servers: state.servers.clone(),
            routers: state.saved.routers.all(),
            presence: setup.member.as_ref().map(|own| own.borrow().clone()),
            voting: self.node().filter(|_| !state.is_starting).map(|node| {
                let (index, voters) = node.voters();
                Voting {
                    node: node.id(),
                    index,
                    voters: voters.into_values().collect(),
                }
            }),
        }
    }

    pub(super) fn own(&self) -> Own {
        let state = self.state.lock();
        let now = clock::now();
        // The entry of a router that has ended looks alive for a few seconds, so it only delays the end of the silence.
        let has_coordinator = state.router_in_touch_at.is_some_and(|at| now < at + NEWS_LAST);
        let silent_since = if has_coordinator {
            None
        } else {
            state.reaches_server_since
        };
        Own {
            silence: silent_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since)),
            leads_since_unix_ms: state.leads_since_unix_ms,
            report: self.report_of(&state),
            may_found: self.setup.named.is_empty(),
            order: state.order,
            held: state.saved.held.clone(),
            via: state.saved.via.clone(),
        }
    }

    pub fn report(&self) -> Report {
        self.report_of(&self.state.lock())
    }

    /// The same, once the role does not move.
    pub(crate) async fn settled_report(&self) -> Report {
        drop(self.turn.lock().await);
        self.report()
    }

    /// When the coordinator has last answered, or this router has last got another one.
    pub(crate) fn heard_at(&self) -> Option<Instant> {
        self.state.lock().answered_at
    }

    /// Takes the addresses that the names in a member's `--join` have now.
    pub(crate) fn note_named(&self, named: Vec<String>) {
        self.state.lock().named = named;
    }

    /// The answer to `GET /coordinator`.
    pub fn answer(&self, hint: Option<&str>) -> api::Role {
        let report = self.own().report;
        let term = report.claim.as_ref().map(digest);
        if let Some(hint) = hint.and_then(|hint| self.seal.open::<Hint>(hint))
            && (hint.term != term || !report.is_in_touch())
        {
            let hints = &mut self.state.lock().hints;
            let now = clock::now();
            hints.retain(|_, (_, at)| now < *at + NEWS_LAST);
            let before =
                (hints.len() < ADDRESSES_MAX).then(|| hints.insert(hint.address, (hint.term.clone(), now)));
            // Only news begin a round at once, or two routers would keep each other busy.
            if before.is_some_and(|before| before.is_none_or(|(term, _)| term != hint.term)) {
                self.wake.notify_one();
            }
        }
        let is_coordinator = report.is_coordinator();
        api::Role {
            signed: self.seal.close(&report).unwrap_or_default(),
            coordinator: report.claim.as_ref().map(described),
            is_coordinator,
            reaches_coordinator: report.is_in_touch(),
            routers: report.routers.into_iter().collect(),
            voters: (report.voting.filter(|_| is_coordinator))
                .map(|own| own.voters.into_iter().collect())
                .unwrap_or_default(),
            router: report.router,
            name: report.name,
            address: report.address,
        }
    }

    pub fn coordinator(&self) -> Option<api::Coordinator> {
        self.state.lock().saved.claim.as_ref().map(described)
    }

    /// The admin address of the coordinator, if that is another router.
    pub fn coordinating_router(&self) -> Option<String> {
        let saved = &self.state.lock().saved;
        match (&saved.claim, &self.setup.named[..]) {
            (None, [address]) if self.setup.member.is_none() => Some(address.clone()),
            _ => saved.via.clone(),
        }
    }

    /// The name of another coordinator whose routers use the same servers.
    pub fn rival(&self) -> Option<String> {
        let (name, seen) = self.state.lock().rival.clone()?;
        (clock::now() < seen + NEWS_LAST).then_some(name)
    }

    /// The processes of the former coordinator that have not returned after a takeover, once.
    pub(crate) fn take_deposed(&self, view: &View, out_of_touch: &BTreeSet<String>) -> Option<Vec<String>> {
        let mut state = self.state.lock();
        let (router, at) = state.deposed.as_ref()?;
        let since = clock::now().saturating_duration_since(*at);
        decisions::deposed(router, since, view, out_of_touch).inspect(|_| state.deposed = None)
    }

    /// Whether this process has begun `line` without a witness, and no router has followed it.
    pub(crate) fn has_presumed_alone(&self, line: &Term) -> bool {
        self.state.lock().presumed.as_ref() == Some(line) && *self.read_by_follower.borrow() == 0
    }

    /// Whether this member has yet to find its first cluster, or that was founded a moment ago.
    pub(crate) fn is_new(&self) -> bool {
        let is_young = |claim: &Claim| unix_ms().abs_diff(claim.term.origin.unix_ms) < FOUNDING_MS;
        self.is_newcomer && self.state.lock().saved.claim.as_ref().is_none_or(is_young)
    }

    /// Whether the router is still looking for its coordinator for the first time.
    pub(crate) fn is_starting(&self) -> bool {
        self.state.lock().is_starting
    }

    pub(crate) fn note_servers(&self, addresses: BTreeSet<String>) {
        self.state.lock().servers = addresses.into_iter().take(ADDRESSES_MAX).collect();
    }

    pub(crate) fn note_followed(&self, followed: BTreeMap<String, PoolRecord>, line: Option<Term>) {
        let held = &mut self.state.lock().held;
        held.followed = followed;
        held.line = line;
    }

    pub(crate) fn note_possible_servers(&self, mut servers: Vec<Arc<Server>>) {
        servers.sort_by_cached_key(|server| server.address.to_string());
        servers.dedup();
        self.state.lock().possible_servers = servers;
    }

    pub(crate) fn note_routers(&self, view: &View, predecessors: &Predecessors) {
        let mut listed = BTreeMap::new();
        let others = view.routers.iter().filter(|(id, _)| !predecessors.include(id));
        for router in others.map(|(_, router)| &router.record) {
            let address = router.addresses.admin.map(|address| address.to_string());
            if let Some(address) = address.filter(|address| Some(address) != self.setup.address.as_ref()) {
                *listed.entry(address).or_default() |= view.is_alive(router);
            }
        }
        (self.state.lock().saved.routers).update(&listed, clock::unix().as_secs());
    }
}

/// The coordinator keeps the item on the servers. A follower needs it only while it lacks the coordinator.
impl Bulletin for Role {
    fn edition(&self) -> Option<u64> {
        let state = self.state.lock();
        let is_following = matches!(*self.seat.borrow(), Seat::There(_)) && state.contact == Contact::Works;
        let term = state.saved.claim.as_ref().map(|claim| &claim.term);
        let edition = term.map_or(0, |term| {
            term.origin.unix_ms ^ term.number << 48 ^ term.resumed << 32
        });
        // A reinstalled coordinator finds its followers through the item, so a new one goes there at once.
        let routers = state.saved.routers.count() as u64;
        (!is_following).then_some(edition ^ routers << 56)
    }

    fn exchange(&self, server: &str, found: Option<&str>) -> Option<String> {
        let found = found.and_then(|found| self.seal.open::<Post>(found));
        let mut state = self.state.lock();
        let now = clock::now();
        let me = self.report_of(&state);
        let is_ours = |post: &Post| {
            me.claim
                .as_ref()
                .is_some_and(|mine| mine.is_of_cluster(&post.claim))
        };
        state.posts.retain(|_, (_, at)| now < *at + NEWS_LAST);
        let before = state.posts.remove(server).map(|(post, _)| post);
        if let Some(found) = &found {
            if before.as_ref().is_some_and(is_ours) && !is_ours(found) {
                // Only a running router replaces the item.
                state.rival = Some((found.claim.name.clone(), now));
            }
            if before.as_ref() != Some(found)
                && (state.is_starting || me.claim.as_ref() != Some(&found.claim))
            {
                self.wake.notify_one();
            }
            state.posts.insert(server.to_owned(), (found.clone(), now));
        }
        // A starting router may still give way, and a follower writes only when it has failed to reach the coordinator.
        let may_write = me.is_coordinator() || !state.is_starting && state.contact != Contact::Untried;
        drop(state);
        let post = role::post(&me, found.as_ref())?;
        if may_write { self.seal.close(&post) } else { None }
    }

    fn note_router_in_touch(&self) {
        self.state.lock().router_in_touch_at = Some(clock::now());
    }

    fn note_all_polled(&self) {
        if !std::mem::replace(&mut self.state.lock().has_polled, true) {
            self.wake.notify_one();
        }
    }
}
