//! Lets clients wait in line for memory. This module does no I/O.
//!
//! A client reserves all that it needs at once, so each admitted one can finish.

use std::collections::VecDeque;

use crate::wire::ids::ClientId;

/// A client's reservation of memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reservation {
    None,
    Waiting,
    Admitted { bytes: usize },
}

impl Reservation {
    pub(crate) const fn admitted_bytes(self) -> usize {
        match self {
            Self::Admitted { bytes } => bytes,
            Self::None | Self::Waiting => 0,
        }
    }
}

/// How much may be reserved in all. One client is admitted whatever it needs, unless there is no room at all.
pub(crate) type Room = Option<usize>;

/// The memory that one worker's clients have reserved for one purpose, and the clients that wait for it.
#[derive(Debug, Default)]
pub(crate) struct Reservations {
    reserved_bytes: usize,
    waiting: VecDeque<(ClientId, usize)>,
}

impl Reservations {
    /// Reserves `bytes` for a client, or queues it behind the others.
    pub(crate) fn reserve(&mut self, client: ClientId, bytes: usize, room: Room) -> Reservation {
        if self.waiting.is_empty() && self.fits(bytes, room) {
            self.reserved_bytes += bytes;
            return Reservation::Admitted { bytes };
        }
        self.waiting.push_back((client, bytes));
        Reservation::Waiting
    }

    fn fits(&self, bytes: usize, room: Room) -> bool {
        room.is_some_and(|room_bytes| self.reserved_bytes == 0 || self.reserved_bytes + bytes <= room_bytes)
    }

    /// Admits the client that has waited longest, if its reservation fits now.
    pub(crate) fn next(&mut self, room: Room) -> Option<(ClientId, Reservation)> {
        let &(client, bytes) = self.waiting.front()?;
        self.fits(bytes, room).then(|| {
            self.waiting.pop_front();
            self.reserved_bytes += bytes;
            (client, Reservation::Admitted { bytes })
        })
    }

    pub(crate) fn end(&mut self, reservation: Reservation) {
        self.reserved_bytes -= reservation.admitted_bytes();
    }

    pub(crate) const fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn is_waiting(&self, client: ClientId) -> bool {
        self.waiting.iter().any(|(waiting, _)| *waiting == client)
    }

    #[inline]
    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Moves the `count` newest clients to the front of the queue.
    pub(crate) fn prefer_newest(&mut self, count: usize) {
        self.waiting.rotate_right(count.min(self.waiting.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::{Reservation, Reservations};
    use crate::wire::arena::Arena;
    use crate::wire::ids::ClientTag;

    #[test]
    fn clients_wait_in_order_and_one_goes_however_much_it_needs() {
        let mut clients: Arena<(), ClientTag> = Arena::new();
        let ids = [(); 4].map(|()| clients.insert_with(|_| ()));
        let mut line = Reservations::default();
        let room = Some(100);
        let huge = line.reserve(ids[0], 500, room);
        assert_eq!(huge, Reservation::Admitted { bytes: 500 });
        for (id, bytes) in ids[1..].iter().zip([60, 60, 10]) {
            assert_eq!(line.reserve(*id, bytes, room), Reservation::Waiting);
        }
        assert_eq!(line.next(room), None);
        line.end(huge);
        assert_eq!(line.next(None), None);
        assert_eq!(
            line.next(room),
            Some((ids[1], Reservation::Admitted { bytes: 60 }))
        );
        assert_eq!(line.next(room), None, "a short one does not overtake");
        line.prefer_newest(1);
        assert_eq!(
            line.next(room),
            Some((ids[3], Reservation::Admitted { bytes: 10 }))
        );
    }
}
