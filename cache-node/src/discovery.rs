//! `config get cluster`, by which clients of ElastiCache find the servers of a cluster: this node, and the members that it
//! knows by gossip.
//!
//! A client takes a list over when its version is larger than the one it has. The version is the second in which this
//! node last saw the list change, so that it never falls, also after a restart.

use std::fmt::Write as _;
use std::net::SocketAddr;

use bytes::BytesMut;
use gossip::{GossipPeer, Standing};
use parking_lot::Mutex;

/// How long a node that has just started may know nobody of its cluster, seconds. A client that took over the list of
/// such a node would lose all others.
const JOINING_SECONDS: u64 = 15;

/// The list that was told last, and its version.
#[derive(Debug, Default)]
pub(crate) struct Discovery(Mutex<(Vec<SocketAddr>, u64)>);

/// What a node knows when a client asks.
#[derive(Debug)]
pub(crate) struct View<'a> {
    /// This node, as the client reaches it.
    pub(crate) own: Option<SocketAddr>,
    /// The others of its cluster; `None` if it is in none.
    pub(crate) members: Option<&'a [GossipPeer]>,
    /// Seconds since the node started.
    pub(crate) uptime: u64,
    /// Unix time in seconds.
    pub(crate) now: u64,
}

impl Discovery {
    pub(crate) fn answer(&self, view: &View<'_>, out: &mut BytesMut) {
        let servers = servers_of(view.members.unwrap_or_default());
        if view.members.is_some() && servers.is_empty() && view.uptime < JOINING_SECONDS {
            out.extend_from_slice(
                b"SERVER_ERROR this node is joining its cluster; ask again in a few seconds\r\n",
            );
            return;
        }
        let version = self.version(&servers, view.now);
        out.extend_from_slice(reply(version, view.own.into_iter().chain(servers)).as_bytes());
    }

    /// The version of this list: the present second, or one more than the last version, if it is another list.
    fn version(&self, servers: &[SocketAddr], now: u64) -> u64 {
        let mut told = self.0.lock();
        if told.1 == 0 || told.0 != servers {
            *told = (servers.to_vec(), now.max(told.1 + 1));
        }
        told.1
    }
}

/// The servers among the members that can be used, in order.
fn servers_of(members: &[GossipPeer]) -> Vec<SocketAddr> {
    let usable = members
        .iter()
        .filter(|member| matches!(member.standing, Standing::Alive | Standing::Suspected));
    let mut servers: Vec<SocketAddr> = usable.filter_map(|member| member.server).collect();
    servers.sort_unstable();
    servers.dedup();
    servers
}

/// The version on a line, then `HOST|IP|PORT` of each server.
fn reply(version: u64, servers: impl Iterator<Item = SocketAddr>) -> String {
    let mut servers: Vec<SocketAddr> = servers.collect();
    // The same order from every node.
    servers.sort_unstable();
    servers.dedup();
    let mut told = format!("{version}\n");
    for (number, server) in servers.iter().enumerate() {
        let blank = if number == 0 { "" } else { " " };
        let ip = server.ip().to_canonical();
        // Writing to memory cannot fail.
        let _infallible = write!(told, "{blank}{ip}|{ip}|{}", server.port());
    }
    told.push('\n');
    format!("CONFIG cluster 0 {}\r\n{told}\r\nEND\r\n", told.len())
}

#[cfg(test)]
mod tests {
    use super::{Discovery, View, reply};
    use bytes::BytesMut;
    use std::net::SocketAddr;

    fn server(port: u16) -> SocketAddr {
        ([10, 0, 0, 1], port).into()
    }

    #[test]
    fn the_version_grows_with_each_change_and_over_a_restart() {
        let discovery = Discovery::default();
        assert_eq!(discovery.version(&[], 1000), 1000);
        assert_eq!(discovery.version(&[], 1005), 1000);
        assert_eq!(discovery.version(&[server(1)], 1005), 1005);
        assert_eq!(discovery.version(&[server(2)], 1005), 1006);
        // The clock was set back.
        assert_eq!(discovery.version(&[server(1)], 900), 1007);
        assert_eq!(Discovery::default().version(&[server(1)], 2000), 2000);
    }

    #[test]
    fn the_reply_has_its_length_and_every_server_once_in_order() {
        let told = reply(7, [server(2), server(1), server(2)].into_iter());
        assert_eq!(
            told,
            "CONFIG cluster 0 42\r\n7\n10.0.0.1|10.0.0.1|1 10.0.0.1|10.0.0.1|2\n\r\nEND\r\n"
        );
    }

    #[test]
    fn a_node_that_has_just_started_does_not_answer_for_a_cluster_that_it_does_not_know() {
        let answer = |members, uptime| {
            let mut out = BytesMut::new();
            let view = View {
                own: Some(server(1)),
                members,
                uptime,
                now: 1000,
            };
            Discovery::default().answer(&view, &mut out);
            String::from_utf8(out.to_vec()).unwrap()
        };
        assert!(answer(Some(&[]), 3).starts_with("SERVER_ERROR"));
        assert!(answer(Some(&[]), 20).contains("\n10.0.0.1|10.0.0.1|1\n"));
        assert!(answer(None, 0).starts_with("CONFIG cluster 0 "));
    }
}
