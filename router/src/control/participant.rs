//! A router's part in the cluster. It knows no socket and no clock: it is shown the records as they are and told the time,
//! and answers with one thing to do. Whatever became of that, it is shown the records again; so it forgives any answer that is
//! lost, and any other router that was faster.
//!
//! ```text
//! no session ─▶ session ─▶ registered ─▶ goes by the rings ─▶ says so ─▶ drives changes, if it is the first that is alive
//!     ▲                                                                     │
//!     └────────── its time is over, or the store does not know it ──────────┘
//! ```

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use cluster::transition::{FORMAT_OF_SEVERAL, Phase, ResizeRecord};
use coordination::link::Pool;
use coordination::records::{KNOWS, OnPartition, Router, Seen, View, Want};
use coordination::store::{Revision, SESSION_TTL, SessionId, Swap};
use serde::Serialize;

use super::plan::{Cleaning, Plan, Situation, Step};

/// When a change is tried again that was withdrawn because not all routers confirmed it in time.
const FENCE_REST: Duration = Duration::from_secs(5);
/// So many pools change their servers at the same time.
const CHANGES_MAX: usize = 8;

/// How long a server that was told to leave may still be found: Kubernetes gives a pod so long to end.
pub(crate) const LEAVE_MAX: Duration = Duration::from_secs(30);

/// What there is to do.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Action {
    /// Open a session, and tell [`Participant::opened`].
    OpenSession,
    /// Try this change, and tell [`Participant::swapped`] if it was made.
    Swap(Swap),
    /// The same for a pool of which the store knows nothing, unless one of its servers is another cluster's.
    Found { ring: ResizeRecord, swap: Swap },
    /// Have requests that begin from now on go by the rings as they are, and tell [`Participant::heard`]; once all requests that
    /// began before have ended, [`Participant::confirmed`].
    Use,
    /// Have the servers of a pool forget what this router may have made old while it went by the ring `was`, and go on
    /// meanwhile; tell [`Participant::forgot`].
    Forget { pool: String, was: ResizeRecord },
    /// Copy what moves to its new owners, and go on meanwhile; tell [`Plan::copied`].
    Copy { pool: String, epoch: u64 },
    /// Have a server forget what it should not have, and go on meanwhile; tell [`Plan::cleaned`] how it went.
    Clean(Cleaning),
    /// Wait until a record changes, or until then.
    Wait(Option<Instant>),
}

/// How this router takes part.
#[derive(Debug, Clone)]
pub(crate) struct ClusterConfig {
    /// Of this process, and of no other ever; it begins with `router`.
    pub id: String,
    /// Of this router, whenever it is started with the same state. So whoever else is called so has ended.
    pub router: String,
    /// For people.
    pub name: String,
    /// What the keys of all the cluster's records begin with.
    pub prefix: String,
    /// The epoch of rings that it is the first to write: above all those that were in a store before this one.
    pub first_epoch: u64,
    pub on_partition: OnPartition,
    /// After so long without a session a router that goes on without one is taken to be gone.
    pub lost_router_after: Duration,
}

#[derive(Debug)]
pub(crate) struct Participant {
    terms: ClusterConfig,
    pools: BTreeMap<String, Pool>,
    /// [`Participant::has`] was called. Before that it is not known which rings are missing.
    knows_pools: bool,
    /// The session, and when it is over by this router's clock: before the store thinks so.
    session: Option<(SessionId, Instant)>,
    /// Until when the others waited for this router before they changed anything: so long `goes_by` is what they have, too.
    knew_until: Option<Instant>,
    /// Since when the store has had this router's record.
    registered: Option<Instant>,
    /// What was asked of this router, and is not in the store yet.
    wants: BTreeMap<String, Want>,
    heard: Revision,
    confirmed: Revision,
    /// The rings that it goes by.
    goes_by: BTreeMap<String, ResizeRecord>,
    /// Those that it went by when the others went on without it, and whether their servers are forgetting.
    astray: BTreeMap<String, (ResizeRecord, bool)>,
    /// It may have left something on any server.
    is_suspicious: bool,
    /// By which it changes servers for all routers, if it is the first of them.
    pub plan: Plan,
    /// Records that have their time, and when they were first seen.
    since: BTreeMap<(String, Revision), Instant>,
}

