//! The background thread: admin HTTP, configuration reloads and signals. It is never on the request path.

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use coordination::records::OnPartition;
use servers::clock;
use servers::health::eject::Ejector;
use servers::tls::ReloadMode;
use service::admin::Access;
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tracing::warn;

use super::running::{Signals, Stop};
use crate::admin::{self, Admin};
use crate::control::ControlPlane;
use crate::control::cluster_loop::{Joined, Joining};
use crate::shared::Shared;
use crate::worker::common::Common;

/// The background thread's inputs.
pub(crate) struct Background {
    pub admin: Option<std::net::TcpListener>,
    /// Access control for the admin port.
    pub access: Access,
    /// Signals changes in name resolution since the first configuration was checked.
    pub name_changes: watch::Receiver<u64>,
    pub shared: Arc<Shared>,
    pub workers: Arc<Common>,
    pub control: Arc<ControlPlane>,
    /// What the router needs to join its cluster, if it has one.
    pub joining: Option<Joining>,
    pub stop: Stop,
    pub signals: Signals,
    /// Poll interval for the configuration and certificate files. `None` turns polling off.
    pub config_poll: Option<Duration>,
}

impl Background {
    /// Runs until the router has stopped. Drops `hears` once the signal handlers are installed.
    pub(crate) fn run(self, hears: mpsc::Sender<()>) {
        let runtime = match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                warn!(%error, "cannot open the admin address");
                return;
            }
        };
        let _ = self.workers.background.set(runtime.handle().clone());
        runtime.block_on(self.serve(hears));
        runtime.shutdown_timeout(Duration::from_secs(1));
    }

    async fn serve(self, hears: mpsc::Sender<()>) {
        let mut ended = self.stop.ended.subscribe();
        let joined = self
            .joining
            .map(|joining| joining.join(&self.control, ended.clone()));
        let (store, joined) = match joined {
            Some(mut joined) => (joined.store.take(), Some(joined)),
            None => (None, None),
        };
        if let (Some(database), Some(worker)) = (&self.shared.database, self.stop.workers.first()) {
            let (worker, draining) = (worker.clone(), Arc::clone(&self.stop.draining));
            let connect = move || match draining.load(Ordering::Relaxed) {
                true => Err(io::ErrorKind::NotConnected.into()),
                false => worker.connect(),
            };
            let (servers, tls) = (
                Arc::clone(&self.shared.registry),
                self.shared.settings.tls.clone(),
            );
            tokio::spawn(Arc::clone(database).run(Arc::new(connect), servers, tls));
        }
        if let Some(listener) = self.admin {
            let stop = self.stop.clone();
            let admin = Admin {
                shared: Arc::clone(&self.shared),
                control: Arc::clone(&self.control),
                draining: Arc::clone(&self.stop.draining),
                leave: Arc::new(move || stop.leave()),
            };
            let routes = admin::router(admin).merge(store.unwrap_or_default());
            let served = service::admin::serve(listener, routes, self.access);
            tokio::spawn(async move {
                if let Err(error) = served.await {
                    warn!(%error, "cannot open the admin address");
                }
            });
        }
        tokio::spawn(watch_names(Arc::clone(&self.control), self.name_changes));
        tokio::spawn(watch_health(Arc::clone(&self.control), Arc::clone(&self.shared)));
        start_timers(&self.control, &self.shared, self.config_poll);
        if self.signals == Signals::Obey {
            match SignalStreams::new() {
                Ok(heard) => {
                    tokio::spawn(obey_signals(heard, self.stop.clone(), Arc::clone(&self.control)));
                }
                Err(error) => warn!(%error, "cannot receive signals"),
            }
        }
        if let Some(joined) = &joined {
            meet_the_others(joined, &self.shared, &self.control).await;
        }
        drop(hears);
        // An error means that the sender was dropped, which is also a shutdown.
        let _ = ended.wait_for(|ended| *ended).await;
        self.control.end();
        if let Some(joined) = joined {
            let _panicked = joined.part.await;
        }
    }
}

/// Starts the periodic tasks.
fn start_timers(control: &Arc<ControlPlane>, shared: &Arc<Shared>, config_poll: Option<Duration>) {
    tokio::spawn(every(
        SETTLE_TICK,
        control,
        |_| true,
        ControlPlane::adopt_discovered,
    ));
    tokio::spawn(every(
        CHANGE_TICK,
        control,
        ControlPlane::is_changing,
        ControlPlane::go_on,
    ));
    tokio::spawn(every(
        TIDY_TICK,
        control,
        ControlPlane::has_postponed,
        ControlPlane::try_again,
    ));
    tokio::spawn(every(
        TIDY_TICK,
        control,
        ControlPlane::is_untidy,
        ControlPlane::tidy,
    ));
    if shared.cluster.is_none() {
        tokio::spawn(compare_lists(Arc::clone(shared)));
    }
    if let Some(pause) = config_poll {
        let reread = |control: &ControlPlane| control.reread(ReloadMode::IfChanged);
        tokio::spawn(every(pause.max(POLL_MIN), control, |_| true, reread));
    }
}

/// How long a starting router waits for its coordinator before it becomes ready anyway.
const MEET_MAX: Duration = Duration::from_secs(5);

