//! What `hearth serve` adds to the router that runs inside it.

use std::net::SocketAddr;

use control::internal::role::Presence;
use tokio::sync::watch;

/// The program around a router. The members keep the pool's list of servers, so the router's own list does not matter.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    /// The router takes its name from there.
    pub presence: watch::Sender<Presence>,
    /// The addresses for clients.
    pub clients: Vec<SocketAddr>,
    /// A second admin address.
    pub local_admin: Option<SocketAddr>,
    /// The memory that the rest of the process needs.
    pub other_bytes: u64,
}
