//! Makes a client wait for each reason. It must get its replies, and the worker's audit must notice a missing release.

use std::rc::Rc;
use std::time::Duration;

use host::simulation::Link;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

use super::plan::{Cluster, ServerKind};
use super::runner::catching;
use super::script::{SECOND, cluster, in_edited_cluster, set_links};
use super::talk::Talk;
use super::world::World;
use ::router::args::Options;
use admin::deletes_prefix;
use proxy::worker::sessions::flow::{Hold, Step};

const MOMENT: Duration = Duration::from_millis(20);

/// Leaves room for one long request, six large values, and four unanswered requests with `noreply`.
fn narrow(options: &mut Options) {
    options.client_memory = 256 << 10;
    options.max_item_size = 64 << 10;
    options.max_inflight = 16;
}

fn cluster_for(hold: Hold) -> (Cluster, fn(&mut Options)) {
    let memcached = Cluster {
        server_kind: ServerKind::Memcached,
        ..cluster(1, 1)
    };
    match hold {
        Hold::Write | Hold::AllWrites => (cluster(1, 2), |_| {}),
        Hold::Clearing => (memcached, |_| {}),
        Hold::Memory | Hold::Server | Hold::Dropped => (cluster(2, 1), narrow),
        Hold::Portion | Hold::Relay | Hold::Unsaved => (cluster(1, 1), |_| {}),
    }
}

fn each(count: usize, text: impl Fn(usize) -> String) -> String {
    (0..count).map(text).collect()
}

async fn meet(hold: Hold, world: Rc<World>) {
    let mut talk = Talk::with(&world, 0).await;
    let set_all_links = |link| (0..3).for_each(|server| set_links(&world, server, link));
    let (requests, replies, lines) = match hold {
        Hold::Write => ("set a 0 0 1~x~get a~".to_owned(), 2, 4),
        Hold::AllWrites => ("set a 0 0 1~x~flush_all~".to_owned(), 2, 2),
        Hold::Clearing => {
            talk.ask("set user:1 0 0 1~x~", 1).await;
            set_all_links(Link::Slow(5 * MOMENT));
            let world = Rc::clone(&world);
            spawn_local(async move {
                let delete = world.ask(0, async |running| deletes_prefix(&running.shared, "user:").await);
                delete.await
            });
            sleep(MOMENT).await;
            ("get user:1~".to_owned(), 1, 1)
        }
        Hold::Memory => {
            let mut first = Talk::with(&world, 0).await;
            let value = "x".repeat(40_000);
            for talk in [&mut first, &mut talk] {
                talk.ask("set a 0 0 40000~", 0).await;
                sleep(MOMENT).await;
            }
            assert_eq!(first.ask(&format!("{value}~"), 1).await.0, ["STORED"]);
            (format!("{value}~touch a 0~"), 2, 2)
        }
        Hold::Server => (each(50, |_| "set a 0 0 1 noreply~x~".to_owned()) + "get a~", 1, 3),
        Hold::Portion => (
            format!("get{}~version~", each(600, |key| format!(" k{key}"))),
            2,
            2,
        ),
        Hold::Relay => {
            talk.ask("lru_crawler metadump all~", 0).await;
            while talk.ask("", 1).await.0[0].starts_with("key=") {}
            ("version~".to_owned(), 1, 1)
        }
        Hold::Dropped => {
            // Another router stores the values, so that their size is a surprise.
            let mut other = Talk::with(&world, 1).await;
            let value = "x".repeat(10_000);
            for key in 0..30 {
                other.ask(&format!("set k{key} 0 0 10000~{value}~"), 1).await;
            }
            (format!("get{}~", each(30, |key| format!(" k{key}"))), 1, 61)
        }
        Hold::Unsaved => {
            talk.ask("get a~", 1).await;
            set_all_links(Link::Holds);
            ("set a 0 0 1~x~version~".to_owned(), 2, 2)
        }
    };
    let (reply, took) = talk.ask(&requests, replies).await;
    assert!(
        reply.len() == lines && took < 5 * SECOND,
        "{} lines in {took:?}",
        reply.len()
    );
}

