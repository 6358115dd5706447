//! The router's reply types, with each reply's kind, severity and bytes.

mod in_meta;
mod read;
mod rename;

use std::rc::Rc;

use bytes::Bytes;
pub use client::ReplyKind as Kind;
use invalidation::own_items::RESERVED;
use protocol::encode::response as lines;
use servers::server::FailureReply;

use crate::wire::failure::UpstreamError;
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef};

/// Ranks replies for handles that return the worst of several: success, then miss or not stored, then errors.
/// Unlike mcrouter, this does not rank TOUCHED below errors.
pub(crate) const fn severity(kind: Kind) -> u8 {
    match kind {
        Kind::Hit
        | Kind::Stored
        | Kind::Exists
        | Kind::Deleted
        | Kind::Touched
        | Kind::Number
        | Kind::Ok
        | Kind::Version => 1,
        Kind::Miss | Kind::NotStored | Kind::NotFound => 4,
        Kind::ServerError => 7,
        Kind::UnknownCommand => 8,
        Kind::ClientError => 9,
    }
}

/// A borrowed reply, either in the receive buffer or in a [`Reply`].
#[derive(Debug, Clone, Copy)]
pub enum ReplyRef<'a> {
    Encoded {
        kind: Kind,
        bytes: &'a [u8],
        /// See [`Reply::Encoded`].
        found_placeholder: bool,
    },
    Failed {
        error: UpstreamError,
        gets: FailureReply,
    },
}

impl<'a> ReplyRef<'a> {
    #[inline]
    pub(crate) const fn encoded(kind: Kind, bytes: &'a [u8]) -> Self {
        Self::read(kind, bytes, false)
    }

    /// A server's reply, whose `bytes` show a placeholder as a miss.
    #[inline]
    pub(crate) const fn read(kind: Kind, bytes: &'a [u8], found_placeholder: bool) -> Self {
        Self::Encoded {
            kind,
            bytes,
            found_placeholder,
        }
    }

    pub(crate) const fn found_placeholder(self) -> bool {
        matches!(
            self,
            Self::Encoded {
                found_placeholder: true,
                ..
            }
        )
    }

    /// Ranks this reply by [`severity`]. A failure without a reply ranks worse than a miss or "not stored".
    pub(crate) const fn severity(self) -> u8 {
        match self {
            Self::Encoded { kind, .. } => severity(kind),
            Self::Failed { .. } => 5,
        }
    }

    /// Whether the reply is a server error or a failure, which can trigger a failover.
    pub(crate) const fn failed(self) -> bool {
        matches!(self.kind(), Kind::ServerError)
    }

    pub(crate) const fn kind(self) -> Kind {
        match self {
            Self::Encoded { kind, .. } => kind,
            Self::Failed { .. } => Kind::ServerError,
        }
    }

    /// Whether the item was found: it was returned, deleted or touched.
    pub(crate) const fn is_hit(self) -> bool {
        matches!(self.kind(), Kind::Hit | Kind::Deleted | Kind::Touched)
    }

    /// Whether the key was not found.
    pub(crate) const fn is_miss(self) -> bool {
        matches!(self.kind(), Kind::Miss | Kind::NotFound)
    }

    /// The client flags of a classic `VALUE` reply.
    pub(crate) fn client_flags(self) -> Option<u32> {
        let Self::Encoded {
            kind: Kind::Hit,
            bytes,
            ..
        } = self
        else {
            return None;
        };
        let end = memchr::memchr(b'\r', bytes)?;
        let flags = bytes[..end].split(|byte| *byte == b' ').nth(2)?;
        std::str::from_utf8(flags).ok()?.parse().ok()
    }

    pub(crate) fn to_reply(self) -> Reply {
        match self {
            Self::Encoded {
                kind,
                bytes,
                found_placeholder,
            } => Reply::Encoded {
                kind,
                bytes: Bytes::copy_from_slice(bytes),
                found_placeholder,
            },
            Self::Failed { error, gets } => Reply::Failed { error, gets },
        }
    }
}

/// An owned reply of one server or of a whole route.
#[derive(Debug, Clone)]
pub enum Reply {
    /// A protocol reply, from a server or made by a route.
    Encoded {
        kind: Kind,
        bytes: Bytes,
        /// Whether a miss stands for the placeholder of a write that is under way. A server answers the keys of a
        /// multiget together, so there it holds for all of them.
        found_placeholder: bool,
    },
    /// The server did not reply. `gets` decides whether the client of a get receives a miss or an error.
    Failed {
        error: UpstreamError,
        gets: FailureReply,
    },
}

impl Reply {
    pub const fn encoded(kind: Kind, bytes: Bytes) -> Self {
        Self::Encoded {
            kind,
            bytes,
            found_placeholder: false,
        }
    }

    pub(crate) fn said(kind: Kind, bytes: &'static [u8]) -> Self {
        Self::encoded(kind, Bytes::from_static(bytes))
    }