impl Participant {
    pub(crate) fn new(terms: ClusterConfig) -> Self {
        Self {
            terms,
            pools: BTreeMap::new(),
            knows_pools: false,
            session: None,
            knew_until: None,
            registered: None,
            wants: BTreeMap::new(),
            heard: 0,
            confirmed: 0,
            goes_by: BTreeMap::new(),
            astray: BTreeMap::new(),
            is_suspicious: false,
            plan: Plan::new(FENCE_REST),
            since: BTreeMap::new(),
        }
    }

    /// A session was opened by a request that was sent at `sent`.
    pub(crate) fn opened(&mut self, session: SessionId, sent: Instant) {
        self.session = Some((session, sent + SESSION_TTL));
        // The others may have gone on without this router: it looks at the rings again before it trusts what it knows.
        self.heard = 0;
    }

    /// The session was renewed by a request that was sent at `sent`.
    pub(crate) fn renewed(&mut self, sent: Instant) {
        self.session = self.session.map(|(session, _)| (session, sent + SESSION_TTL));
        self.knew_until = self.in_touch_until().or(self.knew_until);
    }

    /// The store does not know the session any more.
    pub(crate) fn session_ended(&mut self) {
        self.session = None;
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        self.session.map(|(session, _)| session)
    }

    /// Until when the others wait for this router before they change anything, if they do.
    pub(crate) fn in_touch_until(&self) -> Option<Instant> {
        self.session.filter(|_| self.heard > 0).map(|(_, ends)| ends)
    }

    /// The pools that this router has now.
    pub(crate) fn has(&mut self, pools: BTreeMap<String, Pool>) {
        self.pools = pools;
        self.knows_pools = true;
    }

    /// Somebody wants other servers in a pool.
    pub(crate) fn want(&mut self, pool: String, want: Want) {
        self.wants.insert(pool, want);
    }

    pub(crate) fn swapped(&mut self, swap: &Swap) {
        if swap.key.starts_with(&self.key("ring", "")) {
            self.is_suspicious = false;
        }
        if let Some(pool) = swap.key.strip_prefix(&self.key("want", "")) {
            self.wants.remove(pool);
        }
    }

    /// Requests that begin now know all that `view` has.
    pub(crate) fn heard(&mut self, view: &View) {
        self.heard = view.revision;
        let rings = view.rings.iter();
        self.goes_by = rings
            .map(|(pool, ring)| (pool.clone(), ring.record.clone()))
            .collect();
        self.knew_until = self.in_touch_until().or(self.knew_until);
    }

    /// And those that do not have ended.
    pub(crate) fn confirmed(&mut self, revision: Revision) {
        // Not what it heard of a store that has lost everything since.
        if revision <= self.heard {
            self.confirmed = self.confirmed.max(revision);
        }
    }

    /// Whether what this router wrote may have made something old that the others read.
    pub(crate) fn is_astray(&self) -> bool {
        !self.astray.is_empty()
    }

    /// The servers of a pool have forgotten what this router made old, or could not.
    pub(crate) fn forgot(&mut self, pool: &str, has_forgotten: bool) {
        if has_forgotten {
            self.astray.remove(pool);
            self.is_suspicious = true;
        } else if let Some((_, is_forgetting)) = self.astray.get_mut(pool) {
            *is_forgetting = false;
        }
    }

