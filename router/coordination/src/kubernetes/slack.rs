//! Decides when a session lasts longer than its owner has asked for. This module does no I/O.
//!
//! A router trusts its session for the TTL after it has asked for a renewal. If a heartbeat takes seconds, little of
//! that time is left when the answer comes. So the table gets a TTL that is longer by [`SLACK`]. A heartbeat then also
//! covers the renewals of the next seconds, and these need not wait.
//!
//! ```text
//! None ── 2 slow heartbeats ──▶ Adding ── the table has it ──▶ Added ── 30 quick ones ──▶ Ending ── 1 more ──▶ None
//! ```

use std::time::{Duration, Instant};

use super::records::COPY_LASTS;

const SLACK: Duration = Duration::from_secs(14);
/// A heartbeat is slow if it takes longer than this.
const QUICK_MAX: Duration = Duration::from_secs(1);
const SLOW_IN_A_ROW: u32 = 2;
const QUICK_IN_A_ROW: u32 = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    None,
    Adding,
    /// Every router will know the longer TTL when it judges a heartbeat that is sent from this time on.
    Added(Instant),
    /// Renewals wait for their own heartbeats again.
    Ending,
}

#[derive(Debug)]
pub(super) struct Slack {
    ttl: Duration,
    state: State,
    /// When the last heartbeat that succeeded was sent.
    sent: Instant,
    /// How many heartbeats in a row have spoken for a change of the state.
    row: u32,
}

impl Slack {
    /// For a session whose first heartbeat took from `sent` to `now`.
    pub(super) fn new(ttl: Duration, sent: Instant, now: Instant) -> Self {
        let is_slow = now - sent > QUICK_MAX;
        Self {
            ttl,
            state: if is_slow { State::Added(sent) } else { State::None },
            sent,
            row: 0,
        }
    }

    /// The TTL that the table should have.
    pub(super) fn ttl(&self) -> Duration {
        match self.state {
            State::None => self.ttl,
            State::Adding | State::Added(_) | State::Ending => self.ttl + SLACK,
        }
    }

    /// Whether the session lasts its TTL from `now`, without another heartbeat.
    pub(super) fn covers(&self, now: Instant) -> bool {
        matches!(self.state, State::Added(since) if since <= self.sent) && now <= self.sent + SLACK
    }

    /// Whether no heartbeat has succeeded for so long that the session is most likely gone.
    pub(super) fn has_ended(&self, now: Instant) -> bool {
        self.sent + self.ttl + SLACK * 10 < now
    }

    /// Notes a heartbeat that has succeeded. Returns whether [`Self::ttl`] must be written to the table.
    pub(super) fn beat(&mut self, sent: Instant, now: Instant) -> bool {
        self.sent = self.sent.max(sent);
        let is_slow = now - sent > QUICK_MAX;
        let speaks_for_change = is_slow == (self.state == State::None);
        self.row = if speaks_for_change { self.row + 1 } else { 0 };
        let (next, must_write) = match self.state {
            State::None if self.row >= SLOW_IN_A_ROW => (State::Adding, true),
            State::Added(_) if self.row >= QUICK_IN_A_ROW => (State::Ending, false),
            State::Ending => (State::None, true),
            _ => return false,
        };
        self.state = next;
        self.row = 0;
        must_write
    }

    /// Notes the end of that write.
    pub(super) fn written(&mut self, has_succeeded: bool, now: Instant) {
        if self.state == State::Adding {
            self.state = match has_succeeded {
                true => State::Added(now + COPY_LASTS),
                false => State::None,
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, SLACK, Slack};

    const TTL: Duration = Duration::from_secs(6);

    #[test]
    fn a_session_has_slack_only_while_every_router_knows_its_longer_ttl() {
        let start = servers::clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut slack = Slack::new(TTL, at(0), at(0));
        assert!(!slack.beat(at(2), at(5)), "one slow heartbeat changes nothing");
        assert!(slack.beat(at(5), at(8)));
        assert_eq!((slack.ttl(), slack.covers(at(8))), (TTL + SLACK, false));
        slack.written(true, at(11));
        slack.beat(at(17), at(20));
        assert!(!slack.covers(at(20)), "another router may have an older table");
        slack.beat(at(20), at(23));
        assert_eq!([34, 35].map(|now| slack.covers(at(now))), [true, false]);

        assert!((30..60).all(|now| !slack.beat(at(now), at(now))));
        assert_eq!((slack.ttl(), slack.covers(at(60))), (TTL + SLACK, false));
        assert!(slack.beat(at(61), at(61)));
        assert_eq!(slack.ttl(), TTL);
    }
}
