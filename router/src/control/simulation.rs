//! Routers with clocks of their own that change servers while routers are killed, lose the store, and the store loses all that it
//! has; everything is drawn from a seed. It is the real [`Participant`] and the real records, with servers of a few keys, and clients
//! that know what was written. Nothing old may be read.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::Weight;
use cluster::transition::{Phase, ResizeRecord, Server};
use coordination::link::Pool;
use coordination::own::table::Table;
use coordination::reading::{News, Reading};
use coordination::records::{OnPartition, Seen, View, Want};
use coordination::store::{SessionId, Swap, Swapped};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use servers::clock;

use super::participant::{Action, ClusterConfig, Participant};
use super::plan::{Cleaning, Items};

const PREFIX: &str = "/hearth/simulation/";
/// Pools, each with its own servers and keys.
const POOLS: [&str; 2] = ["main", "other"];
/// Of each pool.
const SERVERS: usize = 4;
const KEYS: usize = 5;
/// What a server has from somebody else's time.
const JUNK: u32 = 0;

fn server(number: usize) -> Server {
    Server {
        name: format!("n{number}"),
        address: number.to_string(),
        weight: Weight::ONE,
    }
}

/// The servers of a pool when the routers start.
fn first_servers(pool: usize) -> Vec<Server> {
    vec![server(pool * SERVERS), server(pool * SERVERS + 1)]
}

/// The pool that a key is of.
fn pool_of(key: usize) -> &'static str {
    POOLS[key / KEYS]
}

/// The owner of a key: any function that moves few keys will do.
fn owner(servers: &[Server], key: usize) -> usize {
    let number = |server: &Server| server.address.parse::<usize>().unwrap();
    let score =
        |server: &usize| crc32fast::hash(&[u8::try_from(*server).unwrap(), 7, u8::try_from(key).unwrap()]);
    servers.iter().map(number).max_by_key(score).unwrap()
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Get,
    Set,
    Delete,
}

/// A client's request on its way.
#[derive(Debug)]
struct Op {
    kind: Kind,
    key: usize,
    value: u32,
    /// By which it began.
    ring: Rc<ResizeRecord>,
    step: usize,
    /// A get: what had been overwritten before it began. A write: what had been acknowledged.
    knew: BTreeSet<u32>,
}

/// What a write does at one server, or where a get looks next.
enum Step {
    Read(usize),
    Write(usize, Option<u32>),
}

impl Op {
    fn steps(&self) -> Vec<Step> {
        let new = owner(&self.ring.new, self.key);
        let old = match self.ring.phase {
            Phase::Steady => new,
            _ => owner(&self.ring.old, self.key),
        };
        let item = (self.kind == Kind::Set).then_some(self.value);
        match (self.kind, self.ring.phase) {
            _ if old == new && self.kind != Kind::Get => vec![Step::Write(new, item)],
            (Kind::Get, Phase::Fence) => vec![Step::Read(old)],
            (Kind::Get, Phase::Pull) => vec![Step::Read(new), Step::Read(old)],
            (Kind::Get, _) => vec![Step::Read(new)],
            (_, Phase::Fence) => vec![Step::Write(old, None), Step::Write(new, None)],
            _ => vec![Step::Write(old, None), Step::Write(new, item)],
        }
    }
}

struct Router {
    id: String,
    member: Participant,
    /// It is of a release that leaves out what it does not know of when it writes a record.
    is_older: bool,
    on_partition: OnPartition,
    linked: bool,
    reading: Reading,
    /// It has read the records, and not done anything about them yet.
    view: Option<Arc<View>>,
    rings: BTreeMap<String, Rc<ResizeRecord>>,
    /// Up to where it has heard, and not confirmed.
    confirms: Option<u64>,
    ops: Vec<Op>,
    /// Servers that it cleans, and the keys it has looked at.
    cleanings: Vec<(Cleaning, Rc<ResizeRecord>, usize)>,
    copies: Vec<(String, u64)>,
    renewed: Instant,
    /// How far its clock is ahead of the store's.
    ahead: Duration,
}

