//! A barrier at which all workers switch to a new configuration together. No request uses the old
//! configuration after another has used the new one.
//!
//! The wait lasts as long as the slowest worker's iteration. A worker that times out cancels the switch for all.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// How long a worker waits for the others to switch configuration, during which it serves no client. They
/// normally arrive within microseconds, but an overloaded machine can leave a thread unscheduled for much
/// longer.
const TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The barrier still waits for this many workers.
    Awaits(usize),
    Met,
    CalledOff,
}

#[derive(Debug)]
struct Barrier {
    state: Mutex<State>,
    changed: Condvar,
}

/// One worker's slot in the barrier. A dropped slot counts as arrived, so that a dead worker does not block
/// the others.
#[derive(Debug)]
pub struct BarrierSlot(Arc<Barrier>);

/// Creates a barrier for `count` workers and returns their slots.
pub fn slots(count: usize) -> Vec<BarrierSlot> {
    let barrier = Arc::new(Barrier {
        state: Mutex::new(State::Awaits(count)),
        changed: Condvar::new(),
    });
    (0..count).map(|_| BarrierSlot(Arc::clone(&barrier))).collect()
}

impl BarrierSlot {
    /// Waits for the other workers. Returns false, in every worker, if the barrier was cancelled.
    pub(crate) fn meet(self) -> bool {
        #[cfg(any(test, feature = "simulation"))]
        if host::simulation::is_running() {
            return true;
        }
        let barrier = Arc::clone(&self.0);
        drop(self);
        let mut state = barrier.state.lock();
        let awaits = |state: &mut State| matches!(state, State::Awaits(_));
        barrier.changed.wait_while_for(&mut state, awaits, TIMEOUT);
        if awaits(&mut state) {
            *state = State::CalledOff;
            barrier.changed.notify_all();
        }
        *state == State::Met
    }
}

impl Drop for BarrierSlot {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if let State::Awaits(count) = *state {
            *state = match count {
                0 | 1 => State::Met,
                more => State::Awaits(more - 1),
            };
            self.0.changed.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::slots;

    #[test]
    fn all_workers_pass_the_barrier_or_none_does() {
        let together = slots(3)
            .into_iter()
            .map(|slot| std::thread::spawn(|| slot.meet()));
        let together: Vec<_> = together.collect();
        assert!(together.into_iter().all(|thread| thread.join().unwrap()));

        let mut alone = slots(2);
        let late = alone.pop().unwrap();
        assert!(!alone.pop().unwrap().meet(), "the other has not come");
        assert!(!late.meet(), "so it does not go on alone either");
    }

    #[test]
    fn a_worker_that_is_gone_is_not_waited_for() {
        let mut slots = slots(2);
        drop(slots.pop());
        assert!(slots.pop().unwrap().meet());
    }
}
