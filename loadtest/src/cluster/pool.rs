//! Reads and changes the pool of a router that the run did not start.
//!
//! The pool has weights, zones and a hash that the scenario does not know. So the run edits the list, and never
//! replaces it with its own.

use std::time::Duration;

use admin_api::topology::{self, Topology};
use serde_json::json;
use service::admin::Token;

use super::{Cluster, ClusterError, http};
use crate::fleet::Fleet;
use crate::scenario::{Action, ClusterSpec, Nodes, Scenario, name_of};
use crate::{clock, program};

/// How long a router may take to begin a change, and how often it is asked.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const CHANGE_POLL: Duration = Duration::from_millis(50);

/// The pool that a scenario changes.
#[derive(Debug, Clone)]
pub(crate) struct Pool(topology::Pool);

/// Whether the action changes the list of servers, or the placement of the keys.
pub(crate) fn changes_pool(action: &Action) -> bool {
    matches!(
        action,
        Action::AddNode { .. } | Action::RemoveNode { .. } | Action::SetHash { .. }
    )
}

/// The servers that a scenario names, if it names any.
fn named(spec: &ClusterSpec) -> Option<Vec<&str>> {
    let Nodes::Running(nodes) = &spec.nodes else {
        return None;
    };
    (!spec.has_only_router()).then(|| nodes.iter().map(|node| name_of(node)).collect())
}

impl Pool {
    /// Asks a router for the pool with most of the scenario's servers.
    pub(crate) async fn read(
        spec: &ClusterSpec,
        admin: &str,
        token: Option<&Token>,
    ) -> Result<Self, ClusterError> {
        let text = http::request("GET", admin, "/topology", "", token).await?;
        let mut pools = serde_json::from_str::<Topology>(&text).unwrap_or_default().pools;
        let names = match named(spec) {
            Some(names) if pools.len() > 1 => names,
            _ => Vec::new(),
        };
        let shared = |pool: &topology::Pool| {
            pool.servers
                .iter()
                .filter(|server| names.contains(&server.name.as_str()))
                .count()
        };
        pools.sort_by_key(shared);
        let is_clear = pools.len() == 1 || pools.last().is_some_and(|pool| shared(pool) > 0);
        let pool = if is_clear { pools.pop() } else { None };
        pool.map(Self).ok_or(ClusterError::Impossible {
            action: "a resize",
            needs: "a router with one pool, or the servers of one of its pools in `cluster.nodes`",
        })
    }

    fn has(&self, name: &str) -> bool {
        self.0.servers.iter().any(|server| server.name == name)
    }

    fn hash(&self) -> &str {
        self.0
            .more
            .get("hash")
            .and_then(|hash| hash.as_str())
            .unwrap_or_default()
    }

    /// Checks that the pool is as the scenario expects, so that each event will change something.
    pub(crate) fn check(&self, scenario: &Scenario, admin: &str) -> Result<(), String> {
        let spec = &scenario.cluster;
        let hearth = program::name();
        let actions = || scenario.events.iter().map(|event| &event.action);
        let added = actions().map(|action| match action {
            Action::AddNode { count } => usize::try_from(*count).unwrap_or(usize::MAX),
            _ => 0,
        });
        let mut spares = spec.spares.iter().take(added.sum()).map(|spare| name_of(spare));
        if let Some(spare) = spares.find(|spare| self.has(spare)) {
            return Err(format!(
                "{spare} is in the pool already, so `add_node` would change nothing. To repeat the run, first take it \
                 out: {hearth} remove {spare} --router {admin}"
            ));
        }
        let names = named(spec).unwrap_or_default();
        if let Some(missing) = names.iter().find(|name| !self.has(name)) {
            let have: Vec<&str> = self.0.servers.iter().map(|server| server.name.as_str()).collect();
            return Err(format!(
                "the scenario names the server {missing}, but the router's pool has {}. Correct `cluster.nodes`, or \
                 add the server with `{hearth} add`",
                have.join(", ")
            ));
        }
        match actions().find(|action| matches!(action, Action::SetHash { .. })) {
            Some(Action::SetHash { hash }) if self.hash().parse() == Ok(*hash) => Err(format!(
                "the pool has the hash {hash} already, so `set_hash` would change nothing"
            )),
            _ => Ok(()),
        }
    }

