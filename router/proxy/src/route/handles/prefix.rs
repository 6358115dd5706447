//! PrefixSelectorRoute chooses the child with the longest matching key prefix, or else the wildcard. It can
//! be used anywhere in the tree.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::error;
use crate::route::config::check::{Checker, ConfigError};
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::request::RequestRef;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct PrefixSelector {
    /// Routes by key prefix. Example: `{"session:": "PoolRoute|B"}`
    #[serde(default)]
    policies: BTreeMap<String, Blueprint>,
    /// Route of all other keys.
    wildcard: Option<Blueprint>,
}

pub(crate) fn build(settings: PrefixSelector, _: &mut Checker<'_>) -> Built {
    let mut policies: Vec<_> = settings.policies.into_iter().collect();
    // Sort the longest prefix first, so that the first match is the longest.
    policies.sort_by_key(|(prefix, _)| std::cmp::Reverse(prefix.len()));
    let wildcard = match settings.wildcard {
        Some(route) => route,
        None if policies.is_empty() => {
            return Err(ConfigError::here("needs \"policies\", a \"wildcard\", or both"));
        }
        None => error::blueprint("no route for this key: no prefix matches and there is no wildcard"),
    };
    let (prefixes, mut routes): (Vec<_>, Vec<_>) = policies.iter().cloned().unzip();
    routes.push(wildcard.clone());
    let effect = Effect::ByPrefix { prefixes, routes };
    Ok(Blueprint::new(effect, move |builder| {
        Rc::new(PrefixSelectorRoute {
            policies: policies
                .iter()
                .map(|(prefix, child)| (prefix.clone().into_bytes(), builder.once(child)))
                .collect(),
            wildcard: builder.once(&wildcard),
        })
    }))
}

struct PrefixSelectorRoute {
    policies: Box<[(Vec<u8>, Handle)]>,
    wildcard: Handle,
}

impl PrefixSelectorRoute {
    fn policy(&self, key: &[u8]) -> Option<&(Vec<u8>, Handle)> {
        self.policies.iter().find(|(prefix, _)| key.starts_with(prefix))
    }
}

impl Route for PrefixSelectorRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Forward(
            self.policy(cx.request.key)
                .map_or(&self.wildcard, |(_, child)| child),
        )
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(match self.policy(request.key) {
            Some((prefix, _)) => format!("PrefixSelectorRoute: prefix {}", prefix.escape_ascii()).into(),
            None => "PrefixSelectorRoute: wildcard".into(),
        })
    }

    fn written_to(&self, request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        let child = self
            .policy(request.key)
            .map_or(&self.wildcard, |(_, child)| child);
        Some(vec![child])
    }
}
