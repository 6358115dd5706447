//! The admin addresses of the other routers, which a router asks when it lacks its coordinator. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use decisions::role::ADDRESSES_MAX;
use serde::{Deserialize, Serialize};

/// How long an address is kept after its router has stopped or was lost, in seconds.
const KEPT_SECONDS: u64 = 7 * 24 * 3600;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Presence {
    Running,
    /// Since this Unix time. It may be running beyond a partition, and may have been promoted there.
    Lost(u64),
    /// It has deregistered at this Unix time.
    Stopped(u64),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Known(BTreeMap<String, Presence>);

impl Known {
    /// Takes the routers of a view, each with whether it has a session.
    pub(super) fn update(&mut self, listed: &BTreeMap<String, bool>, unix: u64) {
        for (address, presence) in &mut self.0 {
            *presence = match (listed.get(address), *presence) {
                (Some(true), _) => Presence::Running,
                (Some(false), Presence::Running) => Presence::Lost(unix),
                (None, Presence::Running) => Presence::Stopped(unix),
                (_, earlier) => earlier,
            };
        }
        self.0
            .retain(|_, presence| gone_since(*presence).is_none_or(|since| unix < since + KEPT_SECONDS));
        for (address, has_session) in listed {
            if self.0.contains_key(address) || self.0.len() >= ADDRESSES_MAX && !self.drop_oldest() {
                continue;
            }
            let presence = if *has_session {
                Presence::Running
            } else {
                Presence::Lost(unix)
            };
            self.0.insert(address.clone(), presence);
        }
    }

    fn drop_oldest(&mut self) -> bool {
        let gone =
            (self.0.iter()).filter_map(|(address, presence)| Some((gone_since(*presence)?, address.clone())));
        gone.min()
            .is_some_and(|(_, address)| self.0.remove(&address).is_some())
    }

    /// Notes that the next view may lack routers which still run.
    pub(super) fn doubt(&mut self, unix: u64) {
        let running = self
            .0
            .values_mut()
            .filter(|presence| **presence == Presence::Running);
        running.for_each(|presence| *presence = Presence::Lost(unix));
    }

    pub(super) fn has_running(&self) -> bool {
        self.0.values().any(|presence| *presence == Presence::Running)
    }

    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn all(&self) -> BTreeSet<String> {
        self.0.keys().cloned().collect()
    }

    /// The routers that were lost at the Unix time `earliest` or later.
    pub(super) fn lost_since(&self, earliest: u64) -> impl Iterator<Item = &String> {
        let is_it =
            move |presence: &Presence| matches!(presence, Presence::Lost(since) if *since >= earliest);
        self.0
            .iter()
            .filter(move |(_, entry)| is_it(entry))
            .map(|(address, _)| address)
    }
}

const fn gone_since(presence: Presence) -> Option<u64> {
    match presence {
        Presence::Running => None,
        Presence::Lost(since) | Presence::Stopped(since) => Some(since),
    }
}

#[cfg(test)]
mod tests {
    use super::{ADDRESSES_MAX, BTreeMap, KEPT_SECONDS, Known};

    fn listed(routers: &[(&str, bool)]) -> BTreeMap<String, bool> {
        routers
            .iter()
            .map(|(address, runs)| ((*address).to_owned(), *runs))
            .collect()
    }

    #[test]
    fn a_router_stays_lost_after_its_record_has_gone_and_one_that_stopped_is_not_lost() {
        let mut known = Known::default();
        known.update(&listed(&[("crashes", true), ("stops", true)]), 10);
        known.update(&listed(&[("crashes", false)]), 20);
        known.update(&listed(&[]), 80);
        assert_eq!(Vec::from_iter(known.lost_since(0)), ["crashes"]);
        assert_eq!((known.all().len(), known.has_running()), (2, false));
        known.update(&listed(&[]), 20 + KEPT_SECONDS);
        assert!(known.all().is_empty());
    }

    #[test]
    fn running_routers_replace_the_oldest_of_those_that_have_gone() {
        let mut known = Known::default();
        for number in 0..200 {
            known.update(&listed(&[("first", true), (&format!("r{number}"), true)]), number);
        }
        let all = known.all();
        assert_eq!(all.len(), ADDRESSES_MAX);
        assert!(all.contains("first") && all.contains("r199") && !all.contains("r0"));
    }
}
