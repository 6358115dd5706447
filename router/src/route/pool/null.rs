//! NullRoute, DevNullRoute: nowhere. Gets miss, sets are not stored. (mcrouter counts only what the latter takes; we count
//! both.)

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::engine::{Blueprint, Explanation, Handle, Route, RouteContext, Step};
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

/// A route to nowhere.
pub(crate) fn blueprint() -> Blueprint {
    Blueprint::new(|_| Rc::new(NullRoute))
}

/// The handle itself, for a worker without configuration.
pub(crate) fn handle() -> Handle {
    Rc::new(NullRoute)
}