/// Waits until the router uses its cluster's server list. On timeout, a router with `OnPartition::Serve` uses
/// its own list.
async fn meet_the_others(joined: &Joined, shared: &Shared, control: &Arc<ControlPlane>) {
    let mut in_touch = joined.in_touch.clone();
    let met = tokio::time::timeout(MEET_MAX, in_touch.wait_for(Option::is_some)).await;
    if met.is_err() && shared.settings.on_partition == OnPartition::Serve {
        warn!("cannot reach the coordinator: using this router's own list of servers until it answers");
        let control = Arc::clone(control);
        let _ = tokio::task::spawn_blocking(move || control.cut_off(false)).await;
    }
}

async fn watch_names(control: Arc<ControlPlane>, mut changes: watch::Receiver<u64>) {
    while changes.changed().await.is_ok() {
        let control = Arc::clone(&control);
        let _ = tokio::task::spawn_blocking(move || control.names_changed()).await;
    }
}

/// How often to check whether discovered server lists have settled.
const SETTLE_TICK: Duration = Duration::from_secs(1);
/// How often to check whether a server change can enter its next phase.
const CHANGE_TICK: Duration = Duration::from_millis(20);
/// How often to check for servers with old values to clean up, and for postponed changes.
const TIDY_TICK: Duration = Duration::from_millis(500);
/// Minimum poll interval for the configuration file.
const POLL_MIN: Duration = Duration::from_millis(10);

/// Checks `is_due` every `pause`, and then runs `work` on a blocking thread.
fn every(
    pause: Duration,
    control: &Arc<ControlPlane>,
    is_due: impl Fn(&ControlPlane) -> bool + Send + 'static,
    work: impl Fn(&ControlPlane) + Copy + Send + 'static,
) -> impl Future<Output = ()> + Send + 'static {
    let control = Arc::clone(control);
    async move {
        let mut tick = tokio::time::interval(pause);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            if is_due(&control) {
                let control = Arc::clone(&control);
                let _ = tokio::task::spawn_blocking(move || work(&control)).await;
            }
        }
    }
}

/// Delay until this router first compares its server list with other routers, and the interval afterwards.
const FIRST_COMPARISON: Duration = Duration::from_secs(30);
const COMPARISON_TICK: Duration = Duration::from_secs(15);

async fn compare_lists(shared: Arc<Shared>) {
    // Tests may set a short `--rollout-time`, so no pause is longer than a quarter of it.
    let pause = |usual: Duration| usual.min(shared.server_lists.rollout / 4);
    tokio::time::sleep(pause(FIRST_COMPARISON)).await;
    loop {
        let compared = Arc::clone(&shared);
        let _ = tokio::task::spawn_blocking(move || {
            let config = compared.config.load_full();
            if let Err(error) = compared.server_lists.compare(&config, &compared.settings.tls) {
                warn!(%error, "cannot compare the server list with other routers");
            }
        })
        .await;
        // Jitter, so that routers do not always compare in the same order.
        let share = rand::random_range(0.7..1.3);
        tokio::time::sleep(pause(COMPARISON_TICK).mul_f64(share)).await;
    }
}

/// How often to check the health of servers in pools that eject failing servers.
const HEALTH_TICK: Duration = Duration::from_millis(100);

async fn watch_health(control: Arc<ControlPlane>, shared: Arc<Shared>) {
    let mut ejector = Ejector::default();
    let mut tick = tokio::time::interval(HEALTH_TICK);
    loop {
        tick.tick().await;
        let config = shared.config.load_full();
        let ejecting = config
            .pools
            .iter()
            .filter_map(|view| Some((&view.pool, view.pool.eject?)));
        let mut pools = BTreeSet::new();
        for (pool, terms) in ejecting {
            pools.insert(pool.name.as_str());
            let names = pool.servers.iter().map(|server| server.name.as_str());
            let withheld = control.withheld();
            let seen = |name| match shared.registry.seen(name) {
                // A withheld server gets no requests, so its failure would go unnoticed.
                seen if withheld.contains(name) => seen.failing(terms),
                seen => seen,
            };
            let seen: Vec<_> = names.map(|name| (name, seen(name))).collect();
            ejector.update(&pool.name, terms, &seen, clock::now());
        }
        ejector.keep(&pools);
        let (before, out) = (shared.ejected.load_full(), ejector.ejected());
        if *before == out {
            continue;
        }
        for (pool, server) in out
            .iter()
            .flat_map(|(pool, servers)| servers.iter().map(move |server| (pool, server)))
        {
            if !before.get(pool).is_some_and(|before| before.contains(server)) {
                shared.ejections.fetch_add(1, Ordering::Relaxed);
                warn!(
                    pool,
                    server,
                    "server removed from the key placement because it kept failing: the other servers get its keys until it returns"
                );
            }
        }
        let control = Arc::clone(&control);
        let _ = tokio::task::spawn_blocking(move || control.ejected(out)).await;
    }
}

/// The Unix signals that the router handles: SIGTERM, SIGINT and SIGHUP.
struct SignalStreams {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
}

impl SignalStreams {
    fn new() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hang_up: signal(SignalKind::hangup())?,
        })
    }
}

async fn obey_signals(heard: SignalStreams, stop: Stop, control: Arc<ControlPlane>) {
    let SignalStreams {
        mut terminate,
        mut interrupt,
        mut hang_up,
    } = heard;
    loop {
        tokio::select! {
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            _ = hang_up.recv() => {
                let control = Arc::clone(&control);
                // Do not await the reload. It may block on a server change, and other signals must still be
                // handled.
                tokio::task::spawn_blocking(move || {
                    control.reread_users();
                    control.reread(ReloadMode::Always);
                });
            }
        }
    }
    stop.drain();
    tokio::select! {
        () = tokio::time::sleep(stop.drain_timeout) => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    stop.stop();
}
