//! Routers that share a pool with replicas set a *stale flag* for each server that has pending deletes, so that
//! the other routers stop reading it. This module does no I/O.
//!
//! Each server of the pool holds one item, [`KEY`], with a line per router and stale replica:
//! `ROUTER SERVER`. A router changes only its own lines, by compare-and-swap or under a lock, so no other
//! router's flag is lost.

/// The item's key on every server of a replicated pool.
pub(crate) const KEY: &str = "hearth.debts";

/// Whether the key is reserved for the routers' own items on the cache servers, so that clients may not use
/// it.
#[inline]
pub fn is_reserved(key: &[u8]) -> bool {
    key.strip_prefix(b"hearth.")
        .is_some_and(|name| matches!(name, b"debts" | b"debts.lock") || name.starts_with(b"notices."))
}

/// The size limit of the item that holds the stale flags. Routers never write a larger one.
pub(crate) const VALUE_MAX_BYTES: usize = 64 * 1024;

/// Replaces spaces and line ends in a name with `_`, because they separate the fields of the item.
fn written(name: &str) -> String {
    name.replace([' ', '\r', '\n'], "_")
}

/// The servers that routers other than `router` have flagged as stale.
pub(crate) fn of_others<'a>(value: &'a str, router: &'a str) -> impl Iterator<Item = &'a str> {
    lines(value).filter_map(move |(by, server)| (by != router).then_some(server))
}

fn lines(value: &str) -> impl Iterator<Item = (&str, &str)> {
    value.lines().filter_map(|line| line.split_once(' '))
}

/// Whether `router` has flagged `server` as stale.
pub(crate) fn has(value: &str, router: &str, server: &str) -> bool {
    let server = written(server);
    lines(value).any(|line| line == (router, &server))
}

/// Whether `mark`, a server name as written in a stale flag, refers to `server`.
pub(crate) fn names(mark: &str, server: &str) -> bool {
    mark == written(server)
}

/// Returns the item's value with the stale flags of `router` set or removed as `servers` says. Other lines
/// stay. `None` if nothing changes.
pub(crate) fn changed(value: &str, router: &str, servers: &[(&str, bool)]) -> Option<String> {
    if servers
        .iter()
        .all(|(server, wanted)| has(value, router, server) == *wanted)
    {
        return None;
    }
    let mut changed = String::new();
    for (by, server) in lines(value) {
        let ours = by == router && servers.iter().any(|(name, _)| names(server, name));
        if !ours {
            changed.push_str(&format!("{by} {server}\n"));
        }
    }
    for (server, wanted) in servers {
        if *wanted {
            changed.push_str(&format!("{router} {}\n", written(server)));
        }
    }
    Some(changed)
}

/// Returns the item's value without any router's stale flag for `server`. Used when an operator discards the
/// pending deletes.
pub(crate) fn cleared(value: &str, server: &str) -> Option<String> {
    let mut changed = String::new();
    let mut found = false;
    for (by, flagged_stale) in lines(value) {
        if names(flagged_stale, server) {
            found = true;
        } else {
            changed.push_str(&format!("{by} {flagged_stale}\n"));
        }
    }
    found.then_some(changed)
}

#[cfg(test)]
mod tests {
    use super::{changed, cleared, has, of_others};

    #[test]
    fn a_router_changes_its_own_marks_and_nobody_elses() {
        let value = "r1 n0\nr2 n0\nr1 other\n";
        assert!(has(value, "r1", "n0") && !has(value, "r2", "other"));
        assert_eq!(of_others(value, "r1").collect::<Vec<_>>(), ["n0"]);
        let after = changed(value, "r1", &[("n0", false), ("n1", true), ("n2", false)]).expect("a change");
        assert_eq!(after, "r2 n0\nr1 other\nr1 n1\n");
        assert_eq!(
            changed(&after, "r1", &[("n0", false), ("n1", true), ("n2", false)]),
            None
        );
    }

    #[test]
    fn an_operator_clears_a_server_of_all_marks() {
        assert_eq!(cleared("r1 n0\nr2 n0\nr1 n1\n", "n0").as_deref(), Some("r1 n1\n"));
        assert_eq!(cleared("r1 n1\n", "n0"), None);
    }

    #[test]
    fn names_with_blanks_and_lines_that_are_none_do_no_harm() {
        let value = changed("\n\u{0}nonsense\n", "r1", &[("a b\n", true)]).expect("a change");
        assert!(has(&value, "r1", "a b\n"));
        assert_eq!(changed(&value, "r1", &[("a b\n", true)]), None);
    }
}
