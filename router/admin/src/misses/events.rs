//! Events for the charts' time axis, derived by comparing two snapshots of the router.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use miss_reason::Tick;
use servers::health::ServerState;
use service::history::Tone;
use service::number::bytes;

/// A snapshot of the router state that matters to operators.
#[derive(Debug, Default, Clone, PartialEq)]
pub(crate) struct Snapshot {
    /// The version number of the configuration in use.
    pub(crate) epoch: u64,
    /// Addresses of servers by pool and name.
    pub(crate) pools: Arc<BTreeMap<String, BTreeMap<String, String>>>,
    /// The servers that are ejected from their rings, as pool and name.
    pub(crate) ejected: Arc<BTreeSet<(String, String)>>,
    pub(crate) servers: BTreeMap<String, ServerSnapshot>,
    /// A hash of the configuration without the servers of its pools.
    pub(crate) config: u64,
    pub(crate) refused_configs: u64,
    /// The names of the servers that an operator has drained.
    pub(crate) drained: BTreeSet<String>,
    /// Whether keys are being moved to other servers.
    pub(crate) is_changing: bool,
    /// The reasons why a change of servers is delayed.
    pub(crate) delays: BTreeSet<String>,
    /// The name of the router or machine that is the coordinator.
    pub(crate) coordinator: Option<String>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq)]
pub(crate) struct ServerSnapshot {
    pub(crate) is_down: bool,
    /// How often the server was marked down.
    pub(crate) failures: u64,
    /// When its member last announced an orderly stop.
    pub(crate) stop_announced: Option<Tick>,
}

pub(crate) const fn is_down(state: ServerState) -> bool {
    matches!(state, ServerState::SoftTko | ServerState::HardTko)
}

/// Something to mark on the charts.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Event {
    pub tone: Tone,
    pub text: String,
    pub cause: Cause,
}

/// How an event can cost hits.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Cause {
    None,
    /// The server with this name gets no requests from now on, got none for a moment, or gets them again.
    Down(String),
    Blip(String),
    Up(String),
    /// The member of this server has announced an orderly stop, at this time.
    Stop(String, Tick),
    /// This pool has other servers.
    Servers(String),
    /// A server was ejected from the ring of this pool, or has returned to it.
    Ejection(String),
    Routes,
}

impl Cause {
    pub(crate) fn server(&self) -> Option<&str> {
        match self {
            Self::Down(name) | Self::Blip(name) | Self::Up(name) | Self::Stop(name, _) => Some(name),
            Self::None | Self::Servers(_) | Self::Ejection(_) | Self::Routes => None,
        }
    }
}

/// What follows a server's name in the events of its outages. The next run finds them in the history by these words.
pub(super) const DOWN: &str = "is down";
pub(super) const BLIP: &str = "was down for a moment";
pub(super) const UP: &str = "is up again";
/// The same for an orderly stop and its end.
pub(crate) const STOPPED: &str = "was stopped";
pub(super) const BACK: &str = "is back";
/// The same for a start of the router, and for what has become of a server's items.
pub(crate) const STARTED: &str = "was started";
pub(super) const RESTARTED_EMPTY: &str = "restarted empty";
pub(super) const RESTARTED_WITH_ITEMS: &str = "restarted with its items";
pub(super) const WAS_EMPTIED: &str = "was emptied";
pub(super) const RESIZE_ENDED: &str = "The resize has ended";
/// What stands between the names of a new coordinator and the former one.
pub(super) const TOOK_OVER: &str = "took over as coordinator from";

#[derive(Default)]
struct Events(Vec<Event>);

impl Events {
    fn add(&mut self, tone: Tone, text: impl Into<String>, cause: Cause) {
        let text = text.into();
        self.0.push(Event { tone, text, cause });
    }
}

/// If a change affects more servers than this, its event gives their number instead of their names.
const NAMED_MAX: usize = 3;

pub(crate) fn listed(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [only] => (*only).to_owned(),
        [first @ .., last] if names.len() <= NAMED_MAX => format!("{} and {last}", first.join(", ")),
        _ => format!("{} servers", names.len()),
    }
}

/// The texts for servers whose memory limits have changed, given as name and bytes. One `cache_memlimit` can reach
/// several servers, so those with the same limit share an event.
pub(super) fn new_limits<'s>(servers: impl Iterator<Item = (&'s str, u64)>) -> Vec<String> {
    let mut by_limit = BTreeMap::<_, BTreeSet<_>>::new();
    for (name, limit_bytes) in servers {
        by_limit.entry(limit_bytes).or_default().insert(name);
    }
    let texts = by_limit.into_iter().map(|(limit_bytes, names)| {
        let names = listed(&Vec::from_iter(names));
        format!("The memory limit of {names} was set to {}", bytes(limit_bytes))
    });
    texts.collect()
}

