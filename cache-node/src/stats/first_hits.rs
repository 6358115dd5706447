//! `stats first_hits KEYS SECONDS`, with which a router takes up to `KEYS` [first hits](crate::first_hits) off the list,
//! and sets its period. Each line is `STAT hit key=KEY`, percent-encoded.

use bytes::BytesMut;

use crate::node::Node;
use crate::watch::percent_encode;

/// The most keys in one reply.
const KEYS_MAX: usize = 256;

/// Returns `false` if the arguments are wrong, or if `-X` forbids lists of keys.
pub(crate) fn first_hits<'w>(node: &Node, words: impl Iterator<Item = &'w [u8]>, out: &mut BytesMut) -> bool {
    let mut numbers = words.map(|word| str::from_utf8(word).ok()?.parse::<u32>().ok());
    let (Some(Some(keys)), Some(Some(period_seconds))) = (numbers.next(), numbers.next()) else {
        return false;
    };
    if !node.config.dump_enabled {
        return false;
    }
    for key in node.first_hits.take(KEYS_MAX.min(keys as usize), period_seconds) {
        out.extend_from_slice(b"STAT hit key=");
        percent_encode(out, &key);
        out.extend_from_slice(b"\r\n");
    }
    true
}
