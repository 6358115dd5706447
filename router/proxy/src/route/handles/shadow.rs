//! ShadowRoute copies a share of its target's requests to other routes and ignores their replies.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;

use serde::Deserialize;
use serde_json::Value;

use crate::route::config::check::{Checker, Children, ConfigError};
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::route::pool::amounts::{Number, Share};
use crate::wire::request::RequestRef;

/// Another target, and the requests that it gets.
#[derive(Clone, serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Shadow {
    target: Blueprint,
    /// Servers or children whose requests are mirrored: from the first place to before the second. Example: `[0, 2]`
    index_range: Option<(usize, usize)>,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    select: Select,
}

/// The requests that are copied.
#[derive(Clone, serde::Deserialize, schemars::JsonSchema)]
struct Select {
    /// Part of the keys whose requests are mirrored. Example: `[0, 0.1]` for a tenth of the keys
    key_fraction_range: Option<(Share, Share)>,
    /// Mirrors only the requests for these keys. Text after `|#|` does not count.
    #[serde(default)]
    keys_to_shadow: Vec<String>,
    /// Share of the requests for these keys that is mirrored, from 0 to 1.
    requests_fraction: Option<Share>,
}

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct ShadowRoute {
    target: Blueprint,
    #[serde(default)]
    shadows: Shadows,
}

/// The settings of a ShadowRoute with several `children`. It expands to a list of routes, so it is only
/// allowed in a list of children.
#[derive(Deserialize)]
pub(crate) struct SeveralShadowed {
    children: Children,
    #[serde(default)]
    shadows: Shadows,
}

/// A list of other targets. Limit the keys with `key_fraction_range` or `keys_to_shadow`, and the requests with `requests_fraction`.
// Each shadow is parsed separately, so that an invalid one can be skipped as mcrouter does.
#[derive(Default, serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct Shadows(#[schemars(with = "Vec<Shadow>")] Vec<Value>);

impl Shadows {
    /// Parses the shadows and returns a function that gives the shadows for a child or server index.
    pub(crate) fn read(
        self,
        checker: &mut Checker<'_>,
    ) -> Result<impl Fn(usize) -> Vec<Shadow> + use<>, ConfigError> {
        let mut shadows = Vec::new();
        for (index, given) in self.0.into_iter().enumerate() {
            match checker.within(&format!(".shadows[{index}]"), |checker| {
                Shadow::read(&given, checker)
            }) {
                Ok(shadow) => shadows.push(shadow),
                Err(mistake) => checker.leave_out(mistake)?,
            }
        }
        Ok(move |place| {
            let here = |shadow: &&Shadow| {
                let (from, to) = shadow.index_range.unwrap_or((0, usize::MAX));
                (from..to).contains(&place)
            };
            shadows.iter().filter(here).cloned().collect()
        })
    }
}

impl Shadow {
    fn effect(&self) -> Effect {
        let select = &self.select;
        let gets_all = self.index_range.is_none()
            && select.keys_to_shadow.is_empty()
            && select
                .key_fraction_range
                .is_none_or(|(from, to)| from.0 <= 0.0 && to.0 >= 1.0)
            && select.requests_fraction.is_none_or(|share| share.0 >= 1.0);
        match gets_all {
            true => Effect::to(&self.target),
            false => Effect::ByKey {
                rule: "the share of a shadow".to_owned(),
                choices: vec![Effect::to(&self.target), Effect::Nothing],
            },
        }
    }

    fn read(given: &Value, checker: &mut Checker<'_>) -> Result<Self, ConfigError> {
        let shadow: Self = checker.read("", given)?;
        let Select {
            key_fraction_range: range,
            keys_to_shadow: keys,
            ..
        } = &shadow.select;
        if range.is_some_and(|(from, to)| from.0 > to.0) {
            let why = "the first number of a range must not be larger than the second";
            return Err(checker.error_in("key_fraction_range", why));
        }
        if !keys.is_empty() && (range.is_some() || shadow.index_range.is_some()) {
            let why = "remove this or the range: only one of them is allowed";
            return Err(checker.error_in("keys_to_shadow", why));
        }
        Ok(shadow)
    }
}

pub(crate) fn build(ShadowRoute { target, shadows }: ShadowRoute, checker: &mut Checker<'_>) -> Built {
    Ok(blueprint(target, shadows.read(checker)?(0)))
}

pub(crate) fn several(
    SeveralShadowed { children, shadows }: SeveralShadowed,
    checker: &mut Checker<'_>,
) -> Result<Vec<Blueprint>, ConfigError> {
    let shadows = shadows.read(checker)?;
    let targets = children.0.into_iter().enumerate();
    Ok(targets
        .map(|(place, target)| blueprint(target, shadows(place)))
        .collect())
}