/// Compares two snapshots of the router's state, and returns the events to mark on the status page's charts,
/// such as a new configuration.
pub(crate) fn between(before: &Snapshot, now: &Snapshot) -> Vec<Event> {
    let mut events = Events::default();
    let has_new_servers = servers_changed(before, now, &mut events);
    if let (Some(former), Some(new)) = (&before.coordinator, &now.coordinator)
        && former != new
    {
        let text = format!("{new} {TOOK_OVER} {former}");
        events.add(Tone::Plain, text, Cause::None);
    }
    if now.config != before.config {
        events.add(Tone::Plain, "New configuration", Cause::Routes);
    }
    if now.refused_configs > before.refused_configs {
        let text = "A new configuration has an error: the old one stays in use";
        events.add(Tone::Warn, text, Cause::None);
    }
    if before.is_changing && !now.is_changing {
        events.add(Tone::Good, RESIZE_ENDED, Cause::None);
    } else if now.is_changing && !before.is_changing && !has_new_servers {
        events.add(Tone::Plain, "A resize began", Cause::None);
    }
    for why in now.delays.difference(&before.delays) {
        events.add(Tone::Warn, format!("A resize waits: {why}"), Cause::None);
    }
    for name in now.drained.difference(&before.drained) {
        events.add(
            Tone::Warn,
            format!("{name} was drained"),
            Cause::Down(name.clone()),
        );
    }
    for name in before.drained.difference(&now.drained) {
        events.add(
            Tone::Good,
            format!("{name} was undrained"),
            Cause::Up(name.clone()),
        );
    }
    for (name, server) in &now.servers {
        let Some(old) = before.servers.get(name) else {
            continue;
        };
        let mut add = |tone, what, cause| events.add(tone, format!("{name} {what}"), cause);
        // A stop comes after the end of an earlier outage, and before the failures that it causes.
        if old.is_down && !server.is_down {
            add(Tone::Good, UP, Cause::Up(name.clone()));
        }
        if let Some(announced) = server.stop_announced
            && server.stop_announced != old.stop_announced
        {
            add(Tone::Plain, STOPPED, Cause::Stop(name.clone(), announced));
        }
        if !old.is_down && server.is_down {
            add(Tone::Bad, DOWN, Cause::Down(name.clone()));
        } else if !old.is_down && server.failures > old.failures {
            add(Tone::Bad, BLIP, Cause::Blip(name.clone()));
        }
    }
    for (pool, name) in now.ejected.difference(&before.ejected) {
        events.add(
            Tone::Warn,
            format!("{name} was ejected from the ring"),
            Cause::Ejection(pool.clone()),
        );
    }
    for (pool, name) in before
        .ejected
        .difference(&now.ejected)
        .filter(|(_, name)| now.servers.contains_key(name))
    {
        events.add(
            Tone::Good,
            format!("{name} is back in the ring"),
            Cause::Ejection(pool.clone()),
        );
    }
    events.0
}

fn servers_changed(before: &Snapshot, now: &Snapshot, events: &mut Events) -> bool {
    let several = now.pools.len() > 1;
    let first = events.0.len();
    for (pool, servers) in &*now.pools {
        let Some(old) = before.pools.get(pool) else {
            events.add(Tone::Plain, format!("New pool {pool}"), Cause::None);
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
        let joined = names(servers, old);
        let left = names(old, servers);
        if !joined.is_empty() {
            events.add(
                Tone::Good,
                format!("{joined} joined{place}"),
                Cause::Servers(pool.clone()),
            );
        }
        if !left.is_empty() {
            events.add(
                Tone::Plain,
                format!("{left} left{place}"),
                Cause::Servers(pool.clone()),
            );
        }
        for (name, address) in servers {
            if old.get(name).is_some_and(|old| old != address) {
                events.add(
                    Tone::Good,
                    format!("{name} was replaced by {address}"),
                    Cause::Servers(pool.clone()),
                );
            }
        }
    }
    for pool in before.pools.keys().filter(|pool| !now.pools.contains_key(*pool)) {
        events.add(Tone::Plain, format!("Pool {pool} was removed"), Cause::None);
    }
    events.0.len() > first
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
        let texts: Vec<String> = between(before, now).into_iter().map(|event| event.text).collect();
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
            stop_announced: None,
        });
        let up = with(ServerSnapshot {
            failures: 1,
            ..ServerSnapshot::default()
        });
        let ejected = Snapshot {
            ejected: Arc::new([("main".to_owned(), "a".to_owned())].into()),
            ..down.clone()
        };
        check(&before, &down, &["a is down"]);
        check(&down, &up, &["a is up again"]);
        check(&before, &up, &["a was down for a moment"]);
        check(&down, &ejected, &["a was ejected from the ring"]);
        check(&ejected, &up, &["a is up again", "a is back in the ring"]);
    }

    #[test]
    fn a_takeover_names_both_machines() {
        let led_by = |name: Option<&str>| Snapshot {
            coordinator: name.map(str::to_owned),
            ..snapshot(&["a=1"])
        };
        check(&led_by(None), &led_by(Some("a")), &[]);
        check(&led_by(Some("a")), &led_by(Some("a")), &[]);
        check(
            &led_by(Some("a")),
            &led_by(Some("b")),
            &["b took over as coordinator from a"],
        );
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
        let began = "A resize began";
        let refused = "A new configuration has an error: the old one stays in use";
        check(&before, &changing, &["New configuration", refused, began]);
        check(&changing, &changing, &[]);
        let done = Snapshot {
            is_changing: false,
            ..changing.clone()
        };
        check(&changing, &done, &["The resize has ended"]);
    }
}
