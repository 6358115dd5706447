//! Connections to servers, with their in-flight requests and health.

mod closing;
pub(crate) mod connection;
mod greet;
mod idle;
mod late;
mod open;
mod receive;
mod timeouts;
mod value_sizes;

pub(crate) use connection::ServerConnection;
pub(crate) use receive::Received;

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
}

impl PendingRequest {
    /// Whether a route handle must be told which of this get's keys missed.
    #[inline]
    fn is_watched(&self) -> bool {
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
