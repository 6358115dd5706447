//! Derives a router's read lease from its polls of the item through which routers exchange pending deletes on
//! the cache servers. This module does no I/O.
//!
//! A router serves reads only within one [`READ_LEASE`] of the start of its last poll. An announcement that has
//! been on the servers for one lease is therefore known to every router that reaches one of them. A failed
//! poll also renews the lease, as long as another server answers. In a pool with further servers, the
//! coordinator is enough.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

pub const READ_LEASE: Duration = Duration::from_secs(1);
/// If a router has not written its heartbeat to a cache server for this long, other routers may have taken it
/// for dead.
pub(crate) const BEAT_GAP_MAX: Duration = Duration::from_secs(3);

/// The result of one poll of the item on a cache server through which routers exchange their pending deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Failed,
    /// The server answers, but refuses to store the routers' shared item.
    Refused,
    Answered {
        /// Whether the shared item already held this router's entry.
        had_line: bool,
        /// The version of this router's announcement that the poll wrote to the shared item, if any.
        wrote: Option<u64>,
    },
}

/// The polling state of one cache server that stores the routers' shared item.
#[derive(Debug, Default)]
pub(crate) struct Post {
    /// When the poll in progress began.
    asking_since: Option<Instant>,
    /// The start time and the outcome of the last finished poll.
    last: Option<(Instant, Outcome)>,
    /// Since when this router's entry has been in the shared item without interruption, and when it was last
    /// written.
    line: Option<(Instant, Instant)>,
    /// The versions of this router's announcement that have been on the server for less than one read lease,
    /// with their write times.
    young: VecDeque<(u64, Instant)>,
    stood: u64,
    /// When the last poll began that has had an answer.
    pub answered: Option<Instant>,
}

impl Post {
    pub(crate) const fn begin(&mut self, now: Instant) {
        self.asking_since = Some(now);
    }

    pub(crate) fn end(&mut self, outcome: Outcome, now: Instant) {
        let began = self.asking_since.take().unwrap_or(now);
        self.last = Some((began, outcome));
        let (had_line, wrote) = match outcome {
            Outcome::Answered { had_line, wrote } => (had_line, wrote),
            Outcome::Failed | Outcome::Refused => (false, None),
        };
        if !had_line || self.line.is_some_and(|(_, written)| written + BEAT_GAP_MAX < now) {
            self.line = None;
            self.stood = 0;
            self.young.clear();
        }
        while let Some((version, _)) = self
            .young
            .pop_front_if(|(_, written)| *written + READ_LEASE <= began)
        {
            self.stood = version;
        }
        if let Some(version) = wrote {
            self.line = Some((self.line.map_or(now, |(since, _)| since), began));
            self.young.push_back((version, now));
        }
    }

    /// Whether any poll has ended.
    pub(crate) const fn has_ended(&self) -> bool {
        self.last.is_some()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.last.is_some_and(|(_, outcome)| outcome == Outcome::Failed)
    }

    /// Whether the last poll has had an answer, and the next one is not overdue.
    pub(crate) fn answers(&self, overdue: Option<Instant>) -> bool {
        self.latest(overdue)
            .is_some_and(|(_, outcome)| outcome != Outcome::Failed)
    }

    /// Whether the last poll has had an answer, or has begun after `time`.
    pub(crate) fn is_newer_than(&self, time: Instant, overdue: Option<Instant>) -> bool {
        self.latest(overdue)
            .is_some_and(|(began, outcome)| outcome != Outcome::Failed || began > time)
    }

    /// The start time and the outcome of the last poll. An unfinished poll that began before `overdue` counts
    /// as failed at that time.
    fn latest(&self, overdue: Option<Instant>) -> Option<(Instant, Outcome)> {
        let hung = overdue.filter(|overdue| self.asking_since.is_some_and(|since| since <= *overdue));
        hung.map(|at| (at, Outcome::Failed)).or(self.last)
    }
}

/// The combined result of polling all cache servers that store the routers' shared item.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Verdict {
    /// The end of the read lease. Until then, no router can rely on an announcement on these servers that this
    /// router has not seen.
    pub lease_until: Option<Instant>,
    /// The newest version of this router's announcement that has been stored for one read lease on every server
    /// that answers.
    pub known: u64,
    /// The newest version that every server that answers has stored, for however long.
    pub stored: u64,
    /// Whether every router that reaches these servers has had time to see this router's entry. Also true if
    /// all servers that answer refuse to store it.
    pub is_seen: bool,
    pub is_any_answering: bool,
}

