//! The writes that end their key's pending delete if the server stores them. This module does no I/O.

use std::num::NonZeroU16;

use ahash::AHashMap;
use invalidation::Overwrite;

/// Names an overwrite in its [`PendingRequest`](crate::upstream::PendingRequest).
type Ticket = NonZeroU16;

#[derive(Default)]
pub(crate) struct Overwrites {
    open: AHashMap<Ticket, Overwrite>,
    last: u16,
}

impl Overwrites {
    /// Returns `None` if too many are under way. The pending delete then stays.
    pub(crate) fn begin(&mut self, overwrite: Overwrite) -> Option<Ticket> {
        self.last = self.last.wrapping_add(1);
        let ticket = Ticket::new(self.last).filter(|ticket| !self.open.contains_key(ticket))?;
        self.open.insert(ticket, overwrite);
        Some(ticket)
    }

    pub(crate) fn end(&mut self, ticket: Ticket) -> Option<Overwrite> {
        self.open.remove(&ticket)
    }
}
