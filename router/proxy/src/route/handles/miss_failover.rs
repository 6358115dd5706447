//! MissFailoverRoute tries gets and deletes on each child in turn until one has the key. All other commands
//! go to the first child.

use std::borrow::Cow;
use std::rc::Rc;

use super::all::{has_item, worst};
use super::null;
use crate::route::config::check::{Checker, Children};
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, RequestRef};

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct MissFailover {
    children: Children,
    /// Returns the best reply if no child has the key. Without this setting, the client gets the last reply.
    #[serde(default)]
    return_best_on_error: bool,
}

pub(crate) fn build(settings: MissFailover, _: &mut Checker<'_>) -> Built {
    let mut children = settings.children.0;
    match children.len() {
        0 => Ok(null::blueprint()),
        1 => Ok(children.swap_remove(0)),
        _ => Ok(Blueprint::new(
            Effect::split(&Effect::any(&children), &Effect::to(&children[0])).instead(super::WRITE_TO_ALL),
            move |builder| {
                Rc::new(MissFailoverRoute {
                    children: builder.all(&children),
                    best_on_error: settings.return_best_on_error,
                })
            },
        )),
    }
}

struct MissFailoverRoute {
    children: Box<[Handle]>,
    /// Whether to return the least severe reply instead of the last one, if no child has the key.
    best_on_error: bool,
}

const fn goes_on(op: Op) -> bool {
    op.is_get() || matches!(op, Op::Delete)
}

impl MissFailoverRoute {
    /// Returns the first hit, or else the least severe reply.
    async fn best(self: Rc<Self>, first: Reply, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let mut best = first;
        for child in &self.children[1..] {
            cx.count_failover();
            let reply = cx.ask(child, &request).await;
            if has_item(reply.as_ref()) {
                return reply;
            }
            if reply.severity() <= best.severity() {
                best = reply;
            }
        }
        best
    }

    /// Returns the first hit, else the worst failure, else the last reply. A child that failed may still have
    /// the value, so its failure overrides a hit unless a pending delete covers that child.
    async fn delete(self: Rc<Self>, first: Reply, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let mut replies = vec![first];
        for child in &self.children[1..] {
            cx.count_failover();
            replies.push(cx.ask(child, &request).await);
            if replies.last().is_some_and(Reply::is_hit) {
                break;
            }
        }
        if replies.iter().any(|reply| reply.failed() && !reply.is_pending()) {
            return worst(replies).unwrap_or_else(|| Reply::nothing(&request));
        }
        let failed = replies.iter().position(Reply::failed);
        let last = replies.len() - 1;
        let chosen = match replies[last].is_hit() {
            true => last,
            false => failed.unwrap_or(last),
        };
        replies.swap_remove(chosen)
    }
}

impl Route for MissFailoverRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if !goes_on(cx.request.op) {
            return Step::Forward(&self.children[0]);
        }
        match (cx.last, self.children.get(cx.tried)) {
            (Some(reply), _) if has_item(reply) => Step::Accept,
            (Some(_), Some(_)) if self.best_on_error || cx.request.op == Op::Delete => Step::Task,
            (last, Some(next)) => {
                if last.is_some() {
                    cx.count_failover();
                }
                Step::Try(next)
            }
            (_, None) => Step::Accept,
        }
    }

    /// Sends the request to the other children, after the first child has replied.
    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let first = tried.last.unwrap_or_else(|| Reply::nothing(&request));
        match request.op {
            Op::Delete => Box::pin(self.delete(first, request, cx)),
            _ => Box::pin(self.best(first, request, cx)),
        }
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("MissFailoverRoute: the next one after a miss".into())
    }

    fn possible_children(&self, request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        let count = if goes_on(request.op) {
            self.children.len()
        } else {
            1
        };
        Some(self.children.iter().take(count).collect())
    }

    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        Some(self.children.iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn gets_and_deletes_continue_until_a_child_has_the_key() {
        let play = |settings: &str, line: &str, a: &str, b: &str| {
            let route = format!(r#"{{"type": "MissFailoverRoute", "children": "Pool|AB"{settings}}}"#);
            tree(&route).play(line, &[("a", &[a]), ("b", &[b])])
        };
        for (line, a, b, answer) in [
            ("get k~", "END~", "VALUE k 0 1~x~END~", "VALUE k 0 1~x~END~"),
            ("get k~", "timeout", "END~", "END~"),
            ("delete k~", "NOT_FOUND~", "DELETED~", "DELETED~"),
            ("get k~", "END~", "timeout", "timeout"),
        ] {
            assert_eq!(play("", line, a, b), format!("a: {line}\nb: {line}\n=> {answer}"));
        }
        let placeholder = "VA 0 t3 f1213355080~~";
        assert_eq!(
            play("", "mg k t f v~", placeholder, "VA 1 t-1 f7~x~"),
            "a: mg k t f v~\nb: mg k t f v~\n=> VA 1 t-1 f7~x~",
            "a copy that is under way is no item"
        );
        for (a, b, answer) in [
            ("timeout", "NOT_FOUND~", "timeout"),
            ("timeout", "DELETED~", "DELETED~"),
            ("SERVER_ERROR no~", "timeout", "SERVER_ERROR no~"),
            ("SERVER_ERROR no~", "DELETED~", "SERVER_ERROR no~"),
        ] {
            let story = play("", "delete k~", a, b);
            assert!(
                story.ends_with(&format!("=> {answer}")),
                "a failed delete is not done: {story}"
            );
        }
        let best = r#", "return_best_on_error": true"#;
        assert_eq!(
            play(best, "get k~", "END~", "timeout"),
            "a: get k~\nb: get k~\n=> END~"
        );
        assert_eq!(
            play("", "delete k~", "DELETED~", "DELETED~"),
            "a: delete k~\n=> DELETED~"
        );
        let route = r#"{"type": "MissFailoverRoute", "children": "Pool|AB"}"#;
        assert_eq!(tree(route).goes("set k 0 0 1~x~"), "a");
    }
}
