//! Builds the look-aside client's requests and tickets, and picks their connections.

use super::ttl::draw;
use super::{Fate, KeyState, Kind, Lookaside, NO_TTL, Sight, Ticket};
use crate::drive::io_driver::{Item, Lines};
use crate::drive::source::{Op, Request};
use crate::measure::miss_reason::Home;
use crate::scenario::Fill;
use crate::workload::arrival::Nanos;
use crate::workload::seed::mix;

/// The parameters of a set or fill, apart from its key and value length.
pub(super) struct Store {
    pub kind: Kind,
    pub version: u32,
    pub settled: u32,
    pub intended: Nanos,
    pub lease: Option<u64>,
    /// The second of the trace from which the time to live counts.
    pub second: u32,
}

impl Lookaside {
    pub(super) fn issue(&mut self, intended: Nanos, now: Nanos, lines: &mut impl Lines<Ticket>) -> bool {
        let Some(request) = self.source.next() else {
            return false;
        };
        self.issued += 1;
        self.recorder.offered();
        self.note(&request);
        self.delete_expired(now, lines);
        self.keep_held(now, lines);
        match request.op {
            Op::Get if self.multiget > 1 => self.issue_multiget(request, intended, now, lines),
            Op::Get => {
                let ticket = self.get_ticket(request.key, intended, now);
                self.send_get(ticket, now, lines);
            }
            Op::Set => self.issue_set(request, intended, now, lines),
            Op::Delete => self.send_delete(request.key, intended, now, lines),
        }
        true
    }

    fn note(&mut self, request: &Request) {
        let fate = self.advance(request.at_ms);
        let lone = self.is_lone(request.key);
        if lone {
            self.saw(request.key, Sight::Absent, 0);
        }
        let state = &mut self.states[request.key as usize];
        if lone {
            // This key number is reused for keys that are requested only once. Incrementing its version gives
            // it a new key name.
            let version = state.version.wrapping_add(1);
            *state = KeyState {
                version,
                ..KeyState::default()
            };
        }
        state.value_len = request.value_len;
        state.ttl = request.ttl.unwrap_or(NO_TTL);
        state.fate = fate;
    }

    fn get_ticket(&mut self, key: u32, intended: Nanos, now: Nanos) -> Ticket {
        let get = self.recorder.totals().gets;
        self.recorder.count(|totals| totals.gets += 1);
        self.open += 1;
        let lone = self.is_lone(key);
        let second = self.trace_second();
        let state = &mut self.states[key as usize];
        state.gets = state.gets.saturating_add(1);
        Ticket {
            kind: Kind::Get,
            key,
            get,
            intended,
            sent: now,
            version: if lone {
                state.version
            } else {
                state.history.floor()
            },
            settled: 0,
            fills: state.fills,
            ttl: 0,
            home: Home::default(),
            second,
            fate: state.fate,
        }
    }

    pub(super) fn send_get(&mut self, ticket: Ticket, now: Nanos, lines: &mut impl Lines<Ticket>) {
        let line = self.line_of_get(ticket.key, ticket.get);
        self.name(ticket.key, ticket.version);
        match self.fill {
            Fill::Lease => lines.get_or_lease(line, &self.named, self.lease_seconds(), ticket, now),
            Fill::Lookaside | Fill::None => {
                lines.get(line, &self.named, ticket, now);
            }
        }
    }

    /// The lease outlasts the backing store timeout, so that a slow read does not cause a second fill.
    fn lease_seconds(&self) -> u32 {
        let seconds = self.timeout.div_ceil(1_000_000_000) + 1;
        u32::try_from(seconds).unwrap_or(u32::MAX)
    }

    fn issue_multiget(
        &mut self,
        first: Request,
        intended: Nanos,
        now: Nanos,
        lines: &mut impl Lines<Ticket>,
    ) {
        self.batch.clear();
        self.batch.push(first);
        while self.batch.len() < self.multiget
            && let Some(request) = self.source.next_if(|request| request.op == Op::Get)
        {
            if self.batch.iter().all(|other| other.key != request.key) {
                self.note(&request);
                self.batch.push(request);
            }
        }
        // Without a router, split the multiget so that each node is asked only for the keys it owns.
        let mut batch = std::mem::take(&mut self.batch);
        if !self.map.router {
            batch.sort_by_key(|request| self.map.owners[request.key as usize]);
        }
        let mut rest = &batch[..];
        while let Some(request) = rest.first() {
            let line = self.line_of_get(request.key, self.issued);
            let target = self.target_of(request.key);
            let together = rest
                .iter()
                .take_while(|other| self.target_of(other.key) == target)
                .count();
            let (part, others) = rest.split_at(together);
            rest = others;
            let mut keys = part.iter();
            lines.multiget(
                line,
                |out| {
                    let key = keys.next()?.key;
                    let ticket = self.get_ticket(key, intended, now);
                    self.name(key, ticket.version);
                    out.extend_from_slice(&self.named);
                    Some(ticket)
                },
                now,
            );
        }
        self.batch = batch;
    }

