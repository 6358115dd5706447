//! A running router and its graceful shutdown.

use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use servers::clock;
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use proxy::timeouts::STALLED_LOCK_HOLD_MAX;
use proxy::worker::{Control, WorkerHandle};

/// Whether this router handles the process's signals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Signals {
    Obey,
    Ignore,
}

/// Extra time for other threads to stop if the workers have used up the drain timeout.
const LAST_GRACE: Duration = Duration::from_secs(1);
/// Poll interval while waiting for a thread to stop.
const END_TICK: Duration = Duration::from_millis(2);

/// How often a router that is about to stop looks for clients that hold a lock.
const LOCK_TICK: Duration = Duration::from_millis(5);

/// Guards essential threads. If one panics, the router exits with an error, so that its supervisor restarts
/// it.
#[derive(Clone, Default)]
pub(crate) struct Vital(Arc<VitalState>);

#[derive(Default)]
struct VitalState {
    has_panicked: AtomicBool,
    /// The handle that stops the router. It is set once all threads have started.
    stop: OnceLock<Stop>,
}

/// The error that the router exits with after one of its essential threads has panicked.
#[derive(Debug, thiserror::Error)]
#[error("a thread stopped because of an internal error")]
pub(crate) struct ThreadPanicked;

impl Vital {
    /// Runs `work`, and stops the router if it panics.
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

    /// Sets the handle that stops the router after a panic.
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

/// The thread that runs the ledger of pending deletes. It ends when `ended` becomes true or is dropped.
pub(crate) struct LedgerThread {
    pub ended: watch::Sender<bool>,
    pub thread: JoinHandle<()>,
}

/// A running router: its listening addresses and the handles of its threads.
pub(crate) struct Running {
    /// The address for clients without TLS. `None` with `-p off`.
    pub addr: Option<SocketAddr>,
    /// The address for TLS clients.
    pub tls_addr: Option<SocketAddr>,
    pub unix: Option<PathBuf>,
    pub admin_addr: Option<SocketAddr>,
    pub stop: Stop,
    pub vital: Vital,
    pub workers: Vec<JoinHandle<()>>,
    pub background: Option<JoinHandle<()>>,
    pub ledger: Option<LedgerThread>,
    /// Embedded nodes outlive the workers that send them requests.
    pub nodes: Vec<cache_node::embedded::Handle>,
    #[expect(dead_code, reason = "it keeps other routers out of the directory")]
    pub default_state: Option<super::default_state::DefaultState>,
}

/// Stops a running router. It is used by the embedding program's handle and by the signal handler.
#[derive(Clone)]
pub(crate) struct Stop {
    pub workers: Vec<WorkerHandle>,
    pub draining: Arc<AtomicBool>,
    pub drain_timeout: Duration,
    /// When the router began to drain its clients, if it has begun.
    pub drained_since: Arc<OnceLock<Instant>>,
    /// Becomes true when the router has completely stopped.
    pub ended: watch::Sender<bool>,
    /// Notifying this has the effect of SIGTERM on a router that obeys signals.
    pub asked: Arc<Notify>,
}

impl Stop {
    pub(crate) fn new(workers: Vec<WorkerHandle>, drain_timeout: Duration) -> Self {
        Self {
            workers,
            draining: Arc::default(),
            drain_timeout,
            drained_since: Arc::default(),
            ended: watch::Sender::new(false),
            asked: Arc::default(),
        }
    }

    /// Waits briefly for a moment in which no client holds a lock. The router serves as usual meanwhile, whereas a
    /// [drain](Self::drain) serves only the holders.
    pub(crate) async fn await_lock_holders(&self) {
        let began = clock::now();
        let has_holder = async || {
            let (answer, mut answers) = unbounded_channel();
            for worker in &self.workers {
                worker.send(Control::HasLockHolder(clock::since(began), answer.clone()));
            }
            drop(answer);
            while let Some(has_holder) = answers.recv().await {
                if has_holder {
                    return true;
                }
            }
            false
        };
        let released = async {
            while has_holder().await {
                sleep(LOCK_TICK).await;
            }
        };
        let _ = timeout(STALLED_LOCK_HOLD_MAX.min(self.drain_timeout / 2), released).await;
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

    /// Drains the router, and forces it to stop after the drain timeout.
    pub(crate) fn leave(&self) {
        self.drain();
        let stop = self.clone();
        let timeout = self.drain_timeout;
        // Do not join the thread that enforces the drain timeout. It ends with the process.
        let _ = std::thread::Builder::new()
            .name("router-leave".to_owned())
            .spawn(move || {
                std::thread::park_timeout(timeout);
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
    /// Waits until a signal or a panic has stopped the router.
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

    /// Answers the open requests, then stops the router.
    pub(crate) fn drain(&mut self) {
        self.stop.drain();
        let timeout = self.stop.drain_timeout;
        let stop = self.stop.clone();
        let (done, is_done) = mpsc::channel::<()>();
        let last_resort = std::thread::spawn(move || {
            if is_done.recv_timeout(timeout) == Err(mpsc::RecvTimeoutError::Timeout) {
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

    /// Stops the threads other than the workers. Waits for them until the drain timeout, plus a short grace
    /// period.
    fn finish(&mut self) {
        let now = clock::now();
        let began = self.stop.drained_since.get().copied().unwrap_or(now);
        let by = (began + self.stop.drain_timeout).max(now + LAST_GRACE);
        self.stop.ended.send_replace(true);
        if let Some(background) = self.background.take() {
            end(background, by);
        }
        // Allow time to write pending deletes to disk.
        let by = by.max(clock::now() + LAST_GRACE);
        if let Some(ledger) = self.ledger.take() {
            ledger.ended.send_replace(true);
            end(ledger.thread, by);
        }
        for node in self.nodes.drain(..) {
            node.shutdown();
        }
    }
}

/// Waits for a thread to stop, until the deadline `by`.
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
