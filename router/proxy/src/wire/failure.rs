//! The reasons why a request got no reply from a server, and whether it may have been executed.

/// The reply to a get whose miss is refused to protect the database.
pub(crate) const OVERLOADED: &[u8] =
    b"SERVER_ERROR the database behind the cache is overloaded: try again later\r\n";

/// Why a request to a server failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpstreamError {
    /// The request was not sent, because the server is marked down (TKO).
    Tko,
    /// The request was not sent, because connecting to the server failed.
    Connect,
    /// An operator has drained the server. Nothing was sent.
    Drained,
    /// Too many requests or bytes are queued for the server. Nothing was sent.
    Busy,
    /// The request timed out in the router. It was not sent and never will be.
    Late,
    /// The server was removed from the configuration before the request could be sent.
    Removed,
    /// The request was not sent, because the server may not be read until its pending deletes are applied.
    Enqueued,
    /// A server missed the write, and the pending delete could not be saved or announced to other routers.
    /// Other servers may have executed the write.
    NotSpooled,
    /// The reply timed out. The request may have been executed.
    Timeout,
    /// The connection closed before the reply. The request may have been executed.
    Closed,
    /// The server sent an invalid reply. The request may have been executed.
    Protocol,
    /// The server replied to a delete with an error, so it may still have the item.
    Refused,
    /// The router has dropped the request, usually because its client has left. No server gets it.
    Shed,
    /// A get that another copy can answer was not sent, because the server owes overdue replies.
    Skipped,
    /// Such a get was sent, and its reply is overdue.
    Overtaken,
    /// The server is a router that would send the request back. It counts as [`Self::Removed`].
    Circle,
    /// The server replied with an error that the request has not caused. It counts as [`Self::Protocol`].
    Rejected,
}

impl UpstreamError {
    /// The variants that are counted apart. The others count as one of these.
    pub const ALL: [Self; 12] = [
        Self::Tko,
        Self::Connect,
        Self::Drained,
        Self::Busy,
        Self::Late,
        Self::Removed,
        Self::Enqueued,
        Self::NotSpooled,
        Self::Timeout,
        Self::Closed,
        Self::Protocol,
        Self::Refused,
    ];

    /// Whether the server may have executed the failed request, or may still execute it.
    pub(crate) const fn may_have_been_done(self) -> bool {
        match self {
            Self::Tko
            | Self::Connect
            | Self::Drained
            | Self::Busy
            | Self::Late
            | Self::Removed
            | Self::Enqueued
            | Self::Shed
            | Self::Skipped
            | Self::Circle
            | Self::Overtaken => false,
            Self::NotSpooled
            | Self::Timeout
            | Self::Closed
            | Self::Protocol
            | Self::Refused
            | Self::Rejected => true,
        }
    }

    /// Whether a delete that fails with this error leaves a pending delete for the server.
    pub(crate) const fn leaves_pending(self) -> bool {
        match self {
            Self::Tko
            | Self::Connect
            | Self::Drained
            | Self::Late
            | Self::Timeout
            | Self::Closed
            | Self::Protocol
            | Self::Refused
            | Self::Rejected
            | Self::Shed
            | Self::Skipped
            | Self::Overtaken => true,
            // A request can fail with these errors before it has a server, so there is no server to queue a
            // pending delete for.
            Self::Busy | Self::Removed | Self::Circle | Self::Enqueued | Self::NotSpooled => false,
        }
    }

    /// Returns this error's index in [`UpstreamError::ALL`].
    pub(crate) const fn index(self) -> usize {
        match self {
            Self::Shed | Self::Skipped | Self::Overtaken => Self::Late as usize,
            Self::Circle => Self::Removed as usize,
            Self::Rejected => Self::Protocol as usize,
            _ => self as usize,
        }
    }

    /// Returns this error's label in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Tko => "tko",
            Self::Connect => "connect",
            Self::Drained => "drained",
            Self::Busy => "busy",
            Self::Late | Self::Shed | Self::Skipped | Self::Overtaken => "late",
            Self::Removed | Self::Circle => "removed",
            Self::Enqueued => "pending",
            Self::NotSpooled => "not_spooled",
            Self::Timeout => "timeout",
            Self::Closed => "closed",
            Self::Protocol | Self::Rejected => "protocol",
            Self::Refused => "refused",
        }
    }

    /// The error line for the client. It uses mcrouter's wording where possible, so that searches for
    /// mcrouter's errors also match.
    pub(crate) const fn line(self) -> &'static [u8] {
        match self {
            Self::Tko => b"SERVER_ERROR Server unavailable. Reason: tko\r\n",
            Self::Connect => b"SERVER_ERROR Server unavailable. Reason: cannot connect\r\n",
            Self::Drained => {
                b"SERVER_ERROR Server unavailable. Reason: drained by an operator, or until it has been emptied\r\n"
            }
            Self::Busy => b"SERVER_ERROR Server busy: too many requests wait for it\r\n",
            Self::Late | Self::Shed | Self::Skipped | Self::Overtaken => b"SERVER_ERROR Deadline exceeded before it could be sent\r\n",
            Self::Circle => b"SERVER_ERROR the request would circle between routers\r\n",
            Self::Removed => b"SERVER_ERROR Server was removed from the configuration\r\n",
            Self::Enqueued => {
                b"SERVER_ERROR Server unavailable. Reason: invalidations are pending for it\r\n"
            }
            Self::NotSpooled => {
                b"SERVER_ERROR A server was missed and the invalidation could not be kept\r\n"
            }
            Self::Timeout => b"SERVER_ERROR Reply timeout\r\n",
            Self::Closed => b"SERVER_ERROR connection error: closed by the server\r\n",
            Self::Protocol => b"SERVER_ERROR Malformed reply from the server\r\n",
            Self::Rejected => b"SERVER_ERROR The server replied with an error\r\n",
            Self::Refused => b"SERVER_ERROR The server refused the delete, which is tried again later\r\n",
        }
    }
}
