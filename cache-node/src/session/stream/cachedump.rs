//! `stats cachedump`, the old way to list keys, which some clients still use.

use bytes::BytesMut;

use super::{PIECE_BYTES, Scan, StreamProgress};
use crate::node::Node;
use crate::store::{Item, Seconds};

/// The size at which the reply ends, as in memcached.
const REPLY_BYTES: usize = 2 << 20;

/// A listing in progress.
#[derive(Debug)]
pub(crate) struct CacheDump {
    walk: Scan,
    /// The keys and the bytes that the reply may still have.
    keys_left: u64,
    bytes_left: usize,
}

impl CacheDump {
    pub(super) fn new(walk: Scan, keys_max: u64) -> Self {
        Self {
            walk,
            keys_left: keys_max,
            bytes_left: REPLY_BYTES,
        }
    }

    pub(super) fn go_on(&mut self, node: &Node, out: &mut BytesMut) -> StreamProgress {
        let Self {
            walk,
            keys_left,
            bytes_left,
        } = self;
        let epoch = node.store.unix_seconds(Seconds(0)).0;
        let write_line = |out: &mut BytesMut, key: &[u8], item: Item<'_>| {
            let is_text = key.iter().all(|byte| (0x21..0x7f).contains(byte));
            if !is_text || *keys_left == 0 || *bytes_left == 0 {
                return;
            }
            let before = out.len();
            out.extend_from_slice(b"ITEM ");
            out.extend_from_slice(key);
            out.extend_from_slice(b" [");
            protocol::encode::number(out, item.value.len() as u64);
            out.extend_from_slice(b" b; ");
            protocol::encode::number(out, item.expires.map_or(0, |at| epoch + u64::from(at.0)));
            out.extend_from_slice(b" s]\r\n");
            *keys_left -= 1;
            *bytes_left = bytes_left.saturating_sub(out.len() - before);
        };
        let more = walk.go_on(node, out, write_line, |out| out.len() >= PIECE_BYTES);
        StreamProgress::or_end(more && *keys_left > 0 && *bytes_left > 0, out)
    }
}
