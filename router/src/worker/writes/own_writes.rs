//! Finds a worker's [open write](super::open_writes) when its reply comes. This module does no I/O.

use ahash::AHashMap;

use super::open_writes::Ticket;
use super::refused_writes::Refused;
use crate::wire::ids::{ClientId, ReplyTo};

/// The open writes of one worker, by the recipients of their replies.
#[derive(Default)]
pub(crate) struct OwnWrites {
    pub by_recipient: AHashMap<u128, OwnWrite>,
    pub last_unread: u32,
}

pub(crate) struct OwnWrite {
    pub ticket: Ticket,
    /// The client, unless it waits for no reply.
    pub awaited_by: Option<ClientId>,
    pub is_held: bool,
    /// Whether this is a delete with a cas unique, on which no route or migration relies.
    pub is_conditional_delete: bool,
    /// The refused write that needs no clean-up any more if this one is stored.
    pub replaces: Option<Box<Refused>>,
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

    pub(crate) fn get_mut(&mut self, to: ReplyTo) -> Option<&mut OwnWrite> {
        self.by_recipient.get_mut(&recipient(to)?)
    }
}
