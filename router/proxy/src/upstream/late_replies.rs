//! Reads the replies to writes that have timed out, and reports them to the ledger. This module does no I/O.

use std::sync::Arc;

use bytes::{Buf as _, BytesMut};
use client::{ParsedReply, Pipeline};
use invalidation::NamedConnection;
use servers::clock::Micros;

use super::PendingRequest;
use super::late_adds::Owing;
use crate::wire::fate::{Event, Fate};
use crate::wire::reply::Kind;
use crate::wire::request::ReplyFormat;

/// Behind a longer reply, the replies of a closing connection are not examined.
const REPLY_MAX_BYTES: usize = 16 << 20;

impl PendingRequest {
    /// The `version` that goes before a meta command has the operation of that command, but stores nothing.
    pub(super) fn may_land_late(&self) -> bool {
        self.op.may_land_late() && self.expect != ReplyFormat::Version
    }
}

/// Notes the reply to the oldest request that has timed out on a connection.
pub(super) fn note(named: &mut NamedConnection, asked: &PendingRequest, kind: Kind) {
    if asked.may_land_late() {
        if kind == Kind::NotStored && Fate::of(asked.op, Event::NotStoredLate) == Fate::Forgotten {
            named.withdraw_oldest();
        }
        named.answered_late();
    }
}

/// The replies that a connection still owes which the router has given up.
pub(super) struct LateReplies {
    pub flight: Pipeline<PendingRequest, Micros>,
    /// The start of an incomplete reply.
    pub partial: BytesMut,
    /// Set if one of them is the reply to an `add`.
    pub _owing: Option<Arc<Owing>>,
}

impl LateReplies {
    /// Takes the next bytes of the server. Returns false if further ones need not be read.
    pub(super) fn read(&mut self, bytes: &[u8], named: &mut NamedConnection) -> bool {
        self.partial.extend_from_slice(bytes);
        while !self.partial.is_empty() && named.has_late_writes() {
            let (asked, kind, used) = match self.flight.next(&self.partial) {
                // A server that does not know a command also answers its data block.
                ParsedReply::Reply {
                    kind: Kind::UnknownCommand,
                    ..
                }
                | ParsedReply::Broken(_) => return false,
                ParsedReply::Reply {
                    entry, kind, body, ..
                } => (entry.tag, kind, body.len()),
                ParsedReply::NeedMore { .. } => return self.partial.len() <= REPLY_MAX_BYTES,
            };
            note(named, &asked, kind);
            self.flight.clear_values();
            self.partial.advance(used);
        }
        named.has_late_writes()
    }
}
