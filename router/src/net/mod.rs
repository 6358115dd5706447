//! What a worker is woken by: sockets, and the clock.

pub(crate) mod inherited;
pub(crate) mod ready;
pub(crate) mod socket;
pub(crate) mod timer;
