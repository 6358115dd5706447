//! Detects which commands a server supports, once per connection. A command is sent only if the server is
//! known to support it.
//!
//! Classic commands are sent immediately, because every memcached supports them. The first meta command on a
//! connection waits for the reply to `version`:
//!
//! | server | meta commands of clients | claims |
//! |---|---|---|
//! | memcached 1.6.10 or newer, cache-node | sent unchanged | yes, unless cas uniques are off (`-C`), which the first placeholder detects |
//! | anything else | sent as classic commands (`OwnedRequest::in_classic`), or rejected | rejected immediately with `ERROR` |
//!
//! memcached 1.5.19 to 1.6.9 would reject the current `ms` syntax and execute the value as commands. 1.6.10 to 1.6.12
//! refuse every `md` with a cas unique, so they get [a store of an expired item](OwnedRequest::delete_as_store) instead.
//! If the `md` keeps the item, the router compares the cas unique itself.
//!
//! This module also hides [placeholders](crate::wire::request::CLAIM_FLAGS) from clients that request an item
//! without its client flags. If a reply includes the flags, a placeholder can be recognized from the reply alone.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

use client::Version;
use invalidation::is_key_lease;
use invalidation::own_items::{HELLO, MARKER_SUFFIX};
use servers::limited::{self, Lack};
use servers::server::Server;

use crate::route::engine::task::WorkerContext;
use crate::route::engine::{Explanation, Handle, Route, RouteContext, Step, TaskContext};
use crate::wire::failure::UpstreamError;
use crate::wire::ids::ServerId;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef};

/// Maximum attempts to send `version` when connections keep closing in between.
const TRIES: usize = 5;
/// The longest TTL of a placeholder, in seconds.
const PLACEHOLDER_MAX: i64 = 10;
/// The first memcached whose `md` compares the cas unique that it was given.
pub const CONDITIONAL_DELETES: Version = Version(1, 6, 13);

/// One of a worker's connections to a server, with the command set (classic or meta) that the server was
/// found to support.
pub(crate) struct Lane {
    pub connection: ServerId,
    /// The server's detected command set, with the worker's count of closed connections at the time of
    /// detection. It is valid while that count is unchanged.
    known: Cell<Option<(u64, Dialect)>>,
    /// The same count when the router last said hello. A server that is a router hides markers before that.
    greeted: Cell<Option<u64>>,
    /// Whether the server is older than [`CONDITIONAL_DELETES`]. It is detected with the command set.
    refuses_conditional_deletes: Cell<bool>,
}

/// The command set that a server supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Dialect {
    Classic,
    Meta(Placeholders),
    /// Accepts every command. Used by handle tests, which script the server's replies.
    #[cfg(test)]
    Any,
}

/// Whether a server can store claims, the placeholder items for keys that are being filled. That requires cas
/// uniques.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Placeholders {
    Untried,
    Hold,
    Useless,
}

fn version_in(reply: &Reply) -> Option<Version> {
    Version::read(reply.bytes()?.strip_prefix(b"VERSION ")?)
}

impl Dialect {
    /// Derives the dialect from a server's reply to `version`.
    fn of(reply: &Reply) -> Self {
        match version_in(reply) {
            Some(version) if version.has_meta_commands() => Self::Meta(Placeholders::Untried),
            _ => Self::Classic,
        }
    }

    /// Whether a meta request can be sent unchanged to a server with this command set, and its reply returned
    /// unchanged.
    fn takes(self, request: &RequestRef<'_>) -> bool {
        let placeholders = match self {
            Self::Classic => return false,
            Self::Meta(placeholders) => placeholders,
            #[cfg(test)]
            Self::Any => return request.expect != ReplyFormat::MetaPeek,
        };
        match request.expect {
            ReplyFormat::MetaGet => request.asks_for_flags(),
            ReplyFormat::MetaDebug => false,
            ReplyFormat::MetaPeek => request.is_inspection(),
            ReplyFormat::MetaSet => placeholders == Placeholders::Hold || !request.is_placeholder(),
            _ => true,
        }
    }
}

impl Lane {
    pub(crate) fn new(connection: ServerId) -> Self {
        Self {
            connection,
            greeted: Cell::new(None),
            refuses_conditional_deletes: Cell::new(false),
            #[cfg(not(test))]
            known: Cell::new(None),
            #[cfg(test)]
            known: Cell::new(Some((0, Dialect::Any))),
        }
    }

