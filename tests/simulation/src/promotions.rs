//! What happens to the coordinator's machine, in most tests with and without the rule that keeps the items.

use std::rc::Rc;
use std::time::Duration;

use admin_api::coordinator::How;
use host::Rule;
use host::simulation::{Dice, DiskImage, Link};
use tokio::time::sleep;

use super::operator::Operator;
use super::plan::{Cluster, Coordinator, Plan, Process, Way};
use super::script::{SECOND, cluster, in_cluster_without, in_edited_cluster};
use super::story::two_coordinators;
use super::talk::Talk;
use super::world::World;
use ::router::args::Options;

const KEYS: usize = 30;
const FIRST: Process = Process::Router(0);

fn three(replicas: usize) -> Cluster {
    Cluster {
        coordinator: Coordinator::FirstRouter,
        router_dead_after: 5 * SECOND,
        ..cluster(3, replicas)
    }
}

/// The results of `script` with all rules, and without `rule`.
fn with_and_without<T: 'static>(
    rule: Rule,
    cluster: Cluster,
    script: impl AsyncFn(Rc<World>) -> T + Copy + 'static,
) -> [T; 2] {
    [None, Some(rule)].map(|without| in_cluster_without(without, cluster, script))
}

fn operator(world: &Rc<World>) -> Operator {
    let plan = Plan {
        cluster: world.cluster,
        events: Vec::new(),
        ..Plan::draw(0)
    };
    Operator::new(world, &plan)
}

async fn remove_server(world: &Rc<World>, router: usize, server: usize) {
    let list = world.list(Some(server));
    operator(world)
        .request(router, list, Way::ApiWithForce, Duration::ZERO, Dice(0))
        .await;
    sleep(20 * SECOND).await;
}

/// Gives each key these flags.
async fn store(world: &World, router: usize, flags: u32) {
    let mut talk = Talk::with(world, router).await;
    for key in 0..KEYS {
        talk.ask(&format!("ms k{key} 1 F{flags}~x~"), 1).await;
    }
}

/// How many keys have these flags.
async fn count(world: &World, router: usize, flags: u32) -> usize {
    let mut talk = Talk::with(world, router).await;
    let mut found = 0;
    for key in 0..KEYS {
        found += usize::from(talk.ask(&format!("mg k{key} f~"), 1).await.0 == [format!("HD f{flags}")]);
    }
    found
}

/// Separates `side` from all other processes, or joins it again.
fn partition(world: &World, side: &[Process], link: Link) {
    for other in world
        .processes()
        .into_iter()
        .filter(|other| !side.contains(other))
    {
        for process in side {
            world.machine(*process).set_link(world.machine(other), link);
            world.machine(other).set_link(world.machine(*process), link);
        }
    }
}

