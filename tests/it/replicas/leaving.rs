//! A server that holds the only full replica stays until its items are copied.

use serde_json::json;
use tests::{process::Program, scrape};

use super::{
    keys::Keys,
    pool::{Layout, Plan},
};

#[test]
#[ignore = "slow"]
fn the_only_full_copy_leaves_after_a_server_that_has_just_restarted_is_filled() {
    let plan = Plan {
        router_args: &["--migration-rate", "300"],
        ..Plan::new(Program::CacheNode, Layout::Replicated, 2)
    };
    let mut pool = plan.start();
    let idle = Keys::new("idle", 600);
    idle.store(&mut pool.client(0));
    pool.servers[1].restart();
    let _leaving = pool.servers.remove(0);
    pool.post(0, &json!({"servers": pool.listed()}));
    pool.await_steady(1);
    assert_eq!(idle.have_replicas(&pool, 1), Ok(()));
}

#[test]
#[ignore = "slow"]
fn the_only_full_copy_stays_while_the_other_server_is_down() {
    let plan = Plan::new(Program::CacheNode, Layout::Replicated, 2);
    let mut pool = plan.start();
    let idle = Keys::new("idle", 300);
    idle.store(&mut pool.client(0));
    pool.servers[1].process.kill();
    pool.await_loss();
    let _leaving = pool.servers.remove(0);
    let change = json!({"servers": pool.listed()}).to_string();
    let _unanswered = scrape::ask(pool.routers[0].admin(), "POST", "/topology", "", &change);
    pool.await_change("the change waits", |change| change["delays"] != json!([]));
    idle.assert_hits(&mut pool.client(0), "while the change waits");
    pool.servers[0].restart();
    pool.await_steady(1);
    assert_eq!(idle.have_replicas(&pool, 1), Ok(()));
}
