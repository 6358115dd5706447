//! Locks and atomics for the store and the watchers. Normally these come from parking_lot and the standard
//! library. The test-only feature `shuttle` swaps in shuttle's, so that tests can explore thousands of
//! interleavings and detect deadlocks.

#[cfg(not(feature = "shuttle"))]
pub(crate) use parking_lot::{Mutex, MutexGuard};
#[cfg(not(feature = "shuttle"))]
pub(crate) use std::sync::atomic;

#[cfg(feature = "shuttle")]
pub(crate) use shuttle::sync::{MutexGuard, atomic};
#[cfg(feature = "shuttle")]
pub(crate) use stepped::Mutex;

#[cfg(feature = "shuttle")]
mod stepped {
    use super::MutexGuard;

    /// shuttle's mutex with parking_lot's API.
    #[derive(Debug, Default)]
    pub(crate) struct Mutex<T>(shuttle::sync::Mutex<T>);

    impl<T> Mutex<T> {
        pub(crate) fn new(value: T) -> Self {
            Self(shuttle::sync::Mutex::new(value))
        }

        pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
            self.0.lock().expect("nobody panics under a lock")
        }

        pub(crate) fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
            self.0.try_lock().ok()
        }

        pub(crate) fn get_mut(&mut self) -> &mut T {
            self.0.get_mut().expect("nobody panics under a lock")
        }
    }
}
