//! Locks: `add` takes one, and `delete` releases it after `hold`. A client that finds it taken gives up.

use client::ReplyKind;
use rand::RngExt as _;

use super::{Client, Pattern, Reply, Ticket, Verb};
use crate::drive::io_driver::nanos;
use crate::scenario::NamedWorkload;
use crate::workload::arrival::Nanos;

pub(super) struct Locks {
    /// For each lock, the time until which a holder has certainly neither released it nor lost it to its TTL.
    held_until: Vec<Nanos>,
}

impl Locks {
    pub(super) fn new(spec: &NamedWorkload) -> Self {
        Self {
            held_until: (0..spec.keys).map(|_| 0).collect(),
        }
    }

    fn on_granted(&mut self, client: &mut Client, mut ticket: Ticket) {
        let held_until = &mut self.held_until[usize::try_from(ticket.key).expect("at most a million locks")];
        let expiry = client.expiry(&ticket);
        // A reply that comes after the TTL says nothing about who holds the lock now.
        let is_second = client.now < expiry.min(*held_until);
        client.tally.check(|checks| {
            checks.granted_locks += 1;
            checks.second_holders += u64::from(is_second);
        });
        let release = client.now + nanos(client.spec.hold.0);
        *held_until = release.min(expiry).max(*held_until);
        if release < expiry {
            ticket.expiry = expiry;
            client.send_after_hold(Verb::Delete, ticket);
        } else {
            // A late delete could release the lock of the next holder.
            client.end(&ticket);
        }
    }
}

impl Pattern for Locks {
    fn begin(&mut self, client: &mut Client, mut ticket: Ticket) {
        ticket.key = client.random.random_range(0..client.spec.keys);
        client.send(Verb::Add, ticket);
    }

    fn on_reply(&mut self, client: &mut Client, ticket: Ticket, reply: Reply<'_>) {
        match reply {
            Reply::Done(ReplyKind::Stored) => return self.on_granted(client, ticket),
            Reply::Done(ReplyKind::NotStored) => client.tally.check(|checks| checks.refused_locks += 1),
            Reply::Done(ReplyKind::Deleted) => {}
            Reply::Done(ReplyKind::NotFound) => {
                let is_lost = client.now < ticket.expiry;
                client
                    .tally
                    .check(|checks| checks.lost_locks += u64::from(is_lost));
            }
            _ => return client.fail(&ticket, reply),
        }
        client.end(&ticket);
    }
}
