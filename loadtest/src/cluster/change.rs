//! Changes the running cluster: adds, stops, restarts and flushes nodes, and updates the pool's server list.

use admin_api::change::Change;
use client::ReplyKind;
use protocol::{FlushAll, Request};

use super::node::{TIMEOUT, touch};
use super::proxy::{Passage, Proxy};
use super::start::end;
use super::{Body, Cluster, ClusterError, Node, Router, http};
use crate::access::Connection;
use crate::fleet::Fleet;

/// Whether a restarted node starts empty or with its previous items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Memory {
    Cold,
    /// The node restores the memory file that it saved (`cache-node --persist`).
    Warm,
}

impl Cluster {
    /// Adds a node outside the pool. Starts the node, unless it already runs externally.
    pub(crate) async fn start_node(&mut self, name: &str) -> Result<(), ClusterError> {
        let node = self.new_node(name).await?;
        self.nodes.push(node);
        Ok(())
    }

    async fn new_node(&mut self, name: &str) -> Result<Node, ClusterError> {
        let (address, body) = match self.elsewhere(name).map(str::to_owned) {
            Some(written) => (self.adopt(&written)?, Body::Elsewhere),
            None => self.bring_up(name, None).await?,
        };
        let relay = self.needs.relay.then(|| Proxy::start(address)).transpose();
        Ok(Node {
            name: name.to_owned(),
            address,
            relay: relay.map_err(|source| ClusterError::Node {
                node: name.to_owned(),
                source,
            })?,
            body,
        })
    }

    /// Starts an empty node under the name of this one. The old node runs until [`Self::stop_replaced`].
    pub(crate) async fn start_successor(&mut self, number: usize) -> Result<(), ClusterError> {
        let name = self.nodes[number].name.clone();
        *self.replacements.entry(name.clone()).or_default() += 1;
        let new = self.new_node(&name).await?;
        self.replaced
            .push(std::mem::replace(&mut self.nodes[number], new));
        Ok(())
    }

    pub(crate) async fn stop_replaced(&mut self) {
        for node in std::mem::take(&mut self.replaced) {
            end(node.body, false).await;
        }
    }

