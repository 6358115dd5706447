//! Decides how long a replica may be read, from the stale flags on the pool's servers. This module does no
//! I/O.
//!
//! A router with pending deletes for a replica flags it as stale on every server of the pool that it reaches.
//! It then waits for one *lease* before it acknowledges the first write that the replica missed. A router
//! reads a replica only for one lease after it began a poll in which a majority of the servers had no such
//! flag. Any two majorities share a server. So when the write is acknowledged, every router has stopped
//! reading the replica.
//!
//! If a majority of the servers is down, routers use those that are left. Two routers that reach different
//! servers may then miss each other's flags. `LeaseEnd::with_quorum` and `EffectiveFlag::most` report this
//! case, so that it can be counted.

/// The result of the last poll of one server for stale flags.
#[derive(Debug, Clone, Default)]
enum ReplicaState {
    /// The server has not been polled for stale flags yet.
    #[default]
    Unknown,
    Answered {
        /// When the poll for stale flags was sent, in microseconds.
        asked_at: u64,
    },
    /// The server could not be reached.
    Down,
}

#[derive(Debug, Clone, Default)]
struct ReplicaView {
    view: ReplicaState,
    /// For each replica, whether another router had flagged it as stale in this server's last reply.
    flagged_stale: Vec<bool>,
    /// Per replica, since when our own stale flag has been on this server.
    own: Vec<Option<u64>>,
}

/// The stale flags that each server of a replicated pool last reported. They decide how long each replica may
/// be read.
#[derive(Debug)]
pub(crate) struct ReadLease {
    lease_micros: u64,
    seen: Vec<ReplicaView>,
}

/// Until when a replica may be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseEnd {
    /// The end of the read lease, in microseconds. 0 means that the replica must not be read.
    pub until: u64,
    /// Whether a majority of the pool's servers answered the poll for stale flags.
    pub with_quorum: bool,
    /// Whether another router has flagged the replica as stale.
    pub flagged_stale: bool,
}

impl LeaseEnd {
    const STALE: Self = Self {
        until: 0,
        with_quorum: true,
        flagged_stale: true,
    };
}

/// When this router's stale flag on a replica takes effect, so that other routers no longer read the replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EffectiveFlag {
    /// The time at which the stale flag takes effect, in microseconds.
    pub from: u64,
    /// Whether a majority of the pool's servers stored the stale flag.
    pub most: bool,
}

impl ReadLease {
    pub(crate) fn new(servers: usize, lease_micros: u64) -> Self {
        let seen = ReplicaView {
            view: ReplicaState::Unknown,
            flagged_stale: vec![false; servers],
            own: vec![None; servers],
        };
        Self {
            lease_micros,
            seen: vec![seen; servers],
        }
    }

    /// Records the reply of server `at` to a poll sent at `asked_at`: which replicas other routers have flagged
    /// as stale, and which this router has.
    pub(crate) fn answered(
        &mut self,
        at: usize,
        asked_at: u64,
        now: u64,
        flagged_stale: Vec<bool>,
        own: &[bool],
    ) {
        let Some(seen) = self.seen.get_mut(at) else { return };
        seen.view = ReplicaState::Answered { asked_at };
        seen.flagged_stale = flagged_stale;
        for (since, is) in seen.own.iter_mut().zip(own) {
            *since = is.then(|| since.unwrap_or(now));
        }
    }

    /// Records that the poll for stale flags failed on server number `at`.
    pub(crate) fn down(&mut self, at: usize) {
        if let Some(seen) = self.seen.get_mut(at) {
            seen.view = ReplicaState::Down;
            seen.own.fill(None);
        }
    }

    /// Records that server number `at` has restarted, and so has none of this router's flags.
    pub(crate) fn restarted(&mut self, at: usize) {
        if let Some(seen) = self.seen.get_mut(at) {
            seen.own.fill(None);
        }
    }

    /// The number of servers that form a majority of the pool.
    fn most(&self) -> usize {
        self.seen.len() / 2 + 1
    }

    /// Until when this router may read from the server `replica`. `None` while too few servers have said whether it
    /// has missed deletes. The previous deadline then still applies.
    pub(crate) fn readable(&self, replica: usize) -> Option<LeaseEnd> {
        let mut asked = Vec::with_capacity(self.seen.len());
        let mut unknown = false;
        let mut marked_before = false;
        for seen in &self.seen {
            let flagged_stale = seen.flagged_stale.get(replica).copied().unwrap_or(false);
            match seen.view {
                ReplicaState::Answered { .. } if flagged_stale => return Some(LeaseEnd::STALE),
                ReplicaState::Answered { asked_at } => asked.push(asked_at),
                ReplicaState::Unknown => unknown = true,
                ReplicaState::Down => marked_before |= flagged_stale,
            }
        }
        asked.sort_unstable_by(|left, right| right.cmp(left));
        let with_quorum = asked.len() >= self.most();
        if !with_quorum && unknown {
            return None;
        }
        if !with_quorum && marked_before {
            return Some(LeaseEnd::STALE);
        }
        // A slow server still counts toward the majority and shortens the lease. A server that is down is left
        // out.
        let last_needed = self.most().min(asked.len()).checked_sub(1);
        let until = last_needed
            .and_then(|at| asked.get(at))
            .map_or(0, |asked_at| asked_at + self.lease_micros);
        Some(LeaseEnd {
            until,
            with_quorum,
            flagged_stale: false,
        })
    }

