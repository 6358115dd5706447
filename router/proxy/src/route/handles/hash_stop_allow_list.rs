//! HashStopAllowListRoute allows the hash stop `|#|` only in keys with one of the listed prefixes.

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::config::check::Checker;
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::reply::Reply;
use crate::wire::request::RequestRef;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct HashStopAllowList {
    target: Blueprint,
    /// Prefixes of the keys that may contain `|#|`. Example: `["user:"]`
    #[serde(default)]
    prefixes: Vec<String>,
}

pub(crate) fn build(HashStopAllowList { target, prefixes }: HashStopAllowList, _: &mut Checker<'_>) -> Built {
    Ok(Blueprint::new(Effect::to(&target), move |builder| {
        Rc::new(HashStopAllowListRoute {
            target: builder.once(&target),
            prefixes: prefixes.clone(),
        })
    }))
}

struct HashStopAllowListRoute {
    target: Handle,
    prefixes: Vec<String>,
}

const REFUSED: &str = "Hash stop not permitted";

impl HashStopAllowListRoute {
    fn allows(&self, key: &[u8]) -> bool {
        placement::hashed_part(key).len() == key.len()
            || self
                .prefixes
                .iter()
                .any(|prefix| key.starts_with(prefix.as_bytes()))
    }
}

impl Route for HashStopAllowListRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if self.allows(cx.request.key) {
            Step::Forward(&self.target)
        } else {
            Step::Reply(Reply::server_error(REFUSED))
        }
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        let about = if self.allows(request.key) {
            "allowed"
        } else {
            REFUSED
        };
        Some(format!("HashStopAllowListRoute: {about}").into())
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn a_hash_stop_needs_a_listed_prefix() {
        let tree = tree(
            r#"{"type": "HashStopAllowListRoute", "target": "PoolRoute|A", "prefixes": ["page:", "img"]}"#,
        );
        for (line, goes) in [
            ("get k~", "a"),
            ("get page:1|#|x~", "a"),
            ("get other|#|x~", "SERVER_ERROR Hash stop not permitted~"),
            ("set other|#|x 0 0 1~x~", "SERVER_ERROR Hash stop not permitted~"),
        ] {
            assert_eq!(tree.goes(line), goes, "{line}");
        }
    }
}
