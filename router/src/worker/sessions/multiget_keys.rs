//! The state of a multiget's keys: those being routed, and those left for later portions.

use protocol::{Exptime, KeysBuf};

use super::portion::Portion;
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

/// The keys of a long multiget that have not been answered yet. They include those of the portion in flight,
/// because the router may have to request some of them again.
#[derive(Debug)]
pub(crate) struct Rest {
    pub(in crate::worker) with_cas: bool,
    pub(in crate::worker) touch: Option<Exptime>,
    pub(in crate::worker) keys: KeysBuf,
    pub(in crate::worker) earlier: Option<Earlier>,
    /// The portion in flight, and the multiget that collects its values.
    pub(in crate::worker) asked: Option<(MultigetId, Portion)>,
}

/// The portions of a multiget that were requested before this one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Earlier {
    /// The reply slot of the first portion.
    pub(in crate::worker) seq: u32,
    pub(in crate::worker) has_hits: bool,
    /// The expected bytes per key of the next portion.
    pub(in crate::worker) key_bytes: usize,
    /// How many of the next keys were requested before, and are already counted as requests.
    pub(in crate::worker) repeated_keys: usize,
}

impl Rest {
    /// Whether the remaining keys are plain reads, which can be repeated.
    pub(crate) const fn only_reads(&self) -> bool {
        self.touch.is_none()
    }

    pub(crate) fn len_bytes(&self) -> usize {
        self.keys.as_keys().as_wire().len()
    }
}