    /// Whether the server is known to support this meta request, so that it can be sent unchanged. Otherwise
    /// it goes through [`Lane::ask`].
    pub(crate) fn takes(&self, request: &RequestRef<'_>, worker: &WorkerContext) -> bool {
        let known = self.known(worker.connections_ended.get());
        known.is_some_and(|dialect| {
            dialect.takes(request)
                && !self.needs_hello(dialect, request.key, worker.connections_ended.get())
                && !(self.refuses_conditional_deletes.get() && request.expect == ReplyFormat::MetaDelete)
        })
    }

    fn needs_hello(&self, dialect: Dialect, key: &[u8], ended: u64) -> bool {
        (key.ends_with(MARKER_SUFFIX) || is_key_lease(key))
            && matches!(dialect, Dialect::Meta(_))
            && self.greeted.get() != Some(ended)
    }

    fn known(&self, ended: u64) -> Option<Dialect> {
        let (then, dialect) = self.known.get()?;
        (then == ended).then_some(dialect)
    }

    /// Returns the command set that the server supports, and sends `version` to find out if it is unknown.
    /// Fails if the server does not reply.
    async fn learn(
        &self,
        direct: &Handle,
        server: &Server,
        request: &OwnedRequest,
        cx: &TaskContext,
    ) -> Result<Dialect, Reply> {
        for _ in 0..TRIES {
            let ended = cx.connections_ended();
            if let Some(dialect) = self.known(ended) {
                return Ok(dialect);
            }
            let reply = cx.ask(direct, &Rc::new(request.version())).await;
            if matches!(reply, Reply::Failed { .. }) {
                return Err(reply);
            }
            // If a connection has closed meanwhile, the next request may reach a different server process.
            if cx.connections_ended() == ended {
                let dialect = Dialect::of(&reply);
                limited::learn(server, Lack::MetaCommands, dialect == Dialect::Classic);
                self.known.set(Some((ended, dialect)));
                let is_old = version_in(&reply).is_some_and(|version| version < CONDITIONAL_DELETES);
                self.refuses_conditional_deletes.set(is_old);
            }
        }
        Err(Reply::Failed {
            error: UpstreamError::Closed,
            gets: server.get_errors,
        })
    }

    /// Executes a meta request, adapting it to the server's dialect.
    pub(crate) async fn ask(&self, server: &Server, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let direct: Handle = Rc::new(Direct(self.connection));
        let dialect = match self.learn(&direct, server, request, cx).await {
            Ok(dialect) => dialect,
            Err(failed) => return failed,
        };
        // The request follows the hello at once, so that no later request overtakes it. `me` counts as no miss.
        let ended = cx.connections_ended();
        let hello = (self.needs_hello(dialect, &request.key, ended))
            .then(|| OwnedRequest::sample(Op::Get, HELLO.as_bytes()).inspect())
            .flatten();
        let hello = hello.map(|hello| cx.ask(&direct, &Rc::new(hello)));
        let reply = match (dialect, request.expect) {
            (Dialect::Classic, _) => in_classic(&direct, request, cx).await,
            (Dialect::Meta(placeholders), ReplyFormat::MetaSet)
                if RequestRef::from(request).is_placeholder() =>
            {
                self.placeholder(placeholders, &direct, server, request, cx).await
            }
            (_, ReplyFormat::MetaDelete) => self.delete(&direct, request, cx).await,
            (_, ReplyFormat::MetaGet) => get(&direct, request, cx).await,
            (_, ReplyFormat::MetaDebug) => self.debug(&direct, request, cx).await,
            (_, ReplyFormat::MetaPeek) => self.peek(&direct, request, cx).await,
            _ => cx.ask(&direct, request).await,
        };
        if let Some(hello) = hello
            && !hello.await.failed()
        {
            self.greeted.set(Some(ended));
        }
        reply
    }

    /// Handles an `md`, also at a server that refuses those with a cas unique.
    async fn delete(&self, direct: &Handle, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        if !self.refuses_conditional_deletes.get() {
            return cx.ask(direct, request).await;
        }
        let form = request
            .delete_as_store()
            .map_or_else(|| Rc::clone(request), Rc::new);
        let reply = match cx.ask(direct, &form).await {
            Reply::Encoded {
                kind: Kind::Stored,
                bytes,
                ..
            } => Reply::encoded(Kind::Deleted, bytes),
            reply => reply,
        };
        // No store can mark an item as stale. A value that is stored between these two requests is marked too, which
        // costs one refill.
        if reply.kind() == Kind::Exists
            && request.keeps_item()
            && let Some((inspect, plain)) = request.inspect().zip(request.without_cas_compared())
            && let Some((cas, _)) = cx.ask(direct, &Rc::new(inspect)).await.inspected()
            && request.cas_compared() == Some(cas)
        {
            return cx.ask(direct, &Rc::new(plain)).await;
        }
        reply
    }

