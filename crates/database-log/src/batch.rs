//! Counts the deletes of one transaction until they are applied and finished.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::sampler::Sample;

/// How far the deletes of a transaction or a request are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Begun,
    /// All keys have been deleted once, or their deletes are stored durably.
    Applied,
    /// All deletes have been repeated, too.
    Finished,
}

/// The deletes of a transaction or a request.
#[derive(Debug)]
pub struct Batch {
    /// Deletes that are not applied yet, and one more until all are known.
    unapplied: AtomicUsize,
    unfinished: AtomicUsize,
    stage: watch::Sender<Stage>,
    /// Keys whose reads are followed.
    samples: Mutex<Vec<Sample>>,
}

impl Batch {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            unapplied: AtomicUsize::new(1),
            unfinished: AtomicUsize::new(1),
            stage: watch::Sender::new(Stage::Begun),
            samples: Mutex::default(),
        })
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

    /// All deletes have been announced by [`Batch::expect`].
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

    /// Records that the delete of one key was repeated.
    pub fn one_finished(&self) {
        if self.unfinished.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.stage.send_replace(Stage::Finished);
        }
    }
}
