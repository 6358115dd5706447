//! Counts the keys that clients ask one server for.
//!
//! The router may ask several servers for a key: its other replicas, or its old server during a change. Only the first
//! of them counts the key. So a cold server looks cold, and the sums of a pool are those of its clients.
//!
//! | the first server | it counts | if a later server has the item |
//! |---|---|---|
//! | has the item | a hit | |
//! | lacks it, or has only a claim | a miss | a later hit |
//! | fails, or is too late | an unanswered key | a later hit |

use std::ops::Add;

use service::counter::Counter;

#[derive(Debug, Default)]
pub struct KeyCounters {
    pub hits: Counter,
    pub misses: Counter,
    pub unanswered: Counter,
    pub later_hits: Counter,
    /// The keys of multigets beyond the first of each line, whichever server was asked first.
    pub beyond_first: Counter,
}

/// A reading of [`KeyCounters`], for one connection or several.
#[derive(Debug, Default, Clone, Copy)]
pub struct Keys {
    /// All requests. Each key of a multiget counts as one.
    pub requests: u64,
    pub hits: u64,
    pub misses: u64,
    /// The keys that clients have asked for, and those that any server of the pool has returned.
    pub asked: u64,
    pub found: u64,
}

impl KeyCounters {
    /// `lines` is the number of requests that the server was sent.
    pub(super) fn read(&self, lines: u64) -> Keys {
        let later_hits = self.later_hits.get();
        let hits = self.hits.get();
        let misses = self.misses.get();
        Keys {
            requests: lines + self.beyond_first.get(),
            hits,
            misses,
            asked: hits + misses + self.unanswered.get(),
            found: hits + later_hits,
        }
    }
}

impl Add for Keys {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            requests: self.requests + other.requests,
            hits: self.hits + other.hits,
            misses: self.misses + other.misses,
            asked: self.asked + other.asked,
            found: self.found + other.found,
        }
    }
}
