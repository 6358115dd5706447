//! One task that serves all TCP connections of a worker but those of TLS clients, in rounds.
//!
//! ```text
//! connections that were woken ─▶ receive for all ─▶ execute each one's requests ─▶ send for all
//! ```
//!
//! With io_uring, a round needs two system calls instead of two for each connection. A connection that has anything
//! else to do, such as a large value or unsent replies, reads and writes by itself. So does each one without io_uring.

use std::future::{Future, poll_fn};
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use arrayvec::ArrayVec;
use parking_lot::Mutex;
use socket_ring::{Ring, TRANSFERS_MAX};

use super::connection::{self, Connection, ConnectionEnd, ROUND_READ_BYTES};
use super::wire::Wire;
use crate::clients::Client;
use crate::node::Node;

/// A connection's registration with its worker. It is dropped after the socket, however the connection ends.
pub(super) trait Registration: Send {
    fn client(&self) -> &Arc<Client>;

    /// Reports why the connection ended. It is not called if the node closes the connection from outside.
    fn leave(&self, end: &ConnectionEnd);
}

/// The new and the woken connections that wait for the worker's next round of reads and writes.
#[derive(Default)]
pub(super) struct Agenda(Mutex<Waiting>);

#[derive(Default)]
struct Waiting {
    arrived: Vec<(Wire, Box<dyn Registration>)>,
    woken: Vec<Arc<SeatWaker>>,
    /// The waker of the task that serves the connections, while that task is idle.
    task: Option<Waker>,
}

impl Agenda {
    /// Adds a new connection.
    pub(super) fn admit(&self, stream: Wire, registration: Box<dyn Registration>) {
        self.add(|waiting| waiting.arrived.push((stream, registration)));
    }

    #[inline(always)]
    fn add(&self, add: impl FnOnce(&mut Waiting)) {
        let task = {
            let mut waiting = self.0.lock();
            add(&mut waiting);
            waiting.task.take()
        };
        if let Some(task) = task {
            task.wake();
        }
    }

    fn is_empty(&self) -> bool {
        let waiting = self.0.lock();
        waiting.woken.is_empty() && waiting.arrived.is_empty()
    }

    /// Moves the new and the woken connections into the empty `taken`. If there are none, stores the waker of
    /// `task`.
    fn poll_take(&self, task: &Context<'_>, taken: &mut Waiting) -> Poll<()> {
        let mut waiting = self.0.lock();
        if waiting.woken.is_empty() && waiting.arrived.is_empty() {
            waiting.task = Some(task.waker().clone());
            return Poll::Pending;
        }
        std::mem::swap(&mut *waiting, taken);
        Poll::Ready(())
    }
}

/// The waker of one connection. It queues the connection for the next round of I/O, at most once.
struct SeatWaker {
    agenda: Arc<Agenda>,
    seat: usize,
    is_woken: AtomicBool,
    /// Whether the connection is to be closed.
    is_ended: AtomicBool,
}

impl Wake for SeatWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    #[inline]
    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_woken.swap(true, Ordering::AcqRel) {
            self.agenda.add(|waiting| waiting.woken.push(Arc::clone(self)));
        }
    }
}

struct Seat<'n> {
    connection: Connection<'n, Wire>,
    registration: Box<dyn Registration>,
    own: Arc<SeatWaker>,
    /// The `own` field converted to a `Waker`.
    waker: Waker,
}

impl Drop for Seat<'_> {
    fn drop(&mut self) {
        // Mark the closed connection as already woken, so that a late wake-up does not queue it again.
        self.own.is_woken.store(true, Ordering::Release);
    }
}

/// The table of a worker's connections. A connection's index in it is called its seat.
#[derive(Default)]
struct Seats<'n> {
    seats: Vec<Option<Box<Seat<'n>>>>,
    free: Vec<usize>,
}

