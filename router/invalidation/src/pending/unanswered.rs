//! Tracks keys whose write timed out and may still reach the server ("in doubt"). This module does no I/O.
//!
//! Deleting such a key is not enough, because the write can land after the delete. The key is not read until
//! the write has arrived or never will. Then it becomes a pending delete, unless a late reply has shown that
//! the write has changed nothing.
//!
//! ```text
//! Open ──reply, fence, or restart of the server──────────────────────▶ ended
//!   ├──quit──▶ Abandoned ──the server closes it, or fence────────────▶ ended
//!   └──reset─▶ Reset ──the server answers──▶ Quiet ──quiet period────▶ ended
//! ```

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::notices::statement::{LateWrites, Text};
use crate::pending::contents::Identity;

/// A write that has not arrived after this time counts as lost.
pub(crate) const LATE_MAX: Duration = Duration::from_secs(300);
/// How long the router waits for the reply to a timed-out write, once the server answers on other connections. It then
/// asks the server to close that connection, so that the write can no longer run.
pub(crate) const FENCE_AFTER: Duration = Duration::from_secs(1);

/// The state of a connection on which writes timed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Link {
    Open,
    /// The router no longer sends on the connection, but the server or a proxy may still have its requests in a
    /// buffer.
    Abandoned,
    /// The connection was reset. The server may still execute the requests that it has received.
    Reset,
    /// The server has answered since the connection was reset. The timed-out writes are assumed to be finished
    /// at this time.
    Quiet(Instant),
}

#[derive(Debug, Clone)]
pub(crate) struct Unanswered {
    pub writes: LateWrites,
    /// The server's process, if it is known.
    pub sent_to: Option<Identity>,
    /// The connection's number, and how many late replies it must deliver until these writes are answered.
    /// `None` for a connection of another process.
    pub place: Option<(u64, u64)>,
    /// The key of each write in the order of the replies, or `None` for one that has changed nothing. It is empty if
    /// this process does not read these replies.
    pub in_order: Vec<Option<Text>>,
    /// When the server first answered on another connection.
    pub server_answered_at: Option<Instant>,
    pub link: Link,
    pub since: Instant,
    pub since_unix: u64,
    /// The time after which these timed-out writes are assumed never to arrive.
    pub until: Instant,
    /// The first version of this router's announcement to other routers that includes these timed-out writes.
    pub announced_in: Option<u64>,
}

impl Unanswered {
    /// Restores timed-out writes from the state files, or takes them over from a router process that has ended.
    pub(crate) fn inherited(writes: LateWrites, since_unix: u64, now: Instant, now_unix: u64) -> Self {
        let age = Duration::from_secs(now_unix.saturating_sub(since_unix));
        Self {
            writes,
            sent_to: None,
            place: None,
            in_order: Vec::new(),
            server_answered_at: None,
            link: Link::Abandoned,
            since: now,
            since_unix,
            until: now + LATE_MAX.saturating_sub(age),
            announced_in: None,
        }
    }

    /// The keys that the writes may have changed.
    pub(crate) fn keys_to_delete(&self) -> BTreeSet<Text> {
        if self.in_order.is_empty() {
            return self.writes.keys.clone();
        }
        let written = self.in_order.iter().flatten();
        written.filter(|key| self.writes.have(&key.0)).cloned().collect()
    }

    /// Puts `key` in doubt if one of the writes has it. Returns whether that is new.
    pub(crate) fn doubt_key(&mut self, key: &Text) -> bool {
        self.in_order.iter().flatten().any(|written| written == key) && self.writes.keys.insert(key.clone())
    }

    fn awaits_replies(&self) -> bool {
        self.place.is_some() && matches!(self.link, Link::Open | Link::Abandoned)
    }

    /// When to fence the connection, if the server can do that.
    pub(crate) fn fence_at(&self) -> Option<Instant> {
        self.writes.connection.as_ref()?;
        match self.awaits_replies() {
            true => Some(self.server_answered_at? + FENCE_AFTER),
            false => Some(self.since),
        }
    }

    /// Whether a wait starts when the server next answers: for the replies before a fence, or for the writes of a
    /// connection that was reset and cannot be fenced.
    pub(crate) fn awaits_answer(&self) -> bool {
        match self.writes.connection {
            Some(_) => self.fence_at().is_none(),
            None => self.link == Link::Reset,
        }
    }

    pub(crate) fn note_answer(&mut self, now: Instant, quiet_period: Duration) {
        match self.writes.connection {
            Some(_) => self.server_answered_at = Some(now),
            None => self.link = Link::Quiet(now + quiet_period),
        }
    }

    pub(crate) fn is_over(&self, now: Instant) -> bool {
        self.until <= now || matches!(self.link, Link::Quiet(until) if until <= now)
    }
}