/// Wraps `target` so that its requests are copied to `shadows`.
pub(crate) fn blueprint(target: Blueprint, shadows: Vec<Shadow>) -> Blueprint {
    if shadows.is_empty() {
        return target;
    }
    let effect = Effect::to(&target).beside(shadows.iter().map(Shadow::effect).collect());
    Blueprint::new(effect, move |builder| {
        let shadows = shadows.iter().map(|shadow| {
            let target: Handle = Rc::new(Bounded {
                target: builder.once(&shadow.target),
                waiting: Cell::new(0),
            });
            (target, shadow.select.clone())
        });
        let shadows = shadows.collect();
        Rc::new(Shadowed {
            target: builder.once(&target),
            shadows,
        })
    })
}

impl Select {
    fn key(&self, key: &[u8]) -> bool {
        if !self.keys_to_shadow.is_empty() {
            let hashed = placement::hashed_part(key);
            return self
                .keys_to_shadow
                .iter()
                .any(|listed| listed.as_bytes() == hashed);
        }
        let Some((Number(from), Number(to))) = self.key_fraction_range else {
            return true;
        };
        if from <= 0.0 && to >= 1.0 {
            return true;
        }
        // Use the lower 32 bits of the hash, as mcrouter does.
        let at = placement::spooky64(placement::hashed_part(key)) & u64::from(u32::MAX);
        #[expect(clippy::cast_precision_loss, reason = "32 bits")]
        let at = at as f64 / f64::from(u32::MAX);
        (from..to).contains(&at)
    }

    fn drawn(&self) -> bool {
        self.requests_fraction
            .is_none_or(|share| host::random::unit() < share.0)
    }
}

struct Shadowed {
    target: Handle,
    shadows: Box<[(Handle, Select)]>,
}

impl Route for Shadowed {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        for (shadow, select) in &self.shadows {
            if select.key(cx.request.key) && (cx.explains || select.drawn()) {
                cx.detach(shadow);
            }
        }
        Step::Forward(&self.target)
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("ShadowRoute".into())
    }
}

/// Drops shadow requests when too many are in flight, so that a slow shadow does not affect clients.
struct Bounded {
    target: Handle,
    waiting: Cell<usize>,
}

impl Route for Bounded {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let waiting = self.waiting.get();
        match cx.last {
            _ if cx.explains => Step::Forward(&self.target),
            Some(_) => {
                self.waiting.set(waiting - 1);
                Step::Accept
            }
            None if waiting < cx.worker.shadow_requests_max => {
                self.waiting.set(waiting + 1);
                Step::Try(&self.target)
            }
            None => {
                cx.worker.counters.background_dropped.add(1);
                Step::Nothing
            }
        }
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("unless too many wait for it".into())
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    fn route(shadow: &str) -> String {
        format!(
            r#"{{"type": "ShadowRoute", "target": "PoolRoute|A", "shadows": [{{"target": "PoolRoute|B"{shadow}}}]}}"#
        )
    }

    #[test]
    fn a_shadow_is_asked_and_not_waited_for() {
        let story = tree(&route("")).play("set k 0 0 1~x~", &[("a", &["STORED~"]), ("b", &["timeout"])]);
        let mut lines: Vec<&str> = story.lines().collect();
        lines.sort_unstable();
        assert_eq!(lines, ["=> STORED~", "a: set k 0 0 1~x~", "b: set k 0 0 1~x~"]);
    }

    #[test]
    fn only_the_selected_have_a_shadow_and_the_others_go_the_fast_way() {
        let half = tree(&route(r#", "key_fraction_range": [0, 0.5]"#));
        let shadowed = (0..200)
            .filter(|key| half.goes(&format!("get k{key}~")) == "a+")
            .count();
        assert!((70..130).contains(&shadowed), "{shadowed} of 200");
        let listed = tree(&route(r#", "keys_to_shadow": ["this"]"#));
        for (key, goes) in [("this", "a+"), ("this|#|more", "a+"), ("k", "a")] {
            assert_eq!(listed.goes(&format!("get {key}~")), goes, "{key}");
        }
        let none = tree(&route(r#", "requests_fraction": 0.0"#));
        assert_eq!(none.goes("get k~"), "a");
        let some = tree(&route(r#", "requests_fraction": 0.3"#));
        let says: [(&str, &[&str]); 2] = [("a", &["END~"]), ("b", &["END~"])];
        let shadowed = (0..300)
            .filter(|_| some.play("get k~", &says).contains("b: "))
            .count();
        assert!((50..140).contains(&shadowed), "{shadowed} of 300");
    }

    #[test]
    fn servers_of_a_pool_have_shadows_by_their_place() {
        let route = r#"{"type": "PoolRoute", "pool": "AB", "shadows": [{"target": "PoolRoute|R", "index_range": [0, 1]}]}"#;
        let tree = tree(route);
        let goes: std::collections::HashSet<String> =
            (0..50).map(|key| tree.goes(&format!("get k{key}~"))).collect();
        let expected = ["a+".to_owned(), "b".to_owned()].into();
        assert_eq!(goes, expected, "only the first server has a shadow");
    }
}
