//! The handles that send a request to all their children. They differ in which reply they return:
//!
//! - AllAsyncRoute: the default reply, immediately.
//! - AllInitialRoute: the first child's. The others run in the background.
//! - AllSyncRoute: the worst, after all children have replied.
//! - AllFastestRoute: the first hit or successful write. Otherwise a miss, or an error if all children
//!   failed.
//! - AllMajorityRoute: the result of more than half of the children. Without a majority, the most frequent
//!   result, with ties going to the worse one.
//!
//! The first two wait until a write for [another region](super::other_region) is saved.

mod conditional;
pub(crate) mod fill;
mod in_step;

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::config::check::{Checker, Children};
use crate::route::engine::task::{Subrequest, first, join_all};
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
    ready_reply,
};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::{Kind, Reply, ReplyRef};
use crate::wire::request::{OwnedRequest, RequestRef};

/// Which child's reply the client gets when a request is sent to all children.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pick {
    Nobodys,
    First,
    Worst,
    Fastest,
    Majority,
}

/// Builds a handle that sends to all `children` and selects the reply by `pick`.
pub(crate) fn over(pick: Pick, children: Children, checker: &mut Checker<'_>) -> Built {
    if children.0.len() > 1 && matches!(pick, Pick::Worst | Pick::Fastest | Pick::Majority) {
        let place = checker.path().trim_start_matches('.');
        checker.advice.insert(format!(
            "{place}: two writes of a key at the same time can leave different values in the children of this handle, and a server that restarts is not refilled. A pool with \"copies\" has neither limit: see docs/operate/copies.md"
        ));
    }
    let mut children = children.0;
    let effect = match pick {
        Pick::Worst => Effect::InStep(children.clone()),
        Pick::Nobodys => Effect::Nothing.beside(Effect::each(&children)),
        Pick::First => match children.split_first() {
            Some((first, others)) => Effect::to(first).beside(Effect::each(others)),
            None => Effect::Nothing,
        },
        Pick::Fastest | Pick::Majority => {
            Effect::any(&children).instead("use an AllSyncRoute for the writes")
        }
    };
    if pick == Pick::Worst {
        children = in_step::with_changes(children, checker, in_sync);
    }
    Ok(blueprint(effect, children, pick))
}

fn in_sync(children: Vec<Blueprint>) -> Blueprint {
    blueprint(Effect::InStep(children.clone()), children, Pick::Worst)
}

fn blueprint(effect: Effect, children: Vec<Blueprint>, pick: Pick) -> Blueprint {
    Blueprint::new(effect, move |builder| {
        let children = builder.all(&children);
        Rc::new(AllRoute {
            has_other_region: children.iter().any(|child| child.is_other_region()),
            children,
            pick,
        })
    })
}

struct AllRoute {
    children: Box<[Handle]>,
    pick: Pick,
    has_other_region: bool,
}

impl AllRoute {
    /// Like the step for a background child, but the reply waits until the writes for other regions are saved.
    async fn with_other_regions(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        let (first, others) = self.children.split_at(usize::from(self.pick == Pick::First));
        let first = first.first().map(|first| cx.ask(first, request));
        let (regions, others): (Vec<_>, Vec<_>) = others.iter().partition(|child| child.is_other_region());
        others.iter().for_each(|other| cx.detach(other, request));
        join_all(cx.ask_all(regions, request)).await;
        match first {
            Some(first) => first.await,
            None => Reply::nothing(request),
        }
    }
}

