//! Runs the workloads against a cache in memory that replies out of order, and that keeps its own count of the harm
//! that its faults do.

use std::collections::{BTreeMap, HashMap, HashSet};

use client::ReplyKind;
use rand::RngExt as _;

use super::{Command, Reply, Site, Ticket, Verb, Wire};
use crate::drive::io_driver::Failure;
use crate::measure::outcome::{Outcome, Span};
use crate::scenario::{Overrides, from_text};
use crate::workload::arrival::Nanos;
use crate::workload::seed::{Random, stream};

const MILLISECOND: Nanos = 1_000_000;

#[derive(Clone)]
struct Item {
    flags: u32,
    data: Vec<u8>,
    expiry: Nanos,
}

enum Answer {
    Value(Item),
    Other(Reply<'static>),
}

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    None,
    /// Loses all items after five seconds.
    Flushes,
    /// Acknowledges a set of an existing item, and keeps the old value.
    DropsUpdates,
    Damages,
    NeverAnswers,
}

struct Cache {
    fault: Fault,
    delay_max: Nanos,
    random: Random,
    items: HashMap<Vec<u8>, Item>,
    replies: BTreeMap<(Nanos, u64), (Ticket, Answer)>,
    commands: u64,
    /// The keys that a flush has removed.
    lost: HashSet<Vec<u8>>,
    /// By verb, the commands for such keys that found nothing.
    missing: HashMap<String, u64>,
    /// The successful increments and stores of such keys.
    succeeded: u64,
    added_again: u64,
}

impl Wire for Cache {
    fn send(&mut self, command: Command<'_>, ticket: Ticket, now: Nanos) {
        if self.fault == Fault::NeverAnswers {
            return;
        }
        let answer = self.apply(command, now);
        self.commands += 1;
        let at = now + self.random.random_range(0..=self.delay_max);
        self.replies.insert((at, self.commands), (ticket, answer));
    }
}

impl Cache {
    fn apply(&mut self, command: Command<'_>, now: Nanos) -> Answer {
        let key = command.key.to_vec();
        let expiry = match command.ttl {
            0 => Nanos::MAX,
            ttl => now + Nanos::from(ttl) * 1_000 * MILLISECOND,
        };
        let new = Item {
            flags: command.flags,
            data: command.value.to_vec(),
            expiry,
        };
        let was_lost = self.lost.contains(&key);
        let found = self.items.get_mut(&key).filter(|item| item.expiry > now);
        if found.is_none() && was_lost {
            *self.missing.entry(format!("{:?}", command.verb)).or_default() += 1;
        }
        let kind = match (command.verb, found) {
            (Verb::Get, Some(item)) => {
                let mut item = item.clone();
                item.data[40] ^= u8::from(self.fault == Fault::Damages);
                return Answer::Value(item);
            }
            (Verb::Get, None) => return Answer::Other(Reply::Miss),
            (Verb::Incr, Some(item)) => {
                let count = str::from_utf8(&item.data).unwrap().parse::<u64>().unwrap() + 1;
                item.data = count.to_string().into_bytes();
                self.succeeded += u64::from(was_lost);
                return Answer::Other(Reply::Number(count));
            }
            (Verb::Add, Some(_)) => ReplyKind::NotStored,
            (Verb::Set, Some(_)) if self.fault == Fault::DropsUpdates => ReplyKind::Stored,
            (Verb::Set | Verb::Add, _) => {
                self.added_again += u64::from(was_lost);
                self.items.insert(key, new);
                ReplyKind::Stored
            }
            (Verb::Touch, Some(item)) => {
                item.expiry = expiry;
                ReplyKind::Touched
            }
            (Verb::Delete, Some(_)) => {
                self.items.remove(&key);
                ReplyKind::Deleted
            }
            (Verb::Touch | Verb::Incr | Verb::Delete, None) => ReplyKind::NotFound,
        };
        Answer::Other(Reply::Done(kind))
    }
}

fn site(workload: &str) -> Site {
    let text = format!(
        "name = \"t\"\nworkload = {{}}\nload.max_in_flight = 500\nworkloads.w = {{ rate = 200, {workload} }}\n\
         phase = [{{ name = \"p\", kind = \"measure\", duration = \"1s\" }}]"
    );
    let mut site = Site::new(
        &from_text("t.toml", &text, &Overrides::default()).unwrap(),
        b"",
        0.0,
    );
    site.begin_phase("p", "measure");
    site.start(0);
    site
}

/// Runs a workload for ten seconds. Replies take up to `delay_max` milliseconds.
fn run(workload: &str, fault: Fault, delay_max: Nanos) -> (Span, Cache) {
    let mut site = site(workload);
    let mut cache = Cache {
        fault,
        delay_max: delay_max * MILLISECOND,
        random: stream(1, "cache", 0),
        items: HashMap::new(),
        replies: BTreeMap::new(),
        commands: 0,
        lost: HashSet::new(),
        missing: HashMap::new(),
        succeeded: 0,
        added_again: 0,
    };
    for now in (0..12_000).map(|step| step * MILLISECOND) {
        if now == 10_000 * MILLISECOND {
            site.stop();
        }
        if fault == Fault::Flushes && now == 5_000 * MILLISECOND {
            cache.lost.extend(cache.items.drain().map(|(key, _)| key));
        }
        site.pump(now, &mut cache);
        while let Some(entry) = cache.replies.first_entry().filter(|entry| entry.key().0 <= now) {
            match entry.remove() {
                (ticket, Answer::Value(Item { flags, data, .. })) => {
                    site.on_reply(now, ticket, Reply::Value { flags, data: &data });
                }
                (ticket, Answer::Other(reply)) => site.on_reply(now, ticket, reply),
            }
            site.pump(now, &mut cache);
        }
    }
    (figures(&site), cache)
}

