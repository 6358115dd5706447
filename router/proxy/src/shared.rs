//! The state that the workers share with the router's other threads. What only they need is in `worker::common`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admin_api::checks::Unready;
use arc_swap::ArcSwap;
use coordination::records::Addresses;
use coordination::status::Cluster;
use invalidation::Ledger;
use login::Users;
use parking_lot::Mutex;

use crate::counters::Registry;
use crate::route::config::live_state::LiveState;
use crate::route::state::gate::Gate;
use crate::route::tree::Config;
use crate::server_lists::ServerLists;
use crate::settings::Settings;

/// The result of the last configuration load.
#[derive(Debug, Default, Clone)]
pub struct ConfigStatus {
    /// The configuration's source: a file path, or "command line".
    pub origin: String,
    pub last_attempt_unix: u64,
    pub last_success_unix: u64,
    pub failures: u64,
    /// The files that the configuration was read from, and the MD5 of each.
    pub sources: Vec<(String, String)>,
    /// Why the last attempt to load the configuration file failed, if it did.
    pub last_error: Option<String>,
    /// Why the router cannot use its valid configuration, for example with the cluster's records.
    pub apply_error: Option<String>,
}

/// A client's `flush_all` whose delay is not over.
#[derive(Debug, Clone, Copy)]
pub struct FlushOrder {
    pub due_unix: u64,
    /// The epoch of the configuration and the count of pending deletes when the servers got it. `None` after a restart.
    pub state: Option<(u64, u64)>,
}

/// Passes such an order from a worker to the control loop.
#[derive(Debug, Default)]
pub struct DelayedFlush {
    pub order: Mutex<Option<FlushOrder>>,
    pub changed: tokio::sync::Notify,
}

impl DelayedFlush {
    /// As at a server, each `flush_all` takes the place of an earlier one.
    pub fn replace(&self, order: Option<FlushOrder>) {
        if std::mem::replace(&mut *self.order.lock(), order)
            .or(order)
            .is_some()
        {
            self.changed.notify_one();
        }
    }
}

#[derive(Clone, Copy)]
pub struct Uncleaned {
    pub unix: u64,
    pub is_proxy: bool,
}

/// The state that all workers use. The control loop changes it, and the admin server reads it.
pub struct Shared {
    pub settings: Arc<Settings>,
    /// Where others reach this router.
    pub addresses: Addresses,
    /// The routing state that is kept across configuration reloads.
    pub live: LiveState,
    pub registry: Arc<Registry>,
    /// The users that may log in. `None` if no login is required.
    pub users: Option<Users>,
    /// The configuration in use.
    pub config: ArcSwap<Config>,
    pub status: Mutex<ConfigStatus>,
    /// Whether requests may go to servers.
    pub gate: Arc<Gate>,
    /// The names of the servers that an operator has drained.
    pub drained: Mutex<BTreeSet<String>>,
    /// The pending deletes for replicas.
    pub invalidations: Arc<Ledger>,
    /// The cluster that this router belongs to, if any.
    pub cluster: Option<Arc<Cluster>>,
    /// The servers that have got keys back without forgetting their old values, by name.
    pub uncleaned: Mutex<BTreeMap<String, Uncleaned>>,
    /// The server lists published to clients and other routers.
    pub server_lists: ServerLists,
    pub delayed_flush: DelayedFlush,
}

impl Shared {
    /// Why the workers cannot serve clients, or `None` if they can.
    pub fn unready(&self) -> Option<Unready> {
        if !self.gate.is_ready() {
            Some(Unready::ServersUnknown)
        } else if !self.invalidations.is_informed() {
            Some(Unready::DeletesUnknown)
        } else {
            None
        }
    }
}
