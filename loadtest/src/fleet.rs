//! The clients' view of the cluster: the nodes, their pool membership and the owner of each key. Real and
//! simulated runs apply the same events to it. This module does no I/O.

use std::sync::Arc;

use placement::{HashKind, Owners, Placement, PlacementError, Server, Topology, hashed_part};

use crate::scenario::{ClusterSpec, Nodes, OnNodeDown, name_of, zone_name};
use crate::workload::keyspace::KeySpace;

/// Maximum number of nodes tried for a key during failover, including the key's owner.
pub(crate) const FAILOVER_TRIES: usize = 4;
/// Name of the spare (gutter) node, which takes over the keys of dead nodes.
const GUTTER: &str = "gutter";

/// A current or former cache node. It keeps its index in the fleet for the whole run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    pub name: String,
    /// Whether the node is currently a member of the pool.
    pub member: bool,
    /// The node is running and is not partitioned.
    pub reachable: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Fleet {
    pub nodes: Vec<Node>,
    pub hash: HashKind,
    /// The old pool, which serves the misses of the current pool during warm-up.
    pub behind: Vec<usize>,
    pub replicated: bool,
    pub copies: usize,
    pub zones: usize,
    pub on_node_down: OnNodeDown,
}

/// The nodes that hold each key in a pool with replicas.
#[derive(Debug)]
pub(crate) struct Holders {
    replicas: usize,
    /// A flat list with `copies` node indexes per key. If all keys are on the same nodes, those are listed
    /// once.
    nodes: Vec<u16>,
}

impl Holders {
    pub(crate) fn of(&self, key: u32) -> impl Iterator<Item = usize> {
        let first = key as usize * self.replicas % self.nodes.len();
        self.nodes[first..first + self.replicas]
            .iter()
            .map(|node| usize::from(*node))
    }
}

impl Fleet {
    /// Creates the fleet with the scenario's initial nodes, plus the gutter node if the scenario uses one.
    #[must_use]
    pub(crate) fn new(spec: &ClusterSpec) -> Self {
        let names: Vec<String> = match &spec.nodes {
            Nodes::Started(count) => (1..=*count).map(|number| format!("node{number}")).collect(),
            Nodes::Running(nodes) => nodes.iter().map(|text| name_of(text).to_owned()).collect(),
        };
        let node = |name, member| Node {
            name,
            member,
            reachable: true,
        };
        let spare = (spec.on_node_down == OnNodeDown::Gutter).then(|| node(GUTTER.to_owned(), false));
        Self {
            nodes: names
                .into_iter()
                .map(|name| node(name, true))
                .chain(spare)
                .collect(),
            hash: spec.hash,
            behind: Vec::new(),
            replicated: spec.replicated,
            copies: usize::try_from(spec.copies).unwrap_or(1),
            zones: usize::try_from(spec.zones).unwrap_or(1),
            on_node_down: spec.on_node_down,
        }
    }

    /// Adds a node outside the pool and returns its number. Pass `name` for a node that is already running.
    pub(crate) fn add(&mut self, name: Option<&str>) -> usize {
        let ours = self.nodes.iter().filter(|node| node.name != GUTTER).count();
        self.nodes.push(Node {
            name: name.map_or_else(|| format!("node{}", ours + 1), str::to_owned),
            member: false,
            reachable: true,
        });
        self.nodes.len() - 1
    }

