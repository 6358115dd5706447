//! Runs the ledger's background work: applies each server's pending deletes, saves changes to disk, and
//! exchanges announcements with other routers.

use std::collections::BTreeMap;
use std::future::pending;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use host::disk::Disk;
use parking_lot::Mutex;
use servers::clock;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::disk::storage::{Batch, Storage};
use crate::ledger::{Ledger, ReplicatedPool};
use crate::tasks::at_coordinator::Announcer;
use crate::tasks::cluster::{Cluster, Membership};
use crate::tasks::deleter::Deleter;
use crate::tasks::flagger::Flagger;
use crate::tasks::on_servers::Poller;
use crate::tasks::task::Task;

/// How often deadlines are checked while there are any.
const TICK: Duration = Duration::from_millis(50);
/// How long a stopping router tries to deregister at the coordinator.
const LEAVE_MAX: Duration = Duration::from_secs(1);
/// The pause after the journal could not be written.
const DISK_REST: Duration = Duration::from_millis(50);

/// The kinds of background task that the ledger runs for a server. A server has at most one of each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Identify,
    Probe,
    Count,
    Delete,
    Clear,
    Sweep,
}

impl Ledger {
    /// Does all the ledger's work until `ended` is true. It needs a runtime with local tasks. At the end, it saves
    /// what is left and unlocks the directory.
    pub async fn run(self: Arc<Self>, cluster: Option<Membership>, mut ended: watch::Receiver<bool>) {
        let writer = self
            .storage
            .lock()
            .take()
            .zip(self.state_disk().cloned())
            .map(|(storage, disk)| Writer {
                storage: Arc::new(Mutex::new(storage)),
                disk,
            });
        let process = cluster.as_ref().map_or(&self.run, |cluster| &cluster.process);
        self.state.lock().process.clone_from(process);
        let cluster = cluster.map(|membership| Rc::new(Cluster::new(Arc::clone(&self), membership)));
        let mut announcer = cluster.clone().map(Announcer::new);
        let poller = cluster.clone().map(Poller::new);
        let gutter_keys = self.gutter_keys();
        let mut counters = self.counters_file.lock().take().zip(self.state_disk());
        tokio::select! {
            biased;
            // Stop on the shutdown signal, and also on an error, which means that its sender was dropped.
            _ = ended.wait_for(|ended| *ended) => {}
            () = self.supervise() => {}
            () = self.watch_slow_replicas() => {}
            _ = gutter_keys.run() => {}
            () = optional(writer.as_ref().map(|writer| writer.run(&self))) => {}
            () = optional(counters.as_mut().map(|(file, disk)| self.keep_saving_counters(file, disk))) => {}
            () = optional(announcer.as_mut().map(Announcer::run)) => {}
            () = optional(poller.as_ref().map(Poller::run)) => {}
        }
        if let Some(writer) = &writer {
            if cluster.is_some() {
                self.state.lock().advance_position(Duration::ZERO, clock::now());
            }
            writer.write_batch(&self).await;
            // These have a batch of their own, because the disk may still lack the room for them.
            self.state.lock().save_refused();
            writer.write_batch(&self).await;
            if let Some((file, disk)) = &mut counters {
                self.save_counters(file, disk).await;
            }
            // Wait for a disk write that is still running, because it holds the lock on the state directory.
            writer.disk.run(|_| ()).await;
        }
        if let (Some(cluster), Some(mut announcer), Some(poller)) = (cluster, announcer, poller) {
            cluster.exchange.borrow_mut().is_leaving = true;
            // If deregistering fails, the other routers notice when this router's coordinator session
            // expires.
            let _ = tokio::join!(biased; timeout(LEAVE_MAX, announcer.leave()), poller.leave());
        }
    }

