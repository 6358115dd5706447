//! Simulates clients, routers, a cache and a database that can be overloaded, in virtual time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::LazyLock;

use super::Micros;
use super::gate::{Decision, Gate, Outcome, Settings};
use super::request::{Kind, Request};

const SECOND: Micros = 1_000_000;
const PAGE_KEYS: usize = 50;

/// A seeded random number generator (Vigna's SplitMix64).
pub(crate) struct Random(pub u64);

impl Random {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a random number from 0 to 1.
    pub(crate) fn share(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1_u64 << 53) as f64
    }
}

#[derive(Clone)]
pub(crate) struct World {
    pub seed: u64,
    pub routers: usize,
    /// Whether the routers limit misses.
    pub protects: bool,
    pub settings: Settings,
    pub keys: usize,
    /// The number of client requests per second.
    pub rate: u64,
    pub ttl: Micros,
    /// The number of reads per second that the database can complete.
    pub capacity: f64,
    /// When the capacity limit starts to apply.
    pub capacity_from: Micros,
    /// The database's mean service time without load. Individual times are exponentially distributed.
    pub latency: Micros,
    /// The client's timeout for a database read. After a timeout the client stores nothing.
    pub timeout: Micros,
    /// Share of the requests for keys that the database does not have.
    pub absent: f64,
    /// Share of the misses that are followed by a store.
    pub stores: f64,
    /// Share of the requests that ask for 50 new keys, which the database does not have.
    pub pages: f64,
    /// Share of the requests for a new session. It is stored without the database, after `session_least` plus up
    /// to `session_time`.
    pub sessions: f64,
    pub session_least: Micros,
    pub session_time: Micros,
    /// When pages and sessions begin.
    pub mix_from: Micros,
    /// A change of latency: its start time and the new latency.
    pub slower: Option<(Micros, Micros)>,
    /// The start and end of a database outage.
    pub outage: Option<(Micros, Micros)>,
    /// Whether the database refuses reads during the outage, instead of answering them later.
    pub refuses_reads: bool,
    pub connections: Connections,
    /// The time at which a router is killed and restarted without its state, if any.
    pub killed_at: Option<Micros>,
    /// Whether all routers lose their state at the flush.
    pub restarts: bool,
    pub flush_at: Micros,
    pub end: Micros,
}

impl Default for World {
    fn default() -> Self {
        Self {
            seed: 1,
            routers: 1,
            protects: true,
            settings: Settings {
                wait_us: 200_000,
                refuses: true,
                waiting_max: 10_000,
            },
            keys: 10_000,
            rate: 3000,
            ttl: 30 * SECOND,
            capacity: f64::INFINITY,
            capacity_from: 50 * SECOND,
            latency: 5000,
            timeout: SECOND,
            absent: 0.0,
            stores: 1.0,
            pages: 0.0,
            sessions: 0.0,
            session_least: 0,
            session_time: SECOND / 2,
            mix_from: 0,
            slower: None,
            outage: None,
            refuses_reads: false,
            connections: Connections::Multiplexed,
            killed_at: None,
            restarts: false,
            flush_at: 60 * SECOND,
            end: 120 * SECOND,
        }
    }
}

/// How the simulated clients share their connections to the router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Connections {
    /// Each client has its own connection, and sends one request at a time.
    Own,
    /// Clients share a pool of this many connections. A connection is reused while its previous client reads
    /// the database.
    Shared(u64),
    /// Requests are sent without waiting for replies.
    Multiplexed,
}

/// Identifies a waiting request in the gate: its key, its arrival time and its connection.
type Ticket = (usize, Micros, u64);

/// The statistics of one simulated second.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Second {
    pub gets: u32,
    pub hits: u32,
    pub refused: u32,
    pub waited: u32,
    /// The longest time that a request waited in the router.
    pub wait_max: Micros,
    pub reads: u32,
    /// The number of database reads that clients gave up.
    pub failed: u32,
    /// The number of database reads by the clients of each router.
    pub of_router: [u32; 4],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Request,
    /// A database read has finished. The fields are the router, the key, the connection, and whether the
    /// client is still waiting.
    Answer(usize, usize, u64, bool),
    Wakeup(usize),
    Flush,
    Kill,
}

/// Converts a floating-point time to whole microseconds.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "times of a simulation are short, and positive"
)]
fn micros(time: f64) -> Micros {
    time as Micros
}

