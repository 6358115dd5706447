//! Tests the routers' cluster control logic against an in-memory coordination store. Jobs and requests finish
//! at once, with the outcome that each test sets.

mod replicas;
mod serving;
mod too_old;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use coordination::contents::Run;
use coordination::own::table::Table;
use coordination::records::{DesiredState, OnPartition, PoolShape, Shape, View};
use coordination::store::{SESSION_TTL, SessionId, Swap, Swapped};
use placement::transition::{Phase, ResizeRecord, Server};
use placement::{Spread, Weight};

use crate::change::FENCES_MAX;
use crate::desired_state::LEAVE;
use crate::{Action, Items, Job, Mode, Observed, Offer, Outcome, Pool, Settings, Timers, decide};

const PREFIX: &str = "/hearth/test/";
const STEP: Duration = Duration::from_millis(250);

fn servers(names: &str) -> Vec<Server> {
    let server = |name: &str| Server {
        name: name.to_owned(),
        address: name.to_owned(),
        weight: Weight::ONE,
    };
    names.split(' ').map(server).collect()
}

fn names(servers: &[Server]) -> String {
    Vec::from_iter(servers.iter().map(|server| server.name.as_str())).join(" ")
}

fn describe(ring: &ResizeRecord) -> String {
    let cold = if ring.cold { " cold" } else { "" };
    match ring.phase {
        Phase::Steady => format!("steady: {}", names(&ring.new)),
        phase => format!(
            "{}{cold}: {} -> {}",
            phase.name(),
            names(&ring.old),
            names(&ring.new)
        ),
    }
}

fn shape(kind: &str) -> Shape {
    let kind = kind.to_owned();
    let servers = Vec::new();
    Shape(BTreeMap::from([("main".to_owned(), PoolShape { kind, servers })]))
}

struct Router {
    settings: Settings,
    seen: Observed,
    timers: Timers,
    is_running: bool,
    /// Simulates a stuck router: its requests never finish during the `fence` phase, and it never pauses for
    /// a route switch.
    is_stuck: bool,
    delays: BTreeSet<(String, bool)>,
}

struct Cluster {
    now: Instant,
    unix_ms: u64,
    store: Table,
    routers: Vec<Router>,
    /// The servers that do not answer (`silent`), and the servers that hold items of unknown origin (`full`).
    silent: BTreeSet<String>,
    full: BTreeSet<String>,
    /// A server that makes every copy fail, because it does not take the items.
    failing_target: Option<&'static str>,
    /// A server whose cleaning does not end.
    slow: Option<&'static str>,
    /// How often each server has restarted.
    restarts: BTreeMap<String, u32>,
    /// A log for tests to assert on: the resize phases entered and the jobs run, except probes, in order.
    story: Vec<String>,
}

impl Cluster {
    /// Builds a test cluster with no change in progress, whose routers are all configured with the servers in
    /// `configured`.
    fn of(routers: usize, mode: Mode, configured: &str) -> Self {
        let mut cluster = Self {
            now: host::clock::now(),
            unix_ms: 1_700_000_000_000,
            store: Table::new(100),
            routers: Vec::new(),
            silent: BTreeSet::new(),
            full: BTreeSet::new(),
            failing_target: None,
            slow: None,
            restarts: BTreeMap::new(),
            story: Vec::new(),
        };
        (0..routers).for_each(|_| cluster.add_router(mode, OnPartition::Serve, configured));
        cluster.run(1);
        cluster.story.clear();
        cluster
    }

    fn add_router(&mut self, mode: Mode, on_partition: OnPartition, configured: &str) {
        let name = format!("r{}", self.routers.len());
        let pool = Pool {
            hash: String::new(),
            servers: servers(configured),
            spread: Spread::default(),
            is_discovered: false,
        };
        let mut seen = Observed {
            pools: BTreeMap::from([("main".to_owned(), pool)]),
            ..Observed::default()
        };
        seen.routes.shape = shape("sharded");
        self.routers.push(Router {
            settings: Settings {
                mode,
                id: format!("{name}-1"),
                router: format!("{name}-"),
                name,
                addresses: coordination::records::Addresses::default(),
                prefix: PREFIX.to_owned(),
                first_epoch: 1000,
                on_partition,
                lost_router_after: Duration::from_secs(60),
                copy_timeout: Duration::from_secs(1800),
                rollout_time: Duration::from_secs(300),
            },
            seen,
            timers: Timers::default(),
            is_running: true,
            is_stuck: false,
            delays: BTreeSet::new(),
        });
    }

