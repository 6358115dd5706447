//! StagingRoute serves all clients from a warm pool and fills a staging pool from that traffic.
//!
//! Hits in warm are copied to staging. A write completes in warm before it reaches staging. Sets that warm
//! stored are repeated in staging, and other changes delete the key there. Only deletes wait for staging.

use std::borrow::Cow;
use std::rc::Rc;

use super::all::fill::FillRoute;
use super::all::worst_failure_or_first;
use crate::route::config::check::Checker;
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef};

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Staging {
    warm: Blueprint,
    staging: Blueprint,
}

pub(crate) fn build(settings: Staging, _: &mut Checker<'_>) -> Built {
    let effect = Effect::to(&settings.warm).beside(Effect::each([&settings.staging]));
    Ok(Blueprint::new(effect, move |builder| {
        let warm = builder.once(&settings.warm);
        let staging = builder.once(&settings.staging);
        let replicas = Rc::new(FillRoute {
            from: Rc::clone(&warm),
            to: Rc::clone(&staging),
            exptime: None,
        });
        Rc::new(StagingRoute {
            warm,
            staging,
            replicas,
        })
    }))
}

struct StagingRoute {
    warm: Handle,
    staging: Handle,
    /// The route that copies missing items from the warm pool to the staging pool.
    replicas: Handle,
}

impl StagingRoute {
    async fn delete(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let warm = cx.ask(&self.warm, &request).await;
        let staging = cx.ask(&self.staging, &request).await;
        // A failure in either pool fails the delete. A miss in staging is normal, so otherwise return warm's
        // reply.
        worst_failure_or_first(vec![warm, staging]).unwrap_or_else(|| Reply::nothing(&request))
    }
}

impl Route for StagingRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let op = cx.request.op;
        let Some(reply) = cx.last else {
            return match op {
                Op::Delete => Step::Task,
                _ => Step::Try(&self.warm),
            };
        };
        if op.is_get() {
            if reply.is_hit() && cx.request.expect != ReplyFormat::MetaDebug {
                cx.detach(&self.replicas);
            }
            return Step::Accept;
        }
        let request = cx.request.owned();
        let beside = match reply.kind() {
            _ if op == Op::Touch => Some(request),
            Kind::Stored => request.as_set().or_else(|| request.delete()).map(Rc::new),
            // The item in the warm pool has changed or may have changed, so delete its copy in the staging
            // pool.
            Kind::Number | Kind::ServerError => request.delete().map(Rc::new),
            _ => None,
        };
        if let Some(beside) = beside {
            cx.detach_request(&self.staging, beside);
        }
        Step::Accept
    }

    /// Handles a delete, which waits for both pools.
    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(self.delete(request, cx))
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("StagingRoute: warm answers, and items are copied to staging".into())
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.warm, &self.staging])
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    fn play(line: &str, warm: &[&str], staging: &[&str]) -> String {
        let route = r#"{"type": "StagingRoute", "warm": "PoolRoute|A", "staging": "PoolRoute|B"}"#;
        tree(route).play(line, &[("a", warm), ("b", staging)])
    }

    #[test]
    fn a_hit_is_copied_to_staging_with_flags_and_ttl_if_it_lacks_it() {
        assert_eq!(
            play(
                "get k~",
                &["VALUE k 7 1~x~END~", "VA 1 t-1 f7~x~"],
                &["EN~", "HD c92~", "HD~"]
            ),
            "a: get k~\n=> VALUE k 7 1~x~END~\nb: mg k f~\nb: ms k 0 ME F1213355080 T5 c~~\n\
             a: mg k t f v~\nb: ms k 1 C92 F7 T0~x~"
        );
        assert_eq!(
            play("get k~", &["VALUE k 7 1~x~END~"], &["HD f7~"]),
            "a: get k~\n=> VALUE k 7 1~x~END~\nb: mg k f~"
        );
        assert_eq!(play("get k~", &["END~"], &[]), "a: get k~\n=> END~");
    }

    #[test]
    fn writes_reach_staging_and_only_deletes_wait_for_it() {
        assert_eq!(
            play("cas k 7 0 1 5~x~", &["STORED~"], &["timeout"]),
            "a: cas k 7 0 1 5~x~\n=> STORED~\nb: set k 7 0 1~x~"
        );
        assert_eq!(
            play("add k 7 0 1~x~", &["NOT_STORED~"], &[]),
            "a: add k 7 0 1~x~\n=> NOT_STORED~"
        );
        assert_eq!(
            play("delete k~", &["DELETED~"], &["timeout"]),
            "a: delete k~\nb: delete k~\n=> timeout"
        );
        assert_eq!(
            play("delete k~", &["DELETED~"], &["NOT_FOUND~"]),
            "a: delete k~\nb: delete k~\n=> DELETED~",
            "staging may lack what warm has"
        );
        assert_eq!(
            play("incr k 1~", &["5~"], &["DELETED~"]),
            "a: incr k 1~\n=> 5~\nb: delete k~",
            "staging may have been given a copy of what was counted from"
        );
    }
}
