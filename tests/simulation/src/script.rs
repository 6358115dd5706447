//! Runs a test's own requests and faults in a simulated cluster.

use std::rc::Rc;
use std::time::Duration;

use host::Rule;
use host::simulation::{self, Dice, Link, Setup};
use tokio::time::sleep;

use super::plan::{Cluster, Coordinator, Extra, FaultProfile, Plan, Pool, Process, ServerKind};
use super::story;
use super::world::World;
use ::router::args::Options;
use coordination::records::OnPartition;

pub(super) const SECOND: Duration = Duration::from_secs(1);

pub(super) fn cluster(routers: usize, replicas: usize) -> Cluster {
    Cluster {
        profile: FaultProfile::Calm,
        routers,
        workers: 1,
        coordinator: match routers {
            1 => Coordinator::None,
            _ => Coordinator::Separate,
        },
        on_partition: OnPartition::Serve,
        pool: Pool::Sharded,
        copies: replicas,
        zones: 0,
        extra: Extra::Nothing,
        servers: 3,
        server_kind: ServerKind::Node,
        server_timeout: SECOND,
        latency_max_ms: 0,
        clocks_differ_ms: 0,
        names_ttl: None,
        has_second_pool: false,
        idle_router: None,
        ..Plan::draw(0).cluster
    }
}

/// Runs `script` in a cluster that has started and come to rest.
pub(super) fn in_cluster<T: 'static>(
    cluster: Cluster,
    script: impl AsyncFnOnce(Rc<World>) -> T + 'static,
) -> T {
    in_cluster_without(None, cluster, script)
}

/// The same with routers that ignore a rule.
pub(super) fn in_cluster_without<T: 'static>(
    rule: Option<Rule>,
    cluster: Cluster,
    script: impl AsyncFnOnce(Rc<World>) -> T + 'static,
) -> T {
    in_edited_cluster(rule.map(|rule| format!("{rule:?}")), (cluster, |_| {}), script)
}

/// The same with other options. `without` names a rule or another step.
pub(super) fn in_edited_cluster<T: 'static>(
    without: Option<String>,
    (cluster, edit_options): (Cluster, fn(&mut Options)),
    script: impl AsyncFnOnce(Rc<World>) -> T + 'static,
) -> T {
    let setup = Setup {
        seed: 0,
        latency_max_ms: 0,
        without,
        trace: super::trace::if_asked(),
    };
    simulation::run(setup, async move {
        let world = World::new(cluster, &mut Dice(0));
        world.edit_options.set(edit_options);
        assert!(story::start(&world).await, "{:?}", world.broken.borrow());
        sleep(5 * SECOND).await;
        script(world).await
    })
}

/// Sets the links from all routers to a server.
pub(super) fn set_links(world: &World, server: usize, link: Link) {
    for router in &world.routers {
        router
            .machine
            .set_link(world.machine(Process::Server(server)), link);
    }
}
