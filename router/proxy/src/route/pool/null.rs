//! NullRoute and DevNullRoute reply without a server: gets miss, and sets are not stored. mcrouter counts
//! only the requests to DevNullRoute. This router counts both.

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::engine::{Blueprint, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::request::RequestRef;

struct NullRoute;

impl Route for NullRoute {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Nothing
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("NullRoute: a miss, or not stored".into())
    }
}

/// Returns the blueprint of a NullRoute.
pub(crate) fn blueprint() -> Blueprint {
    Blueprint::new(Effect::Nothing, |_| Rc::new(NullRoute))
}

/// Returns a NullRoute, for a worker that has no configuration yet.
pub(crate) fn handle() -> Handle {
    Rc::new(NullRoute)
}
