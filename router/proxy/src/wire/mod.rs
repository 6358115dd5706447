//! The router's basic types: requests, replies, upstream errors, and the ids of reply recipients.

pub(crate) mod arena;
pub mod failure;
pub(crate) mod fate;
pub(crate) mod ids;
pub mod reply;
pub mod request;
