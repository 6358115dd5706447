//! What a server holds under a key, and what a command gets there. A placeholder counts as a missing item.

use std::rc::Rc;

use crate::route::engine::{Handle, TaskContext};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest};

/// An item with at most this many seconds left gets no further copy. Servers count seconds in different steps, so
/// copies back and forth could keep it alive for ever.
pub const LAST_SECONDS: u64 = 1;
/// A larger `add` always goes to the server, which checks the size before it looks for the item.
const SURELY_FITS: usize = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Held {
    Nothing,
    /// A placeholder with this cas unique. A write or a copy is under way.
    Placeholder(u64),
    /// An item with this cas unique, which is 0 if the server has none.
    Item(u64),
    /// The server has no meta commands.
    Unknown,
}

impl Held {
    /// Reads the reply to [`OwnedRequest::describe`] or [`OwnedRequest::read_with_cas`].
    pub(crate) fn of(reply: &Reply) -> Result<Self, Reply> {
        let cas = reply.meta_flag(b'c').unwrap_or(0);
        match reply.kind() {
            Kind::Hit if reply.is_placeholder() => Ok(Self::Placeholder(cas)),
            Kind::Hit => Ok(Self::Item(cas)),
            Kind::Miss => Ok(Self::Nothing),
            Kind::ServerError => Err(reply.clone()),
            _ => Ok(Self::Unknown),
        }
    }

    /// The same without the cas unique of a stale item whose right to recache the read has taken. The router gives that
    /// right back, and memcached before 1.6.27 then changes the cas unique.
    pub(crate) fn lasting(reply: &Reply) -> Result<Self, Reply> {
        match Self::of(reply)? {
            Self::Item(_) if reply.meta_flag_is_there(b'W') => Ok(Self::Item(0)),
            held => Ok(held),
        }
    }

    /// Asks a server what it holds under the key of `request`. The question is sent before the first poll.
    pub(crate) fn at(
        server: &Handle,
        request: &OwnedRequest,
        cx: &TaskContext,
    ) -> impl Future<Output = Result<Self, Reply>> + use<> {
        let asked = request
            .describe()
            .map(|describe| cx.ask(server, &Rc::new(describe)));
        let needs_unique = request.has_condition();
        async move {
            match asked {
                Some(reply) if !needs_unique => Self::lasting(&reply.await),
                Some(reply) => Self::of(&reply.await),
                None => Ok(Self::Unknown),
            }
        }
    }

    pub(crate) const fn is_absent(self) -> bool {
        matches!(self, Self::Nothing | Self::Placeholder(_))
    }

    /// Whether this placeholder stands for a staged write, whose result is not missing.
    pub(crate) const fn is_stage(self) -> bool {
        matches!(self, Self::Placeholder(cas) if protocol::stage::is_id(cas))
    }

    pub(crate) const fn is_item(self) -> bool {
        matches!(self, Self::Item(_))
    }

    /// The reply of a server that holds this, if the server is certain to refuse the request.
    pub(crate) fn refusal(self, request: &Rc<OwnedRequest>) -> Option<Reply> {
        match self {
            Self::Unknown => None,
            _ if request.op == Op::Set => None,
            Self::Nothing | Self::Placeholder(_) => (!request.creates_item()).then(|| missing(request)),
            Self::Item(_) if request.op == Op::Add => {
                (request.wire.len() < SURELY_FITS).then(|| Reply::plain(Kind::NotStored, request))
            }
            Self::Item(cas) => {
                let is_other = request.cas_checked().is_some_and(|compared| compared != cas);
                (is_other && !request.may_store_stale()).then(|| Reply::plain(Kind::Exists, request))
            }
        }
    }
}

/// The reply to a command that needs an item, if the key has none.
pub(crate) fn missing(request: &Rc<OwnedRequest>) -> Reply {
    match request.op {
        _ if request.op.is_get() => Reply::nothing(request),
        _ if request.op == Op::Replace || request.extends_item() => Reply::plain(Kind::NotStored, request),
        _ => Reply::plain(Kind::NotFound, request),
    }
}

/// Whether a server has executed the command.
pub(crate) fn is_done(reply: &Reply) -> bool {
    matches!(
        reply.kind(),
        Kind::Stored | Kind::Number | Kind::Touched | Kind::Hit | Kind::Deleted
    )
}

/// Words the reply to a rewritten command as one to the client's `request`.
pub(crate) fn as_reply_to(request: &OwnedRequest, reply: Reply) -> Reply {
    match reply.kind() {
        kind @ (Kind::Stored | Kind::Deleted | Kind::NotStored) if !request.expect.is_meta() => {
            Reply::plain(kind, request)
        }
        _ => reply,
    }
}
