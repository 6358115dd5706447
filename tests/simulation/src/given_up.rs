//! A write that its client or the router gives up on undoes no later write, and costs no item that it has not changed.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use host::Rule;
use host::simulation::{Direction, Link, elapsed};
use tokio::time::sleep;

use super::plan::{Cluster, Coordinator, Extra, Process, ServerKind};
use super::script::{SECOND, cluster, in_cluster, in_cluster_without};
use super::talk::Talk;
use super::world::World;

const MS: Duration = Duration::from_millis(1);
const KEYS: Range<usize> = 0..40;

/// Sends a request for each key, each on a connection of its own.
async fn send(world: &World, router: usize, request: &str) -> Vec<Talk> {
    let send = async |key| {
        let mut talk = Talk::with(world, router).await;
        talk.ask(&request.replace("KEY", &format!("k{key}")), 0).await;
        talk
    };
    join_all(KEYS.map(send)).await
}

/// How many replies have a line that begins like this.
async fn count(mut talks: Vec<Talk>, beginning: &str) -> usize {
    let replies = join_all(talks.iter_mut().map(|talk| talk.ask("", 1))).await;
    let lines = replies.into_iter().flat_map(|(lines, _)| lines);
    lines.filter(|line| line.starts_with(beginning)).count()
}

async fn fill(world: &World, router: usize, value: &str) {
    let talks = send(world, router, &format!("set KEY 0 0 {}~{value}~", value.len())).await;
    assert_eq!(count(talks, "STORED").await, KEYS.len());
}

async fn keys_with(world: &World, value: &str) -> usize {
    count(send(world, world.routers.len() - 1, "get KEY~").await, value).await
}

/// Delays every other connection of the first router, as a busy thread of each server would.
fn delay_some_connections(world: &World, lasts: Duration) {
    for server in 0..world.servers.len() {
        let connections = (world.routers[0].machine).connections_to(world.machine(Process::Server(server)));
        for connection in connections.into_iter().step_by(2) {
            connection.stick(Direction::ToServer, lasts);
        }
    }
}

async fn stall_servers(world: &World, lasts: Duration, meanwhile: impl Future<Output = ()>) {
    let servers = || (0..world.servers.len()).map(|server| world.machine(Process::Server(server)));
    servers().for_each(|server| server.pause());
    tokio::join!(biased; meanwhile, async {
        sleep(lasts).await;
        servers().for_each(|server| server.resume());
    });
}

