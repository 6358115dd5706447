//! Sums the counters in the servers' own `stats`, so that no sum ever falls.
//!
//! Monitoring takes a lower counter for a restart, and counts all of the new value as growth. So the router adds up
//! what each server has counted between two replies.
//!
//! | event | the sums |
//! |---|---|
//! | the first question | begin with all that the servers have counted |
//! | a server joins | grow from its first reply on. Its past would look like a burst |
//! | a server leaves, hangs or dies | keep what it has counted |
//! | a server restarts, or is reset | grow by what it has counted since |

use std::collections::BTreeMap;

use bytes::Bytes;

/// The groups of `stats` that have counters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Group {
    General,
    Items,
    Slabs,
}

/// The slab class, and the place of the name in [`Group::counters`]. This type limits the size of the maps.
type CounterId = (u8, u8);

impl Group {
    /// memcached's counters in this group.
    #[rustfmt::skip]
    const fn counters(self) -> &'static [&'static str] {
        match self {
            Self::General => &["total_items", "evictions", "reclaimed", "expired_unfetched", "evicted_unfetched"],
            Self::Items => &[
                "evicted", "evicted_nonzero", "outofmemory", "tailrepairs", "reclaimed", "expired_unfetched",
                "evicted_unfetched", "evicted_active", "crawler_reclaimed", "crawler_items_checked", "lrutail_reflocked",
                "moves_to_cold", "moves_to_warm", "moves_within_lru", "direct_reclaims", "hits_to_hot", "hits_to_warm",
                "hits_to_cold", "hits_to_temp",
            ],
            Self::Slabs => &[
                "get_hits", "cmd_set", "delete_hits", "incr_hits", "decr_hits", "cas_hits", "cas_badval", "touch_hits",
            ],
        }
    }

    /// Recognises a counter by its name, such as `evictions`, `items:5:evicted` or `5:get_hits`.
    fn counter(self, name: &str) -> Option<CounterId> {
        let (class, name) = match self {
            Self::General => ("0", name),
            Self::Items => name.strip_prefix("items:")?.split_once(':')?,
            Self::Slabs => name.split_once(':')?,
        };
        let place = self.counters().iter().position(|counter| *counter == name)?;
        Some((class.parse().ok()?, place.try_into().ok()?))
    }
}

/// The names and values of the `STAT` lines that have a number.
fn numbers(reply: &[u8]) -> impl Iterator<Item = (&str, u64)> {
    reply.split(|byte| *byte == b'\n').filter_map(|line| {
        let (name, value) = str::from_utf8(line)
            .ok()?
            .strip_prefix("STAT ")?
            .split_once(' ')?;
        Some((name, value.trim_end().parse().ok()?))
    })
}

/// What the router remembers of one server.
#[derive(Debug, Default)]
struct Server {
    /// The last value of each counter, also of classes that the server no longer lists. `None` for a server that has
    /// joined and not answered yet.
    counts: Option<BTreeMap<CounterId, u64>>,
    pid: Option<u64>,
    /// The last reply that was counted, and the number of the newest question when it came.
    reply: Option<Bytes>,
    answered_at: u64,
    /// Whether a client has waited for it in vain, and it still owes the reply.
    is_overdue: bool,
}

/// One round of asking all servers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Question(u64);

/// The sums of one group, and the servers of the last question by their addresses.
#[derive(Debug)]
pub(crate) struct ServerSums {
    group: Group,
    sums: BTreeMap<CounterId, u64>,
    servers: BTreeMap<String, Server>,
    questions: u64,
}

impl ServerSums {
    pub(crate) const fn new(group: Group) -> Self {
        Self {
            group,
            sums: BTreeMap::new(),
            servers: BTreeMap::new(),
            questions: 0,
        }
    }

