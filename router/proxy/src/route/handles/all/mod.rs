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
//! The first two wait until a write for [another region](super::other_region) is saved. All but the first keep their
//! children in [`agreement`] with the reply to a write.

mod agreement;
mod counters;
pub(crate) mod fill;
mod in_step;
mod pick;

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::config::check::{Checker, Children};
use crate::route::engine::task::join_all;
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
    ready_reply,
};
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, RequestRef};
pub(crate) use pick::{Pick, badness, has_item, worst, worst_failure_or_first};
use pick::{fastest, majority};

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
        Pick::Fastest | Pick::Majority => Effect::any(&children).instead(super::WRITE_TO_ALL),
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
    let may_coincide = agreement::share_a_pool(&children);
    Blueprint::new(effect, move |builder| {
        let children = builder.all(&children);
        Rc::new(AllRoute {
            has_other_region: children.iter().any(|child| child.is_other_region()),
            children: children.into(),
            pick,
            may_coincide,
        })
    })
}

struct AllRoute {
    children: Rc<[Handle]>,
    pick: Pick,
    has_other_region: bool,
    /// Whether two children can lead to the same item.
    may_coincide: bool,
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
            _ if agreement::is_needed(cx.request) => Step::Task,
            (Pick::First, [first, others @ ..]) => {
                others.iter().for_each(|other| cx.detach(other));
                Step::Forward(first)
            }
            (Pick::Worst | Pick::Fastest | Pick::Majority, _) => Step::Task,
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        // Another region holds other items, and gets only a purge.
        let is_purge = self.has_other_region && !request.has_condition();
        // The worst reply to `md` with `I` would be "not found", although another child still has the item.
        let must_agree = agreement::is_needed(&RequestRef::from(&request))
            || self.pick == Pick::Worst && request.keeps_item();
        if self.pick != Pick::Nobodys && !is_purge && must_agree {
            let children = match self.may_coincide {
                true => agreement::one_for_each_item(&self.children, &request),
                false => Rc::clone(&self.children),
            };
            return Box::pin(async move { agreement::send(&children, self.pick, &request, &cx).await });
        }
        if self.has_other_region {
            return Box::pin(async move { self.with_other_regions(&request, &cx).await });
        }
        let asked = cx.ask_all(&*self.children, &request);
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
            let story = tree.play("set k 0 0 1~x~", &[("x", &[x]), ("y", &[y]), ("z", &[z])]);
            assert!(story.ends_with(&format!("=> {answer}")), "{story}");
        }
    }
}
