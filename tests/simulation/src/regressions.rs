//! Faults that the simulation has found, each with the events that matter, and often in several kinds of cluster.
//! `plans/` has further ones as the shrinker printed them.

use std::time::Duration;

use host::simulation::{Direction, DiskState, Link};

use super::impossible::Situation;
use super::plan::{
    Cluster, Coordinator, Directory, Edit, End, Event, Extra, FaultProfile, OldMachine, Plan, Pool, Process,
    Request, ServerKind, Way, What,
};
use super::runner::{Runner, TRIES};
use coordination::records::OnPartition;

fn cluster(profile: FaultProfile, routers: usize) -> Cluster {
    Cluster {
        profile,
        routers,
        coordinator: if routers == 1 {
            Coordinator::None
        } else {
            Coordinator::Separate
        },
        on_partition: OnPartition::Serve,
        pool: Pool::Sharded,
        copies: 1,
        zones: 0,
        extra: Extra::Nothing,
        servers: 3,
        server_kind: ServerKind::Node,
        server_timeout: Duration::from_secs(1),
        router_dead_after: Duration::from_secs(5),
        latency_max_ms: 3,
        clocks_differ_ms: 0,
        ..Plan::draw(0).cluster
    }
}

/// Runs a plan with several seeds, and asserts that no guarantee is broken. Each event is (start in ms,
/// duration in ms, action).
#[track_caller]
fn keeps_the_promises(cluster: Cluster, events: &[(u64, u64, What)]) {
    keeps_the_promises_with(0..TRIES, cluster, events);
}

/// The same with chosen seeds, for a plan that failed only with these.
#[track_caller]
fn keeps_the_promises_with(
    seeds: impl IntoIterator<Item = u64>,
    cluster: Cluster,
    events: &[(u64, u64, What)],
) {
    for seed in seeds {
        let events = events.iter().map(|(at_ms, lasts_ms, what)| Event {
            at: Duration::from_millis(*at_ms),
            lasts: Duration::from_millis(*lasts_ms),
            what: *what,
            seed,
        });
        let events = events.collect();
        let plan = Plan {
            seed,
            cluster,
            events,
            has_commands: false,
            has_editors: false,
        };
        let verdict = Runner::default().run(&plan);
        let is_unavoidable = |excuse: &Situation| match excuse {
            Situation::NearCacheOfAnotherRouter | Situation::OverlapInAllSync => true,
            Situation::StateLost | Situation::ItemsForgotten => {
                cluster.coordinator == Coordinator::FirstRouter
            }
            Situation::NoCommonChannel | Situation::SnapshotUnseen | Situation::OlderRecords => false,
        };
        let has_failed = !verdict.broken.is_empty() || !verdict.excused.iter().all(is_unavoidable);
        if has_failed && std::env::var_os("TRACE").is_some() {
            Runner::default().trace(&plan, super::trace::PRINT);
        }
        assert!(!has_failed, "{plan}{verdict:?}");
    }
}

const fn list(without: Option<usize>) -> What {
    let router = 0;
    let way = Way::ApiWithForce;
    What::List { router, without, way }
}

const fn restart(router: usize) -> What {
    What::Restart(Process::Router(router), End::Orderly, Directory::Same)
}

