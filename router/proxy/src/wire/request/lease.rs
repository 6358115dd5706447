//! The requests with which a router takes the lease to write a key, in a pool with replicas, and waits in line for it.
//!
//! A `cache-node` keeps the lease under a [token](protocol::token). On other servers it is an empty item with the flags of a
//! placeholder, so that no router copies it or shows it to a client. Both kinds are renewed and ended in the same way.

use std::num::NonZeroU64;

use bytes::{Bytes, BytesMut};
use invalidation::lease_of;
pub(crate) use protocol::stage::LEASE_TTL;
use protocol::stage::Step;
use protocol::token::{Guard, Token};

use super::{CLAIM_FLAGS, Op, OwnedRequest, ReplyFormat};

/// Appends the request of `OwnedRequest::ask_for_lease`.
pub fn write_ask_for_lease(wire: &mut BytesMut, key: &[u8]) {
    wire.extend_from_slice(format!("me {}\r\n", lease_of(key)).as_bytes());
}

/// All routers must agree on this name.
fn line_of(key: &[u8]) -> String {
    lease_of(key) + ".line"
}

impl OwnedRequest {
    /// A request for the item `name`, which goes over the connection of this request's key. As a touch, it leaves no
    /// pending delete if it fails.
    fn for_lease(&self, name: Bytes, expect: ReplyFormat, wire: impl Into<Bytes>) -> Self {
        Self {
            op: Op::Touch,
            key: name,
            expect,
            wire: wire.into(),
            note: Bytes::new(),
            ..self.clone()
        }
    }

    pub(crate) fn take_lease(&self) -> Self {
        let name = lease_of(&self.key);
        let seconds = LEASE_TTL.as_secs();
        let wire = format!("ms {name} 0 ME F{CLAIM_FLAGS} T{seconds} c\r\n\r\n");
        self.for_lease(name.into(), ReplyFormat::MetaSet, wire)
    }

    /// Takes the lease under a token. Called on the result of [`Self::take_lease`], like the next two.
    pub(crate) fn take_token(&self, token: Token, floor: u64) -> Self {
        let mut wire = BytesMut::new();
        Step::Take { token, floor }.encode(&mut wire, &self.key);
        self.for_lease(self.key.clone(), ReplyFormat::MetaSet, wire)
    }

    pub(crate) fn renew_lease(&self) -> Self {
        let wire = format!("touch {} {}\r\n", self.key.escape_ascii(), LEASE_TTL.as_secs());
        self.for_lease(self.key.clone(), ReplyFormat::Touch, wire)
    }

    pub(crate) fn end_lease(&self, cas: u64) -> Self {
        let wire = format!("md {} C{cas}\r\n", self.key.escape_ascii());
        self.for_lease(self.key.clone(), ReplyFormat::MetaDelete, wire)
    }

    /// Appends the guard that goes before this request if it has a token.
    pub(super) fn write_guard(&self, id: NonZeroU64, out: &mut BytesMut) {
        let lease = lease_of(&self.key);
        let guard = Guard {
            id: id.get(),
            lease: lease.as_bytes(),
        };
        guard.encode(out);
    }

    /// Adds to the number that orders the routers which wait for the lease. Only a router that joins with 1 creates it.
    pub(crate) fn add_to_line(&self, number: u64) -> Self {
        let name = line_of(&self.key);
        let seconds = LEASE_TTL.as_secs();
        let wire = match number {
            0 => format!("ma {name} D0 v\r\n"),
            1 => format!("ma {name} N{seconds} J1 T{seconds} v\r\n"),
            _ => format!("ma {name} D{number} T{seconds} v\r\n"),
        };
        self.for_lease(name.into(), ReplyFormat::MetaArith, wire)
    }

    pub(crate) fn delete_line(&self) -> Self {
        let name = line_of(&self.key);
        let wire = format!("md {name}\r\n");
        self.for_lease(name.into(), ReplyFormat::MetaDelete, wire)
    }

    /// Asks whether some router has the lease. Unlike `mg`, `me` counts as no miss at the server.
    pub(crate) fn ask_for_lease(&self) -> Self {
        let name = lease_of(&self.key);
        let wire = format!("me {name}\r\n");
        self.for_lease(name.into(), ReplyFormat::MetaPeek, wire)
    }
}
