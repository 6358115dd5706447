//! Decides what happens to the keys that have moved away from a server: when they are deleted there, and whether
//! they may be read until then. This module does no I/O and reads no clock.
//!
//! ```text
//!          keys move away              earlier requests have ended            the job is done
//! clean ───────────────────▶ stale ────────────────────────────────▶ quiet ───────────────────▶ clean
//!                               ▲                                      │
//!                               └──────── more keys move away ─────────┘
//! ```
//! Stale keys that clients can ask for again are *held*: they are not read. A hold that is no longer needed lasts
//! until the requests of earlier configurations have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use decisions::{Cleaning, Items};

use super::clean_ups::{PendingCleanUps, Shares, StaleKeys};

/// A server in use that has stale keys.
struct Watched<Hold> {
    version: u64,
    /// Since when no request can write these keys to the server any more.
    quiet_since: Option<Instant>,
    hold: Option<Hold>,
}

/// `Hold` is a guard that blocks reads until it is dropped.
pub(super) struct MovedKeys<Hold> {
    clean_ups: PendingCleanUps,
    watched: BTreeMap<String, Watched<Hold>>,
    former_holds: Vec<(String, Hold)>,
    /// The servers that may hold old values because this router served with outdated lists.
    astray: BTreeSet<String>,
    /// The servers that were removed since earlier requests last ended.
    left: Vec<String>,
}

impl<Hold> MovedKeys<Hold> {
    pub(super) const fn new(clean_ups: PendingCleanUps) -> Self {
        Self {
            clean_ups,
            watched: BTreeMap::new(),
            former_holds: Vec::new(),
            astray: BTreeSet::new(),
            left: Vec::new(),
        }
    }

    pub(super) const fn clean_ups(&self) -> &PendingCleanUps {
        &self.clean_ups
    }

    pub(super) fn mark_stale(&mut self, stale: StaleKeys) {
        self.clean_ups.add(stale);
    }

    /// Like [`Self::mark_stale`], for keys that this router has stored by an outdated list.
    pub(super) fn mark_misplaced(&mut self, address: String, stale: StaleKeys) {
        self.clean_ups.add(stale);
        self.astray.insert(address);
    }

    pub(super) fn rename(&mut self, renames: &BTreeMap<String, String>) {
        self.clean_ups.rename(renames);
    }

    /// Notes which keys each server has from now on. The cluster's record tracks the pools that `are_recorded`.
    pub(super) fn placed(&mut self, shares: Shares, are_recorded: impl Fn(&str) -> bool) {
        self.left.extend(self.clean_ups.advance(shares, are_recorded));
    }

    /// Notes that a job has deleted the keys that were stale at `version`.
    pub(super) fn cleaned(&mut self, address: &str, version: u64) {
        self.clean_ups.settle(address, version);
    }

    /// Stops holding up changes for a server that cannot be cleaned. Returns whether it did hold them up.
    pub(super) fn give_up(&mut self, address: &str) -> bool {
        self.astray.remove(address)
    }

    /// Makes the holds that should exist. Returns whether a cleaning waits for earlier requests to end.
    pub(super) fn hold(&mut self, hold: impl Fn(&str, &StaleKeys) -> Hold) -> bool {
        let mut earlier = std::mem::take(&mut self.watched);
        for (address, stale, is_due) in self.clean_ups.in_use() {
            let known = earlier
                .get_mut(address)
                .filter(|known| known.version == stale.version);
            let is_held = is_due && !host::without(host::Rule::MovedKeysAreHeld);
            let (quiet_since, known) = known.map_or((None, None), |known| {
                (known.quiet_since, known.hold.take_if(|_| is_held))
            });
            let watched = Watched {
                version: stale.version,
                quiet_since,
                hold: is_held.then(|| known.unwrap_or_else(|| hold(address, stale))),
            };
            self.watched.insert(address.clone(), watched);
        }
        let holds = earlier
            .into_iter()
            .filter_map(|(address, watched)| Some((address, watched.hold?)));
        self.former_holds.extend(holds);
        self.former_holds
            .retain(|(address, _)| self.clean_ups.get(address).is_some());
        self.astray.retain(|address| self.watched.contains_key(address));
        self.watched.values().any(|watched| watched.quiet_since.is_none())
    }

    /// Notes that the requests of earlier configurations have ended. Returns the servers that are gone for good.
    pub(super) fn requests_ended(&mut self, now: Instant) -> Vec<String> {
        self.former_holds.clear();
        for watched in self.watched.values_mut() {
            watched.quiet_since.get_or_insert(now);
        }
        let mut left = std::mem::take(&mut self.left);
        left.retain(|address| self.clean_ups.shares.at(address).is_empty());
        left
    }

    /// The cleanings that should run. During a change of servers, these are only the ones that clients wait for.
    pub(super) fn jobs(&self, is_changing: bool) -> Vec<Cleaning> {
        let quiet = self
            .watched
            .iter()
            .filter(|(_, watched)| watched.quiet_since.is_some());
        let jobs = quiet.map(|(address, watched)| Cleaning {
            pool: String::new(),
            address: address.clone(),
            epoch: watched.version,
            of: Items::Doubted,
            is_awaited: watched.hold.is_some() || self.astray.contains(address),
        });
        jobs.filter(|job| job.is_awaited || !is_changing).collect()
    }

    pub(super) fn is_astray(&self) -> bool {
        !self.astray.is_empty()
    }

    pub(super) fn quiet_since(&self, address: &str) -> Option<Instant> {
        self.watched.get(address)?.quiet_since
    }

    /// The addresses of the servers in use that have stale keys.
    pub(super) fn unclean(&self) -> impl Iterator<Item = &String> {
        self.watched.keys()
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use serde_json::json;

    use super::{MovedKeys, PendingCleanUps, Shares};
    use proxy::route::tree::Config;

    #[test]
    fn keys_that_move_back_are_held_until_they_are_deleted() {
        let guard = Rc::new(());
        let now = servers::clock::now();
        let mut moved = MovedKeys::new(PendingCleanUps::default());
        let place = |moved: &mut MovedKeys<Rc<()>>, servers: &[&str]| {
            let route = json!({"type": "PoolRoute", "pool": "p", "hash": "rendezvous"});
            let config = Config::for_tests(json!({"pools": {"p": {"servers": servers}}, "route": route}));
            moved.placed(Shares::of(&config.unwrap().pools, |_| None), |_| false);
            moved.hold(|_, _| Rc::clone(&guard));
        };
        place(&mut moved, &["a:1"]);
        place(&mut moved, &["a:1", "b:1"]);
        assert!(moved.jobs(false).is_empty(), "a request may still write to a");
        moved.requests_ended(now);
        assert_eq!((moved.jobs(false).len(), moved.jobs(true).len()), (1, 0));
        assert_eq!(Rc::strong_count(&guard), 1, "no client asks a for these keys");

        place(&mut moved, &["a:1"]);
        assert_eq!(Rc::strong_count(&guard), 2);
        assert_eq!(moved.requests_ended(now), ["b:1"]);
        let job = moved.jobs(true).remove(0);
        moved.cleaned(&job.address, job.epoch);
        moved.hold(|_, _| Rc::clone(&guard));
        assert_eq!((Rc::strong_count(&guard), moved.unclean().count()), (1, 0));
    }
}
