//! What a member's router knows of the server in its process.

use std::fmt;
use std::net::SocketAddr;

use servers::stream::Stream;

/// The server in a member's process. The answers are `None` while it does not run.
pub trait OwnServer: Send + Sync {
    /// The text of its `/metrics`.
    fn metrics(&self) -> Option<String>;
    /// The JSON of its `/contents`.
    fn contents(&self) -> Option<String>;
    /// A connection that `worker` runs itself, if the server listens at `address`. The server executes requests only while
    /// the worker reads. A read that does not fill its buffer registers the waker too.
    fn connect(&self, address: SocketAddr, worker: usize) -> Option<Box<dyn Stream>>;
}

impl fmt::Debug for dyn OwnServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OwnServer")
    }
}
