//! Events for the charts' time axis, derived by comparing two snapshots of the router.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use service::history::Tone;

/// A snapshot of the router state that matters to operators.
#[derive(Debug, Default, Clone, PartialEq)]
pub(super) struct Snapshot {
    /// The version number of the configuration in use.
    pub(super) epoch: u64,
    /// Addresses of servers by pool and name.
    pub(super) pools: Arc<BTreeMap<String, BTreeMap<String, String>>>,
    pub(super) servers: BTreeMap<String, ServerSnapshot>,
    /// A hash of the configuration without the servers of its pools.
    pub(super) config: u64,
    pub(super) refused_configs: u64,
    /// The names of the servers that an operator has drained.
    pub(super) drained: BTreeSet<String>,
    /// Whether keys are being moved to other servers.
    pub(super) is_changing: bool,
    /// The reasons why a change of servers is delayed.
    pub(super) delays: BTreeSet<String>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq)]
pub(super) struct ServerSnapshot {
    pub(super) is_down: bool,
    /// How often the server was marked TKO.
    pub(super) failures: u64,
    /// The server's start time in Unix seconds, if known.
    pub(super) started: Option<u64>,
}

/// Tolerance in seconds for a server's start time, which is derived from its uptime.
const START_SLACK: u64 = 5;
/// If a change affects more servers than this, its event gives their number instead of their names.
const NAMED_MAX: usize = 3;

fn listed(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [only] => (*only).to_owned(),
        [first @ .., last] if names.len() <= NAMED_MAX => format!("{} and {last}", first.join(", ")),
        _ => format!("{} servers", names.len()),
    }
}

/// Compares two snapshots of the router's state, and returns the events to mark on the status page's charts,
/// such as a new configuration.
pub(super) fn between(before: &Snapshot, now: &Snapshot) -> Vec<(Tone, String)> {
    let mut events = Vec::new();
    let has_new_servers = servers_changed(before, now, &mut events);
    if now.config != before.config {
        events.push((Tone::Plain, "New configuration".to_owned()));
    }
    if now.refused_configs > before.refused_configs {
        events.push((
            Tone::Warn,
            "A new configuration has an error: the old one stays in use".to_owned(),
        ));
    }
    if before.is_changing && !now.is_changing {
        events.push((Tone::Good, "The change of servers is complete".to_owned()));
    } else if now.is_changing && !before.is_changing && !has_new_servers {
        events.push((Tone::Plain, "A change of servers began".to_owned()));
    }
    for why in now.delays.difference(&before.delays) {
        events.push((Tone::Warn, format!("A change of servers waits: {why}")));
    }
    for server in now.drained.difference(&before.drained) {
        events.push((Tone::Warn, format!("{server} was taken out of use")));
    }
    for server in before.drained.difference(&now.drained) {
        events.push((Tone::Good, format!("{server} is in use again")));
    }
    for (name, server) in &now.servers {
        let Some(old) = before.servers.get(name) else {
            continue;
        };
        match (old.is_down, server.is_down) {
            (false, true) => events.push((Tone::Bad, format!("{name} does not answer"))),
            (true, false) => events.push((Tone::Good, format!("{name} answers again"))),
            (false, false) if server.failures > old.failures => {
                events.push((Tone::Bad, format!("{name} did not answer for a moment")));
            }
            _ => {}
        }
        if let (Some(old), Some(new)) = (old.started, server.started)
            && new > old + START_SLACK
        {
            events.push((Tone::Warn, format!("{name} was restarted")));
        }
    }
    events
}