impl Route for AllRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match (self.pick, &*self.children) {
            _ if self.has_other_region => Step::Task,
            (Pick::Nobodys, children) => {
                children.iter().for_each(|child| cx.detach(child));
                Step::Reply(cx.request.nothing())
            }
            (_, []) => Step::Nothing,
            (_, [only]) => Step::Forward(only),
            _ if cx.request.has_condition() => Step::Task,
            (Pick::First, [first, others @ ..]) => {
                others.iter().for_each(|other| cx.detach(other));
                Step::Forward(first)
            }
            (Pick::Worst | Pick::Fastest | Pick::Majority, _) => Step::Task,
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let has_condition = request.has_condition() && self.pick != Pick::Nobodys;
        if self.has_other_region && !has_condition {
            return Box::pin(async move { self.with_other_regions(&request, &cx).await });
        }
        if has_condition {
            return Box::pin(
                async move { conditional::send(&self.children, self.pick, &request, &cx).await },
            );
        }
        let asked = cx.ask_all(&self.children, &request);
        match self.pick {
            Pick::Nobodys | Pick::First => ready_reply(Reply::nothing(&request)),
            Pick::Worst => {
                Box::pin(
                    async move { worst(join_all(asked).await).unwrap_or_else(|| Reply::nothing(&request)) },
                )
            }
            Pick::Fastest => Box::pin(fastest(asked, request)),
            Pick::Majority => Box::pin(majority(asked, request)),
        }
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(
            match self.pick {
                Pick::Nobodys => "AllAsyncRoute: all, in the background",
                Pick::First => "AllInitialRoute: all, answered by the first",
                Pick::Worst => "AllSyncRoute: all, the worst reply",
                Pick::Fastest => "AllFastestRoute: all, the first good reply",
                Pick::Majority => "AllMajorityRoute: all, the reply of more than half",
            }
            .into(),
        )
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(self.children.iter().collect())
    }

    fn written_to(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(self.children.iter().collect())
    }

    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        Some(self.children.iter().collect())
    }
}

/// Ranks a child's reply, with worse replies higher. A failed delete is acknowledged if a pending delete
/// covers the server. A failure without a pending delete therefore ranks worse, so that another child's
/// failure cannot hide it.
pub(crate) fn badness(reply: &Reply) -> (u8, bool) {
    (reply.severity(), reply.failed() && !reply.is_pending())
}

/// Whether a reply is a hit on a real item, and not on a claim left by a copy in progress.
pub(crate) fn has_item(reply: ReplyRef<'_>) -> bool {
    let is_claim = || reply.may_be_claim() && (reply.client_flags().is_some() || reply.to_reply().is_claim());
    reply.is_hit() && !is_claim()
}

/// Returns the worst reply, or the first of them in a tie.
pub(crate) fn worst(replies: Vec<Reply>) -> Option<Reply> {
    replies.into_iter().reduce(|worst, reply| {
        if badness(&reply) > badness(&worst) {
            reply
        } else {
            worst
        }
    })
}

/// Returns the worst failure if any child failed, and otherwise the first reply.
pub(crate) fn worst_failure_or_first(replies: Vec<Reply>) -> Option<Reply> {
    if replies.iter().any(Reply::failed) {
        return worst(replies);
    }
    replies.into_iter().next()
}

/// Returns the first good reply. The remaining requests complete in the background.
async fn fastest(asked: Vec<Subrequest>, request: Rc<OwnedRequest>) -> Reply {
    let good = |reply: &Reply| {
        let is_claim = reply.is_hit() && !has_item(reply.as_ref());
        !reply.failed() && !reply.is_miss() && !is_claim
    };
    match first(asked, good).await {
        Ok(reply) => reply,
        Err(replies) => {
            let miss = replies.iter().position(Reply::is_miss);
            let best = match miss {
                Some(miss) => replies.into_iter().nth(miss),
                None if request.op.is_get() => replies.into_iter().next_back(),
                None => worst(replies),
            };
            best.unwrap_or_else(|| Reply::nothing(&request))
        }
    }
}

/// Counts how many children returned each kind of result, to find the majority.
#[derive(Default)]
struct Votes {
    replies_by_kind: [usize; Kind::ALL.len()],
    failed: [usize; UpstreamError::ALL.len()],
}

impl Votes {
    fn of(&mut self, reply: &Reply) -> &mut usize {
        match reply {
            Reply::Encoded { kind, .. } => &mut self.replies_by_kind[kind.index()],
            Reply::Failed { error, .. } => &mut self.failed[error.index()],
        }
    }
}

