//! A router whose threads run, and how it ends in order.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use invalidation::pending_deletes::Invalidations;
use servers::clock;
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::worker::{Control, WorkerHandle};

/// Whether the process's signals are this router's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signals {
    Obey,
    Ignore,
}

/// What threads may take to end beyond the drain timeout, if the workers have used that up.
const LAST_GRACE: Duration = Duration::from_secs(1);
/// How often a thread is looked at that is to end.
const END_TICK: Duration = Duration::from_millis(2);

/// Threads that a router is of no use without. When one of them panics the router ends with an error, so that whoever watches over
/// it starts another.
#[derive(Clone, Default)]
pub(crate) struct Vital(Arc<VitalState>);

#[derive(Default)]
struct VitalState {
    has_panicked: AtomicBool,
    /// Known once all threads have been started.
    stop: OnceLock<Stop>,
}

/// A thread has panicked that the router was of no use without.
#[derive(Debug, thiserror::Error)]
#[error("a thread stopped because of an internal error")]
pub(crate) struct ThreadPanicked;

impl Vital {
    /// Does what the calling thread is there for.
    pub(crate) fn run(&self, work: impl FnOnce()) {
        if catch_unwind(AssertUnwindSafe(work)).is_err() {
            let thread = std::thread::current();
            error!(
                thread = thread.name(),
                "a thread stopped because of an internal error: the router stops. Please report this"
            );
            self.0.has_panicked.store(true, Ordering::Release);
            if let Some(stop) = self.0.stop.get() {
                stop.leave();
            }
        }
    }

    /// Says how the router is ended.
    pub(crate) fn end_with(&self, stop: &Stop) {
        let _ = self.0.stop.set(stop.clone());
        if self.has_panicked() {
            stop.leave();
        }
    }

    fn has_panicked(&self) -> bool {
        self.0.has_panicked.load(Ordering::Acquire)
    }
}

/// A router whose threads run.
pub(crate) struct Running {
    pub addr: SocketAddr,
    /// Where clients are taken over TLS.
    pub tls_addr: Option<SocketAddr>,
    pub unix: Option<PathBuf>,
    pub admin_addr: Option<SocketAddr>,
    pub stop: Stop,
    pub vital: Vital,
    pub workers: Vec<JoinHandle<()>>,
    pub background: Option<JoinHandle<()>>,
    pub invalidations: Arc<Invalidations>,
    /// They end when nobody can add or replay pending deletes any more.
    pub delete_threads: Vec<JoinHandle<()>>,
    /// Embedded nodes outlive the workers that ask them.
    pub nodes: Vec<cache_node::embedded::Handle>,
}

/// Ends a router: from its handle, or from a signal.
#[derive(Clone)]
pub(crate) struct Stop {
    pub workers: Vec<WorkerHandle>,
    pub draining: Arc<AtomicBool>,
    pub drain_timeout: Duration,
    /// When the drain began, if it has.
    pub drained_since: Arc<OnceLock<Instant>>,
    /// True once everything has ended.
    pub ended: watch::Sender<bool>,
}

impl Stop {
    pub(crate) fn new(workers: Vec<WorkerHandle>, drain_timeout: Duration) -> Self {
        Self {
            workers,
            draining: Arc::default(),
            drain_timeout,
            drained_since: Arc::default(),
            ended: watch::Sender::new(false),
        }
    }

    pub(crate) fn drain(&self) {
        if !self.draining.swap(true, Ordering::Relaxed) {
            info!("stopping: no new clients are accepted, and open requests are answered");
            let _ = self.drained_since.set(clock::now());
            for worker in &self.workers {
                worker.send(Control::Drain);
            }
        }
    }

    /// Drains, and ends when that has taken long enough.
    pub(crate) fn leave(&self) {
        self.drain();
        let stop = self.clone();
        let patience = self.drain_timeout;
        // It ends with the process; nobody has to wait for it.
        let _ = std::thread::Builder::new()
            .name("router-leave".to_owned())
            .spawn(move || {
                std::thread::park_timeout(patience);
                stop.stop();
            });
    }

    pub(crate) fn stop(&self) {
        for worker in &self.workers {
            worker.send(Control::Stop);
        }
    }
}

impl Running {
    /// Waits until a signal has ended it, or a bug.
    pub(crate) fn wait(&mut self) -> Result<(), ThreadPanicked> {
        for worker in self.workers.drain(..) {
            let _panicked = worker.join();
        }
        self.finish();
        if self.vital.has_panicked() {
            return Err(ThreadPanicked);
        }
        Ok(())
    }

    /// Lets it answer what it was asked, and ends it.
    pub(crate) fn drain(&mut self) {
        self.stop.drain();
        let patience = self.stop.drain_timeout;
        let stop = self.stop.clone();
        let (done, is_done) = mpsc::channel::<()>();
        let last_resort = std::thread::spawn(move || {
            if is_done.recv_timeout(patience) == Err(mpsc::RecvTimeoutError::Timeout) {
                stop.stop();
            }
        });
        for worker in self.workers.drain(..) {
            let _panicked = worker.join();
        }
        drop(done);
        let _panicked = last_resort.join();
        self.finish();
    }

    /// Ends the threads beside the workers. Whatever they wait for, the router does not wait for them longer than for its clients.
    fn finish(&mut self) {
        let now = clock::now();
        let began = self.stop.drained_since.get().copied().unwrap_or(now);
        let by = (began + self.stop.drain_timeout).max(now + LAST_GRACE);
        self.stop.ended.send_replace(true);
        if let Some(background) = self.background.take() {
            end(background, by);
        }
        self.invalidations.stop();
        // What is pending is to be on the disk.
        let by = by.max(clock::now() + LAST_GRACE);
        for thread in self.delete_threads.drain(..) {
            end(thread, by);
        }
        for node in self.nodes.drain(..) {
            node.shutdown();
        }
    }
}

/// Waits for a thread that is to end, until `by`.
fn end(thread: JoinHandle<()>, by: Instant) {
    while !thread.is_finished() {
        if clock::now() >= by {
            let thread = thread.thread().name().map(str::to_owned);
            return warn!(
                thread,
                "a thread did not stop in time: the router stops without waiting for it"
            );
        }
        std::thread::park_timeout(END_TICK);
    }
    let _panicked = thread.join();
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.stop();
        for worker in self.workers.drain(..) {
            let _panicked = worker.join();
        }
        self.finish();
    }
}
