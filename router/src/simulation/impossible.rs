//! The situations in which no router can know that a value is old. The manual lists the same ones. Nothing else is
//! excused.

use std::time::Duration;

use super::history::OldRead;
use super::plan::{Cluster, Extra};
use super::router::NEAR_CACHE_TTL;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Situation {
    /// A router that is alone, or is the coordinator, lost what it had saved or could not save it.
    StateLost,
    /// Two routers reached neither the coordinator nor a common server.
    NoCommonChannel,
    /// A server returned from a snapshot, and a router with a coordinator has not run since it had newer contents.
    SnapshotUnseen,
    /// Another router's near cache had the value, for at most its time to live.
    NearCacheOfAnotherRouter,
}

/// When each situation last held.
#[derive(Debug, Default)]
pub(super) struct Situations(Vec<(Situation, Duration, Duration)>);

impl Situations {
    pub(super) fn note(&mut self, situation: Situation, from: Duration, until: Duration) {
        self.0.push((situation, from, until));
    }

    pub(super) fn include(&self, situation: Situation) -> bool {
        self.0.iter().any(|(noted, ..)| *noted == situation)
    }

    /// A situation excuses only values that were written before it ended, and reads after it began.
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
