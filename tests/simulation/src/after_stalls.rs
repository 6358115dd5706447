//! Logins, locks and counters stay right when servers stall.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use host::Rule;
use host::simulation::{Link, elapsed};
use tokio::time::sleep;

use super::plan::{Cluster, Process, ServerKind};
use super::script::{SECOND, cluster, in_cluster_without, set_links};
use super::talk::Talk;
use super::world::World;

const MS: Duration = Duration::from_millis(1);
const KEYS: u32 = 24;

async fn stall(world: &World, server: usize, (from_ms, until_ms): (u32, u32)) {
    let machine = world.machine(Process::Server(server));
    sleep(from_ms * MS).await;
    machine.pause();
    sleep((until_ms - from_ms) * MS).await;
    machine.resume();
}

/// Clients release their locks during a stall, and take them again as soon as they can. Returns how many are free then.
async fn freed_locks(world: &World, stall_ms: u32) -> usize {
    // The deletes of one router take longer than a report and a new `add` of another.
    (world.routers[0].machine).set_link(world.machine(Process::Server(0)), Link::Slow(30 * MS));
    let wakes_at = elapsed() + stall_ms * MS;
    let is_freed = async |key: u32| {
        let mut talk = Talk::with(world, key as usize % world.routers.len()).await;
        sleep(10 * MS).await;
        talk.ask(&format!("delete k{key}~"), 1).await;
        sleep(wakes_at.saturating_sub(elapsed())).await;
        let mut talk = Talk::with(world, 1).await;
        let add = format!("add k{key} 0 0 1~x~");
        while talk.ask(&add, 1).await.0 != ["STORED"] {
            assert!(elapsed() < wakes_at + SECOND, "k{key} stays blocked");
            sleep(2 * MS).await;
        }
        sleep(4 * SECOND).await;
        talk.ask(&add, 1).await.0 != ["NOT_STORED"]
    };
    let (freed, ()) = tokio::join!(biased; join_all((0..KEYS).map(is_freed)), stall(world, 0, (0, stall_ms)));
    freed.into_iter().filter(|is_freed| *is_freed).count()
}

#[test]
#[ignore = "slow without optimisation"]
fn a_lock_that_is_taken_just_after_a_stall_stays() {
    let freed = |without: Option<Rule>, hides_errors| {
        let mut freed = Vec::new();
        for (routers, server_kind) in [
            (2, ServerKind::Node),
            (2, ServerKind::Memcached),
            (3, ServerKind::Memcached),
        ] {
            let cluster = Cluster {
                server_kind,
                hides_errors,
                ..cluster(routers, 1)
            };
            freed.extend([1100, 1500, 2100, 3000, 5000, 9000].map(|stall_ms| {
                in_cluster_without(without, cluster, async move |world| {
                    freed_locks(&world, stall_ms).await
                })
            }));
        }
        println!("without {without:?}: {freed:?}");
        freed.iter().sum::<usize>()
    };
    // With hidden errors, no late reply ends a pending delete.
    assert!(freed(Some(Rule::OwnerDeletesFirst), true) > 0);
    assert_eq!([freed(None, true), freed(None, false)], [0; 2]);
}

/// The releases of locks time out in a stall, but the next `add`s do not. Returns how many locks get two holders.
async fn shared_locks(world: &World) -> usize {
    let is_shared = async |key: u32| {
        let add = ["add KEY 0 0 1~x~", "ms KEY 1 ME~x~"][key as usize % 2].replace("KEY", &format!("k{key}"));
        let takes = async |after: Duration| {
            sleep(after).await;
            let reply = Talk::with(world, key as usize / 2 % 2).await.ask(&add, 1).await.0;
            reply == ["STORED"] || reply == ["HD"]
        };
        assert!(takes(Duration::ZERO).await);
        let releases = async {
            sleep(200 * MS).await;
            Talk::with(world, 0)
                .await
                .ask(&format!("delete k{key}~"), 1)
                .await
        };
        let (_, first, second) = tokio::join!(biased; releases, takes(900 * MS), takes(4 * SECOND));
        assert!(first || second, "k{key} stays blocked");
        first && second
    };
    let (shared, ()) = tokio::join!(biased; join_all((0..KEYS).map(is_shared)), stall(world, 0, (100, 1600)));
    shared.into_iter().filter(|is_shared| *is_shared).count()
}

