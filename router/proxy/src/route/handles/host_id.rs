//! HostIdRoute sends all requests to one child, chosen by the hash of this router's host id.

use super::null;
use crate::route::config::check::{Checker, Children};
use crate::route::engine::{Blueprint, Built, Effect, own_deletes};

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct HostId {
    children: Children,
    /// Text that is hashed together with the name of the host.
    #[serde(default)]
    salt: String,
}

pub(crate) fn build(HostId { children, salt }: HostId, checker: &mut Checker<'_>) -> Built {
    let index = pick(checker.host_id(), &salt, children.0.len());
    let chosen = children.0.get(index).cloned().unwrap_or_else(null::blueprint);
    Ok(chosen_among(children.0, chosen, checker))
}

/// Returns a route that sends client requests only to `chosen`. With invalidation rules, deletes for database
/// changes go to `all`, because other hosts read those children.
pub(crate) fn chosen_among(all: Vec<Blueprint>, chosen: Blueprint, checker: &Checker<'_>) -> Blueprint {
    let effect = Effect::any(&all).instead(super::WRITE_TO_ALL);
    let route = match checker.live.has_invalidation_rules {
        true => own_deletes::also_to(all, chosen),
        false => chosen,
    };
    route.stating(|_| effect)
}

/// Returns the index, below `count`, that `host` hashes to.
pub(crate) fn pick(host: &str, salt: &str, count: usize) -> usize {
    let hash = placement::spooky64(format!("{host}{salt}").as_bytes());
    usize::try_from(hash % count.max(1) as u64).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::pick;
    use crate::route::tree::testing::tree;

    #[test]
    fn a_host_keeps_its_child_and_hosts_differ() {
        let taken: std::collections::HashSet<usize> =
            (0..50).map(|host| pick(&format!("host{host}"), "", 3)).collect();
        assert_eq!(taken.len(), 3);
        assert_eq!(pick("host", "salt", 7), pick("host", "salt", 7));
        let route = r#"{"type": "HostIdRoute", "children": ["PoolRoute|A", "PoolRoute|B"], "salt": "s"}"#;
        let first = tree(route).goes("get k~");
        assert!((0..20).all(|key| tree(route).goes(&format!("get k{key}~")) == first));
    }
}
