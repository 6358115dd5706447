//! A server whose virtual machine is reverted to a snapshot is emptied, and no other server is.

use std::rc::Rc;

use host::Rule;
use host::simulation::{Dice, Direction};
use tokio::time::sleep;

use super::faults::Faults;
use super::plan::{Cluster, Directory, End, FaultProfile, Process, ServerKind};
use super::script::{SECOND, cluster, in_cluster, in_cluster_without, in_edited_cluster};
use super::talk::Talk;
use super::world::World;

const KEYS: usize = 30;

/// One router without and with replicas, and two routers, on nodes and on memcached.
fn clusters() -> impl Iterator<Item = Cluster> {
    let layouts = [cluster(1, 1), cluster(1, 2), cluster(2, 2)].into_iter();
    layouts.flat_map(|cluster| {
        [ServerKind::SavingNode, ServerKind::Memcached].map(|server_kind| Cluster {
            // Under this profile, faults may overlap.
            profile: FaultProfile::Storm,
            server_kind,
            ..cluster
        })
    })
}

/// Sends `request` for each key, whose number stands for `#`. Returns how many replies begin with `reply`.
async fn count(world: &World, request: &str, reply: &str) -> usize {
    let mut talk = Talk::with(world, 0).await;
    let mut count = 0;
    for key in 0..KEYS {
        let (lines, _) = talk.ask(&request.replace('#', &key.to_string()), 1).await;
        count += usize::from(lines[0].starts_with(reply));
    }
    count
}

fn distrusted(world: &World, router: usize) -> u64 {
    let pending = world.running(router).unwrap().shared.pending();
    pending.iter().map(|server| server.totals.distrusted).sum()
}

async fn restart(faults: &Faults, process: Process, end: End, seconds: u32) {
    (faults.restart(process, (end, Directory::Same), seconds * SECOND, Dice(0))).await;
}

/// Takes a snapshot of the first server, deletes all sessions, and reverts 5 s later. `meanwhile` begins after 4 s.
/// Returns how many sessions are found afterwards.
async fn sessions_after_revert(world: &Rc<World>, meanwhile: impl AsyncFnOnce(&Faults)) -> usize {
    let faults = Faults::new(world);
    assert_eq!(count(world, "set session:# 0 0 1~x~", "STORED").await, KEYS);
    let log_out = async {
        assert_eq!(count(world, "delete session:#~", "DELETED").await, KEYS);
        sleep(4 * SECOND).await;
        meanwhile(&faults).await;
    };
    tokio::join!(biased; faults.revert(0, 5 * SECOND), log_out);
    let at_once = count(world, "get session:#~", "VALUE").await;
    sleep(10 * SECOND).await;
    at_once + count(world, "get session:#~", "VALUE").await
}

#[test]
#[ignore = "slow without optimisation"]
fn a_reverted_server_returns_no_deleted_session_and_is_emptied_once() {
    for cluster in clusters() {
        let script = async |world: Rc<World>| {
            let found = sessions_after_revert(&world, async |_| {}).await;
            (found, distrusted(&world, 0))
        };
        let (found, emptied) = in_cluster(cluster, script);
        // The other router may have been first.
        assert!(found == 0 && emptied <= 1, "{found}, {emptied}: {cluster:?}");
        let (found, _) = in_cluster_without(Some(Rule::ContentsAreChecked), cluster, script);
        assert!(found > 0, "{cluster:?}");
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_notices_a_revert_that_happened_while_it_was_stopped() {
    for cluster in clusters().filter(|cluster| cluster.routers == 1) {
        for end in [End::Orderly, End::Kill] {
            let found = in_cluster(cluster, async move |world| {
                sessions_after_revert(&world, async |faults| {
                    restart(faults, Process::Router(0), end, 60).await;
                    sleep(SECOND).await;
                })
                .await
            });
            assert_eq!(found, 0, "{end:?} {cluster:?}");
        }
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_snapshot_from_before_a_flush_shows_the_revert_too() {
    for cluster in clusters() {
        let found = in_cluster(cluster, async |world| {
            let flush = async |_: &Faults| drop(world.servers[0].process.borrow().ask("flush_all\r\n"));
            sessions_after_revert(&world, flush).await + sessions_after_revert(&world, flush).await
        });
        assert_eq!(found, 0, "{cluster:?}");
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_returns_after_the_others_have_emptied_a_server_leaves_it_alone() {
    for cluster in clusters().filter(|cluster| cluster.routers == 2) {
        in_cluster(cluster, async move |world| {
            let faults = Faults::new(&world);
            let away = async {
                sleep(58 * SECOND).await;
                restart(&faults, Process::Router(1), End::Orderly, 12).await;
            };
            tokio::join!(biased; faults.revert(0, 60 * SECOND), away);
            sleep(5 * SECOND).await;
            assert_eq!(
                [0, 1].map(|router| distrusted(&world, router)),
                [1, 0],
                "{cluster:?}"
            );
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn with_own_keys_a_revert_spares_the_keys_of_others() {
    for cluster in clusters() {
        let edit = |options: &mut ::router::args::Options| options.own_keys = vec!["session:".to_owned()];
        in_edited_cluster(None, (cluster, edit), async move |world| {
            let ask = |request| world.servers[0].process.borrow().ask(request);
            ask("set theirs 0 0 1\r\nx\r\n");
            assert_eq!(
                sessions_after_revert(&world, async |_| {}).await,
                0,
                "{cluster:?}"
            );
            assert!(ask("get theirs\r\n").starts_with(b"VALUE"), "{cluster:?}");
            assert!(distrusted(&world, 0) <= 1, "{cluster:?}");
        });
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn lost_counters_late_requests_and_restarts_empty_no_server() {
    for cluster in clusters() {
        in_cluster(cluster, async move |world| {
            let faults = Faults::new(&world);
            let ask = |request: &str| world.servers[0].process.borrow().ask(request);
            let name = world
                .running(0)
                .unwrap()
                .shared
                .proxy
                .invalidations
                .counter_name();
            let mut dice = Dice(7);
            for step in 0..120 {
                let router = dice.below(cluster.routers);
                match dice.below(8) {
                    0 => drop(ask("flush_all\r\n")),
                    1 | 2 => drop(ask(&format!("delete {name}\r\n"))),
                    3 => {
                        restart(
                            &faults,
                            Process::Router(router),
                            dice.pick(&[End::Orderly, End::Kill]),
                            1,
                        )
                        .await
                    }
                    4 => restart(&faults, Process::Server(0), End::Orderly, 1).await,
                    _ => {
                        let server = world.machine(Process::Server(0));
                        for connection in world.routers[router].machine.connections_to(server) {
                            let direction = dice.pick(&[Direction::ToServer, Direction::ToClient]);
                            connection.stick(direction, dice.millis_up_to(6000));
                        }
                    }
                }
                sleep(SECOND + dice.millis_up_to(1000)).await;
                for router in 0..cluster.routers {
                    assert_eq!(distrusted(&world, router), 0, "step {step}: {cluster:?}");
                }
            }
        });
    }
}
