//! Classifies replies: which replies are valid for a request, and which result a reply reports.

use protocol::meta::Code;
use protocol::{Request, Response};

/// The set of replies that are valid for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyFormat {
    /// The reply to a get: VALUE blocks and END.
    Retrieval,
    Store,
    Delete,
    Arith,
    Touch,
    MetaGet,
    MetaSet,
    MetaDelete,
    MetaArith,
    MetaDebug,
    /// The replies to `mg` and `me`, in which internal placeholder items are not turned into misses. See
    /// [`crate::PLACEHOLDER_FLAGS`].
    MetaPeek,
    /// The reply to `flush_all`.
    Flush,
    /// The reply to any other admin command: OK, or a line with an error message.
    Order,
    /// The reply to `stats`: STAT or other lines followed by END, or OK.
    Stats,
    /// The reply to `version`, which is used as the health probe.
    Version,
}

impl ReplyFormat {
    /// Whether this is the reply format of a meta command.
    #[inline]
    #[must_use]
    pub const fn is_meta(self) -> bool {
        matches!(
            self,
            Self::MetaGet
                | Self::MetaSet
                | Self::MetaDelete
                | Self::MetaArith
                | Self::MetaDebug
                | Self::MetaPeek
        )
    }

    /// The reply format of `request`. `None` if the request may get no reply, or if its reply has no known
    /// terminator.
    #[must_use]
    pub const fn of(request: &Request<'_>) -> Option<Self> {
        Some(match request {
            _ if request.noreply() => return None,
            Request::Get(_) => Self::Retrieval,
            Request::Store(_) => Self::Store,
            Request::Delete(_) => Self::Delete,
            Request::Arith(_) => Self::Arith,
            Request::Touch(_) => Self::Touch,
            Request::MetaGet(get) if !get.flags.quiet() => Self::MetaGet,
            Request::MetaSet(set) if !set.flags.quiet() => Self::MetaSet,
            Request::MetaDelete(delete) if !delete.flags.quiet() => Self::MetaDelete,
            Request::MetaArith(arith) if !arith.flags.quiet() => Self::MetaArith,
            Request::MetaDebug(_) => Self::MetaDebug,
            Request::FlushAll(_) => Self::Flush,
            Request::Stats(_) => Self::Stats,
            Request::Version => Self::Version,
            _ => return None,
        })
    }
}

/// The result that a reply reports, such as hit, miss or stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyKind {
    Hit,
    Miss,
    Stored,
    NotStored,
    Exists,
    NotFound,
    Deleted,
    Touched,
    Number,
    Ok,
    Version,
    /// `ERROR`: the server does not know the command.
    UnknownCommand,
    ClientError,
    ServerError,
}

impl ReplyKind {
    pub const ALL: [Self; 14] = [
        Self::Hit,
        Self::Miss,
        Self::Stored,
        Self::NotStored,
        Self::Exists,
        Self::NotFound,
        Self::Deleted,
        Self::Touched,
        Self::Number,
        Self::Ok,
        Self::Version,
        Self::UnknownCommand,
        Self::ClientError,
        Self::ServerError,
    ];

    pub const fn index(self) -> usize {
        self as usize
    }

    /// The result's label in metrics. Uses mcrouter's name where one exists.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hit => "found",
            Self::Miss => "miss",
            Self::Stored => "stored",
            Self::NotStored => "not_stored",
            Self::Exists => "exists",
            Self::NotFound => "not_found",
            Self::Deleted => "deleted",
            Self::Touched => "touched",
            Self::Number => "number",
            Self::Ok => "ok",
            Self::Version => "version",
            Self::UnknownCommand => "unknown_command",
            Self::ClientError => "client_error",
            Self::ServerError => "remote_error",
        }
    }

    /// Classifies `response`. Returns `None` if it is not a valid reply for `expect`, which means that
    /// requests and replies on the connection are out of sync.
    pub const fn of(response: &Response<'_>, expect: ReplyFormat) -> Option<Self> {
        Some(match (response, expect) {
            (Response::Error, _) => Self::UnknownCommand,
            (Response::ClientError(_), _) => Self::ClientError,
            (Response::ServerError(_), _) => Self::ServerError,
            (Response::Stored, ReplyFormat::Store) => Self::Stored,
            (Response::NotStored, ReplyFormat::Store) => Self::NotStored,
            (Response::Exists, ReplyFormat::Store) => Self::Exists,
            (
                Response::NotFound,
                ReplyFormat::Store | ReplyFormat::Delete | ReplyFormat::Arith | ReplyFormat::Touch,
            ) => Self::NotFound,
            (Response::Deleted, ReplyFormat::Delete) => Self::Deleted,
            (Response::Touched, ReplyFormat::Touch) => Self::Touched,
            (Response::Number(_), ReplyFormat::Arith) => Self::Number,
            (Response::Ok, ReplyFormat::Flush | ReplyFormat::Order | ReplyFormat::Stats) => Self::Ok,
            (Response::Line(_), ReplyFormat::Order) => Self::ClientError,
            (Response::Version(_), ReplyFormat::Version) => Self::Version,
            (Response::Meta(reply), _) => match (reply.code, expect) {
                (Code::Va | Code::Hd, ReplyFormat::MetaGet | ReplyFormat::MetaPeek)
                | (Code::Me, ReplyFormat::MetaDebug | ReplyFormat::MetaPeek) => Self::Hit,
                (Code::En, ReplyFormat::MetaGet | ReplyFormat::MetaDebug | ReplyFormat::MetaPeek) => {
                    Self::Miss
                }
                (Code::Hd, ReplyFormat::MetaSet) => Self::Stored,
                (Code::Ns, ReplyFormat::MetaSet | ReplyFormat::MetaArith) => Self::NotStored,
                (
                    Code::Ex,
                    ReplyFormat::MetaSet
                    | ReplyFormat::MetaDelete
                    | ReplyFormat::MetaArith
                    | ReplyFormat::MetaGet
                    | ReplyFormat::MetaPeek,
                ) => Self::Exists,
                (Code::Nf, ReplyFormat::MetaSet | ReplyFormat::MetaDelete | ReplyFormat::MetaArith) => {
                    Self::NotFound
                }
                (Code::Hd, ReplyFormat::MetaDelete) => Self::Deleted,
                (Code::Va | Code::Hd, ReplyFormat::MetaArith) => Self::Number,
                _ => return None,
            },
            _ => return None,
        })
    }

    /// Whether quiet mode suppresses this reply: EN for `mg`, HD for `ms` and `md`, HD and VA for `ma`.
    pub const fn hidden_when_quiet(self, expect: ReplyFormat) -> bool {
        matches!(
            (expect, self),
            (ReplyFormat::MetaGet, Self::Miss)
                | (ReplyFormat::MetaSet, Self::Stored)
                | (ReplyFormat::MetaDelete, Self::Deleted)
                | (ReplyFormat::MetaArith, Self::Number)
        )
    }
}