struct Run {
    world: World,
    random: Random,
    popularity: Vec<f64>,
    /// When the item of each key expires.
    items: Vec<Micros>,
    gates: Vec<Gate<Ticket>>,
    events: BinaryHeap<Reverse<(Micros, u64, Event)>>,
    number: u64,
    /// Idle connections, and the number opened so far.
    idle: Vec<u64>,
    opened: u64,
    free_at: f64,
    /// The next wakeup time of each simulated router.
    wakeups: Vec<Micros>,
    seconds: Vec<Second>,
}

/// Returns the hash by which the gate identifies a simulated key.
fn hash(key: usize) -> u64 {
    Random(key as u64).next()
}

impl World {
    pub(crate) fn run(&self) -> Vec<Second> {
        let mut sum = 0.0;
        let popularity = (1..=self.keys)
            .map(|rank| {
                sum += (rank as f64).powf(-0.99);
                sum
            })
            .collect();
        let mut run = Run {
            random: Random(self.seed),
            popularity,
            items: vec![0; 2 * self.keys],
            gates: (0..self.routers).map(|_| Gate::new(self.settings)).collect(),
            events: BinaryHeap::new(),
            number: 0,
            idle: Vec::new(),
            opened: 0,
            free_at: 0.0,
            wakeups: vec![Micros::MAX; self.routers],
            seconds: vec![Second::default(); usize::try_from(self.end / SECOND).expect("short") + 1],
            world: self.clone(),
        };
        run.at(0, Event::Request);
        run.at(self.flush_at, Event::Flush);
        if let Some(at) = self.killed_at {
            run.at(at, Event::Kill);
        }
        while let Some(Reverse((now, _, event))) = run.events.pop()
            && now < self.end
        {
            run.step(now, event);
        }
        run.seconds
    }
}

impl Run {
    fn at(&mut self, at: Micros, event: Event) {
        self.number += 1;
        self.events.push(Reverse((at, self.number, event)));
    }

    fn second(&mut self, now: Micros) -> &mut Second {
        &mut self.seconds[usize::try_from(now / SECOND).expect("short")]
    }

    fn step(&mut self, now: Micros, event: Event) {
        match event {
            Event::Request => self.request(now),
            Event::Flush => {
                self.items.fill(0);
                if self.world.restarts {
                    self.gates.fill_with(|| Gate::new(self.world.settings));
                }
            }
            Event::Kill => self.gates[0] = Gate::new(self.world.settings),
            Event::Wakeup(router) => {
                if self.wakeups[router] != now {
                    return;
                }
                self.wakeups[router] = Micros::MAX;
                self.gates[router].on_time(now);
                self.hear(now, router);
            }
            Event::Answer(router, key, connection, in_time) => {
                self.idle.push(connection);
                if !in_time {
                    self.second(now).failed += 1;
                } else if self.is_session(key) {
                    self.gates[router].stored(now, hash(key));
                    self.hear(now, router);
                } else if key < self.world.keys && self.random.share() < self.world.stores {
                    self.items[key] = now + self.world.ttl / 10 * (9 + self.random.next() % 3);
                    self.gates[router].stored(now, hash(key));
                    self.hear(now, router);
                }
            }
        }
    }

    fn request(&mut self, now: Micros) {
        let gap = -self.random.share().max(1e-9).ln() * SECOND as f64 / self.world.rate as f64;
        self.at(now + micros(gap), Event::Request);
        let draw = self.random.share() * self.popularity.last().expect("keys");
        let key = self.popularity.partition_point(|sum| *sum < draw);
        let is_absent = self.world.absent > 0.0 && self.random.share() < self.world.absent;
        let key = if is_absent { key + self.world.keys } else { key };
        let router = usize::try_from(self.random.next() % self.world.routers as u64).expect("few");
        let key = self.page_or_session(now).unwrap_or(key);
        self.second(now).gets += 1;
        let connection = self.connect();
        if self.has(key, now) {
            self.second(now).hits += 1;
            self.idle.push(connection);
            return;
        }
        if !self.world.protects {
            return self.read(now, router, key, connection);
        }
        let is_new = key >= self.items.len();
        let (name, count) = match (is_new, self.is_session(key)) {
            (false, _) => ("user:", 1),
            (true, false) => ("like:", PAGE_KEYS),
            (true, true) => ("session:", 1),
        };
        let keys: Vec<u64> = (0..count).map(|place| hash(key + 2 * place)).collect();
        let request = Request {
            kind: Kind::of(name.as_bytes()),
            connection: (self.world.connections != Connections::Multiplexed).then_some(connection),
            is_in_turn: true,
            ..Request::new(&keys)
        };
        match self.gates[router].ask(now, request, || ((key, now, connection), 0)) {
            Decision::Miss => self.read(now, router, key, connection),
            Decision::Wait => self.second(now).waited += 1,
        }
        self.hear(now, router);
    }

