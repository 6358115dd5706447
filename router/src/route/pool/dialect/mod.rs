//! What a server understands, found out once per connection, in this one place. What is not known to be understood is not sent.
//!
//! Classic commands go out at once: every memcached reads them alike. The first meta command on a connection waits for the reply to
//! `version`:
//!
//! | server | meta commands of clients | claims |
//! |---|---|---|
//! | memcached 1.6.10 or newer, cache-node | as they are | yes, unless it has no cas uniques (`-C`): the first claim tells |
//! | anything else | as [classic commands](OwnedRequest::in_classic), or refused | refused at once, with `ERROR` |
//!
//! memcached 1.5.19 to 1.6.9 would refuse today's `ms` and run the value as commands.
//!
//! Here, too, [claims](crate::wire::request::CLAIM_FLAGS) are kept from clients that ask for an item without its client flags. Replies
//! with flags need no look at the request.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

use client::Version;
use servers::limited::{self, Lack};
use servers::server::Server;

use crate::route::engine::task::WorkerContext;
use crate::route::engine::{Explanation, Handle, Route, RouteContext, Step, TaskContext};
use crate::wire::failure::UpstreamError;
use crate::wire::ids::ServerId;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{OwnedRequest, ReplyFormat, RequestRef};

/// How often `version` is asked if connections end meanwhile.
const TRIES: usize = 5;
/// The longest that a claim may stand, in seconds.
const CLAIM_MAX: i64 = 10;

/// One of a worker's connections to a server, and what was found out over it.
pub(crate) struct Lane {
    pub connection: ServerId,
    /// How many of the worker's connections had ended then: as long as that is so, this is still the same.
    known: Cell<Option<(u64, Dialect)>>,
}

/// What a server understands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Dialect {
    Classic,
    Meta(Claims),
    /// For tests of route handles, which say for themselves what a server answers.
    #[cfg(test)]
    Any,
}

/// Whether a server can hold claims, which takes cas uniques.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Claims {
    Untried,
    Hold,
    Useless,
}

impl Dialect {
    /// By what a server says to `version`.
    fn of(reply: &Reply) -> Self {
        let line = reply.bytes().and_then(|line| line.strip_prefix(b"VERSION "));
        match line.and_then(Version::read) {
            Some(version) if version.has_meta_commands() => Self::Meta(Claims::Untried),
            _ => Self::Classic,
        }
    }

    /// Whether a meta request can be sent as it is, and its reply be told as it comes.
    fn takes(self, request: &RequestRef<'_>) -> bool {
        let claims = match self {
            Self::Classic => return false,
            Self::Meta(claims) => claims,
            #[cfg(test)]
            Self::Any => return true,
        };
        match request.expect {
            ReplyFormat::MetaGet => request.asks_for_flags(),
            ReplyFormat::MetaDebug => false,
            ReplyFormat::MetaSet => claims == Claims::Hold || !request.is_claim(),
            _ => true,
        }
    }
}

impl Lane {
    pub(crate) fn new(connection: ServerId) -> Self {
        Self {
            connection,
            #[cfg(not(test))]
            known: Cell::new(None),
            #[cfg(test)]
            known: Cell::new(Some((0, Dialect::Any))),
        }
    }

    /// Whether a meta request can be sent now as it is. Otherwise it goes through [`Lane::ask`].
    pub(crate) fn takes(&self, request: &RequestRef<'_>, worker: &WorkerContext) -> bool {
        let known = self.known(worker.connections_ended.get());
        known.is_some_and(|dialect| dialect.takes(request))
    }

    fn known(&self, ended: u64) -> Option<Dialect> {
        let (then, dialect) = self.known.get()?;
        (then == ended).then_some(dialect)
    }