struct World {
    seed: u64,
    /// Servers change, and nothing goes wrong: so it stays known who put what where.
    is_calm: bool,
    rng: SmallRng,
    now: Instant,
    store: Table,
    /// The records as they were last read.
    known: Rc<View>,
    servers: Vec<BTreeMap<usize, u32>>,
    routers: Vec<Router>,
    started: usize,
    last_value: u32,
    overwritten: Vec<BTreeSet<u32>>,
    acknowledged: Vec<BTreeSet<u32>>,
    story: Vec<String>,
    hits: usize,
    changes: BTreeSet<u64>,
    /// How often two pools changed at the same time, a change left its values behind, and one was taken back.
    seen: [usize; 3],
}

impl World {
    fn new(seed: u64, on_partition: OnPartition) -> Self {
        let mut world = Self {
            seed,
            is_calm: seed % 4 == 3,
            rng: SmallRng::seed_from_u64(seed),
            now: clock::now(),
            store: Table::new(0),
            known: Rc::default(),
            // Servers that do not belong yet have something old.
            servers: vec![(0..KEYS * POOLS.len()).map(|key| (key, JUNK)).collect(); SERVERS * POOLS.len()],
            routers: Vec::new(),
            started: 0,
            last_value: JUNK,
            overwritten: vec![[JUNK].into(); KEYS * POOLS.len()],
            acknowledged: vec![BTreeSet::new(); KEYS * POOLS.len()],
            story: Vec::new(),
            hits: 0,
            changes: BTreeSet::new(),
            seen: [0; 3],
        };
        for server in (0..POOLS.len()).flat_map(first_servers) {
            world.servers[server.address.parse::<usize>().unwrap()].clear();
        }
        for _ in 0..3 {
            let router = world.start(on_partition);
            world.routers.push(router);
        }
        world
    }

    fn start(&mut self, on_partition: OnPartition) -> Router {
        self.started += 1;
        let terms = ClusterConfig {
            id: format!("r{:03}-", self.started),
            router: format!("r{:03}-", self.started),
            name: format!("router-{}", self.started),
            prefix: PREFIX.to_owned(),
            first_epoch: self.started as u64 * 1_000_000,
            on_partition,
            lost_router_after: Duration::from_secs(20),
        };
        let pools = POOLS.iter().enumerate().map(|(number, name)| {
            let pool = Pool {
                hash: String::new(),
                servers: first_servers(number),
                is_discovered: false,
            };
            ((*name).to_owned(), pool)
        });
        let id = terms.id.clone();
        // Half of the clusters are large.
        let small_max = if self.seed % 8 < 4 { usize::MAX } else { 0 };
        let reading = Reading::new(PREFIX.to_owned(), id.clone(), small_max);
        let mut member = Participant::new(terms);
        member.has(pools.collect());
        Router {
            id,
            member,
            is_older: !self.is_calm && (self.seed + self.started as u64).is_multiple_of(5),
            on_partition,
            linked: true,
            reading,
            view: None,
            rings: BTreeMap::new(),
            confirms: None,
            ops: Vec::new(),
            cleanings: Vec::new(),
            copies: Vec::new(),
            renewed: self.now,
            ahead: Duration::from_secs(self.rng.random_range(0..100_000)),
        }
    }

    /// All records.
    fn view(&mut self) -> Rc<View> {
        if self.known.revision != self.store.revision() || self.known.revision == 0 {
            self.known = Rc::new(View::read(PREFIX, &self.store.read(PREFIX)).unwrap());
        }
        Rc::clone(&self.known)
    }

    fn tell(&mut self, what: String) {
        self.story.push(what);
    }

    /// One thing happens.
    fn step(&mut self, changes: bool) {
        let faults = changes && !self.is_calm;
        let rest = match self.rng.random_range(0..200) {
            0 => 2000,
            1..10 => 200,
            _ => 5,
        };
        self.now += Duration::from_millis(self.rng.random_range(0..=rest));
        self.store.expire(self.now);
        let at = self.rng.random_range(0..self.routers.len());
        match self.rng.random_range(0..1000) {
            0..2 if faults => {
                self.tell(format!("router {at} is killed, another started"));
                let on_partition = self.routers[at].on_partition;
                self.routers[at] = self.start(on_partition);
            }
            2..5 if faults => {
                self.tell(format!("router {at} loses the store"));
                self.routers[at].linked = false;
            }
            5 if faults && self.rng.random_bool(0.3) => {
                self.tell("the store has lost all that it had".to_owned());
                // Some begin to count anew, some go on.
                let first = [0, self.store.revision() + 1_000_000];
                self.store = Table::new(*first.choose(&mut self.rng).unwrap());
                self.known = Rc::default();
            }
            5..50 => self.routers[at].linked = true,
            50..56 if changes => self.want(at),
            56..400 => self.coordinate(at),
            400..500 => self.clean(at),
            _ => self.serve(at),
        }
        let router = &mut self.routers[at];
        if let Some(session) = router.member.session()
            && router.linked
            && self.now > router.renewed + Duration::from_secs(2)
        {
            router.renewed = self.now;
            match self.store.renew(session, self.now) {
                Ok(()) => router.member.renewed(self.now + router.ahead),
                Err(_) => {
                    router.member.session_ended();
                    router.reading.note_change(News::Anything);
                }
            }
        }
    }

