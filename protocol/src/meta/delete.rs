//! The meta delete command, `md`.

use super::{Flags, MetaKey};
use crate::exptime::Exptime;

/// `md key flag*` (protocol.txt, "Meta Delete").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delete<'a> {
    /// The item's key.
    pub key: MetaKey<'a>,
    /// All flags in request order. The reply returns its flags in the same order.
    pub flags: Flags<'a>,
    /// `C`: delete the item only if it still has this cas unique.
    pub cas_compare: Option<u64>,
    /// `E`: the new cas unique, if the item is kept (`I` or `x`).
    pub cas_override: Option<u64>,
    /// `T`: the new expiry, if the item is kept.
    pub exptime: Option<Exptime>,
    /// `F`: the new client flags, if the item is kept without its value (`x`).
    pub client_flags: Option<u32>,
    /// `I`: keep the item, marked stale.
    pub invalidate: bool,
    /// `x`: remove the value but keep the item.
    pub remove_value: bool,
}
