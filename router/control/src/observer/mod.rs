//! Reads the statistics of the servers that hold replicas, and starts the upkeep that they call for: keep-alives on full
//! servers, and the sweep of abandoned stages. It runs in every router.
//!
//! The dashboard reads the same statistics, on the connection on which it then asks for more. It
//! [shares](Observer::share) them, so that a server is not asked twice.

mod figures;
mod fullness;
mod pace;
mod visit;

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use parking_lot::Mutex;
use servers::clock;
use servers::server::{Address, Server};
use tokio::time::timeout;

use crate::shared::Shared;
pub use figures::ASK_AGAIN_SECONDS;
pub use figures::Figures;
pub use figures::TIMEOUT;
pub use figures::time_limit;
use fullness::Fullness;
pub use pace::AT_ONCE;
pub use pace::pause_seconds;
pub use pace::period_seconds;
use proxy::route::tree::Config;
pub use visit::Line;
pub use visit::Reading;

pub struct Observer {
    shared: Arc<Shared>,
    fullness: Mutex<Fullness>,
    shared_at: Mutex<Instant>,
}

/// What the observer keeps about one server from round to round.
#[derive(Default)]
struct Known {
    line: Option<Line>,
    /// A server that does not support `stats` is not visited before this time.
    skip_until: Option<Instant>,
}

impl Observer {
    pub(crate) fn new(shared: &Arc<Shared>) -> Arc<Self> {
        Arc::new(Self {
            shared: Arc::clone(shared),
            fullness: Mutex::default(),
            shared_at: Mutex::new(clock::now()),
        })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        let shared = &*self.shared;
        let mut known = HashMap::new();
        let mut bytes_read = 0;
        let mut paused_seconds = 0;
        loop {
            let period = period_seconds(&shared.proxy.config.load());
            shared.next_beat(Duration::from_secs(period)).await;
            paused_seconds += period;
            let before = std::mem::replace(
                &mut bytes_read,
                shared.proxy.registry.sum(|worker| worker.bytes_read.get()),
            );
            let routers = shared.routers();
            let is_active = bytes_read != before || routers > 1;
            let pause = pause_seconds(routers as u64, is_active);
            if clock::since(*self.shared_at.lock()) < Duration::from_secs(pause + period) {
                known.clear();
            } else if paused_seconds >= pause {
                paused_seconds = 0;
                self.visit_replicas(&mut known, is_active).await;
            }
        }
    }

    /// Takes the figures of all servers that have answered another task, in place of the observer's next round.
    pub fn share<'f>(&self, config: &Config, figures: impl Iterator<Item = (&'f Address, &'f Figures)>) {
        *self.shared_at.lock() = clock::now();
        self.plan_upkeep(config, figures);
    }

    async fn visit_replicas(&self, known: &mut HashMap<Address, Known>, keeps_connections: bool) {
        let config = self.shared.proxy.config.load_full();
        let servers = config.replicated.iter().flat_map(|pool| &pool.servers);
        let servers = BTreeMap::from_iter(servers.map(|server| (&server.name, server)));
        let mut before = std::mem::take(known);
        let visits = Vec::from_iter(servers.into_values().map(|server| {
            let mut own = before.remove(&server.address).unwrap_or_default();
            async move {
                let figures = own.visit(server, &self.shared).await;
                own.line.take_if(|_| !keeps_connections);
                (&server.address, own, figures)
            }
        }));
        let visits: Vec<_> = futures_util::stream::iter(visits)
            .buffered(AT_ONCE)
            .collect()
            .await;
        let answered = visits
            .iter()
            .filter_map(|(address, _, figures)| Some((*address, figures.as_ref()?)));
        self.plan_upkeep(&config, answered);
        known.extend(visits.into_iter().map(|(address, own, _)| (address.clone(), own)));
    }

    fn plan_upkeep<'f>(&self, config: &Config, figures: impl Iterator<Item = (&'f Address, &'f Figures)>) {
        let proxy::shared::Shared { live, settings, .. } = &*self.shared.proxy;
        let mut fullness = self.fullness.lock();
        fullness.observe(figures.inspect(|(_, figures)| {
            if figures.has_overdue_stages {
                live.staging.note_overdue();
            }
        }));
        live.full_pools.update(|pool| {
            let view = config.pool(pool)?;
            let mut plan = fullness.plan(view.pool.servers.iter().map(|server| &server.address))?;
            // A server lists the keys of all its clients. The router must know the owners of each from the key alone.
            plan.has_lists &= config.is_alone(view) && config.is_plain(view) && settings.own_keys.are_all();
            Some(plan)
        });
    }
}

impl Known {
    async fn visit(&mut self, server: &Server, shared: &Shared) -> Option<Figures> {
        if self.skip_until.is_some_and(|until| clock::now() < until) {
            return None;
        }
        let read = Figures::read(self.line.take(), server, shared);
        match timeout(time_limit(server, shared), read).await.ok()? {
            Ok((line, figures)) => {
                self.line = Some(line);
                Some(figures)
            }
            Err(error) => {
                self.skip_until = (error.kind() == io::ErrorKind::Unsupported)
                    .then(|| clock::now() + Duration::from_secs(ASK_AGAIN_SECONDS.into()));
                None
            }
        }
    }
}