    pub(crate) fn as_ref(&self) -> ReplyRef<'_> {
        match self {
            Self::Encoded {
                kind,
                bytes,
                found_placeholder,
            } => ReplyRef::read(*kind, bytes, *found_placeholder),
            Self::Failed { error, gets } => ReplyRef::Failed {
                error: *error,
                gets: *gets,
            },
        }
    }

    /// Ranks this reply for handles that return the worst of several. See [`severity`].
    pub(crate) fn severity(&self) -> u8 {
        self.as_ref().severity()
    }

    pub(crate) fn failed(&self) -> bool {
        self.as_ref().failed()
    }

    pub fn kind(&self) -> Kind {
        self.as_ref().kind()
    }

    pub fn is_hit(&self) -> bool {
        self.as_ref().is_hit()
    }

    pub fn is_miss(&self) -> bool {
        self.as_ref().is_miss()
    }

    /// Whether the server missed the write, so that a delete of the key is pending for it.
    pub(crate) const fn is_pending(&self) -> bool {
        matches!(self, Self::Failed { error, .. } if error.leaves_pending())
    }

    /// Whether this reply to a delete means that the old value can no longer be read: the key is gone, or a
    /// pending delete covers it.
    pub(crate) fn settles_delete(&self) -> bool {
        matches!(self.kind(), Kind::Deleted | Kind::NotFound) || self.is_pending()
    }

    /// Ranks a reply to a delete, from best to worst: the key is deleted, a pending delete covers it, the
    /// delete failed.
    pub(crate) fn severity_of_delete(&self) -> (bool, u8) {
        (!self.settles_delete(), self.severity())
    }

    /// Sets what the client gets if this is a failure.
    pub(crate) fn failing_as(self, gets: FailureReply) -> Self {
        match self {
            Self::Failed { error, .. } => Self::Failed { error, gets },
            reply @ Self::Encoded { .. } => reply,
        }
    }

    /// Creates the reply `SERVER_ERROR <why>`.
    pub(crate) fn server_error(why: &str) -> Self {
        Self::encoded(Kind::ServerError, format!("SERVER_ERROR {why}\r\n").into())
    }

    /// The default reply for a request that is not sent to any server: a miss or "not stored".
    pub(crate) fn nothing(request: &Rc<OwnedRequest>) -> Self {
        RequestRef::from(request).nothing()
    }
}

impl RequestRef<'_> {
    /// Returns the reply for a key that cannot be stored. A client gets `error`. A delete that the router
    /// issued itself gets "not found", which counts as success.
    pub(crate) fn impossible_key(&self, error: &'static [u8]) -> Reply {
        match self.is_own_delete() {
            true => self.nothing(),
            false => Reply::said(Kind::ClientError, error),
        }
    }

    /// Returns the reply to a client's request for one of the routers' own items, which do not exist for clients.
    pub(crate) fn reserved_key(&self) -> Reply {
        match self.op.is_get() || self.op == Op::Delete {
            true => self.nothing(),
            false => Reply::said(Kind::ServerError, RESERVED.as_bytes()),
        }
    }

    /// Returns the reply for a request that is sent to no server: a miss, or "not stored". See
    /// [`Reply::nothing`].
    pub(crate) fn nothing(&self) -> Reply {
        let mut note = Vec::new();
        let mut bytes = Vec::new();
        if self.expect == ReplyFormat::MetaGet {
            self.note(&mut note);
        }
        let kind = nothing(self.op, self.expect, &note, &mut bytes);
        Reply::encoded(kind, bytes.into())
    }
}

/// The reply to an `mg` with `N` whose failure counts as a miss. Its client computes the value only after a `W`.
pub(crate) fn won(expect: ReplyFormat, note: &[u8]) -> Option<&[u8]> {
    if expect != ReplyFormat::MetaGet {
        return None;
    }
    let start = memchr::memchr(b'\n', note)?;
    Some(&note[start + 1..])
}

/// Appends the default reply for a request that is not sent to any server, and returns its kind.
pub(crate) fn nothing(op: Op, expect: ReplyFormat, note: &[u8], out: &mut Vec<u8>) -> Kind {
    let (kind, line) = match expect {
        ReplyFormat::Retrieval => (Kind::Miss, lines::END),
        ReplyFormat::MetaGet => {
            out.extend_from_slice(b"EN");
            out.extend_from_slice(&note[..memchr::memchr(b'\n', note).unwrap_or(note.len())]);
            (Kind::Miss, protocol::encode::CRLF)
        }
        ReplyFormat::MetaDebug | ReplyFormat::MetaPeek => (Kind::Miss, b"EN\r\n".as_slice()),
        ReplyFormat::Store if matches!(op, Op::Cas) => (Kind::NotFound, lines::NOT_FOUND),
        ReplyFormat::Store => (Kind::NotStored, lines::NOT_STORED),
        ReplyFormat::MetaSet => (Kind::NotStored, b"NS\r\n".as_slice()),
        ReplyFormat::Delete | ReplyFormat::Arith | ReplyFormat::Touch => (Kind::NotFound, lines::NOT_FOUND),
        ReplyFormat::MetaDelete | ReplyFormat::MetaArith => (Kind::NotFound, b"NF\r\n".as_slice()),
        ReplyFormat::Flush | ReplyFormat::Order | ReplyFormat::Version => (Kind::Ok, lines::OK),
        ReplyFormat::Stats => (Kind::Ok, lines::END),
    };
    out.extend_from_slice(line);
    kind
}
