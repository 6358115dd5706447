//! All clients of a real run, on the same connections: the look-aside client, and those of the named workloads.

use std::io::Write as _;

use bytes::BytesMut;
use client::{ReplyFormat, ReplyKind};
use placement::{Placement, PlacementError};

use super::io_driver::{At, Core, Failure, Item, Lines};
use super::lookaside::{self, Lookaside};
use super::site::{self, Command, Reply, Site, Verb, Wire};
use crate::fleet::Fleet;
use crate::workload::arrival::Nanos;

pub(crate) struct Clients {
    pub(crate) lookaside: Lookaside,
    pub(crate) site: Site,
    /// Without a router: the owner of a key, as a place in the list of the pool's nodes.
    placement: Option<(Placement, Vec<usize>)>,
    /// The number of commands that the site has sent.
    commands: u64,
    line: Vec<u8>,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Ticket {
    Lookaside(lookaside::Ticket),
    Site(site::Ticket),
}

impl Clients {
    pub(crate) fn new(lookaside: Lookaside, site: Site) -> Self {
        Self {
            lookaside,
            site,
            placement: None,
            commands: 0,
            line: Vec::new(),
        }
    }

    /// Lets the site place its keys on this pool, unless a router does that.
    pub(crate) fn follow(&mut self, fleet: &Fleet) -> Result<(), PlacementError> {
        if !self.lookaside.map().router {
            let nodes = fleet.members();
            self.placement = Some((Placement::new(&fleet.topology(&nodes))?, nodes));
        }
        Ok(())
    }
}

impl Core for Clients {
    type Ticket = Ticket;

    fn value(&mut self, at: At, ticket: Ticket, flags: u32, data: &[u8]) {
        match ticket {
            Ticket::Lookaside(ticket) => self.lookaside.value(at, ticket, flags, data),
            Ticket::Site(ticket) => self.site.on_reply(at.now, ticket, Reply::Value { flags, data }),
        }
    }

    fn miss(&mut self, at: At, ticket: Ticket) {
        match ticket {
            Ticket::Lookaside(ticket) => self.lookaside.miss(at, ticket),
            Ticket::Site(ticket) => self.site.on_reply(at.now, ticket, Reply::Miss),
        }
    }

    fn done(&mut self, at: At, ticket: Ticket, reply: ReplyKind) {
        match ticket {
            Ticket::Lookaside(ticket) => self.lookaside.done(at, ticket, reply),
            Ticket::Site(ticket) => self.site.on_reply(at.now, ticket, Reply::Done(reply)),
        }
    }

    fn failed(&mut self, at: At, ticket: Ticket, why: Failure) {
        match ticket {
            Ticket::Lookaside(ticket) => self.lookaside.failed(at, ticket, why),
            Ticket::Site(ticket) => self.site.on_reply(at.now, ticket, Reply::Failed(why)),
        }
    }

    fn number(&mut self, at: At, ticket: Ticket, number: u64) {
        match ticket {
            Ticket::Lookaside(ticket) => self.lookaside.number(at, ticket, number),
            Ticket::Site(ticket) => self.site.on_reply(at.now, ticket, Reply::Number(number)),
        }
    }

    fn won(&mut self, at: At, ticket: Ticket, cas: u64) {
        match ticket {
            Ticket::Lookaside(ticket) => self.lookaside.won(at, ticket, cas),
            Ticket::Site(_) => self.failed(at, ticket, Failure::Nonsense),
        }
    }

    fn lost(&mut self, at: At, ticket: Ticket) {
        match ticket {
            Ticket::Lookaside(ticket) => self.lookaside.lost(at, ticket),
            Ticket::Site(_) => self.failed(at, ticket, Failure::Nonsense),
        }
    }

    fn pump(&mut self, now: Nanos, lines: &mut impl Lines<Ticket>) {
        self.lookaside.pump(now, &mut OfLookaside(lines));
        if self.lookaside.is_running() {
            self.site.start(now);
        } else {
            self.site.stop();
        }
        let mut wire = OfSite {
            lines,
            lookaside: &self.lookaside,
            placement: self.placement.as_ref(),
            commands: &mut self.commands,
            line: &mut self.line,
        };
        self.site.pump(now, &mut wire);
    }