/// Starts clients that each send `rounds` times `depth` sets of `len_bytes` at once. Returns how many were stored.
async fn start_writers(world: &World, (rounds, depth): (usize, usize), len_bytes: usize) -> JoinSet<usize> {
    let mut writers = JoinSet::new();
    for writer in 0..200 {
        let mut talk = Talk::with(world, 0).await;
        let value = "x".repeat(len_bytes);
        let sets = each(depth, |key| {
            format!("set k{writer}:{key} 0 0 {len_bytes}~{value}~")
        });
        writers.spawn_local(async move {
            let mut stored = 0;
            for _ in 0..rounds {
                let replies = talk.ask(&sets, depth).await.0;
                stored += replies.iter().filter(|reply| *reply == "STORED").count();
            }
            stored
        });
    }
    writers
}

fn little_memory(options: &mut Options) {
    options.client_memory = 4 << 20;
    options.max_item_size = 64 << 10;
}

#[test]
#[ignore = "slow without optimisation"]
fn short_writes_wait_for_memory_while_a_replica_stalls() {
    for (depth, len_bytes) in [(10, 1), (5, 800), (1, 4000)] {
        in_edited_cluster(None, (cluster(1, 2), little_memory), async move |world| {
            (0..3).for_each(|server| set_links(&world, server, Link::Holds));
            let writers = start_writers(&world, (1, depth), len_bytes).await;
            sleep(5 * MOMENT).await;
            let registry = &world.running(0).unwrap().shared.proxy.registry;
            let tasks = usize::try_from(registry.sum(|worker| worker.suspended_requests.get())).unwrap();
            let taken_bytes = tasks * (4096 + 4 * len_bytes);
            assert!(
                tasks > 0 && taken_bytes < 2 << 20,
                "{tasks} writes of {len_bytes} bytes"
            );
            (0..3).for_each(|server| set_links(&world, server, Link::Open));
            assert_eq!(writers.join_all().await, [depth; 200]);
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn neither_short_nor_long_writes_starve_the_others() {
    in_edited_cluster(None, (cluster(1, 2), little_memory), async |world| {
        let long = format!("set long 0 0 60000~{}~", "x".repeat(60_000));
        (0..3).for_each(|server| set_links(&world, server, Link::Slow(MOMENT)));
        let mut writers = start_writers(&world, (10, 5), 1).await;
        sleep(5 * MOMENT).await;
        let mut talk = Talk::with(&world, 0).await;
        assert_eq!(talk.ask(&long, 1).await.0, ["STORED"]);
        assert!(writers.try_join_next().is_none(), "the long write was last");
        assert_eq!(writers.join_all().await, [50; 200]);

        // These stop in their values, and keep their reservations or wait for one.
        let mut stalled = Vec::new();
        for _ in 0..10 {
            stalled.push(Talk::with(&world, 0).await);
            stalled.last_mut().unwrap().ask(&long[..100], 0).await;
        }
        sleep(MOMENT).await;
        let (reply, took) = talk.ask("set short 0 0 1~x~", 1).await;
        assert!(reply == ["STORED"] && took < SECOND, "{reply:?} after {took:?}");
    });
}

fn panic_of(hold: Hold, without: Option<Step>) -> Option<String> {
    let without = without.map(|step| format!("{step:?}"));
    catching(|| {
        in_edited_cluster(without, cluster_for(hold), async move |world| {
            meet(hold, world).await
        })
    })
    .1
}

#[test]
#[ignore = "slow without optimisation"]
fn a_client_goes_on_after_each_hold() {
    assert_eq!(
        Hold::ALL.map(|hold| (hold, panic_of(hold, None))),
        Hold::ALL.map(|hold| (hold, None))
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn the_audit_notices_each_missing_release() {
    let is_noticed = |hold: &Hold| {
        let panic = panic_of(*hold, Some(Step::Release(*hold)));
        panic.is_some_and(|panic| panic.contains(&format!("nothing will release {hold:?}")))
    };
    assert_eq!(
        Vec::from_iter(Hold::ALL.into_iter().filter(is_noticed)),
        Hold::ALL
    );
}
