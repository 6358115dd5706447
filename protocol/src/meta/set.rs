//! The meta set command, `ms`.

use super::{Flags, MetaKey};
use crate::exptime::Exptime;

/// `ms key n flag*` and n bytes (protocol.txt, "Meta Set").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Set<'a> {
    /// The item's key.
    pub key: MetaKey<'a>,
    /// All flags in request order. The reply returns its flags in the same order.
    pub flags: Flags<'a>,
    /// The value to store, which may contain any bytes.
    pub data: &'a [u8],
    /// `F`: the client flags. The default is 0.
    pub client_flags: u32,
    /// `T`: the item's expiry; never if not given.
    pub exptime: Exptime,
    /// `M`: the storage mode, such as set, add or append.
    pub mode: SetMode,
    /// `C`: store the value only if the item still has this cas unique.
    pub cas_compare: Option<u64>,
    /// `E`: the cas unique to assign to the item.
    pub cas_override: Option<u64>,
    /// `N`: in append or prepend mode, create a missing item with this expiry.
    pub vivify: Option<Exptime>,
    /// `I`: if the cas unique in the `C` flag is lower than the item's, store the value anyway and mark it
    /// stale.
    pub invalidate: bool,
}

/// The mode of `ms`, its `M` flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum SetMode {
    /// Mode `S` (set): store the item unconditionally.
    #[default]
    Set,
    /// Mode `E` (add): store the item only if the key does not exist.
    Add,
    /// `A`: append the data to the item's value.
    Append,
    /// `P`: put the data before the item's value.
    Prepend,
    /// Mode `R` (replace): store the item only if the key exists.
    Replace,
}
