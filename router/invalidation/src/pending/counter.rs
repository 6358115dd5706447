//! Decides from a counter on a server whether the server has gone back in time, as a virtual machine does that is
//! reverted to a snapshot. Its process then looks unchanged. This module does no I/O.
//!
//! All routers raise the same counter, and never set it, so a late or repeated request cannot lower it. The upper half
//! of its value is the *series*, which is drawn at random when the counter is created. A missing counter or an unknown
//! series proves nothing, because an item can be evicted or flushed. Two things do:
//!
//! - a value that is not above one that the server had confirmed before the request was sent
//! - a series that the same process had already replaced by another

use serde::{Deserialize, Serialize};

use crate::pending::contents::{Identity, has_restarted};

/// How many series a router remembers for a server.
const SERIES_MAX: usize = 8;
/// The lower half of a value, which counts.
const COUNT_MASK: u64 = u32::MAX as u64;

/// The first value of a random series. Added to a counter, it moves that to such a series.
pub(crate) const fn series_of(value: u64) -> u64 {
    value & !COUNT_MASK
}

/// Where a server keeps the counter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Keeping {
    #[default]
    Item,
    /// A `cache-node` has it outside its store.
    Node,
}

impl Keeping {
    /// The request that adds `step`. Its reply is one line, which is the new value if there is a counter.
    pub(crate) fn request(self, name: &str, step: u64) -> String {
        match self {
            Self::Item => format!("incr {name} {step}\r\n"),
            Self::Node => format!("hearth count {name} {step}\r\n"),
        }
    }
}

/// The highest value that a server has confirmed in one series. If the series was replaced, it is the highest possible.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Confirmed {
    value: u64,
    by: Identity,
}

/// What a router knew when it sent a request. Replies on other connections can overtake that request's reply.
#[derive(Debug, Clone)]
pub(crate) struct Asked {
    values: Vec<u64>,
    reverts: u64,
}

/// What a router knows of the counter on one server.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Counter {
    pub keeping: Keeping,
    /// The oldest series comes first.
    confirmed: Vec<Confirmed>,
    /// How often the server has gone back.
    #[serde(skip)]
    reverts: u64,
    /// Whether the counter must move to a new series once the server is emptied. A router that is stopped now would
    /// otherwise find its low value later, and empty the server again.
    pub needs_new_series: bool,
}

impl Counter {
    /// Whether the server has confirmed any value.
    pub(crate) const fn is_known(&self) -> bool {
        !self.confirmed.is_empty()
    }

    pub(crate) fn forget(&mut self) {
        self.confirmed.clear();
    }

    pub(crate) fn ask(&self) -> Asked {
        Asked {
            values: self.confirmed.iter().map(|known| known.value).collect(),
            reverts: self.reverts,
        }
    }

    /// Notes the value with which the process `by` has answered. Returns whether it shows that the server has gone
    /// back. Each revert is reported once.
    pub(crate) fn note(&mut self, asked: &Asked, value: u64, by: &Identity) -> bool {
        if asked.reverts != self.reverts {
            return false;
        }
        let series = series_of(value);
        let has_gone_back = (asked.values.iter()).any(|known| series_of(*known) == series && value <= *known);
        for known in &mut self.confirmed {
            let was_known = (asked.values.iter()).any(|asked| series_of(*asked) == series_of(known.value));
            if was_known && series_of(known.value) != series && !has_restarted(&known.by, by) {
                known.value |= COUNT_MASK;
            }
        }
        let earlier = self
            .confirmed
            .extract_if(.., |known| series_of(known.value) == series)
            .last();
        self.confirmed.push(match earlier {
            Some(earlier) if earlier.value > value && !has_gone_back => earlier,
            _ => Confirmed {
                value,
                by: by.clone(),
            },
        });
        self.confirmed
            .drain(..self.confirmed.len().saturating_sub(SERIES_MAX));
        if has_gone_back {
            self.reverts += 1;
            self.needs_new_series = true;
        }
        has_gone_back
    }
}

#[cfg(test)]
mod tests {
    use super::{Counter, Identity, SERIES_MAX};

    const fn value(series: u64, count: u64) -> u64 {
        (series << 32) + count
    }

    const fn process(pid: u64) -> Identity {
        Identity::Memcached { pid, started: 500 }
    }

    /// Notes replies of `(process, series, count)` one after the other. Returns the positions of those that show a revert.
    fn reverts(replies: &[(u64, u64, u64)]) -> Vec<usize> {
        let mut counter = Counter::default();
        let mut found = Vec::new();
        for (position, (pid, series, count)) in replies.iter().enumerate() {
            if counter.note(&counter.ask(), value(*series, *count), &process(*pid)) {
                found.push(position);
            }
        }
        found
    }

    #[test]
    fn a_value_that_has_not_risen_shows_a_revert_once() {
        assert_eq!(reverts(&[(1, 7, 5), (1, 7, 90), (1, 7, 6), (1, 7, 7)]), [2]);
        assert_eq!(reverts(&[(1, 7, 5), (1, 7, 6), (1, 7, 6), (1, 7, 6)]), [2, 3]);
        // memcached restarts with an older copy of its memory file.
        assert_eq!(reverts(&[(1, 7, 5), (2, 7, 9), (3, 7, 6)]), [2]);
    }

    #[test]
    fn a_series_that_was_replaced_shows_a_revert_whatever_its_count() {
        assert_eq!(reverts(&[(1, 7, 5), (1, 3, 1), (1, 7, 80), (1, 7, 81)]), [2]);
        // The server returns to the same snapshot after it was emptied.
        assert_eq!(reverts(&[(1, 7, 9), (1, 7, 6), (1, 4, 1), (1, 7, 8)]), [1, 3]);
    }

    #[test]
    fn new_series_and_other_processes_prove_nothing() {
        assert_eq!(reverts(&[(1, 7, 50), (1, 3, 1), (1, 9, 1), (2, 9, 2)]), [0; 0]);
        // An address leads to another machine for a while. The servers' identities decide about that.
        assert_eq!(reverts(&[(1, 7, 5), (2, 3, 1), (1, 7, 6), (2, 3, 2)]), [0; 0]);
    }

    #[test]
    fn replies_that_overtake_each_other_prove_nothing() {
        for (first, second) in [(value(7, 2), value(7, 3)), (value(7, 2), value(4, 1))] {
            let mut counter = Counter::default();
            counter.note(&counter.ask(), value(7, 1), &process(1));
            let asked = counter.ask();
            assert!(!counter.note(&asked, second, &process(1)));
            assert!(!counter.note(&asked, first, &process(1)));
            assert!(!counter.note(&counter.ask(), second + 1, &process(1)));
            assert!(counter.note(&counter.ask(), first, &process(1)));
        }
    }

    #[test]
    fn a_late_reply_from_before_a_revert_does_not_repeat_it() {
        let mut counter = Counter::default();
        counter.note(&counter.ask(), value(7, 50), &process(1));
        let asked = counter.ask();
        assert!(counter.note(&asked, value(7, 6), &process(1)));
        for late in [value(7, 51), value(7, 7)] {
            assert!(!counter.note(&asked, late, &process(1)));
        }
        assert!(!counter.note(&counter.ask(), value(7, 8), &process(1)));
    }

    #[test]
    fn only_the_latest_series_are_remembered() {
        let mut counter = Counter::default();
        for series in 0..100 {
            counter.note(&counter.ask(), value(series, 1), &process(1));
        }
        assert_eq!(counter.confirmed.len(), SERIES_MAX);
        assert!(counter.note(&counter.ask(), value(98, 2), &process(1)));
    }
}
