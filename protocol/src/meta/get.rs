//! The meta get command, `mg`.

use super::{Flags, MetaKey};
use crate::exptime::Exptime;

/// `mg key flag*` (protocol.txt, "Meta Get").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Get<'a> {
    /// The item's key.
    pub key: MetaKey<'a>,
    /// All flags in request order. The reply returns its flags in the same order.
    pub flags: Flags<'a>,
    /// `T`: on a hit the item gets this expiry.
    pub touch: Option<Exptime>,
    /// `N`: on a miss, create an empty item with this expiry and give the client the lease to fill it.
    pub vivify: Option<Exptime>,
    /// `R`: the client wins the right to refill an item with less than this many seconds left.
    pub recache: Option<i64>,
    /// `C`: omit the value from the reply if the item still has this cas unique.
    pub cas_compare: Option<u64>,
    /// `E`: the cas unique to assign to an item that the `N` flag creates on a miss.
    pub cas_override: Option<u64>,
}
