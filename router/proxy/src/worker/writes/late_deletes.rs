//! The deletes that have timed out, and whose late reply can still end their pending delete. A second delete could free a
//! lock that another client has taken since. This module does no I/O.

use std::collections::VecDeque;

use invalidation::Overwrite;

use crate::wire::ids::ReplyTo;

/// Most replies never come, so the oldest deletes make room for new ones.
const DELETES_MAX: usize = 1024;

#[derive(Default)]
pub(crate) struct LateDeletes(VecDeque<(ReplyTo, Overwrite)>);

impl LateDeletes {
    pub(crate) fn begin(&mut self, to: ReplyTo, pending: Overwrite) {
        if self.0.len() == DELETES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((to, pending));
    }

    pub(crate) fn end(&mut self, to: ReplyTo) -> Option<Overwrite> {
        let place = self.0.iter().rposition(|(known, _)| *known == to)?;
        self.0.remove(place).map(|(_, pending)| pending)
    }
}