    /// Draws whether a request is for a page or a session, and returns its first key. These keys lie behind
    /// all others. Those of sessions are odd.
    fn page_or_session(&mut self, now: Micros) -> Option<usize> {
        let World { pages, sessions, .. } = self.world;
        if pages + sessions == 0.0 || now < self.world.mix_from {
            return None;
        }
        let draw = self.random.share();
        let new = self.items.len() + 2 * PAGE_KEYS * usize::try_from(self.number).expect("few");
        (draw < pages + sessions).then_some(new + usize::from(draw < sessions))
    }

    fn is_session(&self, key: usize) -> bool {
        key >= self.items.len() && key % 2 == 1
    }

    fn has(&self, key: usize, now: Micros) -> bool {
        self.items.get(key).is_some_and(|expiry| *expiry > now)
    }

    /// Chooses the connection for the next simulated request.
    fn connect(&mut self) -> u64 {
        if let Connections::Shared(count) = self.world.connections {
            return self.random.next() % count;
        }
        self.idle.pop().unwrap_or_else(|| {
            self.opened += 1;
            self.opened
        })
    }

    /// Simulates a client's database read after a miss.
    fn read(&mut self, now: Micros, router: usize, key: usize, connection: u64) {
        if self.is_session(key) {
            let stored_at = now + self.world.session_least + self.random.next() % self.world.session_time;
            return self.at(stored_at, Event::Answer(router, key, connection, true));
        }
        let second = self.second(now);
        second.reads += 1;
        second.of_router[router % 4] += 1;
        let latency = match self.world.slower {
            Some((from, latency)) if now >= from => latency,
            _ => self.world.latency,
        };
        if let Some((from, to)) = self.world.outage
            && (from..to).contains(&now)
        {
            if self.world.refuses_reads {
                return self.at(now + 500, Event::Answer(router, key, connection, false));
            }
            self.free_at = self.free_at.max(to as f64);
        }
        let start = self.free_at.max(now as f64);
        if now >= self.world.capacity_from {
            self.free_at = start + SECOND as f64 / self.world.capacity;
        }
        let service = -self.random.share().max(1e-9).ln() * latency as f64;
        let done = micros(start + service);
        let in_time = done <= now + self.world.timeout;
        self.at(
            done.min(now + self.world.timeout),
            Event::Answer(router, key, connection, in_time),
        );
    }

    /// Applies the decisions of a simulated router's miss limiter, and schedules its next wakeup.
    fn hear(&mut self, now: Micros, router: usize) {
        let decided: Vec<_> = self.gates[router].decided().collect();
        for ((key, since, connection), outcome) in decided {
            let second = self.second(now);
            second.wait_max = second.wait_max.max(now - since);
            match outcome {
                Outcome::Stored | Outcome::Miss if !self.has(key, now) => {
                    self.read(now, router, key, connection);
                    continue;
                }
                Outcome::Stored | Outcome::Miss => self.second(now).hits += 1,
                Outcome::Refused => self.second(now).refused += 1,
            }
            self.idle.push(connection);
        }
        if let Some(next) = self.gates[router].next_wakeup() {
            let next = next.max(now + 1000);
            if next < self.wakeups[router] {
                self.wakeups[router] = next;
                self.at(next, Event::Wakeup(router));
            }
        }
    }
}

/// Returns the hit rate over the given simulated seconds.
fn hit_rate(seconds: &[Second]) -> f64 {
    let sum = |of: fn(&Second) -> u32| f64::from(seconds.iter().map(of).sum::<u32>());
    sum(|second| second.hits) / sum(|second| second.gets)
}

/// Returns the database reads per second that clients make when the cache is warm.
fn need() -> f64 {
    static NEED: LazyLock<f64> = LazyLock::new(|| {
        let seconds = World::default().run();
        let reads: u32 = seconds[40..60].iter().map(|second| second.reads).sum();
        f64::from(reads) / 20.0
    });
    *NEED
}