    async fn supervise(self: &Arc<Self>) {
        let started = clock::now();
        let mut tasks = BTreeMap::new();
        let mut flaggers: Vec<(ReplicatedPool, Vec<Task>)> = Vec::new();
        loop {
            let has_deadlines = self.state.lock().expire(clock::now());
            self.state.lock().review_aside();
            self.start_tasks(&mut tasks, started);
            if host::checks_invariants() {
                self.state.lock().check_invariants();
            }
            let pools = self.flagged_pools.lock().clone();
            flaggers.retain(|(pool, _)| pools.contains(pool));
            for (pool, lease) in pools.into_iter().zip(self.limits.lease.into_iter().cycle()) {
                if flaggers.iter().all(|(known, _)| *known != pool) {
                    let tasks = Flagger::for_pool(self, &pool, lease)
                        .into_iter()
                        .map(|flagger| Task::spawn(flagger.run()));
                    flaggers.push((pool, tasks.collect()));
                }
            }
            let has_task = |number| tasks.keys().any(|(of, _)| *of == number);
            self.state.lock().free_accounts(has_task, clock::now());
            let news = self.wakers.supervisor.notified();
            if has_deadlines {
                let _ = timeout(TICK, news).await;
            } else {
                news.await;
            }
        }
    }

    fn start_tasks(self: &Arc<Self>, tasks: &mut BTreeMap<(usize, Role), Task>, started: Instant) {
        tasks.retain(|_, task| task.is_running());
        let mut state = self.state.lock();
        let now = clock::now();
        let known = state.known(now);
        self.publish_patterns(&state);
        for (number, account) in state.accounts.iter_mut().enumerate() {
            if let Some(server) = account.to_identify.take() {
                let ledger = Arc::clone(self);
                tasks
                    .entry((number, Role::Identify))
                    .or_insert_with(|| Task::spawn(async move { ledger.identify(&server).await }));
            }
            if account.needs_probe() {
                tasks
                    .entry((number, Role::Probe))
                    .or_insert_with(|| Task::spawn(Arc::clone(self).probe_again(number)));
            }
            if account.has_counter() {
                tasks
                    .entry((number, Role::Count))
                    .or_insert_with(|| Task::spawn(Arc::clone(self).raise_counter(number, started)));
            }
            let deleter = || Deleter {
                ledger: Arc::clone(self),
                gate: Arc::clone(&account.gate),
            };
            if account.server.is_some() && account.has_job() {
                tasks
                    .entry((number, Role::Delete))
                    .or_insert_with(|| Task::spawn(deleter().delete_keys()));
            }
            if !account.cleared.waiting.is_empty() || !account.to_open(known, now).is_empty() {
                account.gate.clearing.notify_one();
                tasks
                    .entry((number, Role::Clear))
                    .or_insert_with(|| Task::spawn(Arc::clone(self).clear_keys(Arc::clone(&account.gate))));
            }
            if account.server.is_some() && account.next_sweep(known).is_some() {
                tasks
                    .entry((number, Role::Sweep))
                    .or_insert_with(|| Task::spawn(deleter().sweep()));
            }
        }
    }
}

/// Runs `work`, or waits forever if there is none.
async fn optional(work: Option<impl Future<Output = ()>>) {
    match work {
        Some(work) => work.await,
        None => pending().await,
    }
}

/// The task that saves changes to pending deletes. It writes all queued changes as one batch, so that a slow
/// disk delays only the requests that need it.
struct Writer {
    storage: Arc<Mutex<Storage>>,
    disk: Disk,
}

impl Writer {
    async fn run(&self, ledger: &Ledger) {
        loop {
            if !self.write_batch(ledger).await {
                ledger.wakers.writer.notified().await;
            } else if ledger.disk().1.is_some() {
                sleep(DISK_REST).await;
            }
        }
    }

    /// Saves all queued changes to pending deletes to disk. Returns false if there were none.
    async fn write_batch(&self, ledger: &Ledger) -> bool {
        let Some(batch) = Batch::take(&mut ledger.state.lock()) else {
            return false;
        };
        let storage = Arc::clone(&self.storage);
        let written = self
            .disk
            .run(move |files| storage.lock().write(files, batch))
            .await;
        written.apply(&mut ledger.state.lock());
        true
    }
}
