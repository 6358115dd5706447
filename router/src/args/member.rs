//! What `hearth serve` adds to the router that runs inside it.

use std::net::SocketAddr;

use admin_api::member::Member;
use tokio::sync::watch;

/// The program around a router. It keeps the pool's list of servers, so the router's own list does not matter.
#[derive(Debug, Clone)]
pub struct Host {
    /// What `GET /checks` says of it. The router takes its name from there.
    pub member: watch::Receiver<Member>,
    /// Further paths of the admin port.
    pub routes: axum::Router,
    /// A second admin address.
    pub local_admin: Option<SocketAddr>,
    /// The memory that the rest of the process needs.
    pub other_bytes: u64,
}
