//! The meta arithmetic command, `ma`.

use super::{Flags, MetaKey};
use crate::exptime::Exptime;

/// `ma key flag*` (protocol.txt, "Meta Arithmetic").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arith<'a> {
    /// The item's key.
    pub key: MetaKey<'a>,
    /// All flags in request order. The reply returns its flags in the same order.
    pub flags: Flags<'a>,
    /// `M`: whether to increment or decrement.
    pub mode: ArithMode,
    /// `D`: the amount to add or subtract. The default is 1.
    pub delta: u64,
    /// `J`: the initial value of an item that `N` creates. The default is 0.
    pub initial: u64,
    /// `N`: on a miss, create the item with this expiry.
    pub vivify: Option<Exptime>,
    /// `C`: change the number only if the item still has this cas unique.
    pub cas_compare: Option<u64>,
    /// `E`: the cas unique to assign to the item.
    pub cas_override: Option<u64>,
    /// `T`: the item's new expiry.
    pub exptime: Option<Exptime>,
}

/// The mode of `ma`, its `M` flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum ArithMode {
    /// Increment (mode `I` or `+`). The value wraps around at 2^64.
    #[default]
    Incr,
    /// Decrement (mode `D` or `-`). The value does not go below 0.
    Decr,
}
