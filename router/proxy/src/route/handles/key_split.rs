//! KeySplitRoute spreads keys that are too hot for one server over several replicas: `key`, `key::1`, `key::2`
//! and so on. Each router reads its own copy. A delete reaches every copy before the client gets the reply.

use std::borrow::Cow;
use std::rc::Rc;

use super::all::{has_item, worst_failure_or_first};
use super::host_id;
use crate::route::config::check::Checker;
use crate::route::engine::task::{first, join_all};
use crate::route::engine::{
    Answer, Blueprint, Breaks, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext,
    Tried,
};
use crate::route::pool::amounts::Count;
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, RequestRef};

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct KeySplit {
    destination: Blueprint,
    /// Number of replicas of each key.
    replicas: Count<2, 1000>,
    /// Sends each `set` to all replicas.
    #[serde(default)]
    all_sync: bool,
    /// Sends each get to all replicas, and returns the first hit.
    #[serde(default)]
    first_hit: bool,
}

pub(crate) fn build(settings: KeySplit, checker: &mut Checker<'_>) -> Built {
    checker.key_changes.splits_keys = true;
    let own = host_id::pick(checker.host_id(), "", settings.replicas.0);
    let effect = Effect::to(&settings.destination).with_own_keys().breaks(
        if settings.first_hit {
            Breaks::Fresh
        } else {
            Breaks::FreshAmongRouters
        },
        "keeps several replicas of a key, and most writes change only one",
        "use a pool with \"copies\"",
    );
    Ok(Blueprint::new(effect, move |builder| {
        Rc::new(KeySplitRoute {
            destination: builder.once(&settings.destination),
            replicas: settings.replicas.0,
            own,
            all_sync: settings.all_sync,
            first_hit: settings.first_hit,
        })
    }))
}

struct KeySplitRoute {
    destination: Handle,
    replicas: usize,
    /// The index of the copy of each key that this router uses.
    own: usize,
    /// Whether each `set` is sent to all copies of the key.
    all_sync: bool,
    /// Whether each get is sent to all copies of the key, and returns the first hit.
    first_hit: bool,
}

/// Which copies of a key a request goes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopySet {
    Own,
    All,
    FirstHit,
}

impl KeySplitRoute {
    const fn reach(&self, op: Op) -> CopySet {
        match op {
            Op::Delete => CopySet::All,
            Op::Set if self.all_sync => CopySet::All,
            Op::Get | Op::Gets if self.first_hit => CopySet::FirstHit,
            _ => CopySet::Own,
        }
    }

    /// Rewrites the request to use copy `number` of its key, such as `key::2`. Returns `None` if the suffix
    /// makes the key too long.
    fn copy(request: &Rc<OwnedRequest>, number: usize) -> Option<Rc<OwnedRequest>> {
        if number == 0 {
            return Some(Rc::clone(request));
        }
        let hashed = placement::hashed_part(&request.key);
        let rest = &request.key[hashed.len()..];
        let key = [hashed, format!("::{number}").as_bytes(), rest].concat();
        request.with_key(&key).map(Rc::new)
    }

    /// Returns one request per copy, with this router's own copy first.
    fn replicas(&self, request: &Rc<OwnedRequest>) -> Option<Vec<Rc<OwnedRequest>>> {
        let others = (0..self.replicas).filter(|number| *number != self.own);
        [self.own]
            .into_iter()
            .chain(others)
            .map(|number| Self::copy(request, number))
            .collect()
    }
}

impl Route for KeySplitRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if self.reach(cx.request.op) != CopySet::Own {
            return Step::Task;
        }
        let copy = (self.own > 0).then(|| Self::copy(&cx.request.owned(), self.own));
        match copy.flatten() {
            Some(copy) => Step::Rewrite(copy, &self.destination),
            // Copy 0 of a key uses the key without a suffix. So does a key that is too long for a suffix,
            // which therefore has only one copy.
            None => Step::Forward(&self.destination),
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let replicas = self
            .replicas(&request)
            .unwrap_or_else(|| vec![Rc::clone(&request)]);
        let asked = replicas
            .iter()
            .map(|copy| cx.ask(&self.destination, copy))
            .collect();
        Box::pin(async move {
            let reply = if self.reach(request.op) == CopySet::FirstHit {
                first(asked, |reply| has_item(reply.as_ref()))
                    .await
                    .or_else(|replies| replies.into_iter().min_by_key(Reply::severity).ok_or(()))
                    .ok()
            } else {
                worst_failure_or_first(join_all(asked).await)
            };
            reply.unwrap_or_else(|| Reply::nothing(&request)).naming(&request)
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(format!("KeySplitRoute: replica {} of {}", self.own, self.replicas).into())
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.destination])
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    fn play(settings: &str, line: &str, says: &[&str]) -> (String, Vec<String>) {
        let route =
            format!(r#"{{"type": "KeySplitRoute", "destination": "PoolRoute|A", "replicas": 3{settings}}}"#);
        let story = tree(&route).play(line, &[("a", says)]);
        let mut asked: Vec<String> = story.lines().map(str::to_owned).collect();
        let answer = asked
            .iter()
            .position(|line| line.starts_with("=> "))
            .expect("an answer");
        let answer = asked.remove(answer);
        asked.sort_unstable();
        (answer, asked)
    }

    #[test]
    fn a_delete_reaches_every_copy_and_a_get_only_its_own() {
        let all = ["a: delete k::1~", "a: delete k::2~", "a: delete k~"];
        assert_eq!(
            play("", "delete k~", &["DELETED~"]),
            ("=> DELETED~".into(), all.map(str::to_owned).into())
        );
        assert_eq!(
            play("", "delete k~", &["DELETED~", "timeout", "DELETED~"]).0,
            "=> timeout"
        );
        assert_eq!(play("", "get k~", &["END~"]).1.len(), 1);
        assert_eq!(play("", "set k 0 0 1~x~", &["STORED~"]).1.len(), 1);
        assert_eq!(
            play(r#", "all_sync": true"#, "set k 0 0 1~x~", &["STORED~"])
                .1
                .len(),
            3
        );
        let (_, hash_stop) = play("", "delete k|#|rest~", &["DELETED~"]);
        assert!(
            hash_stop.contains(&"a: delete k::1|#|rest~".to_owned()),
            "{hash_stop:?}"
        );
    }

    #[test]
    fn the_first_hit_of_all_copies_is_returned_under_the_original_key() {
        let settings = r#", "first_hit": true"#;
        let (answer, asked) = play(settings, "get k~", &["END~", "VALUE any 0 1~x~END~", "END~"]);
        assert_eq!((answer.as_str(), asked.len()), ("=> VALUE k 0 1~x~END~", 3));
        assert_eq!(
            play(settings, "get k~", &["END~", "timeout", "END~"]).0,
            "=> END~"
        );
    }

    #[test]
    fn a_key_too_long_for_a_suffix_has_one_copy() {
        let long = "k".repeat(249);
        let (_, asked) = play("", &format!("delete {long}~"), &["DELETED~"]);
        assert_eq!(asked, [format!("a: delete {long}~")]);
    }
}
