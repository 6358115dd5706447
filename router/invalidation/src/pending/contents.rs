//! Reads from a server's `stats` which process runs, and where its items come from. This module does no I/O.
//!
//! A `cache-node` reports a contents id and a generation. For memcached, the process id and the start time
//! stand in. An item count proves nothing: a node with flash reports none right after its start.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use servers::{ServerStats, is_same_start};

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
    pub(crate) const fn of(stats: &ServerStats) -> Self {
        match (stats.process.contents_id.is_some(), stats.process.is_memcached) {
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
    /// The runs of the last `cache-node` processes that saved the contents, newest first.
    pub savers: Vec<String>,
    pub uptime_seconds: u64,
    /// How long ago the restored contents of a `cache-node` began empty.
    pub age: Option<Duration>,
    pub items: u64,
}

impl Sighting {
    /// Reads a server's identity from its `stats`. `run` is the id in its reply to `hearth hello`.
    pub(crate) fn read(stats: &ServerStats, run: Option<&str>) -> Option<Self> {
        let process = &stats.process;
        let uptime_seconds = process.uptime_seconds?;
        let is_restored = process.is_restored;
        let identity = match Kind::of(stats) {
            Kind::Node => Identity::Node {
                id: process.contents_id.clone()?,
                generation: process.generation?,
                run: run?.to_owned(),
            },
            Kind::Memcached => Identity::Memcached {
                pid: process.pid?,
                started: process.started()?,
            },
            Kind::Other | Kind::Silent => return None,
        };
        let savers = stats.savers.as_ref().or(stats.saved_by.as_ref());
        Some(Self {
            identity,
            is_restored,
            savers: Vec::from_iter(savers.iter().flat_map(|runs| runs.split(',')).map(str::to_owned)),
            uptime_seconds,
            age: stats.contents_age_ms.map(Duration::from_millis),
            items: stats.items.unwrap_or(0),
        })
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
        ) => pid != other || !is_same_start(*started, *now),
        _ => before != now,
    }
}

#[cfg(test)]
mod tests {
    use super::{Identity, has_restarted};

    const fn memcached(pid: u64, started: u64) -> Identity {
        Identity::Memcached { pid, started }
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
