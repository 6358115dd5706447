//! Copies items to a route that writes to several servers. A placeholder exists on one server only, so each server
//! is claimed and filled separately. Servers that already have the item keep it.

use std::borrow::Cow;
use std::rc::Rc;

use protocol::Exptime;

use super::pick::worst;
use crate::route::engine::task::join_all;
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::route::pool::copy::{CopyRoute, past_placeholders};
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, RequestRef};

/// Copies the item with the request's key to every destination that lacks it, whatever the command is.
pub(crate) struct FillRoute {
    pub from: Handle,
    pub to: Handle,
    /// If set, copies get this exptime instead of the original's.
    pub exptime: Option<Exptime>,
}

/// Returns the routes under `to` that a write of the request's key would reach.
pub(crate) fn places(to: &Handle, request: &Rc<OwnedRequest>) -> Vec<Handle> {
    let add = Rc::new(OwnedRequest {
        op: Op::Add,
        ..(**request).clone()
    });
    let mut places = Vec::new();
    collect(to, &RequestRef::from(&add), &mut places);
    // With a single destination, use the whole route unchanged.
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
        let replicas = places(&self.to, &request).into_iter().map(|to| {
            let copy: Handle = Rc::new(CopyRoute {
                from: Rc::clone(&self.from),
                to,
                exptime: self.exptime,
            });
            cx.ask(&copy, &request)
        });
        let replicas = replicas.collect();
        Box::pin(async move { worst(join_all(replicas).await).unwrap_or_else(|| Reply::nothing(&request)) })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}

/// Wraps `target` so that client writes treat a placeholder as a missing key, even if they go to several servers.
pub(crate) fn writes(target: &Handle) -> Handle {
    Rc::new(WritesRoute {
        past_placeholders: past_placeholders(target),
        target: Rc::clone(target),
    })
}

struct WritesRoute {
    target: Handle,
    /// The route to use when a write goes to only one server.
    past_placeholders: Handle,
}

/// Deletes the key's placeholder (the placeholder item of a copy in progress) at one destination, if there is one.
/// The copy then fails to store its value.
async fn end_placeholder(at: Handle, request: Rc<OwnedRequest>, cx: TaskContext) {
    let Some(look) = request.read_metadata() else {
        return;
    };
    let found = cx.ask(&at, &Rc::new(look)).await;
    if found.is_placeholder()
        && let Some(lease) = found.meta_flag(b'c')
        && let Some(end) = request.give_back(lease)
    {
        cx.ask(&at, &Rc::new(end)).await;
    }
}

impl Route for WritesRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match cx.request.op {
            // A placeholder (the placeholder item of a copy in progress) does not affect `set`, `cas` or `delete`.
            // They ignore the existing item or match its cas unique.
            Op::Set | Op::Cas | Op::Delete => Step::Forward(&self.target),
            _ if self.target.written_to(cx.request).is_none() => Step::Forward(&self.past_placeholders),
            _ => Step::Task,
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let ended = places(&self.target, &request).into_iter();
            let ended = ended.map(|place| Box::pin(end_placeholder(place, Rc::clone(&request), cx.clone())));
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