    /// What to do next, when the records are so.
    pub(crate) fn next(&mut self, view: &View, now: Instant) -> Action {
        let Some((session, _)) = self.session.filter(|(_, ends)| now < *ends) else {
            return Action::OpenSession;
        };
        if !view.alive.contains(&session) {
            let key = self.key("alive", &session.0.to_string());
            return write(key, 0, &self.terms.name, Some(session));
        }
        let own = view.routers.get(&self.terms.id);
        if own.is_none() || view.revision < self.heard {
            // A new router, or one that the others have gone on without, or the store has lost what it had. Not before they
            // wait for it does it look at the rings.
            (self.heard, self.confirmed, self.registered) = (0, 0, None);
            // Others may go by rings of which the store knows nothing any more, until their sessions are over.
            self.plan.rest(self.goes_by.keys().cloned(), now + SESSION_TTL);
            if self.terms.on_partition == OnPartition::Serve {
                for (pool, ring) in std::mem::take(&mut self.goes_by) {
                    self.astray.entry(pool).or_insert((ring, false));
                }
            }
        }
        let says = Router {
            name: self.terms.name.clone(),
            knows: KNOWS,
            session,
            heard: self.heard,
            // Until everything is in order nobody may change anything.
            confirmed: if self.is_astray() { 0 } else { self.confirmed },
            on_partition: self.terms.on_partition,
            finds: self
                .pools
                .iter()
                .filter_map(|(name, pool)| Some((name.clone(), pool.found()?)))
                .collect(),
            waits: self.plan.waits(),
        };
        match own {
            Some(own) if own.record.session == session => {}
            _ => return self.register(own, &says),
        }
        if let Some(action) = self.missing_ring(view, now) {
            return action;
        }
        // A router that has only replicated pools has no rings. It is one of the cluster all the same once it has looked.
        if view.published() > self.heard || self.heard == 0 && self.knows_pools {
            return Action::Use;
        }
        if own.is_some_and(|own| own.record != says) {
            return self.register(own, &says);
        }
        let is_predecessor =
            |(id, _): &(&String, _)| **id != self.terms.id && id.starts_with(&self.terms.router);
        if let Some((id, ended)) = view.routers.iter().find(is_predecessor) {
            // It was killed: nobody has to wait for it.
            return delete(self.key("router", id), ended.revision);
        }
        if self.is_astray() {
            return self.make_good(view);
        }
        if self.is_suspicious {
            if let Some(mark) = self.distrust(view) {
                return mark;
            }
            self.is_suspicious = false;
        }
        if let Some((pool, want)) = self.wants.first_key_value() {
            let seen = view.wants.get(pool).map_or(0, |want| want.revision);
            return write(self.key("want", pool), seen, want, None);
        }
        self.forget_what_is_over(view);
        if let Some(want) = self.discover(view, now) {
            return want;
        }
        match view.leader() {
            Some(leader) if leader == self.terms.id => self.lead(view, now),
            _ => {
                // Whoever drives looks at the servers itself.
                self.plan.leave_cleaning();
                Action::Wait(None)
            }
        }
    }

    /// Writes a ring that the store has not: that of a new pool, or of one that the store has lost.
    ///
    /// In a store that has lost everything, a router that does not know what the cluster used last would have servers read
    /// that were left long ago. Where nothing old may be read, it first gives those that know the time to write it: until their
    /// sessions are over, and with them what they answer.
    fn missing_ring(&mut self, view: &View, now: Instant) -> Option<Action> {
        let registered = *self.registered.get_or_insert(now);
        let known = |pool: &String| {
            let astray = self.astray.get(pool).map(|(ring, _)| ring);
            self.goes_by.get(pool).or(astray)
        };
        let others_are_back = registered
            + match self.terms.on_partition {
                OnPartition::Miss => SESSION_TTL,
                // Those that know have the servers forget what is old when they are back.
                OnPartition::Serve => Duration::ZERO,
            };
        let knows_last = self.knew_until.is_some_and(|until| now < until);
        let missing = || {
            self.pools
                .iter()
                .filter(|(pool, _)| !view.rings.contains_key(*pool))
        };
        let may_write =
            |(pool, _): &(&String, &Pool)| others_are_back <= now || knows_last && known(pool).is_some();
        let Some((pool, configured)) = missing().find(may_write) else {
            // One that takes part already does what else there is to do.
            let waits = self.heard == 0 && missing().next().is_some();
            return waits.then_some(Action::Wait(Some(others_are_back)));
        };
        let ring = match known(pool) {
            Some(known) => known.distrusted(),
            None => ResizeRecord {
                found: configured.found(),
                ..ResizeRecord::first(
                    self.terms.first_epoch,
                    configured.hash.clone(),
                    configured.servers.clone(),
                    self.terms.name.clone(),
                )
            },
        };
        let swap = swap(self.key("ring", pool), 0, &ring, None);
        Some(Action::Found { ring, swap })
    }

