//! Reproduces how twemproxy sorts and names its servers before placing keys.

use crate::server::Server;

/// The servers in twemproxy's order, each with its position in our list. twemproxy ignores the configured
/// order and sorts by name length, then by name. Port 11211 is not part of the name.
pub(super) fn in_order(servers: &[Server]) -> impl Iterator<Item = (u32, &Server)> {
    let mut sorted: Vec<(u32, &Server)> = (0..).zip(servers).collect();
    sorted.sort_by_key(|(_, server)| {
        let name = without_default_port(&server.name);
        (name.len(), name)
    });
    sorted.into_iter()
}

/// The slots of twemproxy's `modula` distribution, as (server index, number of slots). Each server gets as many
/// consecutive slots as its weight.
pub(super) fn slots(servers: &[Server]) -> impl Iterator<Item = (u32, u32)> {
    in_order(servers).map(|(index, server)| (index, server.weight.whole().unwrap_or_default()))
}

/// `HOST:PORT`, or `HOST` alone on port 11211: the identity of a server in libmemcached and, after it, in twemproxy.
pub(super) fn without_default_port(name: &str) -> &str {
    name.strip_suffix(":11211").unwrap_or(name)
}
