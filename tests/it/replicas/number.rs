//! A change of the number of replicas loses no hit and leaves no old value.

use serde_json::json;
use tests::{fleet::Fleet, process::Program, scrape};

use super::{
    keys::Keys,
    pool::{Layout, Plan, Pool},
    traffic::repeat_during,
    with_memcached,
};

/// Goes from one copy to two, three and one, while each router is read. `order` asks for a number of replicas.
fn go_up_and_down(plan: Plan, order: impl Fn(&Pool, usize)) {
    let pool = plan.start();
    let (idle, read) = (Keys::new("idle", 500), Keys::new("read", 20));
    let mut client = pool.client(0);
    let mut changed = Keys::new("changed", 100);
    for keys in [&idle, &read, &changed] {
        keys.store(&mut client);
    }
    let reader = |router| {
        let mut client = pool.client(router);
        let read = &read;
        move || read.assert_hits(&mut client, "during a change")
    };
    repeat_during((0..plan.routers).map(reader).collect(), || {
        for replicas in [2, 3, 1] {
            order(&pool, replicas);
            pool.await_steady(replicas);
            idle.await_replicas(&pool, replicas);
            changed.assert_hits(&mut client, &format!("with {replicas} copies"));
            changed = changed.with_suffix(&format!("/{replicas}"));
            changed.store(&mut client);
            changed.await_replicas(&pool, replicas);
        }
    });
    idle.assert_hits(&mut client, "with one copy again");
}

#[test]
#[ignore = "slow without a release build"]
fn the_api_changes_the_number_of_replicas_for_all_routers() {
    let plan = Plan {
        routers: 2,
        ..Plan::new(Program::CacheNode, Layout::Replicas(1), 4)
    };
    go_up_and_down(plan, |pool, replicas| match replicas {
        3 => pool.post(0, &json!({"copies": replicas, "servers": pool.listed()})),
        _ => pool.post(1, &json!({"copies": replicas})),
    });
}

#[test]
#[ignore = "needs memcached"]
fn an_edited_file_changes_the_number_of_replicas() {
    with_memcached(|program| {
        let plan = Plan::new(program, Layout::File(1), 4);
        go_up_and_down(plan, |pool, replicas| pool.write_file(0, replicas));
    });
}

#[test]
fn a_cluster_changes_the_number_of_replicas_when_all_files_have_it() {
    let plan = Plan {
        routers: 2,
        ..Plan::new(Program::CacheNode, Layout::File(2), 3)
    };
    let pool = plan.start();
    let idle = Keys::new("idle", 200);
    pool.write_file(1, 3);
    let (status, answer) = scrape::post(pool.routers[1].admin(), "/reload", "");
    assert!([200, 202].contains(&status), "{answer}");
    idle.store(&mut pool.client(1));
    assert_eq!(idle.have_replicas(&pool, 2), Ok(()));
    assert_eq!(Fleet::change(&pool.routers[1])["copies"]["main"]["wanted"], 2);
    pool.write_file(0, 3);
    pool.await_steady(3);
    assert_eq!(idle.have_replicas(&pool, 3), Ok(()));
}
