//! Ejection: a server that keeps failing is removed from its pool's hash ring, and the other servers take its
//! keys until it returns. It is off unless a pool enables it. This module does no I/O: the caller passes in
//! server statistics and the time.
//!
//! ```text
//!            `failure_limit` failures in a row, and TKO
//!   in the ring ──────────────────────────────────▶ ejected
//!        ▲                                             │
//!        └──── `rest` has passed, and a probe was answered
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The settings for ejecting failing servers from a pool's hash ring.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ejecting {
    /// Consecutive failures that eject a server: timeouts, broken connections, and failed connects and
    /// probes. Simultaneous timeouts count once.
    pub failure_limit: u64,
    /// Minimum time that a server stays ejected.
    pub rest: Duration,
}

/// A server's totals over all workers since the router started.
#[derive(Debug, Clone, Copy, Default)]
pub struct Seen {
    pub replies: u64,
    pub failures: u64,
    /// At least one worker has marked the server TKO.
    pub is_tko: bool,
}

impl Seen {
    /// Adds enough failures to these counts, and a TKO, to get the server ejected from its ring.
    pub fn failing(self, terms: Ejecting) -> Self {
        Self {
            failures: self.failures.saturating_add(terms.failure_limit),
            is_tko: true,
            ..self
        }
    }
}

#[derive(Debug, Default)]
struct Watched {
    /// The server's reply and failure counts at the time of its last reply.
    replies: u64,
    failures_before: u64,
    out_since: Option<Instant>,
}

/// The names of the servers that are ejected from their pool's hash ring, by pool.
pub type Ejected = BTreeMap<String, BTreeSet<String>>;

/// Tracks server failures in pools with `auto_eject_hosts`, and decides which servers are ejected.
#[derive(Debug, Default)]
pub struct Ejector {
    watched: BTreeMap<String, BTreeMap<String, Watched>>,
}

impl Ejector {
    /// Ejects and restores a pool's servers according to their current statistics.
    pub fn update(&mut self, pool: &str, terms: Ejecting, servers: &[(&str, Seen)], now: Instant) {
        let watched = self.watched.entry(pool.to_owned()).or_default();
        watched.retain(|name, _| servers.iter().any(|(known, _)| known == name));
        for (name, seen) in servers {
            let known = watched.entry((*name).to_owned()).or_insert_with(|| Watched {
                replies: seen.replies,
                ..Watched::default()
            });
            if known.replies != seen.replies {
                known.replies = seen.replies;
                known.failures_before = seen.failures;
            }
        }
        for (name, seen) in servers {
            let in_ring = watched.values().filter(|known| known.out_since.is_none()).count();
            let Some(known) = watched.get_mut(*name) else {
                continue;
            };
            match known.out_since {
                None => {
                    let failures = seen.failures.saturating_sub(known.failures_before);
                    // Never eject the last server, because an empty ring can serve nothing.
                    if seen.is_tko && failures >= terms.failure_limit && in_ring > 1 {
                        known.out_since = Some(now);
                    }
                }
                Some(since) => {
                    if !seen.is_tko && now.saturating_duration_since(since) >= terms.rest {
                        known.out_since = None;
                        known.failures_before = seen.failures;
                    }
                }
            }
        }
    }

    /// Drops the state of pools that were removed or that no longer eject servers.
    pub fn keep(&mut self, pools: &BTreeSet<&str>) {
        self.watched.retain(|pool, _| pools.contains(pool.as_str()));
    }

    /// The servers that are currently ejected.
    pub fn ejected(&self) -> Ejected {
        self.watched
            .iter()
            .map(|(pool, servers)| {
                let out = servers.iter().filter(|(_, known)| known.out_since.is_some());
                (pool.clone(), out.map(|(name, _)| name.clone()).collect())
            })
            .filter(|(_, out): &(String, BTreeSet<String>)| !out.is_empty())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Ejecting, Ejector, Seen};
    use crate::clock;

    const TERMS: Ejecting = Ejecting {
        failure_limit: 2,
        rest: Duration::from_secs(30),
    };

    fn seen(replies: u64, failures: u64, is_tko: bool) -> Seen {
        Seen {
            replies,
            failures,
            is_tko,
        }
    }

    /// Returns the ejected servers after each step. A step is a time in seconds and the observed health of
    /// the servers `a` and `b`.
    fn check(steps: &[(u64, Seen, Seen)]) -> Vec<String> {
        let start = clock::now();
        let mut ejector = Ejector::default();
        let after = steps.iter().map(|(second, a, b)| {
            let now = start + Duration::from_secs(*second);
            ejector.update("pool", TERMS, &[("a", *a), ("b", *b)], now);
            let out = ejector.ejected().remove("pool").unwrap_or_default();
            out.into_iter().collect::<Vec<_>>().join(" ")
        });
        after.collect()
    }

    #[test]
    fn failures_in_a_row_eject_and_a_probe_after_the_rest_brings_back() {
        let well = seen(9, 0, false);
        let after = check(&[
            (0, seen(5, 0, false), well),
            (1, seen(5, 1, true), well),
            (2, seen(5, 2, true), well),
            (31, seen(5, 9, false), well),
            (32, seen(5, 9, false), well),
            (33, seen(5, 9, false), well),
        ]);
        assert_eq!(after, ["", "", "a", "a", "", ""]);
    }

    #[test]
    fn a_reply_between_failures_starts_the_count_anew() {
        let well = seen(9, 0, false);
        let after = check(&[
            (0, seen(5, 1, false), well),
            (1, seen(6, 1, false), well),
            (2, seen(6, 2, true), well),
            (3, seen(6, 3, true), well),
        ]);
        assert_eq!(after, ["", "", "", "a"]);
    }

    #[test]
    fn a_dead_server_stays_ejected_and_the_last_server_is_never_ejected() {
        let dead = |failures| seen(5, failures, true);
        let after = check(&[
            (0, dead(0), dead(0)),
            (1, dead(2), dead(2)),
            (60, dead(90), dead(90)),
        ]);
        assert_eq!(after, ["", "a", "a"]);
    }
}
