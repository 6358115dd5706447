//! The list of members as operators read it: who is there, since when, and who says so.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use foca::State;
use tracing::{info, warn};

use crate::member::Gossip;
use crate::node::Node;

/// How a member does, as far as is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Alive,
    /// It did not answer, and has a moment to say that it is there.
    Suspected,
    /// It is about to end, and still answers.
    Leaving,
    /// It did not answer in time, or said that it ends.
    Gone,
}

impl Standing {
    /// All of them, in the order of their names in metrics.
    pub const ALL: [Self; 4] = [Self::Alive, Self::Suspected, Self::Leaving, Self::Gone];

    /// As operators call it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Suspected => "suspected",
            Self::Leaving => "leaving",
            Self::Gone => "gone",
        }
    }

    fn of(node: &Node, state: State) -> Self {
        match state {
            State::Down => Self::Gone,
            _ if node.is_leaving() => Self::Leaving,
            State::Suspect => Self::Suspected,
            State::Alive => Self::Alive,
        }
    }
}

/// Another member of the cluster, as this member sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GossipPeer {
    /// Where it gossips.
    pub address: SocketAddr,
    /// The server that it stands for; a router stands for none.
    pub server: Option<SocketAddr>,
    pub standing: Standing,
    /// Since when, in Unix time.
    pub since: Duration,
    /// The member that said so; none if we found out.
    pub told_by: Option<SocketAddr>,
    /// How long a packet takes there and back, as far as coordinates tell.
    pub round_trip: Option<Duration>,
}

/// Everybody but this member.
#[derive(Debug, Default)]
pub(crate) struct Roster(BTreeMap<SocketAddr, GossipPeer>);

impl Roster {
    /// Takes note of what has changed, and tells the log; whether anything has. `told_by` sent what changed it.
    pub(crate) fn update(&mut self, gossip: &Gossip, told_by: Option<SocketAddr>, unix: Duration) -> bool {
        let mut has_changed = false;
        for member in gossip.others() {
            let (node, address) = (member.id(), member.id().address());
            let (server, standing) = (node.server(), Standing::of(node, member.state()));
            let known = self.0.get(&address);
            if known.is_some_and(|known| known.standing == standing && known.server == server) {
                continue;
            }
            has_changed = true;
            let told = told_by.unwrap_or_else(|| gossip.me().address());
            let was = known.map(|known| known.standing);
            match (was, standing, server) {
                (None, Standing::Gone, _) => {}
                (Some(Standing::Leaving), Standing::Gone, Some(server)) => info!(%server, "member left"),
                (_, Standing::Gone, Some(server)) => warn!(%server, told_by = %told, "member gone"),
                (_, Standing::Leaving, Some(server)) => info!(%server, "member leaves"),
                (None | Some(Standing::Gone), _, Some(server)) => {
                    info!(%server, told_by = %told, "member there");
                }
                _ => {}
            }
            let member = GossipPeer {
                address,
                server,
                standing,
                since: unix,
                told_by,
                round_trip: None,
            };
            self.0.insert(address, member);
        }
        if self.0.len() > gossip.others().count() {
            has_changed = true;
            self.0
                .retain(|address, _| gossip.others().any(|member| member.id().address() == *address));
        }
        has_changed
    }

    /// The list, with how far away each is now.
    pub(crate) fn peers(&self, gossip: &Gossip) -> Vec<GossipPeer> {
        let with_round_trip = |member: &GossipPeer| GossipPeer {
            round_trip: gossip.round_trip(member.address),
            ..member.clone()
        };
        self.0.values().map(with_round_trip).collect()
    }
}
