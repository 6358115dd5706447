//! Knows which background jobs run, and how far their copying has come. This module does no I/O and reads no clock.
//!
//! The crate `decisions` names all jobs that should run. A job that it no longer names is aborted. A job that copies is
//! only asked to stop, because it must remove its placeholders from the servers. It counts as running until it has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use decisions::{Job, Observed, Outcome};

use super::copy_keys::Copying;
use super::copy_limit::CopyLimit;

/// The least time between two failures of a job that cannot begin.
const FAILS_AGAIN_AFTER: Duration = Duration::from_secs(1);

pub(super) fn has_failed(seen: &Observed, job: &Job) -> bool {
    matches!(seen.outcomes.get(job), Some((Outcome::Failed(_), _)))
}

/// When a job that cannot begin may report that. Some jobs are repeated as soon as they end, so a second failure waits.
pub(super) fn may_fail_at(seen: &Observed, job: &Job) -> Option<Instant> {
    if !has_failed(seen, job) {
        return None;
    }
    let (_, ended) = seen.outcomes.get(job)?;
    Some(*ended + FAILS_AGAIN_AFTER)
}

/// One attempt at a job. `Task` is what aborts it.
pub(super) struct Attempt<Task> {
    pub task: Task,
    /// Set if the job copies items.
    pub copying: Option<Arc<Copying>>,
    /// For a clean-up, the version of the server's stale keys when the attempt began.
    pub version: Option<u64>,
}

impl<Task> Attempt<Task> {
    fn is_stopping(&self) -> bool {
        self.copying.as_ref().is_some_and(|copying| copying.is_stopped())
    }
}

pub(super) struct JobTable<Task> {
    running: BTreeMap<Job, Attempt<Task>>,
    /// The last attempt for each old server in the current phase of a change, also if it has ended.
    migrations: BTreeMap<Job, Arc<Copying>>,
    copy_limit: CopyLimit,
}

impl<Task> JobTable<Task> {
    pub(super) const fn new(copy_limit: CopyLimit) -> Self {
        Self {
            running: BTreeMap::new(),
            migrations: BTreeMap::new(),
            copy_limit,
        }
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Job> {
        self.running.keys()
    }

    pub(super) fn is_running(&self, job: &Job) -> bool {
        self.running.contains_key(job)
    }

    pub(super) fn job_of(&self, is_it: impl Fn(&Task) -> bool) -> Option<&Job> {
        (self.running.iter()).find_map(|(job, attempt)| is_it(&attempt.task).then_some(job))
    }

    /// Whether a job that was asked to stop may still use its servers.
    pub(super) fn is_one_stopping(&self) -> bool {
        self.running.values().any(Attempt::is_stopping)
    }

    pub(super) fn stop_all_but(&mut self, needed: &BTreeSet<Job>, mut abort: impl FnMut(&Task)) {
        self.running.retain(|job, attempt| match &attempt.copying {
            _ if needed.contains(job) => true,
            Some(copying) => {
                copying.stop();
                true
            }
            None => {
                abort(&attempt.task);
                false
            }
        });
    }

    pub(super) fn on_start(&mut self, job: Job, attempt: Attempt<Task>) {
        if let (Job::Copy { pool, source, .. }, Some(copying)) = (&job, &attempt.copying) {
            let is_earlier = |other: &Job| matches!(other, Job::Copy { pool: of, source: from, .. } if (of, from) == (pool, source));
            self.migrations.retain(|other, _| !is_earlier(other));
            self.migrations.insert(job.clone(), Arc::clone(copying));
        }
        self.running.insert(job, attempt);
    }

    /// Returns the attempt if its outcome counts. That of an aborted or stopped one does not.
    pub(super) fn on_end(&mut self, job: &Job) -> Option<Attempt<Task>> {
        self.running.remove(job).filter(|attempt| !attempt.is_stopping())
    }

    /// The pool, the old server and the progress of each copy in the current phase.
    pub(super) fn migrations(&self) -> impl Iterator<Item = (&String, &String, &Copying)> {
        self.migrations.iter().filter_map(|(job, copying)| match job {
            Job::Copy { pool, source, .. } => Some((pool, source, &**copying)),
            _ => None,
        })
    }

    pub(super) fn has_tried_copy(&self, job: &Job) -> bool {
        self.migrations.contains_key(job)
    }

    /// Takes the copies whose pool is in another phase by now, each with its pool and its old server.
    pub(super) fn take_ended_migrations(
        &mut self,
        epoch_of: impl Fn(&str) -> Option<u64>,
    ) -> Vec<(String, String, Arc<Copying>)> {
        let is_current =
            |job: &Job| matches!(job, Job::Copy { pool, epoch, .. } if epoch_of(pool) == Some(*epoch));
        let ended = self.migrations.extract_if(.., |job, _| !is_current(job));
        let ended = ended.filter_map(|(job, copying)| match job {
            Job::Copy { pool, source, .. } => Some((pool, source, copying)),
            _ => None,
        });
        ended.collect()
    }

    /// The share of their items that the old servers have gone through. It falls when an attempt is repeated.
    pub(super) fn copied_share(&self) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "a share to be shown")]
        let (done, all) = self.migrations.values().fold((0.0, 0.0), |(done, all), copying| {
            let items = copying.items() as f64;
            (done + copying.done() * items, all + items)
        });
        done / f64::max(all, 1.0)
    }

    /// How long a pool may copy its items. The end moves later while the copying makes progress.
    pub(super) fn copy_timeout(&mut self, is_copying: bool, now: Instant) -> Duration {
        if is_copying {
            let advanced = self.migrations.values().filter_map(|copying| copying.advanced());
            self.copy_limit.on_copying(advanced.max(), now);
        } else {
            self.copy_limit.on_rest();
        }
        self.copy_limit.allowed()
    }
}

