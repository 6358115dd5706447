//! The state of a binary protocol client, and the translation between its frames and text requests.

pub(crate) mod conversation;
pub(crate) mod reply;
pub(crate) mod request;