    /// Back among the others, who have gone on without it: what it wrote meanwhile may be newer than what they read.
    fn make_good(&mut self, view: &View) -> Action {
        if self.confirmed < self.heard {
            return Action::Wait(None);
        }
        self.astray.retain(|pool, (was, _)| {
            // Not more than a phase: it has only been slow.
            let now = view.rings.get(pool);
            now.is_some_and(|now| !(was.epoch..=was.epoch + 1).contains(&now.record.epoch))
        });
        let next = self
            .astray
            .iter_mut()
            .find(|(_, (_, is_forgetting))| !*is_forgetting);
        next.map_or(Action::Wait(None), |(pool, (was, is_forgetting))| {
            *is_forgetting = true;
            Action::Forget {
                pool: pool.clone(),
                was: was.clone(),
            }
        })
    }

    /// Wants the servers that this router and most others find, if that is news.
    fn discover(&mut self, view: &View, now: Instant) -> Option<Action> {
        if view.is_partial {
            // Most routers may find something else by now.
            return None;
        }
        for (name, pool) in &self.pools {
            let (Some(found), Some(ring), want) = (pool.found(), view.rings.get(name), view.wants.get(name))
            else {
                continue;
            };
            let wanted = want.and_then(|want| want.record.found.as_ref());
            let is_known = pool.servers == ring.record.new
                || ring.record.found.as_ref() == Some(&found)
                || wanted == Some(&found);
            let key = self.key("ring", name);
            let ring_since = *self.since.entry((key, ring.revision)).or_insert(now);
            // A server that was told to leave is still found for a while.
            let is_early = ring.record.found.is_none() && now < ring_since + LEAVE_MAX;
            if view.found(name) == Some(&found) && !is_known && !is_early {
                let want_now = Want {
                    found: Some(found),
                    ..Want::nothing_but(pool.servers.clone(), "discovery")
                };
                let seen = want.map_or(0, |want| want.revision);
                return Some(write(self.key("want", name), seen, &want_now, None));
            }
        }
        None
    }

    fn register(&self, own: Option<&Seen<Router>>, says: &Router) -> Action {
        let seen = own.map_or(0, |own| own.revision);
        write(self.key("router", &self.terms.id), seen, says, None)
    }

    /// Does what one router has to do for all.
    fn lead(&mut self, view: &View, now: Instant) -> Action {
        let mut wake = None;
        let steps = [Self::expel, Self::change];
        for step in steps {
            match step(self, view, now) {
                Action::Wait(at) => wake = wake.into_iter().chain(at).min(),
                action => return action,
            }
        }
        Action::Wait(wake)
    }

    /// Removes routers that are gone, so that nobody waits for them any more. Only as they were before their session was seen
    /// gone: one that is back has written its record anew.
    fn expel(&mut self, view: &View, now: Instant) -> Action {
        let mut wake = None;
        for (id, router) in &view.routers {
            if view.is_alive(&router.record) {
                continue;
            }
            let key = self.key("router", id);
            let patience = match router.record.on_partition {
                // By its own clock it stopped before its session ended here.
                OnPartition::Miss => Duration::ZERO,
                OnPartition::Serve => self.terms.lost_router_after,
            };
            let due = self.first_seen(&key, router.revision, now) + patience;
            if due <= now {
                return match self.distrust(view) {
                    Some(mark) if router.record.on_partition == OnPartition::Serve => mark,
                    _ => delete(key, router.revision),
                };
            }
            wake = wake.into_iter().chain([due]).min();
        }
        Action::Wait(wake)
    }