    /// Returns the indexes of the pool's members, in server list order.
    #[must_use]
    pub(crate) fn members(&self) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|number| self.nodes[*number].member)
            .collect()
    }

    /// Returns the pool's members if each key is stored on several nodes, otherwise `None`.
    #[must_use]
    pub(crate) fn replicas(&self) -> Option<Vec<usize>> {
        (self.replicated || self.copies > 1).then(|| self.members())
    }

    #[must_use]
    pub(crate) fn zone(&self, number: usize) -> &'static str {
        zone_name(number % self.zones)
    }

    /// Returns a node's zone for the router's server list, or `None` unless there are several zones and
    /// replicas.
    #[must_use]
    pub(crate) fn listed_zone(&self, number: usize) -> Option<&'static str> {
        (self.copies > 1 && self.zones > 1).then(|| self.zone(number))
    }

    /// The nodes that hold each key, if there are several. The routers ask them in this order.
    #[must_use]
    pub(crate) fn holders(&self, keys: &KeySpace) -> Option<Holders> {
        let members = self.replicas()?;
        let short = |node: usize| u16::try_from(node).expect("at most a few dozen nodes");
        if self.replicated {
            let nodes: Vec<u16> = members.into_iter().map(short).collect();
            return Some(Holders {
                replicas: nodes.len(),
                nodes,
            });
        }
        let servers = members
            .iter()
            .map(|number| Server::new(self.nodes[*number].name.as_str()));
        let zones: Vec<_> = members.iter().map(|number| self.listed_zone(*number)).collect();
        let owners = Owners::new(&servers.collect::<Vec<_>>(), &zones, self.copies);
        let mut scratch = Vec::new();
        let nodes = (0..keys.len()).flat_map(|key| {
            let mut places = owners.of(hashed_part(keys.text(key, &mut scratch)), None);
            places.sort_by_key(|place| zones[*place] != Some(zone_name(0)));
            places
        });
        Some(Holders {
            replicas: self.copies.min(members.len()),
            nodes: nodes.map(|place| short(members[place])).collect(),
        })
    }

    /// Returns the index of the gutter node, if there is one.
    #[must_use]
    pub(crate) fn gutter(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.name == GUTTER)
    }

    #[must_use]
    pub(crate) fn topology(&self, members: &[usize]) -> Topology {
        Topology::new(
            self.hash,
            members
                .iter()
                .map(|number| Server::new(self.nodes[*number].name.as_str())),
        )
    }

    /// Returns, for each key, the index of the node that its requests go to. A pool with replicas looks like a
    /// single node to its clients.
    pub(crate) fn owners(&self, keys: &KeySpace) -> Result<Arc<[u16]>, PlacementError> {
        if self.replicas().is_some() {
            return Ok(vec![0; keys.len() as usize].into());
        }
        let members = self.members();
        let placement = Placement::new(&self.topology(&members))?;
        let away = |number: usize| !self.nodes[number].reachable;
        // The failover route's children are the whole pool first, then each of its nodes.
        let children = Topology::new(
            HashKind::Ch3,
            (0..=members.len()).map(|child| Server::new(child.to_string())),
        );
        let others = Placement::new(&children)?;
        let mut scratch = Vec::new();
        let owner = |key| {
            let text = keys.text(key, &mut scratch);
            let owner = members[placement.owner(text)];
            let owner = match self.on_node_down {
                OnNodeDown::Gutter if away(owner) => self.gutter().unwrap_or(owner),
                OnNodeDown::Failover if away(owner) => self.next(&others, &members, text).unwrap_or(owner),
                OnNodeDown::Miss | OnNodeDown::Eject | OnNodeDown::Failover | OnNodeDown::Gutter => owner,
            };
            u16::try_from(owner).expect("at most a few dozen nodes")
        };
        Ok((0..keys.len()).map(owner).collect())
    }

    /// Returns the first reachable node in the key's failover order. Like the router's `SaltedFailoverRoute`,
    /// it hashes the key with the salts 2, 3, … and tries each child once.
    fn next(&self, others: &Placement, members: &[usize], key: &[u8]) -> Option<usize> {
        let mut asked = vec![0];
        for salt in 2..=100_u32 {
            if asked.len() == FAILOVER_TRIES {
                break;
            }
            let salted = [hashed_part(key), salt.to_string().as_bytes()].concat();
            let child = others.owner_of_part(&salted);
            if asked.contains(&child) {
                continue;
            }
            asked.push(child);
            if self.nodes[members[child - 1]].reachable {
                return Some(members[child - 1]);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::Fleet;
    use crate::scenario::{ClusterSpec, OnNodeDown};
    use crate::workload::keyspace::KeySpace;
    use crate::workload::sizes::Distribution;

    #[test]
    fn keys_of_an_unreachable_node_go_to_the_other_nodes_or_the_gutter() {
        let keys = KeySpace::numbered(4_000, &Distribution::Fixed(8.0), &Distribution::Fixed(8.0), 1);
        for (on_node_down, takers) in [
            (OnNodeDown::Failover, &[0, 1, 3][..]),
            (OnNodeDown::Gutter, &[4]),
            (OnNodeDown::Miss, &[2]),
        ] {
            let mut fleet = Fleet::new(&ClusterSpec {
                on_node_down,
                ..ClusterSpec::default()
            });
            let before = fleet.owners(&keys).unwrap();
            fleet.nodes[2].reachable = false;
            let after = fleet.owners(&keys).unwrap();
            let mut taken = [0_u32; 5];
            for (before, after) in before.iter().zip(after.iter()) {
                assert!(*before == 2 || before == after, "{on_node_down:?}");
                taken[usize::from(*after)] += u32::from(*before == 2);
            }
            assert!(
                takers.iter().all(|node| taken[*node] > 200),
                "{on_node_down:?}: {taken:?}"
            );
            assert_eq!(
                takers.iter().map(|node| taken[*node]).sum::<u32>(),
                taken.iter().sum::<u32>()
            );
        }
    }
}
