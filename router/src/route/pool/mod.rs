//! The routes of one pool: which server owns a key, the way to that server, and a change of servers.

pub(crate) mod amounts;
pub(crate) mod announced;
pub(crate) mod checked;
pub(crate) mod copy;
pub(crate) mod dialect;
pub(crate) mod error;
pub(crate) mod fixed;
pub(crate) mod hash;
pub(crate) mod held;
pub(crate) mod keep_prefix;
pub(crate) mod null;
pub(crate) mod replicas;
pub(crate) mod server;
pub(crate) mod transition;
