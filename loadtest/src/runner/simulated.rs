//! A simulated cluster. Nodes are in-memory stores that reply instantly, and time is virtual.
//!
//! It uses the real client logic and backing store. Router and node latency and network errors are not
//! simulated.

use std::cell::{Cell, Ref, RefCell};
use std::sync::Arc;

use ahash::{AHashMap, AHashSet};
use bytes::BytesMut;
use cache_node::embedded::{Jitter, StoreConfig};
use client::ReplyKind;
use miniature::Found;
use protocol::Exptime;
use rand::RngExt as _;
use refill::{Decision, Gate, Missed, Outcome as Decided, Settings};
use router::{GetErrors, ProtectDatabase};
use service::number::{percent, whole};

use super::world::{TICK, World, lookaside};
use super::{Prepared, Progress, RunError};
use crate::cluster::proxy::Passage;
use crate::cluster::{Behaviour, GUTTER_EXPTIME, Memory};
use crate::drive::io_driver::{At, Core as _, Failure, Item, Lines, nanos};
use crate::drive::lookaside::{Lookaside, Ticket};
use crate::fleet::{Fleet, Holders};
use crate::forecast::{Cache, Capacity, Wanted};
use crate::measure::causes::Observations;
use crate::measure::caveat::Caveat;
use crate::measure::recorder::Curves;
use crate::measure::result::RunResult;
use crate::model::item::item_bytes;
use crate::scenario::{RouterSpec, Scenario};
use crate::workload::arrival::Nanos;
use crate::workload::keyspace::KeySpace;
use crate::workload::seed::{Random, mix, stream};

/// Virtual time per closed-loop request. Without it, time would not advance in a closed loop.
const CLOSED_LOOP_REQUEST: Nanos = 20_000;
/// How long a router takes to notice that a server is back: half of the longest pause between its probes.
const PROBE_WAIT: Nanos = 200_000_000;
const NEVER: u32 = u32::MAX;
/// The evictions of a migration are counted on about this many keys, and reported from this share of the items on.
const COUNTED_KEYS: usize = 50_000;
const EVICTED_MIN: f64 = 0.01;

pub(super) struct Simulated {
    core: RefCell<Lookaside>,
    servers: Servers,
    /// The duration of each node restart, in order.
    returns: std::vec::IntoIter<Nanos>,
    now: Cell<Nanos>,
}

/// The simulated nodes and routing.
struct Servers {
    keys: Arc<KeySpace>,
    store: StoreConfig,
    /// Whether the servers are another program than cache-node. They are simulated as memcached.
    is_memcached: bool,
    /// The size of the largest item that both the routers and the servers accept.
    item_bytes_max: u64,
    caches: Vec<Cache>,
    /// The items of nodes that were replaced, until the routers use the new ones.
    replaced: Vec<(usize, Cache)>,
    up: Vec<bool>,
    owners: Arc<[u16]>,
    /// While a warm-up route is on: the node that owned each key before. A miss at the new owner falls back to it.
    before: Option<Arc<[u16]>>,
    /// Whether items are copied when their key moves to another server.
    warm: bool,
    routed: bool,
    /// Whether a get is an error, not a miss, while its servers are down.
    get_errors: bool,
    holders: Option<Holders>,
    /// The nodes that have clients of their own. `None` unless the nodes are members.
    machines: Option<Vec<usize>>,
    gutter: Option<usize>,
    jitter: Jitter,
    random: Random,
    /// The expiry time of each key's item, in seconds since the start of the run.
    expires: Vec<u32>,
    /// Pending deletes for keys written while their node was down. They are applied before the node serves
    /// reads again.
    pending: AHashSet<(usize, u32)>,
    /// Active leases by key, with their cas unique and expiry.
    leases: AHashMap<Vec<u8>, (u64, Nanos)>,
    last_cas: u64,
    /// One miss limiter per router, or none if routers do not limit misses. Each key always goes to the same
    /// router.
    gates: Vec<Gate<Ticket>>,
    /// The sum of the simulated routers' limits on misses, sampled at each tick in which a router had reached
    /// its limit.
    limits: Vec<u64>,
    answers: Vec<(Ticket, Answer)>,
    /// The migration that has evicted most.
    shortage: Shortage,
}

/// What a migration has cost for lack of memory.
#[derive(Clone, Copy, Default)]
struct Shortage {
    /// The share of the items that it has evicted.
    evicted: f64,
    /// The memory that the fullest server would have needed, as a multiple of its own.
    needed: f64,
}

enum Answer {
    Hit,
    Miss,
    Won(u64),
    Lost,
    Done(ReplyKind),
    Failed,
}

