//! Copies of items from one route to another. A copy is made under a claim on its place, so that it is stored only if nobody has
//! written there since before the original was read:
//!
//! ```text
//! to    mg KEY f                   nothing there
//! to    ms KEY 0 ME F… T5 c        HD c92: the claim 92 is ours. ERROR: the server cannot hold claims, and is given no copies
//! from  mg KEY t f v               only now
//! to    ms KEY … C92               refused if somebody wrote meanwhile; there was nothing to copy: md KEY C92
//! ```
//! Whoever writes has `from` answer first and then `to`: what is copied is then never older than a write that has ended.
//!
//! Whoever reads is told of a miss where there is a claim. For writes that depend on the item, [`past_claims`] sees to that.

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use cluster::transition::LEASE;
use protocol::Exptime;

use crate::route::engine::task::unix;
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{CLAIM_FLAGS, CopiedItem, Op, OwnedRequest, ReplyFormat, RequestRef, Value};

/// How often a place is looked at again because somebody was faster.
const TRIES: usize = 4;

/// What is under a key, where a value may go.
#[derive(Debug)]
pub(crate) enum Place {
    Item(CopiedItem),
    /// Nothing, and the claim on it is ours: [`Claim::end`] or [`Claim::set`] has to follow.
    Ours(Claim),
    /// Nothing but another's claim, of this cas unique.
    Theirs(u64),
    /// Nothing, and the server cannot hold claims: it is given no copies.
    Unclaimable,
    /// The server did not answer: nothing is known, and a claim may be left.
    Failed(Reply),
}

/// Looks at a place, and claims it for `span` if there is nothing.
pub(crate) async fn claim(at: &Handle, request: &OwnedRequest, span: Duration, cx: &TaskContext) -> Place {
    for _ in 0..TRIES {
        match look(at, request, cx).await {
            Ok(None) => {}
            Ok(Some(place)) => return place,
            Err(failed) => return Place::Failed(failed),
        }
        if let Some(place) = claim_missing(at, request, span, cx).await {
            return place;
        }
    }
    Place::Failed(Reply::server_error("the key is written too often: try again"))
}

/// Claims a key that was just found missing; `None` if somebody was faster.
pub(crate) async fn claim_missing(
    at: &Handle,
    request: &OwnedRequest,
    span: Duration,
    cx: &TaskContext,
) -> Option<Place> {
    let Some(missing) = request.claim_missing(span) else {
        return Some(Place::Unclaimable);
    };
    match Claim::ask(at, missing, cx).await {
        Ok(claim) => Some(Place::Ours(claim)),
        Err(reply) if reply.kind() == Kind::NotStored => None,
        Err(reply) if reply.failed() => Some(Place::Failed(reply)),
        Err(_) => Some(Place::Unclaimable),
    }
}

/// What is under a key; `Ok(None)` if that is nothing.
pub(crate) async fn look(
    at: &Handle,
    request: &OwnedRequest,
    cx: &TaskContext,
) -> Result<Option<Place>, Reply> {
    let Some(look) = request.read_with_cas() else {
        return Ok(Some(Place::Unclaimable));
    };
    let reply = cx.ask(at, &Rc::new(look)).await;
    match reply.kind() {
        // Without an item it is a claim, perhaps one that an older router has made by `mg … N`.
        Kind::Hit => Ok(Some(reply.item().map_or_else(
            || Place::Theirs(reply.meta_flag(b'c').unwrap_or(0)),
            Place::Item,
        ))),
        Kind::Miss => Ok(None),
        // Too old for claims: it is read as ever.
        Kind::UnknownCommand => {
            let Some(get) = request.get() else {
                return Ok(Some(Place::Unclaimable));
            };
            let reply = cx.ask(at, &Rc::new(get)).await;
            match reply.failed() {
                true => Err(reply),
                false => Ok(Some(reply.item().map_or(Place::Unclaimable, Place::Item))),
            }
        }
        _ => Err(reply),
    }
}

/// A claim that is ours.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Claim {
    lease: u64,
    /// How many connections had ended before it was asked for.
    ended: u64,
}

impl Claim {
    /// The item of the cas unique `lease` as a claim, which was asked for when so many connections had ended.
    pub(crate) const fn new(lease: u64, ended: u64) -> Self {
        Self { lease, ended }
    }

    /// Asks for one by `how`; the reply if there is none.
    pub(crate) async fn ask(at: &Handle, how: OwnedRequest, cx: &TaskContext) -> Result<Self, Reply> {
        let ended = cx.connections_ended();
        let reply = cx.ask(at, &Rc::new(how)).await;
        match reply.meta_flag(b'c') {
            Some(lease) if reply.kind() == Kind::Stored && lease != 0 => Ok(Self { lease, ended }),
            _ => Err(reply),
        }
    }

    /// Asks for one on a key that is not there.
    pub(crate) async fn of_missing(at: &Handle, request: &OwnedRequest, cx: &TaskContext) -> Option<Self> {
        // The look costs less than a claim, and mostly there is something.
        let there = cx.ask(at, &Rc::new(request.peek()?)).await;
        if !there.is_miss() {
            return None;
        }
        Self::ask(at, request.claim_missing(LEASE)?, cx).await.ok()
    }