    /// What the server understands, asked on behalf of `request`; an error if it does not answer.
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
            // If a connection has ended since, it may be another server that is asked next.
            if cx.connections_ended() == ended {
                let dialect = Dialect::of(&reply);
                limited::learn(server, Lack::MetaCommands, dialect == Dialect::Classic);
                self.known.set(Some((ended, dialect)));
            }
        }
        Err(Reply::Failed {
            error: UpstreamError::Closed,
            gets: server.get_errors,
        })
    }

    /// Has the server carry out a meta request that it may not understand as it is.
    pub(crate) async fn ask(&self, server: &Server, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let direct: Handle = Rc::new(Direct(self.connection));
        let dialect = match self.learn(&direct, server, request, cx).await {
            Ok(dialect) => dialect,
            Err(failed) => return failed,
        };
        match (dialect, request.expect) {
            (Dialect::Classic, _) => in_classic(&direct, request, cx).await,
            (Dialect::Meta(claims), ReplyFormat::MetaSet) if RequestRef::from(request).is_claim() => {
                self.claim(claims, &direct, server, request, cx).await
            }
            (_, ReplyFormat::MetaGet) => get(&direct, request, cx).await,
            (_, ReplyFormat::MetaDebug) => debug(&direct, request, cx).await,
            _ => cx.ask(&direct, request).await,
        }
    }

    /// Asks for a claim where it is not known yet whether there can be any.
    async fn claim(
        &self,
        claims: Claims,
        direct: &Handle,
        server: &Server,
        request: &Rc<OwnedRequest>,
        cx: &TaskContext,
    ) -> Reply {
        if claims == Claims::Useless {
            return unknown_command();
        }
        let ended = cx.connections_ended();
        let reply = cx.ask(direct, request).await;
        if reply.kind() != Kind::Stored {
            return reply;
        }
        let holds = reply.meta_flag(b'c').is_some_and(|lease| lease != 0);
        limited::learn(server, Lack::CasUniques, !holds);
        let claims = if holds { Claims::Hold } else { Claims::Useless };
        if cx.connections_ended() == ended {
            self.known.set(Some((ended, Dialect::Meta(claims))));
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

/// What a server says to a command that it does not know.
fn unknown_command() -> Reply {
    Reply::said(Kind::UnknownCommand, b"ERROR\r\n")
}

/// Carries a meta request out by classic commands.
async fn in_classic(direct: &Handle, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
    if request.expect == ReplyFormat::MetaPeek || RequestRef::from(request).is_claim() {
        // Whoever asks so has another way.
        return unknown_command();
    }
    let Some(classic) = request.in_classic().map(Rc::new) else {
        return Reply::said(
            Kind::ClientError,
            b"CLIENT_ERROR the server is older than memcached 1.6.10 and cannot do this\r\n",
        );
    };
    let mut reply = cx.ask(direct, &classic).await;
    if reply.kind() == Kind::NotFound
        && let Some((first, number)) = request.first_number()
    {
        reply = cx.ask(direct, &Rc::new(first)).await;
        if reply.kind() == Kind::Stored {
            reply = Reply::Said {
                kind: Kind::Number,
                bytes: format!("{number}\r\n").into(),
            };
        } else if reply.kind() == Kind::NotStored {
            // Somebody was faster.
            reply = cx.ask(direct, &classic).await;
        }
    }
    reply.in_meta(request)
}

/// An `mg` that does not ask for client flags: they are asked for, and not told.
async fn get(direct: &Handle, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
    let Some((look, added)) = request.asking_for_flags() else {
        return cx.ask(direct, request).await;
    };
    let reply = cx.ask(direct, &Rc::new(look)).await;
    if reply.is_claim() {
        return Reply::nothing(request);
    }
    reply.without_flags(added)
}

/// An `me`, which tells no client flags. A claim is given away by its short life.
async fn debug(direct: &Handle, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
    let reply = cx.ask(direct, request).await;
    if let Some((_, 0..=CLAIM_MAX)) = reply.inspected()
        && let Some(look) = request.look()
        && cx.ask(direct, &Rc::new(look)).await.is_claim()
    {
        return Reply::nothing(request);
    }
    reply
}

/// Sends whatever it is given.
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
