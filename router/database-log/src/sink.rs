//! What a log reader needs from the program that deletes the keys.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use changes::{Change, ColumnProblem, Rules, Table};

use super::batch::Batch;
use super::log::LogStatus;
use super::positions::Positions;

/// Receives the changes that a reader finds in the log of a database.
#[async_trait]
pub trait ChangeSink: Send + Sync {
    /// Starts the deletes for `changes` and counts them in `batch`. Returns the columns that rules need and
    /// the changes lack. The changes must be visible to other sessions.
    ///
    /// [`Change::Truncate`] deletes all keys of a table, and does not count as a gap. Use it for every statement
    /// that changes rows without logging them. The sink does the same above [`Rules::max_rows`].
    async fn carry_out(&self, changes: &[Change], batch: &Arc<Batch>) -> io::Result<BTreeSet<ColumnProblem>>;

    /// Reports that changes of `table` are missing from the database log. `None` means all tables.
    async fn missed_changes(&self, table: Option<&Table>, reason: &str);

    /// Durably notes that database changes may have been missed. Call it before a step that erases the
    /// evidence, such as recreating a replication slot, in case the process then dies.
    async fn expect_missed_changes(&self);

    /// Cancels [`ChangeSink::expect_missed_changes`].
    async fn withdraw_missed_changes(&self);

    /// Reports columns that a changed row lacked.
    fn report(&self, problems: &BTreeSet<ColumnProblem>);

    /// Reports all present problems of the rules, and replaces the last report. They reach the router's log,
    /// `GET /changes`, the metrics and an alert.
    fn report_tables(&self, problems: BTreeSet<ColumnProblem>);

    /// The rules in force. The reader skips tables that have none.
    fn rules(&self) -> Arc<Rules>;

    /// Where the reader publishes its role, delay and errors.
    fn status(&self) -> &LogStatus;

    /// Where the reader publishes how far the log is applied.
    fn positions(&self) -> Option<&Arc<Positions>>;
}
