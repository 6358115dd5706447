//! What clients have felt of a router in the last seconds. `hearth status` and the page draw the same conclusions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The counts cover this many seconds. A problem thus ends soon after its cause.
pub const SECONDS: u64 = 5;
/// The name of the error of all requests that a route or a server has answered with `SERVER_ERROR`.
pub const SERVER_ERROR: &str = "server_error";
/// The same for the gets that a router answers as misses while it does not serve, as in a minority.
pub const NOT_SERVING: &str = "not_serving";
/// More failed requests than one in this many are a problem. The alerts have the same limit.
const FAILED_ONE_IN: u64 = 100;
/// Fewer failures say too little.
const FAILED_MIN: u64 = 10;

/// The counts of one router, or their sum.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Recent {
    pub requests: u64,
    /// The requests that have failed for their clients, by the name of the error.
    pub failed: BTreeMap<String, u64>,
    /// The clients that were refused at the limit of connections.
    pub refused_clients: u64,
    /// The clients that were closed because they used too much memory.
    pub closed_clients: u64,
    /// The servers at which requests have failed or were late.
    pub servers: BTreeMap<String, AtServer>,
}

/// The counts for one server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AtServer {
    pub requests: u64,
    pub replies: u64,
    pub failed: u64,
    /// The requests that had to wait in the router, and those that waited for over a timeout, or in vain.
    pub queued: u64,
    pub late: u64,
    /// The requests that failed at once, because the server was marked down.
    pub while_down: u64,
    /// How often it was marked down. A sum has the highest count of one router.
    pub outages: u64,
    /// In both directions.
    pub bytes: u64,
}

/// A problem that clients feel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub code: &'static str,
    pub title: String,
    pub what: String,
    pub cure: &'static str,
}

const fn is_many(failed: u64, requests: u64) -> bool {
    failed >= FAILED_MIN && failed.saturating_mul(FAILED_ONE_IN) > requests
}

fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100) / whole.max(part).max(1)
}

impl AtServer {
    /// Whether the server works, but gets more requests than it can answer.
    #[must_use]
    pub const fn is_overloaded(&self) -> bool {
        self.replies > 0 && self.queued > 0 && is_many(self.late, self.requests)
    }

    /// Whether the failures are those of one outage, and not of a server that goes down again and again.
    const fn had_one_outage(&self) -> bool {
        self.outages == 1 || self.outages == 0 && self.while_down > 0
    }
}