impl Simulated {
    pub(super) fn new(
        scenario: &Scenario,
        prepared: &Prepared,
        behaviour: &Behaviour,
        returns: Vec<Nanos>,
    ) -> Result<Self, RunError> {
        let spec = &scenario.cluster;
        let fleet = Fleet::new(spec);
        // The client sends everything on one connection, and `Servers` picks the node.
        let mut core = lookaside(scenario, prepared, behaviour, &fleet, true)?;
        core.map_mut().lines.push(0..1);
        let server = &behaviour.server;
        let router = behaviour.router.as_ref();
        let routed_bytes_max = router.map_or(u64::MAX, |router| router.max_item_size as u64);
        let mut servers = Servers {
            keys: Arc::clone(&prepared.keys),
            store: StoreConfig {
                memory_limit_bytes: server.memory_limit_bytes,
                item_size_max_bytes: server.item_size_max_bytes,
                evict: server.evict,
                threads: server.threads,
                ..StoreConfig::default()
            },
            is_memcached: spec.node.program.is_some(),
            item_bytes_max: server.item_size_max_bytes.min(routed_bytes_max),
            caches: Vec::new(),
            replaced: Vec::new(),
            up: vec![true; fleet.nodes.len()],
            owners: Arc::clone(&core.map().owners),
            before: None,
            warm: behaviour.migrates_items(),
            routed: router.is_some(),
            get_errors: router.is_none_or(|router| router.get_errors == GetErrors::Error),
            holders: fleet.holders(&prepared.keys),
            machines: spec.has_members().then(|| fleet.members()),
            gutter: fleet.gutter(),
            jitter: server.ttl_jitter,
            random: stream(scenario.seed, "nodes", 0),
            expires: vec![NEVER; prepared.keys.len() as usize],
            pending: AHashSet::new(),
            leases: AHashMap::new(),
            last_cas: 0,
            gates: gates(spec.router.as_ref(), router, fleet.nodes.len()),
            limits: Vec::new(),
            answers: Vec::new(),
            shortage: Shortage::default(),
        };
        servers.caches = fleet.nodes.iter().map(|_| servers.empty()).collect();
        Ok(Self {
            core: RefCell::new(core),
            servers,
            returns: returns.into_iter(),
            now: Cell::new(0),
        })
    }

    /// The simulated hit rate curves, for comparison with the real run.
    pub(super) fn curves(&self) -> Curves {
        self.core.borrow().recorder.curves()
    }
}

fn seconds(now: Nanos) -> f64 {
    now as f64 / 1e9
}

/// Creates the miss limiters that the routers' `--protect-database` argument asks for.
fn gates(routers: Option<&RouterSpec>, options: Option<&router::Options>, nodes: usize) -> Vec<Gate<Ticket>> {
    let Some(RouterSpec::Started(routers)) = routers else {
        return Vec::new();
    };
    let refuses = match options.map(|options| options.protect_database) {
        Some(ProtectDatabase::Error) => true,
        Some(ProtectDatabase::Miss) => false,
        Some(ProtectDatabase::Off) | None => return Vec::new(),
    };
    let settings = Settings {
        refuses,
        ..Settings::default()
    };
    let count = match routers.processes {
        0 => nodes as u64,
        count => count,
    };
    (0..count).map(|_| Gate::new(settings)).collect()
}

/// Key numbers follow popularity, but a real server lists its keys in no particular order.
fn shuffled(keys: impl Iterator<Item = u32>) -> Vec<u32> {
    let mut keys: Vec<u32> = keys.collect();
    keys.sort_unstable_by_key(|key| mix(u64::from(*key)));
    keys
}

/// Converts to microseconds, the time unit of `Gate`.
fn micros(now: Nanos) -> refill::Micros {
    now / 1000
}

impl Servers {
    fn empty(&self) -> Cache {
        match self.is_memcached {
            true => Cache::empty(Capacity::Slabs(self.store.memory_limit_bytes as f64)),
            false => Cache::with_store(&self.store),
        }
    }

    /// Handles a miss. The reply is sent now, or when the router's miss limit admits it.
    fn missed(&mut self, ticket: Ticket, now: Nanos) {
        let key = mix(u64::from(ticket.key()));
        let Some(gate) = self.gate(key) else {
            self.answers.push((ticket, Answer::Miss));
            return;
        };
        let request = Missed {
            keys: &[key],
            client: None,
        };
        if gate.missed(micros(now), request, || (ticket, 0)) == Decision::Miss {
            self.answers.push((ticket, Answer::Miss));
        }
        self.reply_to_decided(now);
    }

    fn gate(&mut self, key: u64) -> Option<&mut Gate<Ticket>> {
        let place = key.checked_rem(self.gates.len() as u64)?;
        self.gates.get_mut(usize::try_from(place).ok()?)
    }

    /// Replies to the gets that the simulated routers delayed to protect the database, once they are admitted
    /// or refused.
    fn reply_to_decided(&mut self, now: Nanos) {
        let decided: Vec<_> = self.gates.iter_mut().flat_map(Gate::decided).collect();
        let mut scratch = Vec::new();
        let keys = Arc::clone(&self.keys);
        for (ticket, decided) in decided {
            let answer = match decided {
                Decided::Stored if self.find(ticket.key(), keys.text(ticket.key(), &mut scratch), now) => {
                    Answer::Hit
                }
                Decided::Stored | Decided::Miss => Answer::Miss,
                Decided::Refused => Answer::Failed,
            };
            self.answers.push((ticket, answer));
        }
    }

    /// Runs the miss limiters' timers and returns their next wakeup.
    fn on_time(&mut self, now: Nanos) -> Option<Nanos> {
        self.gates.first()?;
        for gate in &mut self.gates {
            gate.on_time(micros(now));
        }
        self.reply_to_decided(now);
        let next = self.gates.iter().filter_map(Gate::next_wakeup).min()?;
        Some((next * 1000).max(now + 1000))
    }

    /// The key's owner, if that node is up.
    fn owner(&self, key: u32) -> Option<usize> {
        let owner = usize::from(self.owners[key as usize]);
        self.up[owner].then_some(owner)
    }

