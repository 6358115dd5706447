//! Books the memory of the writes that run as tasks, as those to replicas do. This module does no I/O.
//!
//! Short and long writes share the [room for requests](super::allowance), and neither kind can starve the other. Short
//! ones have a part of their own, and use the shared room only while no long one waits for it.

use std::collections::VecDeque;

use super::allowance::Allowance;
use crate::wire::ids::ClientId;

/// What a task takes apart from its value: its future, its subrequests, and its entries in the tables of writes.
const TASK_BYTES: usize = 4 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Length {
    Short,
    /// The write has a [reservation](super::reservations), or would need one while memory is short.
    Long,
}

/// What is booked for one task.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Booked {
    short_bytes: usize,
    long_bytes: usize,
}

#[derive(Debug, Default)]
pub(crate) struct WriteMemory {
    all: Booked,
    /// The clients whose next request is a complete write for which there is no room.
    pub line: VecDeque<ClientId>,
    /// The client that has just left the line, while its requests are dispatched.
    pub admitted: Option<ClientId>,
}

impl WriteMemory {
    /// Books a write whose copies take `copies_bytes` together.
    pub(crate) fn book(&mut self, copies_bytes: usize, length: Length) -> Booked {
        let mut booked = Booked::default();
        match length {
            Length::Short => booked.short_bytes = TASK_BYTES + copies_bytes,
            Length::Long => booked.long_bytes = TASK_BYTES + copies_bytes,
        }
        self.all.short_bytes += booked.short_bytes;
        self.all.long_bytes += booked.long_bytes;
        booked
    }

    pub(crate) const fn release(&mut self, booked: Booked) {
        self.all.short_bytes -= booked.short_bytes;
        self.all.long_bytes -= booked.long_bytes;
    }

    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.all.short_bytes == 0 && self.all.long_bytes == 0
    }

    /// Whether the short writes have not used up their own part.
    #[inline]
    pub(crate) const fn has_own_room(&self, allowance: &Allowance) -> bool {
        self.all.short_bytes < allowance.short_writes_bytes()
    }

    /// What the tasks take of the shared room.
    pub(crate) const fn shared_bytes(&self, allowance: &Allowance) -> usize {
        self.all.long_bytes
            + self
                .all
                .short_bytes
                .saturating_sub(allowance.short_writes_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::{Allowance, Length, TASK_BYTES, WriteMemory};

    #[test]
    fn short_writes_fill_their_own_part_first_and_long_ones_never_take_it() {
        let allowance = Allowance::new(16 << 20, 0);
        let mut memory = WriteMemory::default();
        let long = memory.book(4 << 20, Length::Long);
        assert!(memory.has_own_room(&allowance));
        assert_eq!(memory.shared_bytes(&allowance), (4 << 20) + TASK_BYTES);
        memory.release(long);
        assert!(memory.is_empty());

        let fitting = allowance.short_writes_bytes() / (TASK_BYTES + 4096);
        for _ in 0..fitting {
            assert!(memory.has_own_room(&allowance));
            memory.book(4096, Length::Short);
        }
        assert!(!memory.has_own_room(&allowance) && memory.shared_bytes(&allowance) == 0);
        memory.book(4096, Length::Short);
        assert_eq!(memory.shared_bytes(&allowance), TASK_BYTES + 4096);
    }
}