    /// Whether servers answer, and none of them has had this router's flag for `replica` for a whole lease. They may
    /// all have restarted.
    pub(crate) fn has_lost_flag(&self, replica: usize, now: u64) -> bool {
        let mut answering = (self.seen.iter())
            .filter(|seen| matches!(seen.view, ReplicaState::Answered { .. }))
            .peekable();
        let stands =
            |seen: &ReplicaView| seen.own[replica].is_some_and(|since| since + self.lease_micros <= now);
        answering.peek().is_some() && !answering.any(stands)
    }

    /// When this router's stale flag stops other routers from reading `replica`. The time may be in the future.
    /// `None` while a reachable server does not have the flag yet.
    pub(crate) fn in_force(&self, replica: usize, now: u64) -> Option<EffectiveFlag> {
        let mut told = 0;
        let mut since = None;
        for seen in &self.seen {
            match seen.view {
                ReplicaState::Down => {}
                ReplicaState::Unknown => return None,
                ReplicaState::Answered { .. } => {
                    let flagged_stale = (*seen.own.get(replica)?)?;
                    told += 1;
                    since = since.max(Some(flagged_stale));
                }
            }
        }
        Some(EffectiveFlag {
            from: since.unwrap_or(now) + self.lease_micros,
            most: told >= self.most(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{EffectiveFlag, LeaseEnd, ReadLease};

    const LEASE: u64 = 300;

    /// Builds the state of a pool of three servers that all reported no stale flags in a poll at `asked_at`.
    fn quiet(asked_at: u64) -> ReadLease {
        let mut watch = ReadLease::new(3, LEASE);
        for at in 0..3 {
            poll(&mut watch, at, asked_at);
        }
        watch
    }

    fn poll(watch: &mut ReadLease, at: usize, asked_at: u64) {
        watch.answered(at, asked_at, asked_at, vec![false; 3], &[false; 3]);
    }

    fn known(watch: &ReadLease, replica: usize) -> LeaseEnd {
        watch.readable(replica).expect("enough have been asked")
    }

    #[test]
    fn a_replica_is_read_for_one_lease_after_most_servers_were_asked() {
        let mut watch = quiet(1000);
        assert_eq!(known(&watch, 2).until, 1300);
        poll(&mut watch, 0, 1100);
        assert_eq!(known(&watch, 2).until, 1300, "one of three is not most");
        poll(&mut watch, 1, 1200);
        assert_eq!(known(&watch, 2).until, 1400);
    }

    #[test]
    fn a_flag_is_lost_when_all_servers_that_had_it_return_without_it() {
        let mut watch = quiet(1000);
        (0..2).for_each(|at| watch.answered(at, 1000, 1000, vec![false; 3], &[false, false, true]));
        watch.down(0);
        poll(&mut watch, 0, 1400);
        assert!(!watch.has_lost_flag(2, 1400), "another server still has it");
        (1..3).for_each(|at| watch.down(at));
        assert!(watch.has_lost_flag(2, 1400));
        watch.down(0);
        assert!(!watch.has_lost_flag(2, 1400), "no server answers");
    }

    #[test]
    fn one_mark_anywhere_is_enough() {
        let mut watch = quiet(1000);
        watch.answered(0, 1050, 1050, vec![false, false, true], &[false; 3]);
        assert_eq!(known(&watch, 2), LeaseEnd::STALE);
        assert!(known(&watch, 1).until > 0);
        watch.down(0);
        assert!(known(&watch, 2).until > 0, "most servers know of no mark");
        watch.down(1);
        assert_eq!(
            known(&watch, 2),
            LeaseEnd::STALE,
            "but without them it stays marked"
        );
    }

    #[test]
    fn with_most_servers_gone_the_rest_is_read_and_that_is_said() {
        let mut watch = quiet(1000);
        watch.down(0);
        assert!(known(&watch, 2).with_quorum);
        watch.down(1);
        poll(&mut watch, 2, 5000);
        let readable = known(&watch, 2);
        assert_eq!((readable.until, readable.with_quorum), (5000 + LEASE, false));
        watch.down(2);
        assert_eq!(known(&watch, 2).until, 0);
    }

    #[test]
    fn a_pool_of_one_has_nobody_to_disagree_with() {
        let mut alone = ReadLease::new(1, LEASE);
        alone.answered(0, 10, 10, vec![false], &[false]);
        let readable = known(&alone, 0);
        assert_eq!((readable.until, readable.with_quorum), (10 + LEASE, true));
    }

    #[test]
    fn nothing_is_read_before_anybody_was_asked() {
        let mut watch = ReadLease::new(3, LEASE);
        assert_eq!(watch.readable(0), None);
        poll(&mut watch, 0, 10);
        assert_eq!(watch.readable(0), None);
    }

    #[test]
    fn a_mark_is_in_force_one_lease_after_the_last_server_that_can_be_told_was_told() {
        let mut watch = quiet(1000);
        watch.answered(0, 1000, 1010, vec![false; 3], &[false, false, true]);
        assert_eq!(watch.in_force(2, 1010), None);
        watch.answered(1, 1000, 1020, vec![false; 3], &[false, false, true]);
        watch.down(2);
        let in_force = |from: u64, most| Some(EffectiveFlag { from, most });
        assert_eq!(watch.in_force(2, 1030), in_force(1020 + LEASE, true));
        watch.answered(1, 1100, 1110, vec![false; 3], &[false, false, true]);
        assert_eq!(
            watch.in_force(2, 1110),
            in_force(1020 + LEASE, true),
            "counted from the first time"
        );
        watch.down(0);
        assert_eq!(watch.in_force(2, 1110), in_force(1020 + LEASE, false));
        watch.down(1);
        assert_eq!(
            watch.in_force(2, 2000),
            in_force(2000 + LEASE, false),
            "nobody to tell"
        );
    }
}