    fn view(&self) -> View {
        View::read(PREFIX, &self.store.read(PREFIX)).unwrap()
    }

    fn ring(&self) -> String {
        describe(&self.view().rings["main"].record)
    }

    fn desired(&mut self, router: usize, list: &str, adjust: impl FnOnce(&mut DesiredState)) {
        let mut desired = DesiredState::nothing_but(servers(list), "test");
        desired.unix_ms = self.unix_ms;
        adjust(&mut desired);
        self.routers[router].seen.wants.insert("main".to_owned(), desired);
    }

    fn waits_for(&self, words: &str, needs_force: bool) -> bool {
        let mut delays = self.routers.iter().flat_map(|router| &router.delays);
        delays.any(|(why, force)| why.contains(words) && *force == needs_force)
    }

    fn run(&mut self, seconds: u32) {
        for _ in 0..seconds * 4 {
            self.now += STEP;
            self.unix_ms += 250;
            self.store.expire(self.now);
            let rests = (0..100).any(|_| (0..self.routers.len()).filter(|at| self.step(*at)).count() == 0);
            assert!(rests, "the routers never come to rest: {:?}", self.story);
        }
    }

    /// Runs the control logic of router `at` once, and returns whether that changed anything.
    fn step(&mut self, at: usize) -> bool {
        let view = self.view();
        let now = self.now;
        let router = &mut self.routers[at];
        if !router.is_running {
            return false;
        }
        let seen = &mut router.seen;
        let session = seen
            .session
            .map(|(id, _)| id)
            .filter(|id| self.store.renew(*id, now).is_ok());
        let session = session.unwrap_or_else(|| {
            let id = SessionId(view.revision * 100 + at as u64);
            self.store.open_session(id, SESSION_TTL, now);
            (seen.heard, seen.confirmed) = (0, 0);
            id
        });
        seen.session = Some((session, now + SESSION_TTL));
        seen.unix_ms = self.unix_ms;
        let switch = if router.is_stuck {
            None
        } else {
            view.switches.get(&seen.routes.shape.fingerprint())
        };
        seen.routes.paused = switch.map_or(0, |switch| switch.revision);
        let (decision, _) = decide(&router.settings, &view, seen, &mut router.timers, now);
        router.delays = decision
            .delays
            .into_iter()
            .map(|delay| (delay.why, delay.needs_force))
            .collect();
        seen.outcomes.retain(|job, _| decision.consulted.contains(job));
        let mut is_busy = decision.action.is_some();
        for job in decision.jobs {
            if matches!(&job, Job::Clean(cleaning) if Some(&*cleaning.address) == self.slow) {
                continue;
            }
            let outcome = self.outcome(&job);
            let outcomes = &mut self.routers[at].seen.outcomes;
            // Jobs that watch a server repeat for ever, so they count as progress only if their result
            // changes.
            let is_repeated = outcomes.get(&job).is_some_and(|(before, _)| *before == outcome);
            is_busy |= !(is_repeated && matches!(job, Job::Watch { .. }));
            outcomes.insert(job, (outcome, now));
        }
        decision
            .action
            .into_iter()
            .for_each(|action| self.act(at, action, &view));
        is_busy
    }

    fn outcome(&mut self, job: &Job) -> Outcome {
        let (address, told) = match job {
            Job::Probe { address, .. } | Job::Watch { address, .. } => (address, None),
            Job::Clean(cleaning) if cleaning.of == Items::All => (&cleaning.address, Some("empty")),
            Job::Clean(cleaning) => (&cleaning.address, Some("clean")),
            Job::Copy { source, .. } => (source, Some("copy")),
            Job::Fill { source, .. } => (source, Some("fill from")),
            Job::Mend { address, .. } => (address, Some("mend")),
        };
        if self.silent.contains(address) {
            return Outcome::Failed(format!("{address} does not answer"));
        }
        if let (Job::Copy { .. }, Some(target)) = (job, &self.failing_target) {
            return Outcome::Failed(format!("{target} does not answer"));
        }
        if matches!(job, Job::Watch { .. }) {
            return Outcome::Runs(Run {
                id: self.restarts.get(address).unwrap_or(&0).to_string(),
                started: 0,
                flushes: 0,
            });
        }
        let Some(told) = told else {
            let count = u64::from(self.full.contains(address));
            return Outcome::Items {
                count,
                are_saved: false,
            };
        };
        self.story.push(format!("{told} {address}"));
        Outcome::Done
    }