    fn want(&mut self, at: usize) {
        let pool = self.rng.random_range(0..POOLS.len());
        let view = self.view();
        let ring = view.rings.get(POOLS[pool]).map(|seen| &seen.record);
        let want = match ring.filter(|ring| ring.phase != Phase::Steady && self.rng.random_bool(0.5)) {
            Some(ring) => Want {
                back: true,
                ..Want::nothing_but(ring.old.clone(), "simulation")
            },
            None => {
                let all = pool * SERVERS..(pool + 1) * SERVERS;
                let mut servers: Vec<Server> =
                    all.filter(|_| self.rng.random_bool(0.5)).map(server).collect();
                if servers.is_empty() {
                    servers.push(server(pool * SERVERS));
                }
                Want {
                    force: true,
                    cold: self.rng.random_bool(0.3),
                    ..Want::nothing_but(servers, "simulation")
                }
            }
        };
        self.story.push(format!("router {at} is told: {want:?}"));
        self.routers[at].member.want(POOLS[pool].to_owned(), want);
        self.routers[at].reading.note_change(News::Anything);
    }

    /// A router looks at the store, or does something about what it saw there last.
    fn coordinate(&mut self, at: usize) {
        let news = *[News::Nothing, News::Leader, News::Rings]
            .choose(&mut self.rng)
            .unwrap();
        let router = &mut self.routers[at];
        if !router.linked {
            router.reading.note_change(News::Anything);
            return;
        }
        let Some(view) = router.view.take() else {
            router.reading.note_change(news);
            let is_enough = match router.reading.next(self.now) {
                None => true,
                Some((news, key)) => {
                    let found = self.store.read(&key);
                    router.reading.learn(news, &found, self.now).unwrap()
                }
            };
            router.view = is_enough.then(|| router.reading.view());
            return;
        };
        match router.member.next(&view, self.now + router.ahead) {
            Action::OpenSession => {
                let session = SessionId(self.rng.random());
                self.store
                    .open_session(session, coordination::store::SESSION_TTL, self.now);
                router.renewed = self.now;
                router.member.opened(session, self.now + router.ahead);
            }
            Action::Swap(swap) | Action::Found { swap, .. } => self.swap(at, &swap),
            Action::Use => {
                let rings = view.rings.iter();
                router.rings = rings
                    .map(|(pool, ring)| (pool.clone(), Rc::new(ring.record.clone())))
                    .collect();
                router.member.heard(&view);
                router.confirms = Some(view.revision);
                let moving: Vec<&Rc<ResizeRecord>> = router.rings.values().collect();
                let line = format!(
                    "router {at} uses {:?}",
                    moving
                        .iter()
                        .map(|ring| (ring.phase, ring.epoch))
                        .collect::<Vec<_>>()
                );
                self.changes.extend(moving.iter().map(|ring| ring.epoch));
                self.seen[0] += usize::from(moving.iter().all(|ring| ring.phase != Phase::Steady));
                self.seen[1] +=
                    usize::from(moving.iter().any(|ring| ring.cold && ring.phase == Phase::Settle));
                self.seen[2] += usize::from(moving.iter().any(|ring| ring.given_up));
                self.tell(line);
            }
            Action::Forget { pool, was } => {
                let now = &view.rings[&pool].record;
                let is_everything = super::participant::is_everything_old(&was, now);
                for (number, items) in self.servers.iter_mut().enumerate() {
                    items.retain(|key, _| {
                        pool_of(*key) != pool || !is_everything && owner(&was.new, *key) == number
                    });
                }
                self.story.push(format!("router {at} has everybody forget"));
                router.member.forgot(&pool, true);
            }
            Action::Copy { pool, epoch } => router.copies.push((pool, epoch)),
            Action::Clean(cleaning) => {
                let ring = Rc::new(view.rings[&cleaning.pool].record.clone());
                self.story.push(format!("router {at} cleans {cleaning:?}"));
                router.cleanings.push((cleaning, ring, 0));
            }
            Action::Wait(_) => {}
        }
    }

