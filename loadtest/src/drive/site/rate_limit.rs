//! A rate limit with fixed windows: `incr` on a key for each client and window, and `add` if that is missing.
//!
//! A count must exceed the number of increments that were acknowledged before its request began, and cannot exceed the
//! number of requests that have begun. That holds in whichever order the cache applies concurrent requests.

use client::ReplyKind;

use super::client::SECOND;
use super::reads::popularity;
use super::{Client, Pattern, Reply, Ticket, Verb};
use crate::drive::io_driver::nanos;
use crate::scenario::NamedWorkload;
use crate::workload::arrival::Nanos;
use crate::workload::popularity::Popularity;

/// A counter outlives its window by this time, for the requests that wait.
const LATE: Nanos = 60 * SECOND;
/// A request fails if `incr` finds no counter and `add` finds one, this many times in a row.
const CREATIONS_MAX: u8 = 2;

pub(super) struct RateLimit {
    popularity: Popularity,
    /// The counters of two windows for each client. A key's place is its number modulo their count.
    counters: Vec<Counter>,
}

#[derive(Clone, Copy, Default)]
struct Counter {
    key: u64,
    begun: u64,
    acknowledged: u64,
}

impl RateLimit {
    pub(super) fn new(spec: &NamedWorkload, seed: u64) -> Self {
        Self {
            popularity: popularity(spec, seed),
            counters: (0..2 * spec.keys).map(|_| Counter::default()).collect(),
        }
    }

    fn place_of(&mut self, key: u64) -> &mut Counter {
        let place = usize::try_from(key % self.counters.len() as u64).expect("below a length");
        &mut self.counters[place]
    }

    fn on_count(&mut self, client: &mut Client, ticket: &Ticket, count: u64) {
        let counter = self.place_of(ticket.key);
        if counter.key == ticket.key && client.now < ticket.expiry {
            counter.acknowledged += 1;
            let is_wrong = !(ticket.least..=counter.begun).contains(&count);
            client.tally.check(|checks| {
                checks.counts += 1;
                checks.wrong_counts += u64::from(is_wrong);
            });
        }
        client.end(ticket);
    }
}

impl Pattern for RateLimit {
    fn begin(&mut self, client: &mut Client, mut ticket: Ticket) {
        let length = nanos(client.spec.window.0);
        let window = ticket.intended / length;
        let key = window * client.spec.keys + self.popularity.draw(&mut client.random);
        let counter = self.place_of(key);
        if counter.key != key {
            *counter = Counter {
                key,
                ..Counter::default()
            };
        }
        counter.begun += 1;
        ticket.key = key;
        ticket.least = counter.acknowledged + 1;
        // Jitter takes at most half of a TTL.
        ticket.ttl = u32::try_from(2 * (length + LATE) / SECOND).expect("a window has at most a day");
        ticket.expiry = window * length + length + LATE - 2 * SECOND;
        client.send(Verb::Incr, ticket);
    }

    fn on_reply(&mut self, client: &mut Client, mut ticket: Ticket, reply: Reply<'_>) {
        match reply {
            Reply::Number(count) => self.on_count(client, &ticket, count),
            Reply::Done(ReplyKind::Stored) => self.on_count(client, &ticket, 1),
            Reply::Done(ReplyKind::NotFound) if ticket.creations < CREATIONS_MAX => {
                ticket.creations += 1;
                client.send(Verb::Add, ticket);
            }
            Reply::Done(ReplyKind::NotStored) => client.send(Verb::Incr, ticket),
            _ => client.fail(&ticket, reply),
        }
    }
}
