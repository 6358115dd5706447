//! LoggingRoute logs each request to its target: the operation and result at info level, and the key at trace
//! level.

use std::borrow::Cow;
use std::rc::Rc;

use super::Around;
use crate::route::config::check::Checker;
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::reply::ReplyRef;
use crate::wire::request::RequestRef;

/// The `tracing` target of the request log lines.
const TARGET: &str = "router::requests";

pub(crate) fn build(Around { target }: Around, _: &mut Checker<'_>) -> Built {
    Ok(blueprint(target))
}

/// Wraps `target` so that its requests are logged.
pub(crate) fn blueprint(target: Blueprint) -> Blueprint {
    Blueprint::new(Effect::to(&target), move |builder| {
        Rc::new(LoggingRoute {
            target: builder.once(&target),
        })
    })
}

struct LoggingRoute {
    target: Handle,
}

impl Route for LoggingRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let now = cx.worker.now.get().0;
        let Some(reply) = cx.last else {
            cx.memo = now;
            return Step::Try(&self.target);
        };
        if !cx.explains {
            let op = cx.request.op.name();
            let result = match reply {
                ReplyRef::Encoded { kind, .. } => kind.name(),
                ReplyRef::Failed { error, .. } => error.name(),
            };
            let micros = now.saturating_sub(cx.memo);
            tracing::info!(target: TARGET, op, result, micros);
            tracing::trace!(target: TARGET, op, result, key = %cx.request.key.escape_ascii());
        }
        Step::Accept
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("LoggingRoute".into())
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn logging_does_not_change_the_request_or_reply() {
        let tree = tree(r#"{"type": "LoggingRoute", "target": "PoolRoute|A"}"#);
        assert_eq!(tree.play("get k~", &[("a", &["END~"])]), "a: get k~\n=> END~");
    }
}