    /// Returns whether a simulated get hits. During warm-up, a miss copies the item from the key's previous
    /// node.
    fn find(&mut self, key: u32, name: &[u8], now: Nanos) -> bool {
        let at = seconds(now);
        if let (Some(machines), Some(_)) = (&self.machines, &self.holders) {
            // The clients of a machine that is down go to the others.
            let mut up = machines.iter().copied().filter(|machine| self.up[*machine]);
            let machine = up.nth(self.random.random_range(0..up.clone().count().max(1)));
            let wanted = self.wanted(key, name, at);
            let nodes = self.nodes_of(key);
            return wanted.read(&mut self.caches, &nodes, machine, &mut self.random);
        }
        if self.holders.is_some() {
            // After a miss on the first replica, try the others and copy the item back to the first.
            let nodes = self.nodes_of(key);
            let Some((&first, others)) = nodes.split_first() else {
                return false;
            };
            let found = self.caches[first].read(name, at);
            if found == Found::FirstHit {
                self.wanted(key, name, at)
                    .protect_followers(&mut self.caches, &nodes);
            }
            return found != Found::Nothing
                || others.iter().any(|other| self.copy(key, name, *other, first, at));
        }
        let Some(owner) = self.owner(key) else {
            return false;
        };
        if self.caches[owner].get(name, at) {
            return true;
        }
        self.earlier_owner(key)
            .is_some_and(|old| self.copy(key, name, old, owner, at))
    }

    fn wanted<'n>(&self, key: u32, name: &'n [u8], at: f64) -> Wanted<'n> {
        Wanted {
            name,
            size: self.size(key, name),
            seconds_left: self.seconds_left(key, at),
            now: at,
        }
    }

    fn earlier_owner(&self, key: u32) -> Option<usize> {
        self.before
            .as_ref()
            .map(|owners| usize::from(owners[key as usize]))
    }

    /// Copies an item with the rest of its TTL. Returns whether the node `from` has it.
    fn copy(&mut self, key: u32, name: &[u8], from: usize, to: usize, at: f64) -> bool {
        let usage = match self.caches[from].usage(name, at) {
            Some(usage) if self.up[from] => usage,
            _ => return false,
        };
        let size = self.size(key, name);
        let left = self.seconds_left(key, at);
        self.caches[to].set(name, size, left, at);
        self.caches[to].take_over(name, usage, at);
        true
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "seconds of a run"
    )]
    fn seconds_left(&self, key: u32, at: f64) -> Option<u32> {
        let expires = self.expires[key as usize];
        (expires != NEVER).then(|| expires.saturating_sub(at as u32).max(1))
    }

    fn size(&self, key: u32, name: &[u8]) -> u32 {
        self.keys.value_len(key) + u32::try_from(name.len()).unwrap_or(0)
    }

    fn nodes_of(&self, key: u32) -> Vec<usize> {
        match &self.holders {
            Some(holders) => holders.of(key).filter(|node| self.up[*node]).collect(),
            None => self.owner(key).into_iter().collect(),
        }
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "seconds of a run"
    )]
    fn store(&mut self, key: u32, name: &[u8], exptime: u32, now: Nanos) -> bool {
        let nodes = self.nodes_of(key);
        let at = seconds(now);
        let mut ttl =
            (exptime > 0).then(|| self.jitter.apply(Exptime(exptime.into()), self.random.random()).0 as u32);
        if self.gutter.is_some_and(|gutter| nodes == [gutter]) {
            ttl = Some(ttl.unwrap_or(NEVER).min(GUTTER_EXPTIME));
        }
        self.expires[key as usize] = ttl.map_or(NEVER, |ttl| at as u32 + ttl);
        let size = self.size(key, name);
        let mut is_stored = true;
        for node in &nodes {
            let cache = &mut self.caches[*node];
            if u64::from(size) > self.item_bytes_max || !cache.try_set(name, size, ttl, at) {
                // A server that refuses a value deletes the old one.
                cache.delete(name, at);
                is_stored = false;
            }
        }
        self.reached(key, &nodes) && is_stored
    }

    /// Returns whether a write reached any node. Queues a pending delete for each of the key's nodes that is
    /// down.
    fn reached(&mut self, key: u32, nodes: &[usize]) -> bool {
        if let Some(holders) = &self.holders {
            let away = holders.of(key).filter(|node| !self.up[*node]);
            self.pending.extend(away.map(|node| (node, key)));
        } else if nodes.is_empty() && self.routed {
            self.pending.insert((usize::from(self.owners[key as usize]), key));
        }
        !nodes.is_empty()
    }

    fn come_back(&mut self, number: usize, now: Nanos) {
        self.up[number] = true;
        let mut scratch = Vec::new();
        for (_, key) in self.pending.extract_if(|(node, _)| *node == number) {
            self.caches[number].delete(self.keys.text(key, &mut scratch), seconds(now));
        }
        self.refill(number, None, now);
    }

    /// Copies to a node the items that it should hold but lacks. They come from the other replicas, or from
    /// the replicas `before` a pool change.
    fn refill(&mut self, node: usize, before: Option<&Holders>, now: Nanos) {
        let Some(holders) = self.holders.take() else {
            return;
        };
        let keys = Arc::clone(&self.keys);
        let at = seconds(now);
        let mut scratch = Vec::new();
        let holds = |holders: &Holders, key| holders.of(key).any(|holder| holder == node);
        for key in shuffled((0..keys.len()).filter(|key| holds(&holders, *key))) {
            let name = keys.text(key, &mut scratch);
            if self.caches[node].usage(name, at).is_none() {
                let mut others = before.unwrap_or(&holders).of(key);
                others.any(|other| self.copy(key, name, other, node, at));
            }
        }
        self.holders = Some(holders);
    }

    /// Deletes each key on the nodes that held it `before` a pool change, and hold it no longer.
    fn delete_former_replicas(&mut self, before: &Holders, now: Nanos) {
        let Some(holders) = &self.holders else {
            return;
        };
        let mut scratch = Vec::new();
        for key in 0..self.keys.len() {
            for node in before
                .of(key)
                .filter(|node| holders.of(key).all(|holder| holder != *node))
            {
                self.caches[node].delete(self.keys.text(key, &mut scratch), seconds(now));
            }
        }
    }

    /// Sets the node that owns each key. If the router copies items, all moved items are copied instantly.
    fn assign(&mut self, owners: Arc<[u16]>, now: Nanos) {
        let old = std::mem::replace(&mut self.owners, owners);
        if !self.routed {
            return;
        }
        let keys = Arc::clone(&self.keys);
        let at = seconds(now);
        let mut scratch = Vec::new();
        let moved = (0..keys.len()).filter(|key| old[*key as usize] != self.owners[*key as usize]);
        let moved = shuffled(moved);
        let held = (self.warm && !moved.is_empty()).then(|| self.held(&old, at));
        for &key in &moved {
            let name = keys.text(key, &mut scratch);
            let [from, to] = [&old, &self.owners].map(|owners| usize::from(owners[key as usize]));
            self.caches[to].delete(name, at);
            if self.warm {
                self.copy(key, name, from, to, at);
            }
        }
        // A moved item stays on its former server until the end, so that the migration can be aborted.
        for key in moved {
            self.caches[usize::from(old[key as usize])].delete(keys.text(key, &mut scratch), at);
        }
        if let Some(held) = held {
            self.note_shortage(&old, &held, at);
        }
    }

    fn counted_one_in(&self) -> usize {
        (self.keys.len() as usize).div_ceil(COUNTED_KEYS).max(1)
    }

    /// Those of the counted keys whose item is on the node that `owners` names.
    fn held(&self, owners: &[u16], at: f64) -> Vec<u32> {
        let mut scratch = Vec::new();
        let is_held = |key: &u32| {
            let node = usize::from(owners[*key as usize]);
            self.up[node]
                && self.caches[node]
                    .usage(self.keys.text(*key, &mut scratch), at)
                    .is_some()
        };
        (0..self.keys.len())
            .step_by(self.counted_one_in())
            .filter(is_held)
            .collect()
    }

    /// `held` has the items from before the migration, when keys had the owners `old`.
    fn note_shortage(&mut self, old: &[u16], held: &[u32], at: f64) {
        let evicted = 1.0 - self.held(&self.owners, at).len() as f64 / held.len() as f64;
        let mut peaks = vec![0.0; self.caches.len()];
        let mut scratch = Vec::new();
        for &key in held {
            let size = self.size(key, self.keys.text(key, &mut scratch));
            let bytes = item_bytes(size.into(), !self.is_memcached) * self.counted_one_in() as f64;
            let [from, to] = [old, &self.owners].map(|owners| usize::from(owners[key as usize]));
            peaks[from] += bytes;
            peaks[to] += if from == to { 0.0 } else { bytes };
        }
        let needed = peaks.into_iter().fold(0.0, f64::max) / self.store.memory_limit_bytes as f64;
        if evicted > self.shortage.evicted && needed > 1.0 {
            self.shortage = Shortage { evicted, needed };
        }
    }

    /// Copies the items of replaced nodes to their successors, if the router does so.
    fn take_over(&mut self, now: Nanos) {
        let keys = Arc::clone(&self.keys);
        let at = seconds(now);
        let mut scratch = Vec::new();
        for (node, old) in std::mem::take(&mut self.replaced) {
            let from = self.caches.len();
            self.caches.push(old);
            self.up.push(self.warm);
            for key in shuffled(0..keys.len()) {
                self.copy(key, keys.text(key, &mut scratch), from, node, at);
            }
            self.caches.pop();
            self.up.pop();
        }
    }
}

