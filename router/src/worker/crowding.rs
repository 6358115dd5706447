//! What is on its way to servers has a limit, and a request beyond it is refused. A client that sends more than servers take should
//! rather wait, as it would before memcached: nothing it sends is lost then. That concerns large values, and requests without
//! replies, which no place in a client's queue limits.

use crate::wire::ids::ClientId;

/// Bytes that wait for one server to take them before clients with large requests wait.
pub(super) const UNSENT_MAX_BYTES: usize = 8 * 1024 * 1024;
/// Who sends less than that at a time does not wait.
pub(crate) const LARGE_REQUEST_BYTES: usize = 64 * 1024;
/// The part of what may be on its way to a server that requests without replies may take.
pub(super) const SILENT_PART: usize = 4;

/// The requests and clients of one worker that this is about.
#[derive(Debug, Default)]
pub(crate) struct Crowding {
    /// A server has not taken more than [`UNSENT_MAX_BYTES`].
    pub is_full: bool,
    /// Requests on their way whose replies are for nobody.
    pub(super) silent: usize,
    pub(super) waiting: Vec<ClientId>,
}

impl Crowding {
    /// A request has been queued for a server that has `unsent` bytes to take now.
    #[inline]
    pub(super) fn queued(&mut self, unsent: usize, is_silent: bool) {
        self.is_full |= unsent > UNSENT_MAX_BYTES;
        self.silent += usize::from(is_silent);
    }

    /// A request without a reply has been answered, or has failed.
    pub(super) fn silent_ended(&mut self) {
        self.silent = self.silent.saturating_sub(1);
    }
}
