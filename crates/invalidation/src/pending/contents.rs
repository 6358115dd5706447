//! Decides whether a server still has the contents that the router saw last. This module does no I/O.
//!
//! A `cache-node` reports a contents id and a generation. For memcached, the process id and the start time
//! stand in. An item count proves nothing: a node with flash reports none right after its start.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// The tolerance when comparing server start times, which are computed from whole seconds. memcached also
/// overstates its uptime by 2 s.
const START_ERROR_SECONDS: u64 = 4;

/// Which program a server runs, as far as its `stats` show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A `cache-node`. It lets routers name their connections, and stop (fence) a connection by its name.
    Node,
    Memcached,
    /// A proxy, an older `cache-node`, or another program.
    Other,
    /// The server has not answered yet.
    Silent,
}

impl Kind {
    pub(crate) fn of(stats: &Stats) -> Self {
        match (stats.contains_key("contents_id"), stats.contains_key("libevent")) {
            (true, _) => Self::Node,
            (false, true) => Self::Memcached,
            (false, false) => Self::Other,
        }
    }

    /// Whether each new connection to such a server starts with `stats`, to detect a restart or restored items.
    pub(crate) const fn is_greeted(self) -> bool {
        matches!(self, Self::Node | Self::Memcached)
    }
}

pub(crate) type Stats = BTreeMap<String, String>;

/// A server's process and the origin of its items.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Identity {
    Node {
        id: String,
        generation: u64,
        run: String,
    },
    /// A memcached process. `started` is its start time by its own clock, which a warm restart
    /// (`memcached -e`) does not change.
    Memcached { pid: u64, started: u64 },
}

impl Identity {
    pub(crate) const fn kind(&self) -> Kind {
        match self {
            Self::Node { .. } => Kind::Node,
            Self::Memcached { .. } => Kind::Memcached,
        }
    }

    /// Whether both have the same items, or an earlier or later state of them.
    pub(crate) fn has_origin_of(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Node { id, .. }, Self::Node { id: other, .. }) => id == other,
            _ => !has_restarted(self, other),
        }
    }
}

/// What a server reports about its process and its items in the handshake of a new connection.
#[derive(Debug, Clone)]
pub(crate) struct Sighting {
    pub identity: Identity,
    pub is_restored: bool,
    /// The run of the `cache-node` process that saved the contents.
    pub saved_by: Option<String>,
    pub uptime_seconds: u64,
    /// How long ago the restored contents of a `cache-node` began empty.
    pub age: Option<Duration>,
}

impl Sighting {
    /// Reads a server's identity from its `stats`. `run` is the id in its reply to `hearth hello`.
    pub(crate) fn read(stats: &Stats, run: Option<&str>) -> Option<Self> {
        let number = |name: &str| stats.get(name)?.parse::<u64>().ok();
        let uptime_seconds = number("uptime")?;
        let identity = match Kind::of(stats) {
            Kind::Node => Identity::Node {
                id: stats.get("contents_id")?.clone(),
                generation: number("contents_generation")?,
                run: run?.to_owned(),
            },
            Kind::Memcached => Identity::Memcached {
                pid: number("pid")?,
                started: number("time")?.saturating_sub(uptime_seconds),
            },
            Kind::Other | Kind::Silent => return None,
        };
        let is_restored = number("contents_restored") == Some(1);
        Some(Self {
            identity,
            is_restored,
            saved_by: stats.get("contents_saved_by").cloned(),
            uptime_seconds,
            age: number("contents_age_ms").map(Duration::from_millis),
        })
    }
}

/// The identity of a server's process and items, as the router last saw it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Contents {
    pub identity: Identity,
    /// When the router last saw this identity, in Unix seconds by the router's clock.
    pub seen_unix: u64,
    /// Whether the server has returned from a snapshot before. Other snapshots with this contents id may then have a
    /// higher generation, and yet older items.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_forked: bool,
    /// Whether this router was stopped since, while other routers of its cluster may have used the server.
    #[serde(skip)]
    pub was_left_to_others: bool,
    /// Like `seen_unix`, if this process saw them.
    #[serde(skip)]
    pub seen_at: Option<Instant>,
}

impl Contents {
    /// Whether the contents that a server has described after `asked_at` began empty after these were seen. A router
    /// without traffic can miss their first process.
    pub(crate) fn are_older_than(&self, seen: &Sighting, asked_at: Instant) -> bool {
        let times = self.seen_at.zip(seen.age);
        times.is_some_and(|(seen_at, age)| age < asked_at.saturating_duration_since(seen_at))
    }