    /// Calls all servers unclean, if they are not: a router that goes on by itself may write keys where they were.
    fn distrust(&self, view: &View) -> Option<Action> {
        let (pool, seen) = view.rings.iter().find(|(_, seen)| !seen.record.is_distrusted())?;
        // Of another epoch: what is being cleaned is so in vain.
        let ring = seen.record.distrusted();
        Some(write(self.key("ring", pool), seen.revision, &ring, None))
    }

    /// Takes changes of servers a step further.
    fn change(&mut self, view: &View, now: Instant) -> Action {
        let nobody_is_missed = view.routers.values().all(|router| view.is_alive(&router.record));
        let rings = view.rings.values();
        let changes = rings.filter(|ring| ring.record.phase != Phase::Steady).count();
        let changes_max = match view.routers().all(|router| router.knows >= KNOWS) {
            true => CHANGES_MAX,
            false => 1,
        };
        let mut wake = None;
        for (pool, ring) in &view.rings {
            let step = self.plan.next(
                &Situation {
                    pool,
                    ring,
                    want: view.wants.get(pool),
                    heard: view.is_heard(ring.revision),
                    confirmed: view.unconfirmed(ring.revision).next().is_none(),
                    may_begin: nobody_is_missed && changes < changes_max && view.needs_force(pool).is_none(),
                },
                now,
            );
            return match step {
                Step::Wait(at) => {
                    wake = wake.into_iter().chain(at).min();
                    continue;
                }
                Step::Become(mut next) => {
                    if changes > 0 && ring.record.phase == Phase::Steady && next.phase == Phase::Fence {
                        next.format = FORMAT_OF_SEVERAL;
                    }
                    write(self.key("ring", pool), ring.revision, &next, None)
                }
                Step::Fulfilled => {
                    let wanted = view.wants.get(pool).map_or(0, |want| want.revision);
                    delete(self.key("want", pool), wanted)
                }
                Step::Copy => Action::Copy {
                    pool: pool.clone(),
                    epoch: ring.record.epoch,
                },
                Step::Clean(cleaning) => Action::Clean(cleaning),
            };
        }
        Action::Wait(wake)
    }

    fn first_seen(&mut self, key: &str, revision: Revision, now: Instant) -> Instant {
        *self.since.entry((key.to_owned(), revision)).or_insert(now)
    }

    fn forget_what_is_over(&mut self, view: &View) {
        self.plan.forget_what_is_over(view);
        let routers = view.routers.values().map(|seen| seen.revision);
        let revisions: Vec<Revision> = routers
            .chain(view.rings.values().map(|seen| seen.revision))
            .collect();
        self.since.retain(|(_, revision), _| revisions.contains(revision));
    }

    fn key(&self, kind: &str, name: &str) -> String {
        format!("{}{kind}/{name}", self.terms.prefix)
    }
}

/// Whether a router that went by the ring `was` may have left old values of any key, not only of those that have another owner
/// `now`: after more than one change they may have been there and back.
pub(crate) fn is_everything_old(was: &ResizeRecord, now: &ResizeRecord) -> bool {
    /// The phases of a change, and the calling of all servers unclean before it.
    const ONE_CHANGE: u64 = 5;
    !(was.epoch..=was.epoch + ONE_CHANGE).contains(&now.epoch)
}

fn write(key: String, expected: Revision, record: &impl Serialize, session: Option<SessionId>) -> Action {
    Action::Swap(swap(key, expected, record, session))
}

fn swap(key: String, expected: Revision, record: &impl Serialize, session: Option<SessionId>) -> Swap {
    let value = serde_json::to_string(record).expect("records have nothing that JSON has not");
    Swap {
        key,
        expected,
        value: Some(value),
        session,
    }
}