#[test]
fn a_flushed_cache_becomes_warm_again() {
    let need = need();
    for (seed, routers) in [(1, 1), (2, 4)] {
        for more in [1.1, 1.3, 2.0] {
            let world = World {
                seed,
                routers,
                capacity: need * more,
                ..World::default()
            };
            let seconds = world.run();
            let (before, after) = (hit_rate(&seconds[40..60]), hit_rate(&seconds[105..120]));
            let what =
                format!("seed {seed}, {routers} routers, {more} of what is needed: {before} and {after}");
            assert!(after > before - 0.01, "{what}");
            // Each router lets a surge pass before the database is shown to be slow.
            let failed = |from: usize| seconds[from..].iter().map(|second| second.failed).sum::<u32>();
            assert!(failed(0) <= if routers == 1 { 0 } else { 150 }, "{what}");
            assert_eq!(failed(62), 0, "{what}");
            assert!(seconds.iter().all(|second| second.wait_max <= 202_000), "{what}");

            if more < 2.0 {
                continue;
            }
            let unprotected = World {
                protects: false,
                ..world
            };
            assert!(hit_rate(&unprotected.run()[105..120]) < 0.5, "{what}");
        }
    }
}

#[test]
fn a_router_that_is_killed_does_not_stop_the_recovery() {
    for routers in [1, 4] {
        let world = World {
            routers,
            capacity: need() * 1.1,
            killed_at: Some(65 * SECOND),
            ..World::default()
        };
        let seconds = world.run();
        assert!(
            hit_rate(&seconds[105..120]) > hit_rate(&seconds[40..60]) - 0.01,
            "{routers} routers"
        );
    }
}

#[test]
fn routers_share_the_database_without_talking() {
    let world = World {
        routers: 4,
        capacity: need() * 1.1,
        ..World::default()
    };
    let seconds = world.run();
    let reads = |router: usize| {
        seconds[62..80]
            .iter()
            .map(|second| second.of_router[router])
            .sum::<u32>()
    };
    let reads: Vec<u32> = (0..4).map(reads).collect();
    let (least, most) = (
        reads.iter().min().expect("four"),
        reads.iter().max().expect("four"),
    );
    assert!(most < &(2 * least), "{reads:?}");
}

#[test]
fn a_slow_database_is_not_taken_for_an_overloaded_one() {
    for (latency, refused_max) in [(1_000, 0.0), (50_000, 0.001), (300_000, 0.03)] {
        for (routers, slower) in [(4, None), (1, Some((30 * SECOND, latency)))] {
            let world = World {
                routers,
                latency: if slower.is_some() { 5_000 } else { latency },
                slower,
                ..World::default()
            };
            let seconds = world.run();
            let refused: u32 = seconds.iter().map(|second| second.refused).sum();
            let gets: u32 = seconds.iter().map(|second| second.gets).sum();
            let share = f64::from(refused) / f64::from(gets);
            assert!(
                share <= refused_max,
                "{latency} us, {routers} routers, {slower:?}: {share}"
            );
        }
    }
}

#[test]
fn nobody_waits_if_clients_do_not_store_what_they_miss() {
    let world = World {
        stores: 0.0,
        ..World::default()
    };
    let seconds = world.run();
    assert!(seconds[1..].iter().all(|second| second.waited == 0));
    assert!(seconds.iter().all(|second| second.refused == 0));
}

#[test]
fn a_database_that_was_away_is_not_overloaded_when_it_is_back() {
    let world = World {
        capacity: need() * 2.0,
        outage: Some((55 * SECOND, 60 * SECOND)),
        flush_at: 1000 * SECOND,
        ..World::default()
    };
    let seconds = world.run();
    assert!(hit_rate(&seconds[62..70]) > hit_rate(&seconds[40..55]) - 0.06);
    assert!(hit_rate(&seconds[100..120]) > hit_rate(&seconds[40..55]) - 0.01);
}

#[test]
fn a_long_outage_does_not_leave_the_cache_cold() {
    use Connections::{Multiplexed, Own, Shared};
    let capacity = need() * 1.3;
    // The outage lasts 50 s. The cache is empty after 33 s, and the gate forgets its statistics of client
    // behaviour after 30 s.
    for (connections, routers, refuses_reads) in
        [(Multiplexed, 4, true), (Own, 1, false), (Shared(20), 4, false)]
    {
        let world = World {
            connections,
            routers,
            refuses_reads,
            capacity,
            outage: Some((60 * SECOND, 110 * SECOND)),
            flush_at: 1000 * SECOND,
            end: 170 * SECOND,
            ..World::default()
        };
        let seconds = world.run();
        let what = format!("{connections:?}, {routers} routers, refuses: {refuses_reads}");
        let reads: u32 = seconds[90..110].iter().map(|second| second.reads).sum();
        // A shared connection may repeat each miss three times.
        let per_second = if matches!(connections, Shared(_)) { 20 } else { 10 };
        assert!(
            reads < 20 * per_second,
            "{what}: {reads} reads of a database that is away"
        );
        let (before, after) = (hit_rate(&seconds[40..60]), hit_rate(&seconds[150..170]));
        assert!(after > before - 0.01, "{what}: {before} and {after}");
    }
}