impl Lines<Ticket> for Servers {
    fn get(&mut self, _line: usize, key: &[u8], ticket: Ticket, now: Nanos) {
        let answer = match self.find(ticket.key(), key, now) {
            true => Answer::Hit,
            false if self.get_errors && self.nodes_of(ticket.key()).is_empty() => Answer::Failed,
            false => return self.missed(ticket, now),
        };
        self.answers.push((ticket, answer));
    }

    fn get_or_lease(&mut self, _line: usize, key: &[u8], lease: u32, ticket: Ticket, now: Nanos) {
        let answer = if self.find(ticket.key(), key, now) {
            Answer::Hit
        } else if self.leases.get(key).is_some_and(|(_, until)| *until > now) {
            Answer::Lost
        } else {
            self.last_cas += 1;
            let until = now + u64::from(lease) * 1_000_000_000;
            self.leases.insert(key.to_vec(), (self.last_cas, until));
            Answer::Won(self.last_cas)
        };
        self.answers.push((ticket, answer));
    }

    fn multiget(&mut self, line: usize, mut keys: impl FnMut(&mut BytesMut) -> Option<Ticket>, now: Nanos) {
        let mut name = BytesMut::new();
        while let Some(ticket) = keys(&mut name) {
            self.get(line, &name, ticket, now);
            name.clear();
        }
    }

    fn set(
        &mut self,
        _line: usize,
        item: &Item<'_>,
        _value: impl FnOnce(&mut BytesMut),
        ticket: Ticket,
        now: Nanos,
    ) {
        let granted = item
            .lease
            .is_none_or(|cas| self.leases.get(item.key).is_some_and(|lease| lease.0 == cas));
        self.leases.remove(item.key);
        let answer = if !granted {
            Answer::Done(ReplyKind::NotFound)
        } else if self.store(ticket.key(), item.key, item.exptime, now) {
            Answer::Done(ReplyKind::Stored)
        } else {
            Answer::Failed
        };
        self.answers.push((ticket, answer));
        let key = mix(u64::from(ticket.key()));
        if let Some(gate) = self.gate(key) {
            gate.stored(micros(now), key);
            self.reply_to_decided(now);
        }
    }