fn restart_with(world: &World, process: Process, disk: DiskImage) {
    world.machine(process).kill();
    world.machine(process).set_disk_image(disk);
    world.start(process, None);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_reinstalled_coordinator_takes_the_records_of_the_others() {
    let script = async |world: Rc<World>| {
        remove_server(&world, 1, 2).await;
        store(&world, 1, 1).await;
        world.machine(FIRST).kill();
        sleep(15 * SECOND).await;
        restart_with(&world, FIRST, DiskImage::default());
        sleep(SECOND).await;
        let at_once = count(&world, 0, 1).await;
        sleep(20 * SECOND).await;
        (
            at_once,
            count(&world, 1, 1).await,
            two_coordinators(&world).is_none(),
        )
    };
    let [with, without] = with_and_without(Rule::TermsAreFollowed, three(1), script);
    assert_eq!(with, (KEYS, KEYS, true));
    assert!(!without.2);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_new_router_does_not_overrule_the_others_at_a_store_that_has_lost_its_data() {
    let script = async |world: Rc<World>| {
        remove_server(&world, 1, 2).await;
        store(&world, 1, 1).await;
        world.machine(Process::Coordinator).kill();
        world.machine(FIRST).kill();
        sleep(15 * SECOND).await;
        // The router that has the records is the last to reach the store.
        let reach = |link| {
            world
                .machine(Process::Router(1))
                .set_link(world.machine(Process::Coordinator), link)
        };
        reach(Link::Refuses);
        restart_with(&world, Process::Coordinator, DiskImage::default());
        restart_with(&world, FIRST, DiskImage::default());
        sleep(10 * SECOND).await;
        reach(Link::Open);
        sleep(20 * SECOND).await;
        count(&world, 0, 1).await
    };
    let [with, without] = with_and_without(Rule::EmptyDisksWait, cluster(2, 1), script);
    assert!(with == KEYS && without < KEYS, "{with} {without}");
}

#[test]
#[ignore = "slow without optimisation"]
fn a_former_coordinator_that_boots_after_a_takeover_follows_before_it_serves() {
    let script = async |world: Rc<World>| {
        store(&world, 1, 1).await;
        world.machine(FIRST).kill();
        sleep(8 * SECOND).await;
        assert_eq!(operator(&world).promote(1, true).await, Some(How::TakeOver));
        remove_server(&world, 1, 0).await;
        store(&world, 1, 2).await;
        world.start(FIRST, None);
        sleep(SECOND / 10).await;
        (count(&world, 0, 2).await, two_coordinators(&world).is_none())
    };
    let [with, without] = with_and_without(Rule::TermsAreFollowed, three(1), script);
    assert_eq!((with, without.1), ((KEYS, true), false));
}

#[test]
#[ignore = "slow without optimisation"]
fn a_coordinator_steps_down_within_five_seconds_of_reaching_a_router_or_a_server() {
    let servers = [0, 1, 2].map(Process::Server);
    for reached in [&servers[..], &[Process::Router(2)]].map(<[Process]>::to_vec) {
        let found = in_edited_cluster(None, (three(2), |_| {}), async move |world: Rc<World>| {
            store(&world, 1, 1).await;
            partition(&world, &[FIRST], Link::Holds);
            sleep(8 * SECOND).await;
            assert_eq!(operator(&world).promote(1, true).await, Some(How::TakeOver));
            sleep(30 * SECOND).await;
            assert!(two_coordinators(&world).is_some());
            for other in reached {
                world.machine(FIRST).set_link(world.machine(other), Link::Open);
                world.machine(other).set_link(world.machine(FIRST), Link::Open);
            }
            sleep(5 * SECOND).await;
            assert_eq!(two_coordinators(&world), None);
            partition(&world, &[FIRST], Link::Open);
            sleep(10 * SECOND).await;
            count(&world, 0, 1).await
        });
        assert_eq!(found, KEYS, "a partition without a resize costs no item");
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn two_promotions_that_both_resize_end_with_one_coordinator_and_no_stale_value() {
    let script = async |world: Rc<World>| {
        store(&world, 1, 1).await;
        world.machine(FIRST).kill();
        let side = [Process::Router(1), Process::Server(0)];
        partition(&world, &side, Link::Refuses);
        sleep(8 * SECOND).await;
        for (router, servers) in [(1, 0..1), (2, 1..3)] {
            assert_eq!(operator(&world).promote(router, true).await, Some(How::TakeOver));
            let list = world.list(None)[servers].to_vec();
            operator(&world)
                .request(router, list, Way::ApiWithForce, Duration::ZERO, Dice(0))
                .await;
        }
        sleep(40 * SECOND).await;
        // Whichever side wins, the other one has replaced half of its values.
        for (router, flags) in [(1, 2), (2, 2)] {
            store(&world, router, flags).await;
        }
        let mut talks = [Talk::with(&world, 1).await, Talk::with(&world, 2).await];
        for key in 0..KEYS {
            talks[key % 2].ask(&format!("ms k{key} 1 F3~x~"), 1).await;
        }
        partition(&world, &side, Link::Open);
        sleep(15 * SECOND).await;
        assert_eq!(two_coordinators(&world), None);
        count(&world, 1, 2).await + count(&world, 2, 2).await
    };
    let [with, without] = with_and_without(Rule::LosingLinesAreCleaned, three(1), script);
    assert!(with == 0 && without > 0, "{with} {without}");
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_has_missed_a_resize_takes_over_with_the_newest_records() {
    let script = async |world: Rc<World>| {
        world.machine(Process::Router(1)).kill();
        remove_server(&world, 0, 2).await;
        store(&world, 0, 1).await;
        world.machine(FIRST).kill();
        world.start(Process::Router(1), None);
        sleep(8 * SECOND).await;
        assert_eq!(operator(&world).promote(1, true).await, Some(How::TakeOver));
        sleep(10 * SECOND).await;
        count(&world, 1, 1).await
    };
    let [with, without] = with_and_without(Rule::TakeoversCollectRecords, three(1), script);
    assert!(with == KEYS && without < KEYS, "{with} {without}");
}

#[test]
#[ignore = "slow without optimisation"]
fn a_copy_of_any_routers_directory_joins_as_a_further_router() {
    let script = async |world: Rc<World>| {
        for original in [0, 1] {
            let image = world.machine(Process::Router(original)).disk_image();
            restart_with(&world, Process::Router(2), image);
            sleep(20 * SECOND).await;
        }
        remove_server(&world, 0, 2).await;
        let running = (0..3).filter_map(|router| world.running(router));
        let are_well =
            running.filter(|router| router.servers().len() == 2 && router.shared.twin.lock().is_none());
        (
            are_well.count(),
            two_coordinators(&world).is_none(),
            world.keeper(),
        )
    };
    let found = in_edited_cluster(None, (three(1), |_| {}), script);
    assert_eq!(found, (3, true, Some(FIRST)));
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_starts_without_its_coordinator_lets_gets_wait() {
    let script = async |world: Rc<World>| {
        store(&world, 1, 1).await;
        world.machine(FIRST).cut_power();
        sleep(8 * SECOND).await;
        world.machine(Process::Router(1)).kill();
        world.start(Process::Router(1), None);
        sleep(SECOND / 10).await;
        count(&world, 1, 1).await
    };
    let [with, without] = with_and_without(Rule::StartingRoutersWait, three(2), script);
    assert!(with == KEYS && without < KEYS, "{with} {without}");
}

/// Gives every router `--coordinator own`, so that the first one's directory can boot on any machine.
fn all_have_own(options: &mut Options) {
    options.coordinator = Some(::router::args::Coordinator::Own);
}

fn is_coordinator(world: &World, router: usize) -> bool {
    let role = world
        .running(router)
        .and_then(|running| running.shared.role.clone());
    role.is_some_and(|role| role.answer(None).is_coordinator)
}

#[test]
#[ignore = "slow without optimisation"]
fn a_moved_coordinator_resumes_without_a_witness_once_it_reaches_a_server() {
    let script = async |world: Rc<World>| {
        store(&world, 1, 1).await;
        (0..3).for_each(|router| world.routers[router].machine.kill());
        world.edit_options.set(all_have_own);
        let moved = Process::Router(2);
        partition(&world, &[moved], Link::Holds);
        restart_with(&world, moved, world.machine(FIRST).disk_image());
        sleep(30 * SECOND).await;
        partition(&world, &[moved], Link::Open);
        sleep(9 * SECOND).await;
        assert!(!is_coordinator(&world, 2), "the silence begins at a server");
        sleep(6 * SECOND).await;
        if !is_coordinator(&world, 2) {
            return None;
        }
        world.start(Process::Router(1), None);
        sleep(10 * SECOND).await;
        assert_eq!(two_coordinators(&world), None);
        Some(count(&world, 1, 1).await)
    };
    let found = with_and_without(Rule::MovedCoordinatorsResume, three(1), script);
    assert_eq!(found, [Some(KEYS), None]);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_single_router_that_keeps_moving_does_not_wait_for_its_former_addresses() {
    let found = in_edited_cluster(None, (three(1), |_| {}), async |world: Rc<World>| {
        store(&world, 0, 1).await;
        (0..3).for_each(|router| world.routers[router].machine.kill());
        world.edit_options.set(all_have_own);
        // Its first start has an empty directory, so it knows no other router.
        let mut image = DiskImage::default();
        for router in [0, 1, 2, 0, 1] {
            restart_with(&world, Process::Router(router), image);
            sleep(3 * SECOND).await;
            assert!(is_coordinator(&world, router), "on machine {router}");
            world.routers[router].machine.kill();
            image = world.routers[router].machine.disk_image();
        }
        restart_with(&world, FIRST, image);
        sleep(15 * SECOND).await;
        store(&world, 0, 2).await;
        count(&world, 0, 2).await
    });
    assert_eq!(found, KEYS);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_clone_that_reaches_only_the_servers_sees_its_original_there() {
    in_edited_cluster(None, (three(1), |_| {}), async |world: Rc<World>| {
        let clone = Process::Router(2);
        for other in [0, 1].map(|router| world.routers[router].machine) {
            world.machine(clone).set_link(other, Link::Holds);
            other.set_link(world.machine(clone), Link::Holds);
        }
        world.edit_options.set(all_have_own);
        restart_with(&world, clone, world.machine(FIRST).disk_image());
        for _ in 0..400 {
            sleep(SECOND / 10).await;
            assert!(!is_coordinator(&world, 2));
        }
    });
}

#[test]
#[ignore = "slow without optimisation"]
fn a_clone_that_has_taken_the_role_yields_to_its_original_at_no_cost() {
    let script = async |world: Rc<World>| {
        let image = world.machine(FIRST).disk_image();
        // The image has an outdated list, and its clone reaches only the server that has left since.
        remove_server(&world, 0, 2).await;
        store(&world, 1, 1).await;
        let side = [Process::Router(2), Process::Server(2)];
        world.machine(side[0]).kill();
        partition(&world, &side, Link::Holds);
        world.edit_options.set(all_have_own);
        restart_with(&world, side[0], image);
        sleep(30 * SECOND).await;
        assert!(is_coordinator(&world, 0) && is_coordinator(&world, 2));
        partition(&world, &side, Link::Open);
        sleep(20 * SECOND).await;
        assert_eq!(two_coordinators(&world), None);
        (is_coordinator(&world, 0), count(&world, 1, 1).await)
    };
    let [with, without] = with_and_without(Rule::ClonesYield, three(1), script);
    assert_eq!((with, without.0), ((true, KEYS), false));
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_moves_twice_within_seconds_empties_no_server() {
    let script = async |world: Rc<World>| {
        store(&world, 0, 1).await;
        world.routers[2].machine.kill();
        partition(&world, &[Process::Server(0)], Link::Refuses);
        // So many pending deletes block the whole server.
        let mut talk = Talk::with(&world, 1).await;
        for _ in 0..2 {
            let deletes = String::from_iter((0..3000).map(|key| format!("delete other{key}~")));
            talk.ask(&deletes, 3000).await;
            sleep(2 * SECOND).await;
        }
        for (from, to) in [(1, 2), (2, 1)] {
            world.routers[from].machine.kill();
            restart_with(
                &world,
                Process::Router(to),
                world.routers[from].machine.disk_image(),
            );
            sleep(2 * SECOND).await;
        }
        sleep(40 * SECOND).await;
        partition(&world, &[Process::Server(0)], Link::Open);
        sleep(20 * SECOND).await;
        count(&world, 0, 1).await
    };
    let cluster = Cluster {
        router_dead_after: 10 * SECOND,
        ..three(1)
    };
    let [with, without] = with_and_without(Rule::FormerIdsAreSaved, cluster, script);
    assert!(with == KEYS && without < KEYS, "{with} {without}");
}

#[test]
#[ignore = "slow without optimisation"]
fn no_value_returns_when_a_router_is_restored_while_a_server_is_blocked() {
    // The backup is from before the outage or from its middle, and any router may be the one.
    for (router, is_in_outage) in [(1, false), (1, true), (0, false)] {
        let script = async move |world: Rc<World>| {
            let machine = world.routers[router].machine;
            store(&world, router, 1).await;
            let mut backup = machine.disk_image();
            partition(&world, &[Process::Server(0)], Link::Refuses);
            let mut talk = Talk::with(&world, router).await;
            for key in 0..60 {
                talk.ask(&format!("delete other{key}~"), 1).await;
                sleep(SECOND / 10).await;
            }
            if is_in_outage {
                backup = machine.disk_image();
            }
            store(&world, router, 2).await;
            sleep(2 * SECOND).await;
            restart_with(&world, Process::Router(router), backup);
            sleep(15 * SECOND).await;
            partition(&world, &[Process::Server(0)], Link::Open);
            sleep(20 * SECOND).await;
            (count(&world, 2, 1).await, count(&world, 2, 2).await)
        };
        let [with, without] = with_and_without(Rule::RestoredDirectoriesAreNoticed, three(2), script);
        assert!(
            with == (0, KEYS) && without.0 > 0,
            "{router}, {is_in_outage}: {with:?} {without:?}"
        );
    }
}
