//! The situations in which no router can know that a value is outdated. The manual lists the same ones. Any
//! other outdated read fails the simulation.

use std::time::Duration;

use super::history::OldRead;
use super::plan::{Cluster, Extra};
use super::router::NEAR_CACHE_TTL;
use proxy::route::engine::Handle;
use proxy::route::tree::explain;
use proxy::wire::request::Op;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Situation {
    /// A router that has no coordinator, or is the coordinator, lost its saved state or could not save it.
    StateLost,
    /// The same after it had moved keys to other servers, by a change, an ejection or a failover. Nobody knows of the
    /// items that it left there, so this lasts as long as they do.
    ItemsForgotten,
    /// Two routers reached no common server, and one of them did not reach the coordinator.
    NoCommonChannel,
    /// The coordinator returned with older records, and a router started before the newer ones were written back.
    OlderRecords,
    /// A server restarted from an older snapshot. A fault of the coordinator may have kept its newer contents out of
    /// the record, and a router that knew them restarted.
    SnapshotUnseen,
    /// The value came from the near cache of a router other than the one that took the newer write, within
    /// the near cache's TTL.
    NearCacheOfAnotherRouter,
    /// The write of the value was still under way when the newer one began, and an `AllSyncRoute` sent both to several
    /// children. Each child takes them in its own order.
    OverlapInAllSync,
}

#[derive(Default)]
pub(super) struct Situations {
    /// The periods in which outdated reads were unavoidable, each with its cause, start and end.
    periods: Vec<(Situation, Duration, Duration)>,
    /// The routes, if they are a tree.
    pub tree: Option<Handle>,
}

impl Situations {
    /// Whether the writes of `key` can take an `AllSyncRoute`.
    pub(super) fn takes_all_sync(&self, key: &str) -> bool {
        let way = |root| explain::plan_in(root, Op::Set, key.as_bytes());
        (self.tree.as_ref()).is_some_and(|root| way(root).text().contains("AllSyncRoute"))
    }

    pub(super) fn note(&mut self, situation: Situation, from: Duration, until: Duration) {
        self.periods.push((situation, from, until));
    }

    pub(super) fn include(&self, situation: Situation) -> bool {
        self.periods.iter().any(|(noted, ..)| *noted == situation)
    }

    /// Returns a situation that lay at least partly between two times.
    pub(super) fn between(&self, since: Duration, at: Duration) -> Option<Situation> {
        let overlapping = self
            .periods
            .iter()
            .find(|(_, from, until)| since <= *until && at >= *from);
        overlapping.map(|(situation, ..)| *situation)
    }

    /// Returns the situation that made this outdated read unavoidable, if any. The newer write must have
    /// been acknowledged before the situation ended, and the read must have begun after it began.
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
        let overlaps = (old.value.answered).is_none_or(|answered| answered > old.newer.began);
        if overlaps && self.takes_all_sync(&old.value.key) {
            return Some(Situation::OverlapInAllSync);
        }
        let covers = |(situation, from, until): &&(_, Duration, Duration)| {
            let written = match situation {
                Situation::ItemsForgotten => old.value.began.time,
                _ => replaced,
            };
            written <= *until && old.began.time >= *from
        };
        self.periods.iter().find(covers).map(|(situation, ..)| *situation)
    }
}
