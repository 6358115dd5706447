//! A route that gives one reply to every request.

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::engine::{Explanation, Handle, Route, RouteContext, Step};
use crate::wire::reply::Reply;
use crate::wire::request::RequestRef;

struct Fixed(Reply);

pub(crate) fn route(reply: Reply) -> Handle {
    Rc::new(Fixed(reply))
}

impl Route for Fixed {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Reply(self.0.clone())
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}