fn delete(key: String, expected: Revision) -> Action {
    Action::Swap(Swap {
        key,
        expected,
        value: None,
        session: None,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::{Duration, Instant};

    use cluster::Weight;
    use cluster::transition::{ResizeRecord, Server};
    use coordination::own::table::Table;
    use coordination::records::{OnPartition, View};
    use coordination::store::SessionId;
    use servers::clock;

    use super::{Action, ClusterConfig, Participant, Pool, SESSION_TTL, swap};

    const PREFIX: &str = "/hearth/test/";
    const RING: &str = "/hearth/test/ring/main";

    fn servers(names: &str) -> Vec<Server> {
        let server = |name: &str| Server {
            name: name.to_owned(),
            address: format!("{name}:1"),
            weight: Weight::ONE,
        };
        names.split(' ').map(server).collect()
    }

    /// A router that reads nothing old, with these servers in its pool `main`.
    fn router(name: &str, configured: &str) -> Participant {
        let mut member = Participant::new(ClusterConfig {
            id: format!("{name}-1"),
            router: format!("{name}-"),
            name: name.to_owned(),
            prefix: PREFIX.to_owned(),
            first_epoch: 1000,
            on_partition: OnPartition::Miss,
            lost_router_after: Duration::from_secs(60),
        });
        let pool = Pool {
            hash: String::new(),
            servers: servers(configured),
            is_discovered: false,
        };
        member.has(BTreeMap::from([("main".to_owned(), pool)]));
        member
    }

    fn view(store: &Table) -> View {
        View::read(PREFIX, &store.read(PREFIX)).expect("records")
    }

    /// Has a router do all that it can; until when it waits then.
    fn act(member: &mut Participant, store: &mut Table, now: Instant) -> Option<Instant> {
        for session in 0..40 {
            let view = view(store);
            match member.next(&view, now) {
                Action::OpenSession => {
                    let session = SessionId(view.revision * 100 + session);
                    store.open_session(session, SESSION_TTL, now);
                    member.opened(session, now);
                }
                Action::Swap(swap) | Action::Found { swap, .. } => match store.swap(swap.clone()) {
                    Ok(_) => member.swapped(&swap),
                    Err(_) => member.session_ended(),
                },
                Action::Use => {
                    member.heard(&view);
                    member.confirmed(view.revision);
                }
                Action::Clean(cleaning) => member.plan.cleaned(cleaning, Ok(()), now),
                Action::Wait(until) => return until,
                action => panic!("{action:?}"),
            }
        }
        panic!("it never comes to rest");
    }

    /// Its pools are replicated: they have no rings.
    #[test]
    fn a_router_without_rings_is_in_touch_once_it_has_looked() {
        let now = clock::now();
        let mut member = router("a", "x");
        member.has(BTreeMap::new());
        act(&mut member, &mut Table::new(100), now);
        assert_eq!(member.in_touch_until(), Some(now + SESSION_TTL));
    }

    #[test]
    fn a_list_that_the_store_has_lost_comes_from_a_router_that_used_it() {
        let now = clock::now();
        let mut store = Table::new(100);
        let ring = ResizeRecord::first(1, String::new(), servers("y"), String::new());
        store
            .swap(swap(RING.to_owned(), 0, &ring, None))
            .expect("no session");
        let mut old = router("old", "x");
        act(&mut old, &mut store, now);

        let mut store = Table::new(1_000_000);
        let mut new = router("new", "x");
        assert_eq!(act(&mut new, &mut store, now), Some(now + SESSION_TTL));
        assert_eq!(new.in_touch_until(), None, "it has to read nothing yet");
        act(&mut old, &mut store, now);
        act(&mut new, &mut store, now);
        assert_eq!(view(&store).rings["main"].record.new, servers("y"));
        assert!(new.in_touch_until().is_some());
    }

    #[test]
    fn the_first_router_of_a_cluster_brings_its_list_when_nobody_else_can() {
        let now = clock::now();
        let mut store = Table::new(100);
        let mut first = router("first", "x");
        act(&mut first, &mut store, now);
        assert!(view(&store).rings.is_empty());
        first.renewed(now + SESSION_TTL / 2);
        act(&mut first, &mut store, now + SESSION_TTL);
        assert_eq!(view(&store).rings["main"].record.new, servers("x"));
    }
}
