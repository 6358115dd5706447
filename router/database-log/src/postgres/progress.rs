//! How far the deletes for PostgreSQL's log have come.

use crate::lsn::Lsn;

/// The log positions up to which the deletes of all transactions are applied, and finished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Progress {
    pub applied: Lsn,
    pub finished: Lsn,
}
