//! What the failover routes of one configuration have in common. It is complete when the configuration is checked.

use std::time::Duration;

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct Failovers(Mutex<Facts>);

#[derive(Debug, Default)]
struct Facts {
    /// For each route, how long a value stays on its later children at most.
    lifetimes: Vec<Option<Duration>>,
    has_hidden_ways: bool,
}

impl Failovers {
    pub(crate) fn add_route(&self, lifetime: Option<Duration>) {
        self.0.lock().lifetimes.push(lifetime);
    }

    /// Notes that more than its key decides where a request goes.
    pub(crate) fn add_hidden_way(&self) {
        self.0.lock().has_hidden_ways = true;
    }

    /// Whether a key alone shows where a failover has stored its value.
    pub(crate) fn are_found_by_key(&self) -> bool {
        let facts = self.0.lock();
        facts.lifetimes.len() == 1 && !facts.has_hidden_ways
    }

    /// How long any value stays in a failover pool at most.
    pub(crate) fn lifetime(&self) -> Option<Duration> {
        let facts = self.0.lock();
        facts
            .lifetimes
            .iter()
            .try_fold(Duration::ZERO, |longest, lifetime| {
                Some(longest.max((*lifetime)?))
            })
    }
}