pub(crate) fn judge<'a>(
    posts: impl Iterator<Item = &'a Post>,
    overdue: Option<Instant>,
    now: Instant,
) -> Verdict {
    let mut verdict = Verdict {
        lease_until: Some(now + READ_LEASE),
        stored: u64::MAX,
        ..Verdict::default()
    };
    let mut known = None::<u64>;
    let mut is_any_refusing = false;
    for post in posts {
        let latest = post.latest(overdue);
        verdict.lease_until = verdict
            .lease_until
            .min(latest.map(|(began, _)| began + READ_LEASE));
        match latest.map(|(_, outcome)| outcome) {
            Some(Outcome::Failed) => {}
            Some(Outcome::Refused) => is_any_refusing = true,
            None | Some(Outcome::Answered { .. }) => {
                known = Some(known.map_or(post.stood, |known| known.min(post.stood)));
                let stored = post.young.back().map_or(post.stood, |(version, _)| *version);
                verdict.stored = verdict.stored.min(stored);
                verdict.is_seen |= post.line.is_some_and(|(since, written)| {
                    since + 2 * READ_LEASE <= now && now < written + BEAT_GAP_MAX
                });
            }
        }
    }
    verdict.known = known.unwrap_or(0);
    verdict.is_any_answering = known.is_some();
    verdict.is_seen |= is_any_refusing && known.is_none();
    verdict
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::{Outcome, Post, Verdict, judge};

    const FOUND: Outcome = Outcome::Answered {
        had_line: true,
        wrote: None,
    };

    const fn wrote(version: u64, had_line: bool) -> Outcome {
        Outcome::Answered {
            had_line,
            wrote: Some(version),
        }
    }

    struct Servers(Instant, [Post; 2]);

    impl Servers {
        fn new() -> Self {
            Self(servers::clock::now(), Default::default())
        }

        fn at(&self, millis: u64) -> Instant {
            self.0 + Duration::from_millis(millis)
        }

        fn poll(&mut self, millis: u64, outcomes: [Outcome; 2]) -> Verdict {
            let at = self.at(millis);
            for (post, outcome) in self.1.iter_mut().zip(outcomes) {
                post.begin(at);
                post.end(outcome, at);
            }
            judge(self.1.iter(), None, at)
        }
    }

    #[test]
    fn a_version_is_known_after_one_lease_on_every_server_that_answers() {
        let failed = Outcome::Failed;
        for (what, second, third, known) in [
            ("it stands", [FOUND; 2], [FOUND; 2], 1),
            ("a newer one holds it too", [wrote(2, true); 2], [FOUND; 2], 1),
            ("one server is down", [FOUND, failed], [FOUND, failed], 1),
            ("one server was emptied", [FOUND, wrote(1, false)], [FOUND; 2], 0),
            ("no server answers", [failed; 2], [failed; 2], 0),
        ] {
            let mut servers = Servers::new();
            servers.poll(0, [wrote(1, false); 2]);
            assert_eq!(servers.poll(999, second).known, 0, "{what}");
            assert_eq!(servers.poll(1000, third).known, known, "{what}");
        }
    }

    #[test]
    fn the_lease_runs_from_the_start_of_the_oldest_poll() {
        let mut servers = Servers::new();
        assert_eq!(judge(servers.1.iter(), None, servers.at(0)).lease_until, None);
        assert_eq!(
            servers.poll(0, [FOUND, Outcome::Failed]).lease_until,
            Some(servers.at(1000))
        );
        let began = servers.at(200);
        servers.1.iter_mut().for_each(|post| post.begin(began));
        let after_pause = judge(servers.1.iter(), Some(servers.at(100)), servers.at(9000));
        assert_eq!(
            after_pause.lease_until,
            Some(servers.at(1000)),
            "a pause renews nothing"
        );
        let hung = judge(servers.1.iter(), Some(servers.at(9000)), servers.at(9300));
        assert_eq!(hung.lease_until, Some(servers.at(10_000)));
    }

    #[test]
    fn a_router_is_seen_after_two_leases_without_a_gap() {
        let mut servers = Servers::new();
        servers.poll(0, [wrote(0, false); 2]);
        let seen = [1999, 2000, 9000, 11_000].map(|at| servers.poll(at, [wrote(0, true); 2]).is_seen);
        assert_eq!(seen, [false, true, false, true]);
    }
}
