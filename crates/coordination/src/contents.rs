//! What a pool's record says about each server that holds copies.

use serde::{Deserialize, Serialize};

/// The tolerance when comparing two readings of a server's start time. Each is computed from two values in
/// whole seconds, so they may differ slightly.
const START_ERROR_SECONDS: u64 = 2;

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
        let text = |name| stat(name).map_or("", String::as_str);
        let number = |name| text(name).parse::<u64>().unwrap_or(0);
        let started = number("time").saturating_sub(number("uptime"));
        let (id, started) = match text("contents_id") {
            // memcached takes both times from one counter, so its start time is exact.
            "" if stat("libevent").is_some() => (format!("{}/{started}", text("pid")), 0),
            "" => (text("pid").to_owned(), started),
            id => (format!("{id}/{}", text("contents_generation")), 0),
        };
        let flushes = number("cmd_flush");
        Self { id, started, flushes }
    }

    pub fn is_same(&self, other: &Self) -> bool {
        (&self.id, self.flushes) == (&other.id, other.flushes)
            && self.started.abs_diff(other.started) <= START_ERROR_SECONDS
    }
}

/// One server of a pool with copies, as the leading router saw it last.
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
