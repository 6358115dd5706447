//! What waits for one server, and since when. This module does no I/O.

use std::time::Duration;

use bytes::BytesMut;
use servers::clock::Micros;

use super::PendingRequest;
use super::client_timeout::ClientTimeout;
use super::queue::Queue;

#[derive(Debug)]
pub(super) struct Unsent {
    pub asked: PendingRequest,
    pub wire: BytesMut,
    pub note: Box<[u8]>,
    /// Whether it is a get that only its client needs.
    pub is_droppable: bool,
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub queue: Queue<Unsent>,
    /// When the queue was last found empty, and when a request last waited.
    pub began: Micros,
    pub grew: Micros,
    pub check_at: Micros,
    /// Whether gets of a pool with replicas have waited here.
    pub has_copies: bool,
    pub client_timeout: ClientTimeout,
}

impl Backlog {
    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.queue.len()
    }

    #[inline]
    pub(super) fn check_at(&self) -> Option<Micros> {
        (self.len() > 0).then_some(self.check_at)
    }

    /// Whether requests have been waiting for all of `span`.
    #[inline]
    pub(super) fn has_lasted(&self, span: Duration, now: Micros) -> bool {
        self.len() > 0 && self.began.after(span) <= now
    }
}
