//! Says how each discovered server stands, so that discovery can decide which list to adopt. This module does no I/O and
//! reads no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use decisions::LEAVE_MAX;
use discovery::membership_damping::Standing;
use servers::health::ServerState;

/// How often to check whether discovered server lists have settled.
const SETTLE_TICK: Duration = Duration::from_secs(1);

/// Servers are known by their names here.
#[derive(Debug)]
pub(super) struct Sources {
    /// The servers that were removed on request, each with the time until which discovery must not add it again.
    leaving: BTreeMap<String, Instant>,
    /// The servers that discovery no longer lists, and that refuse connections. A router without traffic would not
    /// notice that.
    refusing: BTreeSet<String>,
    checked_at: Instant,
}

impl Sources {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            leaving: BTreeMap::new(),
            refusing: BTreeSet::new(),
            checked_at: now,
        }
    }

    pub(super) fn is_check_due(&self, now: Instant) -> bool {
        now >= self.checked_at + SETTLE_TICK
    }

    /// Begins a check of the discovered lists. `refusing` is the result of the last attempts to connect to `unlisted`
    /// servers, if one has come.
    pub(super) fn on_check(
        &mut self,
        unlisted: &BTreeSet<String>,
        refusing: Option<BTreeSet<String>>,
        now: Instant,
    ) {
        self.checked_at = now;
        self.leaving.retain(|_, until| now < *until);
        if let Some(refusing) = refusing {
            self.refusing = refusing;
        }
        self.refusing.retain(|name| unlisted.contains(name));
    }

    pub(super) fn on_leave(&mut self, name: &str, now: Instant) {
        self.leaving.insert(name.to_owned(), now + LEAVE_MAX);
    }

    pub(super) fn is_leaving(&self, name: &str) -> bool {
        self.leaving.contains_key(name)
    }

    /// `state` is what the workers know of the server.
    pub(super) fn standing(&self, name: &str, state: ServerState, drained: &BTreeSet<String>) -> Standing {
        match state {
            _ if self.is_leaving(name) || drained.contains(name) => Standing::Leaves,
            _ if self.refusing.contains(name) => Standing::Silent,
            ServerState::New | ServerState::Up => Standing::Answers,
            ServerState::Closed | ServerState::SoftTko | ServerState::HardTko => Standing::Silent,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn a_request_to_leave_counts_more_than_health() {
        let now = servers::clock::now();
        let mut sources = Sources::new(now);
        sources.on_leave("leaving", now);
        sources.on_check(
            &names(&["refusing"]),
            Some(names(&["refusing", "listed again"])),
            now,
        );
        for (name, state, expected) in [
            ("other", ServerState::New, Standing::Answers),
            ("other", ServerState::Up, Standing::Answers),
            ("other", ServerState::HardTko, Standing::Silent),
            ("refusing", ServerState::Up, Standing::Silent),
            ("listed again", ServerState::Up, Standing::Answers),
            ("leaving", ServerState::HardTko, Standing::Leaves),
            ("drained", ServerState::Up, Standing::Leaves),
        ] {
            assert_eq!(
                sources.standing(name, state, &names(&["drained"])),
                expected,
                "{name}"
            );
        }
    }

    #[test]
    fn a_server_that_has_left_may_be_discovered_again_after_a_while() {
        let began = servers::clock::now();
        for (passed, is_due, is_leaving) in [
            (SETTLE_TICK / 2, false, true),
            (SETTLE_TICK, true, true),
            (LEAVE_MAX, true, false),
        ] {
            let mut sources = Sources::new(began);
            sources.on_leave("a", began);
            assert_eq!(sources.is_check_due(began + passed), is_due);
            sources.on_check(&BTreeSet::new(), None, began + passed);
            assert_eq!(sources.is_leaving("a"), is_leaving);
            assert!(!sources.is_check_due(began + passed));
        }
    }
}
