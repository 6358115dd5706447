//! Wakes workers at their deadlines, by a [`KernelTimer`] or else from a separate thread. With its own timers, the runtime
//! would read the clock three times per iteration and scan them. That costs 200 instructions per request, for timers that
//! rarely fire.
//!
//! This thread also detects that the process was suspended, for example by SIGSTOP. A worker cannot detect that itself,
//! because it also sleeps for long when it has no requests.

use std::io;
use std::sync::Arc;
use std::task::Waker;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use servers::clock;

use super::kernel_timer::KernelTimer;

/// The thread runs at least this often.
const BEAT: Duration = Duration::from_millis(100);
/// If it has not run for this long, the process was paused.
pub(crate) const PAUSE_MIN: Duration = Duration::from_millis(250);

/// The thread that serves all workers' timers. It stops when this is dropped.
pub(crate) struct TimerThread {
    timers: Arc<TimerState>,
    thread: Option<JoinHandle<()>>,
}

/// One worker's timer.
pub(crate) struct Timer {
    timers: Arc<TimerState>,
    number: usize,
    kernel: Option<KernelTimer>,
}

#[derive(Default)]
struct TimerState {
    state: Mutex<State>,
    /// Wakes the timer thread when the earliest deadline moves earlier, and at shutdown.
    changed: Condvar,
}

#[derive(Default)]
struct State {
    sleepers: Vec<Entry>,
    /// The earliest deadline, which the thread sleeps until.
    nearest: Option<Instant>,
    ended: bool,
    /// When the process was last known to run.
    ran_at: Option<Instant>,
    /// When its last pause ended, in [`clock::micros`].
    resumed_at_us: u64,
}

struct Entry {
    at: Option<Instant>,
    waker: Waker,
}

impl TimerThread {
    /// Starts the thread.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub(crate) fn start() -> io::Result<Self> {
        let timers = Arc::new(TimerState::default());
        #[cfg(any(test, feature = "simulation"))]
        if host::simulation::is_running() {
            let beating = Arc::clone(&timers);
            host::spawn(async move {
                while !beating.state.lock().ended {
                    beating.state.lock().beat(clock::now());
                    tokio::time::sleep(BEAT).await;
                }
            });
            return Ok(Self { timers, thread: None });
        }
        let works = Arc::clone(&timers);
        let thread = Builder::new()
            .name("router-timer".to_owned())
            .spawn(move || works.run())?;
        Ok(Self {
            timers,
            thread: Some(thread),
        })
    }

    /// When the last pause of the process ended, in [`clock::micros`]. It is 0 if there was none.
    pub(crate) fn resumed_at_us(&self) -> u64 {
        let mut state = self.timers.state.lock();
        state.beat(clock::now());
        state.resumed_at_us
    }

    /// A timer that wakes `waker`, also after a pause of the process. Call it in the runtime that runs `waker`'s task.
    pub(crate) fn timer(&self, waker: Waker) -> Timer {
        // A simulation has neither the thread nor files.
        let kernel = self.thread.as_ref().and_then(|_| KernelTimer::new(&waker));
        Timer {
            kernel,
            ..self.timer_of_thread(waker)
        }
    }

    fn timer_of_thread(&self, waker: Waker) -> Timer {
        let mut state = self.timers.state.lock();
        let number = state.sleepers.len();
        state.sleepers.push(Entry { at: None, waker });
        Timer {
            timers: Arc::clone(&self.timers),
            number,
            kernel: None,
        }
    }
}

