//! A write that the router drops leaves no old value, and costs no other item.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use host::Rule;
use host::simulation::{Dice, Link};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{sleep, timeout};

use super::capacity::{Limit, PAGE};
use super::faults::Faults;
use super::plan::{Cluster, Directory, End, Extra, Process, ServerKind};
use super::script::{SECOND, cluster, in_cluster, in_cluster_without};
use super::talk::Talk;
use super::world::World;

const MS: Duration = Duration::from_millis(1);
/// The pages that the crowd reads, and those that the tests write.
const READ: Range<usize> = 0..60;
const WRITTEN: Range<usize> = 60..120;
/// Each server answers 100 gets a second.
const FEW_REQUESTS: Limit = Limit::Processor(Duration::from_millis(10));
/// The clients give up on a get after this time.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(500);

fn store(verb: &str, page: usize, value: &str) -> String {
    format!("{verb} {PAGE}{page} 0 0 {}~{value}~", value.len())
}

async fn fill(world: &World, value: &str) {
    let stores = String::from_iter((0..WRITTEN.end).map(|page| store("set", page, value)));
    let replies = Talk::with(world, 0).await.ask(&stores, WRITTEN.end).await.0;
    assert_eq!(replies, ["STORED"; WRITTEN.end]);
}

/// How many of the written pages have a value that begins like this, at the last router.
async fn count(world: &World, beginning: &str) -> usize {
    let gets = String::from_iter(WRITTEN.map(|page| format!("get {PAGE}{page}~")));
    let mut talk = Talk::with(world, world.routers.len() - 1).await;
    let lines = talk.ask(&gets, WRITTEN.len()).await.0;
    lines.iter().filter(|line| line.starts_with(beginning)).count()
}

/// Asks router 0 for three times what the servers can do, until it is dropped.
struct Overload(Rc<World>, Rc<Cell<bool>>);

impl Overload {
    async fn begin(world: &Rc<World>, limit: Limit) -> Self {
        let overload = Self(Rc::clone(world), Rc::new(Cell::new(true)));
        overload.set_limit(limit);
        let (world, lasts) = (Rc::clone(world), Rc::clone(&overload.1));
        spawn_local(async move {
            for page in READ.cycle().take_while(|_| lasts.get()) {
                let mut talk = Talk::with(&world, 0).await;
                let get = format!("get {PAGE}{page}~");
                spawn_local(async move { timeout(CLIENT_TIMEOUT, talk.ask(&get, 1)).await });
                sleep(MS).await;
            }
        });
        sleep(3 * SECOND).await;
        overload
    }

    fn set_limit(&self, limit: Limit) {
        self.0
            .servers
            .iter()
            .for_each(|server| server.capacity.limit.set(limit));
    }

    /// Reads each written page, and sends `then` whether that has timed out or not. Returns how many replies are errors.
    async fn write(&self, then: impl Fn(usize) -> String) -> usize {
        let mut clients = JoinSet::new();
        for page in WRITTEN {
            let mut talk = Talk::with(&self.0, 0).await;
            let then = then(page);
            let world = Rc::clone(&self.0);
            clients.spawn_local(async move {
                let get = format!("get {PAGE}{page}~");
                talk.ask_within(CLIENT_TIMEOUT, &get, (&world, 0)).await;
                // The application reads its database.
                sleep(5 * MS).await;
                let replies = then.matches('~').count() / 2 - then.matches("noreply").count();
                talk.ask(&then, replies).await.0
            });
            sleep(10 * MS).await;
        }
        let replies = clients.join_all().await.into_iter().flatten();
        replies.filter(|reply| reply.contains("ERROR")).count()
    }
}

impl Drop for Overload {
    fn drop(&mut self) {
        self.1.set(false);
        self.set_limit(Limit::Nothing);
    }
}

fn layouts() -> [Cluster; 4] {
    let with = |extra, server_kind| Cluster {
        extra,
        server_kind,
        workers: 2,
        ..cluster(2, 1)
    };
    [
        cluster(1, 1),
        cluster(2, 2),
        with(Extra::Failover, ServerKind::Node),
        with(Extra::Rows, ServerKind::Memcached),
    ]
}

/// Stores `value` in each page during an overload. Returns how many then have their old value.
fn old_after_refusals(
    without: Option<Rule>,
    cluster: Cluster,
    (verb, value): (&'static str, &'static str),
) -> usize {
    in_cluster_without(without, cluster, async move |world| {
        fill(&world, "old").await;
        let overload = Overload::begin(&world, FEW_REQUESTS).await;
        let refused = overload.write(|page| store(verb, page, value)).await;
        assert!(refused > 0, "{verb} {value}: {cluster:?}");
        drop(overload);
        sleep(3 * SECOND).await;
        count(&world, "old").await
    })
}

