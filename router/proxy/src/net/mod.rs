//! The event sources that wake a worker: sockets and timers.

pub(crate) mod accept_queues;
pub mod inherited;
mod kernel_timer;
pub(crate) mod ready;
pub mod service_manager;
pub(crate) mod socket;
pub(crate) mod timer;