    fn act(&mut self, at: usize, action: Action, view: &View) {
        let router = &mut self.routers[at];
        let swap = match action {
            Action::Write(swap) | Action::Found { swap, .. } | Action::Refill { swap, .. } => Some(swap),
            Action::Distrust(swap) => swap,
            Action::Want { pool, swap } => {
                router.seen.wants.remove(&pool);
                swap
            }
            Action::Follow => {
                let record = &view.rings["main"].record;
                router.seen.followed = BTreeMap::from([("main".to_owned(), record.clone())]);
                router.seen.heard = view.revision;
                router.seen.knew_until = Some(self.now + SESSION_TTL);
                if !router.is_stuck || record.phase != Phase::Fence {
                    router.seen.confirmed = view.revision;
                }
                None
            }
            Action::SwitchRoutes => {
                self.story.push(format!("{} switches", router.settings.name));
                router.seen.routes.shape = shape("replicated");
                router.seen.routes.offers = None;
                router.seen.offer = None;
                None
            }
        };
        let Some(swap) = swap else { return };
        let before = view.rings.get("main").map(|ring| describe(&ring.record));
        let is_ring = swap.key.ends_with("ring/main");
        if matches!(self.store.swap(swap), Ok(Swapped::Done(_))) && is_ring && before != Some(self.ring()) {
            self.story.push(self.ring());
        }
    }

    fn offer_other_routes(&mut self, at: usize) {
        let seen = &mut self.routers[at].seen;
        (seen.routes.offers, seen.offer) = (Some(shape("replicated").fingerprint()), Some(Offer::default()));
    }

    fn count(&self, event: &str) -> usize {
        self.story.iter().filter(|told| *told == event).count()
    }
}

#[test]
fn a_server_is_added_in_the_same_phases_by_one_router_and_by_three() {
    let phases = [
        "fence: a b -> a b c",
        "pull: a b -> a b c",
        "copy a",
        "copy b",
        "settle: a b -> a b c",
        "steady: a b c",
    ];
    for (routers, mode, afterwards) in [
        (1, Mode::Alone, &[][..]),
        (3, Mode::Cluster, &["clean a", "clean b"]),
    ] {
        let mut cluster = Cluster::of(routers, mode, "a b");
        cluster.desired(routers - 1, "a b c", |_| {});
        cluster.run(1);
        assert_eq!(cluster.story, [&phases[..], afterwards].concat(), "{mode:?}");
        assert!(cluster.view().wants.is_empty() && cluster.view().rings["main"].record.unclean.is_empty());
    }
}

#[test]
fn a_server_of_a_new_pool_leaves_only_after_its_first_check() {
    let mut cluster = Cluster::of(1, Mode::Cluster, "a b c");
    let seen = cluster.view().rings["main"].clone();
    let mut record = seen.record;
    (record.ring.unclean, record.ring.unproven) = (["b".to_owned()].into(), ["b".to_owned()].into());
    let unchecked = Swap {
        key: format!("{}ring/main", cluster.routers[0].settings.prefix),
        expected: seen.revision,
        value: serde_json::to_string(&record).ok(),
        session: None,
    };
    cluster.store.swap(unchecked).unwrap();
    cluster.slow = Some("b");
    cluster.desired(0, "a c", |_| {});
    cluster.run(1);
    assert_eq!(cluster.ring(), "steady: a b c");
    cluster.slow = None;
    cluster.run(1);
    assert_eq!(cluster.ring(), "steady: a c");
    assert!(cluster.view().rings["main"].record.unproven.is_empty());
}

#[test]
fn the_same_list_twice_empties_a_new_server_once() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    cluster.full.insert("c".to_owned());
    cluster.desired(0, "a b c", |_| {});
    cluster.run(5);
    assert!(cluster.waits_for("c has 1 items", true) && cluster.story.is_empty());
    for router in [0, 1, 0] {
        cluster.desired(router, "a b c", |desired| desired.force = true);
        cluster.step(router);
    }
    cluster.run(5);
    assert_eq!(
        (cluster.count("empty c"), cluster.ring().as_str()),
        (1, "steady: a b c")
    );
}

