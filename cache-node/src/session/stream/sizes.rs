//! `stats sizes`: a histogram of item sizes in 32-byte steps, as in memcached. It is computed on demand by
//! scanning the store.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use bytes::BytesMut;
use protocol::binary::{Tag, encode};

use super::{Scan, StreamProgress};
use crate::node::Node;

const STEP_BYTES: u32 = 32;
/// The lines of one piece of the reply.
const LINES_AT_ONCE: usize = 256;

/// A size histogram in progress. It has one entry per distinct size, so the store's memory bounds it.
#[derive(Debug)]
pub(crate) struct Sizes {
    walk: Scan,
    counts: BTreeMap<u32, u64>,
    /// The request, if it came in the binary protocol.
    binary: Option<Tag>,
}

impl Sizes {
    pub(super) fn new(walk: Scan, binary: Option<Tag>) -> Self {
        let counts = BTreeMap::new();
        Self { walk, counts, binary }
    }

    pub(super) fn go_on(&mut self, node: &Node, out: &mut BytesMut) -> StreamProgress {
        let Self { walk, counts, binary } = self;
        let more = walk.go_on(
            node,
            counts,
            |counts, _key, item| {
                *counts.entry(item.size_bytes().div_ceil(STEP_BYTES)).or_default() += 1;
            },
            |_counts| false,
        );
        if more {
            return StreamProgress::More;
        }
        for (steps, count) in std::iter::from_fn(|| counts.pop_first()).take(LINES_AT_ONCE) {
            let size = u64::from(steps) * u64::from(STEP_BYTES);
            match *binary {
                Some(tag) => encode::stat(
                    out,
                    tag,
                    size.to_string().as_bytes(),
                    count.to_string().as_bytes(),
                ),
                // Writing to memory cannot fail.
                None => _ = write!(out, "STAT {size} {count}\r\n"),
            }
        }
        if let Some(tag) = *binary
            && counts.is_empty()
        {
            encode::done(out, tag, 0);
            return StreamProgress::Done;
        }
        StreamProgress::or_end(!counts.is_empty(), out)
    }
}
