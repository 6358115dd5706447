//! Reads a lent value piece by piece, while its item may be replaced, moved or removed.

use std::ops::Range;
use std::sync::Arc;

use bytes::BytesMut;

use super::shard::{LentValue, STEP_BYTES};
use super::{Store, Value};
use crate::budget::Budget;

/// One borrower's access to a large value.
#[derive(Debug)]
pub(crate) struct Loan {
    value: Arc<LentValue>,
}

/// The item of a lent value was removed, and there was no memory to keep the value.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ValueLost;

impl Loan {
    /// Borrows a value, unless it is one slice. `budget` pays for a copy if the store cannot keep the value.
    pub(crate) fn of(value: &Value<'_>, budget: &Arc<Budget>) -> Option<Self> {
        let value = value.0.lend(budget)?;
        Some(Self { value })
    }

    pub(crate) fn len(&self) -> usize {
        self.value.len
    }

    /// The memory that the value takes outside the store. All its borrowers share it.
    pub(crate) fn copied_bytes(&self) -> usize {
        self.value.copied_bytes()
    }

    /// Appends a part of the value to `out`.
    pub(crate) fn read(
        &mut self,
        store: &Store,
        part: Range<usize>,
        out: &mut BytesMut,
    ) -> Result<(), ValueLost> {
        let mut next = part.start;
        while next < part.end {
            // Lock for each step separately, so that other threads can run in between.
            let shard = store.shard(self.value.hash).lock();
            if let Some(moved) = self.value.moved.get() {
                drop(shard);
                out.extend_from_slice(&moved.as_ref().ok_or(ValueLost)?[next..part.end]);
                break;
            }
            let chunk = shard.chunks(self.value.row, next).next().ok_or(ValueLost)?;
            let step = &chunk[..chunk.len().min(STEP_BYTES).min(part.end - next)];
            out.extend_from_slice(step);
            next += step.len();
        }
        Ok(())
    }
}
