//! The state that the router's threads share. What only the workers need is in `worker::common`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use arc_swap::ArcSwap;
use cluster::transition::Phase;
use coordination::link::Cluster;
use coordination::records::Delay;
use discovery::Resolver;
use invalidation::{Ledger, PendingStatus};
use login::Users;
use parking_lot::Mutex;
use servers::health::eject::Ejected;

use crate::counters::Registry;
use crate::database::Database;
use crate::old_values::OldValues;
use crate::route::config::live_state::LiveState;
use crate::route::pool::transition::MovingCounters;
use crate::route::tree::Config;
use crate::server_lists::ServerLists;
use crate::settings::Settings;

/// The result of the last configuration load.
#[derive(Debug, Default, Clone)]
pub(crate) struct ConfigStatus {
    /// The configuration's source: a file path, or "command line".
    pub origin: String,
    pub last_attempt_unix: u64,
    pub last_success_unix: u64,
    pub failures: u64,
    /// The files that the configuration was read from, and the MD5 of each.
    pub sources: Vec<(String, String)>,
    /// Why the last attempt to load the configuration failed, if it did.
    pub last_error: Option<String>,
}

/// The progress of a server change.
pub(crate) struct ChangeStatus {
    pub phase: Mutex<Phase>,
    /// Why this router has postponed a change, if it has.
    pub delay: Mutex<Option<Delay>>,
    /// Counters for keys that move between servers.
    pub moving: Arc<MovingCounters>,
}

impl Default for ChangeStatus {
    fn default() -> Self {
        Self {
            phase: Mutex::new(Phase::Steady),
            delay: Mutex::default(),
            moving: Arc::default(),
        }
    }
}

/// The router's state that `control` changes, and that the admin server, metrics and workers read.
pub(crate) struct Shared {
    pub settings: Arc<Settings>,
    /// What routes keep from one configuration to the next.
    pub live: LiveState,
    pub registry: Arc<Registry>,
    /// The users that may log in. `None` if no login is required.
    pub users: Option<Users>,
    /// The configuration in use.
    pub config: ArcSwap<Config>,
    pub status: Mutex<ConfigStatus>,
    /// The names of the servers that an operator has drained.
    pub drained: Mutex<BTreeSet<String>>,
    /// The pending deletes for replicas.
    pub invalidations: Arc<Ledger>,
    /// Servers ejected from their pools' hash rings, and the total number of ejections.
    pub ejected: ArcSwap<Ejected>,
    pub ejections: AtomicU64,
    /// The cluster that this router belongs to, if any.
    pub cluster: Option<Arc<Cluster>>,
    /// The status of the change of servers that is in progress.
    pub change: ChangeStatus,
    /// Stale values that servers may still hold from before a server change.
    pub old_values: OldValues,
    /// The server lists published to clients and other routers.
    pub server_lists: ServerLists,
    /// Resolves host names and discovery sources.
    pub names: Resolver,
    /// Deletes the keys of changed database rows. It is set if there are invalidation rules.
    pub database: Option<Arc<Database>>,
}

impl Shared {
    /// The pending deletes of each server in the current configuration.
    pub(crate) fn pending(&self) -> Vec<PendingStatus> {
        self.invalidations.statuses(self.config.load().servers())
    }

    /// Why server changes are delayed, in this router and in its cluster.
    pub(crate) fn delays(&self) -> BTreeSet<Delay> {
        let view = self
            .cluster
            .as_ref()
            .map(|cluster| Arc::clone(&cluster.view.lock()));
        let mut delays = view.map(|view| view.delays()).unwrap_or_default();
        delays.extend(self.change.delay.lock().clone());
        delays
    }
}