    fn issue_set(&mut self, request: Request, intended: Nanos, now: Nanos, lines: &mut impl Lines<Ticket>) {
        self.open += 1;
        let (version, settled) = self.begin_write(request.key);
        let store = Store {
            kind: Kind::Set,
            version,
            settled,
            intended,
            lease: None,
            second: self.trace_second(),
        };
        self.send_store(&store, request.key, request.value_len, now, lines);
    }

    /// Starts a write by incrementing the key's version in the backing store, which makes any cached value
    /// outdated.
    fn begin_write(&mut self, key: u32) -> (u32, u32) {
        let state = &mut self.states[key as usize];
        let settled = state.history.begins(state.version);
        state.version += 1;
        (state.version, settled)
    }

    pub(super) fn send_store(
        &mut self,
        store: &Store,
        key: u32,
        value_len: u32,
        now: Nanos,
        lines: &mut impl Lines<Ticket>,
    ) {
        let ttl = match self.states[key as usize].ttl {
            NO_TTL => draw(self.ttl.as_ref(), self.jitter, &mut self.random),
            given => given,
        };
        let (ttl, second) = self.lifetime(store, ttl);
        let version = store.version;
        let ticket = Ticket {
            kind: store.kind,
            key,
            get: 0,
            intended: store.intended,
            sent: now,
            version,
            settled: store.settled,
            fills: 0,
            ttl,
            home: self.map.home(key),
            second,
            fate: Fate::Open,
        };
        let line = self.line(key);
        let value_len = value_len as usize;
        self.name(key, version);
        let item = Item {
            key: &self.named,
            flags: self.codec.flags(u64::from(key), version, value_len),
            exptime: ttl,
            value_len,
            lease: store.lease,
        };
        lines.set(
            line,
            &item,
            |out| self.codec.write(out, u64::from(key), version, now, value_len),
            ticket,
            now,
        );
    }

    fn send_delete(&mut self, key: u32, intended: Nanos, now: Nanos, lines: &mut impl Lines<Ticket>) {
        self.open += 1;
        let (version, settled) = self.begin_write(key);
        let ticket = Ticket {
            kind: Kind::Delete,
            key,
            get: 0,
            intended,
            sent: now,
            version,
            settled,
            fills: 0,
            ttl: 0,
            home: self.map.home(key),
            second: 0,
            fate: Fate::Open,
        };
        let line = self.line(key);
        self.name(key, version);
        lines.delete(line, &self.named, ticket, now);
    }

    /// Whether the key number is reserved for keys that are requested only once.
    pub(super) fn is_lone(&self, key: u32) -> bool {
        key >= self.lone_from
    }

    /// Builds the key's name in `named`. A key that is requested only once gets its version as a suffix.
    pub(super) fn name(&mut self, key: u32, version: u32) {
        self.named.clear();
        self.named
            .extend_from_slice(self.keys.text(key, &mut self.scratch));
        if self.is_lone(key) {
            self.named.push(b':');
            self.named
                .extend_from_slice(itoa::Buffer::new().format(version).as_bytes());
        }
    }

    /// Spreads the requests over these connections to members.
    pub(crate) fn use_machines(&mut self, lines: Vec<usize>) {
        self.machine_lines = lines;
    }

    /// Picks the key's connection. All requests for a key use the same one, which keeps them in order.
    pub(super) fn line(&self, key: u32) -> usize {
        self.line_by(key, key.into())
    }

    /// The clients of all members read every key, so there the get with this number has a connection of its own choice.
    fn line_of_get(&self, key: u32, number: u64) -> usize {
        self.line_by(
            key,
            if self.machine_lines.is_empty() {
                key.into()
            } else {
                !number
            },
        )
    }

    fn line_by(&self, key: u32, choice: u64) -> usize {
        self.line_to(self.target_of(key), choice)
    }

    /// Picks a connection to a node, or to the routers if there are any. Their `target` is 0.
    pub(crate) fn line_to(&self, target: usize, choice: u64) -> usize {
        #[expect(
            clippy::cast_possible_truncation,
            reason = "a remainder below the number of lines"
        )]
        let place = |lines: usize| (mix(choice) % lines.max(1) as u64) as usize;
        let lines = &self.map.lines[target];
        match self.machine_lines.len() {
            0 => lines.start + place(lines.len()),
            count => self.machine_lines[place(count)],
        }
    }

    fn target_of(&self, key: u32) -> usize {
        if self.map.router {
            0
        } else {
            usize::from(self.map.owners[key as usize])
        }
    }
}