    fn delete(&mut self, _line: usize, key: &[u8], ticket: Ticket, now: Nanos) {
        self.leases.remove(key);
        let hash = mix(u64::from(ticket.key()));
        if let Some(gate) = self.gate(hash) {
            gate.deleted(hash);
        }
        let nodes = self.nodes_of(ticket.key());
        // A router keeps the delete for a server that is down.
        let answer = match self.reached(ticket.key(), &nodes) || self.routed {
            true => Answer::Done(ReplyKind::Deleted),
            false => Answer::Failed,
        };
        for node in nodes.into_iter().chain(self.earlier_owner(ticket.key())) {
            self.caches[node].delete(key, seconds(now));
        }
        self.answers.push((ticket, answer));
    }

    /// A simulated server knows only the commands of the look-aside client.
    fn other(
        &mut self,
        _line: usize,
        _request: &[u8],
        _expect: client::ReplyFormat,
        ticket: Ticket,
        _now: Nanos,
    ) {
        self.answers.push((ticket, Answer::Failed));
    }
}

impl World for Simulated {
    const IS_REAL: bool = false;

    fn now(&self) -> Nanos {
        self.now.get()
    }

    fn core(&self) -> Ref<'_, Lookaside> {
        self.core.borrow()
    }

    fn with<R>(&self, change: impl FnOnce(&mut Lookaside, Nanos) -> R) -> R {
        change(&mut self.core.borrow_mut(), self.now.get())
    }

    fn use_keys(&mut self, keys: Arc<KeySpace>, fleet: &Fleet) {
        self.servers.holders = fleet.holders(&keys);
        self.servers.keys = keys;
        self.servers.pending.clear();
    }

    async fn wait(&mut self, until: Nanos) {
        let core = self.core.get_mut();
        let until = until.min(self.now.get() + nanos(TICK));
        if self.servers.gates.iter().any(Gate::is_full) {
            let limits = self.servers.gates.iter().filter_map(|gate| gate.figures().limit);
            self.servers.limits.push(limits.sum::<usize>() as u64);
        }
        // Refresh the owners, because failover may have reassigned the keys of an unreachable node.
        self.servers.owners = Arc::clone(&core.map().owners);
        loop {
            let now = self.now.get();
            core.pump(now, &mut self.servers);
            let decides_at = self.servers.on_time(now);
            let answers = &mut self.servers.answers;
            if answers.is_empty() {
                if core.wants_attention() {
                    return;
                }
                let next = core.next_wakeup().into_iter().chain(decides_at).min();
                let next = next.unwrap_or(until).max(now);
                self.now.set(next.min(until));
                if next >= until {
                    return;
                }
                continue;
            }
            if !core.is_open_loop() {
                self.now.set(now + CLOSED_LOOP_REQUEST * answers.len() as u64);
            }
            let at = At {
                now: self.now.get(),
                line: 0,
            };
            for (ticket, answer) in answers.drain(..) {
                match answer {
                    Answer::Hit => core.hit(at.now, ticket),
                    Answer::Miss => core.miss(at, ticket),
                    Answer::Won(cas) => core.won(at, ticket, cas),
                    Answer::Lost => core.lost(at, ticket),
                    Answer::Done(reply) => core.done(at, ticket, reply),
                    Answer::Failed => core.failed(at, ticket, Failure::Refused),
                }
            }
            // A warm start takes no time, so only this lets the run show its progress. A closed loop that hits
            // is never without answers.
            if core.is_warming() || (!core.is_open_loop() && self.now.get() >= until) {
                return;
            }
        }
    }

    async fn pause(&mut self, until: Nanos) {
        self.now.set(self.now.get().max(until));
    }

    async fn owners(&self, fleet: &Fleet) -> Result<Arc<[u16]>, RunError> {
        Ok(fleet.owners(&self.servers.keys)?)
    }

    async fn start_node(&mut self, _fleet: &Fleet) -> Result<(), RunError> {
        self.servers.caches.push(self.servers.empty());
        self.servers.up.push(true);
        Ok(())
    }

    async fn end_node(&mut self, number: usize, memory: Memory) {
        self.servers.up[number] = false;
        if memory == Memory::Cold {
            self.servers.caches[number] = self.servers.empty();
        }
    }

    async fn start_again(&mut self, number: usize, _memory: Memory) -> Result<(), RunError> {
        let usual = if self.servers.routed { PROBE_WAIT } else { 0 };
        let there = self.now.get() + self.returns.next().unwrap_or(usual);
        // While the node restarts, an open loop keeps sending load. A closed loop is paused.
        self.core.get_mut().set_mark(u64::MAX);
        while self.core.get_mut().is_open_loop() && self.now.get() < there {
            self.wait(there).await;
        }
        self.servers.come_back(number, self.now.get());
        Ok(())
    }

    async fn replace_node(&mut self, number: usize) -> Result<(), RunError> {
        let servers = &mut self.servers;
        let empty = servers.empty();
        let old = std::mem::replace(&mut servers.caches[number], empty);
        if std::mem::replace(&mut servers.up[number], true) {
            servers.replaced.push((number, old));
        }
        servers.pending.retain(|(node, _)| *node != number);
        Ok(())
    }

    async fn still_needs(&self, _leaving: &[usize]) -> Result<bool, RunError> {
        Ok(false)
    }

    async fn stop_replaced(&mut self) {}

    async fn is_changing(&self) -> Result<bool, RunError> {
        Ok(false)
    }

    async fn flush(&mut self, numbers: &[usize]) -> Result<(), RunError> {
        for number in numbers {
            self.servers.caches[*number] = self.servers.empty();
        }
        Ok(())
    }

    async fn touch(&mut self, _fleet: &Fleet, keys: &[u32], ttl: Option<u32>) -> Result<(), RunError> {
        let now = self.now.get();
        let mut scratch = Vec::new();
        let all = Arc::clone(&self.servers.keys);
        let jitter = std::mem::replace(&mut self.servers.jitter, Jitter::NONE);
        for key in keys {
            let name = all.text(*key, &mut scratch);
            if self.servers.find(*key, name, now) {
                match ttl {
                    Some(ttl) => drop(self.servers.store(*key, name, ttl, now)),
                    None => {
                        for node in self.servers.nodes_of(*key) {
                            self.servers.caches[node].delete(name, seconds(now));
                        }
                    }
                }
            }
        }
        self.servers.jitter = jitter;
        Ok(())
    }

    fn set_passage(&mut self, number: usize, passage: Passage) -> Result<(), RunError> {
        match passage {
            Passage::Held => self.servers.up[number] = false,
            Passage::Open | Passage::Delayed(_) => self.servers.come_back(number, self.now.get()),
        }
        Ok(())
    }

    async fn set_pool(&mut self, fleet: &Fleet) -> Result<(), RunError> {
        let owners = self.owners(fleet).await?;
        self.servers.take_over(self.now.get());
        if let Some(machines) = &mut self.servers.machines {
            *machines = fleet.members();
        }
        self.servers.assign(owners, self.now.get());
        let before = std::mem::replace(&mut self.servers.holders, fleet.holders(&self.servers.keys));
        // In a cold change, a key survives only on those of its servers that stay.
        let sources = if self.servers.warm { before.as_ref() } else { None };
        for node in fleet.members() {
            self.servers.refill(node, sources, self.now.get());
        }
        if let Some(before) = &before {
            self.servers.delete_former_replicas(before, self.now.get());
        }
        Ok(())
    }

    async fn reload(&mut self, fleet: &Fleet) -> Result<(), RunError> {
        let owners = self.owners(fleet).await?;
        let old = std::mem::replace(&mut self.servers.owners, owners);
        self.servers.before = (!fleet.behind.is_empty()).then_some(old);
        Ok(())
    }

    async fn exec(&mut self, _fleet: &Fleet, command: &str) -> Result<(), RunError> {
        Err(RunError::Outside {
            what: command.to_owned(),
            why: "what a command does is not known beforehand".to_owned(),
        })
    }

    fn is_interrupted(&self) -> bool {
        false
    }

    fn log(&self, _text: &str) {}

    fn is_watched(&self) -> bool {
        false
    }

    fn report_progress(&self, _progress: &Progress, _so_far: impl FnOnce() -> RunResult) {}

    async fn final_sample(&mut self) {}

    fn observations(&self) -> Option<Ref<'_, Observations>> {
        None
    }

    fn complete(&self, outcome: &mut RunResult) {
        let mut limits = self.servers.limits.clone();
        limits.sort_unstable();
        outcome.measured.miss_limit = limits.get(limits.len() / 2).copied();
        let Shortage { evicted, needed } = self.servers.shortage;
        outcome.add_caveats((evicted >= EVICTED_MIN).then(|| {
            Caveat::MigrationEvicts.with(&format!(
                "{} of the items. To keep them, each server needs {} % more memory until it ends.",
                percent(Some(evicted)),
                whole((100.0 * needed - 100.0).ceil())
            ))
        }));
    }
}