    fn next_wakeup(&self) -> Option<Nanos> {
        let times = [self.lookaside.next_wakeup(), self.site.next_wakeup()];
        times.into_iter().flatten().min()
    }

    fn wants_attention(&self) -> bool {
        self.lookaside.wants_attention()
    }
}

/// The connections as the site uses them. Each command takes any one, as behind a load balancer.
struct OfSite<'a, L> {
    lines: &'a mut L,
    lookaside: &'a Lookaside,
    placement: Option<&'a (Placement, Vec<usize>)>,
    commands: &'a mut u64,
    line: &'a mut Vec<u8>,
}

impl<L: Lines<Ticket>> Wire for OfSite<'_, L> {
    fn send(&mut self, command: Command<'_>, ticket: site::Ticket, now: Nanos) {
        let Command {
            verb,
            key,
            flags,
            ttl,
            value,
        } = command;
        let ticket = Ticket::Site(ticket);
        let target = self
            .placement
            .map_or(0, |(placement, nodes)| nodes[placement.owner(key)]);
        *self.commands += 1;
        let line = self.lookaside.line_to(target, *self.commands);
        let value_len = value.len();
        let name = key.escape_ascii();
        self.line.clear();
        let (written, expect) = match verb {
            Verb::Get => return self.lines.get(line, key, ticket, now),
            Verb::Delete => return self.lines.delete(line, key, ticket, now),
            Verb::Set => {
                let item = Item {
                    key,
                    flags,
                    exptime: ttl,
                    value_len,
                    lease: None,
                };
                return self
                    .lines
                    .set(line, &item, |out| out.extend_from_slice(value), ticket, now);
            }
            Verb::Add => {
                let value = value.escape_ascii();
                (
                    write!(self.line, "add {name} {flags} {ttl} {value_len}\r\n{value}"),
                    ReplyFormat::Store,
                )
            }
            Verb::Touch => (write!(self.line, "touch {name} {ttl}"), ReplyFormat::Touch),
            Verb::Incr => (write!(self.line, "incr {name} 1"), ReplyFormat::Arith),
        };
        written.expect("a Vec takes everything");
        self.lines.other(line, self.line, expect, ticket, now);
    }
}

/// The connections as the look-aside client uses them.
struct OfLookaside<'a, L>(&'a mut L);

impl<L: Lines<Ticket>> Lines<lookaside::Ticket> for OfLookaside<'_, L> {
    fn get(&mut self, line: usize, key: &[u8], ticket: lookaside::Ticket, now: Nanos) {
        self.0.get(line, key, Ticket::Lookaside(ticket), now);
    }

    fn get_or_lease(&mut self, line: usize, key: &[u8], lease: u32, ticket: lookaside::Ticket, now: Nanos) {
        self.0
            .get_or_lease(line, key, lease, Ticket::Lookaside(ticket), now);
    }

    fn multiget(
        &mut self,
        line: usize,
        mut keys: impl FnMut(&mut BytesMut) -> Option<lookaside::Ticket>,
        now: Nanos,
    ) {
        self.0.multiget(line, |out| keys(out).map(Ticket::Lookaside), now);
    }

    fn set(
        &mut self,
        line: usize,
        item: &Item<'_>,
        value: impl FnOnce(&mut BytesMut),
        ticket: lookaside::Ticket,
        now: Nanos,
    ) {
        self.0.set(line, item, value, Ticket::Lookaside(ticket), now);
    }

    fn delete(&mut self, line: usize, key: &[u8], ticket: lookaside::Ticket, now: Nanos) {
        self.0.delete(line, key, Ticket::Lookaside(ticket), now);
    }

    fn other(
        &mut self,
        line: usize,
        request: &[u8],
        expect: ReplyFormat,
        ticket: lookaside::Ticket,
        now: Nanos,
    ) {
        self.0
            .other(line, request, expect, Ticket::Lookaside(ticket), now);
    }
}
