//! A server that is new or has restarted gets its keys from the other replicas, although no client reads them.

use serde_json::json;
use tests::{eventually, process::Program};

use super::{
    keys::Keys,
    pool::{Layout, Plan, Pool, TIMEOUT},
    traffic::under_traffic,
    with_memcached,
};

const IDLE_KEYS: usize = 2000;

/// Restarts a server. The routers notice the outage of every second one, and only the new process of the others.
fn restart(pool: &mut Pool, place: usize, idle: &Keys) {
    let held = idle.count(&mut pool.servers[place].client());
    if place.is_multiple_of(2) {
        pool.servers[place].process.kill();
        pool.await_loss();
        pool.servers[place].restart();
    } else {
        pool.servers[place].restart();
        eventually(TIMEOUT, "the server is refilled", || {
            match idle.count(&mut pool.servers[place].client()) {
                count if count == held => Ok(()),
                count => Err(format!("{count} of {held}")),
            }
        });
    }
    pool.await_steady(pool.replicas());
    let count = idle.count(&mut pool.servers[place].client());
    assert_eq!(count, held, "n{place} counts as full");
}

/// Replaces a server by a new one, and then kills it. Every second new server takes the name of the old one.
fn replace(pool: &mut Pool, place: usize) {
    let prefix = if place.is_multiple_of(2) { "new" } else { "n" };
    let new = pool.new_server(place, format!("{prefix}{place}"));
    let _old = std::mem::replace(&mut pool.servers[place], new);
    pool.post(place % pool.routers.len(), &json!({"servers": pool.listed()}));
    pool.await_steady(pool.replicas());
}

fn restart_and_replace_all(plan: Plan) {
    let mut pool = plan.start();
    let idle = Keys::new("idle", IDLE_KEYS);
    idle.store(&mut pool.client(0));
    assert_eq!(idle.have_replicas(&pool, 3), Ok(()));
    under_traffic(&mut pool, |pool| {
        (0..plan.servers).for_each(|place| restart(pool, place, &idle));
        (0..plan.servers).for_each(|place| replace(pool, place));
    });
    idle.await_replicas(&pool, 3);
    for router in 0..plan.routers {
        idle.assert_hits(&mut pool.client(router), "on the new servers");
    }
}

#[test]
#[ignore = "slow"]
fn three_replicas_keep_idle_keys_while_all_nodes_restart_and_are_replaced() {
    restart_and_replace_all(Plan::new(Program::CacheNode, Layout::Replicas(3), 4));
}

#[test]
#[ignore = "slow"]
fn a_replicated_pool_keeps_idle_keys_while_all_nodes_restart_and_are_replaced() {
    restart_and_replace_all(Plan::new(Program::CacheNode, Layout::Replicated, 3));
}

#[test]
#[ignore = "needs memcached"]
fn two_routers_keep_idle_keys_while_all_memcached_of_three_zones_restart_and_are_replaced() {
    with_memcached(|program| {
        restart_and_replace_all(Plan {
            routers: 2,
            servers: 4,
            ..Plan::three_zones(program)
        });
    });
}

#[test]
#[ignore = "slow"]
fn status_is_not_well_before_a_server_that_has_just_restarted_is_refilled() {
    let plan = Plan::new(Program::CacheNode, Layout::Replicas(2), 3);
    let mut pool = plan.start();
    let idle = Keys::new("idle", IDLE_KEYS);
    idle.store(&mut pool.client(0));
    for place in 0..plan.servers {
        let held = idle.count(&mut pool.servers[place].client());
        pool.servers[place].restart();
        eventually(TIMEOUT, "all is well", || {
            match crate::operator::hearth(&pool.routers[0], "status") {
                (0, _) => Ok(()),
                (_, text) => Err(text),
            }
        });
        assert_eq!(idle.count(&mut pool.servers[place].client()), held, "n{place}");
    }
}

#[test]
#[ignore = "slow"]
fn a_refill_is_visible_and_goes_on_after_the_router_was_killed() {
    let plan = Plan {
        router_args: &["--migration-rate", "1"],
        ..Plan::new(Program::CacheNode, Layout::Replicas(2), 3)
    };
    let mut pool = plan.start();
    let idle = Keys::new("idle", IDLE_KEYS);
    let gauges = |pool: &Pool| {
        ["copies", "full_copies", "servers_filling"]
            .map(|name| pool.metric(0, &format!("router_pool_{name}")))
    };
    idle.store(&mut pool.client(0));
    pool.servers[1].restart();
    pool.await_filling(1);
    assert_eq!(gauges(&pool), [2.0, 1.0, 1.0]);
    eventually(TIMEOUT, "the refill begins", || {
        match idle.count(&mut pool.servers[1].client()) {
            0 => Err("no key is copied".to_owned()),
            _ => Ok(()),
        }
    });
    pool.routers[0].kill();
    assert!(idle.have_replicas(&pool, 2).is_err(), "the refill was over");
    pool.plan.router_args = &[];
    pool.routers[0] = pool.new_router(0);
    pool.await_steady(2);
    assert_eq!(idle.have_replicas(&pool, 2), Ok(()));
    assert_eq!(gauges(&pool), [2.0, 2.0, 0.0]);
}

#[test]
#[ignore = "needs memcached"]
fn sets_that_are_under_way_when_a_server_dies_are_kept_by_the_other_copy() {
    let check = |program| {
        let mut pool = Plan::new(program, Layout::Replicas(2), 2).start();
        let keys = Keys::new("key", 40);
        let mut client = pool.client(0);
        keys.store(&mut client);
        let newer = keys.with_suffix("-newer");
        let mut survivor = pool.servers[1].client();
        pool.servers[0].process.freeze();
        std::thread::scope(|scope| {
            scope.spawn(|| newer.store(&mut client));
            eventually(TIMEOUT, "claims replace the survivor's copies", || {
                match keys.count(&mut survivor) {
                    count if count < keys.names.len() => Ok(()),
                    _ => Err("it has all keys".to_owned()),
                }
            });
            pool.servers[0].process.kill();
        });
        newer.assert_hits(&mut client, "after the loss of a server");
    };
    check(Program::CacheNode);
    with_memcached(check);
}

#[test]
#[ignore = "needs memcached"]
fn flush_all_empties_all_replicas_and_a_refill_brings_nothing_back() {
    let check = |program| {
        let plan = Plan {
            router_args: &["--migration-rate", "400"],
            ..Plan::new(program, Layout::Replicas(2), 3)
        };
        let mut pool = plan.start();
        let flushed = Keys::new("flushed", 1000);
        let mut client = pool.client(0);
        flushed.store(&mut client);
        pool.servers[0].restart();
        eventually(TIMEOUT, "the refill begins", || {
            match flushed.count(&mut pool.servers[0].client()) {
                0 => Err("no key is copied".to_owned()),
                _ => Ok(()),
            }
        });
        assert_eq!(client.ask("flush_all"), "OK");
        flushed.assert_misses(&mut client, "after flush_all");
        pool.await_steady(2);
        assert_eq!(flushed.have_replicas(&pool, 0), Ok(()));
    };
    check(Program::CacheNode);
    with_memcached(check);
}
