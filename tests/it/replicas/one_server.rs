//! Every command answers as one server would, with and without replicas, and while the servers change.

use one_server::Allowances;
use serde_json::json;
use tests::{
    every_command::wrong_replies,
    process::{Process, Program},
};

use super::{
    pool::{Layout, Plan},
    with_memcached,
};

fn check_servers(program: Program) {
    let [single, one, other] = [(); 3].map(|()| Process::start(program, &["-m", "64"]));
    let wrong = wrong_replies(&[single.addr()], Allowances::default(), || {});
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let generous = Allowances {
        has_copies: true,
        moves_items: true,
        ..Allowances::default()
    };
    assert!(!wrong_replies(&[one.addr(), other.addr()], generous, || {}).is_empty());
}

#[test]
#[ignore = "needs memcached"]
fn one_server_passes_the_check_and_two_unrelated_ones_do_not() {
    check_servers(Program::CacheNode);
    with_memcached(check_servers);
}

fn check_changes(program: Program) {
    for replicas in [1, 2] {
        let mut pool = Plan::new(program, Layout::Replicas(replicas), 3).start();
        let allowances = Allowances {
            has_copies: replicas > 1,
            moves_items: true,
            ..Allowances::default()
        };
        let wrong = wrong_replies(&[pool.routers[0].addr()], allowances, || {
            let joining = pool.new_server(0, "new".to_owned());
            let _leaving = std::mem::replace(&mut pool.servers[0], joining);
            pool.post(0, &json!({"servers": pool.listed()}));
            pool.await_steady(replicas);
        });
        assert!(wrong.is_empty(), "{replicas} copies: {}", wrong.join("\n"));
    }
}

#[test]
#[ignore = "slow without a release build"]
fn clients_cannot_tell_that_a_node_is_replaced() {
    check_changes(Program::CacheNode);
}

#[test]
#[ignore = "needs memcached"]
fn clients_cannot_tell_that_a_memcached_is_replaced() {
    with_memcached(check_changes);
}
