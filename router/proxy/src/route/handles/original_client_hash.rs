//! OriginalClientHashRoute: chooses the child by a hash of the client's address, so that all requests of one
//! host go to the same child.

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::config::check::{Checker, Children};
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::reply::Reply;
use crate::wire::request::RequestRef;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct OriginalClientHash {
    children: Children,
    /// Number that is added to the hash of the address.
    #[serde(default)]
    offset: usize,
}

pub(crate) fn build(settings: OriginalClientHash, checker: &mut Checker<'_>) -> Built {
    let mut children = settings.children.0;
    if settings.offset >= children.len().max(1) {
        return Err(checker.error_in("offset", "the offset must be smaller than the number of children"));
    }
    match children.len() {
        0 => Err(checker.error_in("children", "needs at least one child")),
        1 => Ok(children.swap_remove(0)),
        _ => Ok(Blueprint::new(
            Effect::any(&children).instead(super::WRITE_TO_ALL),
            move |builder| {
                Rc::new(OriginalClientHashRoute {
                    children: builder.all(&children),
                    offset: settings.offset as u64,
                })
            },
        )),
    }
}

struct OriginalClientHashRoute {
    children: Box<[Handle]>,
    offset: u64,
}

const NO_ADDRESS: &str = "no address of the client to choose by";

impl OriginalClientHashRoute {
    /// Returns the child for a client's address hash. Returns `None` for a Unix socket client, which has no
    /// address.
    fn child(&self, from: u64) -> Option<&Handle> {
        let index = from.wrapping_add(self.offset) % self.children.len() as u64;
        (from != 0).then(|| &self.children[usize::try_from(index).unwrap_or(0)])
    }
}

impl Route for OriginalClientHashRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match self.child(cx.request.from) {
            Some(child) => Step::Forward(child),
            None => Step::Reply(Reply::server_error(NO_ADDRESS)),
        }
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("OriginalClientHashRoute: one of these, by the client's address".into())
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
    fn clients_of_one_host_share_a_child() {
        let tree = tree(
            r#"{"type": "OriginalClientHashRoute", "children": ["PoolRoute|A", {"type": "FailoverRoute",
                "children": ["PoolRoute|B", "NullRoute"]}], "offset": 1}"#,
        );
        assert!(tree.goes("get k~").contains("no address"));
        tree.from(7);
        assert_eq!(tree.goes("get k~"), "a");
        tree.from(8);
        assert_eq!(tree.goes("get k~"), "b?");
        assert!(tree.play("get k~", &[("b", &["END~"])]).starts_with("b: "));
    }
}
