//! What must be deleted on each server, and which requests wait for that.

pub(crate) mod accepted;
pub(crate) mod account;
pub(crate) mod ack;
pub(crate) mod behind;
pub(crate) mod blocked_keys;
pub(crate) mod cleared;
pub(crate) mod conduct;
pub(crate) mod contents;
pub(crate) mod counter;
pub(crate) mod gaps;
pub(crate) mod gate;
pub(crate) mod held_keys;
pub(crate) mod majority;
pub(crate) mod outage;
pub(crate) mod position;
pub(crate) mod refusals;
pub(crate) mod state;
pub(crate) mod unanswered;