#[test]
fn the_last_list_wins_over_one_that_waits_and_one_that_arrives_late() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    cluster.silent.insert("c".to_owned());
    cluster.desired(0, "a b c", |_| {});
    cluster.run(3);
    assert!(cluster.waits_for("c does not answer", false));
    cluster.desired(1, "a b", |_| {});
    cluster.run(1);
    cluster.silent.clear();
    // Simulate a server list request that arrives late: it was made before the previous one, at a router that
    // could not reach the coordination store.
    cluster.desired(0, "a b d", |desired| desired.unix_ms -= 10_000);
    cluster.run(5);
    assert_eq!(cluster.story, [""; 0]);
}

#[test]
fn a_list_loses_to_a_newer_one_if_its_router_did_not_reach_the_store() {
    for (was_cut_off, in_the_end) in [(true, "steady: a b c"), (false, "steady: a b d")] {
        let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
        cluster.desired(1, "a b c", |_| {});
        cluster.run(1);
        // The earlier time shows either a wait, or a clock that is behind.
        cluster.desired(0, "a b d", |desired| desired.unix_ms -= 1500);
        cluster.routers[0].seen.unreached_unix_ms = if was_cut_off { cluster.unix_ms } else { 0 };
        cluster.run(5);
        assert_eq!(cluster.ring(), in_the_end);
    }
}

#[test]
fn a_list_that_the_network_delivers_late_does_not_undo_a_newer_one() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    let mut late = DesiredState::nothing_but(servers("a b d"), "test");
    late.unix_ms = cluster.unix_ms;
    cluster.run(1);
    cluster.desired(1, "a b c", |_| {});
    cluster.run(5);
    let swap = Swap {
        key: format!("{PREFIX}want/main"),
        expected: 0,
        value: Some(serde_json::to_string(&late).unwrap()),
        session: None,
    };
    assert!(matches!(cluster.store.swap(swap), Ok(Swapped::Done(_))));
    cluster.run(5);
    assert_eq!(cluster.ring(), "steady: a b c");
}

#[test]
fn a_repeated_list_wins_over_one_that_was_requested_in_between() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    cluster.silent.insert("c".to_owned());
    for _ in 0..2 {
        cluster.desired(0, "a b c", |_| {});
        cluster.run(5);
    }
    cluster.desired(1, "a b d", |desired| desired.unix_ms -= 7000);
    cluster.silent.clear();
    cluster.run(3);
    assert_eq!(cluster.ring(), "steady: a b c");
}

#[test]
fn a_file_that_reaches_a_router_late_does_not_undo_a_later_edit() {
    let edit = |from: &str, to: &str| Some((from.to_owned(), to.to_owned()));
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    for (router, list, edit, then) in [
        (0, "a b c", edit("v1", "v2"), "a b c"),
        (0, "a b c d", edit("v2", "v3"), "a b c d"),
        (1, "a b c", edit("v1", "v2"), "a b c d"),
        (1, "a b c d", edit("v2", "v3"), "a b c d"),
        (1, "a b c", edit("v3", "v2"), "a b c"),
    ] {
        cluster.desired(router, list, |desired| desired.edit = edit);
        cluster.run(1);
        assert_eq!(cluster.ring(), format!("steady: {then}"));
    }
}

#[test]
fn a_file_may_return_to_a_list_although_the_edit_in_between_was_never_made() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    let edit = |before: &str, after: &str| Some((before.to_owned(), after.to_owned()));
    cluster.desired(0, "a b c", |desired| desired.edit = edit("0", "1"));
    cluster.run(4);
    cluster.routers[1].is_running = false;
    cluster.run(8);
    cluster.desired(0, "a b c d", |desired| desired.edit = edit("1", "2"));
    cluster.run(1);
    cluster.desired(0, "a b c e", |_| {});
    cluster.run(1);
    cluster.routers[1].is_running = true;
    cluster.run(10);
    cluster.desired(0, "a b c", |desired| desired.edit = edit("2", "1"));
    cluster.run(10);
    assert_eq!(cluster.count("steady: a b c"), 2, "{:?}", cluster.story);
}