impl Recent {
    /// Adds up the counts of several routers.
    pub fn sum<'r>(routers: impl IntoIterator<Item = &'r Self>) -> Self {
        let add = |sum: &mut u64, count: u64| *sum = sum.saturating_add(count);
        let mut all = Self::default();
        for router in routers {
            add(&mut all.requests, router.requests);
            add(&mut all.refused_clients, router.refused_clients);
            add(&mut all.closed_clients, router.closed_clients);
            for (error, count) in &router.failed {
                add(all.failed.entry(error.clone()).or_default(), *count);
            }
            for (name, server) in &router.servers {
                let sum = all.servers.entry(name.clone()).or_default();
                add(&mut sum.requests, server.requests);
                add(&mut sum.replies, server.replies);
                add(&mut sum.failed, server.failed);
                add(&mut sum.queued, server.queued);
                add(&mut sum.late, server.late);
                add(&mut sum.while_down, server.while_down);
                sum.outages = sum.outages.max(server.outages);
                add(&mut sum.bytes, server.bytes);
            }
        }
        all
    }

    /// The problems. Failed requests are left out if the server that causes most of them `is_down`, which is a problem
    /// of its own, or has just recovered.
    pub fn findings(&self, is_down: impl Fn(&str) -> bool) -> Vec<Finding> {
        let mut found = Vec::from_iter(self.overloaded_servers());
        if found.is_empty() {
            found.extend(self.failed_requests(is_down));
        }
        if self.refused_clients > 0 {
            found.push(Finding {
                code: "clients_refused",
                title: "New clients are refused".to_owned(),
                what: format!(
                    "The limit of client connections is reached. Refused in the last {SECONDS} s: {}.",
                    self.refused_clients
                ),
                cure: "Raise --conn-limit and the limit of open files, add a router, or let clients keep fewer connections.",
            });
        }
        if self.closed_clients > 0 {
            found.push(Finding {
                code: "clients_over_memory",
                title: "Clients are closed".to_owned(),
                what: format!(
                    "The memory for clients is full. Closed in the last {SECONDS} s: {}.",
                    self.closed_clients
                ),
                cure: "Look for clients that do not read their replies, or raise --client-memory.",
            });
        }
        found
    }

    fn overloaded_servers(&self) -> Option<Finding> {
        let overloaded = || self.servers.iter().filter(|(_, server)| server.is_overloaded());
        let (name, worst) = overloaded().max_by_key(|(_, server)| server.late)?;
        let (title, others) = match overloaded().count() {
            1 => (format!("{name} is overloaded"), String::new()),
            all => (
                format!("{all} servers are overloaded"),
                format!(" {all} servers are overloaded in all."),
            ),
        };
        Some(Finding {
            code: "server_overloaded",
            title,
            what: format!(
                "The server {name} or its link is overloaded: {} % of its requests wait too long. It answers {} a second, with {} KiB.{others}",
                percent(worst.late, worst.requests),
                worst.replies.div_ceil(SECONDS),
                (worst.bytes / SECONDS).div_ceil(1024),
            ),
            cure: "`hearth top` names the keys with the most requests and bytes. Ask less for them, or add servers with `hearth add`.",
        })
    }

    fn failed_requests(&self, is_down: impl Fn(&str) -> bool) -> Option<Finding> {
        let failed = self.failed.values().copied().fold(0, u64::saturating_add);
        let (error, _) = self.failed.iter().max_by_key(|(_, count)| **count)?;
        let worst = self.servers.iter().max_by_key(|(_, server)| server.failed);
        if !is_many(failed, self.requests)
            || worst.is_some_and(|(name, server)| is_down(name) || server.had_one_outage())
        {
            return None;
        }
        let share = percent(failed, self.requests);
        let why = match worst {
            _ if error == NOT_SERVING => "most as misses of a router that does not serve".to_owned(),
            _ if error == SERVER_ERROR => "most with the reply SERVER_ERROR".to_owned(),
            Some((name, server)) if server.outages > 1 => {
                format!("because the server {name} goes down again and again")
            }
            Some((name, _)) => format!("most with the error \"{error}\", at the server {name}"),
            None => format!("most with the error \"{error}\""),
        };
        Some(Finding {
            code: "requests_fail",
            title: format!("{share} % of the requests fail"),
            what: format!("{share} % of the requests have failed in the last {SECONDS} s, {why}."),
            cure: match error.as_str() {
                "timeout" | "late" | "busy" => {
                    "Check the server's machine and network. If all servers are late, give the router more --threads, or raise --server-timeout."
                }
                NOT_SERVING => "Fix the problem that keeps it from serving.",
                SERVER_ERROR => {
                    "Fix any other problem first. The reply gives the reason, so look for it in the clients' logs."
                }
                _ => "Check the server and its network, and read the router's log.",
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{AtServer, Recent};

    fn codes(recent: &Recent, down: &str) -> Vec<&'static str> {
        let findings = recent.findings(|name| name == down);
        Vec::from_iter(findings.iter().map(|finding| finding.code))
    }

    fn failing(requests: u64, failed: u64, queued: u64) -> Recent {
        let server = AtServer {
            requests,
            replies: requests - failed,
            failed,
            queued,
            late: failed.min(queued),
            ..AtServer::default()
        };
        Recent {
            requests,
            failed: [("timeout".to_owned(), failed)].into(),
            servers: [("a".to_owned(), server)].into(),
            ..Recent::default()
        }
    }

    #[test]
    fn many_failures_are_one_problem_with_the_nearest_cause() {
        for (recent, down, expected) in [
            (failing(10_000, 100, 0), "", &[][..]),
            (failing(20, 9, 0), "", &[]),
            (failing(10_000, 101, 0), "", &["requests_fail"]),
            (failing(10_000, 101, 0), "a", &[]),
            (failing(10_000, 101, 0), "b", &["requests_fail"]),
            (failing(1000, 900, 950), "", &["server_overloaded"]),
            (failing(1000, 1000, 950), "", &["requests_fail"]),
        ] {
            assert_eq!(codes(&recent, down), expected, "{recent:?}");
        }
    }

    #[test]
    fn a_server_that_has_recovered_is_no_problem_but_one_that_flaps_is() {
        for (outages, expected) in [(0, &[][..]), (1, &[]), (2, &["requests_fail"])] {
            let mut recent = failing(1000, 300, 0);
            let server = recent.servers.get_mut("a").unwrap();
            server.while_down = 300;
            server.outages = outages;
            assert_eq!(codes(&Recent::sum([&recent, &recent]), ""), expected, "{outages}");
        }
    }

    #[test]
    fn routers_are_judged_together() {
        let refusing = Recent {
            refused_clients: 1,
            ..failing(100, 6, 0)
        };
        let all = Recent::sum([&failing(100, 6, 0), &refusing]);
        assert_eq!(codes(&all, ""), ["requests_fail", "clients_refused"]);
    }
}
