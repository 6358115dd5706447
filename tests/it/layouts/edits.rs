//! Edits of the routes in a running cluster.

use serde_json::{Value, json};
use tests::client::Client;
use tests::eventually;

use super::{KEYS, Site, TIMEOUT, json_of, key, read_all};

impl Site {
    /// Gives both routers this route, and waits until they use it.
    fn switch(&self, route: &Value) {
        for name in ["first.json", "second.json"] {
            let file = self.directory.path().join(name);
            let mut config: Value =
                serde_json::from_slice(&std::fs::read(&file).expect("the file")).expect("JSON");
            config["route"] = route.clone();
            tests::files::replace(&file, config.to_string());
        }
        for router in &self.routers {
            eventually(TIMEOUT, "the router has switched", || {
                let (change, config) = (json_of(router, "/change"), json_of(router, "/config"));
                let has_switched = config["config"]["route"] == *route;
                (has_switched && change["delays"] == json!([]) && change["phase"] == "steady")
                    .then_some(())
                    .ok_or(format!("{change} {config}"))
            });
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_pool_that_regains_keys_forgets_them_first() {
    let (a, b) = ("PoolRoute|A", "PoolRoute|B");
    let moved = json!({"type": "PrefixSelectorRoute", "policies": {"row1": b}, "wildcard": a});
    let site = Site::start(&json!(a), &[]);
    site.store_all(0, "old");
    site.switch(&moved);
    site.store_all(1, "new");
    for route in [json!(a), moved] {
        site.switch(&route);
        let stayed = |index| (!key(index).starts_with("row1")).then(|| "new".to_owned());
        for router in [0, 1] {
            eventually(TIMEOUT, "only the keys that stayed are hits", || {
                let read = read_all(&mut site.client(router));
                assert!(read.iter().flatten().all(|value| value == "new"), "{read:?}");
                (read == Vec::from_iter((0..KEYS).map(stayed)))
                    .then_some(())
                    .ok_or(format!("{read:?}"))
            });
        }
        eventually(TIMEOUT, "the servers are clean", || {
            let held = site
                .servers
                .iter()
                .flat_map(|server| read_all(&mut Client::connect(server.addr())));
            let old = held.flatten().filter(|value| value == "old").count();
            (old == 0).then_some(()).ok_or(format!("{old} old values"))
        });
    }
}

#[test]
fn mcrouters_replicas_become_a_replicated_pool_without_losing_hits() {
    let replicas = json!({"type": "OperationSelectorRoute", "default_policy": "AllSyncRoute|Pool|A",
        "operation_policies": {"get": "LatestRoute|Pool|A"}});
    let site = Site::start(&replicas, &[]);
    assert_eq!(site.unkept(), ["fresh"]);
    site.store_all(0, "kept");
    site.switch(&json!("ReplicatedPoolRoute|A"));
    for router in [0, 1] {
        eventually(TIMEOUT / 4, "no hit is lost", || {
            let read = read_all(&mut site.client(router));
            (read == vec![Some("kept".to_owned()); KEYS])
                .then_some(())
                .ok_or(format!("{read:?}"))
        });
    }
    assert_eq!(site.unkept(), [""; 0]);
}