fn servers_changed(before: &Snapshot, now: &Snapshot, events: &mut Vec<(Tone, String)>) -> bool {
    let several = now.pools.len() > 1;
    let first = events.len();
    for (pool, servers) in &*now.pools {
        let Some(old) = before.pools.get(pool) else {
            events.push((Tone::Plain, format!("New pool {pool}")));
            continue;
        };
        let place = if several {
            format!(" pool {pool}")
        } else {
            String::new()
        };
        let names = |of: &BTreeMap<String, String>, other: &BTreeMap<String, String>| {
            let missing: Vec<&str> = of
                .keys()
                .filter(|name| !other.contains_key(*name))
                .map(String::as_str)
                .collect();
            listed(&missing)
        };
        let (joined, left) = (names(servers, old), names(old, servers));
        if !joined.is_empty() {
            events.push((Tone::Good, format!("{joined} joined{place}")));
        }
        if !left.is_empty() {
            events.push((Tone::Plain, format!("{left} left{place}")));
        }
        for (name, address) in servers {
            if old.get(name).is_some_and(|old| old != address) {
                events.push((Tone::Good, format!("{name} was replaced by {address}")));
            }
        }
    }
    for pool in before.pools.keys().filter(|pool| !now.pools.contains_key(*pool)) {
        events.push((Tone::Plain, format!("Pool {pool} was removed")));
    }
    events.len() > first
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{ServerSnapshot, Snapshot, between};

    fn snapshot(servers: &[&str]) -> Snapshot {
        let named = servers.iter().map(|server| server.split_once('=').unwrap());
        let named = named.map(|(name, address)| (name.to_owned(), address.to_owned()));
        Snapshot {
            servers: named
                .clone()
                .map(|(name, _)| (name, ServerSnapshot::default()))
                .collect(),
            pools: Arc::new([("main".to_owned(), named.collect())].into()),
            ..Snapshot::default()
        }
    }

    #[track_caller]
    fn check(before: &Snapshot, now: &Snapshot, expected: &[&str]) {
        let texts: Vec<String> = between(before, now).into_iter().map(|(_, text)| text).collect();
        assert_eq!(texts, expected);
    }

    #[test]
    fn servers_that_join_leave_or_are_replaced_are_named() {
        let before = snapshot(&["a=1", "b=2"]);
        check(&before, &before, &[]);
        check(&before, &snapshot(&["a=1", "b=3"]), &["b was replaced by 3"]);
        check(
            &before,
            &snapshot(&["b=2", "c=4", "d=5"]),
            &["c and d joined", "a left"],
        );
        check(
            &before,
            &snapshot(&["a=1", "b=2", "c=1", "d=1", "e=1", "f=1"]),
            &["4 servers joined"],
        );
        let mut several = before.clone();
        Arc::make_mut(&mut several.pools).insert("other".to_owned(), Default::default());
        check(&before, &several, &["New pool other"]);
        check(&several, &before, &["Pool other was removed"]);
    }

    #[test]
    fn a_server_that_fails_even_for_a_moment_is_named() {
        let before = snapshot(&["a=1"]);
        let with = |server| Snapshot {
            servers: [("a".to_owned(), server)].into(),
            ..before.clone()
        };
        let down = with(ServerSnapshot {
            is_down: true,
            failures: 1,
            started: Some(100),
        });
        let up = with(ServerSnapshot {
            failures: 1,
            started: Some(103),
            ..ServerSnapshot::default()
        });
        let restarted = with(ServerSnapshot {
            failures: 1,
            started: Some(200),
            ..ServerSnapshot::default()
        });
        check(&before, &down, &["a does not answer"]);
        check(&down, &up, &["a answers again"]);
        check(&before, &up, &["a did not answer for a moment"]);
        check(&up, &restarted, &["a was restarted"]);
    }

    #[test]
    fn changes_and_configurations_are_reported_once() {
        let before = snapshot(&["a=1"]);
        let changing = Snapshot {
            is_changing: true,
            config: 1,
            refused_configs: 1,
            ..before.clone()
        };
        let began = "A change of servers began";
        let refused = "A new configuration has an error: the old one stays in use";
        check(&before, &changing, &["New configuration", refused, began]);
        check(&changing, &changing, &[]);
        let done = Snapshot {
            is_changing: false,
            ..changing.clone()
        };
        check(&changing, &done, &["The change of servers is complete"]);
    }
}
