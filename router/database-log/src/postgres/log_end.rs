//! Asks PostgreSQL where its log ends, and how far the replication slot has come.

use std::io;
use std::time::Duration;

use super::connection::Connection;
use crate::log::LogStatus;
use crate::lsn::Lsn;

/// The page size of the log (`XLOG_BLCKSZ`).
const PAGE_BYTES: u64 = 8192;
/// How far a record is assumed to reach back from the end of a page.
const RECORD_BYTES: u64 = 4 * PAGE_BYTES;

const DETACHED: &str = "the server is a standby that does not receive the log of a primary: \
    repair its replication, or let the URL lead to the primary";

/// The state of the replication slot.
#[derive(Debug)]
pub(super) struct SlotState {
    pub is_active: bool,
    pub confirmed: Lsn,
    /// The end of the log that is on disk.
    pub flushed: Lsn,
}

/// The furthest position that a reader is known to be able to reach.
#[derive(Debug, Default)]
pub(super) struct LogEnd(u64);

impl LogEnd {
    /// Reports the end of the log and the size of the backlog to `status`. On a standby, the log ends with what
    /// the server has received, so the delay includes its replay.
    pub(super) async fn measure(
        &mut self,
        queries: &mut Connection,
        slot: &str,
        status: &LogStatus,
    ) -> io::Result<SlotState> {
        let query = format!(
            "SELECT active, confirmed_flush_lsn, restart_lsn, \
             CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END, \
             CASE WHEN pg_is_in_recovery() THEN pg_last_wal_receive_lsn() END, \
             pg_is_in_recovery() AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE coalesce(status = 'streaming', true)) \
             FROM pg_replication_slots WHERE slot_name = '{slot}'"
        );
        let rows = queries.query(&query).await?;
        let Some([active, confirmed, restart, flushed, received, is_detached]) =
            rows.first().map(Vec::as_slice)
        else {
            return Err(io::Error::other("the replication slot has been dropped"));
        };
        let lsn = |text: &Option<String>| text.as_deref().and_then(Lsn::parse);
        let flushed = lsn(flushed).unwrap_or_default();
        // PostgreSQL flushes full pages in the background. Such a page can end inside a record, which cannot be
        // read until more is flushed.
        let Lsn(end) = flushed.max(lsn(received).unwrap_or_default());
        let unreadable = u64::from(end.is_multiple_of(PAGE_BYTES)) * RECORD_BYTES;
        self.0 = self.0.max(end.saturating_sub(unreadable));
        let is_detached = is_detached.as_deref() == Some("t");
        status.replica_lags(if is_detached {
            Err(DETACHED)
        } else {
            Ok(Duration::ZERO)
        });
        status.log_ends_at(self.0);
        let kept = lsn(restart).map_or(0, |restart| flushed.0.saturating_sub(restart.0));
        status.backlog_bytes.set(kept);
        Ok(SlotState {
            is_active: active.as_deref() == Some("t"),
            confirmed: lsn(confirmed).unwrap_or_default(),
            flushed,
        })
    }
}
