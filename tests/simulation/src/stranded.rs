//! Which pending deletes of a router follow their keys when its network returns.

use std::rc::Rc;
use std::time::Duration;

use host::Rule;
use host::simulation::{Dice, Link};
use tokio::time::sleep;

use super::operator::Operator;
use super::plan::{Cluster, Plan, Process, Way};
use super::script::{SECOND, cluster, in_cluster_without};
use super::talk::Talk;
use super::world::World;

const KEYS: usize = 30;

fn set_network(world: &World, process: Process, link: Link) {
    for other in world.processes().into_iter().filter(|other| *other != process) {
        world.machine(process).set_link(world.machine(other), link);
        world.machine(other).set_link(world.machine(process), link);
    }
}

/// Sends the request for each key, and counts the replies `HD`.
async fn done(world: &World, router: usize, request: &str) -> usize {
    let mut talk = Talk::with(world, router).await;
    let mut done = 0;
    for key in 0..KEYS {
        let reply = talk.ask(&request.replace("KEY", &format!("k{key}")), 1).await.0;
        done += usize::from(reply == ["HD"]);
    }
    done
}

/// Users log out while a server is dead. Their router is cut off, the server is removed, and they log in again.
async fn kept_logins(world: Rc<World>) -> usize {
    world.machine(Process::Server(0)).kill();
    done(&world, 1, "md KEY~").await;
    set_network(&world, Process::Router(1), Link::Refuses);
    let plan = Plan {
        cluster: world.cluster,
        events: Vec::new(),
        ..Plan::draw(0)
    };
    let operator = Operator::new(&world, &plan);
    operator
        .request(0, world.list(Some(0)), Way::ApiWithForce, Duration::ZERO, Dice(0))
        .await;
    sleep(20 * SECOND).await;
    assert_eq!(done(&world, 0, "ms KEY 1~x~").await, KEYS);
    set_network(&world, Process::Router(1), Link::Open);
    sleep(10 * SECOND).await;
    done(&world, 0, "mg KEY~").await
}

#[test]
#[ignore = "slow without optimisation"]
fn a_delete_that_the_other_routers_knew_removes_no_newer_login() {
    let cluster = Cluster {
        router_dead_after: 5 * SECOND,
        ..cluster(2, 1)
    };
    let kept = |without: Option<Rule>| in_cluster_without(without, cluster, kept_logins);
    assert_eq!(kept(None), KEYS);
    assert!(kept(Some(Rule::KnownDeletesStay)) < KEYS);
}