    /// Whether a router may still copy items from these nodes, or from one that was replaced. `hearth remove` and
    /// `hearth replace` wait as long.
    pub(crate) async fn still_needs(&self, leaving: &[usize]) -> Result<bool, ClusterError> {
        if let Some(members) = &self.members {
            return self.are_members_changing(members).await;
        }
        let nodes = leaving
            .iter()
            .map(|number| &self.nodes[*number])
            .chain(&self.replaced);
        let ours = nodes.filter(|node| !matches!(node.body, Body::Elsewhere | Body::Gone));
        let addresses: Vec<String> = ours.map(|node| format!("\"{}\"", node.front())).collect();
        let admins = self.routers.iter().filter_map(|router| router.admin);
        if !addresses.is_empty() {
            for admin in admins {
                let admin = admin.to_string();
                let token = self.admin_token.as_ref();
                // In this order, a change that is over cannot be one that has yet to begin.
                let topology = http::request("GET", &admin, "/topology", "", token).await?;
                let change = http::request("GET", &admin, "/change", "", token).await?;
                let change: serde_json::Value = serde_json::from_str(&change).unwrap_or_default();
                if change["phase"] != "steady" || addresses.iter().any(|address| topology.contains(address)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether a router is still moving keys.
    pub(crate) async fn is_changing(&self) -> Result<bool, ClusterError> {
        if let Some(members) = &self.members {
            return self.are_members_changing(members).await;
        }
        for admin in self.routers.iter().filter_map(|router| router.admin) {
            let change = http::request(
                "GET",
                &admin.to_string(),
                "/change",
                "",
                self.admin_token.as_ref(),
            )
            .await?;
            if serde_json::from_str::<Change>(&change).is_ok_and(|change| !change.is_over()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Sets a node's relay to hold, delay or pass its traffic.
    pub(crate) fn set_passage(&self, number: usize, passage: Passage) -> Result<(), ClusterError> {
        match &self.nodes[number].relay {
            Some(relay) => relay.set(passage),
            None => {
                return Err(ClusterError::Impossible {
                    action: "a partition",
                    needs: "a relay before the node",
                });
            }
        }
        Ok(())
    }

    /// Restarts a stopped node at its old address, either empty or with its saved memory file.
    pub(crate) async fn start_again(&mut self, number: usize, memory: Memory) -> Result<(), ClusterError> {
        let name = self.nodes[number].name.clone();
        let address = self.nodes[number].address;
        if memory == Memory::Cold {
            // The directory may not exist, because a killed node saves no memory file.
            let _ = std::fs::remove_dir_all(self.memory_directory(&name));
        }
        let (_, body) = self.bring_up(&name, Some(address)).await?;
        self.nodes[number].body = body;
        if let Some(members) = &self.members {
            members.until_ready(number).await?;
        }
        Ok(())
    }

    /// Shuts a node down gracefully.
    pub(crate) async fn stop_node(&mut self, number: usize) {
        end(std::mem::replace(&mut self.nodes[number].body, Body::Gone), false).await;
    }

    /// Kills a node without letting it drain.
    pub(crate) async fn kill_node(&mut self, number: usize) {
        end(std::mem::replace(&mut self.nodes[number].body, Body::Gone), true).await;
    }

    /// Sends `flush_all` to these nodes concurrently.
    pub(crate) async fn flush(&self, numbers: &[usize]) -> Result<(), ClusterError> {
        let nodes = numbers.iter().map(|number| (*number, ())).collect();
        let flush = Request::FlushAll(FlushAll {
            delay: None,
            noreply: false,
        });
        self.on_each(nodes, async |node, ()| {
            node.queue(&flush);
            node.expect(&[ReplyKind::Ok]).await
        })
        .await
    }

    /// Sends `touch` for each node's keys, to all nodes concurrently. Missing keys are ignored.
    pub(crate) async fn touch(
        &self,
        nodes: Vec<(usize, Vec<Vec<u8>>)>,
        exptime: i64,
    ) -> Result<(), ClusterError> {
        self.on_each(nodes, async |node, keys| touch(node, &keys, exptime).await)
            .await
    }

    async fn on_each<T>(
        &self,
        nodes: Vec<(usize, T)>,
        act: impl AsyncFn(&mut Connection, T) -> std::io::Result<()>,
    ) -> Result<(), ClusterError> {
        let acts = nodes.into_iter().map(|(number, argument)| {
            let node = &self.nodes[number];
            let act = &act;
            async move {
                let done =
                    async { act(&mut self.endpoint(node.address).connect(TIMEOUT).await?, argument).await };
                done.await.map_err(|source| ClusterError::Node {
                    node: node.name.clone(),
                    source,
                })
            }
        });
        crate::cluster::together(acts).await
    }

    /// Sets each router's pool to the fleet's current members. Returns once the routers use the new list.
    pub(crate) async fn set_pool(&self, fleet: &Fleet) -> Result<(), ClusterError> {
        if let Some(members) = &self.members {
            return self.set_members(members, fleet).await;
        }
        let server = |number: usize| {
            let node = &self.nodes[number];
            let mut server = serde_json::json!({"name": node.name, "address": node.front().to_string()});
            if let Some(zone) = fleet.listed_zone(number) {
                server["zone"] = zone.into();
            }
            server
        };
        let servers: Vec<_> = fleet.members().into_iter().map(server).collect();
        // `force` allows removing any number of servers at once.
        let mut body = serde_json::json!({"pool": "main", "servers": servers, "force": true});
        if !fleet.replicated {
            body["hash"] = fleet.hash.to_string().into();
        }
        for router in &self.routers {
            self.ask(router, "/topology", &body.to_string()).await?;
        }
        Ok(())
    }

    /// Posts an admin request to a router and waits for the reply.
    pub(super) async fn ask(&self, router: &Router, path: &str, body: &str) -> Result<(), ClusterError> {
        let Some(admin) = router.admin else {
            return Err(ClusterError::Impossible {
                action: "a change of the pool",
                needs: "the router's admin address",
            });
        };
        http::request("POST", &admin.to_string(), path, body, self.admin_token.as_ref()).await?;
        Ok(())
    }

    /// Stops all routers and nodes that we started, routers first.
    pub(crate) async fn shutdown(mut self) {
        for router in self.routers.drain(..) {
            end(router.body, false).await;
        }
        let mut endings = tokio::task::JoinSet::new();
        for node in self.nodes.drain(..).chain(self.replaced.drain(..)) {
            endings.spawn(end(node.body, false));
        }
        while endings.join_next().await.is_some() {}
    }
}
