//! What the handshakes have shown of servers that are routers.

use std::sync::atomic::Ordering;

use servers::server::Server;

use crate::ledger::Ledger;
use crate::pending::contents::Kind;
use crate::pending::gate::ServerBacklog;

impl Ledger {
    /// The id by which other routers recognise this process as a server and as a client.
    pub fn run_id(&self) -> &str {
        &self.run
    }

    /// A count that grows when [`Self::note_client`] may have a new answer.
    pub fn routers_met(&self) -> u64 {
        self.routers_met.load(Ordering::Acquire)
    }

    /// Notes a server's reply to `config from`. Returns whether it names a process.
    pub fn meet_router(&self, server: &ServerBacklog, reply: &str) -> bool {
        let run = reply.strip_prefix("ROUTER ");
        if run.is_some_and(|run| server.router.meet(run)) {
            self.routers_met.fetch_add(1, Ordering::AcqRel);
        }
        run.is_some()
    }

    /// Notes that the router process `run` is a client. Returns whether it is also a server.
    pub fn note_client(&self, run: &str) -> bool {
        let state = self.state.lock();
        let in_use = state.accounts.iter().filter(|account| account.is_in_use());
        in_use
            .filter(|account| account.gate.router.note_client(run))
            .count()
            > 0
    }

    /// Whether a server is one of Hearth's routers, or has not shown in time what it is.
    pub fn may_be_router(&self, server: &Server) -> bool {
        let state = self.state.lock();
        (state.find(&server.address))
            .is_some_and(|account| account.gate.is_router() || account.kind == Some(Kind::Silent))
    }

    /// Whether a server is known to be a `cache-node` or memcached.
    pub fn is_cache(&self, server: &Server) -> bool {
        let state = self.state.lock();
        let kind = state.find(&server.address).and_then(|account| account.kind);
        kind.is_some_and(Kind::is_greeted)
    }
}
