//! Copies of items for every server that lacks them, where a write goes to several. A claim on a key is one server's: each of them is
//! claimed and given its copy by itself, and those that have the item keep it.

use std::borrow::Cow;
use std::rc::Rc;

use protocol::Exptime;

use super::worst;
use crate::route::engine::task::join_all;
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::route::pool::copy::{CopyRoute, past_claims};
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, RequestRef};

/// Copies the item under a request's key, whatever the request is.
pub(crate) struct FillRoute {
    pub from: Handle,
    pub to: Handle,
    /// The expiry that copies get instead of the one they have.
    pub exptime: Option<Exptime>,
}

/// The routes below `to` that a value under the request's key is written to.
pub(crate) fn places(to: &Handle, request: &Rc<OwnedRequest>) -> Vec<Handle> {
    let add = Rc::new(OwnedRequest {
        op: Op::Add,
        ..(**request).clone()
    });
    let mut places = Vec::new();
    collect(to, &RequestRef::from(&add), &mut places);
    // One place needs no handle but the whole route.
    match places.len() {
        0 | 1 => vec![Rc::clone(to)],
        _ => places,
    }
}

fn collect(to: &Handle, request: &RequestRef<'_>, places: &mut Vec<Handle>) {
    match to.written_to(request) {
        Some(children) => children
            .into_iter()
            .for_each(|child| collect(child, request, places)),
        None => places.push(Rc::clone(to)),
    }
}

impl Route for FillRoute {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Task
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let copies = places(&self.to, &request).into_iter().map(|to| {
            let copy: Handle = Rc::new(CopyRoute {
                from: Rc::clone(&self.from),
                to,
                exptime: self.exptime,
            });
            cx.ask(&copy, &request)
        });
        let copies = copies.collect();
        Box::pin(async move { worst(join_all(copies).await).unwrap_or_else(|| Reply::nothing(&request)) })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

/// `target` for writes of clients: a claim never looks like an item to them, on however many servers one is.
pub(crate) fn writes(target: &Handle) -> Handle {
    Rc::new(WritesRoute {
        past_claims: past_claims(target),
        target: Rc::clone(target),
    })
}

struct WritesRoute {
    target: Handle,
    /// The same where a write goes to one server.
    past_claims: Handle,
}

/// Ends the claim on the key at one place, if there is one. Its owner notices.
async fn end_claim(at: Handle, request: Rc<OwnedRequest>, cx: TaskContext) {
    let Some(look) = request.look() else { return };
    let found = cx.ask(&at, &Rc::new(look)).await;
    let lease = found.meta_flag(b'c').filter(|_| found.is_claim());
    if let Some(end) = lease.and_then(|lease| request.give_back(lease)) {
        cx.ask(&at, &Rc::new(end)).await;
    }
}

impl Route for WritesRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match cx.request.op {
            // These do the same whatever there is, or know the item by its cas unique.
            Op::Set | Op::Cas | Op::Delete => Step::Forward(&self.target),
            _ if self.target.written_to(cx.request).is_none() => Step::Forward(&self.past_claims),
            _ => Step::Task,
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let ended = places(&self.target, &request).into_iter();
            let ended = ended.map(|place| Box::pin(end_claim(place, Rc::clone(&request), cx.clone())));
            join_all(ended.collect()).await;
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
