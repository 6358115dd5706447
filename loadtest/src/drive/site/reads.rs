//! Look-aside reads and scans: a get, and a set after a miss.

use client::ReplyKind;

use super::{Client, Pattern, Reply, Ticket, Verb};
use crate::scenario::NamedWorkload;
use crate::workload::popularity::Popularity;

pub(super) enum Reads {
    ByPopularity(Popularity),
    /// A scan, which begins again after its last key.
    InOrder {
        next: u64,
    },
}

/// The Zipf distribution of a workload's keys.
pub(super) fn popularity(spec: &NamedWorkload, seed: u64) -> Popularity {
    Popularity::zipf(spec.keys, spec.alpha, seed).expect("the scenario has checked `keys` and `alpha`")
}

impl Reads {
    pub(super) fn by_popularity(spec: &NamedWorkload, seed: u64) -> Self {
        Self::ByPopularity(popularity(spec, seed))
    }
}

impl Pattern for Reads {
    fn begin(&mut self, client: &mut Client, mut ticket: Ticket) {
        ticket.key = match self {
            Self::ByPopularity(popularity) => popularity.draw(&mut client.random),
            Self::InOrder { next } => std::mem::replace(next, (*next + 1) % client.spec.keys),
        };
        client.send(Verb::Get, ticket);
    }

    fn on_reply(&mut self, client: &mut Client, ticket: Ticket, reply: Reply<'_>) {
        if ticket.verb == Verb::Get {
            client.read(&ticket, reply, 0);
        }
        match reply {
            Reply::Miss => client.send(Verb::Set, ticket),
            Reply::Value { .. } | Reply::Done(ReplyKind::Stored) => client.end(&ticket),
            _ => client.fail(&ticket, reply),
        }
    }
}