#[test]
fn servers_that_leave_together_pass_the_guard() {
    let set = |names: &str| names.split(' ').map(str::to_owned).collect::<BTreeSet<_>>();
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b c d e f");
    cluster.desired(0, "a b c", |_| {});
    cluster.run(2);
    assert!(cluster.waits_for("would go at once", true));
    for router in &mut cluster.routers {
        router.seen.leaving = set("d e f");
    }
    cluster.run(10);
    assert_eq!(cluster.ring(), "steady: a b c", "discovery says that they stop");

    let mut cluster = Cluster::of(2, Mode::Cluster, "a b c d e f");
    cluster.desired(0, "a b c", |desired| desired.leaving = set("d"));
    cluster.desired(1, "a", |desired| desired.leaving = set("b c"));
    cluster.run(2);
    cluster.desired(0, "a", |desired| desired.leaving = set("e"));
    cluster.run(10);
    assert_eq!(cluster.ring(), "steady: a", "they asked at different routers");
}

#[test]
fn a_request_to_leave_brings_back_no_server_that_left_through_another_router() {
    let leave = |cluster: &mut Cluster, router, list, server: &str| {
        cluster.desired(router, list, |desired| {
            desired.from = LEAVE.to_owned();
            desired.leaving = [server.to_owned()].into();
        });
    };
    // The second request arrives before the first change begins, or in any of its phases.
    for steps in 1.. {
        let mut cluster = Cluster::of(2, Mode::Cluster, "a b c d");
        leave(&mut cluster, 0, "a b c", "d");
        for step in 0..steps {
            cluster.step(step % 2);
        }
        if cluster.ring() == "steady: a b c" {
            break;
        }
        assert!(steps < 100, "the first change never ends");
        leave(&mut cluster, 1, "a b d", "c");
        cluster.run(10);
        assert_eq!(cluster.ring(), "steady: a b", "after {steps} steps");
    }

    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    leave(&mut cluster, 0, "a", "b");
    leave(&mut cluster, 1, "b", "a");
    cluster.run(10);
    assert_eq!(cluster.ring(), "steady: a", "the last server stays");

    let mut cluster = Cluster::of(2, Mode::Cluster, "a b c");
    leave(&mut cluster, 0, "a b", "c");
    cluster.desired(1, "a b c", |_| {});
    cluster.run(10);
    assert_eq!(cluster.ring(), "steady: a b c", "a whole list still wins");
}

#[test]
fn a_new_router_takes_the_list_of_the_routers_that_served_before_the_store_changed() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b c");
    cluster.store = Table::new(5000);
    for router in &mut cluster.routers {
        router.is_running = false;
    }
    cluster.add_router(Mode::Cluster, OnPartition::Serve, "a b");
    cluster.routers[2].seen.expected = crate::Expected::Hosts(["r0".to_owned(), "r1".to_owned()].into());
    cluster.run(60);
    assert!(cluster.view().rings.is_empty() && cluster.waits_for("r0, r1 serves clients", false));

    cluster.routers[0].is_running = true;
    cluster.desired(0, "a b c d", |_| {});
    cluster.run(60);
    assert_eq!(cluster.ring(), "steady: a b c", "no change begins without r1");
    cluster.routers[1].is_running = true;
    cluster.run(20);
    assert_eq!(cluster.ring(), "steady: a b c d");
    assert!(cluster.routers[2].seen.heard > 0);
}

#[test]
fn the_guard_protects_only_servers_that_answer_and_have_not_asked_to_leave() {
    for (silent, leaving, is_guarded) in [
        ("", "", true),
        ("a b", "", false),
        ("a", "b", false),
        ("x", "y", true),
    ] {
        let set = |names: &str| names.split(' ').map(str::to_owned).collect::<BTreeSet<_>>();
        let mut cluster = Cluster::of(1, Mode::Alone, "a b c");
        cluster.silent = set(silent);
        cluster.desired(0, "x2 y2", |desired| desired.leaving = set(leaving));
        cluster.run(2);
        assert_eq!(
            cluster.waits_for("would go at once", true),
            is_guarded,
            "{silent}; {leaving}"
        );
        assert_eq!(
            cluster.ring() == "steady: x2 y2",
            !is_guarded,
            "{silent}; {leaving}"
        );
    }
}