impl Drop for TimerThread {
    fn drop(&mut self) {
        self.timers.state.lock().ended = true;
        self.timers.changed.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Timer {
    /// Sets the timer to fire once, at `at` or shortly after. This replaces any earlier setting.
    pub(crate) fn ring_at(&self, at: Instant) {
        if let Some(kernel) = &self.kernel {
            return kernel.set(Some(at.saturating_duration_since(clock::now())));
        }
        let mut state = self.timers.state.lock();
        if let Some(sleeper) = state.sleepers.get_mut(self.number) {
            sleeper.at = Some(at);
            #[cfg(any(test, feature = "simulation"))]
            if host::simulation::is_running() {
                host::simulation::wake_at(at, sleeper.waker.clone());
            }
        }
        if state.nearest.is_none_or(|nearest| at < nearest) {
            state.nearest = Some(at);
            self.timers.changed.notify_one();
        }
    }

    pub(crate) fn cancel(&self) {
        if let Some(kernel) = &self.kernel {
            kernel.set(None);
        } else if let Some(sleeper) = self.timers.state.lock().sleepers.get_mut(self.number) {
            sleeper.at = None;
        }
    }

    /// Call this after each wake-up, or the next one may be lost.
    pub(crate) fn taken(&self) {
        if let Some(kernel) = &self.kernel {
            kernel.listen();
        }
    }
}

impl TimerState {
    fn run(&self) {
        let mut state = self.state.lock();
        while !state.ended {
            let now = clock::now();
            state.beat(now);
            state.ring(now);
            let until = state
                .nearest
                .map_or(now + BEAT, |nearest| nearest.min(now + BEAT));
            self.changed.wait_until(&mut state, until);
        }
    }
}

impl State {
    fn beat(&mut self, now: Instant) {
        if self.ran_at.replace(now).is_some_and(|at| at + PAUSE_MIN <= now) {
            self.resumed_at_us = clock::micros();
            // An idle worker must catch up now, and not when its next request comes.
            self.sleepers
                .iter()
                .for_each(|sleeper| sleeper.waker.wake_by_ref());
        }
    }

    /// Fires all timers that are due, and finds the next deadline.
    fn ring(&mut self, now: Instant) {
        for sleeper in &mut self.sleepers {
            if sleeper.at.is_some_and(|at| at <= now) {
                sleeper.at = None;
                sleeper.waker.wake_by_ref();
            }
        }
        self.nearest = self.sleepers.iter().filter_map(|sleeper| sleeper.at).min();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc::{Sender, channel};
    use std::task::{Wake, Waker};
    use std::time::{Duration, Instant};

    use servers::clock;

    use super::TimerThread;

    struct NamedWaker(u32, Sender<(u32, Instant)>);

    impl Wake for NamedWaker {
        fn wake(self: Arc<Self>) {
            self.1.send((self.0, clock::now())).unwrap();
        }
    }

    #[test]
    fn timers_fire_once_and_never_early() {
        let thread = TimerThread::start().unwrap();
        let (sender, receiver) = channel();
        let timer = |name| thread.timer_of_thread(Waker::from(Arc::new(NamedWaker(name, sender.clone()))));
        let (late, moved, soon) = (timer(1), timer(2), timer(3));
        let now = clock::now();
        let after = |millis| now + Duration::from_millis(millis);
        late.ring_at(after(60));
        moved.ring_at(after(3_600_000));
        moved.ring_at(after(30));
        soon.ring_at(after(10));
        // On a busy machine, several timers are due at once, and fire in any order.
        let mut woken: Vec<(u32, Instant)> = receiver.iter().take(3).collect();
        woken.sort_unstable();
        for ((name, at), (expected, millis)) in woken.into_iter().zip([(1, 60), (2, 30), (3, 10)]) {
            assert_eq!(name, expected);
            assert!(at >= after(millis), "timer {name} fired early");
        }
        drop(thread);
        assert!(receiver.try_recv().is_err(), "each rings once");
    }

    #[test]
    fn a_worker_s_timer_fires_each_time_unless_it_is_cancelled() {
        let thread = TimerThread::start().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()
            .unwrap();
        runtime.block_on(async {
            let (sender, receiver) = channel();
            let timer = |name| thread.timer(Waker::from(Arc::new(NamedWaker(name, sender.clone()))));
            let cancelled = timer(1);
            let kept = timer(2);
            for _ in 0..3 {
                let due = clock::now() + Duration::from_millis(20);
                cancelled.ring_at(due - Duration::from_millis(10));
                cancelled.cancel();
                kept.ring_at(due);
                let woken = loop {
                    tokio::task::yield_now().await;
                    if let Ok(woken) = receiver.try_recv() {
                        break woken;
                    }
                };
                // A pause of the test wakes all timers.
                if thread.resumed_at_us() > 0 {
                    return;
                }
                assert!(woken.0 == 2 && woken.1 >= due, "{woken:?}");
                kept.taken();
            }
        });
    }
}
