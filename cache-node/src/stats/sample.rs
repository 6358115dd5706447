//! The groups of `stats` with which routers read the node's sample of keys. memcached has none of them. Hashes and
//! notes are hexadecimal, and no key is shown.
//!
//! ```text
//! stats findings HASH…              STAT findings 305…   one digit for each hash: what its last miss has found
//! stats sample SINCE LEVEL PLACE    STAT now TICK, then STAT HASH NOTE for each key that was written since.
//!                                   STAT next PLACE says where to go on
//! ```

use bytes::BytesMut;
use miss_reason::{KeyHash, Tick};

use super::lines::Lines;
use crate::node::Node;

/// The most notes in one reply, which then has 80 KiB.
const NOTES_MAX: usize = 2048;

fn number(word: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(word).ok()?, 16).ok()
}

/// Answers `stats findings` or `stats sample`. Returns false if the arguments are wrong.
pub(crate) fn sample<'w>(
    node: &Node,
    group: &[u8],
    words: impl Iterator<Item = &'w [u8]>,
    out: &mut BytesMut,
) -> bool {
    let Some(numbers) = words.map(number).collect::<Option<Vec<u64>>>() else {
        return false;
    };
    let sample = &node.miss_reasons.sample;
    let mut lines = Lines::new(out);
    let small = |number| u32::try_from(number).unwrap_or(u32::MAX);
    match (group, &numbers[..]) {
        (b"findings", [_, ..]) => {
            let digit = |bits: &u64| char::from(b'0' + sample.finding(KeyHash::from_bits(*bits)) as u8);
            lines.line("findings", String::from_iter(numbers.iter().map(digit)));
        }
        (b"sample", &[since, level, first]) => {
            let now = node.miss_reasons.tick(node.store.seconds(node.now()));
            lines.line("now", format_args!("{:x}", now.0));
            let mut changes = sample.changes(Tick(small(since)), small(level), small(first) as usize);
            for (_, hash, note) in changes.by_ref().take(NOTES_MAX) {
                lines.line(&format!("{:x}", hash.bits()), format_args!("{:x}", note.bits()));
            }
            if let Some((place, ..)) = changes.next() {
                lines.line("next", format_args!("{place:x}"));
            }
        }
        _ => return false,
    }
    true
}
