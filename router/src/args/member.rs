//! What `hearth serve` adds to the router that runs inside it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use decisions::role::Presence;
use servers::stream::Stream;
use tokio::sync::watch;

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

/// The program around a router. The members keep the pool's list of servers, so the router's own list does not matter.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    /// The router takes its name from there.
    pub presence: watch::Sender<Presence>,
    pub own_server: Option<Arc<dyn OwnServer>>,
    /// The addresses for clients.
    pub clients: Vec<SocketAddr>,
    /// A second admin address.
    pub local_admin: Option<SocketAddr>,
    /// The memory that the rest of the process needs.
    pub other_bytes: u64,
}
