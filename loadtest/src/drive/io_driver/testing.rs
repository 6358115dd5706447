//! A test harness that runs a core without sockets, in virtual time.

use super::connections::{Line, Orders, Wires};
use super::requests::Requests;
use super::{At, Core, Failure};
use crate::workload::arrival::Nanos;

pub(in crate::drive) struct Bench<C: Core> {
    pub(in crate::drive) core: C,
    pub(in crate::drive) wires: Wires<C::Ticket>,
}

impl<C: Core> Bench<C> {
    pub(in crate::drive) fn new(core: C, lines: usize) -> Self {
        let line = |_| Line {
            requests: Requests::default(),
            address: ([127, 0, 0, 1], 1).into(),
            up: true,
            socket: None,
            blocked: false,
            dirty: false,
            orders: Orders::Serve,
            waker: None,
            last_error: None,
        };
        let wires = Wires {
            lines: (0..lines).map(line).collect(),
            dirty: Vec::new(),
            rejected: Vec::new(),
        };
        Self { core, wires }
    }

    /// Runs the core and returns the bytes it sent on each connection.
    pub(in crate::drive) fn pump(&mut self, now: Nanos) -> Vec<Vec<u8>> {
        self.core.pump(now, &mut self.wires);
        for (line, ticket) in std::mem::take(&mut self.wires.rejected) {
            self.core.failed(At { now, line }, ticket, Failure::Disconnected);
        }
        let take = |line: &mut Line<C::Ticket>| {
            let bytes = line.requests.unsent().to_vec();
            line.requests.sent(bytes.len());
            line.dirty = false;
            bytes
        };
        self.wires.dirty.clear();
        self.wires.lines.iter_mut().map(take).collect()
    }

    /// Feeds reply bytes to a connection.
    pub(in crate::drive) fn hear(&mut self, line: usize, bytes: &[u8], now: Nanos) {
        let requests = &mut self.wires.lines[line].requests;
        requests.input().extend_from_slice(bytes);
        let heard = requests.read(&mut self.core, At { now, line });
        heard.expect("the fake server speaks the protocol");
    }

    /// Simulates a connection that breaks and stays down.
    pub(in crate::drive) fn cut(&mut self, line: usize, now: Nanos) {
        self.wires.lines[line].up = false;
        self.wires.lines[line]
            .requests
            .reset(Failure::Disconnected, &mut self.core, At { now, line });
    }
}
