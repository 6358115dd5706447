//! The situations in which no router can know that a value is outdated. The manual lists the same ones. Any
//! other outdated read fails the simulation.

use std::time::Duration;

use super::history::OldRead;
use super::plan::{Cluster, Extra};
use super::router::NEAR_CACHE_TTL;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Situation {
    /// A router that has no coordinator, is the coordinator, ejects servers or writes to a failover pool, lost its
    /// saved state or could not save it.
    StateLost,
    /// Two routers reached no common server, and one of them did not reach the coordinator.
    NoCommonChannel,
    /// A server restarted from an older snapshot. A router with a coordinator restarted too, and may have
    /// missed that the server had newer contents.
    SnapshotUnseen,
    /// The value came from the near cache of a router other than the one that took the newer write, within
    /// the near cache's TTL.
    NearCacheOfAnotherRouter,
}

/// The periods in which outdated reads were unavoidable, each with its cause, start and end.
#[derive(Debug, Default)]
pub(super) struct Situations(Vec<(Situation, Duration, Duration)>);

impl Situations {
    pub(super) fn note(&mut self, situation: Situation, from: Duration, until: Duration) {
        self.0.push((situation, from, until));
    }

    pub(super) fn include(&self, situation: Situation) -> bool {
        self.0.iter().any(|(noted, ..)| *noted == situation)
    }

    /// Returns the situation that made this outdated read unavoidable, if any. The value must have been
    /// written before the situation ended, and read after it began.
    pub(super) fn excuse(&self, cluster: &Cluster, old: &OldRead) -> Option<Situation> {
        let replaced = old
            .newer
            .answered
            .map_or(Duration::ZERO, |answered| answered.time);
        if cluster.extra == Extra::NearCache
            && old.router != old.newer.router
            && old.began.time <= replaced + NEAR_CACHE_TTL
        {
            return Some(Situation::NearCacheOfAnotherRouter);
        }
        let covers = |(_, from, until): &&(_, Duration, Duration)| {
            old.value.began.time <= *until && old.began.time >= *from
        };
        self.0.iter().find(covers).map(|(situation, ..)| *situation)
    }
}
