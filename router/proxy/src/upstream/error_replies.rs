//! Decides whether `ERROR` or `CLIENT_ERROR` from a server means that it has missed a command. This module does no I/O.
//!
//! Only a reply that confirms a command counts as done. So these replies fail the request, as a timeout does, and the
//! routes need not know them. The exception is an error that the request has caused: it goes to the request's sender.

use crate::wire::request::ReplyFormat;

/// What runs at the other end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Peer {
    /// A `cache-node` or memcached.
    Cache,
    /// Another router. It records the writes that its own servers miss.
    Router,
    /// Any other proxy, which may lack commands, or a server that has not been identified yet.
    Other,
}

/// How memcached begins its complaints about a meta command. Which flags it takes depends on its version. The router
/// checks classic commands completely, so no server has a reason to refuse one.
const BAD_META_COMMAND: [&[u8]; 7] = [
    b"CLIENT_ERROR bad ",
    b"CLIENT_ERROR invalid ",
    b"CLIENT_ERROR duplicate flag",
    b"CLIENT_ERROR error decoding key",
    b"CLIENT_ERROR incorrect length",
    b"CLIENT_ERROR opaque token",
    b"CLIENT_ERROR options flags",
];
/// The reply of `memcached -F`.
const FLUSH_DISABLED: &[u8] = b"CLIENT_ERROR flush_all not allowed";

/// Whether the `reply` to a request that expects the format `expect` is such a failure.
pub fn is_failure(reply: &[u8], expect: ReplyFormat, peer: Peer) -> bool {
    let is_client_error = reply.starts_with(b"CLIENT_ERROR");
    if !is_client_error && !reply.starts_with(b"ERROR") || is_client_error && peer == Peer::Router {
        return false;
    }
    match expect {
        _ if expect.is_meta() && BAD_META_COMMAND.iter().any(|text| reply.starts_with(text)) => false,
        ReplyFormat::Store | ReplyFormat::Delete | ReplyFormat::MetaSet | ReplyFormat::MetaDelete => true,
        // Otherwise the router would conclude that the server has no meta commands, and write without leases.
        ReplyFormat::Version | ReplyFormat::MetaPeek | ReplyFormat::Touch => peer == Peer::Cache,
        ReplyFormat::Flush => peer == Peer::Cache && !reply.starts_with(FLUSH_DISABLED),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::Peer::{Cache, Other, Router};
    use super::ReplyFormat::{
        Arith, Delete, Flush, MetaDelete, MetaPeek, MetaSet, Retrieval, Store, Version,
    };
    use super::is_failure;

    #[test]
    fn an_error_fails_a_write_unless_the_request_has_caused_it() {
        for (reply, expect, peer, expected) in [
            ("ERROR", Delete, Cache, true),
            ("ERROR", MetaDelete, Router, true),
            ("CLIENT_ERROR bad command line format", Delete, Other, true),
            ("CLIENT_ERROR not now", Store, Other, true),
            ("CLIENT_ERROR not now", MetaSet, Cache, true),
            ("CLIENT_ERROR not now", Flush, Cache, true),
            ("ERROR", Version, Cache, true),
            ("ERROR", MetaPeek, Cache, true),
            ("ERROR", Version, Other, false),
            ("ERROR", Flush, Other, false),
            ("ERROR", Retrieval, Cache, false),
            ("CLIENT_ERROR invalid flag", MetaDelete, Cache, false),
            ("CLIENT_ERROR flush_all not allowed", Flush, Cache, false),
            (
                "CLIENT_ERROR cannot increment or decrement non-numeric value",
                Arith,
                Cache,
                false,
            ),
            (
                "CLIENT_ERROR the key is too long with its prefix",
                Store,
                Router,
                false,
            ),
            ("END", Retrieval, Cache, false),
            ("EXISTS", Store, Cache, false),
        ] {
            let found = is_failure(reply.as_bytes(), expect, peer);
            assert_eq!(found, expected, "{reply} for {expect:?} from {peer:?}");
        }
    }
}
