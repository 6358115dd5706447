//! `stats conns`: lists the listening sockets and the client connections.

use std::net::SocketAddr;

use bytes::BytesMut;

use super::lines::Lines;
use crate::clients::{Client, Peer};
use crate::node::Node;
use crate::store::Seconds;

/// The clients of one piece of the reply.
const CLIENTS_AT_ONCE: usize = 64;

/// A listing in progress: the listeners, then the clients.
#[derive(Debug)]
pub(crate) struct Connections {
    /// The id of the requesting client.
    asking: i32,
    /// The next worker, and the next slot of its clients.
    worker: usize,
    slot: usize,
}

impl Connections {
    pub(crate) fn begin(node: &Node, asking: i32, out: &mut BytesMut) -> Self {
        for door in &node.listeners {
            Lines::with_prefix(out, format_args!("{}:", door.number))
                .line("addr", &door.address)
                .line("state", "conn_listening")
                .line("secs_since_last_cmd", node.uptime());
        }
        Self {
            asking,
            worker: 0,
            slot: 0,
        }
    }

    /// Lists the next few clients. Returns `false` after the last.
    pub(crate) fn go_on(&mut self, node: &Node, out: &mut BytesMut) -> bool {
        let now = node.store.seconds(node.now());
        let slots = self.slot..self.slot + CLIENTS_AT_ONCE;
        let clients = &node.workers[self.worker].clients;
        self.slot = slots.end;
        if !clients.for_each_in(slots, |_slot, client| connection(client, self.asking, now, out)) {
            self.worker += 1;
            self.slot = 0;
        }
        self.worker < node.workers.len()
    }
}

fn connection(client: &Client, asking: i32, now: Seconds, out: &mut BytesMut) {
    let mut lines = Lines::with_prefix(out, format_args!("{}:", client.number()));
    match client.peer() {
        Peer::Tcp { remote, local } => {
            lines
                .line("addr", tcp_name(remote))
                .line("listen_addr", tcp_name(local));
        }
        Peer::Unix { path } => {
            lines
                .line("addr", "unix:<AF 1>")
                .line("listen_addr", format_args!("unix:{}", path.display()));
        }
        Peer::Local => {
            lines.line("addr", "local").line("listen_addr", "local");
        }
    }
    if client.number() == asking {
        lines.line("state", "conn_parse_cmd");
    } else {
        lines.line("state", client.state());
    }
    lines.line("secs_since_last_cmd", client.silence(now));
}

/// Formats a TCP address for `stats conns`, with the prefix `tcp:` or `tcp6:`.
pub(crate) fn tcp_name(address: &SocketAddr) -> String {
    format!("{}:{address}", if address.is_ipv4() { "tcp" } else { "tcp6" })
}
