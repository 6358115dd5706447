//! Reads a lent value piece by piece, while its item may be replaced, moved or removed.

use std::ops::Range;
use std::sync::Arc;

use bytes::BytesMut;
use mapped::Gather;
use parking_lot::RwLockReadGuard;

use super::shard::{LentValue, STEP_BYTES};
use super::{Store, Value};

/// One borrower's access to a large value.
#[derive(Debug)]
pub(crate) struct Loan(Arc<LentValue>);

/// The bytes of one write to a socket. It takes lent values straight from the store, without a shard's lock.
#[derive(Default)]
pub(crate) struct Excerpts<'a> {
    parts: Gather<'a>,
    in_place: Vec<RwLockReadGuard<'a, ()>>,
}

impl<'a> Excerpts<'a> {
    /// Adds bytes. After `false`, nothing more may be added.
    pub(crate) fn push(&mut self, bytes: &'a [u8]) -> bool {
        self.parts.push(bytes)
    }

    /// Adds a value from `offset` on, or as much of it as it can. After `false`, nothing more may be added.
    pub(crate) fn push_loan(&mut self, store: &Store, loan: &'a Loan, offset: usize) -> bool {
        let lock = store.shard(loan.0.hash);
        // The holder of this lock may be waiting to move a value that was added before.
        let shard = if self.in_place.is_empty() {
            Some(lock.lock())
        } else {
            lock.try_lock()
        };
        let Some(shard) = shard else { return false };
        self.in_place.push(loan.0.in_place.read());
        shard
            .chunks(loan.0.row, offset)
            .all(|chunk| self.parts.push_address_of(chunk))
    }

    pub(crate) fn parts(&self) -> &Gather<'a> {
        &self.parts
    }
}

impl Loan {
    /// Borrows a value, unless it is one slice.
    pub(crate) fn of(value: &Value<'_>) -> Option<Self> {
        value.0.lend().map(Self)
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len
    }

    /// Whether the item was removed, so that only its borrowers keep the value in the store.
    pub(crate) fn is_orphan(&self) -> bool {
        self.0.is_orphan()
    }

    /// Appends a part of the value to `out`.
    pub(crate) fn read(&self, store: &Store, part: Range<usize>, out: &mut BytesMut) {
        let mut next = part.start;
        while next < part.end {
            // Lock for each step separately, so that other threads can run in between.
            let shard = store.shard(self.0.hash).lock();
            let chunk = shard.chunks(self.0.row, next).next();
            let chunk = chunk.expect("a lent value stays in the store");
            let step = &chunk[..chunk.len().min(STEP_BYTES).min(part.end - next)];
            out.extend_from_slice(step);
            next += step.len();
        }
    }
}
