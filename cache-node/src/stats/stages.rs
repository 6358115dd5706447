//! `stats stages`, with which a router finds the staged writes that it must recover. Each line is `STAT stage key=KEY`,
//! percent-encoded.

use bytes::BytesMut;
use protocol::stage::LEASE_TTL;

use crate::node::Node;
use crate::watch::percent_encode;

/// The most keys in one reply.
const KEYS_MAX: usize = 256;

/// Lists the keys whose stages have outlasted a lease.
pub(super) fn overdue(node: &Node, out: &mut BytesMut) {
    for key in node.staged_keys(LEASE_TTL).iter().take(KEYS_MAX) {
        out.extend_from_slice(b"STAT stage key=");
        percent_encode(out, key);
        out.extend_from_slice(b"\r\n");
    }
}
