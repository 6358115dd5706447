//! RoutingGroupRoute: chooses a child by the operation's group: `get_like`, `update_like`, `delete_like` or
//! `arithmetic_like`.

use std::collections::BTreeMap;

use super::operation;
use crate::route::config::check::{Checker, unknown};
use crate::route::engine::{Blueprint, Built};
use crate::wire::request::Op;

/// mcrouter's groups of operations. A configuration may omit the suffix `_like` from a group's name. `touch`
/// is in no group.
const GROUPS: [(&str, &[Op]); 4] = [
    ("get_like", &[Op::Get, Op::Gets, Op::Gat, Op::Gats]),
    (
        "update_like",
        &[Op::Set, Op::Add, Op::Replace, Op::Append, Op::Prepend, Op::Cas],
    ),
    ("delete_like", &[Op::Delete]),
    ("arithmetic_like", &[Op::Incr, Op::Decr]),
];

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct RoutingGroup {
    /// Route of commands whose group has no route of its own.
    default_policy: Option<Blueprint>,
    /// Routes by group. The groups are `get_like`, `update_like`, `delete_like` and `arithmetic_like`. Example:
    /// `{"get_like": "PoolRoute|B"}`
    #[serde(default)]
    routing_group_policies: BTreeMap<String, Blueprint>,
}

pub(crate) fn build(settings: RoutingGroup, checker: &mut Checker<'_>) -> Built {
    let mut by_op: operation::ByOp = std::array::from_fn(|_| None);
    for (name, child) in settings.routing_group_policies {
        let is = |group: &str| group == name || group.strip_suffix("_like") == Some(&name);
        let Some((_, ops)) = GROUPS.iter().find(|(group, _)| is(group)) else {
            let why = unknown("group of operations", &name, &GROUPS.map(|(group, _)| group));
            return checker.within(".routing_group_policies", |checker| {
                Err(checker.error_in(&name, why))
            });
        };
        for op in *ops {
            by_op[op.index()] = Some(child.clone());
        }
    }
    Ok(operation::blueprint(
        "RoutingGroupRoute",
        by_op,
        settings.default_policy,
    ))
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn operations_go_by_their_group() {
        let tree = tree(
            r#"{"type": "RoutingGroupRoute", "default_policy": "ErrorRoute|other",
                "routing_group_policies": {"get_like": "PoolRoute|A", "update": "PoolRoute|B", "delete_like": "NullRoute"}}"#,
        );
        for (line, goes) in [
            ("get k~", "a"),
            ("gat 5 k~", "a"),
            ("mg k v~", "a"),
            ("append k 0 0 1~x~", "b"),
            ("ms k 1~x~", "b"),
            ("delete k~", "nothing"),
            ("incr k 1~", "SERVER_ERROR other~"),
            ("touch k 1~", "SERVER_ERROR other~"),
        ] {
            assert_eq!(tree.goes(line), goes, "{line}");
        }
    }
}
