//! What a pool's record says about each server that holds copies.

use serde::{Deserialize, Serialize};
use servers::{Process, ServerStats, is_same_start};

/// Identifies a server's process and flush count, as read from its `stats`. If this value changes, the server
/// has lost items.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Run {
    /// The contents id and generation of a `cache-node`, or the process id and the start time of memcached.
    pub id: String,
    /// When another kind of server started, in Unix seconds by its own clock. In containers, process ids repeat.
    pub started: u64,
    pub flushes: u64,
}

impl Run {
    /// Reads a server's `stats`. `stat` returns the value with a name.
    pub fn of<'s>(stat: impl Fn(&str) -> Option<&'s String>) -> Self {
        let flushes = stat("cmd_flush").and_then(|text| text.parse().ok()).unwrap_or(0);
        Self::new(&Process::of(stat), flushes)
    }

    fn new(process: &Process, flushes: u64) -> Self {
        let text = |number: Option<u64>| number.map_or_else(String::new, |number| number.to_string());
        let pid = text(process.pid);
        let started = process.started().unwrap_or(0);
        let (id, started) = match &process.contents_id {
            Some(id) => (format!("{id}/{}", text(process.generation)), 0),
            // memcached takes both times from one counter, so its start time is exact.
            None if process.is_memcached => (format!("{pid}/{started}"), 0),
            None => (pid, started),
        };
        Self { id, started, flushes }
    }

    pub fn is_same(&self, other: &Self) -> bool {
        (&self.id, self.flushes) == (&other.id, other.flushes) && is_same_start(self.started, other.started)
    }
}

impl From<&ServerStats> for Run {
    fn from(stats: &ServerStats) -> Self {
        Self::new(&stats.process, stats.flushes)
    }
}

/// One server of a pool with replicas, as the leading router saw it last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contents {
    pub run: Run,
    /// Whether the server has received copies of all its keys since its last restart or flush. Until then, it
    /// is *filling*.
    pub is_full: bool,
    /// Whether the server has stopped answering.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_silent: bool,
}
