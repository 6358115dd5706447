//! What `hearth serve` adds to the router that runs inside it.

use std::net::SocketAddr;
use std::sync::Arc;

use decisions::role::Presence;
use service::admin::{Audience, Token};
use tokio::sync::watch;

use super::{Coordinator, Options};
use control::member::RouterStart;
use proxy::upstream::own_server::OwnServer;

/// The program around a router. The members keep the pool's list of servers, so the router's own list does not matter.
#[derive(Debug, Clone)]
pub struct Host {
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

/// What a member shows to the others.
#[derive(Debug, Clone)]
pub struct MemberSecrets {
    /// The member's router and server share its keys.
    pub token: Token,
    pub uses_certificates: bool,
    pub audience: Audience,
}

impl Options {
    /// Gives a member's router its state directory, its way to the cluster and its pool.
    pub fn start_as(&mut self, start: RouterStart) {
        self.coordinator = start
            .members
            .map(|members| Coordinator::Router(members.join(",")));
        self.admin = Some(start.admin.to_string());
        self.spool = Some(start.state);
        self.copies = start.replicas;
        self.sharded = start.servers;
    }
}
