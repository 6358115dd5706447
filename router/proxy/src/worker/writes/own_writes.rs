//! Finds a worker's [open write](super::open_writes) when its reply comes. This module does no I/O.

use std::sync::Arc;

use ahash::AHashMap;
use servers::clock::Micros;
use servers::server::Server;

use super::open_writes::Ticket;
use super::refused_writes::Refused;
use crate::wire::ids::{ClientId, ReplyTo};

/// The open writes of one worker, by the recipients of their replies.
#[derive(Default)]
pub(crate) struct OwnWrites {
    pub by_recipient: AHashMap<u128, OwnWrite>,
    /// Those that have already waited a whole timeout for a silent server, with that server.
    pub silent_servers: AHashMap<u128, Arc<Server>>,
    pub last_unread: u32,
}

pub(crate) struct OwnWrite {
    pub ticket: Ticket,
    /// When it arrived, in the microseconds of the process.
    pub began_us: u64,
    /// The client, unless it waits for no reply.
    pub awaited_by: Option<ClientId>,
    pub is_held: bool,
    /// See [`Requester::resent_at`](crate::route::engine::requester::Requester::resent_at).
    pub resent_at: Option<Micros>,
    /// Whether this is a delete with a cas unique, on which no route or migration relies.
    pub is_conditional_delete: bool,
    /// The refused write that needs no clean-up any more if this one is stored.
    pub replaces: Option<Box<Refused>>,
    /// The [owed](Refused::is_owed) delete that this write stands for, unless a member that was cut off forgets this write.
    pub follows_delete: Option<Box<Refused>>,
}

/// One number for each recipient of a client's write, because that is the cheapest to hash.
#[inline]
pub(crate) fn recipient(to: ReplyTo) -> Option<u128> {
    let (kind, id, number) = match to {
        ReplyTo::Client { id, seq } => (0, id.bits(), seq),
        ReplyTo::Unread { id, number } => (1, id.bits(), number),
        ReplyTo::Frame(id) => (2, id.bits(), 0),
        _ => return None,
    };
    Some(kind << 96 | u128::from(number) << 64 | u128::from(id))
}

impl OwnWrites {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.by_recipient.is_empty()
    }

    /// Whether the write that replies to `to` has already waited a whole timeout for `server`.
    #[inline]
    pub(crate) fn has_waited_for(&self, server: &Arc<Server>, to: impl FnOnce() -> ReplyTo) -> bool {
        !self.silent_servers.is_empty()
            && recipient(to()).and_then(|to| self.silent_servers.get(&to)) == Some(server)
    }

    #[inline]
    pub(crate) fn remove(&mut self, to: ReplyTo) -> Option<OwnWrite> {
        let to = recipient(to)?;
        if !self.silent_servers.is_empty() {
            self.silent_servers.remove(&to);
        }
        self.by_recipient.remove(&to)
    }

    pub(crate) fn get_mut(&mut self, to: ReplyTo) -> Option<&mut OwnWrite> {
        self.by_recipient.get_mut(&recipient(to)?)
    }
}