impl<'n> Seats<'n> {
    #[inline]
    fn get(&self, number: usize) -> Option<&Seat<'n>> {
        self.seats.get(number)?.as_deref()
    }

    #[inline]
    fn socket(&self, number: usize) -> BorrowedFd<'_> {
        let seat = self.get(number).expect("a round has only taken seats");
        seat.connection.socket().as_fd()
    }

    fn close(&mut self, number: usize) {
        if self.seats[number].take().is_some() {
            self.free.push(number);
        }
    }

    /// Runs `step` on one connection, and closes the connection if it ends. A panic closes only this
    /// connection.
    #[inline]
    fn run(
        &mut self,
        number: usize,
        step: impl FnOnce(&mut Connection<'n, Wire>, &mut Context<'_>) -> Poll<ConnectionEnd>,
    ) {
        let Some(seat) = &mut self.seats[number] else {
            return;
        };
        let mut task = Context::from_waker(&seat.waker);
        match catch_unwind(AssertUnwindSafe(|| step(&mut seat.connection, &mut task))) {
            Ok(Poll::Pending) => return,
            Ok(Poll::Ready(end)) => seat.registration.leave(&end),
            Err(_logged_already) => {}
        }
        self.close(number);
    }

    /// Handles a batched read that returned no bytes. An error closes the connection. Otherwise the
    /// connection reads for itself, which detects the end of the stream.
    #[cold]
    fn note_no_input(&mut self, number: usize, read: io::Result<usize>) {
        match read {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => {
                self.run(number, |_connection, _task| {
                    Poll::Ready(ConnectionEnd::Broken(error))
                });
            }
            _nothing => self.poll(number),
        }
    }

    fn poll(&mut self, number: usize) {
        self.run(number, |connection, task| Pin::new(connection).poll(task));
    }
}

/// The distance in bytes between the buffers of a batched read. The extra cache line keeps the buffers from
/// competing for the same sets of the CPU's cache.
const ROOM_BYTES: usize = ROUND_READ_BYTES + 64;

/// The state of the task that serves all TCP connections of a worker but those of TLS clients, in batches called rounds.
pub(super) struct Rounds<'n> {
    node: &'n Node,
    worker: usize,
    agenda: Arc<Agenda>,
    seats: Seats<'n>,
    ring: Option<Ring>,
    rooms: Vec<u8>,
    replies: Vec<u8>,
    /// The connections that have replies in the current batch: each one's index, and its byte range in
    /// `replies`.
    answered: Vec<(usize, Range<usize>)>,
}

impl<'n> Rounds<'n> {
    pub(super) fn new(node: &'n Node, worker: usize, agenda: Arc<Agenda>, ring: Option<Ring>) -> Self {
        Self {
            node,
            worker,
            agenda,
            seats: Seats::default(),
            ring,
            rooms: Vec::new(),
            replies: Vec::new(),
            answered: Vec::new(),
        }
    }

    /// Serves the connections. It never ends.
    pub(super) async fn run(mut self) {
        let mut taken = Waiting::default();
        // Turn off tokio's cooperative budget, which is meant for a task with one socket. Each connection
        // limits its own work per turn.
        tokio::task::coop::unconstrained(async {
            loop {
                poll_fn(|task| self.agenda.poll_take(task, &mut taken)).await;
                self.serve(&mut taken);
                if !self.agenda.is_empty() {
                    // Busy connections go on only after the runtime has looked at all other sockets.
                    tokio::task::yield_now().await;
                }
            }
        })
        .await;
    }

    fn serve(&mut self, taken: &mut Waiting) {
        for (stream, registration) in taken.arrived.drain(..) {
            self.seat(stream, registration);
        }
        let mut round = ArrayVec::<usize, TRANSFERS_MAX>::new();
        for woken in taken.woken.drain(..) {
            // Skip the wake-up of a closed connection. A new connection may have reused its index.
            let Some(seat) = self
                .seats
                .get(woken.seat)
                .filter(|seat| Arc::ptr_eq(&seat.own, &woken))
            else {
                continue;
            };
            woken.is_woken.swap(false, Ordering::AcqRel);
            if woken.is_ended.load(Ordering::Acquire) {
                self.seats.close(woken.seat);
            } else if self.ring.is_some() && seat.connection.awaits_short_requests() {
                round.push(woken.seat);
                if round.is_full() {
                    self.round(&round);
                    round.clear();
                }
            } else {
                self.seats.poll(woken.seat);
            }
        }
        self.round(&round);
    }

