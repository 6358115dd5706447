//! The routes of one pool: which server owns a key, the way to that server, and a change of servers.

pub(crate) mod amounts;
pub(crate) mod announced;
pub mod checked;
pub(crate) mod copy;
pub mod dialect;
pub(crate) mod error;
pub(crate) mod fixed;
pub mod hash;
pub mod held;
pub(crate) mod keep_prefix;
pub(crate) mod null;
pub mod replicas;
pub(crate) mod server;
pub mod transition;
