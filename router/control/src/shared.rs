//! The state that the background tasks share, and that the admin server reads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use admin_api::checks::Unready;
use arc_swap::ArcSwap;
use coordination::records::Delay;
use decisions::membership::Reach;
use discovery::Resolver;
use invalidation::PendingStatus;
use parking_lot::Mutex;
use servers::clock;
use servers::health::eject::Ejected;
use tokio::sync::watch;

use super::change_status::ChangeStatus;
use crate::role::Role;
use proxy::counters::WorkerCounters;
use proxy::counters::pools::Pools;
use proxy::database::{Connect, Database};
use proxy::settings::StateSource;
use proxy::wire::request::Op;

/// The state of a router. Its workers see only `proxy`.
pub struct Shared {
    pub proxy: Arc<proxy::shared::Shared>,
    /// This router's name and addresses, and its part in a cluster.
    pub control_settings: decisions::Settings,
    pub pool_sums: Mutex<Pools>,
    /// Servers ejected from their pools' hash rings, and the total number of ejections.
    pub ejected: ArcSwap<Ejected>,
    pub ejections: AtomicU64,
    /// The coordinator's role, if it lies with one of the routers.
    pub role: Option<Arc<Role>>,
    /// Whether enough servers answer a member. Other routers always have enough.
    pub reach: watch::Sender<Reach>,
    /// The name of a running router that has this router's id.
    pub twin: Mutex<Option<String>>,
    /// The status of the change of servers that is in progress.
    pub change: ChangeStatus,
    /// Resolves host names and discovery sources.
    pub names: Resolver,
    /// Deletes the keys of changed database rows. It is set if there are invalidation rules.
    pub database: Option<Arc<Database>>,
}

impl Shared {
    /// Waits for `period` at most. All tasks with that period wake together.
    pub async fn next_beat(&self, period: Duration) {
        let due = servers::next_beat(self.proxy.settings.started, period, clock::now());
        tokio::time::sleep_until(due.into()).await;
    }

    /// How many routers are known to use the servers, with this one.
    pub fn routers(&self) -> usize {
        let listed = (self.proxy.cluster.as_ref()).map_or(0, |cluster| cluster.view.lock().routers.len());
        listed.max(self.proxy.server_lists.other_routers() + 1)
    }

    /// Whether this member takes part in a founding, and no client has used it. Its resizes then move no item.
    pub(crate) fn is_founding(&self) -> bool {
        let requests = |worker: &WorkerCounters| Op::ALL.into_iter().map(|op| worker.requests.get(op)).sum();
        self.role.as_ref().is_some_and(|role| role.is_new()) && self.proxy.registry.sum(requests) == 0
    }

    /// Where the cluster's records are kept, for operators.
    pub fn coordinator_place(&self) -> Option<String> {
        let Some(role) = &self.role else {
            return Some(self.proxy.cluster.as_ref()?.place.clone());
        };
        Some(match (role.coordinating_router(), role.coordinator()) {
            (Some(address), _) => format!("the router at {address}"),
            (None, Some(_)) => "this router".to_owned(),
            (None, None) => "no router yet".to_owned(),
        })
    }

    /// Why the router cannot save its state now, although it is meant to.
    pub fn state_error(&self) -> Option<String> {
        if let StateSource::Unusable(why) = &self.proxy.settings.state {
            return Some(why.clone());
        }
        let (_, error) = self.proxy.invalidations.disk();
        error.or_else(|| self.change.progress.borrow().save_error.clone())
    }

    /// Announces this router on its servers, and looks for the other routers there.
    pub async fn compare_lists(&self) {
        let config = self.proxy.config.load_full();
        // An outdated view lacks the routers that have restarted since.
        let view = (self.proxy.cluster.as_ref()).map(|cluster| match self.lacks_coordinator() {
            true => Arc::default(),
            false => Arc::clone(&cluster.view.lock()),
        });
        let cluster = view
            .as_deref()
            .map(|view| (self.control_settings.id.as_str(), view));
        (self
            .proxy
            .server_lists
            .compare(&config, &self.proxy.settings.tls, cluster))
        .await;
    }

    /// Whether the router has a coordinator, and cannot use it.
    pub fn lacks_coordinator(&self) -> bool {
        self.proxy
            .cluster
            .as_ref()
            .is_some_and(|cluster| cluster.trouble.lock().is_some())
    }

    /// Why the load balancer should not send clients here, or `None` if it should.
    pub fn unready(&self) -> Option<Unready> {
        match *self.reach.borrow() {
            Reach::Minority => Some(Unready::InMinority),
            Reach::Enough | Reach::Unknown => self.proxy.unready(),
        }
    }

    /// The same as text.
    pub fn why_unready(&self) -> Option<&'static str> {
        self.unready().map(Unready::text)
    }

    /// Deletes the keys of changed rows through the worker that `open` connects to, until the router stops.
    pub(crate) async fn run_database(self: Arc<Self>, open: Connect) {
        let Some(database) = self.database.clone() else {
            return;
        };
        let ledger = Arc::clone(&self.proxy.invalidations);
        let tls = self.proxy.settings.tls.clone();
        let key_changes = || {
            self.proxy
                .gate
                .is_ready()
                .then(|| self.proxy.config.load().key_changes.clone())
        };
        database.run(open, ledger, tls, key_changes).await;
    }

    /// The pending deletes of each server in the current configuration.
    pub fn pending(&self) -> Vec<PendingStatus> {
        self.proxy
            .invalidations
            .statuses(self.proxy.config.load().servers())
    }

    /// Why server changes are delayed, in this router and in its cluster.
    pub fn delays(&self) -> BTreeSet<Delay> {
        self.change.progress.borrow().delays.clone()
    }
}
