//! The thread beside the workers: admin HTTP, the configuration file, signals. Never on a request's way.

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
use crate::settings::Shared;

/// What the thread works with.
pub(crate) struct Background {
    pub admin: Option<std::net::TcpListener>,
    /// Whom it answers.
    pub access: Access,
    /// Changes of what names stand for, since the first configuration was checked.
    pub name_changes: watch::Receiver<u64>,
    pub shared: Arc<Shared>,
    pub control: Arc<ControlPlane>,
    /// With what it joins its cluster, if it is of one.
    pub joining: Option<Joining>,
    pub stop: Stop,
    pub signals: Signals,
    /// How often the configuration and certificates are looked at, if they are.
    pub config_poll: Option<Duration>,
}

impl Background {
    /// Works until the router has ended; lets go of `hears` once signals are heard.
    pub(crate) fn run(self, hears: mpsc::Sender<()>) {
        let runtime = match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime,
            Err(error) => {
                warn!(%error, "cannot open the admin address");
                return;
            }
        };
        let _ = self.shared.background.set(runtime.handle().clone());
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
        // An error means that the other side is gone: an end as well.
        let _ = ended.wait_for(|ended| *ended).await;
        self.control.end();
        if let Some(joined) = joined {
            let _panicked = joined.part.await;
        }
    }
}

/// Starts what is looked after at regular times.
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

/// How long a router that starts waits for its coordinator before it is ready without.
const MEET_MAX: Duration = Duration::from_secs(5);

/// Waits until the router goes by its cluster's servers. One that is to serve in any case does so by its own list then.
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

/// How often it is looked whether what servers' names stand for has settled.
const SETTLE_TICK: Duration = Duration::from_secs(1);
/// How often it is looked whether the next phase of a change may begin.
const CHANGE_TICK: Duration = Duration::from_millis(20);
/// How often servers are looked for that have something to forget, and changes that wait.
const TIDY_TICK: Duration = Duration::from_millis(500);
/// The configuration file is looked at no more often.
const POLL_MIN: Duration = Duration::from_millis(10);

/// Does `work`, which may take its time, whenever it `is_due` by then.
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

/// When this router first leaves word of its servers for other routers, and how often it does from then on.
const FIRST_COMPARISON: Duration = Duration::from_secs(30);
const COMPARISON_TICK: Duration = Duration::from_secs(15);

async fn compare_lists(shared: Arc<Shared>) {
    // A rollout may be shorter in a test.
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
        // Not in step with the others, so that none always comes behind the same one.
        let share = rand::random_range(0.7..1.3);
        tokio::time::sleep(pause(COMPARISON_TICK).mul_f64(share)).await;
    }
}

/// How often servers of pools that eject are looked at.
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
                // Nobody asks it, so nobody would see it fail.
                seen if withheld.contains(name) => seen.failing(terms),
                seen => seen,
            };
            let seen: Vec<_> = names.map(|name| (name, seen(name))).collect();
            ejector.look(&pool.name, terms, &seen, clock::now());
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

/// The signals a router obeys.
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
                // Not waited for: it may have to wait for a change of servers, and other signals may not.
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
