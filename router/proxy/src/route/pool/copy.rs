//! Copies items from one route to another. The copier first stores a placeholder at the
//! destination. The copy is then stored only if no client has written the key there since before the original
//! was read:
//!
//! ```text
//! to    ms KEY 0 ME F… T5 c        HD c92: we hold claim 92. ERROR: the server cannot hold claims and gets no copies
//! from  mg KEY t f v               read only after claiming
//! to    ms KEY … C92               fails if the key was written meanwhile. With nothing to copy: md KEY C92
//! ```
//! A write goes to `from` first, and to `to` after the reply. A copy is therefore never older than a
//! completed write.
//!
//! A get that finds a placeholder returns a miss. [`past_placeholders`] hides claims from writes that depend on the
//! existing item.

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use invalidation::ServerBacklog;
use placement::transition::CLAIM_TTL;
use protocol::Exptime;
use servers::clock::Micros;

use crate::route::engine::task::unix;
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{CLAIM_FLAGS, CopiedItem, Op, OwnedRequest, ReplyFormat, RequestRef, Value};

/// After this many lost races, a change of a value runs unguarded. Such a key is hardly ever missing.
const CHANGE_TRIES: usize = 16;

/// The state of a key at the destination of a copy.
#[derive(Debug)]
pub(crate) enum Place {
    /// The key has no item, and this request has stored a placeholder for it. The caller must
    /// call [`Placeholder::end`].
    Ours(Placeholder),
    /// The key has no item, and the server does not support claims (placeholder items), so nothing is copied
    /// to it.
    Unclaimable,
    /// The request failed. The key's state is unknown, and a placeholder may be left on the server.
    Failed(Reply),
}

/// Claims a key that was just found missing. Returns `None` if another request stored it first.
pub(crate) async fn placeholder_if_missing(
    at: &Handle,
    request: &OwnedRequest,
    span: Duration,
    cx: &TaskContext,
) -> Option<Place> {
    let Some(missing) = request.placeholder_if_missing(span) else {
        return Some(Place::Unclaimable);
    };
    match Placeholder::ask(at, missing, cx).await {
        Ok(placeholder) => Some(Place::Ours(placeholder)),
        Err(reply) if reply.kind() == Kind::NotStored => None,
        Err(reply) if reply.failed() => Some(Place::Failed(reply)),
        Err(_) => Some(Place::Unclaimable),
    }
}

/// A placeholder that this request holds: a placeholder item that reserves a missing key until its value is stored.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Placeholder {
    cas: u64,
    /// How many of the worker's server connections had closed before the placeholder item was requested. If
    /// the count grows, the server may have restarted.
    ended: u64,
}

impl Placeholder {
    /// Treats the item with cas unique `cas` as this request's placeholder on the key. `ended` is the worker's
    /// count of closed server connections from before the item was requested.
    pub(crate) const fn new(cas: u64, ended: u64) -> Self {
        Self { cas, ended }
    }

    pub(crate) const fn cas(self) -> u64 {
        self.cas
    }

    /// Sends the request `how`, which stores a placeholder for a key. Returns the server's reply
    /// as the error if none was stored.
    pub(crate) async fn ask(at: &Handle, how: OwnedRequest, cx: &TaskContext) -> Result<Self, Reply> {
        let ended = cx.connections_ended();
        Self::of(cx.ask(at, &Rc::new(how)).await, ended)
    }

    /// Extracts the cas unique from the reply to a request that stores a placeholder. `ended` is
    /// the count of closed server connections from before that request.
    pub(crate) fn of(reply: Reply, ended: u64) -> Result<Self, Reply> {
        match reply.meta_flag(b'c') {
            Some(cas) if reply.kind() == Kind::Stored && cas != 0 => Ok(Self { cas, ended }),
            _ => Err(reply),
        }
    }

    /// Stores a placeholder for the key if the key is missing.
    pub(crate) async fn of_missing(at: &Handle, request: &OwnedRequest, cx: &TaskContext) -> Option<Self> {
        // Read the key before storing a placeholder for it. A read is cheaper, and the key usually exists.
        let there = cx.ask(at, &Rc::new(request.peek()?)).await;
        if !there.is_miss() {
            return None;
        }
        Self::ask(at, request.placeholder_if_missing(CLAIM_TTL)?, cx)
            .await
            .ok()
    }

    /// Returns the request that ends the placeholder: it stores `value`, or releases the placeholder if there is no
    /// value. A restarted server reuses cas uniques, so the placeholder's could match another item. The value is
    /// therefore not stored if a connection has closed since the placeholder was made.
    pub(crate) fn end(
        self,
        request: &OwnedRequest,
        value: Option<&Value>,
        cx: &TaskContext,
    ) -> Option<OwnedRequest> {
        if let Some(value) = value
            && self.is_good(cx)
            && let Some(store) = request.store_under(self.cas, value)
        {
            return Some(store);
        }
        request.give_back(self.cas)
    }

