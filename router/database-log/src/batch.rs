//! Counts the deletes of one transaction until they are applied and finished.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ahash::AHashMap;
use changes::Table;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::sampler::Sample;

/// The progress of the deletes of one transaction or request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Begun,
    /// All keys have been deleted once, or their deletes are stored durably.
    Applied,
    /// The deletes of whole tables have also been repeated, after `repeat_after`.
    Finished,
}

/// Tracks the deletes caused by one database transaction or one `POST /changes` request.
#[derive(Debug)]
pub struct Batch {
    /// The number of deletes not yet applied. It is one higher while deletes can still be added to the batch.
    unapplied: AtomicUsize,
    unfinished: AtomicUsize,
    stage: watch::Sender<Stage>,
    /// The batch's keys that are sampled for stale reads.
    samples: Mutex<Vec<Sample>>,
    /// The number of changed rows in each table that has a rule.
    rows: Mutex<AHashMap<Table, u64>>,
}

impl Batch {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            unapplied: AtomicUsize::new(1),
            unfinished: AtomicUsize::new(1),
            stage: watch::Sender::new(Stage::Begun),
            samples: Mutex::default(),
            rows: Mutex::default(),
        })
    }

    /// Counts a changed row, and returns how many rows of its table were counted before.
    pub fn count_row(&self, table: &Table) -> u64 {
        let mut rows = self.rows.lock();
        match rows.get_mut(table) {
            Some(count) => std::mem::replace(count, *count + 1),
            None => rows.insert(table.clone(), 1).unwrap_or(0),
        }
    }

    /// Whether the transaction has changed more than `max_rows` rows of the table. All keys of the table are then
    /// deleted, and a reader need not decode further rows.
    pub(crate) fn exceeds(&self, table: &Table, max_rows: u64) -> bool {
        self.rows.lock().get(table).is_some_and(|count| *count > max_rows)
    }

    pub fn sample(&self, key: &[u8]) {
        if let Some(sample) = Sample::of(key) {
            self.samples.lock().push(sample);
        }
    }

    pub(crate) fn take_samples(&self) -> Vec<Sample> {
        std::mem::take(&mut self.samples.lock())
    }

    pub fn stage(&self) -> watch::Receiver<Stage> {
        self.stage.subscribe()
    }

    pub fn expect(&self, deletes: usize) {
        self.unapplied.fetch_add(deletes, Ordering::AcqRel);
        self.unfinished.fetch_add(deletes, Ordering::AcqRel);
    }

    /// Marks the batch as complete, so that no more deletes are added. [`Batch::expect`] must not be called
    /// afterwards.
    pub fn seal(&self) {
        self.one_applied();
        self.one_finished();
    }

    /// Records that one key was deleted for the first time.
    pub fn one_applied(&self) {
        if self.unapplied.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.stage.send_replace(Stage::Applied);
        }
    }

    /// Records that one delete needs no further work.
    pub fn one_finished(&self) {
        if self.unfinished.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.stage.send_replace(Stage::Finished);
        }
    }
}
