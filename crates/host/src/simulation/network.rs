//! Links between machines, and the bytes on their way. Connections keep their order, as TCP does.

use std::hash::Hash;
use std::task::Waker;
use std::time::Duration;

use super::machine_state::Machine;
use super::sockets::{End, Link, Segment, TrapState};
use super::world::{Event, World, with};

/// The simulated network splits one write in this many into two pieces.
const SPLIT_ONE_IN: usize = 32;

/// The direction of traffic on a simulated connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    ToServer,
    ToClient,
}

/// A handle to an open simulated connection, used to inject faults into it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connection(usize);

/// A pending network fault that triggers when a certain request is sent. Dropping this handle cancels the
/// fault.
#[derive(Debug)]
pub struct Trap(u64);

impl Trap {
    pub fn has_sprung(&self) -> bool {
        with(|world| !world.network.traps.contains_key(&self.0))
    }
}

impl Drop for Trap {
    fn drop(&mut self) {
        with(|world| world.network.traps.remove(&self.0));
    }
}

impl Machine {
    /// [Stalls](Connection::stick) the first connection on which this machine sends `pattern` to `server`,
    /// for the time `holds`.
    pub fn set_trap(self, server: Self, pattern: &str, holds: Duration) -> Trap {
        with(|world| {
            let number = world.next_serial();
            let way = (self, server);
            let pattern = pattern.into();
            let trap = TrapState { way, pattern, holds };
            world.network.traps.insert(number, trap);
            Trap(number)
        })
    }

    /// Sets the link from this machine to `other`. The way back is a link of its own.
    pub fn set_link(self, other: Self, link: Link) {
        with(|world| {
            let network = &mut world.network;
            network.links.insert((self, other), link);
            if link == Link::Refuses {
                for connection in [network.between(self, other), network.between(other, self)].concat() {
                    network.cut(connection);
                }
            }
            world.deliver_all();
        });
    }

    /// The connections that this machine has opened to `server`, oldest first.
    pub fn connections_to(self, server: Self) -> Vec<Connection> {
        with(|world| {
            let mut all = world.network.between(self, server);
            all.retain(|connection| world.network.connections[*connection][0].is_open);
            all.into_iter().map(Connection).collect()
        })
    }
}

impl Connection {
    const fn sender(self, direction: Direction) -> End {
        End(self.0, matches!(direction, Direction::ToClient) as usize)
    }

    /// Delays the connection's bytes for `time`, as a stalled proxy would. They are delivered even if the
    /// sender has given up.
    pub fn stick(self, direction: Direction, time: Duration) {
        with(|world| {
            let until = world.now + time;
            world.network.socket(self.sender(direction)).stuck_until = Some(until);
            world.schedule(until, Event::Deliver(self.0));
        });
    }

    /// Resets both ends of the connection when this many more bytes have arrived. `None` cancels the planned
    /// reset.
    pub fn cut_after(self, direction: Direction, bytes: Option<usize>) {
        with(|world| world.network.socket(self.sender(direction)).cut_after_bytes = bytes);
    }
}

impl World {
    pub(super) fn link(&self, from: Machine, to: Machine) -> Link {
        if !self.machines[from.0].has_power || !self.machines[to.0].has_power {
            return Link::Holds;
        }
        self.network.links.get(&(from, to)).copied().unwrap_or_default()
    }

    fn is_held(&self, sender: End) -> bool {
        let sockets = &self.network.connections[sender.0];
        let link = self.link(sockets[sender.1].machine, sockets[sender.other().1].machine);
        link.holds(sockets[sender.1].sent.front().map(|(_, segment)| segment))
    }

    /// How long the next bytes take from one machine to the other.
    pub(super) fn latency(&mut self, from: Machine, to: Machine) -> Duration {
        let usual = self.machines[from.0].dice.millis_up_to(self.setup.latency_max_ms);
        match self.link(from, to) {
            Link::Slow(more) => usual + more,
            Link::Open | Link::Holds | Link::Refuses | Link::HoldsOver(_) => usual,
        }
    }

    fn spring_trap(&mut self, end: End, bytes: &[u8]) {
        let way = [end, end.other()].map(|end| self.network.socket(end).machine);
        let is_hit = |_: &u64, trap: &mut TrapState| {
            trap.way == way.into() && bytes.windows(trap.pattern.len()).any(|part| part == trap.pattern)
        };
        let sprung = self.network.traps.extract_if(.., is_hit).next();
        if let Some((_, trap)) = sprung {
            let until = self.now + trap.holds;
            let stuck_until = &mut self.network.socket(end).stuck_until;
            *stuck_until = Some(until).max(*stuck_until);
            self.schedule(until, Event::Deliver(end.0));
        }
    }

