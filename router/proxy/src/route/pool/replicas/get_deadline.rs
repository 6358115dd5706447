//! How long a get waits for a write that hides its item, or for a read lease. A backlog at the servers delays both, and
//! must not turn the item into a miss.

use std::time::Duration;

use servers::clock::Micros;

use crate::route::engine::TaskContext;
use crate::timeouts::SENDING_TIMEOUTS;

pub(super) struct GetDeadline {
    began: Micros,
    limit: Duration,
}

impl GetDeadline {
    pub(super) fn new(limit: Duration, cx: &TaskContext) -> Self {
        Self {
            began: cx.now(),
            limit,
        }
    }

    /// The limit counts from the end of the last backlog. That may be at another server, so the wait still ends.
    pub(super) fn has_passed(&self, cx: &TaskContext) -> bool {
        let limit = match cx.worker().has_seen_backlog(self.limit) {
            true => self.limit.saturating_mul(SENDING_TIMEOUTS),
            false => self.limit,
        };
        cx.now() >= self.began.after(limit)
    }
}
