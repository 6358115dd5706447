//! The client side of the memcached protocol, shared by all programs that connect to servers.
//!
//! [`Pipeline`] is the core: given the requests sent and the bytes received, it matches each reply to its
//! request. [`Connection`] is a thin async wrapper for callers that send a request and await the reply.
//! Routing, server selection and failure detection are left to the caller.

mod reply;
mod version;

mod placeholder;

mod pipeline;

mod connection;

pub use connection::{Connection, Reply};
pub use pipeline::split::{FirstValues, split_reply};
pub use pipeline::{Entry, ParsedReply, Pipeline, Tag, ValueAt};
pub use placeholder::{PLACEHOLDER_FLAGS, without_placeholders};
pub use reply::{ReplyFormat, ReplyKind};
pub use version::Version;
