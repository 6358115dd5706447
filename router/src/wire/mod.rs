//! Requests and replies as the router sees them, why there may be no reply, and the names of whoever waits for one.
//! Everything above speaks in these words.

pub(crate) mod arena;
pub(crate) mod failure;
pub(crate) mod ids;
pub(crate) mod reply;
pub(crate) mod request;