#[cfg(test)]
mod tests {
    use decisions::Targets;

    use super::*;

    fn probe() -> Job {
        let (pool, address) = ("p".to_owned(), "a:1".to_owned());
        Job::Probe { pool, address }
    }

    fn copy(source: &str, epoch: u64) -> Job {
        Job::Copy {
            pool: "p".to_owned(),
            epoch,
            source: source.to_owned(),
            targets: Targets::default(),
        }
    }

    /// Each job's task is its place in `jobs`.
    fn table(jobs: &[Job]) -> JobTable<usize> {
        let mut table = JobTable::new(CopyLimit::new(Duration::MAX));
        for (task, job) in jobs.iter().enumerate() {
            let copying = job.copies_in().map(|_| Arc::default());
            let version = None;
            table.on_start(
                job.clone(),
                Attempt {
                    task,
                    copying,
                    version,
                },
            );
        }
        table
    }

    #[test]
    fn a_job_that_is_not_needed_is_aborted_but_a_copy_runs_until_it_has_stopped() {
        for (job, is_needed, is_aborted, is_stopping) in [
            (probe(), true, false, false),
            (probe(), false, true, false),
            (copy("a:1", 1), true, false, false),
            (copy("a:1", 1), false, false, true),
        ] {
            let mut table = table(std::slice::from_ref(&job));
            let mut aborted = false;
            let needed = BTreeSet::from_iter(is_needed.then(|| job.clone()));
            table.stop_all_but(&needed, |_| aborted = true);
            assert_eq!(
                (aborted, table.is_one_stopping()),
                (is_aborted, is_stopping),
                "{job:?}"
            );
            assert_eq!(table.job_of(|task| *task == 0), (!is_aborted).then_some(&job));
            assert_eq!(table.on_end(&job).is_some(), is_needed, "{job:?}");
            assert!(!table.is_running(&job));
        }
    }

    #[test]
    fn the_last_copy_from_each_server_is_known_until_its_phase_has_ended() {
        for (epoch, ended, left) in [(Some(2), 1, 1), (Some(3), 2, 0), (None, 2, 0)] {
            let mut table = table(&[copy("a:1", 1), copy("b:1", 1), copy("a:1", 2), probe()]);
            table.on_end(&copy("a:1", 2));
            assert!(table.has_tried_copy(&copy("a:1", 2)) && !table.has_tried_copy(&copy("a:1", 1)));
            assert_eq!(table.take_ended_migrations(|_| epoch).len(), ended, "{epoch:?}");
            assert_eq!(table.migrations().count(), left, "{epoch:?}");
        }
    }

    #[test]
    fn only_a_repeated_failure_waits() {
        let now = servers::clock::now();
        for (outcome, expected) in [
            (None, None),
            (Some(Outcome::Done), None),
            (
                Some(Outcome::Failed(String::new())),
                Some(now + FAILS_AGAIN_AFTER),
            ),
        ] {
            let mut seen = Observed::default();
            seen.outcomes
                .extend(outcome.map(|outcome| (probe(), (outcome, now))));
            assert_eq!(may_fail_at(&seen, &probe()), expected);
        }
    }
}
