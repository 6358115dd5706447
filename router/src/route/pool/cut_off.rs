//! Replaces the whole route tree while the cluster's server list is unknown. No request is sent to a server.

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::engine::{Blueprint, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::reply::Reply;
use crate::wire::request::RequestRef;

struct CutOff {
    /// Keeps the real route's connections open until the router can use it again.
    _route: Handle,
}

pub(crate) fn blueprint(route: Blueprint) -> Blueprint {
    Blueprint::new(move |builder| {
        Rc::new(CutOff {
            _route: builder.once(&route),
        })
    })
}

impl Route for CutOff {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if cx.request.op.is_get() {
            return Step::Nothing;
        }
        Step::Reply(Reply::server_error("this router does not reach its coordinator"))
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("no server: the coordinator cannot be reached".into())
    }
}
