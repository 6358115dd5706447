//! What must be deleted on each server, and which requests wait for that.

pub(crate) mod accepted;
pub(crate) mod account;
pub(crate) mod ack;
pub(crate) mod backlog;
pub(crate) mod contents;
pub(crate) mod gaps;
pub(crate) mod gate;
pub mod gutter_keys;
pub(crate) mod scope;
pub(crate) mod state;
pub(crate) mod unanswered;