    fn swap(&mut self, at: usize, swap: &Swap) {
        // Some requests are lost, and some answers.
        let lost = self.rng.random_range(0..40);
        let router = &mut self.routers[at];
        if lost == 0 {
            router.reading.note_change(News::Anything);
            return;
        }
        let mut written = swap.clone();
        if router.is_older && swap.key.contains("/ring/") {
            written.value = written.value.map(|value| {
                let ring: ResizeRecord = serde_json::from_str(&value).unwrap();
                serde_json::to_string(&ResizeRecord { former: None, ..ring }).unwrap()
            });
        }
        match self.store.swap(written) {
            Ok(Swapped::Done(revision)) if lost > 1 => {
                router.member.swapped(swap);
                router.reading.wrote(swap, revision);
            }
            Ok(_) => router.reading.note_change(News::Anything),
            Err(_) => {
                router.member.session_ended();
                router.reading.note_change(News::Anything);
            }
        }
        self.story
            .push(format!("router {at}: {} {:?}", swap.key, swap.value));
    }

    /// A key further.
    fn clean(&mut self, at: usize) {
        let router = &mut self.routers[at];
        if let Some((pool, epoch)) = router.copies.pop() {
            router.member.plan.copied(pool, epoch);
        }
        let Some((cleaning, ring, key)) = router.cleanings.last_mut() else {
            return;
        };
        let number: usize = cleaning.address.parse().unwrap();
        let owns = |list: &[Server]| list.contains(&server(number)) && owner(list, *key) == number;
        let may_have = match ring.placed_by(&cleaning.address) {
            Some(lists) if cleaning.of == Items::Ours => lists.into_iter().any(owns),
            _ => true,
        };
        if cleaning.of == Items::Forfeit || may_have && !owns(&ring.new) {
            self.servers[number].remove(key);
        }
        *key += 1;
        if *key == KEYS * POOLS.len() {
            let (cleaning, ring, _) = router.cleanings.pop().unwrap();
            let outcome = match self.rng.random_bool(0.1) {
                true => Err("it is away".to_owned()),
                false => Ok(()),
            };
            let again = self.now + router.ahead + Duration::from_secs(1);
            let pool = cleaning.pool.clone();
            router.member.plan.cleaned(cleaning, outcome, again);
            if self.is_calm && self.view().rings[&pool].record.epoch == ring.epoch {
                self.expect_clean(number, &ring);
            }
        }
    }

    /// A server has nothing that clients of these routers put there before others got its keys.
    fn expect_clean(&self, number: usize, ring: &ResizeRecord) {
        let owns = |key: usize| ring.new.contains(&server(number)) && owner(&ring.new, key) == number;
        for (key, value) in &self.servers[number] {
            assert!(
                *value == JUNK || owns(*key),
                "seed {}: server {number} still has {value} of key {key}\n{}",
                self.seed,
                self.story.join("\n")
            );
        }
    }