fn figures(site: &Site) -> Span {
    let mut outcome = Outcome::default();
    site.report(&mut outcome);
    outcome.measured.workloads.remove(0).run
}

#[test]
fn a_correct_cache_gets_no_blame_for_slow_replies_or_expiry() {
    for workload in [
        "kind = \"sessions\", keys = 20, touch = 0.3, read_only = 0.3",
        "kind = \"sessions\", keys = 400, ttl = \"3s\", touch = 0.3, read_only = 0.3",
        "kind = \"locks\", keys = 5",
        "kind = \"locks\", keys = 5, ttl = \"3s\", hold = \"2900ms\"",
        "kind = \"rate_limit\", keys = 5, window = \"1s\"",
    ] {
        let (Span { totals, checks, .. }, _) = run(workload, Fault::None, 30);
        let faults = checks.logouts + checks.second_holders + checks.lost_locks + checks.wrong_counts;
        assert_eq!(
            faults + totals.stale_reads + totals.mismatches,
            0,
            "{workload}: {checks:?}"
        );
        assert!(
            checks.visits + checks.refused_locks + checks.counts > 100,
            "{workload}: {checks:?}"
        );
        assert!(
            totals.done == totals.offered && totals.offered.abs_diff(2_000) < 200,
            "{workload}: {totals:?}"
        );
    }
}

#[test]
fn each_read_of_a_lost_session_is_one_logout() {
    let (span, cache) = run("kind = \"sessions\", keys = 50", Fault::Flushes, 0);
    assert!((35..=50).contains(&span.checks.logouts), "{:?}", span.checks);
    assert_eq!(span.checks.logouts, cache.missing["Get"]);
}

#[test]
fn each_lock_that_is_granted_again_after_its_loss_has_a_second_holder() {
    // All five locks are held from the start to the end.
    let (span, cache) = run("kind = \"locks\", keys = 5, hold = \"20s\"", Fault::Flushes, 0);
    assert_eq!((span.checks.second_holders, cache.added_again), (5, 5));
    let (span, cache) = run(
        "kind = \"locks\", keys = 100_000, hold = \"100ms\"",
        Fault::Flushes,
        0,
    );
    assert_eq!(span.checks.lost_locks, cache.missing["Delete"]);
}

#[test]
fn each_count_of_a_lost_counter_is_wrong_until_its_window_ends() {
    let (span, cache) = run(
        "kind = \"rate_limit\", keys = 50, window = \"7s\"",
        Fault::Flushes,
        0,
    );
    assert!(span.checks.wrong_counts > 300, "{:?}", span.checks);
    assert_eq!(span.checks.wrong_counts, cache.added_again + cache.succeeded);
}

#[test]
fn stale_sessions_and_damaged_values_are_counted() {
    let (span, _) = run(
        "kind = \"sessions\", keys = 1, visit = 1e6",
        Fault::DropsUpdates,
        0,
    );
    // The first request creates the session, and reads it before any update.
    assert_eq!(span.totals.stale_reads, span.totals.offered - 1);
    let (span, _) = run("kind = \"scan\", keys = 300", Fault::Damages, 0);
    assert_eq!(
        (span.totals.misses, span.totals.mismatches),
        (300, span.totals.offered - 300)
    );
}

#[test]
fn each_request_ends_although_the_cache_returns_no_session() {
    let (span, _) = run("kind = \"sessions\", keys = 5", Fault::Damages, 0);
    assert_eq!(
        (span.totals.done, span.checks.logouts),
        (span.totals.offered, span.totals.offered)
    );
}

#[test]
fn requests_beyond_the_limit_in_flight_are_dropped() {
    let (span, _) = run("kind = \"sessions\", keys = 3", Fault::NeverAnswers, 0);
    assert_eq!(span.totals.dropped, span.totals.offered - 500);
}

#[test]
fn a_session_that_cannot_be_read_is_a_logout_and_a_failed_request() {
    struct Last(Option<Ticket>);
    impl Wire for Last {
        fn send(&mut self, _: Command<'_>, ticket: Ticket, _: Nanos) {
            self.0 = Some(ticket);
        }
    }
    let mut site = site("kind = \"sessions\", keys = 1");
    let mut last = Last(None);
    for reply in [Reply::Done(ReplyKind::Stored), Reply::Failed(Failure::Timeout)] {
        site.pump(100 * MILLISECOND, &mut last);
        site.on_reply(100 * MILLISECOND, last.0.unwrap(), reply);
    }
    let span = figures(&site);
    assert_eq!(
        (span.checks.logouts, span.checks.visits, span.totals.timeouts),
        (1, 1, 1)
    );
}
