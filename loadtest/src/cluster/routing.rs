//! Writes the router's configuration file, and reloads it when the routes or pools change.

use std::path::PathBuf;

use serde_json::{Map, Value, json};

use super::{Cluster, ClusterError};
use crate::fleet::{FAILOVER_TRIES, Fleet};
use crate::scenario::OnNodeDown;

/// Maximum TTL, in seconds, of a dead node's items in the gutter pool. It limits how stale they can get.
pub(crate) const GUTTER_EXPTIME: u32 = 60;

impl Cluster {
    /// Returns the path of the router's configuration file.
    pub(super) fn configuration_file(&self) -> PathBuf {
        self.logs.join("router.json")
    }

    /// Formats a node for the router's server list: `NAME=HOST:PORT`, plus `@ZONE` if replicas span zones.
    fn listed(&self, fleet: &Fleet, number: usize) -> String {
        let node = &self.nodes[number];
        let zone = fleet
            .listed_zone(number)
            .map_or_else(String::new, |zone| format!("@{zone}"));
        format!("{}={}{zone}", node.name, node.front())
    }

    /// Writes the router's configuration file, with the fleet's pools and route.
    pub(super) fn write_configuration(&self, fleet: &Fleet) -> Result<(), ClusterError> {
        let mut pools = Map::new();
        let mut add = |name: &str, numbers: &[usize]| {
            let servers: Vec<String> = numbers.iter().map(|number| self.listed(fleet, *number)).collect();
            let mut pool = json!({"servers": servers});
            if fleet.copies > 1 {
                pool["copies"] = json!(fleet.copies);
            }
            if !fleet.replicated {
                pool["hash"] = json!(fleet.hash.to_string());
            }
            pools.insert(name.to_owned(), pool);
        };
        add("main", &fleet.members());
        if let Some(gutter) = fleet.gutter() {
            add("gutter", &[gutter]);
        }
        if !fleet.behind.is_empty() {
            add("warm", &fleet.behind);
        }
        let text = format!("{:#}\n", json!({"pools": pools, "route": route(fleet)}));
        std::fs::write(self.configuration_file(), text).map_err(ClusterError::Logs)
    }

    /// Rewrites the configuration from the fleet and makes every router reload it.
    pub(crate) async fn reload(&self, fleet: &Fleet) -> Result<(), ClusterError> {
        self.write_configuration(fleet)?;
        for router in &self.routers {
            self.ask(router, "/reload", "").await?;
            // Replacing all servers at once requires `force`.
            self.ask(router, "/topology", r#"{"servers": [], "force": true}"#)
                .await?;
        }
        Ok(())
    }
}

fn route(fleet: &Fleet) -> Value {
    if fleet.replicated {
        return json!("ReplicatedPoolRoute|main");
    }
    let route = match fleet.on_node_down {
        OnNodeDown::Miss | OnNodeDown::Eject => json!("PoolRoute|main"),
        OnNodeDown::Failover => json!({
            "type": "SaltedFailoverRoute",
            "pool": "main",
            "failover_policy": {
                "type": "DeterministicOrderPolicy",
                "max_tries": FAILOVER_TRIES,
                "max_error_tries": FAILOVER_TRIES,
            },
        }),
        OnNodeDown::Gutter => json!({
            "type": "FailoverWithExptimeRoute",
            "normal": "PoolRoute|main",
            "failover": "PoolRoute|gutter",
            "failover_exptime": GUTTER_EXPTIME,
        }),
    };
    if fleet.behind.is_empty() {
        return route;
    }
    // Send deletes to both pools, so that a deleted item is not read back from the old nodes.
    json!({"type": "WarmUpRoute", "cold": route, "warm": "PoolRoute|warm", "deletes": "both"})
}