    /// A client's request begins, or goes a step further.
    fn serve(&mut self, at: usize) {
        let view = self.view();
        let is_anybody_astray = self.routers.iter().any(|router| {
            router.member.is_astray() || !router.rings.is_empty() && !view.routers.contains_key(&router.id)
        });
        let router = &mut self.routers[at];
        if let Some(revision) = router.confirms
            && router
                .ops
                .iter()
                .all(|op| op.ring.epoch == router.rings[pool_of(op.key)].epoch)
        {
            router.confirms = None;
            router.member.confirmed(revision);
        }
        let in_touch = router
            .member
            .in_touch_until()
            .is_some_and(|until| self.now + router.ahead < until);
        if router.on_partition == OnPartition::Miss && !in_touch {
            router.ops.clear();
            return;
        }
        if router.rings.len() < POOLS.len() {
            return;
        }
        if router.ops.len() < 3 && self.rng.random_bool(0.5) {
            let kind = *[Kind::Get, Kind::Get, Kind::Set, Kind::Delete]
                .choose(&mut self.rng)
                .unwrap();
            let key = self.rng.random_range(0..KEYS * POOLS.len());
            self.last_value += 1;
            let knew = match kind {
                Kind::Get if is_anybody_astray => &BTreeSet::new(),
                Kind::Get => &self.overwritten[key],
                Kind::Set | Kind::Delete => &self.acknowledged[key],
            };
            router.ops.push(Op {
                kind,
                key,
                value: self.last_value,
                ring: Rc::clone(&router.rings[pool_of(key)]),
                step: 0,
                knew: knew.clone(),
            });
            return;
        }
        if router.ops.is_empty() {
            return;
        }
        let number = self.rng.random_range(0..router.ops.len());
        let op = &mut router.ops[number];
        let steps = op.steps();
        let (step, last) = (&steps[op.step], op.step + 1 == steps.len());
        op.step += 1;
        let mut done = last;
        match step {
            Step::Read(server) => {
                if let Some(value) = self.servers[*server].get(&op.key) {
                    self.hits += 1;
                    done = true;
                    assert!(
                        !op.knew.contains(value),
                        "seed {}: router {at} reads {value} of key {} at server {server} in {:?} {}\n{}",
                        self.seed,
                        op.key,
                        op.ring.phase,
                        op.ring.epoch,
                        self.story.join("\n"),
                    );
                }
            }
            Step::Write(server, Some(value)) => drop(self.servers[*server].insert(op.key, *value)),
            Step::Write(server, None) => drop(self.servers[*server].remove(&op.key)),
        }
        if done {
            let op = router.ops.swap_remove(number);
            if op.kind != Kind::Get {
                self.overwritten[op.key].extend(op.knew);
            }
            if op.kind == Kind::Set {
                self.acknowledged[op.key].insert(op.value);
            }
        }
    }

    /// Whether all routers go by the same servers, and nothing is left to do.
    fn is_at_rest(&mut self) -> bool {
        let view = self.view();
        let is_at_rest = |name: &&str| {
            let Some(Seen { record: ring, .. }) = view.rings.get(*name) else {
                return false;
            };
            let mut routers = self.routers.iter();
            let mut servers = ring.new.iter();
            routers.all(|router| router.rings.get(*name).map(|known| &**known) == Some(ring))
                && ring.phase == Phase::Steady
                && servers.all(|server| !ring.unclean.contains(&server.address))
        };
        POOLS.iter().all(is_at_rest) && view.wants.is_empty() && view.routers.len() == self.routers.len()
    }
}

/// Gives back how often things were seen, see [`World::seen`].
fn check(on_partition: OnPartition, seeds: impl Iterator<Item = u64>) -> [usize; 3] {
    let (mut hits, mut epochs, mut seen) = (0, 0, [0; 3]);
    for seed in seeds {
        let mut world = World::new(seed, on_partition);
        (0..6_000).for_each(|_| world.step(true));
        let rested = (0..2_000).any(|_| {
            (0..100).for_each(|_| world.step(false));
            world.is_at_rest()
        });
        assert!(rested, "seed {seed}: no rest\n{}", world.story.join("\n"));
        hits += world.hits;
        epochs += world.changes.len();
        seen.iter_mut()
            .zip(world.seen)
            .for_each(|(all, here)| *all += here);
    }
    assert!(hits > 1000 && epochs > 100, "hardly anything happened");
    seen
}

/// In 258 the store loses everything, and a new router is the first to find it empty.
const FORMER_FAULTS: [u64; 1] = [258];

/// So many schedules, more by `HEARTH_SEEDS`, and those that went wrong once.
fn seeds() -> impl Iterator<Item = u64> {
    let count = std::env::var("HEARTH_SEEDS").map_or(40, |count| count.parse().unwrap());
    let former = FORMER_FAULTS.into_iter().filter(move |seed| *seed >= count);
    (0..count).chain(former)
}

#[test]
fn nothing_old_is_read_whatever_becomes_of_routers_and_store() {
    let seen = check(OnPartition::Miss, seeds());
    assert!(seen.iter().all(|times| *times > 10), "{seen:?}");
}

/// But while a router is astray, which the others have given up and which serves on.
#[test]
fn what_a_router_did_that_was_given_up_is_undone_when_it_is_back() {
    check(OnPartition::Serve, seeds());
}
