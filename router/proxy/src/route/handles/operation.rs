//! OperationSelectorRoute chooses a child by operation. A meta command counts as the equivalent classic
//! operation.
//!
//! mcrouter's examples list only `get`, `set`, `add` and `delete`, but clients send more. Without a default
//! route, an unlisted operation uses the route of a related one: `gets` uses that of `get`, and `append` that
//! of `set`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

use super::error;
use crate::route::config::check::{Checker, unknown};
use crate::route::engine::{Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step};
use crate::wire::request::{Op, RequestRef};

/// mcrouter operations that no memcached client sends. Their routes are accepted and ignored.
const FOREIGN: [&str; 4] = ["lease-get", "lease-set", "metaget", "flushre"];

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct OperationSelector {
    /// Route of commands that have no route of their own.
    default_policy: Option<Blueprint>,
    /// Routes by command. Example: `{"delete": "AllSyncRoute|Pool|A"}`
    #[serde(default)]
    operation_policies: BTreeMap<String, Blueprint>,
}

pub(crate) fn build(settings: OperationSelector, checker: &mut Checker<'_>) -> Built {
    let mut by_op: ByOp = std::array::from_fn(|_| None);
    for (name, child) in settings.operation_policies {
        match Op::named(&name) {
            Some(op) => by_op[op.index()] = Some(child),
            None if FOREIGN.contains(&&*name) => {}
            None => {
                let why = unknown("operation", &name, &Op::ALL.map(Op::name));
                return checker.within(".operation_policies", |checker| Err(checker.error_in(&name, why)));
            }
        }
    }
    if settings.default_policy.is_none() {
        let own = by_op.clone();
        for op in Op::ALL {
            let form = form_of(op).iter().find_map(|form| own[form.index()].clone());
            by_op[op.index()] = by_op[op.index()].take().or(form);
        }
        let none = Op::ALL.into_iter().filter(|op| by_op[op.index()].is_none());
        let none: Vec<&str> = none.map(Op::name).collect();
        if !none.is_empty() {
            let why = format!(
                "no route for {}: answered with an error; add one, or a \"default_policy\"",
                none.join(", ")
            );
            checker.add_warning("operation_policies", why);
        }
    }
    Ok(blueprint(
        "OperationSelectorRoute",
        by_op,
        settings.default_policy,
    ))
}

/// The related operations whose route `op` uses, in order of preference, if it has no route and there is no
/// default.
const fn form_of(op: Op) -> &'static [Op] {
    match op {
        Op::Get => &[Op::Gets],
        Op::Gets => &[Op::Get],
        Op::Gat => &[Op::Gats, Op::Get, Op::Gets],
        Op::Gats => &[Op::Gat, Op::Gets, Op::Get],
        Op::Add | Op::Replace | Op::Append | Op::Prepend | Op::Touch => &[Op::Set],
        Op::Incr => &[Op::Decr, Op::Set],
        Op::Decr => &[Op::Incr, Op::Set],
        // These operations never borrow another operation's route. A cas unique is valid on one server only,
        // so a `cas` cannot use a set route that writes to several. Deletes need an explicit route.
        Op::Set | Op::Cas | Op::Delete => &[],
    }
}

/// The child for each operation that has its own route.
pub(crate) type ByOp = [Option<Blueprint>; Op::ALL.len()];

/// Routes each operation to its own child, else to the default, else to an error.
pub(crate) fn blueprint(what: &'static str, by_op: ByOp, default: Option<Blueprint>) -> Blueprint {
    let effect = Effect::by_op(|op| {
        let child = by_op[op.index()].as_ref().or(default.as_ref());
        child.map_or(Effect::Error, Effect::to)
    });
    Blueprint::new(effect, move |builder| {
        let children = std::array::from_fn(|index| match (&by_op[index], &default) {
            (Some(child), _) | (None, Some(child)) => builder.once(child),
            (None, None) => {
                let op = Op::ALL[index].name();
                let why = format!("no route for {op}: no policy for it and no default_policy");
                error::blueprint(&why).make(builder)
            }
        });
        Rc::new(OperationSelectorRoute { what, children })
    })
}

struct OperationSelectorRoute {
    what: &'static str,
    children: [Handle; Op::ALL.len()],
}

impl Route for OperationSelectorRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        Step::Forward(&self.children[cx.request.op.index()])
    }

    fn about(&self, request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(format!("{}: {}", self.what, request.op.name()).into())
    }

    fn written_to(&self, request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.children[request.op.index()]])
    }

    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        Some(self.children.iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::{POOLS, tree};

    #[test]
    fn an_operation_without_a_route_uses_that_of_a_related_operation() {
        let named =
            r#"{"get": "PoolRoute|A", "set": "PoolRoute|B", "add": "NullRoute", "delete": "PoolRoute|B"}"#;
        let route = format!(r#"{{"type": "OperationSelectorRoute", "operation_policies": {named}}}"#);
        for (line, goes) in [
            ("gets k~", "a"),
            ("gat 5 k~", "a"),
            ("gats 5 k~", "a"),
            ("mg k v c~", "a"),
            ("add k 0 0 1~x~", "nothing"),
            ("replace k 0 0 1~x~", "b"),
            ("append k 0 0 1~x~", "b"),
            ("incr k 1~", "b"),
            ("touch k 1~", "b"),
            (
                "cas k 0 0 1 5~x~",
                "SERVER_ERROR no route for cas: no policy for it and no default_policy~",
            ),
        ] {
            assert_eq!(tree(&route).goes(line), goes, "{line}");
        }
        let with_default = route.replacen('{', r#"{"default_policy": "ErrorRoute|other", "#, 1);
        assert_eq!(tree(&with_default).goes("gets k~"), "SERVER_ERROR other~");
        let source = config_file::parse(&format!("{{{POOLS}, \"route\": {route}}}")).expect("JSON");
        let config = crate::route::tree::Config::for_tests(source);
        let warnings = config.expect("a good configuration").ignored.join("\n");
        assert!(
            warnings.contains("route.operation_policies: no route for cas"),
            "{warnings}"
        );
    }
}
