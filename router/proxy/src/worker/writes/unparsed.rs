//! The clients whose next request waits for their own earlier writes, and the writes that lie unparsed in their input.
//! This module does no I/O.

use std::collections::{BTreeMap, VecDeque};

use servers::clock::Micros;

use super::open_writes::Ticket;
use crate::wire::ids::ClientId;

/// A write that has its place among the [open writes](super::open_writes), but is not dispatched yet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UnparsedWrite {
    pub ticket: Ticket,
    /// When it was found, in the microseconds of the process.
    pub since_us: u64,
}

#[derive(Debug)]
pub(crate) struct HeldInput {
    pub client: ClientId,
    /// When the client's present wait began.
    pub held_at: Micros,
    /// How much of the input has been searched for writes. 0 until a wait has lasted long.
    pub searched_bytes: usize,
    /// In the order of the input.
    pub writes: VecDeque<UnparsedWrite>,
}

impl HeldInput {
    /// Takes the first write of the key with this hash. Those before it, or all if there is none, were answered without
    /// being routed, and go to `end`.
    pub(crate) fn take(&mut self, key: u64, mut end: impl FnMut(Ticket)) -> Option<UnparsedWrite> {
        while let Some(write) = self.writes.pop_front() {
            if write.ticket.has_key(key) {
                return Some(write);
            }
            end(write.ticket);
        }
        None
    }
}

#[derive(Debug, Default)]
pub(crate) struct HeldInputs {
    pub by_client: BTreeMap<u64, HeldInput>,
    /// When to look at them next.
    pub check_at: Option<Micros>,
}

impl HeldInputs {
    /// Notes that a client begins to wait. Writes that were found during its earlier waits keep their places.
    pub(crate) fn hold(&mut self, client: ClientId, now: Micros) {
        let input = self.by_client.entry(client.bits()).or_insert_with(|| HeldInput {
            client,
            held_at: now,
            searched_bytes: 0,
            writes: VecDeque::new(),
        });
        input.held_at = now;
    }

    #[inline]
    pub(crate) fn of(&mut self, client: ClientId) -> Option<&mut HeldInput> {
        self.by_client.get_mut(&client.bits())
    }
}
