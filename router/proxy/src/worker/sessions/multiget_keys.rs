//! The state of a multiget's keys: those being routed, and those left for later portions.

use protocol::{Exptime, KeysBuf};

use crate::wire::ids::MultigetId;
use crate::wire::request::Op;

/// The multiget whose keys are being routed. Keys for the same server share one request line.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Batch {
    pub(in crate::worker) id: MultigetId,
    pub(in crate::worker) op: Op,
    pub(in crate::worker) touch: Option<Exptime>,
    /// The index, within the multiget, of the key that is being routed.
    pub(in crate::worker) key: u32,
}

/// The keys of a long multiget that have not been requested yet.
#[derive(Debug)]
pub(crate) struct Rest {
    pub(in crate::worker) with_cas: bool,
    pub(in crate::worker) touch: Option<Exptime>,
    pub(in crate::worker) keys: KeysBuf,
    pub(in crate::worker) earlier: Option<Earlier>,
}

/// The size that the servers expect of the replies to the request that is being routed.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Expected {
    pub len_bytes: usize,
    /// Whether one of the servers would need long for more.
    pub is_enough: bool,
    pub ignores_windows: bool,
}

/// The portions of a multiget that were requested before this one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Earlier {
    /// The reply slot of the first portion.
    pub(in crate::worker) seq: u32,
    pub(in crate::worker) has_hits: bool,
    /// Whether a server has failed to answer for a key. Small portions would then wait in vain, one after the other.
    pub(in crate::worker) has_failures: bool,
}

impl Rest {
    pub(crate) fn len_bytes(&self) -> usize {
        self.keys.as_keys().as_wire().len()
    }
}
