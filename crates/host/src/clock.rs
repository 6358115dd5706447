//! The only module that reads the system clocks. Other code gets the time from here.

use std::time::{Duration, Instant, SystemTime};

/// Returns the current monotonic time.
#[expect(clippy::disallowed_methods, reason = "this is the clock")]
#[inline]
pub fn now() -> Instant {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return tokio::time::Instant::now().into_std();
    }
    Instant::now()
}

/// The time that has passed since `earlier`. `Instant::elapsed` would read the system's clock.
#[inline]
pub fn since(earlier: Instant) -> Duration {
    now().saturating_duration_since(earlier)
}

/// Returns the current Unix time, for timestamps that people or other machines read. It jumps when the clock is corrected.
#[expect(clippy::disallowed_methods, reason = "this is the clock")]
pub fn unix() -> Duration {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return crate::simulation::unix();
    }
    SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default()
}

/// Microseconds since the first call in this process. Comparable between threads.
pub fn micros() -> u64 {
    static START: std::sync::LazyLock<Instant> = std::sync::LazyLock::new(now);
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return u64::try_from(crate::simulation::elapsed_here().as_micros()).unwrap_or(u64::MAX);
    }
    u64::try_from(now().duration_since(*START).as_micros()).unwrap_or(u64::MAX)
}

/// Time since a worker's start, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct Micros(pub u64);

impl Micros {
    pub fn after(self, span: Duration) -> Self {
        let span = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        Self(self.0.saturating_add(span))
    }
}

#[cfg(all(test, feature = "simulation"))]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;
    use std::time::Duration;

    use tokio::time::sleep;

    use crate::simulation::{Listener, Machine, Setup, connect, run};

    const SECOND: Duration = Duration::from_secs(1);

    /// Starts a process with its own clocks that sleeps for 3 s. The cell then gets the time that has passed by each clock.
    fn sleeper() -> (Machine, Rc<Cell<Option<[Duration; 3]>>>) {
        let machine = Machine::new("sleeper");
        machine.use_own_clocks();
        let slept = Rc::new(Cell::new(None));
        let own = Rc::clone(&slept);
        machine.start(async move {
            let (now, unix, micros) = (super::now(), super::unix(), super::micros());
            sleep(3 * SECOND).await;
            let micros = Duration::from_micros(super::micros() - micros);
            own.set(Some([super::since(now), super::unix() - unix, micros]));
        });
        (machine, slept)
    }

    #[test]
    fn a_suspended_process_cannot_tell_its_pause_by_any_clock_or_timer() {
        run(Setup::default(), async {
            let (machine, slept) = sleeper();
            sleep(SECOND).await;
            machine.suspend();
            sleep(10 * SECOND).await;
            machine.resume();
            sleep(SECOND).await;
            assert_eq!(slept.get(), None);
            sleep(2 * SECOND).await;
            assert_eq!(slept.get(), Some([3 * SECOND; 3]));
        });
    }

    #[test]
    fn a_revert_ends_the_later_process_and_continues_that_of_the_snapshot() {
        run(Setup::default(), async {
            let (machine, slept) = sleeper();
            sleep(SECOND).await;
            let snapshot = machine.take_snapshot();
            machine.start(async {
                let _listener = Listener::bind(1);
                std::future::pending().await
            });
            sleep(10 * SECOND).await;
            connect((machine.address(), 1).into()).await.unwrap();
            snapshot.revert();
            sleep(SECOND).await;
            connect((machine.address(), 1).into()).await.unwrap_err();
            assert_eq!(slept.get(), None);
            sleep(2 * SECOND).await;
            assert_eq!(slept.get(), Some([3 * SECOND; 3]));
        });
    }
}
