//! BlackholeRoute sends requests that match all policies to another child, or drops them by default. It is
//! used to simulate lost requests.

use std::borrow::Cow;
use std::rc::Rc;

use super::null;
use crate::route::config::check::Checker;
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::request::{KeyRequest, RequestRef};

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Blackhole {
    /// Route of the requests that do not match all policies.
    default: Blueprint,
    /// Route of the matching requests. By default a NullRoute answers them.
    blackhole_child: Option<Blueprint>,
    policies: Policies,
}

/// Tests of the request. A request matches if it passes at least one test of each given list. Example: `{"key":
/// [{"op": "equals", "value": "test"}]}`
#[derive(Clone, serde::Deserialize, schemars::JsonSchema)]
struct Policies {
    key: Option<Vec<Test>>,
    flags: Option<Vec<Test>>,
    exptime: Option<Vec<Test>>,
}

#[derive(Clone, serde::Deserialize, schemars::JsonSchema)]
struct Test {
    op: Comparison,
    value: Constant,
}

#[derive(Clone, Copy, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Comparison {
    Equals,
    NotEquals,
}

#[derive(Clone, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged, expecting = "expected a string or a whole number")]
enum Constant {
    Number(i64),
    Text(String),
}

pub(crate) fn build(settings: Blackhole, _: &mut Checker<'_>) -> Built {
    let blackhole = settings.blackhole_child.unwrap_or_else(null::blueprint);
    let effect = Effect::any([&settings.default, &blackhole]).instead("use it only in tests");
    Ok(Blueprint::new(effect, move |builder| {
        Rc::new(BlackholeRoute {
            default: builder.once(&settings.default),
            blackhole: builder.once(&blackhole),
            policies: settings.policies.clone(),
        })
    }))
}

struct BlackholeRoute {
    default: Handle,
    blackhole: Handle,
    policies: Policies,
}

/// Whether the request's value `found` passes at least one of the `tests`. True if no list of tests is
/// configured.
fn fits(tests: Option<&Vec<Test>>, found: impl FnOnce() -> Option<Constant>) -> bool {
    let Some(tests) = tests else { return true };
    found().is_some_and(|found| {
        let mut tests = tests.iter();
        tests.any(|test| (found == test.value) == (test.op == Comparison::Equals))
    })
}

impl BlackholeRoute {
    /// Returns the child that a request goes to, if the blackhole policies can decide that from the key
    /// alone.
    fn by_key(&self, key: &[u8]) -> Option<&Handle> {
        let Policies {
            key: keys,
            flags,
            exptime,
        } = &self.policies;
        let text = || Some(Constant::Text(String::from_utf8_lossy(key).into_owned()));
        match fits(keys.as_ref(), text) {
            false => Some(&self.default),
            true => (flags.is_none() && exptime.is_none()).then_some(&self.blackhole),
        }
    }

    fn child(&self, request: &RequestRef<'_>) -> &Handle {
        if let Some(child) = self.by_key(request.key) {
            return child;
        }
        let (flags, exptime) = request.read(numbers).unwrap_or((None, None));
        let fits = fits(self.policies.flags.as_ref(), || flags.map(Constant::Number))
            && fits(self.policies.exptime.as_ref(), || exptime.map(Constant::Number));
        if fits { &self.blackhole } else { &self.default }
    }
}

/// Returns the client flags and the exptime of a request, if it has them.
fn numbers(single: KeyRequest<'_>) -> (Option<i64>, Option<i64>) {
    match single {
        KeyRequest::Store(store) => (Some(i64::from(store.flags)), Some(store.exptime.0)),
        KeyRequest::MetaSet(set) => (Some(i64::from(set.client_flags)), Some(set.exptime.0)),
        KeyRequest::Touch(touch) => (None, Some(touch.exptime.0)),
        KeyRequest::Get { touch, .. } => (None, touch.map(|exptime| exptime.0)),
        _ => (None, None),
    }
}

impl Route for BlackholeRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Forward(self.child(cx.request))
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("BlackholeRoute".into())
    }

    fn possible_children(&self, request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        // An explanation has only a key, so flags and exptime are unknown. List both children if they matter.
        let both = || vec![&self.default, &self.blackhole];
        Some(self.by_key(request.key).map_or_else(both, |child| vec![child]))
    }

    fn holders(&self, key: &[u8]) -> Option<Vec<&Handle>> {
        let both = || vec![&self.default, &self.blackhole];
        self.by_key(key).is_none().then(both)
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn a_request_that_matches_every_policy_is_dropped() {
        let tree = tree(
            r#"{"type": "BlackholeRoute", "default": "PoolRoute|A", "policies": {
                "key": [{"op": "equals", "value": "lost"}, {"op": "equals", "value": "gone"}],
                "flags": [{"op": "not_equals", "value": 5}]}}"#,
        );
        assert_eq!(tree.goes("get k~"), "a");
        assert_eq!(tree.goes("set lost 0 0 1~x~"), "nothing");
        assert_eq!(tree.play("set lost 1 0 1~x~", &[]), "=> NOT_STORED~");
        let kept = tree.play("set lost 5 0 1~x~", &[("a", &["STORED~"])]);
        assert!(kept.ends_with("=> STORED~"), "{kept}");
        let kept = tree.play("get lost~", &[("a", &["END~"])]);
        assert!(kept.starts_with("a: "), "a get has no flags to compare: {kept}");
    }
}