#[test]
fn a_copy_is_tried_again_until_its_source_is_complete_or_another_change_waits() {
    for (returns, replicas) in [(true, 1), (false, 0)] {
        let mut cluster = Cluster::of(1, Mode::Alone, "a b");
        cluster.desired(0, "a", |_| {});
        while cluster.count("pull: a b -> a") == 0 {
            cluster.step(0);
        }
        cluster.silent.insert("b".to_owned());
        cluster.run(60);
        assert_eq!(cluster.ring(), "pull: a b -> a");
        assert!(cluster.waits_for("items have not migrated yet", false));
        match returns {
            true => cluster.silent.clear(),
            false => cluster.desired(0, "a c", |_| {}),
        }
        cluster.run(2);
        assert_eq!(
            (cluster.count("steady: a"), cluster.count("copy b")),
            (1, replicas)
        );
    }
}

#[test]
fn a_replaced_server_is_given_up_only_if_it_is_the_one_that_fails() {
    for (old_fails, after_a_minute) in [(true, "steady: a"), (false, "pull: a -> a")] {
        let mut cluster = Cluster::of(1, Mode::Alone, "a");
        cluster.desired(0, "a", |desired| {
            desired.servers[0].address = "new".to_owned();
            desired.force = true;
        });
        while cluster.count("pull: a -> a") == 0 {
            cluster.step(0);
        }
        match old_fails {
            true => drop(cluster.silent.insert("a".to_owned())),
            false => cluster.failing_target = Some("new"),
        }
        cluster.run(60);
        assert_eq!(cluster.ring(), after_a_minute);
        cluster.failing_target = None;
        cluster.run(2);
        assert_eq!(cluster.count("copy a"), usize::from(!old_fails));
    }
}

#[test]
fn a_source_that_missed_its_probe_gets_a_second_try() {
    for (returns, replicas) in [(true, 1), (false, 0)] {
        let mut cluster = Cluster::of(1, Mode::Alone, "a b c");
        cluster.silent.insert("c".to_owned());
        cluster.desired(0, "a b", |_| {});
        cluster.run(1);
        cluster.silent.retain(|_| !returns);
        cluster.run(1);
        assert_eq!(
            (cluster.count("steady: a b"), cluster.count("copy c")),
            (1, replicas)
        );
    }
}

#[test]
fn a_source_that_has_returned_is_not_given_up_because_a_new_server_fails() {
    let mut cluster = Cluster::of(1, Mode::Alone, "a b c");
    cluster.silent.insert("c".to_owned());
    cluster.desired(0, "a b", |_| {});
    cluster.run(1);
    cluster.silent.clear();
    cluster.failing_target = Some("a");
    cluster.routers[0]
        .seen
        .outcomes
        .retain(|job, _| !matches!(job, Job::Probe { .. }));
    cluster.run(3);
    cluster.failing_target = None;
    cluster.run(2);
    assert_eq!((cluster.count("steady: a b"), cluster.count("copy c")), (1, 1));
}

#[test]
fn the_servers_of_a_pool_that_no_router_has_are_left_alone() {
    let mut cluster = Cluster::of(0, Mode::Cluster, "");
    cluster.silent.insert("a".to_owned());
    cluster.add_router(Mode::Cluster, OnPartition::Serve, "a b");
    cluster.run(1);
    assert!(cluster.waits_for("a does not answer", false));
    cluster.routers[0].seen.pools.clear();
    cluster.run(1);
    assert!(cluster.routers[0].delays.is_empty());
}

#[test]
fn a_change_that_requests_hold_up_goes_on_without_replicas_in_the_end() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    cluster.routers[1].is_stuck = true;
    cluster.desired(0, "a b c", |_| {});
    cluster.run(30);
    assert_eq!(cluster.count("fence: a b -> a b c"), FENCES_MAX as usize);
    assert_eq!(
        (
            cluster.count("settle cold: a b -> a b c"),
            cluster.count("copy a")
        ),
        (1, 0)
    );
}

#[test]
fn a_server_that_was_about_to_join_is_no_stranger_at_the_next_try() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    cluster.routers[1].is_stuck = true;
    cluster.desired(0, "a b c", |_| {});
    cluster.run(1);
    assert_eq!(cluster.count("fence: a b -> a b c"), 1);
    cluster.full.insert("c".to_owned());
    cluster.run(3);
    cluster.routers[1].is_stuck = false;
    cluster.run(10);
    assert_eq!(cluster.count("steady: a b c"), 1, "{:?}", cluster.story);
}

