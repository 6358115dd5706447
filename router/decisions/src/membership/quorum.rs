//! Decides whether a member is in a minority, where it could not learn of the majority's writes.
//!
//! Two members that each reach more than half of the servers share one, which carries their pending deletes. Exactly
//! half serves on too, so that two machines or two equal zones outlast the loss of one.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use placement::transition::ResizeRecord;

/// How long too few servers must have answered. It outlasts a restart of several members, and two lost SYNs.
const MINORITY_AFTER: Duration = Duration::from_millis(2300);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Reach {
    /// The member has just started. Requests wait.
    Unknown,
    #[default]
    Enough,
    /// Gets miss, and writes fail.
    Minority,
}

/// Whether at least half of the servers have `answered`. During a resize, that must hold for both lists.
pub fn has_half(ring: &ResizeRecord, answered: &BTreeSet<String>) -> bool {
    [&ring.old, &ring.new].into_iter().all(|list| {
        2 * list
            .iter()
            .filter(|server| answered.contains(&server.address))
            .count()
            >= list.len()
    })
}

#[derive(Debug)]
pub struct Quorum {
    reach: Reach,
    /// When the first of the probes in a row began that too few servers have answered.
    lacking_since: Option<Instant>,
}

impl Default for Quorum {
    fn default() -> Self {
        Self {
            reach: Reach::Unknown,
            lacking_since: None,
        }
    }
}

impl Quorum {
    pub const fn reach(&self) -> Reach {
        self.reach
    }

    /// Enough servers answer. A member in a minority must first have learned what it has missed.
    pub const fn on_enough(&mut self) {
        self.reach = Reach::Enough;
        self.lacking_since = None;
    }

    /// Too few servers have answered a probe that `began` then. The member has run without a pause since `awake_since`.
    pub fn on_too_few(&mut self, began: Instant, awake_since: Instant, now: Instant) {
        let since = (*self.lacking_since.get_or_insert(began)).max(awake_since);
        if since + MINORITY_AFTER <= now {
            self.reach = Reach::Minority;
        }
    }
}

#[cfg(test)]
mod tests {
    use placement::Weight;
    use placement::transition::Server;

    use super::*;

    #[test]
    fn half_of_each_list_suffices() {
        let list = |names: &str| {
            Vec::from_iter(names.chars().map(|letter| Server {
                name: letter.into(),
                address: letter.into(),
                weight: Weight::ONE,
            }))
        };
        for (old, new, answered, expected) in [
            ("", "abc", "ab", true),
            ("", "abc", "ax", false),
            ("", "ab", "a", true),
            ("", "abcd", "cd", true),
            ("abc", "abcd", "cd", false),
            ("abcd", "abc", "cd", false),
        ] {
            let mut ring = ResizeRecord::first(1, String::new(), list(new), String::new());
            ring.old = list(old);
            assert_eq!(
                has_half(&ring, &answered.chars().map(String::from).collect()),
                expected,
                "{old} {new} {answered}"
            );
        }
    }

    #[test]
    fn neither_a_short_gap_nor_an_own_pause_makes_a_minority() {
        let start = host::clock::now();
        let at = |millis| start + Duration::from_millis(millis);
        for (awake_since, now, expected) in [
            (0, 2000, Reach::Enough),
            (0, 2400, Reach::Minority),
            (8000, 9000, Reach::Enough),
        ] {
            let mut quorum = Quorum::default();
            quorum.on_enough();
            quorum.on_too_few(start, start, at(1200));
            quorum.on_too_few(at(1200), at(awake_since), at(now));
            assert_eq!(quorum.reach(), expected, "{awake_since} {now}");
        }
    }
}
