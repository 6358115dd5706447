//! ErrorRoute: replies to every request with `SERVER_ERROR` and a configured text.

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::engine::{Blueprint, Effect, Explanation, Route, RouteContext, Step};
use crate::wire::reply::Reply;
use crate::wire::request::RequestRef;

struct ErrorRoute {
    reply: Reply,
}

/// A route that answers `SERVER_ERROR text`.
pub(crate) fn blueprint(text: &str) -> Blueprint {
    let reply = Reply::server_error(if text.is_empty() { "local error" } else { text });
    Blueprint::new(Effect::Error, move |_| {
        Rc::new(ErrorRoute { reply: reply.clone() })
    })
}

impl Route for ErrorRoute {
    fn step<'r>(&'r self, _cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Reply(self.reply.clone())
    }

    fn refuses_all(&self) -> bool {
        true
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        let line = self.reply.bytes()?.trim_ascii_end();
        Some(format!("ErrorRoute: {}", line.escape_ascii()).into())
    }
}