#[test]
#[ignore = "slow without optimisation"]
fn a_refused_edit_leaves_no_old_value_and_a_refused_refill_or_add_leaves_its_item() {
    for cluster in layouts() {
        for (verb, value, left) in [("set", "new", 0), ("set", "old", 60), ("add", "new", 60)] {
            let old = old_after_refusals(None, cluster, (verb, value));
            assert_eq!(old, left, "{verb} {value}: {cluster:?}");
        }
    }
    assert!(
        old_after_refusals(
            Some(Rule::RefusedWritesAreCleanedUp),
            cluster(1, 1),
            ("set", "new")
        ) > 0
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn an_item_that_another_router_replaces_during_its_check_stays_and_one_that_it_extends_does_not() {
    for verb in ["set", "append"] {
        in_cluster(cluster(2, 1), async move |world| {
            fill(&world, "old").await;
            let overload = Overload::begin(&world, FEW_REQUESTS).await;
            let refused = overload.write(|page| store("set", page, "new")).await;
            // The first deletes of the clean-up are held back.
            let router = world.routers[0].machine;
            let trap = |server| router.set_trap(world.machine(Process::Server(server)), "md page:", 800 * MS);
            let _traps = [0, 1, 2].map(trap);
            let running = world.running(0).unwrap();
            drop(overload);
            while running
                .shared
                .proxy
                .registry
                .sum(|worker| worker.refused_deleted.get())
                == 0
            {
                sleep(10 * MS).await;
            }
            let writes = String::from_iter(WRITTEN.map(|page| store(verb, page, "newer")));
            Talk::with(&world, 1).await.ask(&writes, WRITTEN.len()).await;
            sleep(5 * SECOND).await;
            assert_eq!(count(&world, "old").await, 0, "{verb}");
            assert!(verb == "append" || count(&world, "newer").await > WRITTEN.len() - refused);
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn only_one_store_is_refused_and_the_next_one_is_not_cleaned_up() {
    in_cluster(cluster(1, 1), async |world| {
        fill(&world, "old").await;
        let overload = Overload::begin(&world, FEW_REQUESTS).await;
        overload.write(|_| String::new()).await;
        let twice = |page| store("set", page, "first") + &store("set", page, "second");
        assert!((1..=WRITTEN.len()).contains(&overload.write(twice).await));
        drop(overload);
        sleep(3 * SECOND).await;
        assert_eq!(count(&world, "second").await, WRITTEN.len());
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn the_edit_of_a_client_that_has_read_again_is_not_refused() {
    in_cluster(cluster(1, 1), async |world| {
        fill(&world, "old").await;
        let overload = Overload::begin(&world, FEW_REQUESTS).await;
        let edit = |page| format!("get {PAGE}{page}~") + &store("set", page, "new");
        let mut clients = JoinSet::new();
        for page in WRITTEN {
            let world = Rc::clone(&world);
            clients.spawn_local(async move {
                let mut talk = Talk::with(&world, 0).await;
                talk.ask_within(100 * MS, &format!("get {PAGE}{page}~"), (&world, 0))
                    .await;
                talk.ask(&edit(page), 2).await.0
            });
        }
        for replies in clients.join_all().await {
            assert_eq!(replies[1..], ["old", "END", "STORED"]);
        }
        drop(overload);
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn no_store_is_refused_where_that_gains_no_hit() {
    in_cluster(cluster(1, 1), async |world| {
        let page = "x".repeat(20_000);
        fill(&world, &page).await;
        let overload = Overload::begin(&world, Limit::Link(Duration::from_nanos(500))).await;
        assert_eq!(
            overload.write(|number| store("set", number, &page)).await,
            0,
            "a full link"
        );
    });
    in_cluster(cluster(1, 1), async |world| {
        fill(&world, "old").await;
        Overload::begin(&world, FEW_REQUESTS)
            .await
            .write(|_| String::new())
            .await;
        sleep(SECOND).await;
        fill(&world, "an idle server stores them all").await;
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn old_values_go_although_the_overload_lasts_or_the_router_stops() {
    for stops in [false, true] {
        in_cluster(cluster(2, 1), async move |world| {
            fill(&world, "old").await;
            let overload = Overload::begin(&world, FEW_REQUESTS).await;
            assert!(overload.write(|page| store("set", page, "new")).await > 0);
            if stops {
                overload.1.set(false);
                sleep(10 * MS).await;
                world.running(0).unwrap().terminate.notify_one();
                sleep(5 * SECOND).await;
                assert!(!world.routers[0].machine.is_alive());
            } else {
                sleep(25 * SECOND).await;
                world.routers[0].machine.pause();
            }
            drop(overload);
            sleep(SECOND).await;
            assert_eq!(count(&world, "old").await, 0, "stops: {stops}");
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn stores_whose_errors_no_client_sees_leave_no_old_value_and_close_no_server() {
    for (replicas, hides_errors, option) in [(1, true, ""), (2, true, ""), (2, false, " noreply")] {
        let cluster = Cluster {
            hides_errors,
            ..cluster(2, replicas)
        };
        in_cluster(cluster, async move |world| {
            fill(&world, "old").await;
            let overload = Overload::begin(&world, FEW_REQUESTS).await;
            for _ in 0..3 {
                assert_eq!(
                    overload
                        .write(|page| format!("set {PAGE}{page} 0 0 3{option}~new~"))
                        .await,
                    0
                );
                assert!(
                    world
                        .running(1)
                        .unwrap()
                        .shared
                        .pending()
                        .iter()
                        .all(|server| !server.is_closed)
                );
            }
            drop(overload);
            sleep(SECOND).await;
            assert_eq!(count(&world, "old").await, 0);
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_stored_set_ends_the_pending_delete_of_its_key() {
    for replicas in [1, 2] {
        in_cluster(cluster(1, replicas), async |world| {
            fill(&world, "old").await;
            let shared = &world.running(0).unwrap().shared;
            // The router's own deletes hang, and the connections of its clients do not.
            let router = world.routers[0].machine;
            let _traps = Vec::from_iter((0..3).map(|server| {
                router.set_trap(world.machine(Process::Server(server)), "delete ", 9 * SECOND)
            }));
            for server in shared.proxy.invalidations.servers() {
                WRITTEN.for_each(|page| {
                    shared
                        .proxy
                        .invalidations
                        .miss(&server, format!("{PAGE}{page}").as_bytes())
                });
            }
            sleep(10 * MS).await;
            assert_eq!(count(&world, "old").await, 0);
            fill(&world, "new").await;
            assert_eq!(count(&world, "new").await, WRITTEN.len());
        });
    }
}

fn set_links_of_first_router(world: &World, link: Link) {
    for server in 0..world.servers.len() {
        (world.routers[0].machine).set_link(world.machine(Process::Server(server)), link);
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn with_replicas_a_client_that_gives_up_on_a_lock_leaves_it_to_its_holder() {
    in_cluster(cluster(1, 2), async |world| {
        fill(&world, "holder").await;
        set_links_of_first_router(&world, Link::Slow(200 * MS));
        let mut talks = Vec::new();
        for page in WRITTEN {
            let mut talk = Talk::with(&world, 0).await;
            talk.ask(&store("add", page, "other"), 0).await;
            talks.push(talk);
        }
        sleep(100 * MS).await;
        drop(talks);
        set_links_of_first_router(&world, Link::Open);
        sleep(3 * SECOND).await;
        assert_eq!(count(&world, "holder").await, WRITTEN.len());
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn a_client_that_closes_at_once_has_its_writes_carried_out_and_gets_its_replies() {
    for replicas in [1, 2] {
        in_cluster(cluster(1, replicas), async |world| {
            set_links_of_first_router(&world, Link::Slow(100 * MS));
            let mut talk = Talk::with(&world, 0).await;
            talk.ask(&store("set", 60, "new"), 0).await;
            talk.shut_down().await;
            assert_eq!(talk.ask("", 1).await.0, ["STORED"]);

            let mut late = Talk::with(&world, 0).await;
            late.ask(&store("set", 0, "new"), 0).await;
            sleep(80 * MS).await;
            late.shut_down().await;
            assert_eq!(late.ask("", 1).await.0, ["STORED"]);

            // Neither a pause nor the stop of the router loses a write with `noreply`.
            let mut silent = Talk::with(&world, 0).await;
            world.routers[0].machine.pause();
            silent.ask(&format!("set {PAGE}61 0 0 3 noreply~new~"), 0).await;
            drop(silent);
            sleep(400 * MS).await;
            world.routers[0].machine.resume();
            sleep(10 * MS).await;
            let faults = Faults::new(&world);
            faults
                .restart(Process::Router(0), (End::Orderly, Directory::Same), MS, Dice(0))
                .await;
            set_links_of_first_router(&world, Link::Open);
            sleep(3 * SECOND).await;
            assert_eq!(count(&world, "new").await, 2);
        });
    }
}