fn with_workers(routers: usize, replicas: usize, extra: Extra) -> Cluster {
    Cluster {
        workers: 4,
        extra,
        ..cluster(routers, replicas)
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_late_write_does_not_undo_the_next_one_at_another_worker() {
    let undone = |without: Option<Rule>, cluster, (write, pauses): (&'static str, bool)| {
        in_cluster_without(without, cluster, async move |world| {
            count(send(&world, 0, "md KEY~").await, "NF").await;
            delay_some_connections(&world, 700 * MS);
            // The client has not even closed its first connection.
            let _first = send(&world, 0, write).await;
            sleep(20 * MS).await;
            // The router has read the write, and its server has not got it.
            pauses.then(|| world.routers[0].machine.pause());
            let deletes = send(&world, 0, "delete KEY~").await;
            sleep(400 * MS).await;
            pauses.then(|| world.routers[0].machine.resume());
            assert_eq!(count(deletes, "SERVER_ERROR").await, 0);
            sleep(SECOND).await;
            keys_with(&world, "old").await
        })
    };
    let (set, add) = ("set KEY 0 0 3~old~", "add KEY 0 0 3~old~");
    for (replicas, extra) in [
        (1, Extra::Nothing),
        (2, Extra::Nothing),
        (1, Extra::Failover),
        (2, Extra::Rows),
    ] {
        let cluster = with_workers(2, replicas, extra);
        for case in [
            (set, false),
            (set, true),
            (add, false),
            ("set KEY 0 0 3 noreply~old~", false),
        ] {
            assert_eq!(undone(None, cluster, case), 0, "{case:?}, {cluster:?}");
        }
        assert!(
            undone(Some(Rule::WritesKeepTheirOrder), cluster, (add, false)) > 0,
            "{cluster:?}"
        );
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_write_outlasts_a_row_of_slow_abandoned_ones_and_leaves_no_stale_value() {
    in_cluster(with_workers(2, 1, Extra::Nothing), async |world| {
        for server in 0..world.servers.len() {
            (world.routers[0].machine).set_link(world.machine(Process::Server(server)), Link::Slow(700 * MS));
        }
        for _ in 0..3 {
            drop(send(&world, 0, "set KEY 0 0 3~old~").await);
            sleep(50 * MS).await;
        }
        let mut talk = Talk::with(&world, 0).await;
        assert_eq!(talk.ask("delete k0~", 1).await.0, ["DELETED"]);
        let mut reader = Talk::with(&world, 1).await;
        for _ in 0..300 {
            assert_eq!(reader.ask("get k0~", 1).await.0, ["END"]);
            sleep(10 * MS).await;
        }
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn a_silent_server_costs_each_write_of_a_key_one_timeout() {
    for (extra, write) in [
        (Extra::Nothing, "set KEY 0 0 1~x~"),
        (Extra::Nothing, "append KEY 0 0 1~x~"),
        (Extra::Failover, "set KEY 0 0 1~x~"),
    ] {
        in_cluster(with_workers(1, 1, extra), async move |world| {
            fill(&world, 0, "session").await;
            world.machine(Process::Server(0)).pause();
            let save = async |(key, after_ms): (usize, u32)| {
                sleep(after_ms * MS).await;
                let write = write.replace("KEY", &format!("k{key}"));
                Talk::with(&world, 0).await.ask(&write, 1).await
            };
            let saves = KEYS.flat_map(|key| [0, 20, 500, 900].map(|after_ms| (key, after_ms)));
            let replies = join_all(saves.map(save)).await;
            let longest = replies.iter().map(|(_, took)| *took).max().unwrap();
            assert!(
                (SECOND..1100 * MS).contains(&longest),
                "{write}, {extra:?}: {longest:?}"
            );
            let are_stored = replies.iter().all(|(reply, _)| reply == &["STORED"]);
            assert_eq!(are_stored, extra == Extra::Failover);
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_held_write_costs_one_timeout_whenever_the_silence_ends_the_read_lease() {
    for timeout_ms in (3000..=6000).step_by(250) {
        let cluster = Cluster {
            coordinator: Coordinator::FirstRouter,
            server_timeout: timeout_ms * MS,
            ..cluster(1, 1)
        };
        in_cluster(cluster, async move |world| {
            fill(&world, 0, "session").await;
            (0..3).for_each(|server| world.machine(Process::Server(server)).pause());
            let save = async |after_ms: u32| {
                sleep(after_ms * MS).await;
                Talk::with(&world, 0).await.ask("set k0 0 0 1~x~", 1).await.1
            };
            let took = join_all([100, 300, 700].map(save)).await;
            assert!(
                took.iter().all(|took| *took < (timeout_ms + 300) * MS),
                "{took:?} for {timeout_ms} ms"
            );
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_held_write_is_sent_if_its_server_returns_within_its_own_timeout() {
    in_cluster(with_workers(1, 1, Extra::Nothing), async |world| {
        // A connection that was idle is closed at its first timeout, so all must have been used.
        for _ in 0..5 {
            fill(&world, 0, "session").await;
        }
        let saves = async {
            let _first = send(&world, 0, "set KEY 0 0 3~old~").await;
            sleep(600 * MS).await;
            fill(&world, 0, "new").await;
        };
        stall_servers(&world, 1400 * MS, saves).await;
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_wakes_forgets_only_the_awaited_stores_of_clients_that_have_left() {
    for (write, left) in [
        ("set KEY 0 0 3~old~", "new"),
        ("ms KEY 3~old~", "new"),
        ("prepend KEY 0 0 3~old~", "new"),
        ("ms KEY 3 q~old~", "old"),
        ("set KEY 0 0 3 noreply~old~", "old"),
        ("delete KEY~", ""),
    ] {
        in_cluster(with_workers(2, 2, Extra::Nothing), async move |world| {
            world.routers[0].machine.pause();
            drop(send(&world, 0, write).await);
            sleep(400 * MS).await;
            fill(&world, 1, "new").await;
            world.routers[0].machine.resume();
            sleep(3 * SECOND).await;
            for value in ["old", "new"] {
                let expected = if value == left { KEYS.len() } else { 0 };
                assert_eq!(keys_with(&world, value).await, expected, "{write}");
            }
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_late_refusal_withdraws_the_delete_of_its_add_and_of_no_other_write() {
    let add = "add KEY 0 0 3~add~";
    for (server_kind, replicas, hides_errors, stall_ms) in [
        (ServerKind::Node, 1, false, 1500),
        (ServerKind::Node, 1, true, 6000),
        (ServerKind::Memcached, 1, false, 6000),
        (ServerKind::Node, 2, true, 6000),
    ] {
        let cluster = Cluster {
            server_kind,
            hides_errors,
            ..with_workers(2, replicas, Extra::Nothing)
        };
        for (is_held, first, kept) in [
            (true, "", KEYS.len()),
            (false, "", 0),
            (true, "set KEY 0 0 3~set~", 0),
        ] {
            in_cluster(cluster, async move |world| {
                if is_held {
                    fill(&world, 0, "holder").await;
                }
                let adds = async {
                    count(send(&world, 0, &format!("{first}{add}")).await, "").await;
                    for _ in 0..if is_held && first.is_empty() { 4 } else { 0 } {
                        sleep(300 * MS).await;
                        assert_eq!(count(send(&world, 0, add).await, "STORED").await, 0);
                    }
                };
                stall_servers(&world, stall_ms * MS, adds).await;
                sleep(8 * SECOND).await;
                assert_eq!(keys_with(&world, "holder").await, kept, "{first}, {cluster:?}");
                if replicas == 1 {
                    assert_eq!(
                        keys_with(&world, "VALUE").await,
                        kept,
                        "{is_held}, {first}, {cluster:?}"
                    );
                }
            });
        }
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_failed_delete_with_an_outdated_cas_unique_frees_no_lock() {
    for stall_ms in [1500, 6000] {
        in_cluster(with_workers(2, 1, Extra::Nothing), async move |world| {
            fill(&world, 0, "holder").await;
            let release = "md KEY C987654321~";
            assert_eq!(count(send(&world, 0, release).await, "EX").await, KEYS.len());
            let releases = async {
                for _ in 0..stall_ms / 1400 {
                    assert_eq!(
                        count(send(&world, 0, release).await, "SERVER_ERROR").await,
                        KEYS.len()
                    );
                }
            };
            stall_servers(&world, stall_ms * MS, releases).await;
            sleep(8 * SECOND).await;
            assert_eq!(keys_with(&world, "holder").await, KEYS.len(), "{stall_ms}");
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn the_first_meta_add_of_a_connection_frees_no_lock_in_a_stall() {
    for stall_ms in [1500, 6000] {
        in_cluster(with_workers(2, 1, Extra::Nothing), async move |world| {
            fill(&world, 0, "holder").await;
            let adds = async { assert_eq!(count(send(&world, 0, "ms KEY 3 ME~add~").await, "HD").await, 0) };
            stall_servers(&world, stall_ms * MS, adds).await;
            sleep(8 * SECOND).await;
            assert_eq!(keys_with(&world, "holder").await, KEYS.len(), "{stall_ms}");
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_stops_during_a_stall_frees_no_lock() {
    // At the later time, the servers are marked as down. The stall ends before the last add is two timeouts old.
    for (server_kind, stops_ms) in [
        (ServerKind::Node, 1200),
        (ServerKind::Node, 2400),
        (ServerKind::Memcached, 2400),
    ] {
        let cluster = Cluster {
            server_kind,
            ..with_workers(2, 1, Extra::Nothing)
        };
        in_cluster(cluster, async move |world| {
            fill(&world, 0, "holder").await;
            let stop = async {
                let stops_at = elapsed() + stops_ms * MS;
                while elapsed() < stops_at {
                    let is_early = elapsed() + 1300 * MS < stops_at;
                    drop(
                        send(
                            &world,
                            0,
                            if is_early {
                                "get KEY~"
                            } else {
                                "add KEY 0 0 3~add~"
                            },
                        )
                        .await,
                    );
                    sleep(300 * MS).await;
                }
                world.running(0).unwrap().terminate.notify_one();
            };
            stall_servers(&world, (stops_ms + 600) * MS, stop).await;
            sleep(2 * SECOND).await;
            assert!(!world.routers[0].machine.is_alive(), "{cluster:?}");
            sleep(8 * SECOND).await;
            assert_eq!(
                keys_with(&world, "holder").await,
                KEYS.len(),
                "{stops_ms}, {cluster:?}"
            );
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_stops_without_the_reply_to_an_add_that_is_two_timeouts_old() {
    for (stops_ms, takes_ms) in [(1200, 1400), (8000, 600)] {
        in_cluster(cluster(1, 1), async move |world| {
            fill(&world, 0, "holder").await;
            world.machine(Process::Server(0)).pause();
            let _adds = send(&world, 0, "add KEY 0 0 3~add~").await;
            sleep(stops_ms * MS).await;
            world.running(0).unwrap().terminate.notify_one();
            sleep(takes_ms * MS).await;
            assert!(!world.routers[0].machine.is_alive(), "{stops_ms}");
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn no_router_acts_on_the_doubts_that_a_stopped_one_has_ended() {
    let locks_left = |without: Option<Rule>, (server_kind, coordinator, away_ms): (_, _, u32)| {
        let cluster = Cluster {
            server_kind,
            coordinator,
            ..with_workers(2, 1, Extra::Nothing)
        };
        in_cluster_without(without, cluster, async move |world| {
            fill(&world, 0, "holder").await;
            // The other servers get the notice of the doubts.
            let router = world.routers[0].machine;
            let server = world.machine(Process::Server(0));
            server.pause();
            count(send(&world, 0, "add KEY 0 0 3~add~").await, "").await;
            world.running(0).unwrap().terminate.notify_one();
            sleep(SECOND / 2).await;
            server.resume();
            while router.is_alive() {
                sleep(MS).await;
            }
            sleep(away_ms * MS).await;
            if coordinator == Coordinator::Separate {
                // The successor reads the servers first.
                router.set_link(world.machine(Process::Coordinator), Link::Slow(20 * MS));
            }
            world.start(Process::Router(0), None);
            sleep(15 * SECOND).await;
            keys_with(&world, "holder").await
        })
    };
    let mut lost_without = 0;
    for server_kind in [ServerKind::Node, ServerKind::Memcached] {
        for coordinator in [Coordinator::Separate, Coordinator::FirstRouter] {
            for case in [0, 3000].map(|away_ms| (server_kind, coordinator, away_ms)) {
                let left = locks_left(Some(Rule::LastNoticeReachesTheServers), case);
                println!("{case:?}: {left} locks are left without the last notice");
                lost_without += KEYS.len() - left;
                assert_eq!(locks_left(None, case), KEYS.len(), "{case:?}");
            }
        }
    }
    assert!(lost_without > 0);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_server_is_marked_down_after_two_timeouts_of_silence_and_not_before() {
    for (stall_ms, asked_at_ms, hits) in [(1500, 1200, KEYS.len()), (2700, 2400, 0)] {
        in_cluster(cluster(1, 1), async move |world| {
            fill(&world, 0, "login").await;
            let visits = async {
                let mut talks = Vec::new();
                let asked_at = elapsed() + asked_at_ms * MS;
                while elapsed() < asked_at {
                    talks.push(send(&world, 0, "get KEY~").await);
                    sleep(50 * MS).await;
                }
                assert_eq!(keys_with(&world, "login").await, hits);
            };
            stall_servers(&world, stall_ms * MS, visits).await;
        });
    }
}
