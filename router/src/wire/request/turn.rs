//! The requests with which a router takes the turn to write a key, in a pool with copies, and waits in line for it.
//!
//! The turn is an empty item with the flags of a claim, so that no router copies it or shows it to a client.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use invalidation::internal::turn_of;

use super::{CLAIM_FLAGS, Op, OwnedRequest, ReplyFormat};

/// The time to live of the item.
pub(crate) const TURN_LEASE: Duration = Duration::from_secs(2);

/// Appends the request of [`OwnedRequest::ask_for_turn`].
pub(crate) fn write_ask_for_turn(wire: &mut BytesMut, key: &[u8]) {
    wire.extend_from_slice(format!("me {}\r\n", turn_of(key)).as_bytes());
}

/// All routers must agree on this name.
fn line_of(key: &[u8]) -> String {
    turn_of(key) + ".line"
}

impl OwnedRequest {
    /// A request for the item `name`, which goes over the connection of this request's key. As a touch, it leaves no
    /// pending delete if it fails.
    fn for_turn(&self, name: Bytes, expect: ReplyFormat, wire: String) -> Self {
        Self {
            op: Op::Touch,
            key: name,
            expect,
            wire: wire.into(),
            note: Bytes::new(),
            ..self.clone()
        }
    }

    pub(crate) fn take_turn(&self) -> Self {
        let (name, seconds) = (turn_of(&self.key), TURN_LEASE.as_secs());
        let wire = format!("ms {name} 0 ME F{CLAIM_FLAGS} T{seconds} c\r\n\r\n");
        self.for_turn(name.into(), ReplyFormat::MetaSet, wire)
    }

    /// Called on the result of [`Self::take_turn`], like the next one.
    pub(crate) fn renew_turn(&self) -> Self {
        let wire = format!("touch {} {}\r\n", self.key.escape_ascii(), TURN_LEASE.as_secs());
        self.for_turn(self.key.clone(), ReplyFormat::Touch, wire)
    }

    pub(crate) fn end_turn(&self, cas: u64) -> Self {
        let wire = format!("md {} C{cas}\r\n", self.key.escape_ascii());
        self.for_turn(self.key.clone(), ReplyFormat::MetaDelete, wire)
    }

    /// Adds to the number that orders the routers which wait for the turn. Only a router that joins with 1 creates it.
    pub(crate) fn add_to_line(&self, number: u64) -> Self {
        let (name, seconds) = (line_of(&self.key), TURN_LEASE.as_secs());
        let wire = match number {
            0 => format!("ma {name} D0 v\r\n"),
            1 => format!("ma {name} N{seconds} J1 T{seconds} v\r\n"),
            _ => format!("ma {name} D{number} T{seconds} v\r\n"),
        };
        self.for_turn(name.into(), ReplyFormat::MetaArith, wire)
    }

    pub(crate) fn delete_line(&self) -> Self {
        let name = line_of(&self.key);
        let wire = format!("md {name}\r\n");
        self.for_turn(name.into(), ReplyFormat::MetaDelete, wire)
    }

    /// Asks whether some router has the turn. Unlike `mg`, `me` counts as no miss at the server.
    pub(crate) fn ask_for_turn(&self) -> Self {
        let name = turn_of(&self.key);
        let wire = format!("me {name}\r\n");
        self.for_turn(name.into(), ReplyFormat::MetaPeek, wire)
    }
}
