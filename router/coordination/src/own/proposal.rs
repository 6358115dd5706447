//! The changes of a store whose leader has them saved by voters.

use std::fmt;
use std::sync::Arc;

use tokio::sync::{OwnedMutexGuard, mpsc, oneshot};

use super::Saved;
use super::table::Table;
use crate::store::StoreError;

/// A store's way to its voters.
pub struct Voters {
    /// The store makes one proposal at a time. After one has failed, the receiver must take no other.
    pub proposals: mpsc::Sender<Proposal>,
    /// Whether a majority of them still follows this leader.
    pub is_current: Box<dyn Fn() -> bool + Send + Sync>,
}

impl fmt::Debug for Voters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Voters")
    }
}

pub(super) fn no_majority() -> StoreError {
    StoreError::Unreachable("no majority of the voters follows it".to_owned())
}

/// A changed table. It fails if it is dropped.
pub struct Proposal {
    pub table: Table,
    saved: Arc<Saved>,
    _turn: OwnedMutexGuard<()>,
    done: oneshot::Sender<()>,
}

impl Proposal {
    /// The receiver ends the change, also if the caller has stopped waiting.
    pub(super) async fn make(
        voters: &Voters,
        table: Table,
        saved: Arc<Saved>,
        turn: OwnedMutexGuard<()>,
    ) -> Result<(), StoreError> {
        let (done, is_done) = oneshot::channel();
        drop(voters.proposals.try_send(Self {
            table,
            saved,
            _turn: turn,
            done,
        }));
        is_done.await.map_err(|_dropped| no_majority())
    }

    /// Shows the change, because a majority has saved it.
    pub fn accept(self) {
        self.saved.replace(self.table);
        let _has_hung_up = self.done.send(());
    }
}
