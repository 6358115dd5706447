//! Connections to servers, with their in-flight requests and health.

mod backlog;
mod client_timeout;
mod closing;
pub mod connection;
pub mod error_replies;
mod greet;
mod idle;
mod key_counts;
mod late;
mod late_adds;
mod late_replies;
pub(crate) mod open;
pub mod own_server;
pub(crate) mod queue;
mod receive;
mod second_tries;
mod timeouts;
mod waiting;
mod window;

pub(crate) use connection::ServerConnection;
pub(crate) use late::usual_delay;
pub(crate) use receive::Received;
pub(crate) use waiting::Standing;

use std::num::NonZeroU16;

use client::Tag;
use servers::clock::Micros;

use crate::wire::ids::{Attempt, PoolId, ReplyTo, Watcher};
use crate::wire::request::{Op, ReplyFormat};

/// The state of a sent request that is needed to handle its reply.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PendingRequest {
    pub to: ReplyTo,
    pub op: Op,
    pub expect: ReplyFormat,
    /// Whether the normal reply is suppressed (`noreply` or the meta flag `q`).
    pub quiet: bool,
    /// The route handle that must be notified if this get misses.
    pub watcher: Watcher,
    pub attempt: Attempt,
    /// Number of keys in the request line.
    pub keys: u16,
    /// How long it has waited in the router before it was sent.
    pub waited_us: u32,
    pub load: window::Load,
    /// Set if this write replaces an item that has a pending delete.
    pub overwrite: Option<NonZeroU16>,
}

impl PendingRequest {
    /// A request for one key that no route handle follows.
    #[inline]
    pub(crate) fn new(to: ReplyTo, op: Op, expect: ReplyFormat) -> Self {
        Self {
            to,
            op,
            expect,
            quiet: false,
            watcher: Watcher::NONE,
            attempt: Attempt::NONE,
            keys: 1,
            waited_us: 0,
            load: window::Load::default(),
            overwrite: None,
        }
    }

    /// The time from the request's arrival at its connection.
    #[inline]
    fn latency_us(&self, sent_at: Micros, now: Micros) -> u64 {
        now.0.saturating_sub(sent_at.0) + u64::from(self.waited_us)
    }

    /// For how many keys the reply may have a value.
    #[inline]
    const fn keys_read(&self) -> usize {
        if self.op.is_get() { self.keys as usize } else { 0 }
    }

    /// Whether a route handle must be told which of this get's keys missed.
    #[inline]
    pub(crate) fn is_watched(&self) -> bool {
        self.watcher != Watcher::NONE || self.attempt.pool != PoolId::NONE
    }
}

impl Tag for PendingRequest {
    fn expect(&self) -> ReplyFormat {
        self.expect
    }
}

/// A request that was queued for a server and awaits its reply.
pub(crate) type Entry = client::Entry<PendingRequest, Micros>;