#[test]
fn it_does_not_matter_how_clients_use_their_connections() {
    for connections in [Connections::Own, Connections::Shared(4), Connections::Shared(50)] {
        let world = World {
            connections,
            capacity: need() * 1.1,
            ..World::default()
        };
        let seconds = world.run();
        let (before, after) = (hit_rate(&seconds[40..60]), hit_rate(&seconds[105..120]));
        assert!(after > before - 0.01, "{connections:?}: {before} and {after}");
    }
}

#[test]
fn keys_that_the_database_does_not_have_delay_nobody() {
    for ttl in [30 * SECOND, 1000 * SECOND] {
        let world = World {
            absent: 0.3,
            ttl,
            flush_at: 1000 * SECOND,
            ..World::default()
        };
        let seconds = world.run();
        let sum = |of: fn(&Second) -> u32| seconds[10..].iter().map(of).sum::<u32>();
        let (gets, waited, refused) = (sum(|of| of.gets), sum(|of| of.waited), sum(|of| of.refused));
        assert_eq!(refused, 0, "times to live of {ttl} us");
        assert!(
            waited < gets / 100,
            "times to live of {ttl} us: {waited} of {gets} waited"
        );
    }
}

#[test]
fn an_idle_database_refuses_nothing_and_delays_less_than_one_get_in_a_hundred() {
    use Connections::{Multiplexed, Own, Shared};
    for (seed, connections, latency, session_time, mix_from) in [
        (1, Own, 20_000, SECOND / 2, 0),
        (2, Shared(20), 2_000, 3 * SECOND, 5 * SECOND),
        (3, Multiplexed, 20_000, 10 * SECOND, 5 * SECOND),
        (4, Own, 100_000, SECOND / 100, 5 * SECOND),
        (5, Own, 5_000, 20 * SECOND, 0),
    ] {
        let world = World {
            seed,
            connections,
            latency,
            session_time,
            mix_from,
            rate: 1000,
            absent: 0.2,
            pages: 0.05,
            sessions: 0.1,
            end: 40 * SECOND,
            ..World::default()
        };
        let seconds = world.run();
        let sum = |of: fn(&Second) -> u32| seconds.iter().map(of).sum::<u32>();
        let (gets, waited, refused) = (sum(|of| of.gets), sum(|of| of.waited), sum(|of| of.refused));
        assert!(
            refused == 0 && waited < gets / 100,
            "seed {seed}: of {gets}, {waited} waited and {refused} were refused"
        );
    }
}

#[test]
fn routers_that_restart_with_the_servers_let_the_cache_become_warm() {
    for (routers, sessions) in [(1, 0.0), (4, 0.0), (2, 0.05)] {
        let world = World {
            routers,
            sessions,
            capacity: need() * 1.1,
            restarts: true,
            ..World::default()
        };
        let seconds = world.run();
        let (before, after) = (hit_rate(&seconds[40..60]), hit_rate(&seconds[105..120]));
        assert!(after > before - 0.01, "{routers} routers: {before} and {after}");
    }
}

#[test]
fn slow_sessions_beside_a_warm_cache_are_not_taken_for_a_slow_database() {
    for (least_ms, spread_ms) in [(0, 3000), (0, 20_000), (1000, 4000), (2000, 100), (5000, 5000)] {
        for (seed, rate, sessions, mix_from) in [(1, 100, 0.1, 0), (2, 100, 0.1, 5), (3, 300, 0.5, 5)] {
            let world = World {
                seed,
                rate,
                sessions,
                // So few keys miss that no timely answer interrupts the late ones.
                keys: 50,
                absent: 0.2,
                session_least: least_ms * 1000,
                session_time: spread_ms * 1000,
                mix_from: mix_from * SECOND,
                end: 30 * SECOND,
                ..World::default()
            };
            let refused: u32 = world.run().iter().map(|second| second.refused).sum();
            assert_eq!(refused, 0, "seed {seed}, {least_ms} ms plus up to {spread_ms} ms");
        }
    }
}

#[test]
fn keys_whose_reads_time_out_in_the_first_surge_stay_within_the_limit() {
    for seed in 1..=2 {
        let world = World {
            seed,
            restarts: true,
            latency: 120_000,
            ttl: 300 * SECOND,
            capacity: need() * 1.3,
            capacity_from: 9 * SECOND,
            flush_at: 10 * SECOND,
            end: 30 * SECOND,
            ..World::default()
        };
        let after = hit_rate(&world.run()[25..30]);
        assert!(after > 0.6, "seed {seed}: {after}");
    }
}