    /// Notes that these servers are being asked, and forgets all others.
    pub(crate) fn ask<'a>(&mut self, addresses: impl Iterator<Item = &'a str>) -> Question {
        let is_first = self.servers.is_empty() && self.sums.is_empty();
        let mut known = std::mem::take(&mut self.servers);
        let new = || Server {
            counts: is_first.then(BTreeMap::new),
            ..Server::default()
        };
        let server = |address: &str| {
            known
                .remove_entry(address)
                .unwrap_or_else(|| (address.to_owned(), new()))
        };
        self.servers = addresses.map(server).collect();
        self.questions += 1;
        Question(self.questions)
    }

    /// Counts a server's reply. `None` stands for an error.
    pub(crate) fn answer(&mut self, Question(question): Question, address: &str, reply: Option<&[u8]>) {
        let Some(server) = self.servers.get_mut(address) else {
            return;
        };
        server.is_overdue = false;
        // Of two questions that were on their way together, either may have the older figures.
        if question <= server.answered_at {
            return;
        }
        let Some(reply) = reply else {
            return;
        };
        let has_joined = server.counts.is_none();
        let counts = server.counts.get_or_insert_default();
        let pid = numbers(reply).find_map(|(name, value)| (name == "pid").then_some(value));
        if std::mem::replace(&mut server.pid, pid) != pid {
            counts.clear();
        }
        for (name, now) in numbers(reply) {
            if let Some(counter) = self.group.counter(name) {
                let before = counts.insert(counter, now);
                let before = before.unwrap_or(if has_joined { now } else { 0 });
                let sum = self.sums.entry(counter).or_default();
                *sum = sum.saturating_add(now.checked_sub(before).unwrap_or(now));
            }
        }
        server.reply = Some(Bytes::copy_from_slice(reply));
        server.answered_at = self.questions;
    }

    pub(crate) fn is_overdue(&self, address: &str) -> bool {
        self.servers.get(address).is_some_and(|server| server.is_overdue)
    }

    /// Stops waiting for a server until it has answered or failed. Returns its last reply.
    pub(crate) fn give_up(&mut self, address: &str) -> Option<Bytes> {
        let server = self.servers.get_mut(address)?;
        server.is_overdue = true;
        server.reply.clone()
    }

    /// The sum of the statistic `name`, if it is a counter that a server has reported.
    pub(crate) fn sum(&self, name: &str) -> Option<u64> {
        self.sums.get(&self.group.counter(name)?).copied()
    }
}

/// Who counts the stored items.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StoresBy {
    Servers,
    /// With replicas, memcached also counts each turn and each claim. So the router counts its clients' stores.
    Router,
}

/// The sums of all groups.
#[derive(Debug)]
pub struct OfServers {
    groups: [ServerSums; 3],
    total_items: u64,
    /// The last count of each [`StoresBy`].
    stores: [u64; 2],
}

impl Default for OfServers {
    fn default() -> Self {
        Self {
            groups: [Group::General, Group::Items, Group::Slabs].map(ServerSums::new),
            total_items: 0,
            stores: [0; 2],
        }
    }
}

impl OfServers {
    pub(crate) const fn of(&mut self, group: Group) -> &mut ServerSums {
        &mut self.groups[group as usize]
    }

    /// The statistic `total_items`. `of_clients` is the number of stores that this router has confirmed.
    pub(crate) fn total_items(&mut self, by: StoresBy, of_clients: u64) -> u64 {
        let of_servers = self.of(Group::General).sum("total_items").unwrap_or(0);
        let before = std::mem::replace(&mut self.stores, [of_servers, of_clients]);
        let more = self.stores[by as usize].saturating_sub(before[by as usize]);
        self.total_items = self.total_items.saturating_add(more);
        self.total_items
    }
}

#[cfg(test)]
mod tests {
    use super::{Group, OfServers, ServerSums, StoresBy};

    /// Asks the servers, which give these replies. An empty reply stands for an error.
    fn round(sums: &mut ServerSums, replies: &[(&str, &str)]) {
        let question = sums.ask(replies.iter().map(|(address, _)| *address));
        for (address, reply) in replies {
            let reply = Some(reply.as_bytes()).filter(|reply| !reply.is_empty());
            sums.answer(question, address, reply);
        }
    }

