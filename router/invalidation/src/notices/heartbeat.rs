//! Decides when the heartbeat in a router's entry on the cache servers advances. This module does no I/O.
//!
//! Each beat changes the shared item, and every router then reads all entries again. So the heartbeat stops while
//! the session at the coordinator shows that the router is alive.

use crate::notices::in_force::InForce;

#[derive(Debug, Default)]
pub(crate) struct Heartbeat {
    /// The second at which the heartbeat stops.
    until: u64,
    in_force: InForce,
}

impl Heartbeat {
    /// Keeps the heartbeat going for one more beat. Other routers take the state of this one only from an entry
    /// with a higher beat, so the last beat must follow the last change.
    pub(crate) const fn prolong(&mut self, second: u64) {
        self.until = second + 1;
    }

    /// The beat of an entry with these records, `second` seconds after the router's start.
    pub(crate) fn at(&mut self, second: u64, in_force: &InForce) -> u64 {
        if self.in_force != *in_force {
            self.in_force.clone_from(in_force);
            self.prolong(second);
        }
        second.min(self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::{Heartbeat, InForce};

    #[test]
    fn a_heartbeat_stops_one_beat_after_its_last_reason() {
        let mut heartbeat = Heartbeat::default();
        let mut in_force = InForce::default();
        heartbeat.prolong(5);
        assert_eq!([5, 6, 7, 60].map(|at| heartbeat.at(at, &in_force)), [5, 6, 6, 6]);
        in_force.epochs.insert("pool".to_owned(), 2);
        assert_eq!([70, 71, 72].map(|at| heartbeat.at(at, &in_force)), [70, 71, 71]);
    }
}
