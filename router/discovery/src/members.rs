//! Discovers servers by gossip. The router joins each gossip cluster that it takes servers from.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gossip::{GossipConfig, GossipPeer, Membership, Role, Standing, join};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::error::LookupError;
use super::round_trips::RoundTrips;
use super::table::{Answer, DiscoveredServer};

/// The first server list is used only after it is unchanged for this long, because members are discovered one
/// by one.
const QUIET: Duration = Duration::from_secs(1);

/// The settings with which this router joins gossip clusters.
#[derive(Debug, Clone, Default)]
pub struct Gossip {
    /// The cluster members to contact first, from `--gossip-seed`.
    pub seeds: Vec<String>,
    /// The cluster's shared secret from `--cluster-key`, or empty if there is none.
    pub key: Vec<u8>,
    /// The port on which this router accepts clients.
    pub port: u16,
    /// The table in which the router stores the round-trip times to servers that gossip estimates.
    pub round_trips: RoundTrips,
}

struct Joined {
    membership: Membership,
    /// The last server list that was returned.
    returned: Option<Answer>,
}

/// The clusters that this router is a member of, by name.
pub struct Clusters {
    gossip: Gossip,
    joined: Mutex<BTreeMap<String, Joined>>,
}

impl Clusters {
    pub(super) fn new(gossip: Gossip) -> Self {
        let joined = Mutex::default();
        Self { gossip, joined }
    }

    /// The servers of a cluster, which is joined on first use. After the first call, blocks until they
    /// change.
    pub(super) async fn members(&self, cluster: &str) -> Result<Answer, LookupError> {
        if self.gossip.seeds.is_empty() {
            return Err(LookupError::NotConfigured(
                "gossip+NAME needs --gossip-seed HOST:PORT, with the address of a member".to_owned(),
            ));
        }
        let (mut changes, returned) = {
            let mut joined = self.joined.lock();
            let joined = joined
                .entry(cluster.to_owned())
                .or_insert_with(|| self.join(cluster));
            (joined.membership.changes(), joined.returned.clone())
        };
        let ended = |_| format!("the cluster {cluster:?} is no longer asked for");
        let found = loop {
            let is_news = |members: &Arc<Vec<GossipPeer>>| {
                let found = servers(members);
                !found.is_empty() && returned.as_ref() != Some(&found)
            };
            let found = servers(&changes.wait_for(is_news).await.map_err(ended)?);
            if returned.is_some() {
                break found;
            }
            tokio::time::sleep(QUIET).await;
            if servers(&changes.borrow()) == found {
                break found;
            }
        };
        if let Some(joined) = self.joined.lock().get_mut(cluster) {
            joined.returned = Some(found.clone());
        }
        Ok(found)
    }

    fn join(&self, cluster: &str) -> Joined {
        let Gossip {
            seeds,
            key,
            port,
            round_trips,
        } = self.gossip.clone();
        let cluster = cluster.to_owned();
        let (membership, part) = join(GossipConfig {
            cluster,
            key,
            seeds,
            role: Role::Router(port),
        });
        // The gossip task need not be joined. It stops when the membership is dropped.
        tokio::spawn(part);
        tokio::spawn(estimate(membership.changes(), round_trips));
        Joined {
            membership,
            returned: None,
        }
    }

    /// Leaves all clusters that are not `wanted`.
    pub(super) fn keep(&self, wanted: impl Fn(&str) -> bool) {
        self.joined.lock().retain(|cluster, _| wanted(cluster));
    }

    /// Returns the name and membership of every gossip cluster that this router has joined.
    pub fn seen(&self) -> Vec<(String, Membership)> {
        let joined = self.joined.lock();
        joined
            .iter()
            .map(|(cluster, joined)| (cluster.clone(), joined.membership.clone()))
            .collect()
    }
}

/// Publishes the members' round-trip estimates until the membership ends.
async fn estimate(mut changes: watch::Receiver<Arc<Vec<GossipPeer>>>, round_trips: RoundTrips) {
    while changes.changed().await.is_ok() {
        let members = changes.borrow_and_update().clone();
        let members = members.iter();
        let measured = members.filter_map(|member| Some((member.server?.to_string(), member.round_trip)));
        round_trips.learn(measured);
    }
}

/// The cache servers among the members. A suspected server is included until it is declared gone.
fn servers(members: &[GossipPeer]) -> Answer {
    let there = members.iter().filter(|member| member.standing != Standing::Gone);
    Answer::members(there.filter_map(|member| {
        Some(DiscoveredServer {
            is_leaving: member.standing == Standing::Leaving,
            ..DiscoveredServer::at(member.server?.to_string())
        })
    }))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use gossip::{GossipPeer, Standing};

    use super::servers;

    #[test]
    fn a_suspicion_takes_no_server_away() {
        let member = |port: u16, standing| GossipPeer {
            address: ([10, 0, 0, 1], port + 10_000).into(),
            server: (port != 0).then(|| ([10, 0, 0, 1], port).into()),
            standing,
            since: Duration::ZERO,
            told_by: None,
            round_trip: None,
        };
        let members = [
            (1, Standing::Alive),
            (2, Standing::Suspected),
            (3, Standing::Gone),
            (0, Standing::Alive),
        ];
        let found = servers(&members.map(|(port, standing)| member(port, standing)));
        assert_eq!(found.describe(), ["10.0.0.1:1", "10.0.0.1:2"]);
    }
}
