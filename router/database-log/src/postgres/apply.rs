//! Passes the changes of the log to the sink when they are visible, and releases positions when the catalog has
//! been checked.
//!
//! A position counts only after a check of the catalog that began later. Otherwise a get with `|after=` could
//! overtake a statement such as `DROP TABLE`.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use changes::Change;
use servers::clock;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep_until;

use super::connection::Connection;
use super::layout::Layout;
use super::progress::Progress;
use super::schema::Schema;
use super::snapshot::Snapshot;
use crate::batch::{Batch, Stage};
use crate::positions::Position;
use crate::sink::ChangeSink;

/// Maximum number of changes that wait until they are visible. At the limit, reading the log pauses.
const HELD_MAX: usize = 10_000;
/// The shortest and the longest pause between two questions which transactions are visible.
const SNAPSHOT_PAUSE_MIN: Duration = Duration::from_millis(1);
const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_millis(20);
/// The pause between two checks of the catalog is this many times as long as a check. That bounds the load.
const CHECK_PAUSE_FACTOR: u32 = 30;
const CHECK_PAUSE_MIN: Duration = Duration::from_millis(20);
/// The longest pause between two checks of the catalog, and the pause while the log stands still.
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(1);

/// A change that was read from the log. It counts as one delete in its batch.
pub(super) struct Read {
    pub xid: u32,
    pub change: Change,
    pub batch: Arc<Batch>,
}

pub(super) struct Applier<'a> {
    pub database: &'a dyn ChangeSink,
    pub queries: &'a mut Connection,
    pub schema: &'a mut Schema,
    /// How far the deletes for rows have come.
    pub of_rows: watch::Receiver<Progress>,
    /// How far the deletes for rows and statements have come.
    pub progress: &'a watch::Sender<Progress>,
    /// The last layout for which all keys are deleted.
    pub settled: &'a watch::Sender<Option<Layout>>,
}

impl Applier<'_> {
    /// Runs until `changes` is closed.
    pub(super) async fn run(mut self, mut changes: mpsc::Receiver<Read>) -> io::Result<()> {
        let mut snapshot = Snapshot::read(self.queries).await?;
        let mut held = Vec::new();
        let mut statements = Vec::new();
        let mut asked = clock::now();
        let mut snapshot_pause = SNAPSHOT_PAUSE_MIN;
        let mut checked = clock::now();
        let mut check_pause = Duration::ZERO;
        let mut has_moved = true;
        let until = |at: Instant| sleep_until(at.into());
        loop {
            let is_urgent = has_moved || !statements.is_empty();
            let check_at = checked + if is_urgent { check_pause } else { CHECK_PAUSE_MAX };
            let mut arrived = Vec::new();
            let is_due = !held.is_empty() && clock::now() >= asked + snapshot_pause;
            tokio::select! {
                biased;
                () = until(check_at) => {
                    let began = clock::now();
                    self.check(&mut statements).await?;
                    checked = clock::now();
                    has_moved = false;
                    check_pause = (began.elapsed() * CHECK_PAUSE_FACTOR).clamp(CHECK_PAUSE_MIN, CHECK_PAUSE_MAX);
                }
                // A timer would round the wait up to the next millisecond, even if it is due.
                () = async { if !is_due { until(asked + snapshot_pause).await } }, if !held.is_empty() => {
                    snapshot = Snapshot::read(self.queries).await?;
                    asked = clock::now();
                    snapshot_pause = (snapshot_pause * 2).min(SNAPSHOT_PAUSE_MAX);
                    arrived = std::mem::take(&mut held);
                }
                count = changes.recv_many(&mut arrived, HELD_MAX), if held.len() < HELD_MAX => {
                    if count == 0 {
                        return Ok(());
                    }
                    snapshot_pause = SNAPSHOT_PAUSE_MIN;
                }
                Ok(()) = self.of_rows.changed(), if !has_moved => has_moved = true,
            }
            for read in arrived {
                match snapshot.has_ended(read.xid) {
                    true => self.apply(read).await?,
                    false => held.push(read),
                }
            }
        }
    }

    async fn apply(&mut self, Read { change, batch, .. }: Read) -> io::Result<()> {
        // The table may be a new partition of a table with a rule.
        if !self.schema.catalog.knows(change.table()) {
            self.schema.refresh(self.queries).await?;
            self.schema.catalog.add_dropped(change.table());
        }
        let mut changes = self.schema.for_rules(change);
        let max_rows = self.database.rules().max_rows;
        changes.retain(|change| !batch.exceeds(change.table(), max_rows));
        self.database.carry_out(&changes, &batch).await?;
        batch.one_applied();
        batch.one_finished();
        Ok(())
    }

    /// Checks the catalog. `statements` are the unfinished deletes for earlier changes of it.
    async fn check(&mut self, statements: &mut Vec<watch::Receiver<Stage>>) -> io::Result<()> {
        let progress = *self.of_rows.borrow_and_update();
        statements.extend(self.schema.check(self.queries).await?.map(|batch| batch.stage()));
        statements.retain(|stage| *stage.borrow() < Stage::Finished);
        if !statements.is_empty() {
            return Ok(());
        }
        self.schema.show_published();
        if let Some(layout) = self.schema.take_unsaved() {
            self.settled.send_replace(Some(layout));
        }
        self.progress.send_replace(progress);
        if let Some(positions) = self.database.positions() {
            positions.apply(Position::Offset(progress.applied.0));
            positions.finish(Position::Offset(progress.finished.0));
        }
        Ok(())
    }
}
