//! A machine's own clocks, which can stand still while the simulation goes on.
//!
//! Tokio has one clock and one set of timers for each runtime. So such a machine gets a runtime that runs no task. The
//! machine's process is polled in its context, and the scheduler advances it in steps of [`TICK`].

use std::task::Waker;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle, Runtime};

/// The resolution of Tokio's timers.
pub(super) const TICK: Duration = Duration::from_millis(1);

pub(super) fn paused_runtime() -> Runtime {
    let runtime = Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build();
    runtime.expect("a runtime without I/O needs nothing from the system")
}

pub(super) struct OwnClock {
    /// It is `None` only while the clock is dropped.
    runtime: Option<Runtime>,
    /// The time of the simulation that this clock has followed up to.
    followed: Instant,
    pub(super) is_stopped: bool,
    /// For how long it has stood still in all.
    pub(super) behind: Duration,
    /// The times are those of this clock.
    pub(super) alarms: Vec<(Instant, Waker)>,
}

impl OwnClock {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            runtime: Some(paused_runtime()),
            followed: now,
            is_stopped: false,
            behind: Duration::ZERO,
            alarms: Vec::new(),
        }
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("the clock is not dropped")
    }

    /// In its context, Tokio reads this clock and sets its timers.
    pub(super) fn handle(&self) -> Handle {
        self.runtime().handle().clone()
    }

    pub(super) fn lags(&self, now: Instant) -> bool {
        self.followed < now
    }

    /// Lets the time up to `now` go by without this clock.
    pub(super) fn skip(&mut self, now: Instant) {
        self.behind += now - std::mem::replace(&mut self.followed, now);
    }

    /// Advances the clock unless it is stopped, and wakes the tasks whose timers are due. No runtime may be running.
    pub(super) fn follow(&mut self, now: Instant) {
        if self.is_stopped {
            return self.skip(now);
        }
        let passed = now - std::mem::replace(&mut self.followed, now);
        let own_now = self.runtime().block_on(async {
            tokio::time::advance(passed).await;
            tokio::time::Instant::now().into_std()
        });
        for (_, waker) in self.alarms.extract_if(.., |(at, _)| *at <= own_now) {
            waker.wake();
        }
    }
}

impl Drop for OwnClock {
    /// A task may drop a clock, and must not wait for a runtime's threads.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
