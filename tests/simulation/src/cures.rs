//! What the operator does after the last fault: only what `hearth status` names as the cure of a lasting problem.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use coordination::records::Delay;
use tokio::time::sleep;

use super::plan::Process;
use super::router::Running;
use super::world::World;

/// The operator applies a cure if two polls at this interval show the same problem.
const POLL_EVERY: Duration = Duration::from_secs(4);

/// The problems of `hearth status` that need an operator, each with the number of its server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Problem {
    /// `server_closed`, after a router without a coordinator has lost its directory: restart it empty, then discard.
    ServerClosed(usize),
    /// `name_moved` after an abort: stop the old machine.
    ReplacementAborted(usize),
    /// `name_moved`: empty the new machine.
    NameMoved(usize),
    /// `server_unknown_contents`, or a name has moved to a machine with the items of a former server: run
    /// `hearth confirm`.
    UnknownContents,
}

fn problems(world: &World, running: &Running) -> Vec<Problem> {
    let number = |name: &str| name[1..].parse().expect("the names are s0, s1 and so on");
    let pending = running.shared.pending();
    let closed = pending
        .iter()
        .filter(|server| server.is_closed && world.has_lost_flags.get());
    let mut found = Vec::from_iter(closed.map(|server| Problem::ServerClosed(number(&server.server))));
    for moved in &running.shared.change.progress.borrow().moved_names {
        let problem = if moved.is_aborted {
            Problem::ReplacementAborted
        } else {
            Problem::NameMoved
        };
        found.push(problem(number(&moved.server)));
    }
    let finds_items =
        |delay: &Delay| delay.needs_force && delay.why.contains("do not belong to this cluster");
    let has_former_items = world.has_swapped_names.get() && running.shared.delays().iter().any(finds_items);
    if has_former_items || !running.shared.proxy.invalidations.strangers().is_empty() {
        found.push(Problem::UnknownContents);
    }
    found
}

/// Watches the status of all routers until the simulation ends.
pub(super) async fn apply(world: Rc<World>) {
    let mut earlier = BTreeSet::new();
    while !world.is_over.get() {
        let routers = (0..world.cluster.routers).filter_map(|router| Some((router, world.running(router)?)));
        let found = routers.flat_map(|(router, running)| {
            problems(&world, &running)
                .into_iter()
                .map(move |problem| (router, problem))
        });
        let mut found = BTreeSet::from_iter(found);
        if let Some((router, problem)) = found.intersection(&earlier).next().copied() {
            tracing::info!("the operator cures {problem:?}");
            cure(&world, router, problem).await;
            found.retain(|(_, other)| *other != problem);
        }
        earlier = found;
        sleep(POLL_EVERY).await;
    }
}

async fn cure(world: &World, router: usize, problem: Problem) {
    match problem {
        Problem::ServerClosed(_) => {
            let pending = world.running(router).map(|running| running.shared.pending());
            for server in pending.into_iter().flatten().filter(|server| server.is_closed) {
                world.start(Process::Server(server.server[1..].parse().unwrap()), None);
                world
                    .ask(router, async move |running| {
                        running.shared.proxy.invalidations.discard(&server.replica)
                    })
                    .await;
            }
        }
        Problem::ReplacementAborted(server) => {
            let left = world.left_machines.borrow();
            left.iter()
                .filter(|(of, _)| *of == server)
                .for_each(|(_, machine)| machine.kill());
        }
        Problem::NameMoved(server) => world.start(Process::Server(server), None),
        Problem::UnknownContents => {
            world.needed_confirmation.set(true);
            world
                .ask(router, async |running| drop(running.control.force().await))
                .await;
        }
    }
}
