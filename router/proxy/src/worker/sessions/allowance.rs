//! Decides how much of its worker's memory a client may use. This module does no I/O.
//!
//! | part of the worker's memory for clients | use |
//! |---|---|
//! | a half | replies as they come. A client's share shrinks as this half fills |
//! | an eighth | values that were [dropped](super::dropped) and are requested again |
//! | an eighth | long requests |
//! | an eighth | either of these two, whichever needs it first |
//! | an eighth | short replies, the first bytes of the requests that wait for memory, and [short writes](super::write_memory) |

use super::reservations::Room;

/// The least and the most that a client requests at once, by the expected size of the values.
const SHARE_BYTES: (usize, usize) = (256 << 10, 5 << 20);
/// A client's share is this part of the free memory.
const SHARE_PART: usize = 8;
/// The least and the most that is read from a client at once while long requests wait for memory.
const SHORT_READ_BYTES: (usize, usize) = (512, 16 << 10);
/// Within these bounds, the last eighth has room for so many clients that wait.
const WAITING_CLIENTS: usize = 1024;
/// A client may always hold this much.
pub(super) const ALWAYS_KEPT_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Allowance {
    limit_bytes: usize,
    held_bytes: usize,
    share_bytes: usize,
}

impl Allowance {
    /// The allowance while the unread replies of all clients take `held_bytes`.
    pub(super) fn new(limit_bytes: usize, held_bytes: usize) -> Self {
        let mut allowance = Self {
            limit_bytes,
            held_bytes,
            share_bytes: 0,
        };
        allowance.share_bytes = (allowance.free_bytes() / SHARE_PART).clamp(SHARE_BYTES.0, SHARE_BYTES.1);
        allowance
    }

    const fn free_bytes(&self) -> usize {
        (self.limit_bytes / 2).saturating_sub(self.held_bytes)
    }

    #[inline]
    pub(crate) const fn share_bytes(&self) -> usize {
        self.share_bytes
    }

    /// The size of a read while long requests wait for memory. A client that must wait too keeps that much.
    pub(crate) fn short_read_bytes(&self) -> usize {
        (self.limit_bytes / 8 / WAITING_CLIENTS).clamp(SHORT_READ_BYTES.0, SHORT_READ_BYTES.1)
    }

    /// What short writes may take, however many long ones wait.
    #[inline]
    pub(super) const fn short_writes_bytes(&self) -> usize {
        self.limit_bytes / 16
    }

    /// How many more bytes a client may get that holds `held_bytes`. The last value may exceed that. Sizes vary, so a
    /// client may hold more than its share.
    pub(super) fn room_of(&self, held_bytes: usize) -> usize {
        let own = (2 * SHARE_BYTES.1)
            .min(self.limit_bytes / 4)
            .saturating_sub(held_bytes);
        own.min(self.free_bytes())
    }

    /// The room for dropped values, while long requests take `request_bytes`.
    pub(crate) fn room_for_dropped(&self, request_bytes: usize) -> Room {
        self.part_bytes(5, request_bytes).checked_sub(self.held_bytes)
    }

    /// The room for long requests, while earlier ones take `waiting_bytes` on their way to the servers, and `dropped_bytes`
    /// are reserved for dropped values.
    pub(crate) fn room_for_requests(&self, waiting_bytes: usize, dropped_bytes: usize) -> Room {
        self.part_bytes(1, self.held_bytes + dropped_bytes)
            .checked_sub(waiting_bytes)
    }

    /// The memory of replies or of requests: their own eighths, and what the other kind leaves of the shared one.
    fn part_bytes(&self, own_eighths: usize, other_bytes: usize) -> usize {
        let eighth = self.limit_bytes / 8;
        (7 * eighth)
            .saturating_sub(other_bytes)
            .clamp(own_eighths * eighth, (own_eighths + 1) * eighth)
    }
}

#[cfg(test)]
mod tests {
    use super::Allowance;

    const MIB: usize = 1 << 20;

    #[test]
    fn clients_get_less_as_unread_replies_fill_half_of_the_memory() {
        let allowance = Allowance::new(64 * MIB, 0);
        assert_eq!(
            (allowance.share_bytes(), allowance.room_of(MIB)),
            (4 * MIB, 9 * MIB)
        );
        let allowance = Allowance::new(64 * MIB, 32 * MIB);
        assert_eq!((allowance.share_bytes(), allowance.room_of(0)), (MIB / 4, 0));
    }

    #[test]
    fn dropped_values_and_long_requests_each_get_a_quarter_unless_both_need_it() {
        let allowance = Allowance::new(64 * MIB, 32 * MIB);
        for (other_mib, room_mib) in [(0, 16), (8, 16), (12, 12), (16, 8), (100, 8)] {
            let room = Some(room_mib * MIB);
            assert_eq!(allowance.room_for_dropped(other_mib * MIB), room);
            assert_eq!(allowance.room_for_requests(0, other_mib * MIB), room);
        }
        let allowance = Allowance::new(64 * MIB, 49 * MIB);
        assert_eq!(allowance.room_for_dropped(0), None);
        assert_eq!(allowance.room_for_requests(MIB, 0), Some(7 * MIB));
        assert_eq!(allowance.room_for_requests(9 * MIB, 0), None);
    }
}
