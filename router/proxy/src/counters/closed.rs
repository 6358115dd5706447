//! Counts a worker's closed server connections. After a close, the server may have restarted and reused a cas
//! unique.

use std::cell::{Cell, RefCell};

use ahash::AHashMap;
use invalidation::ServerBacklog;
use servers::server::Address;

#[derive(Debug, Default)]
pub struct ClosedConnections {
    count: Cell<u64>,
    /// For each server, the count just after its last connection closed.
    last: RefCell<AHashMap<Address, u64>>,
}

impl ClosedConnections {
    pub(crate) fn add(&self, server: &ServerBacklog) {
        self.count.set(self.count.get() + 1);
        let mut last = self.last.borrow_mut();
        last.insert(server.address.clone(), self.count.get());
    }

    /// The closed connections to all servers.
    pub(crate) fn get(&self) -> u64 {
        self.count.get()
    }

    /// Whether a connection to `server` has closed since [`Self::get`] returned `count`.
    pub(crate) fn include(&self, server: &ServerBacklog, count: u64) -> bool {
        let last = self.last.borrow();
        last.get(&server.address).is_some_and(|last| *last > count)
    }
}
