//! How long a change of servers takes with 1,000 routers. The decisions and [`Reading`] are real. The store needs as long
//! for each request as etcd 3.4 does on one core, measured with records of the same size over its JSON gateway.

#![expect(clippy::unwrap_used, reason = "a test")]

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordination::own::table::Table;
use coordination::reading::{News, Reading, SMALL_MAX};
use coordination::records::{DesiredState, OnPartition, View};
use coordination::store::{SESSION_TTL, SessionId, Swap, Swapped};
use decisions::{Action, Job, Mode, Observed, Outcome, Pool, Settings, Timers};
use host::clock;
use placement::Weight;
use placement::transition::{Phase, Server};

const PREFIX: &str = "/hearth/fleet/";
/// What a request costs the store, without the records that it reads; and each of these.
const REQUEST: Duration = Duration::from_micros(800);
const RECORD_MICROS: u64 = 22;
/// Cores that the store has.
const CORES: usize = 4;
/// Between a router and the store.
const WAY: Duration = Duration::from_millis(1);
/// How long requests of clients take, and what a router copies.
const REQUESTS: Duration = Duration::from_millis(10);
const COPY: Duration = Duration::from_millis(500);
const RENEWAL: Duration = Duration::from_secs(2);
const LOST_ROUTER_AFTER: Duration = Duration::from_secs(20);

enum Event {
    /// The router reads the records.
    Look,
    Act(Arc<View>),
    Confirm(u64),
    Ended(Job),
}

struct Router {
    settings: Settings,
    seen: Observed,
    timers: Timers,
    running: BTreeSet<Job>,
    reading: Reading,
    renewed: Instant,
    /// The prefix of the keys that the router watches.
    waits: Option<String>,
    /// Events from before the last wake-up are void.
    iteration: u64,
    stands_still: bool,
}

struct Fleet {
    now: Instant,
    store: Table,
    cores: Vec<Instant>,
    routers: Vec<Router>,
    events: BinaryHeap<Reverse<(Instant, u64, usize, u64)>>,
    pending: BTreeMap<u64, Event>,
    /// When a ring was last written.
    changed: Instant,
}

fn servers(count: usize) -> Vec<Server> {
    let server = |number| Server {
        name: format!("n{number}"),
        address: format!("10.0.0.{number}:11211"),
        weight: Weight::ONE,
    };
    (1..=count).map(server).collect()
}

impl Fleet {
    fn new(size: usize) -> Self {
        let now = clock::now();
        let mut fleet = Self {
            now,
            store: Table::new(1),
            cores: vec![now; CORES],
            routers: Vec::new(),
            events: BinaryHeap::new(),
            pending: BTreeMap::new(),
            changed: now,
        };
        for number in 0..size {
            let id = format!("r{number:04}-");
            let settings = Settings {
                mode: Mode::Cluster,
                id: id.clone(),
                router: id.clone(),
                name: id.clone(),
                addresses: coordination::records::Addresses::default(),
                prefix: PREFIX.to_owned(),
                first_epoch: 1,
                on_partition: OnPartition::Serve,
                lost_router_after: LOST_ROUTER_AFTER,
                copy_timeout: Duration::from_secs(1800),
                rollout_time: Duration::ZERO,
            };
            let pool = Pool {
                spread: placement::Spread::default(),
                hash: String::new(),
                servers: servers(20),
                is_discovered: false,
            };
            let seen = Observed {
                pools: [("main".to_owned(), pool)].into(),
                ..Observed::default()
            };
            fleet.routers.push(Router {
                settings,
                seen,
                timers: Timers::default(),
                running: BTreeSet::new(),
                reading: Reading::new(PREFIX.to_owned(), id, SMALL_MAX),
                renewed: now,
                waits: None,
                iteration: 0,
                stands_still: false,
            });
            // One after the other, as in a rollout.
            fleet.at(
                now + Duration::from_millis(40 * number as u64),
                number,
                Event::Look,
            );
        }
        fleet
    }

    fn at(&mut self, time: Instant, router: usize, event: Event) {
        let number = self.pending.keys().next_back().map_or(0, |last| last + 1);
        self.pending.insert(number, event);
        let iteration = self.routers[router].iteration;
        self.events.push(Reverse((time, number, router, iteration)));
    }

    /// When the store has answered a request that arrives now and reads this many records.
    fn answered(&mut self, records: usize) -> Instant {
        let core = self.cores.iter_mut().min().unwrap();
        *core = (*core).max(self.now + WAY) + REQUEST + Duration::from_micros(RECORD_MICROS * records as u64);
        *core + WAY
    }

    fn step(&mut self) {
        let Reverse((time, number, at, iteration)) = self.events.pop().unwrap();
        let event = self.pending.remove(&number).unwrap();
        self.now = self.now.max(time);
        if self.store.expire(self.now) {
            self.wake("alive/");
        }
        let router = &mut self.routers[at];
        if router.stands_still {
            return;
        }
        match event {
            Event::Confirm(revision) => {
                router.seen.confirmed = router.seen.confirmed.max(revision);
                self.look(at);
            }
            Event::Ended(job) => {
                router.running.remove(&job);
                router.seen.outcomes.insert(job, (Outcome::Done, self.now));
                self.look(at);
            }
            Event::Look if iteration == router.iteration => self.read(at),
            Event::Act(view) if iteration == router.iteration => self.act(at, &view),
            Event::Look | Event::Act(_) => {}
        }
    }

    /// Wakes the routers that watch this key.
    fn wake(&mut self, key: &str) {
        for at in 0..self.routers.len() {
            let router = &mut self.routers[at];
            if let Some(waits) = router.waits.take_if(|waits| key.starts_with(waits.as_str())) {
                router.reading.note_change(if waits.is_empty() {
                    News::Anything
                } else {
                    News::Rings
                });
                self.look(at);
            }
        }
    }

