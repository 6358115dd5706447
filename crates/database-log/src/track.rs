//! Transactions of a log that were read, and how far their deletes are.

use std::io;

use tokio::sync::{mpsc, watch};

use super::batch::{Batch, Stage};
use super::sampler::Sample;
use super::sink::ChangeSink;

/// Transactions that are not finished.
const TRANSACTIONS_MAX: usize = 100_000;

/// A transaction that was read.
struct Read<P> {
    stage: watch::Receiver<Stage>,
    /// Its end in the log.
    end: P,
    /// When it was committed, in microseconds of Unix time, if the log says that.
    committed_us: Option<u64>,
    /// Sampled keys that it changed.
    samples: Vec<Sample>,
}

/// Takes transactions in the order of the log.
pub(crate) struct Tracker<P> {
    to_apply: mpsc::Sender<Read<P>>,
    to_finish: mpsc::Sender<Read<P>>,
}

/// Follows them.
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
    /// All deletes of a transaction are ordered.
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
    /// Calls back as transactions are applied, and as they are finished, in the order of the log.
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
        if let Some(database) = database.filter(|_| *next.stage.borrow() < stage) {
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