async fn majority(asked: Vec<Subrequest>, request: Rc<OwnedRequest>) -> Reply {
    let majority = asked.len() / 2 + 1;
    let mut votes = Votes::default();
    let elected = first(asked, |reply| {
        let votes = votes.of(reply);
        *votes += 1;
        *votes == majority
    });
    match elected.await {
        Ok(reply) => reply,
        Err(replies) => replies
            .into_iter()
            // `max_by_key` keeps the last maximum, so reverse to let the first reply win a tie.
            .rev()
            .max_by_key(|reply| (*votes.of(reply), badness(reply)))
            .unwrap_or_else(|| Reply::nothing(&request)),
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn all_children_get_the_request_and_none_is_awaited() {
        let tree = tree(r#""AllAsyncRoute|Pool|AB""#);
        assert_eq!(
            tree.play("set k 0 0 1~x~", &[("a", &["timeout"]), ("b", &["STORED~"])]),
            "=> NOT_STORED~\na: set k 0 0 1~x~\nb: set k 0 0 1~x~"
        );
        assert!(
            tree.play("delete k~", &[("a", &["DELETED~"]), ("b", &["DELETED~"])])
                .starts_with("=> NOT_FOUND~")
        );
    }

    #[test]
    fn a_miss_does_not_beat_a_hit_and_an_error_beats_nothing() {
        for (line, a, b, answer) in [
            ("get k~", "END~", "VALUE k 0 1~x~END~", "VALUE k 0 1~x~END~"),
            ("get k~", "timeout", "END~", "END~"),
            ("get k~", "END~", "SERVER_ERROR no~", "END~"),
            ("get k~", "timeout", "SERVER_ERROR no~", "SERVER_ERROR no~"),
            ("mg k v~", "EN~", "VA 1~x~", "VA 1~x~"),
            ("set k 0 0 1~x~", "SERVER_ERROR no~", "STORED~", "STORED~"),
            ("delete k~", "NOT_FOUND~", "DELETED~", "DELETED~"),
        ] {
            let story = tree(r#""AllFastestRoute|Pool|AB""#).play(line, &[("a", &[a]), ("b", &[b])]);
            assert_eq!(story, format!("a: {line}\nb: {line}\n=> {answer}"));
        }
    }

    #[test]
    fn remaining_requests_complete_in_the_background() {
        let route = r#"{"type": "AllFastestRoute", "children": ["PoolRoute|A",
                        {"type": "FailoverRoute", "children": ["PoolRoute|B", "PoolRoute|R"]}]}"#;
        let story = tree(route).play(
            "set k 0 0 1~x~",
            &[
                ("a", &["STORED~"]),
                ("b", &["timeout"]),
                ("x", &["STORED~"]),
                ("y", &["STORED~"]),
                ("z", &["STORED~"]),
            ],
        );
        let lines: Vec<&str> = story.lines().collect();
        assert!(lines.contains(&"=> STORED~"), "{story}");
        assert_eq!(lines.len(), 4, "the failover behind it goes on: {story}");
    }

    #[test]
    fn the_first_child_answers_whatever_the_others_do() {
        let tree = tree(r#""AllInitialRoute|Pool|AB""#);
        let story = tree.play("set k 0 0 1~x~", &[("a", &["NOT_STORED~"]), ("b", &["STORED~"])]);
        let mut lines: Vec<&str> = story.lines().collect();
        lines.sort_unstable();
        assert_eq!(
            lines,
            ["=> NOT_STORED~", "a: set k 0 0 1~x~", "b: set k 0 0 1~x~"]
        );
    }

    #[test]
    fn what_most_say_is_the_answer() {
        for (x, y, z, answer) in [
            ("STORED~", "STORED~", "timeout", "STORED~"),
            ("timeout", "NOT_STORED~", "timeout", "timeout"),
            ("STORED~", "NOT_STORED~", "timeout", "timeout"),
        ] {
            let tree = tree(r#""AllMajorityRoute|Pool|R""#);
            let story = tree.play("add k 0 0 1~x~", &[("x", &[x]), ("y", &[y]), ("z", &[z])]);
            assert!(story.ends_with(&format!("=> {answer}")), "{story}");
        }
    }
}
