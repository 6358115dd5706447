//! LoadBalancerRoute prefers the less loaded child. Unlike mcrouter's own protocol, memcached's does not
//! report server load. Load is therefore measured as this worker's in-flight requests to each child.

use std::borrow::Cow;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use placement::{HashKind, Placement};

use crate::route::config::check::{Checker, Children, ConfigError};
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::route::pool::hash::settings::HashSettings;
use crate::wire::request::RequestRef;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct LoadBalancerRoute {
    children: Children,
    #[serde(rename = "...")]
    #[schemars(flatten)]
    balancing: LoadBalancer,
}

/// Settings that this has as a handle and as a hash.
#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct LoadBalancer {
    #[serde(default)]
    algorithm: Algorithm,
    /// Text that is hashed together with the key.
    #[serde(default)]
    salt: String,
    /// Number of children that are tried before the client gets an error. Default: 1.
    #[serde(default)]
    failover_count: usize,
}

/// How a child is chosen: `weighted-hashing` by the key, or `two-random-choices` by the number of waiting requests.
/// Default: `weighted-hashing`.
#[derive(Clone, Copy, PartialEq, Eq, Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "kebab-case")]
enum Algorithm {
    /// By the hash of the key. All weights are equal.
    #[default]
    WeightedHashing,
    /// The child with fewer waiting requests, out of two random ones.
    TwoRandomChoices,
}

pub(crate) fn build(settings: LoadBalancerRoute, _: &mut Checker<'_>) -> Built {
    over(settings.children.0, settings.balancing)
}

pub(crate) fn over(children: Vec<Blueprint>, settings: LoadBalancer) -> Built {
    if children.is_empty() {
        return Err(ConfigError::here("LoadBalancerRoute needs at least one child"));
    }
    let names = (0..children.len()).map(|index| index.to_string()).collect();
    let topology = HashSettings::of(HashKind::Ch3).topology(names, None);
    let placement = Arc::new(Placement::new(&topology).map_err(ConfigError::here)?);
    Ok(Blueprint::new(
        Effect::any(&children).instead(super::WRITE_TO_ALL),
        move |builder| {
            let children = builder.all(&children);
            Rc::new(Balanced {
                waiting: children.iter().map(|_| Cell::new(0)).collect(),
                children,
                algorithm: settings.algorithm,
                salt: settings.salt.clone(),
                placement: Arc::clone(&placement),
                tries: settings.failover_count.max(1),
            })
        },
    ))
}

struct Balanced {
    children: Box<[Handle]>,
    /// Number of in-flight requests per child.
    waiting: Box<[Cell<u32>]>,
    algorithm: Algorithm,
    salt: String,
    placement: Arc<Placement>,
    /// Number of children to try before returning an error.
    tries: usize,
}

impl Balanced {
    fn choose(&self, key: &[u8], attempt: usize) -> usize {
        let count = self.children.len();
        match self.algorithm {
            Algorithm::WeightedHashing => {
                let salt = &self.salt;
                let part = placement::hashed_part(key);
                let salted: Cow<'_, [u8]> = match attempt {
                    0 if salt.is_empty() => part.into(),
                    0 => [part, salt.as_bytes()].concat().into(),
                    attempt => [part, salt.as_bytes(), attempt.to_string().as_bytes()]
                        .concat()
                        .into(),
                };
                self.placement.owner_of_part(&salted)
            }
            Algorithm::TwoRandomChoices => {
                let one = host::random::below(count);
                let other = (one + 1 + host::random::below(count.max(2) - 1)) % count;
                if self.waiting[other].get() < self.waiting[one].get() {
                    other
                } else {
                    one
                }
            }
        }
    }
}

impl Route for Balanced {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if let Some(reply) = cx.last {
            let waiting = &self.waiting[usize::try_from(cx.memo).unwrap_or(0)];
            waiting.set(waiting.get().saturating_sub(u32::from(!cx.explains)));
            if !reply.failed() || cx.tried >= self.tries {
                return Step::Accept;
            }
        }
        let index = self.choose(cx.request.hashed, cx.tried);
        if self.tries == 1 && self.algorithm != Algorithm::TwoRandomChoices {
            return Step::Forward(&self.children[index]);
        }
        let waiting = &self.waiting[index];
        waiting.set(waiting.get() + u32::from(!cx.explains));
        cx.memo = index as u64;
        Step::Try(&self.children[index])
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("LoadBalancerRoute: one of these".into())
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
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
    fn a_key_keeps_its_child_and_an_error_goes_on() {
        let hashing = tree(r#""LoadBalancerRoute|Pool|AB""#);
        let homes: Vec<String> = (0..50).map(|key| hashing.goes(&format!("get k{key}~"))).collect();
        assert!(homes.contains(&"a".to_owned()) && homes.contains(&"b".to_owned()));
        let random = tree(
            r#"{"type": "LoadBalancerRoute", "children": "Pool|AB", "algorithm": "two-random-choices",
                "failover_count": 20}"#,
        );
        let story = random.play("get k~", &[("a", &["timeout"]), ("b", &["END~"])]);
        assert!(story.ends_with("b: get k~\n=> END~"), "{story}");
    }
}
