//! A test harness that runs a core without sockets, in virtual time.

use super::connections::{Command, Connections, Line};
use super::requests::Requests;
use super::{At, Core, Failure};
use crate::workload::arrival::Nanos;

pub(in crate::drive) struct TestDriver<C: Core> {
    pub(in crate::drive) core: C,
    pub(in crate::drive) connections: Connections<C::Ticket>,
}

impl<C: Core> TestDriver<C> {
    pub(in crate::drive) fn new(core: C, lines: usize) -> Self {
        let line = |_| Line {
            requests: Requests::default(),
            address: ([127, 0, 0, 1], 1).into(),
            up: true,
            socket: None,
            blocked: false,
            dirty: false,
            command: Command::Serve,
            waker: None,
            last_error: None,
        };
        let connections = Connections {
            lines: (0..lines).map(line).collect(),
            dirty: Vec::new(),
            rejected: Vec::new(),
        };
        Self { core, connections }
    }

    /// Runs the core and returns the bytes it sent on each connection.
    pub(in crate::drive) fn pump(&mut self, now: Nanos) -> Vec<Vec<u8>> {
        self.core.pump(now, &mut self.connections);
        for (line, ticket) in std::mem::take(&mut self.connections.rejected) {
            self.core.failed(At { now, line }, ticket, Failure::Disconnected);
        }
        let take = |line: &mut Line<C::Ticket>| {
            let bytes = line.requests.unsent().to_vec();
            line.requests.sent(bytes.len());
            line.dirty = false;
            bytes
        };
        self.connections.dirty.clear();
        self.connections.lines.iter_mut().map(take).collect()
    }

    /// Feeds reply bytes to a connection.
    pub(in crate::drive) fn hear(&mut self, line: usize, bytes: &[u8], now: Nanos) {
        let requests = &mut self.connections.lines[line].requests;
        requests.input().extend_from_slice(bytes);
        let heard = requests.read(&mut self.core, At { now, line });
        heard.expect("the fake server speaks the protocol");
    }

    /// Lets all open requests of a connection time out.
    pub(in crate::drive) fn time_out(&mut self, line: usize, now: Nanos) {
        let requests = &mut self.connections.lines[line].requests;
        requests.give_up(now, &mut self.core, At { now, line });
    }

    /// Simulates a connection that breaks and stays down.
    pub(in crate::drive) fn cut(&mut self, line: usize, now: Nanos) {
        self.connections.lines[line].up = false;
        self.connections.lines[line]
            .requests
            .reset(Failure::Disconnected, &mut self.core, At { now, line });
    }
}
