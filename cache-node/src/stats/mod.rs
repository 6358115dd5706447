//! The `stats` command, with memcached's names, groups and units. Fields for features that this store lacks
//! (slab classes, LRU queues) report the nearest equivalent or zero.

mod classes;
mod connections;
mod first_hits;
mod flash;
mod forecast;
mod general;
mod lines;
mod sample;
mod settings;
mod stages;

use bytes::BytesMut;

pub(crate) use connections::{Connections, tcp_name};
pub(crate) use first_hits::first_hits;
pub(crate) use sample::sample;

use crate::node::Node;

/// Appends a stats group that does not depend on the requesting client. Returns `false` for an unknown group.
pub(crate) fn group(node: &Node, name: &[u8], out: &mut BytesMut) -> bool {
    match name {
        b"" => general::general(node, out),
        b"items" => classes::items(node, out),
        b"slabs" => classes::slabs(node, out),
        b"settings" => settings::settings(node, out),
        b"forecast" => forecast::forecast(node, out),
        b"stages" if node.has_stages() => stages::overdue(node, out),
        b"extstore" => {
            if let Some(tier) = &node.flash {
                flash::own(tier, &mut lines::Lines::new(out));
            }
        }
        _unknown => return false,
    }
    true
}
