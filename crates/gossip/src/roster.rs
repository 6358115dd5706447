//! The member list for operators: each member's state, since when, and which member reported it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use foca::State;
use tracing::{info, warn};

use crate::member::Gossip;
use crate::node::Node;

/// A member's last known state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    Alive,
    /// The member missed a probe and has a short time to refute the suspicion.
    Suspected,
    /// The member will stop soon but still serves requests.
    Leaving,
    /// The member timed out, or announced that it stopped.
    Gone,
}

impl Standing {
    /// All states, in the order of their metric labels.
    pub const ALL: [Self; 4] = [Self::Alive, Self::Suspected, Self::Leaving, Self::Gone];

    /// The state's name in metrics and the admin API.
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
    /// The member's gossip address.
    pub address: SocketAddr,
    /// The address of the member's cache server. `None` for a router.
    pub server: Option<SocketAddr>,
    pub standing: Standing,
    /// When the member entered this state, in Unix time.
    pub since: Duration,
    /// The member that reported this state. `None` if we detected it ourselves.
    pub told_by: Option<SocketAddr>,
    /// The round-trip time, estimated from network coordinates.
    pub round_trip: Option<Duration>,
}

/// All members except this one.
#[derive(Debug, Default)]
pub(crate) struct Roster(BTreeMap<SocketAddr, GossipPeer>);

impl Roster {
    /// Applies and logs membership changes, and returns whether there were any. `told_by` is the sender of
    /// the packet that caused them.
    pub(crate) fn update(&mut self, gossip: &Gossip, told_by: Option<SocketAddr>, unix: Duration) -> bool {
        let mut has_changed = false;
        for member in gossip.others() {
            let node = member.id();
            let address = member.id().address();
            let server = node.server();
            let standing = Standing::of(node, member.state());
            let known = self.0.get(&address);
            if known.is_some_and(|known| known.standing == standing && known.server == server) {
                continue;
            }
            has_changed = true;
            let source = told_by.unwrap_or_else(|| gossip.me().address());
            let was = known.map(|known| known.standing);
            match (was, standing, server) {
                (None, Standing::Gone, _) => {}
                (Some(Standing::Leaving), Standing::Gone, Some(server)) => info!(%server, "member left"),
                (_, Standing::Gone, Some(server)) => warn!(%server, told_by = %source, "member gone"),
                (_, Standing::Leaving, Some(server)) => info!(%server, "member leaves"),
                (None | Some(Standing::Gone), _, Some(server)) => {
                    info!(%server, told_by = %source, "member there");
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

    /// The member list, with current round-trip estimates.
    pub(crate) fn peers(&self, gossip: &Gossip) -> Vec<GossipPeer> {
        let with_round_trip = |member: &GossipPeer| GossipPeer {
            round_trip: gossip.round_trip(member.address),
            ..member.clone()
        };
        self.0.values().map(with_round_trip).collect()
    }
}
