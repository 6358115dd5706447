//! Decides how much of its worker's memory a client may use. This module does no I/O.
//!
//! | part of the worker's memory for clients | use |
//! |---|---|
//! | a half | replies as they come. A client's share shrinks as this half fills |
//! | an eighth | values that were [dropped](super::dropped) and are requested again |
//! | a quarter | long requests |
//! | an eighth | what cannot wait: short replies, and the first bytes of the requests that wait for memory |

use super::reservations::Room;

/// The least and the most that a client requests at once, by the expected size of the values.
const SHARE_BYTES: (usize, usize) = (256 << 10, 5 << 20);
/// A client's share is this part of the free memory.
const SHARE_PART: usize = 8;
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

    /// How many more bytes a client may get that holds `held_bytes`. The last value may exceed that. Sizes vary, so a
    /// client may hold more than its share.
    pub(super) fn room_of(&self, held_bytes: usize) -> usize {
        let own = (2 * SHARE_BYTES.1)
            .min(self.limit_bytes / 4)
            .saturating_sub(held_bytes);
        own.min(self.free_bytes())
    }

    pub(crate) fn room_for_dropped(&self) -> Room {
        (self.limit_bytes / 8 * 5).checked_sub(self.held_bytes)
    }

    /// The room for long requests, while `waiting_bytes` of earlier ones wait for their servers.
    pub(crate) fn room_for_requests(&self, waiting_bytes: usize) -> Room {
        (self.limit_bytes / 4).checked_sub(waiting_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::Allowance;

    #[test]
    fn clients_get_less_as_unread_replies_fill_half_of_the_memory() {
        const MIB: usize = 1 << 20;
        let allowance = Allowance::new(64 * MIB, 0);
        assert_eq!(
            (allowance.share_bytes(), allowance.room_of(MIB)),
            (4 * MIB, 9 * MIB)
        );
        let allowance = Allowance::new(64 * MIB, 32 * MIB);
        assert_eq!((allowance.share_bytes(), allowance.room_of(0)), (MIB / 4, 0));
        assert_eq!(allowance.room_for_dropped(), Some(8 * MIB));
        let allowance = Allowance::new(64 * MIB, 41 * MIB);
        assert_eq!(allowance.room_for_dropped(), None);
    }
}