#[test]
#[ignore = "slow without optimisation"]
fn a_server_keeps_its_items_when_a_router_with_a_few_deletes_for_it_stops() {
    let away = What::Isolate(Process::Server(0), Link::Refuses);
    keeps_the_promises(
        cluster(FaultProfile::ServerAway, 2),
        &[(0, 4000, away), (3000, 12_000, restart(1))],
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn late_deletes_of_a_single_routers_cleaning_spare_the_keys_that_came_back() {
    let late = What::Late(1, Request::Delete);
    let events = [
        (0, 0, list(Some(0))),
        (500, 0, list(None)),
        (600, 7000, late),
        (3300, 0, list(Some(0))),
    ];
    keeps_the_promises(cluster(FaultProfile::Bumpy, 1), &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_connection_that_breaks_within_the_stats_makes_no_server_a_proxy() {
    let cut = What::Cut(0, Process::Server(2), Direction::ToClient, 15);
    keeps_the_promises(
        cluster(FaultProfile::Bumpy, 1),
        &[(0, 600, cut), (5, 0, list(Some(2)))],
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn the_items_of_routers_do_not_keep_a_new_server_waiting() {
    let cut = What::Links(1, Process::Coordinator, Link::Holds, Link::Open);
    for at_ms in [10, 20, 30] {
        keeps_the_promises(
            cluster(FaultProfile::Storm, 2),
            &[(0, 0, What::NewAddresses), (at_ms, 2500, cut)],
        );
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_paused_router_does_not_keep_a_late_reply_in_its_near_cache() {
    let cluster = Cluster {
        extra: Extra::NearCache,
        latency_max_ms: 10,
        ..cluster(FaultProfile::SickRouter(0), 2)
    };
    let pauses =
        Vec::from_iter((0..6).map(|number| (300 + number * 3000, 1800, What::Pause(Process::Router(0)))));
    keeps_the_promises(cluster, &pauses);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_was_stopped_during_a_switch_of_routes_does_not_use_the_former_ones() {
    let switch = What::Routes(Edit::OtherKindOfPool);
    keeps_the_promises(
        cluster(FaultProfile::Storm, 2),
        &[(0, 1500, restart(1)), (100, 5000, switch)],
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn a_server_with_old_values_is_not_read_in_the_moment_in_which_it_leaves() {
    let cluster = Cluster {
        extra: Extra::Ejection,
        server_kind: ServerKind::Memcached,
        latency_max_ms: 0,
        ..cluster(FaultProfile::Storm, 1)
    };
    let away = |server, link| What::Isolate(Process::Server(server), link);
    let router = 0;
    let without = Some(1);
    let way = Way::Api;
    let events = [
        (300, 2650, away(1, Link::Refuses)),
        (2460, 2200, away(2, Link::Holds)),
        (2850, 730, restart(0)),
        (4320, 0, What::List { router, without, way }),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_has_restarted_notices_a_snapshot() {
    let cluster = Cluster {
        coordinator: Coordinator::Separate,
        server_kind: ServerKind::SavingNode,
        ..cluster(FaultProfile::Storm, 1)
    };
    let snapshot = What::Restart(Process::Server(0), End::Kill, Directory::Older);
    keeps_the_promises(cluster, &[(2000, 1000, snapshot), (2100, 100, restart(0))]);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_is_replaced_during_a_switch_of_routes_holds_up_nothing() {
    for router in 0..2 {
        let replaced = What::Restart(Process::Router(router), End::Kill, Directory::Empty);
        let switch = What::Routes(Edit::OtherKindOfPool);
        keeps_the_promises(
            cluster(FaultProfile::Storm, 2),
            &[(0, 1000, replaced), (10, 100, switch)],
        );
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn an_invalidation_counts_also_if_no_copy_can_be_found() {
    let cluster = Cluster {
        copies: 2,
        ..cluster(FaultProfile::Storm, 1)
    };
    let empty = What::Restart(Process::Server(1), End::Kill, Directory::Empty);
    let away = |server| What::Isolate(Process::Server(server), Link::Refuses);
    keeps_the_promises(
        cluster,
        &[(0, 6000, away(0)), (0, 6000, away(2)), (100, 50, empty)],
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn a_memcached_that_restarts_soon_with_the_same_process_id_is_refilled() {
    let cluster = Cluster {
        copies: 2,
        server_kind: ServerKind::Memcached,
        ..cluster(FaultProfile::Rolling, 1)
    };
    let roll = |server| What::Roll(server, End::Kill);
    keeps_the_promises(cluster, &[(1000, 60, roll(2)), (3000, 3000, roll(0))]);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_starts_without_its_coordinator_learns_of_a_switch_of_routes_from_the_servers() {
    let events = [
        (0, 900, restart(1)),
        (200, 50, What::Routes(Edit::OtherKindOfPool)),
        (500, 8000, What::Isolate(Process::Coordinator, Link::Refuses)),
    ];
    keeps_the_promises(cluster(FaultProfile::Storm, 2), &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_reload_costs_no_hits_of_gets_that_go_on_to_another_copy() {
    let cluster = Cluster {
        copies: 2,
        latency_max_ms: 10,
        ..cluster(FaultProfile::Calm, 1)
    };
    let reloads = Vec::from_iter((0..60).map(|number| (number * 37, 0, What::Routes(Edit::Harmless))));
    keeps_the_promises(cluster, &reloads);
}

#[test]
#[ignore = "slow without optimisation"]
fn the_keys_of_a_truncated_table_are_not_copied_back_from_a_server_that_is_cleaned_later() {
    let cluster = Cluster {
        copies: 2,
        extra: Extra::Rows,
        ..cluster(FaultProfile::Storm, 2)
    };
    let cut = |peer| What::Links(0, peer, Link::Refuses, Link::Refuses);
    keeps_the_promises(
        cluster,
        &[
            (0, 9000, cut(Process::Server(0))),
            (0, 9000, cut(Process::Coordinator)),
        ],
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_starts_alone_and_without_its_coordinator_finds_out_that_its_records_are_old() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        ..cluster(FaultProfile::Storm, 2)
    };
    for change in [What::Routes(Edit::OtherKindOfPool), list(Some(0))] {
        keeps_the_promises(
            cluster,
            &[(0, 1500, restart(1)), (200, 50, change), (1000, 9000, restart(0))],
        );
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_coordinator_that_reaches_nobody_does_not_take_the_other_routers_for_dead() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        ..cluster(FaultProfile::SickRouter(0), 2)
    };
    keeps_the_promises(
        cluster,
        &[(0, 20_000, What::Isolate(Process::Router(0), Link::Refuses))],
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn a_single_router_ends_its_deletes_before_it_fills_new_replicas() {
    let slow = Link::Slow(Duration::from_millis(300));
    let slow = What::Links(0, Process::Server(0), slow, Link::Open);
    let switch = What::Routes(Edit::OtherKindOfPool);
    let events = (0..4).flat_map(|round| [(round * 3000, 500, slow), (round * 3000 + 520, 0, switch)]);
    keeps_the_promises(cluster(FaultProfile::Storm, 1), &Vec::from_iter(events));
}

#[test]
#[ignore = "slow without optimisation"]
fn an_add_counts_when_a_change_is_taken_back_to_a_server_that_did_not_answer() {
    let events = [
        (0, 4000, What::Isolate(Process::Server(2), Link::Refuses)),
        (10, 0, list(Some(2))),
        (900, 0, What::Abort(0)),
    ];
    keeps_the_promises(cluster(FaultProfile::Storm, 1), &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn an_item_is_copied_although_the_copy_from_another_server_claims_it_and_fails() {
    let cluster = Cluster {
        copies: 2,
        ..cluster(FaultProfile::Bumpy, 1)
    };
    for bytes in [450, 500, 550, 600] {
        let cut = What::Cut(0, Process::Server(1), Direction::ToClient, bytes);
        keeps_the_promises(
            cluster,
            &[(0, 1000, cut), (100, 0, list(Some(0))), (4000, 0, list(Some(1)))],
        );
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_server_that_is_down_before_a_router_has_its_records_is_cleaned_when_it_returns() {
    let cluster = Cluster {
        coordinator: Coordinator::Separate,
        extra: Extra::Ejection,
        ..cluster(FaultProfile::Storm, 1)
    };
    let away = |process| What::Isolate(process, Link::Refuses);
    let events = [
        (0, 3000, away(Process::Coordinator)),
        (0, 7000, away(Process::Server(2))),
        (
            1,
            10,
            What::Restart(Process::Router(0), End::Orderly, Directory::Empty),
        ),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_change_waits_for_a_cleaning_that_a_broken_connection_has_interrupted() {
    let cut = What::Cut(0, Process::Server(2), Direction::ToClient, 200);
    let cluster = Cluster {
        latency_max_ms: 0,
        ..cluster(FaultProfile::Bumpy, 1)
    };
    let events = [
        (0, 0, list(Some(0))),
        (500, 0, list(None)),
        (900, 500, cut),
        (1000, 0, list(Some(0))),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_without_records_that_gets_new_routes_holds_up_nothing() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        ..cluster(FaultProfile::Storm, 2)
    };
    let events = [
        (
            0,
            1400,
            What::Restart(Process::Router(0), End::Kill, Directory::Empty),
        ),
        (
            700,
            100,
            What::Restart(Process::Router(1), End::Kill, Directory::Same),
        ),
        (3000, 0, What::Routes(Edit::OtherKindOfPool)),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn changes_go_on_after_the_coordinator_has_returned_with_older_records() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        ..cluster(FaultProfile::Storm, 2)
    };
    let events = [
        (0, 0, list(Some(0))),
        (1000, 0, list(None)),
        (2000, 0, list(Some(1))),
        (
            3000,
            200,
            What::Restart(Process::Router(0), End::Orderly, Directory::Older),
        ),
        (5000, 0, list(Some(2))),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_coordinating_router_that_starts_empty_and_cut_off_acknowledges_no_delete() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        server_timeout: Duration::from_millis(400),
        ..cluster(FaultProfile::Storm, 2)
    };
    let events = [
        (0, 12_000, What::Isolate(Process::Router(0), Link::Holds)),
        (
            10,
            40,
            What::Restart(Process::Router(0), End::Kill, Directory::Empty),
        ),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_change_does_not_wait_for_servers_that_have_moved() {
    let cluster = Cluster {
        copies: 3,
        ..cluster(FaultProfile::Storm, 1)
    };
    let events = [
        (0, 0, What::Copies(0, 1)),
        (50, 0, What::Copies(0, 2)),
        (280, 3000, What::NewAddresses),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_missed_a_switch_of_routes_follows_it_after_an_outage_of_the_coordinator() {
    let cluster = Cluster {
        extra: Extra::Rows,
        router_dead_after: Duration::from_secs(60),
        ..cluster(FaultProfile::Storm, 2)
    };
    let events = [
        (0, 200, What::Routes(Edit::OtherKindOfPool)),
        (
            4000,
            1000,
            What::Restart(Process::Router(0), End::Orderly, Directory::Older),
        ),
        (4500, 12_000, What::Pause(Process::Coordinator)),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn keys_that_a_stopped_router_had_claimed_are_copied_by_another() {
    for router in 0..2 {
        let other_is_later = What::Links(1 - router, Process::Server(0), Link::Holds, Link::Open);
        let events = [
            (0, 0, list(Some(1))),
            (0, 350, What::Late(0, Request::Claims)),
            (200, 400, other_is_later),
            (250, 2000, restart(router)),
        ];
        keeps_the_promises(cluster(FaultProfile::Bumpy, 2), &events);
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn late_stores_are_dropped_in_every_phase_of_a_change() {
    for replicas in [1, 2] {
        let cluster = Cluster {
            copies: replicas,
            extra: Extra::Rows,
            ..cluster(FaultProfile::Calm, 2)
        };
        keeps_the_promises(cluster, &[(0, 500, What::StoreLate(0)), (50, 0, list(Some(1)))]);
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn writes_stay_fast_while_a_replica_is_away_and_a_router_is_dead() {
    let cluster = Cluster {
        pool: Pool::Replicated,
        router_dead_after: Duration::from_secs(60),
        ..cluster(FaultProfile::ReplicaAway, 2)
    };
    let dies = What::Restart(Process::Router(1), End::Kill, Directory::Same);
    let away = What::Isolate(Process::Server(0), Link::Refuses);
    keeps_the_promises(cluster, &[(0, 18_000, dies), (6500, 11_000, away)]);
}

#[test]
#[ignore = "slow without optimisation"]
fn dead_servers_can_be_replaced_after_the_coordinator_has_returned_with_their_addresses() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        ..cluster(FaultProfile::Storm, 2)
    };
    let restored = What::Restart(Process::Router(0), End::Kill, Directory::Older);
    let restarts = What::Restart(Process::Router(1), End::Kill, Directory::Same);
    let events = [
        (0, 0, What::NewAddresses),
        (1800, 10_000, restored),
        (3000, 100, restarts),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_full_disk_does_not_release_the_error_of_a_write_that_may_still_arrive() {
    let cluster = Cluster {
        server_kind: ServerKind::Memcached,
        server_timeout: Duration::from_millis(400),
        ..cluster(FaultProfile::Storm, 2)
    };
    let events = [
        (0, 3000, What::Disk(1, DiskState::Full)),
        (100, 2000, What::NoServers(1, Link::Holds)),
        (
            100,
            2000,
            What::Links(1, Process::Coordinator, Link::Holds, Link::Holds),
        ),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_reaches_nobody_sends_no_gets_that_arrive_later() {
    let events = [
        (
            0,
            2500,
            What::Links(1, Process::Server(2), Link::Refuses, Link::Refuses),
        ),
        (100, 1600, What::Isolate(Process::Router(0), Link::Holds)),
        (150, 0, What::DeletePrefix(1)),
    ];
    keeps_the_promises(cluster(FaultProfile::Storm, 2), &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_delete_by_prefix_covers_a_server_that_the_workers_are_about_to_leave() {
    let cluster = Cluster {
        extra: Extra::Ejection,
        ..cluster(FaultProfile::Storm, 1)
    };
    let slow = What::Disk(0, DiskState::Slow(Duration::from_millis(400)));
    let events = [
        (0, 3000, slow),
        (100, 0, list(Some(2))),
        (600, 0, What::DeletePrefix(0)),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_has_paused_for_a_switch_of_routes_does_not_take_back_its_offer() {
    let cluster = Cluster {
        latency_max_ms: 0,
        ..cluster(FaultProfile::Storm, 2)
    };
    for router in 0..2 {
        let late = What::Links(
            router,
            Process::Coordinator,
            Link::Open,
            Link::Slow(Duration::from_millis(300)),
        );
        let events = [
            (0, 3000, late),
            (100, 0, What::Routes(Edit::OtherKindOfPool)),
            (1200, 0, What::Abort(router)),
        ];
        keeps_the_promises(cluster, &events);
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_was_cut_off_takes_the_routes_of_one_that_has_started_meanwhile() {
    let events = [
        (
            0,
            7700,
            What::Restart(Process::Router(1), End::Kill, Directory::Empty),
        ),
        (100, 2000, What::Routes(Edit::OtherKindOfPool)),
        (150, 10_000, What::Isolate(Process::Router(0), Link::Holds)),
        (10_000, 2000, What::Pause(Process::Server(2))),
    ];
    keeps_the_promises(cluster(FaultProfile::Storm, 2), &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn late_stores_are_dropped_when_a_change_is_taken_back() {
    let cluster = Cluster {
        extra: Extra::Rows,
        ..cluster(FaultProfile::Storm, 1)
    };
    let events = [
        (0, 0, list(Some(1))),
        (0, 300, What::Late(0, Request::Claims)),
        (50, 250, What::StoreLate(0)),
        (200, 0, What::Abort(0)),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_restored_coordinator_does_not_serve_by_routes_that_a_cut_off_router_has_left() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        router_dead_after: Duration::from_secs(60),
        ..cluster(FaultProfile::Storm, 2)
    };
    let events = [
        (0, 200, What::Routes(Edit::OtherKindOfPool)),
        (
            1000,
            500,
            What::Restart(Process::Router(0), End::Kill, Directory::Older),
        ),
        (
            1200,
            4500,
            What::Links(1, Process::Router(0), Link::Refuses, Link::Refuses),
        ),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_list_that_waits_for_the_coordinator_outlasts_a_restart_of_its_router() {
    let cluster = Cluster {
        coordinator: Coordinator::Separate,
        ..cluster(FaultProfile::Storm, 1)
    };
    let router = 0;
    let without = Some(1);
    let way = Way::File;
    let events = [
        (0, 2000, What::Isolate(Process::Coordinator, Link::Refuses)),
        (100, 0, What::List { router, without, way }),
        (500, 500, restart(0)),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_reload_costs_no_hits_while_the_coordinator_is_away() {
    let away = What::Isolate(Process::Coordinator, Link::Refuses);
    keeps_the_promises(
        cluster(FaultProfile::Calm, 2),
        &[(0, 9000, away), (6500, 0, What::Routes(Edit::Harmless))],
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_does_not_switch_back_before_the_other_has_followed_its_last_switch() {
    let cluster = Cluster {
        latency_max_ms: 0,
        ..cluster(FaultProfile::Storm, 2)
    };
    let switch = What::Routes(Edit::OtherKindOfPool);
    for router in 0..2 {
        let slow = What::Links(
            router,
            Process::Coordinator,
            Link::Open,
            Link::Slow(Duration::from_millis(300)),
        );
        keeps_the_promises(cluster, &[(0, 3000, slow), (100, 0, switch), (1200, 0, switch)]);
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn items_are_copied_after_the_coordinator_has_returned_with_older_epochs() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        copies: 2,
        servers: 4,
        on_partition: OnPartition::Miss,
        latency_max_ms: 0,
        ..cluster(FaultProfile::Storm, 2)
    };
    let restored = What::Restart(Process::Router(0), End::PowerFailure, Directory::Older);
    let router = 0;
    let without = Some(3);
    let way = Way::File;
    let events = [
        (0, 0, list(Some(1))),
        (3900, 880, restored),
        (4900, 280, What::List { router, without, way }),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_without_its_coordinator_learns_what_a_dead_router_has_announced_only_there() {
    let cluster = Cluster {
        latency_max_ms: 0,
        router_dead_after: Duration::from_secs(60),
        ..cluster(FaultProfile::Storm, 2)
    };
    let events = [
        (0, 100, What::NoServers(0, Link::Holds)),
        (1, 0, What::DeletePrefix(0)),
        (
            30,
            300,
            What::Restart(Process::Router(0), End::PowerFailure, Directory::Older),
        ),
        (
            200,
            5000,
            What::Links(0, Process::Coordinator, Link::Refuses, Link::Refuses),
        ),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_restored_coordinator_serves_only_after_its_own_switch_of_routes() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        router_dead_after: Duration::from_secs(60),
        ..cluster(FaultProfile::Storm, 2)
    };
    let cut = What::Links(1, Process::Router(0), Link::Refuses, Link::Refuses);
    let events = [
        (0, 200, What::Routes(Edit::OtherKindOfPool)),
        (
            1000,
            500,
            What::Restart(Process::Router(0), End::Kill, Directory::Older),
        ),
        (1200, 4500, cut),
        (
            5000,
            6000,
            What::Disk(0, DiskState::Slow(Duration::from_millis(400))),
        ),
    ];
    keeps_the_promises_with([0], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_without_its_coordinator_replaces_a_stuck_connection_within_its_lease() {
    let cluster = Cluster {
        servers: 2,
        latency_max_ms: 0,
        ..cluster(FaultProfile::Storm, 2)
    };
    let events = [
        (
            500,
            4800,
            What::Links(0, Process::Coordinator, Link::Refuses, Link::Refuses),
        ),
        (
            700,
            2800,
            What::Stick(0, Process::Server(0), Direction::ToClient, 255),
        ),
        (
            750,
            3500,
            What::Links(1, Process::Server(1), Link::Refuses, Link::Refuses),
        ),
    ];
    keeps_the_promises_with([0], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_refused_epoch_is_not_tried_again_and_again() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        latency_max_ms: 0,
        ..cluster(FaultProfile::Storm, 1)
    };
    let events = [
        (300, 0, list(Some(0))),
        (
            500,
            2900,
            What::Restart(Process::Router(0), End::PowerFailure, Directory::Older),
        ),
        (
            2970,
            1200,
            What::Restart(Process::Server(1), End::Orderly, Directory::Same),
        ),
    ];
    keeps_the_promises_with([0], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_was_out_of_reach_does_not_use_the_former_routes() {
    let router = Process::Router(1);
    let cluster = cluster(FaultProfile::Storm, 2);
    let no_coordinator = What::Links(1, Process::Coordinator, Link::Refuses, Link::Refuses);
    let switch = (100, 100, What::Routes(Edit::OtherKindOfPool));
    for away in [
        What::Isolate(router, Link::Holds),
        What::Isolate(router, Link::Refuses),
        What::Pause(router),
    ] {
        keeps_the_promises_with([2], cluster, &[(0, 13_000, away), switch]);
        keeps_the_promises_with(
            [2],
            cluster,
            &[(0, 13_000, away), (10, 19_000, no_coordinator), switch],
        );
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_router_that_was_cut_off_during_a_change_empties_no_server() {
    let cluster = Cluster {
        servers: 4,
        ..cluster(FaultProfile::SickRouter(1), 2)
    };
    let router = 0;
    let way = Way::Api;
    let list = |without| What::List { router, without, way };
    for link in [Link::Holds, Link::Refuses] {
        let events = [
            (0, 17_000, What::Isolate(Process::Router(1), link)),
            (100, 0, list(Some(0))),
        ];
        keeps_the_promises_with([0], cluster, &events);
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_name_that_moves_during_a_change_does_not_stop_the_copying() {
    let names_ttl = Some(Duration::from_secs(300));
    let moves = What::MoveName(2, OldMachine::Ends);
    for routers in [1, 2] {
        let cluster = Cluster {
            names_ttl,
            ..cluster(FaultProfile::Storm, routers)
        };
        keeps_the_promises(cluster, &[(0, 0, list(Some(0))), (5, 500, moves)]);
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn the_name_of_a_server_that_cannot_join_is_looked_up_again() {
    let names_ttl = Some(Duration::from_secs(300));
    let cluster = Cluster {
        names_ttl,
        ..cluster(FaultProfile::Storm, 2)
    };
    let moves = What::MoveName(2, OldMachine::Ends);
    keeps_the_promises(
        cluster,
        &[(0, 0, list(Some(2))), (2000, 100, moves), (3000, 0, list(None))],
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn a_server_does_not_join_at_the_machine_that_another_name_still_has() {
    let cluster = Cluster {
        names_ttl: Some(Duration::from_secs(1)),
        server_kind: ServerKind::Memcached,
        pool: Pool::Replicated,
        ..cluster(FaultProfile::Storm, 2)
    };
    keeps_the_promises(
        cluster,
        &[
            (0, 0, list(Some(0))),
            (500, 100, What::SwapMachines(0)),
            (3000, 0, list(None)),
        ],
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn two_running_machines_are_replaced_without_a_miss() {
    let cluster = Cluster {
        names_ttl: Some(Duration::from_secs(1)),
        server_kind: ServerKind::Memcached,
        ..cluster(FaultProfile::Calm, 2)
    };
    let moves = |server| What::MoveName(server, OldMachine::Runs);
    keeps_the_promises(cluster, &[(0, 100, moves(2)), (20, 8000, moves(1))]);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_name_that_moves_while_another_machine_is_renamed_is_followed() {
    let cluster = Cluster {
        names_ttl: Some(Duration::from_secs(1)),
        server_kind: ServerKind::Memcached,
        servers: 4,
        latency_max_ms: 1,
        clocks_differ_ms: 200,
        ..cluster(FaultProfile::Calm, 2)
    };
    let moves = |server| What::MoveName(server, OldMachine::Runs);
    keeps_the_promises_with(
        [0, 1, 3105],
        cluster,
        &[(499, 107, moves(3)), (519, 15_684, moves(1))],
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn a_leaving_server_is_followed_to_its_new_machine() {
    let cluster = Cluster {
        names_ttl: Some(Duration::from_secs(300)),
        server_kind: ServerKind::SavingNode,
        latency_max_ms: 10,
        ..cluster(FaultProfile::Storm, 1)
    };
    for at_ms in [400, 450, 527] {
        let moves = What::MoveName(2, OldMachine::HandsOver);
        keeps_the_promises(cluster, &[(300, 0, list(Some(2))), (at_ms, 14_326, moves)]);
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_machine_that_another_server_has_left_is_emptied_before_it_joins() {
    let cluster = Cluster {
        names_ttl: Some(Duration::from_secs(5)),
        copies: 2,
        servers: 4,
        latency_max_ms: 0,
        ..cluster(FaultProfile::Storm, 1)
    };
    let events = [
        (300, 2100, What::SwapMachines(0)),
        (674, 17_310, What::MoveName(3, OldMachine::Runs)),
        (2596, 1309, What::Copies(0, 3)),
        (3278, 48, list(Some(0))),
    ];
    keeps_the_promises(cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_change_ends_although_its_pool_with_tags_has_become_another_kind() {
    let cluster = Cluster {
        pool: Pool::Replicated,
        has_tags: true,
        latency_max_ms: 0,
        ..cluster(FaultProfile::Storm, 1)
    };
    let events = [
        (300, 0, list(Some(2))),
        (1282, 7991, What::Late(2, Request::Flush)),
        (1383, 0, list(None)),
        (3031, 2109, What::Routes(Edit::OtherKindOfPool)),
    ];
    keeps_the_promises_with([9_001_667], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn the_tag_of_a_leaving_server_is_known_until_its_items_have_moved() {
    let with_tags = Cluster {
        has_tags: true,
        latency_max_ms: 10,
        ..cluster(FaultProfile::Storm, 3)
    };
    let removal = What::List {
        router: 0,
        without: Some(2),
        way: Way::Api,
    };
    let events = [
        (300, 1235, restart(2)),
        (329, 2864, What::Routes(Edit::OtherKindOfPool)),
        (371, 173, removal),
    ];
    keeps_the_promises(
        Cluster {
            pool: Pool::Replicated,
            ..with_tags
        },
        &events,
    );
    let alone_with_records = Cluster {
        profile: FaultProfile::Calm,
        routers: 1,
        coordinator: Coordinator::FirstRouter,
        ..with_tags
    };
    keeps_the_promises(
        alone_with_records,
        &[(300, 2218, restart(0)), (342, 198, removal)],
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn a_server_that_leaves_a_new_cluster_is_known_when_it_returns() {
    let cluster = Cluster {
        copies: 2,
        server_kind: ServerKind::Memcached,
        latency_max_ms: 0,
        ..cluster(FaultProfile::Calm, 2)
    };
    let without = |server, way| What::List {
        router: 1,
        without: Some(server),
        way,
    };
    let events = [
        (123, 0, without(2, Way::ApiTwice)),
        (3892, 0, without(1, Way::File)),
    ];
    keeps_the_promises_with([0, 1, 9_007_733], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_withdrawn_change_finds_the_tag_of_the_server_that_stays() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        on_partition: OnPartition::Miss,
        server_kind: ServerKind::Memcached,
        has_tags: true,
        latency_max_ms: 10,
        ..cluster(FaultProfile::Storm, 2)
    };
    let removal = What::List {
        router: 1,
        without: Some(1),
        way: Way::Api,
    };
    let events = [
        (
            300,
            4049,
            What::Links(1, Process::Router(0), Link::Holds, Link::Holds),
        ),
        (400, 0, removal),
        (1632, 2290, What::NewAddresses),
        (1637, 38, What::Routes(Edit::OtherKindOfPool)),
    ];
    keeps_the_promises_with([0, 1, 9_008_284], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_leaving_server_with_a_tag_is_watched_without_a_busy_loop() {
    let cluster = Cluster {
        copies: 2,
        servers: 4,
        has_tags: true,
        names_ttl: Some(Duration::from_secs(1)),
        server_kind: ServerKind::Memcached,
        latency_max_ms: 10,
        ..cluster(FaultProfile::Storm, 1)
    };
    let without = |server, way| What::List {
        router: 0,
        without: Some(server),
        way,
    };
    let restart = |end| What::Restart(Process::Router(0), end, Directory::Same);
    let events = [
        (3367, 2030, restart(End::PowerFailure)),
        (3415, 1204, without(3, Way::ApiTwice)),
        (3962, 837, without(2, Way::Api)),
        (4017, 54, What::MoveName(3, OldMachine::HandsOver)),
        (4811, 202, restart(End::KillAfter(15))),
    ];
    keeps_the_promises_with([0, 1, 9_011_995], cluster, &events);
}

/// Memcached behind host names whose answers expire after a second.
fn named_memcached(routers: usize) -> Cluster {
    Cluster {
        server_kind: ServerKind::Memcached,
        names_ttl: Some(Duration::from_secs(1)),
        ..cluster(FaultProfile::Storm, routers)
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_memcached_that_another_server_has_left_is_emptied_when_a_name_moves_to_it() {
    let events = [
        (300, 0, list(Some(0))),
        (543, 840, What::SwapNames(2)),
        (803, 0, list(None)),
    ];
    keeps_the_promises_with(
        [11_007_897],
        Cluster {
            copies: 2,
            ..named_memcached(2)
        },
        &events,
    );
}

#[test]
#[ignore = "slow without optimisation"]
fn a_server_that_is_ejected_before_it_was_emptied_is_emptied_when_it_returns() {
    let cluster = Cluster {
        coordinator: Coordinator::FirstRouter,
        extra: Extra::Ejection,
        latency_max_ms: 10,
        ..named_memcached(1)
    };
    let events = [
        (530, 82, What::SwapNames(1)),
        (2093, 2635, What::Isolate(Process::Server(1), Link::Refuses)),
        (
            3498,
            2432,
            What::Links(0, Process::Server(2), Link::Refuses, Link::Refuses),
        ),
    ];
    keeps_the_promises_with([0, 11_008_409], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_file_that_is_edited_twice_without_the_coordinator_may_return_to_an_earlier_list() {
    let file = |without| What::List {
        router: 0,
        without,
        way: Way::File,
    };
    let events = [
        (300, 0, file(Some(1))),
        (826, 0, file(None)),
        (2345, 4228, What::Isolate(Process::Coordinator, Link::Refuses)),
        (2553, 0, file(Some(0))),
        (4604, 0, file(Some(1))),
    ];
    keeps_the_promises_with([0], cluster(FaultProfile::Storm, 2), &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn the_name_of_a_server_without_requests_is_followed() {
    let cluster = Cluster {
        extra: Extra::Failover,
        names_ttl: Some(Duration::from_secs(300)),
        ..cluster(FaultProfile::Storm, 1)
    };
    let events = [(2309, 788, What::MoveName(2, OldMachine::HandsOver))];
    keeps_the_promises_with([13_000_032], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn routes_switch_twice_while_the_coordinator_returns_with_older_records() {
    let cluster = Cluster {
        workers: 1,
        latency_max_ms: 0,
        clocks_differ_ms: 200,
        has_second_pool: true,
        ..cluster(FaultProfile::Storm, 2)
    };
    let events = [
        (
            197,
            61,
            What::Restart(Process::Server(2), End::Kill, Directory::Same),
        ),
        (197, 693, What::Routes(Edit::OtherKindOfPool)),
        (
            2368,
            17_994,
            What::Restart(Process::Coordinator, End::Kill, Directory::Older),
        ),
        (
            2552,
            7853,
            What::Links(0, Process::Server(2), Link::Refuses, Link::Refuses),
        ),
        (2556, 156, What::NewAddresses),
        (
            3336,
            742,
            What::Cut(0, Process::Server(0), Direction::ToClient, 204),
        ),
        (3501, 1475, What::Isolate(Process::Coordinator, Link::Holds)),
        (
            3503,
            655,
            What::Cut(0, Process::Server(0), Direction::ToClient, 34),
        ),
        (
            3521,
            3747,
            What::Restart(Process::Router(0), End::Orderly, Directory::Same),
        ),
        (
            3972,
            10_977,
            What::Restart(Process::Coordinator, End::Kill, Directory::Older),
        ),
        (
            4839,
            3857,
            What::Disk(1, DiskState::Slow(Duration::from_millis(869))),
        ),
        (5292, 508, What::NoServers(1, Link::Holds)),
        (6499, 11_193, What::Isolate(Process::Coordinator, Link::Holds)),
        (6593, 159, What::Routes(Edit::OtherKindOfPool)),
    ];
    keeps_the_promises_with([22_003_732], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_set_that_fails_over_late_does_not_undo_a_later_delete() {
    let cluster = Cluster {
        workers: 2,
        extra: Extra::Failover,
        server_kind: ServerKind::Memcached,
        latency_max_ms: 10,
        clocks_differ_ms: 200,
        ..cluster(FaultProfile::Storm, 1)
    };
    let events = [(
        1214,
        7408,
        What::Stick(0, Process::Server(1), Direction::ToClient, 85),
    )];
    keeps_the_promises_with([23_002_816, 0, 1, 2], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn machines_swap_during_a_change_and_the_coordinator_loses_its_newest_records() {
    let cluster = Cluster {
        workers: 1,
        coordinator: Coordinator::FirstRouter,
        copies: 3,
        zones: 3,
        server_kind: ServerKind::Memcached,
        router_dead_after: Duration::from_mins(1),
        latency_max_ms: 0,
        clocks_differ_ms: 200,
        names_ttl: Some(Duration::from_secs(1)),
        ..cluster(FaultProfile::Storm, 2)
    };
    let events = [
        (
            300,
            278,
            What::List {
                router: 0,
                without: Some(2),
                way: Way::Api,
            },
        ),
        (701, 14_145, What::SwapMachines(2)),
        (
            2872,
            3779,
            What::Restart(Process::Router(1), End::Orderly, Directory::Same),
        ),
        (
            2970,
            176,
            What::Restart(Process::Router(0), End::PowerFailure, Directory::Older),
        ),
    ];
    keeps_the_promises_with([23_010_456], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn names_swap_while_a_server_leaves_and_returns() {
    let cluster = Cluster {
        workers: 1,
        on_partition: OnPartition::Miss,
        extra: Extra::Ejection,
        servers: 4,
        server_timeout: Duration::from_millis(400),
        names_ttl: Some(Duration::from_secs(1)),
        ..cluster(FaultProfile::Storm, 1)
    };
    let events = [
        (
            277,
            61,
            What::List {
                router: 0,
                without: Some(3),
                way: Way::Api,
            },
        ),
        (435, 1028, What::SwapNames(2)),
        (
            1477,
            133,
            What::List {
                router: 0,
                without: None,
                way: Way::ApiTwice,
            },
        ),
    ];
    for server_kind in [ServerKind::Node, ServerKind::Memcached] {
        keeps_the_promises_with(
            [23_015_654, 0],
            Cluster {
                server_kind,
                ..cluster
            },
            &events,
        );
    }
}

#[test]
#[ignore = "slow without optimisation"]
fn a_leaving_server_that_cannot_be_read_from_the_start_leaves_no_old_value() {
    // It counts as dead, so the change does not wait for its items. Only a storm allows their loss.
    let cluster = Cluster {
        workers: 1,
        servers: 4,
        latency_max_ms: 10,
        ..cluster(FaultProfile::Storm, 1)
    };
    let events = [
        (
            3140,
            1764,
            What::Cut(0, Process::Server(1), Direction::ToClient, 41),
        ),
        (
            3142,
            52,
            What::List {
                router: 0,
                without: Some(1),
                way: Way::Api,
            },
        ),
        (
            4094,
            9987,
            What::Cut(0, Process::Server(1), Direction::ToClient, 52),
        ),
    ];
    keeps_the_promises_with([17_010_482, 0, 1, 2], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn a_route_switch_waits_for_a_paused_router_while_no_server_answers() {
    let cluster = Cluster {
        workers: 1,
        coordinator: Coordinator::FirstRouter,
        server_kind: ServerKind::Memcached,
        idle_router: Some(1),
        ..cluster(FaultProfile::Storm, 2)
    };
    let events = [
        (42, 2006, What::Isolate(Process::Router(1), Link::Refuses)),
        (
            347,
            0,
            What::List {
                router: 0,
                without: Some(1),
                way: Way::ApiWithForce,
            },
        ),
        (
            1347,
            0,
            What::List {
                router: 0,
                without: None,
                way: Way::ApiWithForce,
            },
        ),
        (1642, 4901, What::NoServers(0, Link::Holds)),
        (3816, 2398, What::Pause(Process::Router(1))),
        (4784, 3581, What::Routes(Edit::OtherKindOfPool)),
    ];
    keeps_the_promises_with([17_014_122, 0, 1, 2], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn routes_change_on_a_slow_disk_while_no_server_answers() {
    let cluster = Cluster {
        workers: 1,
        servers: 4,
        server_kind: ServerKind::SavingNode,
        server_timeout: Duration::from_millis(400),
        router_dead_after: Duration::from_mins(1),
        latency_max_ms: 0,
        clocks_differ_ms: 200,
        ..cluster(FaultProfile::Storm, 1)
    };
    let events = [
        (
            300,
            0,
            What::List {
                router: 0,
                without: Some(3),
                way: Way::ApiWithForce,
            },
        ),
        (1207, 7303, What::Late(3, Request::Flush)),
        (
            1326,
            0,
            What::List {
                router: 0,
                without: None,
                way: Way::ApiWithForce,
            },
        ),
        (
            3233,
            1167,
            What::Restart(Process::Server(3), End::Orderly, Directory::Same),
        ),
        (
            3235,
            12_063,
            What::Disk(0, DiskState::Slow(Duration::from_millis(544))),
        ),
        (3262, 2900, What::Routes(Edit::Harmless)),
        (
            3452,
            570,
            What::Cut(0, Process::Server(2), Direction::ToServer, 263),
        ),
        (5398, 2229, What::Routes(Edit::Harmless)),
        (5944, 7916, What::NoServers(0, Link::Refuses)),
    ];
    keeps_the_promises_with([18_007_618, 0, 1, 2], cluster, &events);
}

#[test]
#[ignore = "slow without optimisation"]
fn machines_swap_and_a_restarted_router_gets_a_shorter_list() {
    let cluster = Cluster {
        workers: 2,
        coordinator: Coordinator::Separate,
        on_partition: OnPartition::Miss,
        zones: 3,
        server_kind: ServerKind::SavingNode,
        server_timeout: Duration::from_millis(400),
        latency_max_ms: 0,
        names_ttl: Some(Duration::from_secs(5)),
        has_second_pool: true,
        ..cluster(FaultProfile::Storm, 1)
    };
    let events = [
        (232, 137, What::SwapMachines(2)),
        (
            2763,
            1232,
            What::Links(0, Process::Server(0), Link::Holds, Link::Holds),
        ),
        (3854, 2598, What::NoServers(0, Link::Refuses)),
        (
            3871,
            2805,
            What::List {
                router: 0,
                without: Some(0),
                way: Way::File,
            },
        ),
        (
            3983,
            120,
            What::Restart(Process::Router(0), End::Kill, Directory::Same),
        ),
    ];
    keeps_the_promises_with([31_100_416, 0, 1, 2], cluster, &events);
}