#[test]
#[ignore = "slow without optimisation"]
fn a_lock_that_a_pending_delete_will_remove_is_not_granted() {
    let shared = |without: Option<Rule>, hides_errors| {
        [
            (ServerKind::Node, 1),
            (ServerKind::Memcached, 1),
            (ServerKind::Node, 2),
        ]
        .map(|(server_kind, replicas)| {
            let cluster = Cluster {
                server_kind,
                servers: replicas,
                hides_errors,
                ..cluster(2, replicas)
            };
            // Chance decides in which order a server that wakes up serves its connections.
            let runs = (0..4).map(|run| {
                in_cluster_without(without, cluster, async move |world| {
                    sleep(250 * run * MS).await;
                    shared_locks(&world).await
                })
            });
            runs.sum::<usize>()
        })
    };
    assert_eq!([shared(None, false), shared(None, true)], [[0; 3]; 2]);
    // With hidden errors, no late reply ends a pending delete.
    assert_ne!(shared(Some(Rule::DeletedAddsFail), true), [0; 3]);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_delete_that_is_confirmed_late_is_not_sent_again() {
    let shared = |without: Option<Rule>, server_kind, delay_ms: u32| {
        let cluster = Cluster {
            server_kind,
            servers: 1,
            ..cluster(2, 1)
        };
        in_cluster_without(without, cluster, async move |world| {
            // The second router gets its replies when the first one has no pending delete any more.
            let slows = async {
                sleep(SECOND).await;
                (world.machine(Process::Server(0)))
                    .set_link(world.routers[1].machine, Link::Slow(delay_ms * MS));
            };
            tokio::join!(biased; shared_locks(&world), slows).0
        })
    };
    let with_each_delay = |without| {
        [ServerKind::Node, ServerKind::Memcached].map(|server_kind| {
            [50, 100, 150, 200, 250].map(|delay_ms| shared(without, server_kind, delay_ms))
        })
    };
    assert_eq!(with_each_delay(None), [[0; 5]; 2]);
    assert_ne!(with_each_delay(Some(Rule::LateRepliesEndDeletes)), [[0; 5]; 2]);
}

/// Clients count while both servers stall. Returns how many counters have fallen or vanished.
async fn lost_counters(world: &World, [first, second]: [(u32, u32); 2]) -> usize {
    // A stall then begins in each step of some write.
    (0..2).for_each(|server| set_links(world, server, Link::Slow(3 * MS)));
    let is_over = Cell::new(false);
    let is_lost = async |key: u32| {
        let mut talk = Talk::with(world, key as usize % world.routers.len()).await;
        let mut last = 0;
        assert_eq!(talk.ask(&format!("set k{key} 0 0 1~0~"), 1).await.0, ["STORED"]);
        loop {
            sleep((20 + 2 * key) * MS).await;
            let reply = talk.ask(&format!("incr k{key} 1~"), 1).await.0.remove(0);
            match reply.parse::<u64>() {
                Ok(count) if count > last => last = count,
                Err(_) if reply.starts_with("SERVER_ERROR") && !is_over.get() => {}
                _ => {
                    println!("at {:?}, k{key} was {last} and got {reply}", elapsed());
                    return true;
                }
            }
            if is_over.get() {
                return false;
            }
        }
    };
    let stalls = async {
        sleep(500 * MS).await;
        tokio::join!(biased; stall(world, 0, first), stall(world, 1, second));
        sleep(3 * SECOND).await;
        is_over.set(true);
    };
    let (lost, ()) = tokio::join!(biased; join_all((0..KEYS).map(is_lost)), stalls);
    lost.into_iter().filter(|is_lost| *is_lost).count()
}

#[test]
#[ignore = "slow without optimisation"]
fn a_counter_outlasts_short_stalls_of_both_its_servers() {
    let lost = |without: Option<Rule>| {
        let mut lost = Vec::new();
        for (routers, server_kind) in [(1, ServerKind::Node), (2, ServerKind::Memcached)] {
            let cluster = Cluster {
                server_kind,
                servers: 2,
                ..cluster(routers, 2)
            };
            for stalls in [
                [(0, 1500), (0, 1500)],
                [(0, 3000), (0, 3000)],
                [(41, 1266), (808, 3290)],
                [(53, 3898), (777, 2498)],
                [(43, 2890), (2231, 5035)],
                [(0, 1500), (1200, 2700)],
                [(0, 1500), (1505, 3000)],
                [(0, 5000), (3000, 4500)],
                [(0, 4000), (3500, 5000)],
                [(0, 4000), (2500, 5500)],
            ] {
                lost.push(in_cluster_without(without, cluster, async move |world| {
                    lost_counters(&world, stalls).await
                }));
            }
        }
        println!("without {without:?}: {lost:?}");
        lost.iter().sum::<usize>()
    };
    assert!(lost(Some(Rule::LastCopyStays)) > 0);
    assert_eq!(lost(None), 0);
}

/// Clients of two routers share counters while one server stalls. Returns how many counts are wrong or missing.
async fn bad_counts(world: &World, server: usize) -> usize {
    let length = world.cluster.server_timeout + SECOND;
    let ends_at = elapsed() + length + SECOND;
    let count = async |key: u32, router: usize| {
        let mut talk = Talk::with(world, router).await;
        let mut counts = Vec::new();
        talk.ask(&format!("add k{key} 0 0 1~0~"), 1).await;
        while elapsed() < ends_at {
            sleep((100 + 20 * key) * MS).await;
            let reply = talk.ask(&format!("incr k{key} 1~"), 1).await.0.remove(0);
            counts.push(
                reply
                    .parse::<u64>()
                    .map_err(|_not_a_number| println!("k{key}: {reply}")),
            );
        }
        counts
    };
    let is_bad = async |key: u32| {
        let mut counts = join_all([0, 1].map(|router| count(key, router))).await.concat();
        counts.sort_unstable();
        counts
            .into_iter()
            .zip(1..)
            .any(|(count, right)| count != Ok(right))
    };
    let stalls = stall(
        world,
        server,
        (300, 300 + u32::try_from(length.as_millis()).unwrap()),
    );
    let (bad, ()) = tokio::join!(biased; join_all((0..KEYS).map(is_bad)), stalls);
    bad.into_iter().filter(|is_bad| *is_bad).count()
}

#[test]
#[ignore = "slow without optimisation"]
fn a_write_keeps_its_turn_while_it_waits_for_a_stalled_server() {
    let bad = |without: Option<Rule>| {
        let cases = [(1, 0), (2, 0), (5, 0), (5, 1)].map(|(timeout_s, server)| {
            let cluster = Cluster {
                server_timeout: timeout_s * SECOND,
                servers: 2,
                ..cluster(2, 2)
            };
            in_cluster_without(without, cluster, async move |world| {
                bad_counts(&world, server).await
            })
        });
        println!("without {without:?}: {cases:?}");
        cases.iter().sum::<usize>()
    };
    assert!(bad(Some(Rule::UnreadTurnsAreRenewed)) > 0);
    assert_eq!(bad(None), 0);
}

/// One connection saves each login while another reads it, and one server stalls. Returns how many reads have missed.
async fn missed_logins(world: &World, stall_ms: u32) -> usize {
    let ends_at = elapsed() + stall_ms * MS + 2 * SECOND;
    let save = async |key: u32| {
        let mut talk = Talk::with(world, 0).await;
        while elapsed() < ends_at {
            assert_eq!(talk.ask(&format!("set k{key} 0 0 1~x~"), 1).await.0, ["STORED"]);
            sleep((310 + 45 * key) * MS).await;
        }
    };
    let read = async |key: u32| {
        let mut talk = Talk::with(world, key as usize % world.routers.len()).await;
        let mut missed = 0;
        let request = [
            "get KEY~",
            "gets KEY~",
            "get KEY other~",
            "mg KEY~",
            "mg KEY c f~",
        ][key as usize % 5];
        while elapsed() < ends_at {
            sleep((70 + key) * MS).await;
            let (reply, took) = talk.ask(&request.replace("KEY", &format!("k{key}")), 1).await;
            if !reply[0].starts_with("VALUE") && !reply[0].starts_with("HD") {
                println!("at {:?}, k{key} got {reply:?} after {took:?}", elapsed());
                missed += 1;
            }
        }
        missed
    };
    let (saves, reads) = (join_all((0..KEYS).map(save)), join_all((0..KEYS).map(read)));
    let (missed, ..) = tokio::join!(biased; reads, saves, stall(world, 0, (300, 300 + stall_ms)));
    missed.into_iter().sum()
}

#[test]
#[ignore = "slow without optimisation"]
fn a_login_is_found_while_its_set_waits_for_a_stalled_server() {
    let missed = |without: Option<Rule>| {
        let mut missed = Vec::new();
        for (routers, replicas) in [(1, 2), (2, 2), (2, 3)] {
            let cluster = Cluster {
                servers: replicas,
                ..cluster(routers, replicas)
            };
            missed.extend([800, 1100, 1500, 3000].map(|stall_ms| {
                in_cluster_without(without, cluster, async move |world| {
                    missed_logins(&world, stall_ms).await
                })
            }));
        }
        println!("without {without:?}: {missed:?}");
        missed.iter().sum::<usize>()
    };
    assert!(missed(Some(Rule::GetsAwaitStalls)) > 0);
    assert_eq!(missed(None), 0);
}
