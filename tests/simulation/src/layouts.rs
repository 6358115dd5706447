//! Route trees by seed. The simulation holds each tree to the promises that the router states for it.

use host::simulation::Dice;
use serde_json::{Value, json};

use super::plan::{Cluster, Edit, Extra, FaultProfile, Plan, Pool, What};

/// Half of the seeds from here on get a route tree. Earlier ones keep their plans, because tests name them.
pub(super) const FIRST_SEED: u64 = 50_000_000;

impl Plan {
    pub(super) fn draw_layout(&mut self) {
        let mut dice = Dice(self.seed.rotate_left(24) ^ 0x1A_7007);
        let cluster = &mut self.cluster;
        let is_one_cluster = cluster.routers == 1 || cluster.keeper().is_some();
        let needs_plain_pool = matches!(
            cluster.profile,
            FaultProfile::ReplicaAway
                | FaultProfile::Rolling
                | FaultProfile::Spike
                | FaultProfile::Popular
                | FaultProfile::Stalls
                | FaultProfile::Slow
        );
        if self.seed < FIRST_SEED || !is_one_cluster || needs_plain_pool || dice.one_in(2) {
            return;
        }
        *cluster = Cluster {
            layout: Some(dice.roll()),
            pool: Pool::Sharded,
            copies: 1,
            extra: Extra::Nothing,
            has_tags: false,
            has_second_pool: true,
            ..*cluster
        };
        // A pool that no route uses has no record, so an order at one router cannot change it.
        let uses_second = cluster
            .layout
            .is_some_and(|seed| routes(seed).to_string().contains("PoolRoute|second"));
        for event in &mut self.events {
            event.what = match event.what {
                What::Routes(_) | What::StoreLate(_) => What::Routes(Edit::Harmless),
                What::SecondList { .. } if !uses_second => What::Routes(Edit::Harmless),
                What::Copies(..) => cluster.draw_list(&mut dice),
                other => other,
            };
        }
    }
}

/// A route tree over the pools `main` and `second`.
pub(super) fn routes(seed: u64) -> Value {
    let mut dice = Dice(seed);
    let mut route = of_main(&mut dice);
    if dice.one_in(4) {
        route = around(route, &mut dice);
    }
    if dice.one_in(2) {
        route = with_second(route, &mut dice);
    }
    if dice.one_in(3) {
        route = around(route, &mut dice);
    }
    route
}

fn by_operation(gets: Value, writes: Value) -> Value {
    json!({"type": "OperationSelectorRoute", "default_policy": writes, "operation_policies": {"get": gets, "gets": gets}})
}

fn of_main(dice: &mut Dice) -> Value {
    let hash = dice.pick(&["Ch3", "rendezvous"]);
    let salted =
        |salt| json!({"type": "PoolRoute", "pool": "main", "hash": {"hash_func": hash, "salt": salt}});
    let reader = dice.pick(&[
        "LatestRoute",
        "RandomRoute",
        "MissFailoverRoute",
        "AllFastestRoute",
    ]);
    let choices = [
        salted(""),
        json!({"type": "HashRoute", "children": "Pool|main", "hash_func": hash}),
        json!({"type": "KeyParseRoute", "target": salted(""), "num_routing_parts": 1, "delimiter": "1"}),
        json!({"type": "SaltedFailoverRoute", "pool": "main"}),
        json!({"type": "FailoverRoute", "children": [salted(""), salted("again")]}),
        json!({"type": "PrefixSelectorRoute", "policies": {"row:1": salted("other")}, "wildcard": salted("")}),
        by_operation(
            salted("second"),
            json!({"type": "AllSyncRoute", "children": [salted(""), salted("second")]}),
        ),
        by_operation(
            format!("{reader}|Pool|main").into(),
            json!("AllSyncRoute|Pool|main"),
        ),
        by_operation(
            format!("{reader}|Pool|main").into(),
            json!("AllSyncRoute|Pool|main"),
        ),
        json!("AllSyncRoute|Pool|main"),
        json!("FailoverRoute|Pool|main"),
        json!("ReplicatedPoolRoute|main"),
        json!(format!("{reader}|Pool|main")),
    ];
    dice.pick(&choices)
}

fn with_second(main: Value, dice: &mut Dice) -> Value {
    let second = json!("PoolRoute|second");
    let both = |kind: &str| json!({"type": kind, "children": [main, second]});
    let choices = [
        both("FailoverRoute"),
        json!({"type": "FailoverWithExptimeRoute", "normal": main, "failover": second}),
        json!({"type": "FailoverRoute", "children": [second, main]}),
        by_operation(
            both(dice.pick(&["MissFailoverRoute", "FailoverRoute"])),
            both("AllSyncRoute"),
        ),
        json!({"type": "WarmUpRoute", "cold": main, "warm": second, "deletes": "both"}),
        json!({"type": "WarmUpRoute", "cold": second, "warm": main, "deletes": dice.pick(&["both", "cold"])}),
        json!({"type": "StagingRoute", "warm": main, "staging": second}),
        json!({"type": "ShadowRoute", "target": main, "shadows": [{"target": second}]}),
        json!({"type": "PrefixSelectorRoute", "policies": {"row:2": second}, "wildcard": main}),
        both("HashRoute"),
        both("AllInitialRoute"),
    ];
    dice.pick(&choices)
}

fn around(target: Value, dice: &mut Dice) -> Value {
    let choices = [
        json!({"type": "ModifyKeyRoute", "target": target, "ensure_key_prefix": "app:"}),
        json!({"type": "BigValueRoute", "target": target, "split_threshold": 64}),
        json!({"type": "CoalesceRoute", "target": target}),
        json!({"type": "OutstandingLimitRoute", "target": target, "max_outstanding": 100}),
    ];
    dice.pick(&choices)
}