    #[test]
    fn a_sum_grows_by_what_was_counted_whatever_the_servers_do() {
        for (group, name) in [
            (Group::General, "evictions"),
            (Group::Items, "items:7:evicted"),
            (Group::Slabs, "7:get_hits"),
        ] {
            let mut sums = ServerSums::new(group);
            let said = |count: u64| format!("STAT {name} {count}\r\nEND\r\n");
            for (event, replies, sum) in [
                ("the start", vec![("a", said(100)), ("b", said(50))], 150),
                ("b hangs", vec![("a", said(101)), ("b", String::new())], 151),
                ("b is back", vec![("a", said(101)), ("b", said(52))], 153),
                (
                    "b lists nothing",
                    vec![("a", said(101)), ("b", "END\r\n".into())],
                    153,
                ),
                ("b lists it again", vec![("a", said(101)), ("b", said(52))], 153),
                ("a restarts", vec![("a", said(3)), ("b", said(52))], 156),
                ("b leaves", vec![("a", said(3))], 156),
                ("b joins", vec![("a", said(3)), ("b", said(9000))], 156),
                ("b counts", vec![("a", said(3)), ("b", said(9004))], 160),
                ("all leave", vec![], 160),
                ("a joins", vec![("a", said(3))], 160),
            ] {
                let replies = Vec::from_iter(replies.iter().map(|(address, reply)| (*address, &reply[..])));
                round(&mut sums, &replies);
                assert_eq!(sums.sum(name), Some(sum), "{name}: {event}");
            }
        }
    }

    #[test]
    fn a_new_process_counts_whole_and_figures_that_may_fall_have_no_sum() {
        let mut sums = ServerSums::new(Group::General);
        round(
            &mut sums,
            &[("a", "STAT pid 1\r\nSTAT evictions 5\r\nSTAT bytes 9\r\n")],
        );
        round(
            &mut sums,
            &[("a", "STAT pid 2\r\nSTAT evictions 7\r\nSTAT bytes 9\r\n")],
        );
        assert_eq!((sums.sum("evictions"), sums.sum("bytes")), (Some(12), None));
    }

    #[test]
    fn total_items_neither_falls_nor_leaps_when_copies_come_and_go() {
        let mut all = OfServers::default();
        let steps = [
            (StoresBy::Servers, 100, 10),
            (StoresBy::Router, 150, 20),
            (StoresBy::Servers, 153, 21),
        ];
        let totals = steps.map(|(by, of_servers, of_clients)| {
            round(
                all.of(Group::General),
                &[("a", &format!("STAT total_items {of_servers}\r\n"))],
            );
            all.total_items(by, of_clients)
        });
        assert_eq!(totals, [100, 110, 113]);
    }

    #[test]
    fn replies_that_overtake_each_other_are_no_restart() {
        for newer_first in [0, 1] {
            let mut sums = ServerSums::new(Group::General);
            let questions = [sums.ask(["a"].into_iter()), sums.ask(["a"].into_iter())];
            sums.answer(questions[newer_first], "a", Some(b"STAT evictions 1001\r\n"));
            sums.answer(questions[1 - newer_first], "a", Some(b"STAT evictions 1000\r\n"));
            round(&mut sums, &[("a", "STAT evictions 1002\r\n")]);
            assert_eq!(sums.sum("evictions"), Some(1002));
        }
    }

    #[test]
    fn a_server_is_overdue_until_it_answers_or_fails() {
        let mut sums = ServerSums::new(Group::General);
        round(&mut sums, &[("a", "STAT bytes 9\r\n")]);
        let question = sums.ask(["a"].into_iter());
        assert_eq!(sums.give_up("a").as_deref(), Some(&b"STAT bytes 9\r\n"[..]));
        assert!(sums.is_overdue("a"));
        sums.answer(question, "a", None);
        assert!(!sums.is_overdue("a"));
    }
}
