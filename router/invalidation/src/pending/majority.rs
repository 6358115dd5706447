//! What the ledger must know of a member that may be in a minority. Such a member could not learn of the majority's
//! pending deletes, so it must not read. Nor could the majority learn of its own, so it must confirm no write that needs
//! one.

use std::collections::BTreeMap;
use std::time::Instant;

use crate::notices::polls::READ_LEASE;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Majority {
    #[default]
    NotNeeded,
    /// While fewer than half of the servers answer their polls, the read lease and an announcement there last only until
    /// this time. The member renews it as long as enough servers accept connections, and so are merely slow.
    Needed(Option<Instant>),
    /// No announcement counts, and no other router is given up.
    Lost,
}

#[derive(Debug, Default)]
pub(crate) struct Reached {
    pub majority: Majority,
    /// Whether the last poll has had an answer, for each polled server.
    pub polled: BTreeMap<String, bool>,
    /// Since this time, half of the servers have answered a poll. In a large pool, all polled ones count as that.
    pub half_answered_since: Option<Instant>,
    /// The same for two servers, of which one is on another machine.
    two_answered_since: Option<Instant>,
    reads_until: Option<Instant>,
    /// The newest version of this router's announcement that all routers with a session have acknowledged.
    pub acknowledged: u64,
    /// The newest version that half of the servers have stored.
    pub stored: u64,
}

impl Reached {
    pub(crate) fn is_needed(&self) -> bool {
        self.majority != Majority::NotNeeded
    }

    /// Whether an announcement on the servers that answer has reached each router that may serve. Only polled servers
    /// store announcements, so the others of a large pool do not count.
    pub(crate) fn vouches(&self, now: Instant) -> bool {
        let silent = self
            .polled
            .values()
            .filter(|has_answered| !**has_answered)
            .count();
        match self.majority {
            Majority::Needed(probed_until) => {
                2 * silent <= self.polled.len() || probed_until.is_some_and(|until| now < until)
            }
            Majority::NotNeeded | Majority::Lost => true,
        }
    }

    /// The newest version that is known by way of the coordinator. Stopped members acknowledge nothing, so a member also
    /// needs the servers, where any majority finds the announcement after a restart.
    pub(crate) fn known_at_coordinator(&self) -> u64 {
        if self.is_needed() && !host::without(host::Rule::AnnouncementsNeedHalf) {
            self.acknowledged.min(self.stored)
        } else {
            self.acknowledged
        }
    }

    /// Takes, for each polled server, when its last answered poll began. `servers` counts all.
    pub(crate) fn note_polls(&mut self, mut began: Vec<Option<Instant>>, servers: usize) {
        began.sort_unstable_by(|one, other| other.cmp(one));
        let since = |count: usize| *began.get(count.min(began.len()).checked_sub(1)?)?;
        self.half_answered_since = since(servers.div_ceil(2));
        self.two_answered_since = since(2);
    }

    /// Extends the read lease. An accepted connection shows no announcement, so it cannot end a gap by itself.
    pub(crate) fn renew(&mut self, now: Instant) {
        let Majority::Needed(probed_until) = self.majority else {
            return;
        };
        let has_lease = self.reads_until.is_some_and(|until| now < until);
        let has_polled = self
            .two_answered_since
            .is_some_and(|since| now < since + READ_LEASE);
        if has_lease || has_polled {
            self.reads_until = self.reads_until.max(probed_until);
        }
        let polled_until = self.half_answered_since.map(|since| since + READ_LEASE);
        self.reads_until = self.reads_until.max(polled_until);
    }

    /// Shortens a read lease that would last `until` without a majority.
    pub(crate) fn limit(&self, until: Instant) -> Option<Instant> {
        if self.is_needed() && !host::without(host::Rule::ReadLeaseNeedsHalf) {
            Some(self.reads_until?.min(until))
        } else {
            Some(until)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Majority, Reached};

    #[test]
    fn an_announcement_needs_half_of_the_polled_servers_or_a_recent_probe() {
        let now = servers::clock::now();
        for (polled, answering, has_probe, vouches) in [
            (3, 2, false, true),
            (3, 1, false, false),
            (4, 2, false, true),
            (5, 3, false, true),
            (5, 2, false, false),
            (5, 2, true, true),
        ] {
            let reached = Reached {
                majority: Majority::Needed(has_probe.then(|| now + Duration::from_secs(1))),
                polled: (0..polled)
                    .map(|number| (format!("s{number}"), number < answering))
                    .collect(),
                ..Reached::default()
            };
            assert_eq!(reached.vouches(now), vouches, "{answering} of {polled}");
        }
    }

    #[test]
    fn a_member_reads_for_one_lease_after_half_of_the_servers_have_answered() {
        let start = servers::clock::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut reached = Reached::default();
        // Each step has the time, the last answered poll of each of five servers, and the end of a probe's validity.
        for (what, now, polls, probed_until, lease_end) in [
            ("all answer", 100, [100, 90, 80, 70, 60], None, 1080),
            ("only two answer", 900, [900, 890, 80, 70, 60], None, 1080),
            (
                "the others are slow",
                1000,
                [950, 90, 80, 70, 60],
                Some(2000),
                2000,
            ),
            (
                "a probe after a gap",
                4000,
                [4000, 90, 80, 70, 60],
                Some(5000),
                2000,
            ),
            ("and a poll", 4100, [4000, 4050, 80, 70, 60], Some(5000), 5000),
        ] {
            reached.majority = Majority::Needed(probed_until.map(at));
            reached.note_polls(Vec::from(polls.map(|began| Some(at(began)))), 5);
            reached.renew(at(now));
            assert_eq!(reached.limit(at(9000)), Some(at(lease_end)), "{what}");
        }
        reached.majority = Majority::NotNeeded;
        assert_eq!(reached.limit(at(9000)), Some(at(9000)));
    }
}
