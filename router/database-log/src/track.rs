//! Tracks the transactions read from a log until their deletes are finished.

use std::io;

use tokio::sync::{mpsc, watch};

use super::batch::{Batch, Stage};
use super::sampler::Sample;
use super::sink::ChangeSink;

/// Maximum number of unfinished transactions.
const TRANSACTIONS_MAX: usize = 100_000;

/// A transaction that was read from the database log, and whose deletes are being tracked.
struct Read<P> {
    stage: watch::Receiver<Stage>,
    /// The transaction's end position in the log.
    end: P,
    /// The transaction's commit time in microseconds of Unix time, if the database log contains it.
    committed_us: Option<u64>,
    /// The sampled keys that the transaction changed.
    samples: Vec<Sample>,
}

/// The sending half of the queue that tracks the deletes of database transactions. It takes transactions in log
/// order.
pub(crate) struct Tracker<P> {
    to_apply: mpsc::Sender<Read<P>>,
    to_finish: mpsc::Sender<Read<P>>,
}

/// The receiving half of the queue that tracks database transactions. It waits until each transaction's deletes
/// are done.
pub(crate) struct Tracked<P> {
    to_apply: mpsc::Receiver<Read<P>>,
    to_finish: mpsc::Receiver<Read<P>>,
}

pub(crate) fn stopping() -> io::Error {
    io::Error::other("the router is stopping")
}

pub(crate) fn tracker<P>() -> (Tracker<P>, Tracked<P>) {
    let (apply, to_apply) = mpsc::channel(TRANSACTIONS_MAX);
    let (finish, to_finish) = mpsc::channel(TRANSACTIONS_MAX);
    let tracker = Tracker {
        to_apply: apply,
        to_finish: finish,
    };
    (tracker, Tracked { to_apply, to_finish })
}

impl<P: Clone> Tracker<P> {
    /// Tracks a transaction whose deletes have all been queued.
    pub(crate) async fn add(&self, batch: &Batch, end: P, committed_us: Option<u64>) -> io::Result<()> {
        batch.seal();
        let mut samples = batch.take_samples();
        for queue in [&self.to_apply, &self.to_finish] {
            let read = Read {
                stage: batch.stage(),
                end: end.clone(),
                committed_us,
                samples: std::mem::take(&mut samples),
            };
            queue.send(read).await.map_err(|_closed| stopping())?;
        }
        Ok(())
    }
}

impl<P> Tracked<P> {
    /// Calls `applied` when a transaction's keys have been deleted, and `finished` when the deletes have been
    /// repeated. Both are called in log order.
    pub(crate) async fn run(
        self,
        database: &dyn ChangeSink,
        applied: impl FnMut(P),
        finished: impl FnMut(P),
    ) -> io::Result<()> {
        tokio::select! {
            ended = follow(Some(database), self.to_apply, Stage::Applied, applied) => ended,
            ended = follow(None, self.to_finish, Stage::Finished, finished) => ended,
        }
    }
}

async fn follow<P>(
    database: Option<&dyn ChangeSink>,
    mut read: mpsc::Receiver<Read<P>>,
    stage: Stage,
    mut reached: impl FnMut(P),
) -> io::Result<()> {
    while let Some(mut next) = read.recv().await {
        if let Some(database) = database
            && *next.stage.borrow() < stage
        {
            database.status().begin(next.committed_us);
        }
        next.stage
            .wait_for(|now| *now >= stage)
            .await
            .map_err(|_closed| stopping())?;
        if let Some(database) = database {
            database.status().end(next.committed_us);
            if let (Some(positions), Some(committed_us)) = (database.positions(), next.committed_us) {
                for sample in next.samples {
                    positions.sampler.deleted(sample, committed_us);
                }
            }
        }
        reached(next.end);
    }
    Err(stopping())
}