#[cfg(test)]
mod tests {
    use crate::measure::outcome::ThresholdEnd;
    use crate::runner::{prepare, simulated};
    use crate::scenario::{Overrides, from_text, load, threshold};

    /// Simulates `builtin:metastable` with this database capacity. Returns the hit rates before the flush and
    /// from 45 s after it.
    fn after_a_flush(capacity: u32, args: &str) -> (f64, f64) {
        let set = [
            format!("event.0.capacity={capacity}"),
            format!("cluster.router.args={args}"),
            "phase.fill.duration=40s".to_owned(),
            "phase.after.duration=10s".to_owned(),
        ];
        let overrides = Overrides {
            set: set.into(),
            no_thresholds: true,
            ..Overrides::default()
        };
        let scenario = load("builtin:metastable", &overrides).unwrap();
        let (outcome, ..) = simulated(&scenario, &prepare(&scenario).unwrap(), Vec::new()).unwrap();
        let hit_rate = |phase: &str| {
            let phases = &outcome.measured.phases;
            let phase = phases.iter().find(|span| span.name == phase).unwrap();
            phase.totals.hit_rate().unwrap()
        };
        (hit_rate("steady"), hit_rate("after"))
    }

    #[test]
    #[ignore = "slow"]
    fn a_flushed_cache_becomes_warm_again_only_if_routers_limit_misses() {
        // These capacities are 10 %, 30 % and 100 % above the database read rate of a warm cache.
        for capacity in [300, 355, 545] {
            let (before, after) = after_a_flush(capacity, r#"["--protect-database", "error"]"#);
            assert!(after > before - 0.01, "{capacity}: {before} and {after}");
        }
        let (before, after) = after_a_flush(545, "[]");
        assert!(before > 0.85 && after < 0.5, "{before} and {after}");
    }

    #[test]
    fn routers_that_start_with_empty_servers_under_full_load_let_the_cache_become_warm() {
        let overrides = Overrides {
            set: vec!["backend.capacity=300".to_owned()],
            no_thresholds: true,
            ..Overrides::default()
        };
        let scenario = load("builtin:metastable", &overrides).unwrap();
        let (outcome, ..) = simulated(&scenario, &prepare(&scenario).unwrap(), Vec::new()).unwrap();
        // This phase begins 60 s after the start.
        let steady = outcome.measured.phases.iter().find(|span| span.name == "steady");
        let hit_rate = steady.unwrap().totals.hit_rate().unwrap();
        assert!(hit_rate > 0.9, "{hit_rate}");
    }

    #[test]
    #[ignore = "slow"]
    fn a_run_that_stays_cold_says_whether_a_limit_would_help() {
        for (args, capacity, recovers) in [
            ("[]", 300, true),
            (r#"["--protect-database", "miss"]"#, 300, true),
            ("[]", 30, false),
        ] {
            let overrides = Overrides {
                set: vec![
                    format!("cluster.router.args={args}"),
                    format!("event.0.capacity={capacity}"),
                ],
                no_thresholds: true,
                ..Overrides::default()
            };
            let scenario = load("builtin:metastable", &overrides).unwrap();
            let outcome = crate::runner::simulate(&scenario, &prepare(&scenario).unwrap()).unwrap();
            let protected = outcome
                .protected
                .as_ref()
                .filter(|protected| !protected.metastable);
            assert_eq!(
                protected.is_some_and(|protected| protected.miss_limit.is_some()),
                recovers,
                "{args}, {capacity}"
            );
        }
    }

    /// Simulates a one-second stop and warm restart of a node, and returns the misses per second from the
    /// stop on. `returns` is the extra restart time.
    fn misses(returns: Vec<u64>) -> Vec<u64> {
        let text = r#"
            name = "back"
            [cluster]
            router = {}
            [workload]
            keys = 2_000
            [load]
            rate = 2000
            [[phase]]
            name = "steady"
            kind = "baseline"
            duration = "30s"
            [[phase]]
            name = "gone"
            kind = "measure"
            duration = "12s"
            [[event]]
            at = "gone+0s"
            do = "stop_node"
            node = "node2"
            down = "1s"
            warm = true
        "#;
        let scenario = from_text("back.toml", text, &Overrides::default()).unwrap();
        let (outcome, ..) = simulated(&scenario, &prepare(&scenario).unwrap(), returns).unwrap();
        let gone = outcome.series.iter().filter(|row| row.phase == "gone");
        gone.map(|row| row.misses).collect()
    }

    /// Three real members hit 61 % of these reads, and their clients 53 % while one is down. One real router hits 63 %.
    #[test]
    fn full_members_hit_less_than_one_router_does_and_lose_hits_with_a_machine() {
        let run = |layout: &str| {
            let text = format!(
                r#"name = "full"
                cluster = {{ nodes = 3, {layout}, node = {{ memory = "4MiB" }} }}
                workload = {{ keys = 1500, value_size = 8000, popularity = "uniform" }}
                load = {{ mode = "closed", connections = 1 }}
                phase = [
                    {{ name = "fill", kind = "warmup", requests = 8000 }},
                    {{ name = "steady", kind = "baseline", requests = 5000 }},
                    {{ name = "down", kind = "measure", requests = 3000 }},
                ]
                event = [{{ at = "down", do = "stop_node" }}]"#
            );
            let scenario = from_text("full.toml", &text, &Overrides::default()).unwrap();
            let (outcome, ..) = simulated(&scenario, &prepare(&scenario).unwrap(), Vec::new()).unwrap();
            let rates = [1, 2].map(|phase| outcome.measured.phases[phase].totals.hit_rate().unwrap());
            (
                rates,
                outcome.caveats.iter().any(|text| text.contains("hearth serve")),
            )
        };
        let ([steady, down], names_members) = run("members = true");
        assert!(
            (steady - 0.61).abs() < 0.03 && (down - 0.53).abs() < 0.03 && !names_members,
            "{steady}, {down}"
        );
        let ([apart, _], names_members) = run("copies = 2, router = {}");
        assert!(
            (apart - 0.63).abs() < 0.03 && apart > steady && names_members,
            "{apart}"
        );
    }

    #[test]
    fn a_slower_restart_costs_more_misses() {
        let (at_once, late) = (misses(vec![0]), misses(vec![2_000_000_000]));
        assert_eq!(at_once[0], late[0]);
        assert!(
            late[1] > 2 * at_once[1] && late[2] > 5 * at_once[2],
            "{at_once:?} and {late:?}"
        );
    }

    #[test]
    fn what_was_written_while_a_node_was_away_is_not_read_there() {
        let misses = misses(vec![0]);
        assert!(
            misses[1] > misses[0] / 5 && misses[6] < misses[0] / 20,
            "{misses:?}"
        );
    }

    #[test]
    fn with_two_replicas_neither_new_servers_nor_a_lost_zone_cost_hits() {
        for name in ["builtin:replace-all", "builtin:lose-zone"] {
            let [cold, warm] = [1, 2].map(|replicas| {
                let overrides = Overrides {
                    set: vec![format!("cluster.copies={replicas}"), "load.rate=300".to_owned()],
                    ..Overrides::default()
                };
                let scenario = load(name, &overrides).unwrap();
                let (outcome, ..) = simulated(&scenario, &prepare(&scenario).unwrap(), Vec::new()).unwrap();
                let reasons = outcome.measured.run.totals.misses_by_reason;
                reasons.node_cold + reasons.evicted
            });
            assert!(cold > 500 && warm == 0, "{name}: {cold} and {warm}");
        }
    }

    #[test]
    fn full_servers_keep_the_popular_items_that_a_router_copies_to_them() {
        let text = r#"name = "full"
            cluster = { nodes = 3, router = {}, node = { memory = "1MiB" } }
            workload = { keys = 4_000, value_size = 1000, popularity = { dist = "zipf", alpha = 0.9 } }
            load = { rate = 2000 }
            phase = [
                { name = "fill", kind = "warmup", until = "steady", max = "3s" },
                { name = "after", kind = "measure", duration = "6s" },
            ]
            event = [{ at = "after", do = "remove_node" }]"#;
        let scenario = from_text("full.toml", text, &Overrides::default()).unwrap();
        let (outcome, ..) = simulated(&scenario, &prepare(&scenario).unwrap(), Vec::new()).unwrap();
        let event = &outcome.measured.events[0];
        let (first, mean) = (
            event.first_1k.unwrap(),
            outcome.measured.measured_totals().hit_rate().unwrap(),
        );
        assert!(first > mean - 0.04, "{first} at first, and {mean} in all");
    }

    #[test]
    fn a_server_that_gives_and_takes_keys_needs_room_for_both() {
        for (hash, memory, evicts) in [
            ("modulo", 2, true),
            ("modulo", 4, false),
            ("rendezvous", 2, false),
        ] {
            let text = format!(
                r#"name = "peak"
                cluster = {{ nodes = 4, hash = "{hash}", router = {{}}, node = {{ memory = "{memory}MiB" }} }}
                workload = {{ keys = 6_500, value_size = 1000, popularity = "uniform" }}
                load = {{ rate = 2000 }}
                phase = [
                    {{ name = "fill", kind = "warmup", until = "steady", max = "3s" }},
                    {{ name = "after", kind = "measure", duration = "2s" }},
                ]
                event = [{{ at = "after", do = "add_node" }}]"#
            );
            let scenario = from_text("peak.toml", &text, &Overrides::default()).unwrap();
            let (outcome, ..) = simulated(&scenario, &prepare(&scenario).unwrap(), Vec::new()).unwrap();
            let misses = outcome.measured.measured_totals().misses;
            assert_eq!(misses > 200, evicts, "{hash}, {memory} MiB: {misses} misses");
            assert_eq!(outcome.caveat(super::Caveat::MigrationEvicts).is_some(), evicts);
        }
    }

    #[test]
    fn a_simulation_does_not_call_a_cut_or_slow_network_harmless() {
        for (delay, event, end) in [
            (
                r#", delay = "400ms""#,
                "the network of node4 was delayed by 400 ms",
                ThresholdEnd::Void,
            ),
            ("", "node4 lost its network", ThresholdEnd::Held),
        ] {
            let text = format!(
                r#"name = "network"
                cluster = {{ copies = 2, router = {{}} }}
                workload = {{ keys = 100 }}
                load = {{ rate = 1000 }}
                phase = [{{ name = "all", kind = "measure", duration = "6s" }}]
                event = [{{ at = "all+3s", do = "network", lasts = "1s"{delay} }}]
                threshold = [{{ expr = "hit_rate.min >= 0.5" }}]"#
            );
            let scenario = from_text("network.toml", &text, &Overrides::default()).unwrap();
            let mut outcome = crate::runner::simulate(&scenario, &prepare(&scenario).unwrap()).unwrap();
            threshold::judge(&scenario.thresholds, &mut outcome);
            let card = Vec::from_iter(crate::report::card::text(&outcome).split_whitespace()).join(" ");
            let (headline, answers) = card.split_once("What should I do?").unwrap();
            assert!(
                headline.contains("leaves out") && headline.contains(event),
                "{card}"
            );
            assert!(
                answers.contains("without --dry-run") && !answers.contains("Keep this"),
                "{card}"
            );
            assert_eq!(outcome.thresholds[0].end, end);
        }
    }

    #[test]
    fn the_simulation_follows_the_options_in_args() {
        let text = r#"
            name = "args"
            cluster = { nodes = 2, router = {} }
            workload = { keys = 500, popularity = "uniform", value_size = 10_000, ttl = "1h" }
            load = { rate = 1000 }
            phase = [
                { name = "fill", kind = "baseline", duration = "8s" },
                { name = "after", kind = "measure", duration = "4s" },
            ]
            event = [{ at = "after", do = "replace_node" }]
        "#;
        let misses = |set: &[&str]| {
            let overrides = Overrides {
                set: set.iter().map(|text| (*text).to_owned()).collect(),
                ..Overrides::default()
            };
            let scenario = from_text("args.toml", text, &overrides).unwrap();
            let (outcome, ..) = simulated(&scenario, &prepare(&scenario).unwrap(), Vec::new()).unwrap();
            assert_eq!(outcome.caveats, Vec::<String>::new());
            outcome.measured.measured_totals().misses
        };
        let short = "workload.ttl=14s";
        assert_eq!(
            [misses(&[]), misses(&[short, "cluster.node.args=--ttl-jitter=0"])],
            [0, 0]
        );
        for set in [
            &["cluster.node.args=-m2"][..],
            &["cluster.node.args=-I2k"],
            &["cluster.router.args=--max-item-size=2KiB"],
            &["cluster.router.args=--migration-timeout=0s"],
            &[short, "cluster.node.args=--ttl-jitter=50%"],
        ] {
            assert!(misses(set) > 50, "{set:?}");
        }
    }
}
