//! Counts for backpressure. Requests beyond a server's in-flight limits are rejected, so it is better to
//! pause a fast client, as memcached would, and lose nothing. This matters for large values and for `noreply`
//! requests, which the client's reply queue does not limit.

use crate::wire::ids::ClientId;

/// Unsent bytes for one server above which clients with large requests are paused.
pub(super) const UNSENT_MAX_BYTES: usize = 8 * 1024 * 1024;
/// A client with less buffered input than this is not paused for a full send buffer.
pub(crate) const LARGE_REQUEST_BYTES: usize = 64 * 1024;
/// Requests with `noreply` may take up only a part of a server's in-flight limit: the limit divided by this
/// number.
pub(super) const SILENT_PART: usize = 4;

/// One worker's backpressure state.
#[derive(Debug, Default)]
pub(crate) struct Crowding {
    /// Whether some server has more than [`UNSENT_MAX_BYTES`] of unsent data.
    pub is_full: bool,
    /// Number of in-flight requests whose replies are discarded.
    pub(super) silent: usize,
    pub(super) waiting: Vec<ClientId>,
}

impl Crowding {
    /// Records a queued request. `unsent` is the new size of the server's send buffer.
    #[inline]
    pub(super) fn queued(&mut self, unsent: usize, is_silent: bool) {
        self.is_full |= unsent > UNSENT_MAX_BYTES;
        self.silent += usize::from(is_silent);
    }

    /// Records that a request whose reply is discarded has completed or failed.
    pub(super) fn silent_ended(&mut self) {
        self.silent = self.silent.saturating_sub(1);
    }
}
