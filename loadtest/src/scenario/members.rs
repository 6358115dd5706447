//! The setting `cluster.members`: each node runs `hearth serve`.
//!
//! A new field of [`ClusterSpec`] would break its users' code, so the setting is taken out of the file before that is
//! read, and kept as a router on each node.

use placement::HashKind;
use service::nearest;

use super::overrides::Result;
use super::{Action, ClusterSpec, Mode, Nodes, OnNodeDown, RouterSpec, Routers, de};
use crate::document::diagnostic::Diagnostic;
use crate::document::tree::{Node, Value};

/// The replication factor of `hearth serve`.
const REPLICAS: u64 = 2;

/// Removes the setting from a scenario, and returns its value.
pub(super) fn take(root: &mut Node) -> Result<bool> {
    let Value::Table(tables) = &mut root.value else {
        return Ok(false);
    };
    let Some(cluster) = tables.iter_mut().find(|entry| entry.key == "cluster") else {
        return Ok(false);
    };
    let setting = cluster.node.take("members");
    if let Value::Table(rest) = &cluster.node.value
        && let Some(typo) = rest
            .iter()
            .find(|entry| nearest(&entry.key, ["members"]).is_some())
    {
        let message = format!("unknown key `{}` in [cluster]", typo.key);
        return Err(Diagnostic::new(
            &typo.key_origin,
            message,
            "did you mean `members`?",
        ));
    }
    setting.map_or(Ok(false), |setting| de::read(&setting.node))
}

/// Makes the nodes of `spec` members. `written` is its table in the file.
pub(super) fn apply(spec: &mut ClusterSpec, written: &Node) -> Result<()> {
    let routers = match spec.router.take() {
        Some(RouterSpec::Started(routers)) => routers,
        Some(RouterSpec::Running(_)) | None => Routers::default(),
    };
    let others = [
        ("mode", spec.mode != Mode::Managed),
        ("hash", spec.hash != HashKind::Rendezvous),
        ("replicated", spec.replicated),
        ("zones", spec.zones > 1),
        ("on_node_down", spec.on_node_down != OnNodeDown::Miss),
        ("node.program", spec.node.program.is_some()),
        ("router.processes", routers.processes > 1),
    ];
    if let Some((key, _)) = others.into_iter().find(|(_, is_set)| *is_set) {
        let place = key
            .split('.')
            .fold(written, |node, key| node.get(key).unwrap_or(node));
        let message = format!("members of `hearth serve` cannot have this `{key}`");
        let expected = format!("expected no `{key}`, or members = false");
        return Err(Diagnostic::new(&place.origin.first_line(), message, expected));
    }
    if let (None, Nodes::Started(nodes)) = (written.get("copies"), &spec.nodes) {
        spec.copies = REPLICAS.min(*nodes as u64);
    }
    spec.router = Some(RouterSpec::Started(Routers {
        processes: 0,
        ..routers
    }));
    Ok(())
}

/// Whether a run can do this to members.
pub(super) const fn allow(action: &Action) -> bool {
    !matches!(
        action,
        Action::ReplaceNode { .. }
            | Action::SetHash { .. }
            | Action::WarmupRoute { .. }
            | Action::Network { .. }
    )
}