    /// Whether the server's items can still be trusted: it cannot have restored an item that was deleted
    /// through this router.
    pub(crate) fn are_continued_by(&self, seen: &Sighting, now_unix: u64) -> bool {
        let started_unix = now_unix.saturating_sub(seen.uptime_seconds);
        let began_empty_since = !seen.is_restored && started_unix + START_ERROR_SECONDS >= self.seen_unix;
        match (&self.identity, &seen.identity) {
            (before, now) if before == now => true,
            (
                Identity::Node { id, generation, run },
                Identity::Node {
                    id: same,
                    generation: now,
                    ..
                },
            ) if id == same => {
                let is_next_run = seen.saved_by.as_ref() == Some(run);
                now > generation && (is_next_run || !self.has_forked || self.was_left_to_others)
            }
            // Any other change can be the result of several restarts, which the other routers have checked.
            _ if self.was_left_to_others => true,
            (Identity::Memcached { started, .. }, Identity::Memcached { started: now, .. }) => {
                started.abs_diff(*now) <= START_ERROR_SECONDS || began_empty_since
            }
            _ => began_empty_since,
        }
    }
}

/// Whether the process `before` has certainly ended.
pub(crate) fn has_restarted(before: &Identity, now: &Identity) -> bool {
    match (before, now) {
        (
            Identity::Memcached { pid, started },
            Identity::Memcached {
                pid: other,
                started: now,
            },
        ) => pid != other || started.abs_diff(*now) > START_ERROR_SECONDS,
        _ => before != now,
    }
}

#[cfg(test)]
mod tests {
    use super::{Contents, Identity, Sighting, has_restarted};

    fn node(id: &str, generation: u64, run: &str) -> Identity {
        let (id, run) = (id.to_owned(), run.to_owned());
        Identity::Node { id, generation, run }
    }

    const fn memcached(pid: u64, started: u64) -> Identity {
        Identity::Memcached { pid, started }
    }

    #[test]
    fn unknown_contents_are_not_trusted() {
        let (a, m) = (node("a", 5, "r"), memcached(7, 500));
        for (what, before, identity, is_restored, uptime_seconds, is_trusted) in [
            ("the same process", &a, node("a", 5, "r"), true, 900, true),
            ("a warm restart", &a, node("a", 7, "s"), true, 1, true),
            ("a snapshot", &a, node("a", 3, "s"), true, 1, false),
            ("the same snapshot again", &a, node("a", 5, "s"), true, 1, false),
            ("an empty start", &a, node("b", 1, "s"), false, 50, true),
            ("another drive", &a, node("b", 9, "s"), true, 1, false),
            (
                "a server that ran beside it",
                &a,
                node("b", 1, "s"),
                false,
                900,
                false,
            ),
            ("the same memcached", &m, memcached(7, 501), false, 600, true),
            ("memcached -e", &m, memcached(8, 500), false, 600, true),
            ("a new memcached", &m, memcached(7, 1090), false, 10, true),
            ("another memcached", &m, memcached(9, 200), false, 900, false),
            (
                "a node with items in its place",
                &m,
                node("a", 5, "r"),
                true,
                1,
                false,
            ),
        ] {
            let contents = Contents {
                identity: before.clone(),
                seen_unix: 1000,
                has_forked: false,
                was_left_to_others: false,
                seen_at: None,
            };
            let seen = Sighting {
                identity,
                is_restored,
                saved_by: None,
                age: None,
                uptime_seconds,
            };
            assert_eq!(contents.are_continued_by(&seen, 1100), is_trusted, "{what}");
            let was_left_to_others = true;
            let saved = Contents {
                was_left_to_others,
                ..contents
            };
            assert_eq!(
                saved.are_continued_by(&seen, 1100),
                !what.contains("snapshot"),
                "{what}"
            );
        }
    }

    #[test]
    fn after_a_snapshot_only_the_items_that_the_last_process_saved_are_trusted() {
        let contents = Contents {
            identity: node("a", 3, "r"),
            seen_unix: 1000,
            has_forked: true,
            was_left_to_others: false,
            seen_at: None,
        };
        for (saved_by, is_trusted) in [("r", true), ("an earlier run", false)] {
            let seen = Sighting {
                identity: node("a", 5, "s"),
                is_restored: true,
                saved_by: Some(saved_by.to_owned()),
                uptime_seconds: 1,
                age: None,
            };
            assert_eq!(contents.are_continued_by(&seen, 1100), is_trusted, "{saved_by}");
        }
    }

    #[test]
    fn only_another_process_id_or_start_time_proves_a_restart() {
        for (now, expected) in [
            (memcached(1, 501), false),
            (memcached(2, 500), true),
            (memcached(1, 600), true),
        ] {
            assert_eq!(has_restarted(&memcached(1, 500), &now), expected, "{now:?}");
        }
    }
}
