//! Servers: the connection to each, what is under way on it, and what became of it.

mod closing;
pub(crate) mod connection;
mod idle;
mod open;
mod receive;
mod timeouts;

pub(crate) use connection::ServerConnection;
pub(crate) use receive::Received;

use client::Tag;
use servers::clock::Micros;

use crate::wire::ids::{ReplyTo, Watcher};
use crate::wire::request::{Op, ReplyFormat};

/// What has to be known of a request when its reply comes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PendingRequest {
    pub to: ReplyTo,
    pub op: Op,
    pub expect: ReplyFormat,
    /// Hides the ordinary answer from the client.
    pub quiet: bool,
    /// Who wants to know of misses.
    pub watcher: Watcher,
    /// The keys that one line asks for.
    pub keys: u16,
}

impl Tag for PendingRequest {
    fn expect(&self) -> ReplyFormat {
        self.expect
    }
}

/// A request under way.
pub(crate) type Entry = client::Entry<PendingRequest, Micros>;
