//! The router's own deletes, such as those for a changed row of the database.
//!
//! A client's delete goes where the configuration sends it, which may be one child of several, or none. An
//! own delete must reach every place from which a client could read the key, and its reply must wait for all
//! of them. A handle lists those places in [`Route::holders`](super::Route::holders).

use std::borrow::Cow;
use std::rc::Rc;

use super::{Answer, Blueprint, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext};
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, RequestRef};

/// Deletes the key in each child that may hold it, one after another, so that an earlier child cannot refill a
/// later one with the old value.
pub(super) fn everywhere(holders: &[&Handle], request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
    let has_servers = holders.iter().any(|holder| !holder.refuses_all());
    let mut distinct: Vec<Handle> = Vec::new();
    for holder in holders {
        let is_listed = distinct.iter().any(|listed| Rc::ptr_eq(listed, holder));
        if !(is_listed || has_servers && holder.refuses_all()) {
            distinct.push(Rc::clone(holder));
        }
    }
    Box::pin(async move {
        let mut replies = Vec::with_capacity(distinct.len());
        for holder in &distinct {
            replies.push(cx.ask(holder, &request).await);
        }
        least_done(replies).unwrap_or_else(|| Reply::nothing(&request))
    })
}

/// Returns the worst reply to a delete that went to several children. An error is worse than a failure that
/// left a pending delete.
pub(crate) fn least_done(replies: Vec<Reply>) -> Option<Reply> {
    replies.into_iter().max_by_key(Reply::severity_of_delete)
}

/// Builds a route that sends client requests only to the child `chosen`. Deletes that the router issues
/// itself go to `all` children, because other routers may read those.
pub(crate) fn also_to(all: Vec<Blueprint>, chosen: Blueprint) -> Blueprint {
    Blueprint::new(Effect::to(&chosen), move |builder| {
        Rc::new(Chosen {
            all: builder.all(&all),
            chosen: builder.once(&chosen),
        })
    })
}

struct Chosen {
    chosen: Handle,
    all: Box<[Handle]>,
}

impl Route for Chosen {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Forward(&self.chosen)
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("the choice of this host".into())
    }

    fn written_to(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.chosen])
    }

    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        Some(self.all.iter().collect())
    }
}
