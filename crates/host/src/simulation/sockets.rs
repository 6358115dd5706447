//! The state of the simulated network: links, listeners and the ends of connections.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hasher};
use std::task::Waker;
use std::time::{Duration, Instant};

use super::machine_state::Machine;

/// What happens to the bytes that one machine sends to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Link {
    #[default]
    Open,
    /// The bytes arrive with this extra delay.
    Slow(Duration),
    /// The bytes wait at the sender until the link opens again.
    Holds,
    /// Connections between the two machines are reset, and new ones are refused.
    Refuses,
    /// A write of more than so many bytes waits at the sender, with all that follows it on its connection. Connections
    /// still open, as on a path with a wrong MTU.
    HoldsOver(usize),
}

impl Link {
    /// Whether a connection's bytes wait, if `next` is the first segment that has not arrived.
    pub(super) fn holds(self, next: Option<&Segment>) -> bool {
        match self {
            Self::Holds => true,
            Self::HoldsOver(bytes_max) => {
                matches!(next, Some(Segment::Bytes(bytes)) if bytes.len() > bytes_max)
            }
            Self::Open | Self::Slow(_) | Self::Refuses => false,
        }
    }
}

/// One end of a connection: its number, and 0 for the client or 1 for the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct End(pub(super) usize, pub(super) usize);

impl End {
    pub(super) const fn other(self) -> Self {
        Self(self.0, 1 - self.1)
    }
}

#[derive(Debug, Hash)]
pub(super) enum Segment {
    Bytes(Vec<u8>),
    Finish,
    Reset,
}

/// The state of one end of a simulated TCP connection.
pub(super) struct Socket {
    pub(super) machine: Machine,
    pub(super) is_open: bool,
    pub(super) received: VecDeque<u8>,
    pub(super) is_finished: bool,
    pub(super) is_reset: bool,
    pub(super) reader: Option<Waker>,
    /// The segments that this socket has sent and that are still in transit, each with its earliest arrival
    /// time.
    pub(super) sent: VecDeque<(Instant, Segment)>,
    pub(super) stuck_until: Option<Instant>,
    pub(super) cut_after_bytes: Option<usize>,
    /// `TCP_USER_TIMEOUT`: the connection fails when a link has held its bytes for this long.
    pub(super) held_max: Option<Duration>,
}

impl Socket {
    pub(super) const fn new(machine: Machine) -> Self {
        Self {
            machine,
            is_open: true,
            received: VecDeque::new(),
            is_finished: false,
            is_reset: false,
            reader: None,
            sent: VecDeque::new(),
            stuck_until: None,
            cut_after_bytes: None,
            held_max: None,
        }
    }

    pub(super) fn wake(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

/// The connections that a listener has not accepted yet.
#[derive(Default)]
pub(super) struct Backlog {
    pub(super) waiting: VecDeque<End>,
    pub(super) acceptor: Option<Waker>,
}

/// A pending fault that stalls a connection when one machine first sends certain bytes to another.
pub(super) struct TrapState {
    pub(super) way: (Machine, Machine),
    pub(super) pattern: Vec<u8>,
    pub(super) holds: Duration,
}

#[derive(Default)]
pub(super) struct Network {
    /// The faults that still wait for their byte pattern to be sent, by id.
    pub(super) traps: BTreeMap<u64, TrapState>,
    pub(super) connections: Vec<[Socket; 2]>,
    pub(super) listeners: BTreeMap<(Machine, u16), Backlog>,
    /// Tasks whose connect waits until a blocked network link opens again.
    pub(super) connecting: Vec<Waker>,
    pub(super) links: BTreeMap<(Machine, Machine), Link>,
    pub(super) traffic: DefaultHasher,
}

impl Network {
    pub(super) fn fingerprint(&self) -> u64 {
        self.traffic.finish()
    }

    pub(super) fn socket(&mut self, end: End) -> &mut Socket {
        &mut self.connections[end.0][end.1]
    }

    pub(super) fn between(&self, client: Machine, server: Machine) -> Vec<usize> {
        let is_it = |number: &usize| {
            let [near, far] = &self.connections[*number];
            (near.machine, far.machine) == (client, server) && (near.is_open || far.is_open)
        };
        (0..self.connections.len()).filter(is_it).collect()
    }

    pub(super) fn cut(&mut self, connection: usize) {
        for socket in &mut self.connections[connection] {
            socket.sent.clear();
            socket.is_reset = true;
            socket.wake();
        }
    }
}
