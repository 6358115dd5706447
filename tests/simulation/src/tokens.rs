//! A step of a write that arrives after its lease has ended cannot overlap the next write.

use std::collections::BTreeSet;
use std::time::Duration;

use host::Rule;
use host::simulation::{Link, Trap};
use tokio::time::sleep;

use super::plan::{Cluster, Process};
use super::script::{SECOND, cluster, in_cluster, in_cluster_without, set_links};
use super::talk::Talk;
use super::world::World;

const MS: Duration = Duration::from_millis(1);
/// How long the network keeps a step. The next write has ended by then.
const DELAY: Duration = Duration::from_secs(4);

fn with_tokens(routers: usize) -> Cluster {
    Cluster {
        stages: true,
        ..cluster(routers, 2)
    }
}

/// The values of the key `k` at the servers that have it.
fn replicas(world: &World) -> Vec<String> {
    let mut values = Vec::new();
    for server in &world.servers {
        let reply = server.process.borrow().ask("get k\r\n");
        let reply = String::from_utf8_lossy(&reply).into_owned();
        values.extend(
            reply
                .lines()
                .nth(1)
                .filter(|value| !value.is_empty())
                .map(str::to_owned),
        );
    }
    values
}

/// Sends `write` to the first router. The network keeps its request with `pattern`, and the router is paused meanwhile.
async fn delay(world: &World, write: &str, pattern: &str) -> Talk {
    let router = world.routers[0].machine;
    let trap = |server| router.set_trap(world.machine(Process::Server(server)), pattern, DELAY);
    let traps = Vec::from_iter((0..world.servers.len()).map(trap));
    let mut talk = Talk::with(world, 0).await;
    talk.ask(write, 0).await;
    sleep(50 * MS).await;
    assert!(traps.iter().any(Trap::has_sprung), "{pattern}");
    router.pause();
    talk
}

async fn ask(world: &World, router: usize, request: &str) -> String {
    Talk::with(world, router).await.ask(request, 1).await.0.join("~")
}

#[test]
fn a_late_command_of_a_paused_router_leaves_the_replicas_equal() {
    let values = |without, (write, pattern): (&'static str, &'static str)| {
        in_cluster_without(without, with_tokens(2), async move |world| {
            assert_eq!(ask(&world, 1, "set k 0 0 2~10~").await, "STORED");
            let _waiting = delay(&world, write, pattern).await;
            assert_eq!(ask(&world, 1, "set k 0 0 2~20~").await, "STORED");
            sleep(DELAY).await;
            replicas(&world)
        })
    };
    // The flag `E` takes a write to the leader path.
    for late in [
        ("ma k E7~", "ma k "),
        ("ms k 2 E7~30~", "\r\n30\r\n"),
        ("ma k E7~", "ms k 0 "),
    ] {
        assert_eq!(values(None, late), ["20", "20"], "{late:?}");
    }
    for late in [("ma k E7~", "ma k "), ("ms k 2 E7~30~", "\r\n30\r\n")] {
        let unchecked = BTreeSet::from_iter(values(Some(Rule::TokensAreChecked), late));
        assert_eq!(unchecked.len(), 2, "{late:?}");
    }
}

#[test]
fn a_refused_increment_counts_once_when_its_router_goes_on() {
    in_cluster(with_tokens(2), async |world| {
        assert_eq!(ask(&world, 1, "set k 0 0 2~10~").await, "STORED");
        let mut waiting = delay(&world, "ma k E7 v~", "ma k ").await;
        assert_eq!(ask(&world, 1, "incr k 5~").await, "15");
        sleep(DELAY).await;
        world.routers[0].machine.resume();
        assert_eq!(waiting.ask("", 2).await.0, ["VA 2", "16"]);
        sleep(SECOND).await;
        assert_eq!(replicas(&world), ["16", "16"]);
    });
}

#[test]
fn a_refused_step_deletes_no_replica() {
    let run = |without, (write, pattern): (&'static str, &'static str)| {
        in_cluster_without(without, with_tokens(2), async move |world| {
            assert_eq!(ask(&world, 1, "set k 0 0 2~10~").await, "STORED");
            let mut waiting = delay(&world, write, pattern).await;
            let router = world.routers[0].machine;
            let trap = |server| router.set_trap(world.machine(Process::Server(server)), "delete k\r\n", MS);
            let deletes = Vec::from_iter((0..world.servers.len()).map(trap));
            sleep(DELAY).await;
            router.resume();
            let (reply, _) = waiting.ask("", 1).await;
            sleep(SECOND).await;
            (
                deletes.iter().any(Trap::has_sprung),
                reply.concat(),
                replicas(&world).join(" "),
            )
        })
    };
    let late = ("ms k 2 E7~30~", "\r\n30\r\n");
    assert_eq!(run(None, late), (false, "HD".to_owned(), "30 30".to_owned()));
    assert!(run(Some(Rule::RefusedStepsDeleteNothing), late).0);
}

#[test]
fn the_first_writes_of_a_connection_keep_both_replicas() {
    in_cluster(with_tokens(1), async |world| {
        // The router asks for the version again, and that request must not inherit a token.
        for server in 0..world.servers.len() {
            set_links(&world, server, Link::Refuses);
            sleep(MS).await;
            set_links(&world, server, Link::Open);
        }
        sleep(15 * SECOND).await;
        assert_eq!(ask(&world, 0, "ms k 1 E7~1~").await, "HD");
        assert_eq!(ask(&world, 0, "ma k E8~").await, "HD");
        assert_eq!(replicas(&world), ["2", "2"]);
    });
}

#[test]
fn a_router_whose_clock_is_behind_goes_on_above_the_floor() {
    in_cluster(
        Cluster {
            servers: 2,
            ..with_tokens(1)
        },
        async |world| {
            // A router whose clock was years ahead has died with the lease at one server.
            let lease = invalidation::lease_of(b"k");
            let step = format!("take {} {}\r\n0", u64::MAX, u64::MAX / 2);
            let take = format!("ms {lease} {} ME T-1 F1213355091\r\n{step}\r\n", step.len());
            let server = |number: usize, request: &str| world.servers[number].process.borrow().ask(request);
            assert_eq!(server(0, &take), "HD Ot\r\n");
            sleep(3 * SECOND).await;

            let mut talk = Talk::with(&world, 0).await;
            let (replies, took) = talk.ask("set k 0 0 1~1~incr k 1~", 2).await;
            assert_eq!(replies, ["STORED", "2"]);
            assert!(took < 100 * MS, "{took:?}");
            // The other server has never seen the dead router's token, and refuses it too.
            assert!(server(1, &take).starts_with(b"NS Of"));
            assert_eq!(replicas(&world), ["2", "2"]);
        },
    );
}