    fn seat(&mut self, stream: Wire, registration: Box<dyn Registration>) {
        let Seats { seats, free } = &mut self.seats;
        let number = free.pop().unwrap_or_else(|| {
            seats.push(None);
            seats.len() - 1
        });
        let own = Arc::new(SeatWaker {
            agenda: Arc::clone(&self.agenda),
            seat: number,
            is_woken: AtomicBool::new(false),
            is_ended: AtomicBool::new(false),
        });
        let client = registration.client();
        let to_end = Arc::clone(&own);
        let end = move || {
            to_end.is_ended.store(true, Ordering::Release);
            to_end.wake_by_ref();
        };
        let clients = &self.node.workers[self.worker].clients;
        client.set_slot(clients.insert(Arc::clone(client), Box::new(end)));
        seats[number] = Some(Box::new(Seat {
            connection: connection::serve(stream, self.node, self.worker, client),
            registration,
            waker: Waker::from(Arc::clone(&own)),
            own,
        }));
        self.seats.poll(number);
    }

    /// Serves a batch of connections that wait for requests: reads from all, executes the requests, and sends
    /// all replies.
    ///
    /// This must not be async. If tokio polled the sockets between the read and the clearing of their
    /// readiness flags, input that arrived in between would never wake its connection.
    fn round(&mut self, numbers: &[usize]) {
        let Self {
            seats,
            rooms,
            replies,
            answered,
            ..
        } = self;
        let (Some(ring), [_, _, ..]) = (&mut self.ring, numbers) else {
            return numbers.iter().for_each(|number| seats.poll(*number));
        };
        if rooms.len() < numbers.len() * ROOM_BYTES {
            rooms.resize(numbers.len() * ROOM_BYTES, 0);
        }
        let (rooms, _nothing) = rooms.as_chunks_mut::<ROOM_BYTES>();
        let reads = numbers.iter().zip(&mut *rooms);
        let reads = reads.map(|(number, room)| (seats.socket(*number), &mut room[..ROUND_READ_BYTES]));
        let mut transfers = ArrayVec::<_, TRANSFERS_MAX>::new();
        transfers.extend(reads);
        let received = ring.receive(&mut transfers);
        drop(transfers);

        self.node.read_clock();
        replies.clear();
        answered.clear();
        for (index, &number) in numbers.iter().enumerate() {
            let start = replies.len();
            if let Some(bytes @ 1..) = received.bytes(index) {
                let input = &rooms[index][..bytes];
                seats.run(number, |connection, task| {
                    connection.serve_received(task, input, replies)
                });
            } else {
                seats.note_no_input(number, received.of(index));
            }
            if replies.len() > start && seats.get(number).is_some() {
                answered.push((number, start..replies.len()));
            }
        }

        let mut transfers = ArrayVec::<_, TRANSFERS_MAX>::new();
        transfers.extend(
            answered
                .iter()
                .map(|(number, range)| (seats.socket(*number), &replies[range.clone()])),
        );
        let sent = ring.send(&transfers);
        drop(transfers);
        let mut whole_bytes = 0;
        for (index, (number, range)) in answered.iter().enumerate() {
            if sent.bytes(index) == Some(range.len()) {
                if let Some(seat) = &mut seats.seats[*number] {
                    whole_bytes += seat.connection.note_whole_send(range.len());
                }
            } else {
                seats.run(*number, |connection, task| {
                    connection.note_short_send(task, &replies[range.clone()], sent.of(index))
                });
            }
        }
        self.node.workers[self.worker]
            .counters
            .bytes_written
            .add(whole_bytes as u64);
    }
}

#[cfg(test)]
mod tests;
