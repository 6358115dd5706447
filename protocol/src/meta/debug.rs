//! The meta debug command, `me`.

use super::{Flags, MetaKey};

/// `me key [b]` (protocol.txt, "Meta Debug").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Debug<'a> {
    /// The item's key.
    pub key: MetaKey<'a>,
    /// All flags. Only `b` has an effect, and `key` already records it.
    pub flags: Flags<'a>,
}