    fn look(&mut self, at: usize) {
        self.routers[at].iteration += 1;
        self.routers[at].waits = None;
        self.at(self.now, at, Event::Look);
    }

    fn read(&mut self, at: usize) {
        let now = self.now;
        let router = &mut self.routers[at];
        if router.seen.session.is_none() {
            let session = SessionId(at as u64 + 1);
            self.store.open_session(session, SESSION_TTL, now);
            router.seen.session = Some((session, now + SESSION_TTL));
            router.renewed = now;
        }
        if let Some((session, _)) = router.seen.session
            && now >= router.renewed + RENEWAL
        {
            self.store.renew(session, now).unwrap();
            router.renewed = now;
            router.seen.session = Some((session, now + SESSION_TTL));
            router.reading.note_change(News::Leader);
            self.answered(0);
        }
        let mut answered = now;
        while let Some((news, key)) = self.routers[at].reading.next(now) {
            let found = self.store.read(&key);
            answered = self.answered(found.records.len());
            if self.routers[at].reading.learn(news, &found, now).unwrap() {
                break;
            }
        }
        let view = self.routers[at].reading.view();
        self.at(answered, at, Event::Act(view));
    }

    fn act(&mut self, at: usize, view: &Arc<View>) {
        let now = self.now;
        let router = &mut self.routers[at];
        let (decision, _) = decisions::decide(&router.settings, view, &router.seen, &mut router.timers, now);
        router
            .seen
            .outcomes
            .retain(|job, _| decision.consulted.contains(job));
        for job in decision.jobs {
            let lasts = if matches!(job, Job::Copy { .. }) {
                COPY
            } else {
                REQUESTS
            };
            if self.routers[at].running.insert(job.clone()) {
                self.at(now + lasts, at, Event::Ended(job));
            }
        }
        let router = &mut self.routers[at];
        match decision.action {
            Some(Action::Write(swap) | Action::Found { swap, .. }) => self.swap(at, &swap),
            Some(Action::Want { swap, .. }) => self.swap(at, &swap.unwrap()),
            Some(Action::Follow) => {
                router.seen.heard = view.revision;
                self.at(now + REQUESTS, at, Event::Confirm(view.revision));
            }
            Some(action) => panic!("{action:?}"),
            None => {
                let is_led = view.leader().is_some_and(|leader| leader != router.settings.id);
                router.waits = Some(if is_led { "ring/" } else { "" }.to_owned());
                let until = decision
                    .wake
                    .into_iter()
                    .fold(router.renewed + RENEWAL, Instant::min);
                self.at(until.max(now), at, Event::Look);
            }
        }
    }

    fn swap(&mut self, at: usize, swap: &Swap) {
        let router = &mut self.routers[at];
        let answered = match self.store.swap(swap.clone()) {
            Ok(Swapped::Done(revision)) => {
                if swap.key.contains("/want/") {
                    router.seen.wants.clear();
                }
                router.reading.wrote(swap, revision);
                if swap.key.contains("/ring/") {
                    self.changed = self.now;
                }
                self.wake(swap.key.strip_prefix(PREFIX).unwrap());
                self.answered(0)
            }
            Ok(Swapped::Refused) => {
                router.reading.note_change(News::Anything);
                self.answered(0)
            }
            Err(error) => panic!("{error}"),
        };
        self.at(answered, at, Event::Look);
    }

    /// Runs until the records satisfy `is_so`. Returns how long it took until the last ring was written.
    fn until(&mut self, is_so: impl Fn(&View) -> bool) -> Duration {
        let began = self.now;
        loop {
            // Reading all records is slow, so make many steps in between.
            let steps = self.routers.len() * 2;
            (0..steps).for_each(|_| self.step());
            let view = View::read(PREFIX, &self.store.read(PREFIX)).unwrap();
            if is_so(&view) {
                return self.changed - began;
            }
            assert!(self.now - began < Duration::from_secs(600), "it does not end");
        }
    }

    fn change_to(&mut self, count: usize) -> Duration {
        self.routers[7].seen.wants.insert(
            "main".to_owned(),
            DesiredState::nothing_but(servers(count), "test"),
        );
        self.routers[7].reading.note_change(News::Anything);
        self.look(7);
        self.until(|view| {
            let ring = &view.rings["main"].record;
            ring.phase == Phase::Steady && ring.new.len() == count
        })
    }
}

/// The number of routers in CI. The documentation has the times of 1,000: `HEARTH_ROUTERS=1000`.
fn size() -> usize {
    std::env::var("HEARTH_ROUTERS").map_or(100, |count| count.parse().unwrap())
}

/// The change, and the same with a router that stands still.
fn times(size: usize) -> [Duration; 2] {
    let mut fleet = Fleet::new(size);
    fleet.until(|view| view.routers.len() == size && view.unconfirmed(view.published()).next().is_none());
    let change = fleet.change_to(21);
    fleet.routers[9].stands_still = true;
    [change, fleet.change_to(20)]
}

#[test]
fn a_large_fleet_changes_servers_in_time_and_outlasts_a_lost_router() {
    let [change, with_one_lost] = times(size());
    println!("{change:?}, and {with_one_lost:?} with a router that stands still");
    assert!(change < Duration::from_secs(10), "{change:?}");
    // As the manual says: its session has to end, a fence is withdrawn and rests, and all servers are cleaned once more.
    let delay_max = LOST_ROUTER_AFTER + Duration::from_secs(15);
    assert!(with_one_lost < change + delay_max, "{with_one_lost:?}");
}