    /// Says how this pool differs from the `first` one, and how to get that back.
    pub(crate) fn way_back(&self, first: &Self, admin: &str) -> Option<String> {
        let hearth = program::name();
        let joined = self.0.servers.iter().filter(|server| !first.has(&server.name));
        let joined = joined.map(|server| {
            format!(
                "{0} is in the pool. To undo that: `{hearth} remove {0} --router {admin}`.",
                server.name
            )
        });
        let left = first.0.servers.iter().filter(|server| !self.has(&server.name));
        let left = left.map(|server| {
            format!(
                "{0} is out of the pool. To undo that: `{hearth} add {0}={1} --router {admin}`.",
                server.name, server.address
            )
        });
        let hash = (self.hash() != first.hash())
            .then(|| format!("The hash is {} instead of {}.", self.hash(), first.hash()));
        let all: Vec<String> = joined.chain(left).chain(hash).collect();
        (!all.is_empty()).then(|| all.join(" "))
    }
}

impl Cluster {
    /// The admin address of the first router, and its token.
    pub(crate) fn admin(&self) -> Option<(String, Option<&Token>)> {
        Some((
            self.routers.first()?.admin?.to_string(),
            self.admin_token.as_ref(),
        ))
    }

    pub(crate) async fn pool(&self) -> Result<Pool, ClusterError> {
        let (admin, token) = self.admin().ok_or(ClusterError::Impossible {
            action: "a change of the pool",
            needs: "the router's admin address",
        })?;
        Pool::read(&self.spec, &admin, token).await
    }

    /// Makes the change from the fleet `before` to `after` in the pool, and waits until the router shows it.
    pub(crate) async fn edit_pool(&self, before: &Fleet, after: &Fleet) -> Result<(), ClusterError> {
        let old = before.members();
        let new = after.members();
        let pool = self.pool().await?;
        let only_in = |one: &[usize], other: &[usize]| -> Vec<_> {
            let numbers = one.iter().filter(|number| !other.contains(number));
            numbers.map(|number| &self.nodes[*number]).collect()
        };
        let joining = only_in(&new, &old);
        let leaving = only_in(&old, &new);
        let hash = after.hash.to_string();
        let is_of_hash = joining.is_empty() && leaving.is_empty();
        let is_done = |pool: &Pool| {
            joining.iter().all(|node| pool.has(&node.name))
                && leaving.iter().all(|node| !pool.has(&node.name))
                && (!is_of_hash || pool.hash().parse() == Ok(after.hash))
        };
        let impossible = |needs| {
            Err(ClusterError::Impossible {
                action: "the event",
                needs,
            })
        };
        if is_done(&pool) {
            return impossible("a pool that does not have this change already");
        }
        let (path, body) = if is_of_hash {
            let server = |server: &topology::Server| json!({"name": server.name, "address": server.address, "zone": server.zone, "weight": server.more.get("weight")});
            let servers: Vec<_> = pool.0.servers.iter().map(server).collect();
            (
                "/topology",
                json!({"pool": pool.0.name, "servers": servers, "hash": hash, "force": true}),
            )
        } else if leaving.is_empty() {
            let written = |node: &&super::Node| {
                format!(
                    "{}={}",
                    node.name,
                    self.written
                        .get(&node.address)
                        .cloned()
                        .unwrap_or_else(|| node.address.to_string())
                )
            };
            // `force` deletes the items that a spare still has.
            (
                "/servers/add",
                json!({"pool": pool.0.name, "servers": Vec::from_iter(joining.iter().map(written)), "force": true}),
            )
        } else {
            (
                "/servers/remove",
                json!({"servers": Vec::from_iter(leaving.iter().map(|node| &node.name))}),
            )
        };
        self.ask(&self.routers[0], path, &body.to_string()).await?;
        let began = clock::now();
        while !is_done(&self.pool().await?) {
            if began.elapsed() > CHANGE_TIMEOUT {
                return impossible(
                    "a router that makes the change within 30 s. The change still waits, and `hearth status` says why",
                );
            }
            tokio::time::sleep(CHANGE_POLL).await;
        }
        Ok(())
    }
}
