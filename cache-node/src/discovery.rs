//! `config get cluster`, the auto-discovery command of ElastiCache clients. The reply lists this node and the
//! members known by gossip.
//!
//! A client adopts a list only if its version is higher than the client's current one. The version is the
//! Unix time at which this node last saw the list change, so it never decreases, even after a restart.

use std::fmt::Write as _;
use std::net::SocketAddr;

use bytes::BytesMut;
use gossip::{GossipPeer, Standing};
use parking_lot::Mutex;

/// For this many seconds after startup, a node that knows no other member replies with an error. Otherwise a
/// client would adopt the incomplete list and drop all other servers.
const JOINING_SECONDS: u64 = 15;

/// The server list last sent to a client, and its version.
#[derive(Debug, Default)]
pub(crate) struct Discovery(Mutex<(Vec<SocketAddr>, u64)>);

/// The node's view of the cluster at the time of a request.
#[derive(Debug)]
pub(crate) struct View<'a> {
    /// This node's address as the client reaches it.
    pub(crate) own: Option<SocketAddr>,
    /// The other cluster members, or `None` if the node is not in a cluster.
    pub(crate) members: Option<&'a [GossipPeer]>,
    /// Seconds since the node started.
    pub(crate) uptime: u64,
    /// The current Unix time in seconds.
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

    /// Returns the version of this list. A changed list gets the current time or the last version plus one,
    /// whichever is higher.
    fn version(&self, servers: &[SocketAddr], now: u64) -> u64 {
        let mut last = self.0.lock();
        if last.1 == 0 || last.0 != servers {
            *last = (servers.to_vec(), now.max(last.1 + 1));
        }
        last.1
    }
}

/// The sorted server addresses of members that are alive or suspected.
fn servers_of(members: &[GossipPeer]) -> Vec<SocketAddr> {
    let usable = members
        .iter()
        .filter(|member| matches!(member.standing, Standing::Alive | Standing::Suspected));
    let mut servers: Vec<SocketAddr> = usable.filter_map(|member| member.server).collect();
    servers.sort_unstable();
    servers.dedup();
    servers
}

/// Formats the reply to `config get cluster`: a line with the list's version, then `HOST|IP|PORT` for each
/// server.
fn reply(version: u64, servers: impl Iterator<Item = SocketAddr>) -> String {
    let mut servers: Vec<SocketAddr> = servers.collect();
    // Sort the servers, so that every node returns the same order.
    servers.sort_unstable();
    servers.dedup();
    let mut text = format!("{version}\n");
    for (number, server) in servers.iter().enumerate() {
        let blank = if number == 0 { "" } else { " " };
        let ip = server.ip().to_canonical();
        // Writing to memory cannot fail.
        let _infallible = write!(text, "{blank}{ip}|{ip}|{}", server.port());
    }
    text.push('\n');
    format!("CONFIG cluster 0 {}\r\n{text}\r\nEND\r\n", text.len())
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
        // The version still grows when the system clock is set back.
        assert_eq!(discovery.version(&[server(1)], 900), 1007);
        assert_eq!(Discovery::default().version(&[server(1)], 2000), 2000);
    }

    #[test]
    fn the_reply_has_its_length_and_every_server_once_in_order() {
        let found = reply(7, [server(2), server(1), server(2)].into_iter());
        assert_eq!(
            found,
            "CONFIG cluster 0 42\r\n7\n10.0.0.1|10.0.0.1|1 10.0.0.1|10.0.0.1|2\n\r\nEND\r\n"
        );
    }

    #[test]
    fn a_new_node_returns_an_error_until_it_has_joined_its_cluster() {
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