    pub(super) fn write(&mut self, end: End, bytes: &[u8]) {
        self.spring_trap(end, bytes);
        let dice = &mut self.machines[self.network.socket(end).machine.0].dice;
        let first = if dice.one_in(SPLIT_ONE_IN) {
            dice.below(bytes.len())
        } else {
            0
        };
        let pieces = <[&[u8]; 2]>::from(bytes.split_at(first));
        for piece in pieces.into_iter().filter(|piece| !piece.is_empty()) {
            self.send(end, Segment::Bytes(piece.to_vec()));
        }
    }

    pub(super) fn send(&mut self, end: End, segment: Segment) {
        let [from, to] = [end, end.other()].map(|end| self.network.socket(end).machine);
        (self.elapsed(), end.0, &segment).hash(&mut self.network.traffic);
        if let Some(trace) = self.setup.trace {
            let [from, to] = [from, to].map(|machine| &self.machines[machine.0].name);
            let what = match &segment {
                Segment::Bytes(bytes) => bytes.escape_ascii().to_string(),
                other => format!("{other:?}"),
            };
            trace(&format!(
                "{:9.3} {from}>{to} #{} {what}",
                self.elapsed().as_secs_f64(),
                end.0
            ));
        }
        let due = self.now + self.latency(from, to);
        self.network.socket(end).sent.push_back((due, segment));
        if due > self.now {
            self.schedule(due, Event::Deliver(end.0));
        } else {
            self.deliver(end.0);
        }
    }

    /// Closes one end of a connection. If it is aborted or has unread bytes, it sends a reset and drops the
    /// bytes that it could not send yet.
    pub(super) fn close(&mut self, end: End, is_aborted: bool) {
        let is_held = self.is_held(end);
        let socket = self.network.socket(end);
        if !std::mem::take(&mut socket.is_open) || socket.is_reset {
            return;
        }
        let has_power = self.machines[socket.machine.0].has_power;
        if is_aborted || !has_power || !socket.received.is_empty() {
            if is_held && socket.stuck_until.is_none_or(|until| until <= self.now) {
                socket.sent.clear();
            }
            self.send(end, Segment::Reset);
        } else {
            self.send(end, Segment::Finish);
        }
    }

    pub(super) fn close_sockets(&mut self, machine: Machine) {
        self.network.listeners.retain(|(own, _), _| *own != machine);
        for connection in 0..self.network.connections.len() {
            for end in [End(connection, 0), End(connection, 1)] {
                let socket = self.network.socket(end);
                if socket.machine == machine && socket.is_open {
                    self.close(end, false);
                }
            }
        }
    }

    pub(super) fn deliver_all(&mut self) {
        (0..self.network.connections.len()).for_each(|connection| self.deliver(connection));
        self.network.connecting.drain(..).for_each(Waker::wake);
    }

    pub(super) fn deliver(&mut self, connection: usize) {
        for end in [End(connection, 0), End(connection, 1)] {
            while let Some(segment) = self.next_arrival(end) {
                self.receive(end.other(), segment);
            }
        }
    }

    fn next_arrival(&mut self, sender: End) -> Option<Segment> {
        let socket = self.network.socket(sender);
        let (due, _) = socket.sent.front()?;
        if socket.stuck_until.map_or(*due, |until| until.max(*due)) > self.now {
            return None;
        }
        let is_open = !self.is_held(sender);
        if !is_open {
            self.give_up_in_time(sender);
        }
        let (_, segment) = self.network.socket(sender).sent.pop_front_if(|_| is_open)?;
        Some(segment)
    }

    /// Drops the bytes that a link has held for too long, or comes back when it has.
    fn give_up_in_time(&mut self, sender: End) {
        let socket = self.network.socket(sender);
        let (Some(held_max), Some((due, _)), false) = (socket.held_max, socket.sent.front(), socket.is_reset)
        else {
            return;
        };
        let until = *due + held_max;
        if self.now < until {
            return self.schedule(until, Event::Deliver(sender.0));
        }
        socket.is_reset = true;
        socket.sent = [(until, Segment::Reset)].into();
        socket.wake();
    }

    fn receive(&mut self, end: End, mut segment: Segment) {
        let mut is_cut = false;
        if let (Segment::Bytes(bytes), Some(left)) = (
            &mut segment,
            &mut self.network.socket(end.other()).cut_after_bytes,
        ) {
            bytes.truncate(*left);
            *left -= bytes.len();
            is_cut = *left == 0;
        }
        let socket = self.network.socket(end);
        socket.wake();
        match segment {
            _ if socket.is_reset => {}
            Segment::Bytes(bytes) if socket.is_open => socket.received.extend(&bytes),
            Segment::Bytes(_) => {
                socket.is_reset = true;
                self.send(end, Segment::Reset);
            }
            Segment::Finish => socket.is_finished = true,
            Segment::Reset => socket.is_reset = true,
        }
        if is_cut {
            self.network.cut(end.0);
        }
    }
}
