//! What a program gets from its machine: time, random numbers and files. Code that takes them from here also
//! runs in the simulation.
//!
//! ```
//! let start = host::clock::now();
//! assert!(host::random::below(6) < 6);
//! assert!(host::clock::now() >= start);
//! ```

mod boot;
mod files;

#[cfg(feature = "simulation")]
pub mod simulation;

pub mod clock;
pub mod disk;
pub mod random;
mod rules;

pub use boot::boot_id;
pub use rules::{Rule, checks_invariants, without};

/// Spawns an async task on this thread. In a simulation, tasks run in a repeatable order: see [`ordered`].
pub fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> tokio::task::JoinHandle<T> {
    tokio::task::spawn_local(ordered(task))
}

/// Wraps a task's future so that, in a simulation, tasks that wake together run in a repeatable order. Tokio's
/// `watch` channel wakes them in random order.
pub fn ordered<T>(task: impl Future<Output = T>) -> impl Future<Output = T> {
    #[cfg(feature = "simulation")]
    let task = simulation::ordered(task);
    task
}
