//! Lets connections wait for room before they fill a large buffer: with a long request, or with items from flash.
//!
//! A connection reserves all that it needs at once, so each admitted one can finish.
//!
//! ```text
//! waiting ──▶ moving ── slow for 1 s ──▶ slow ── slow for 5 s, and others wait for its memory ──▶ closed
//! ```
//!
//! Moving connections share a small part of the memory. A slow one gives its share to the next, but keeps its memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Poll, Waker};

use parking_lot::Mutex;

/// A connection is slow if it transfers less than `PROGRESS_BYTES` during this many calls of [`Room::tick`].
const SLOW_TICKS: u8 = 10;
/// After this many, it has stalled.
const STALL_TICKS: u8 = 50;
const PROGRESS_BYTES: usize = 64 << 10;
/// The budget divided by this number is for moving connections.
const MOVING_SHARE: usize = 3;
/// The eighths of the budget that all reservations may take.
const RESERVED_EIGHTHS: usize = 5;

/// The memory that connections can reserve, and the queue of those that wait for it.
#[derive(Debug)]
pub(crate) struct Room(Mutex<Queue>);

#[derive(Debug)]
struct Queue {
    limit_bytes: usize,
    /// The sum of `share_bytes` of the admitted reservations.
    moving_bytes: usize,
    /// The sum of their `bytes`.
    reserved_bytes: usize,
    /// Both maps have the numbers of tickets as keys, so they are in the order of arrival.
    admitted: BTreeMap<u64, Reservation>,
    waiting: BTreeMap<u64, Reservation>,
    next_number: u64,
}

#[derive(Debug)]
struct Reservation {
    /// The number of the client.
    client: i32,
    bytes: usize,
    /// What the reservation takes of the share of moving connections. It is zero once the connection has been slow.
    share_bytes: usize,
    /// The bytes that the connection has transferred since it last made progress.
    transferred: Arc<AtomicUsize>,
    slow_ticks: u8,
    waker: Option<Waker>,
}

/// A connection waits for memory that only slow clients can free.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Shortage {
    /// The numbers of the clients that have stalled with a reservation.
    pub(super) stalled: Vec<i32>,
}

/// Which waiting connection gets free room first.
#[derive(Clone, Copy)]
enum First {
    Oldest,
    /// The shortest reservation, and of equal ones the newest. Clients often stall together, and another client must not
    /// wait until each of them has had its turn.
    Shortest,
}

/// A connection's place in the queue, and then its reservation. Dropping it passes the room on.
#[derive(Debug)]
pub(crate) struct Ticket<'r> {
    room: &'r Room,
    number: u64,
    transferred: Arc<AtomicUsize>,
    is_admitted: bool,
}

impl Room {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        Self(Mutex::new(Queue {
            limit_bytes,
            moving_bytes: 0,
            reserved_bytes: 0,
            admitted: BTreeMap::new(),
            waiting: BTreeMap::new(),
            next_number: 0,
        }))
    }

    /// Reserves `bytes` for the client with this number, or queues for them.
    pub(crate) fn reserve(&self, client: i32, bytes: usize) -> Ticket<'_> {
        let transferred = Arc::default();
        let mut queue = self.0.lock();
        let number = queue.next_number;
        queue.next_number += 1;
        let reservation = Reservation {
            client,
            // Every reservation fits into an empty room, and no reservation takes all shares.
            bytes: bytes.min(queue.limit_bytes / 2),
            share_bytes: bytes.min(queue.moving_bytes_max() / 2),
            transferred: Arc::clone(&transferred),
            slow_ticks: 0,
            waker: None,
        };
        queue.waiting.insert(number, reservation);
        queue.admit(First::Oldest);
        Ticket {
            room: self,
            number,
            transferred,
            is_admitted: !queue.waiting.contains_key(&number),
        }
    }

    pub(super) fn is_in_use(&self) -> bool {
        !self.0.lock().admitted.is_empty()
    }

    /// Passes on the shares of slow connections. Call it ten times a second.
    pub(super) fn tick(&self) -> Option<Shortage> {
        let mut queue = self.0.lock();
        let mut freed_bytes = 0;
        let mut stalled = Vec::new();
        for reservation in queue.admitted.values_mut() {
            reservation.slow_ticks = reservation.slow_ticks.saturating_add(1);
            if reservation.transferred.load(Ordering::Relaxed) >= PROGRESS_BYTES {
                reservation.transferred.store(0, Ordering::Relaxed);
                reservation.slow_ticks = 0;
            }
            if reservation.slow_ticks >= SLOW_TICKS {
                freed_bytes += std::mem::take(&mut reservation.share_bytes);
            }
            if reservation.slow_ticks >= STALL_TICKS {
                stalled.push(reservation.client);
            }
        }
        queue.moving_bytes -= freed_bytes;
        queue.admit(if freed_bytes > 0 {
            First::Shortest
        } else {
            First::Oldest
        });
        let (_number, next) = queue.waiting.first_key_value()?;
        (!queue.has_memory_for(next)).then_some(Shortage { stalled })
    }
}