    /// The placeholder, given that it lies on `server`. Connections to other servers that have closed so far do not
    /// spoil it.
    pub(crate) fn on(self, server: &ServerBacklog, cx: &TaskContext) -> Self {
        match cx.has_reconnected(server, self.ended) {
            true => self,
            false => Self::new(self.cas, cx.connections_ended()),
        }
    }

    /// Rewrites an `add` so that it replaces the placeholder instead of failing on it. Returns `None` for other
    /// commands.
    pub(crate) fn add(self, request: &OwnedRequest) -> Option<OwnedRequest> {
        request.add_under(self.cas)
    }

    /// Whether no server connection has closed since the placeholder was made, so that its cas unique is still
    /// valid.
    pub(crate) fn is_good(self, cx: &TaskContext) -> bool {
        cx.connections_ended() == self.ended
    }
}

/// An item that was read from one server in order to copy it to another.
#[derive(Debug)]
pub(crate) struct Found {
    pub item: CopiedItem,
    /// Whether the server reported the item's TTL.
    tells_ttl: bool,
}

impl Found {
    pub(crate) const fn with_ttl(item: CopiedItem) -> Self {
        Self {
            item,
            tells_ttl: true,
        }
    }

    /// Returns the value to store as the copy. It expires at `exptime` if given, otherwise with the original.
    /// Returns `None` if the original is stale, or if its TTL is needed but is unknown or has run out.
    pub(crate) fn value(&self, exptime: Option<Exptime>) -> Option<Value> {
        let exptime = match exptime {
            Some(exptime) if !self.item.is_stale => exptime,
            _ => {
                let until = self.item.exptime(unix())?;
                if !self.tells_ttl {
                    return None;
                }
                until
            }
        };
        Some((self.item.flags, exptime, self.item.data.clone()))
    }
}

