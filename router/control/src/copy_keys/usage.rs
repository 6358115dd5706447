//! The reads that pass the use of an item on to its copy, so that a full server evicts other items first.
//!
//! Both memcached and `cache-node` protect an item from its second read on. If the original is on a `cache-node`, the
//! reads also carry its exact use in their opaque token, which a `cache-node` takes over and other servers ignore.

use std::collections::BTreeMap;

use bytes::BytesMut;
use protocol::encode::meta;

use super::listed::Listed;
use proxy::wire::reply::Reply;
use proxy::wire::request::{ReplyFormat, begin_meta_get};

/// How often a copy that is in use is read.
pub(super) const READS: usize = 2;

/// The use of an original.
#[derive(Clone, Copy)]
pub(super) struct Usage {
    pub turns: Option<u64>,
    pub idle_seconds: Option<u64>,
}

/// The keys of a batch that are in use.
pub(super) type InUse<'k> = BTreeMap<&'k [u8], Usage>;

pub(super) fn in_use(items: &[Listed]) -> InUse<'_> {
    let mut found = InUse::new();
    for item in items.iter().filter(|item| item.is_in_use()) {
        let usage = Usage {
            turns: item.turns,
            idle_seconds: item.idle,
        };
        found.insert(&item.key, usage);
    }
    found
}

/// Appends a read of an item whose key comes from no list, so that its use is unknown. A `cache-node` answers the opaque
/// token with the item's turns, and other servers only say whether it was fetched.
pub(super) fn write_question(wire: &mut BytesMut, key: &[u8]) -> Option<ReplyFormat> {
    begin_meta_get(wire, key, b"tfcvuh")?;
    meta::flag_bytes(wire, b'O', b"hearth.turns");
    meta::end(wire);
    Some(ReplyFormat::MetaPeek)
}

impl Usage {
    /// Reads the reply to [`write_question`]. `None` if the key is not in use, or the read was another one.
    pub(super) fn in_reply(reply: &Reply) -> Option<Self> {
        let turns = reply.meta_flag(b'O');
        (turns.is_some() || reply.meta_flag(b'h') == Some(1)).then_some(Self {
            turns,
            idle_seconds: None,
        })
    }

    /// Appends one such read. A `cache-node` tells it from a client's hit by its flags.
    pub(super) fn write_read(self, wire: &mut BytesMut, key: &[u8]) -> Option<ReplyFormat> {
        begin_meta_get(wire, key, b"cfs")?;
        if let Some(turns) = self.turns {
            // A token has at most 31 bytes.
            let turns = u8::try_from(turns).unwrap_or(u8::MAX);
            let token = match self.idle_seconds.and_then(|seconds| u32::try_from(seconds).ok()) {
                Some(seconds) => format!("hearth.use.{turns}.{seconds}"),
                None => format!("hearth.use.{turns}"),
            };
            meta::flag_bytes(wire, b'O', token.as_bytes());
        }
        meta::end(wire);
        Some(ReplyFormat::MetaPeek)
    }
}