#[test]
fn a_router_that_cannot_follow_the_records_does_not_lead() {
    let cluster = Cluster::of(2, Mode::Cluster, "a b");
    let mut view = cluster.view();
    assert_eq!(view.leader(), Some("r0-1"));
    view.routers.get_mut("r0-1").unwrap().record.heard = 0;
    assert_eq!(view.leader(), Some("r1-1"));
}

#[test]
fn no_change_begins_while_a_router_serves_without_the_coordinator() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    cluster.routers[1].is_running = false;
    cluster.routers[0].seen.out_of_touch.insert("r1-1".to_owned());
    cluster.run(10);
    cluster.desired(0, "a b c", |_| {});
    cluster.run(200);
    assert!(cluster.waits_for("the router r1 does not reach", false) && cluster.story.is_empty());
    cluster.routers[0].seen.out_of_touch.clear();
    cluster.run(62);
    assert_eq!(cluster.ring(), "steady: a b c");
    assert_eq!(
        cluster.story[..2],
        ["clean a", "clean b"],
        "it may have stored any key"
    );
}

#[test]
fn a_list_that_the_store_has_lost_comes_from_a_router_that_used_it() {
    let mut cluster = Cluster::of(0, Mode::Cluster, "");
    cluster.add_router(Mode::Cluster, OnPartition::Miss, "a");
    cluster.run(5);
    assert!(
        cluster.view().rings.is_empty(),
        "another router may know the list"
    );
    assert!(cluster.waits_for("has no servers for the pool main", false));
    cluster.run(3);
    cluster.desired(0, "a b", |_| {});
    cluster.run(1);
    cluster.store = Table::new(1_000_000);
    cluster.add_router(Mode::Cluster, OnPartition::Miss, "a");
    cluster.routers.reverse();
    cluster.run(1);
    assert_eq!(cluster.ring(), "steady: a b");
}

#[test]
fn routers_switch_routes_only_when_all_have_them_and_have_paused() {
    let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
    cluster.offer_other_routes(0);
    cluster.run(100);
    assert!(cluster.waits_for("the router r1 does not have it yet", true));
    cluster.routers[1].is_stuck = true;
    cluster.offer_other_routes(1);
    let is_attempted = |_: &u32| {
        cluster.run(1);
        !cluster.view().switches.is_empty()
    };
    let paused_seconds = (0..21).filter(is_attempted).count();
    assert!((1..=12).contains(&paused_seconds), "{paused_seconds}");
    assert_eq!(cluster.story, [""; 0]);
    cluster.routers[1].is_stuck = false;
    cluster.run(8);
    cluster.story.sort();
    assert_eq!(cluster.story, ["r0 switches", "r1 switches"]);
    assert!(cluster.view().switches.is_empty());
}

#[test]
fn force_does_not_let_routers_disagree_about_copies() {
    for (changes_copies, switches) in [(true, 0), (false, 1)] {
        let mut cluster = Cluster::of(2, Mode::Cluster, "a b");
        cluster.offer_other_routes(0);
        cluster.routers[0].seen.offer = Some(Offer {
            force: true,
            changes_copies,
            ..Offer::default()
        });
        cluster.run(100);
        assert_eq!(cluster.count("r0 switches"), switches);
        assert_eq!(
            cluster.waits_for("r1 does not have it yet", false),
            changes_copies
        );
    }
}

#[test]
fn of_routers_that_start_together_only_those_with_the_recorded_kind_serve() {
    let mut cluster = Cluster::of(1, Mode::Cluster, "a b");
    cluster.routers[0].is_running = false;
    cluster.run(10);
    for kind in ["replicated", "sharded"] {
        cluster.add_router(Mode::Cluster, OnPartition::Serve, "a b");
        cluster.routers.last_mut().unwrap().seen.routes.shape = shape(kind);
    }
    let serve = |cluster: &Cluster| [1, 2].map(|at| cluster.routers[at].seen.heard > 0);
    cluster.run(4);
    assert_eq!(serve(&cluster), [false, false]);
    assert!(cluster.waits_for("give all routers the same configuration", false));
    // From here on, the driver would refuse the other router.
    while serve(&cluster) == [false, false] {
        cluster.now += STEP;
        cluster.step(1);
        cluster.step(2);
    }
    assert_eq!(serve(&cluster), [false, true]);
}
