//! The keys of a retrieval that are on their way to servers, and those that wait for it.

use protocol::{Exptime, KeysBuf};

use crate::wire::ids::MultigetId;
use crate::wire::request::Op;

/// The retrieval whose keys are being sent on their ways: those for one server share a line.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Batch {
    pub(super) id: MultigetId,
    pub(super) op: Op,
    pub(super) touch: Option<Exptime>,
    /// The key at hand.
    pub(super) key: u32,
}

/// The keys of a retrieval that are still to be asked for.
#[derive(Debug)]
pub(crate) struct Rest {
    pub(super) with_cas: bool,
    pub(super) touch: Option<Exptime>,
    pub(super) keys: KeysBuf,
}

impl Rest {
    /// Whether it changes nothing at the servers: nobody misses it when its client is gone.
    pub(crate) const fn only_reads(&self) -> bool {
        self.touch.is_none()
    }

    pub(crate) fn len_bytes(&self) -> usize {
        self.keys.as_keys().as_wire().len()
    }
}