/// Reads the item and its TTL with `mg`. Falls back to a plain `get`, which gives no TTL, if the server has
/// no meta commands.
pub(crate) async fn fetch(
    from: &Handle,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Result<Found, Reply> {
    if let Some(read) = request.read_item() {
        let reply = cx.ask(from, &Rc::new(read)).await;
        if let Some(item) = reply.item() {
            return Ok(Found::with_ttl(item));
        }
        if reply.kind() != Kind::UnknownCommand {
            return Err(reply);
        }
    }
    let Some(get) = request.get() else {
        return Err(Reply::nothing(request));
    };
    let reply = cx.ask(from, &Rc::new(get)).await;
    let item = reply.item().ok_or(reply)?;
    Ok(Found {
        item,
        tells_ttl: false,
    })
}

/// Returns `reply`, the reply of `at` to a get, but turns a hit on a placeholder into a miss.
pub(crate) async fn without_placeholder(
    reply: Reply,
    at: &Handle,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    if !reply.as_ref().may_be_placeholder() {
        return reply;
    }
    if request.expect != ReplyFormat::MetaGet {
        return Reply::nothing(request);
    }
    let Some(peek) = request.peek() else {
        return Reply::nothing(request);
    };
    let flags = cx.ask(at, &Rc::new(peek)).await.meta_flag(b'f');
    if flags == Some(CLAIM_FLAGS.into()) {
        return Reply::nothing(request);
    }
    // The item is a real empty value, or a value has replaced the placeholder. Read it again.
    cx.ask(at, request).await
}

/// Wraps `target` so that writes treat a placeholder as a missing key, as reads always do. A placeholder that blocks a
/// write is deleted, which makes its holder's store fail.
pub(crate) fn past_placeholders(target: &Handle) -> Handle {
    Rc::new(PastPlaceholders {
        target: Rc::clone(target),
        until: None,
    })
}

/// The same while the placeholders of an earlier process may last. `until` is a time of the worker's clock.
pub(crate) fn past_placeholders_until(target: Handle, until: Micros) -> Handle {
    let until = Some(until);
    Rc::new(PastPlaceholders { target, until })
}

/// The reply to a `replace`, `append` or `prepend` whose item a read has missed, or `None` if the item is there now.
///
/// A server that was not read may still have the item, such as a mirror or the first child of a failover route. Only a
/// write reaches or clears it, so the routes get one that no item accepts.
pub(crate) async fn refuse_missing(
    target: &Handle,
    request: &OwnedRequest,
    cx: &TaskContext,
) -> Option<Reply> {
    if let Some(futile) = (request.change_under(u64::MAX)).or_else(|| request.with_cas_compared(u64::MAX)) {
        match cx.ask(target, &Rc::new(futile)).await {
            reply if reply.failed() => return Some(reply),
            reply if reply.kind() == Kind::Exists => return None,
            _ => {}
        }
    }
    Some(Reply::plain(Kind::NotStored, request))
}

struct PastPlaceholders {
    target: Handle,
    until: Option<Micros>,
}

impl PastPlaceholders {
    /// Deletes another request's placeholder on the key. Returns whether there was a placeholder.
    async fn end(&self, request: &OwnedRequest, cx: &TaskContext) -> bool {
        let Some(read) = request.read_metadata() else {
            return false;
        };
        let found = cx.ask(&self.target, &Rc::new(read)).await;
        if !found.is_placeholder() {
            return false;
        }
        if let Some(end) = found.meta_flag(b'c').and_then(|cas| request.give_back(cas)) {
            cx.ask(&self.target, &Rc::new(end)).await;
        }
        true
    }

    /// Runs a `replace`, `append` or `prepend` only on an item that it has seen. A placeholder can appear at any moment, and
    /// would become a value if something were appended to it.
    async fn change(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let mut refused_cas = None;
        let mut seen_placeholder = None;
        for (number, read) in (1..=CHANGE_TRIES).zip(std::iter::from_fn(|| request.read_metadata())) {
            let gutter_requests = cx.worker().gutter_requests.get();
            let found = cx.ask(&self.target, &Rc::new(read)).await;
            // A replicated write claims the key on a replica while the item exists. Only a write waits for its end.
            // The last try is exempt, because an unguarded change would turn the placeholder into a value.
            let placeholder = if found.is_placeholder() && number < CHANGE_TRIES {
                found.meta_flag(b'c')
            } else {
                None
            };
            let is_new_placeholder =
                placeholder.is_some() && std::mem::replace(&mut seen_placeholder, placeholder) != placeholder;
            if is_new_placeholder || found.is_miss() && cx.worker().gutter_requests.get() != gutter_requests {
                match refuse_missing(&self.target, request, cx).await {
                    Some(refusal) => return refusal,
                    None => continue,
                }
            }
            if found.is_miss() || found.is_placeholder() {
                return Reply::plain(Kind::NotStored, request);
            }
            // The same cas unique after a refusal means that reads and writes go to different servers.
            let cas = found
                .meta_flag(b'c')
                .filter(|cas| *cas != 0 && Some(*cas) != refused_cas);
            let Some(guarded) = cas.and_then(|cas| request.change_under(cas)) else {
                break;
            };
            let reply = cx.ask(&self.target, &Rc::new(guarded)).await;
            match reply.kind() {
                Kind::Exists | Kind::NotFound | Kind::NotStored => refused_cas = cas,
                Kind::Stored if !request.expect.is_meta() => return Reply::plain(Kind::Stored, request),
                _ => return reply,
            }
        }
        cx.ask(&self.target, request).await
    }
}

impl Route for PastPlaceholders {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match cx.request.op {
            Op::Get | Op::Gets | Op::Set | Op::Cas => Step::Forward(&self.target),
            _ if cx.last.is_none() && self.until.is_some_and(|until| until <= cx.worker.now.get()) => {
                Step::Forward(&self.target)
            }
            // A read beside the delete could find the placeholders of that very delete.
            Op::Delete if self.until.is_some() || self.target.sees_past_placeholders() => {
                Step::Forward(&self.target)
            }
            // `add`, `incr` and `decr` fail without side effects if the key holds a placeholder.
            // So send them first, and look for a placeholder only if they fail.
            Op::Add | Op::Incr | Op::Decr => match cx.last {
                None => Step::Try(&self.target),
                Some(reply) if matches!(reply.kind(), Kind::NotStored | Kind::ClientError) => Step::Task,
                Some(_) => Step::Accept,
            },
            Op::Gat | Op::Gats | Op::Replace | Op::Append | Op::Prepend | Op::Delete | Op::Touch => {
                Step::Task
            }
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            if let Some(reply) = tried.last {
                return match self.end(&request, &cx).await {
                    true => cx.ask(&self.target, &request).await,
                    false => reply,
                };
            }
            if request.op == Op::Delete && !request.has_condition() {
                // Pipeline the read and the delete on the same connection.
                let read = request
                    .read_metadata()
                    .map(|read| cx.ask(&self.target, &Rc::new(read)));
                let deleted = cx.ask(&self.target, &request);
                let was_placeholder = match read {
                    Some(read) => read.await.is_placeholder(),
                    None => false,
                };
                let deleted = deleted.await;
                return match was_placeholder && deleted.kind() == Kind::Deleted {
                    true => Reply::nothing(&request),
                    false => deleted,
                };
            }
            let changes_value = matches!(request.op, Op::Replace | Op::Append | Op::Prepend);
            if changes_value && !request.has_condition() && !request.creates_item() {
                return self.change(&request, &cx).await;
            }
            self.end(&request, &cx).await;
            cx.ask(&self.target, &request).await
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.target])
    }
}

/// Copies the item with the request's key, whatever the command is. Returns the reply to the last step of the
/// copy.
pub(crate) struct CopyRoute {
    pub from: Handle,
    pub to: Handle,
    /// If set, copies get this exptime instead of the original's.
    pub exptime: Option<Exptime>,
}

impl Route for CopyRoute {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let Some(placeholder) = Placeholder::of_missing(&self.to, &request, &cx).await else {
                return Reply::nothing(&request);
            };
            let found = fetch(&self.from, &request, &cx).await.ok();
            let value = found.and_then(|found| found.value(self.exptime));
            match placeholder.end(&request, value.as_ref(), &cx) {
                Some(end) => cx.ask(&self.to, &Rc::new(end)).await,
                None => Reply::nothing(&request),
            }
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}
