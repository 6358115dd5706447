//! Deletes all keys of the tables whose changes the router cannot read from the log. This is rate limited,
//! because a wrong database setting produces such changes continuously.
//!
//! The first waiting change keeps its transaction unfinished. So the wait counts as delay, and a restart repeats it.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use changes::Table;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::batch::Batch;
use crate::sink::ChangeSink;

/// The minimum interval between two deletes of all keys.
const REPEAT_MIN: Duration = Duration::from_secs(5);
/// Maximum number of tables with unreadable changes that are tracked one by one. Above it, the keys of all
/// tables are deleted.
const TABLES_MAX: usize = 1000;

#[derive(Debug, Default)]
struct Waiting {
    /// The tables whose changes could not be read, each with the reason. `None` stands for all tables.
    tables: BTreeMap<Option<Vec<String>>, String>,
    first: Option<Arc<Batch>>,
}

#[derive(Debug, Default)]
pub(super) struct Unread {
    waiting: Mutex<Waiting>,
    added: Notify,
}

impl Unread {
    /// Records that a change to `table` could not be read. `None` means that any table may have changed.
    pub(super) fn add(&self, table: Option<&Table>, why: &str, batch: &Arc<Batch>) {
        let mut waiting = self.waiting.lock();
        let table = if waiting.tables.len() < TABLES_MAX {
            table
        } else {
            None
        };
        waiting
            .tables
            .insert(table.map(|table| table.parts.clone()), why.to_owned());
        if waiting.first.is_none() {
            batch.expect(1);
            waiting.first = Some(Arc::clone(batch));
            self.added.notify_one();
        }
    }

    /// Deletes the keys for as long as the log is read.
    pub(super) async fn keep_deleting(&self, database: &dyn ChangeSink) -> io::Result<()> {
        loop {
            self.added.notified().await;
            let Waiting { tables, first } = std::mem::take(&mut *self.waiting.lock());
            for (parts, why) in tables {
                let table = parts.map(|parts| Table { parts });
                database.missed_changes(table.as_ref(), &why).await;
            }
            if let Some(batch) = first {
                batch.one_applied();
                batch.one_finished();
            }
            sleep(REPEAT_MIN).await;
        }
    }
}
