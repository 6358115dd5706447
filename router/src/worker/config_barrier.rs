//! Where workers wait for each other, so that all of them go by another configuration from the same moment on: no request
//! is answered by the old one after another was by the new one.
//!
//! It takes as long as the slowest worker's turn. Whoever has waited too long calls it off for all.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// How long a worker holds up its clients for the others. Turns take microseconds; a machine with too much to do may leave
/// a thread without time for longer.
const PATIENCE: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// So many have not come yet.
    Awaits(usize),
    Met,
    CalledOff,
}

#[derive(Debug)]
struct Barrier {
    state: Mutex<State>,
    changed: Condvar,
}

/// A worker's place at a meeting. One that is dropped is not waited for: its worker is gone.
#[derive(Debug)]
pub(crate) struct BarrierSlot(Arc<Barrier>);

/// The seats of a meeting of `count`.
pub(crate) fn slots(count: usize) -> Vec<BarrierSlot> {
    let barrier = Arc::new(Barrier {
        state: Mutex::new(State::Awaits(count)),
        changed: Condvar::new(),
    });
    (0..count).map(|_| BarrierSlot(Arc::clone(&barrier))).collect()
}

impl BarrierSlot {
    /// Waits for the others; false if it was called off, and so for everybody.
    pub(crate) fn meet(self) -> bool {
        let barrier = Arc::clone(&self.0);
        drop(self);
        let mut state = barrier.state.lock();
        let awaits = |state: &mut State| matches!(state, State::Awaits(_));
        barrier.changed.wait_while_for(&mut state, awaits, PATIENCE);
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
    fn all_meet_or_nobody_does() {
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
