//! A lock that a client has taken with `add`, and how long it may take to release it.

use std::time::Duration;

use servers::clock::Micros;

use crate::timeouts::{LOCK_HOLD_MAX, STALLED_LOCK_HOLD_MAX};

/// A reply that takes this long was held up by a server. Shorter waits count against the client, so that a busy client
/// does not delay the stop of a router whose servers are healthy.
const STALL_MIN: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Lock {
    /// The hash of the key.
    pub key: u64,
    /// When [`LOCK_HOLD_MAX`] began: at the `add`, or at the end of the last stall.
    since: Micros,
    /// When the client sent its latest request, while it waits for a reply.
    asked: Option<Micros>,
    has_stalled: bool,
}

impl Lock {
    pub(crate) fn new(key: u64, now: Micros) -> Self {
        Self {
            key,
            since: now,
            asked: Some(now),
            has_stalled: false,
        }
    }

    pub(crate) fn note_request(&mut self, now: Micros) {
        *self = self.at(now);
        self.asked = Some(now);
    }

    /// Notes that the client has all its replies.
    pub(crate) fn note_replies(&mut self, now: Micros) {
        *self = self.at(now);
        self.asked = None;
    }

    /// Restarts the time if the client is waiting in a stall, and asked before its time was up.
    fn at(mut self, now: Micros) -> Self {
        let is_stalled =
            |asked: Micros| asked.after(STALL_MIN) <= now && asked < self.since.after(LOCK_HOLD_MAX);
        if self.asked.is_some_and(is_stalled) {
            self.since = now;
            self.has_stalled = true;
        }
        self
    }

    pub(crate) fn is_held(self, now: Micros) -> bool {
        now < self.at(now).since.after(LOCK_HOLD_MAX)
    }

    /// Whether a router that began to stop at `stop` still waits for the release.
    pub(crate) fn delays_stop(self, stop: Micros, now: Micros) -> bool {
        let limit = match self.at(now).has_stalled {
            true => STALLED_LOCK_HOLD_MAX,
            false => LOCK_HOLD_MAX,
        };
        self.is_held(now) && now < stop.after(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client takes a lock at time 0, and has these requests and replies, in milliseconds. The router begins to stop
    /// at `stop`. Returns when it closes the connection.
    fn closed_at(stop: u64, exchanges: &[(u64, u64)]) -> u64 {
        let mut lock = Lock::new(1, Micros(0));
        let is_closed = |ms: &u64| {
            let now = Micros(ms * 1000);
            for (request, reply) in exchanges {
                if request == ms {
                    lock.note_request(now);
                }
                if reply == ms {
                    lock.note_replies(now);
                }
            }
            *ms >= stop && !lock.delays_stop(Micros(stop * 1000), now)
        };
        (0..60_000).find(is_closed).unwrap()
    }

    #[test]
    fn a_client_has_a_second_after_a_stall_whenever_the_stop_begins() {
        for stop in [0, 400, 1200, 1900] {
            assert_eq!(closed_at(stop, &[(0, 1500)]), 2500, "the add stalls");
            assert_eq!(closed_at(stop, &[(0, 1), (300, 1800)]), 2800, "a later request");
        }
    }

    #[test]
    fn healthy_servers_delay_a_stop_by_a_second_at_most() {
        assert_eq!(closed_at(200, &[(0, 1)]), 1000);
        let busy = Vec::from_iter((0..500).map(|number| (number * 20, number * 20 + 19)));
        assert_eq!(closed_at(200, &busy), 1000);
    }

    #[test]
    fn a_stall_does_not_revive_an_old_add() {
        assert_eq!(closed_at(5500, &[(0, 1), (5000, 6500)]), 5500);
    }

    #[test]
    fn a_server_that_stays_slow_delays_a_stop_by_three_seconds_at_most() {
        let slow = Vec::from_iter((0..20).map(|number| (number * 500, number * 500 + 490)));
        assert_eq!(closed_at(200, &slow), 3200);
        assert_eq!(closed_at(200, &[(0, 50_000)]), 3200);
    }
}