impl Queue {
    fn moving_bytes_max(&self) -> usize {
        self.limit_bytes / MOVING_SHARE
    }

    fn has_memory_for(&self, reservation: &Reservation) -> bool {
        self.reserved_bytes + reservation.bytes <= self.limit_bytes / 8 * RESERVED_EIGHTHS
    }

    fn admit(&mut self, first: First) {
        loop {
            let next = match first {
                First::Oldest => self.waiting.first_key_value(),
                First::Shortest => self
                    .waiting
                    .iter()
                    .rev()
                    .min_by_key(|(_, reservation)| reservation.bytes),
            };
            let fits = |reservation: &Reservation| {
                self.moving_bytes + reservation.share_bytes <= self.moving_bytes_max()
                    && self.has_memory_for(reservation)
            };
            let number = next.and_then(|(number, reservation)| fits(reservation).then_some(*number));
            let Some((number, mut reservation)) =
                number.and_then(|number| self.waiting.remove_entry(&number))
            else {
                return;
            };
            self.moving_bytes += reservation.share_bytes;
            self.reserved_bytes += reservation.bytes;
            if let Some(waker) = reservation.waker.take() {
                waker.wake();
            }
            self.admitted.insert(number, reservation);
        }
    }
}

impl Ticket<'_> {
    /// Returns `Ready` once the connection may fill its buffer.
    pub(crate) fn poll_admitted(&mut self, waker: &Waker) -> Poll<()> {
        if !self.is_admitted
            && let Some(reservation) = self.room.0.lock().waiting.get_mut(&self.number)
        {
            reservation.waker = Some(waker.clone());
            return Poll::Pending;
        }
        self.is_admitted = true;
        Poll::Ready(())
    }

    pub(crate) fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    /// Records that the connection waits for the node, so that it does not count as slow.
    pub(crate) fn note_waiting(&self) {
        self.note_transfer(PROGRESS_BYTES);
    }

    /// Records that the connection has received or sent `bytes`.
    pub(crate) fn note_transfer(&self, bytes: usize) {
        self.transferred.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        let mut queue = self.room.0.lock();
        queue.waiting.remove(&self.number);
        let mut first = First::Oldest;
        if let Some(reservation) = queue.admitted.remove(&self.number) {
            queue.moving_bytes -= reservation.share_bytes;
            queue.reserved_bytes -= reservation.bytes;
            if reservation.slow_ticks >= STALL_TICKS {
                first = First::Shortest;
            }
        }
        queue.admit(first);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A room with 100 bytes for moving connections, and 185 for all.
    fn room() -> Room {
        Room::new(300)
    }

    fn admitted(tickets: &mut [Ticket<'_>]) -> Vec<bool> {
        let is_admitted = |ticket: &mut Ticket<'_>| ticket.poll_admitted(Waker::noop()).is_ready();
        tickets.iter_mut().map(is_admitted).collect()
    }

    #[test]
    fn room_goes_to_connections_in_the_order_of_their_arrival() {
        let room = room();
        let mut tickets = Vec::from([5000, 25, 50, 10, 50].map(|bytes| room.reserve(0, bytes)));
        assert_eq!(admitted(&mut tickets), [true, true, false, false, false]);
        // When a waiting ticket is dropped, the next one in the queue gets its turn.
        tickets.remove(2);
        assert_eq!(admitted(&mut tickets), [true, true, true, false]);
        tickets.remove(0);
        assert_eq!(admitted(&mut tickets), [true, true, true]);
        drop(tickets);
        assert_eq!(room.0.lock().reserved_bytes, 0);
    }

    #[test]
    fn a_slow_connection_gives_its_share_to_the_newest_one_and_keeps_its_memory() {
        let room = room();
        let mut tickets = [0, 1, 2, 3].map(|client| room.reserve(client, 50));
        for tick in 1..=STALL_TICKS {
            tickets[0].note_transfer(PROGRESS_BYTES / 2);
            tickets[1].note_transfer(1);
            let stalled = if tick == STALL_TICKS { vec![1] } else { Vec::new() };
            assert_eq!(room.tick(), (tick >= SLOW_TICKS).then_some(Shortage { stalled }));
            assert_eq!(admitted(&mut tickets), [true, true, false, tick >= SLOW_TICKS]);
        }
        drop(tickets);
        let queue = room.0.lock();
        assert_eq!((queue.moving_bytes, queue.reserved_bytes), (0, 0));
    }

    #[test]
    fn a_short_reservation_amid_long_ones_gets_the_room_of_the_first_stalled_connection() {
        let room = room();
        let mut tickets = Vec::from([90, 90, 90, 20, 90, 90].map(|bytes| room.reserve(0, bytes)));
        for _ in 0..STALL_TICKS {
            room.tick();
        }
        tickets.remove(0);
        assert_eq!(admitted(&mut tickets), [true, false, true, false, false]);
    }
}