    /// What ends it: the store of `value`, or giving it back if there is none. A restarted server counts its cas uniques anew, and
    /// may know another item by the claim's: nothing is stored over another connection than the claim came from.
    pub(crate) fn end(
        self,
        request: &OwnedRequest,
        value: Option<&Value>,
        cx: &TaskContext,
    ) -> Option<OwnedRequest> {
        value
            .filter(|_| self.is_good(cx))
            .and_then(|value| request.store_under(self.lease, value))
            .or_else(|| request.give_back(self.lease))
    }

    /// The `add` that `request` is, which ends the claim instead of being refused by it; `None` if it is none.
    pub(crate) fn add(self, request: &OwnedRequest) -> Option<OwnedRequest> {
        request.add_under(self.lease)
    }

    /// The set that `request` is, on condition of the claim; `None` if it is none.
    pub(crate) fn set(self, request: &OwnedRequest) -> Option<OwnedRequest> {
        request.set_under(self.lease)
    }

    /// Whether a request goes over the connection that the claim came from.
    pub(crate) fn is_good(self, cx: &TaskContext) -> bool {
        cx.connections_ended() == self.ended
    }
}

/// An item that was read to be copied.
#[derive(Debug)]
pub(crate) struct Found {
    pub item: CopiedItem,
    /// Whether the server told when it ends.
    tells_ttl: bool,
}

impl Found {
    /// What a copy stores, which ends with the original or after `exptime`. Nothing if it would live longer than the original, or
    /// not at all.
    pub(crate) fn value(&self, exptime: Option<Exptime>) -> Option<Value> {
        let until = || self.item.exptime(unix()).filter(|_| self.tells_ttl);
        let exptime = exptime.or_else(until)?;
        Some((self.item.flags, exptime, self.item.data.clone()))
    }
}

/// The item under the request's key, with its TTL: by `mg`, or by a plain `get` of a server too old for that, which
/// does not tell the TTL.
pub(crate) async fn fetch(
    from: &Handle,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Result<Found, Reply> {
    if let Some(read) = request.read_item() {
        let reply = cx.ask(from, &Rc::new(read)).await;
        if let Some(item) = reply.item() {
            return Ok(Found {
                item,
                tells_ttl: true,
            });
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

/// `reply`, which `at` gave to a get, with a miss in place of a claim.
pub(crate) async fn without_claim(
    reply: Reply,
    at: &Handle,
    request: &Rc<OwnedRequest>,
    cx: &TaskContext,
) -> Reply {
    if !reply.as_ref().may_be_claim() {
        return reply;
    }
    let Some(peek) = request.peek().filter(|_| request.expect == ReplyFormat::MetaGet) else {
        return Reply::nothing(request);
    };
    let flags = cx.ask(at, &Rc::new(peek)).await.meta_flag(b'f');
    if flags == Some(CLAIM_FLAGS.into()) {
        return Reply::nothing(request);
    }
    // An empty value, or the one that has taken the claim's place.
    cx.ask(at, request).await
}

/// `target` as clients may see it: a write behaves there as if a claim were nothing. (Reads do everywhere.) A claim that is in the way
/// is ended, which its owner notices.
pub(crate) fn past_claims(target: &Handle) -> Handle {
    Rc::new(PastClaims {
        target: Rc::clone(target),
    })
}

struct PastClaims {
    target: Handle,
}

impl PastClaims {
    /// Ends another's claim on the key; whether there was one.
    async fn end(&self, request: &OwnedRequest, cx: &TaskContext) -> bool {
        let Some(look) = request.look() else { return false };
        let found = cx.ask(&self.target, &Rc::new(look)).await;
        if !found.is_claim() {
            return false;
        }
        if let Some(end) = found.meta_flag(b'c').and_then(|lease| request.give_back(lease)) {
            cx.ask(&self.target, &Rc::new(end)).await;
        }
        true
    }
}

impl Route for PastClaims {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match cx.request.op {
            Op::Get | Op::Gets | Op::Set | Op::Cas => Step::Forward(&self.target),
            // These fail without having changed anything.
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
                // One after the other over the same connection, without a wait between them.
                let look = request.look().map(|look| cx.ask(&self.target, &Rc::new(look)));
                let deleted = cx.ask(&self.target, &request);
                let was_claim = match look {
                    Some(look) => look.await.is_claim(),
                    None => false,
                };
                let deleted = deleted.await;
                return match was_claim && deleted.kind() == Kind::Deleted {
                    true => Reply::nothing(&request),
                    false => deleted,
                };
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

/// Copies the item under a request's key, whatever the request is. Its reply is that to the last thing it did.
pub(crate) struct CopyRoute {
    pub from: Handle,
    pub to: Handle,
    /// The expiry that copies get instead of the one they have.
    pub exptime: Option<Exptime>,
}

impl Route for CopyRoute {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let Some(claim) = Claim::of_missing(&self.to, &request, &cx).await else {
                return Reply::nothing(&request);
            };
            let found = fetch(&self.from, &request, &cx).await.ok();
            let value = found.and_then(|found| found.value(self.exptime));
            match claim.end(&request, value.as_ref(), &cx) {
                Some(end) => cx.ask(&self.to, &Rc::new(end)).await,
                None => Reply::nothing(&request),
            }
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}