    /// Handles an `mg` that the router issued itself. If the read takes a stale item's recache token (flag `W`),
    /// the token is returned, or clients would wait for a value that nobody computes.
    async fn peek(&self, direct: &Handle, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let reply = cx.ask(direct, request).await;
        if reply.has_won_stale_item()
            && let Some(read) = request.read_metadata()
            && let item = cx.ask(direct, &Rc::new(read)).await
            && let Some(cas) = item.meta_flag(b'c')
            && item.meta_flag_is_there(b'X')
        {
            // First try to keep the item's cas unique, which a client may hold. Older versions of memcached reject
            // that, so then retry without it.
            for new_cas in [Some(cas), None] {
                if let Some(return_win) = request.return_win(cas, new_cas)
                    && self.delete(direct, &Rc::new(return_win), cx).await.kind() != Kind::ClientError
                {
                    break;
                }
            }
        }
        reply
    }

    /// Handles `me`, whose reply has no client flags. An item with a short TTL may be a placeholder, so it is checked
    /// with a second request.
    async fn debug(&self, direct: &Handle, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let reply = cx.ask(direct, request).await;
        // Older versions of memcached write all times with a minus sign. -1 means no expiry.
        if let Some((_, ttl)) = reply.inspected()
            && ttl != -1
            && ttl.saturating_abs() <= PLACEHOLDER_MAX
            && let Some(read) = request.read_metadata()
            && self.peek(direct, &Rc::new(read), cx).await.is_placeholder()
        {
            return Reply::nothing(request);
        }
        reply
    }

    /// Creates a placeholder, and detects from the reply whether the server supports claims.
    async fn placeholder(
        &self,
        placeholders: Placeholders,
        direct: &Handle,
        server: &Server,
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Reply {
        if placeholders == Placeholders::Useless {
            return unknown_command();
        }
        let ended = cx.connections_ended();
        let reply = cx.ask(direct, request).await;
        if reply.kind() != Kind::Stored {
            return reply;
        }
        let holds = reply.meta_flag(b'c').is_some_and(|cas| cas != 0);
        limited::learn(server, Lack::CasUniques, !holds);
        let placeholders = if holds {
            Placeholders::Hold
        } else {
            Placeholders::Useless
        };
        if cx.connections_ended() == ended {
            self.known.set(Some((ended, Dialect::Meta(placeholders))));
        }
        if holds {
            return reply;
        }
        if let Some(delete) = request.delete() {
            cx.ask(direct, &Rc::new(delete)).await;
        }
        unknown_command()
    }
}

/// The reply of a server to an unknown command.
fn unknown_command() -> Reply {
    Reply::said(Kind::UnknownCommand, b"ERROR\r\n")
}

/// Emulates a meta request with classic commands.
async fn in_classic(direct: &Handle, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
    if request.expect == ReplyFormat::MetaPeek || RequestRef::from(request).is_placeholder() {
        // Do not emulate the meta requests that the router itself sends to inspect or claim a key. The code
        // that sends them has a fallback for `ERROR`.
        return unknown_command();
    }
    let Some(classic) = request.in_classic().map(Rc::new) else {
        return RequestRef::from(request).impossible_key(
            b"CLIENT_ERROR the server is older than memcached 1.6.10 and cannot do this\r\n",
        );
    };
    let mut reply = cx.ask(direct, &classic).await;
    if reply.kind() == Kind::NotFound
        && let Some((first, number)) = request.first_number()
    {
        reply = cx.ask(direct, &Rc::new(first)).await;
        if reply.kind() == Kind::Stored {
            reply = Reply::encoded(Kind::Number, format!("{number}\r\n").into());
        } else if reply.kind() == Kind::NotStored {
            // Another client created the item first, so retry the command.
            reply = cx.ask(direct, &classic).await;
        }
    }
    reply.in_meta(request)
}

/// Handles an `mg` without the `f` flag. It requests the client flags to detect a placeholder, then removes them
/// from the reply.
async fn get(direct: &Handle, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
    let Some((read, added)) = request.asking_for_flags() else {
        return cx.ask(direct, request).await;
    };
    let read = OwnedRequest {
        token: request.token,
        ..read
    };
    cx.ask(direct, &Rc::new(read)).await.without_flags(added)
}

/// A route that sends every request unchanged over one connection.
struct Direct(ServerId);

impl Route for Direct {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Send(self.0)
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

#[cfg(test)]
mod tests;
