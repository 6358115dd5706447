//! The background thread: `control`, the admin server and signals. It is never on the request path.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use axum::middleware::from_fn;
use servers::clock;
use servers::tls::ReloadMode;
use service::admin::Access;
use tokio::runtime::{Builder, LocalOptions};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::warn;

use super::running::{Signals, Stop};
use crate::admin::{self, Admin, journal};
use crate::control::{ConfigFile, Control, Driver, ListsInForce};
use crate::counters::recent::SAMPLE_EVERY;
use crate::member::{Identity, Membership};
use crate::server_lists::COMPARISON_TICK;
use crate::shared::Shared;
use crate::stats::results::Figures;
use crate::worker::common::Common;

/// The background thread's inputs.
pub(crate) struct Background {
    pub admin: Vec<std::net::TcpListener>,
    /// Set if the router is a part of `hearth serve`.
    pub member: Option<Identity>,
    /// Access control for the admin port.
    pub access: Access,
    /// The TCP addresses at which clients connect, without TLS and with it.
    pub listeners: [Option<std::net::SocketAddr>; 2],
    pub shared: Arc<Shared>,
    pub workers: Arc<Common>,
    pub driver: Driver,
    pub file: Option<ConfigFile>,
    /// The HTTP endpoints through which other routers use this router as their coordinator.
    pub store_routes: axum::Router,
    pub stop: Stop,
    pub signals: Signals,
    /// Poll interval for the configuration and certificate files. `None` turns polling off.
    pub config_poll: Option<Duration>,
}

impl Background {
    /// Runs until the router has stopped. Drops `hears` once the signal handlers are installed.
    pub(crate) fn run(self, hears: mpsc::Sender<()>) {
        let runtime = match Builder::new_current_thread()
            .enable_all()
            .build_local(LocalOptions::default())
        {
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
        let workers = self.stop.workers.clone();
        let ended = self.stop.ended.subscribe();
        let (control, driver) =
            Control::new(Arc::clone(&self.shared), self.driver, workers, self.file, ended);
        if let Some(worker) = self.stop.workers.first() {
            let worker = worker.clone();
            let draining = Arc::clone(&self.stop.draining);
            let connect = move || match draining.load(Ordering::Relaxed) {
                true => Err(io::ErrorKind::NotConnected.into()),
                false => worker.connect(),
            };
            tokio::task::spawn_local(Arc::clone(&self.shared).run_database(Arc::new(connect)));
        }
        let regions = host::spawn(send_to_regions(Arc::clone(&self.shared), self.stop.clone()));
        host::spawn(journal::write(Arc::clone(&self.shared)));
        let member = (self.member)
            .map(|identity| Membership::new(identity, Arc::clone(&self.shared), control.clone()));
        if let Some(member) = member.clone() {
            let asked = Arc::clone(&self.stop.asked);
            host::spawn(async move {
                member.run().await;
                asked.notify_one();
            });
        }
        let mut announcer = None;
        if !self.admin.is_empty() {
            let stop = self.stop.clone();
            let waiting = self.stop.clone();
            let admin = Admin {
                shared: Arc::clone(&self.shared),
                control: control.clone(),
                draining: Arc::clone(&self.stop.draining),
                leave: Arc::new(move || stop.leave()),
                await_lock_holders: Arc::new(move || {
                    let stop = waiting.clone();
                    Box::pin(async move { stop.await_lock_holders().await })
                }),
                listeners: self.listeners,
                token: self.access.token.clone(),
                member: member.clone(),
                predictions: Arc::default(),
            };
            announcer = Some(admin.clone());
            // The coordinator's records have the keys of pending deletes.
            let store = match self.store_routes.has_routes() {
                true => (self.store_routes).route_layer(from_fn(service::admin::private)),
                false => self.store_routes,
            };
            let routes = admin::router(admin)
                .merge(store)
                .merge(member.clone().map(admin::member::routes).unwrap_or_default());
            for listener in self.admin {
                let served = service::admin::serve(listener, routes.clone(), self.access.clone());
                tokio::spawn(async move {
                    if let Err(error) = served.await {
                        warn!(%error, "cannot open the admin address");
                    }
                });
            }
        }
        host::spawn(compare_lists(Arc::clone(&self.shared)));
        host::spawn(sample_rates(Arc::clone(&self.shared)));
        if let Some(pause) = self.config_poll {
            host::spawn(control.clone().watch_files(pause.max(POLL_MIN)));
        }
        if self.signals == Signals::Obey {
            match SignalStreams::new() {
                Ok(heard) => {
                    tokio::spawn(obey_signals(
                        heard,
                        self.stop.clone(),
                        control.clone(),
                        member.zip(announcer),
                    ));
                }
                Err(error) => warn!(%error, "cannot receive signals"),
            }
        }
        let started = async move {
            control.started().await;
            drop(hears);
        };
        host::spawn(started);
        // The control loop runs in this task, so that a panic in it stops the router.
        driver.await;
        let _panicked = regions.await;
    }
}

/// What a stopping router keeps of its drain timeout, to save and report the last deletes for other regions.
const LAST_SAVE: Duration = Duration::from_millis(500);

async fn send_to_regions(shared: Arc<Shared>, stop: Stop) {
    let stopped = async {
        let _ = stop.ended.subscribe().wait_for(|ended| *ended).await;
        let used = stop.drained_since.get().map(|since| clock::now() - *since);
        (stop.drain_timeout).saturating_sub(used.unwrap_or_default() + LAST_SAVE)
    };
    let regions = || shared.config.load().regions.clone();
    (Arc::clone(&shared.live.outbox).run(&shared.invalidations, regions, stopped)).await;
}

/// Minimum poll interval for the configuration file.
const POLL_MIN: Duration = Duration::from_millis(10);

/// Delay until a member or a router on port 0 first compares its server list with other routers.
const FIRST_COMPARISON: Duration = Duration::from_secs(30);

async fn compare_lists(shared: Arc<Shared>) {
    // Tests may set a short `--rollout-time`, so no pause is longer than a quarter of it.
    let pause = |usual: Duration| usual.min(shared.server_lists.rollout / 4);
    // Any other router announces itself at once, so that no router beside it accepts a resize unaware of it.
    if !shared.settings.announces_at_once {
        tokio::time::sleep(pause(FIRST_COMPARISON)).await;
    }
    loop {
        shared.compare_lists().await;
        // Jitter, so that routers do not always compare in the same order.
        let share = rand::random_range(0.7..1.3);
        tokio::time::sleep(pause(COMPARISON_TICK).mul_f64(share)).await;
    }
}

async fn sample_rates(shared: Arc<Shared>) {
    loop {
        shared.next_beat(SAMPLE_EVERY).await;
        Figures::read(&shared);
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

async fn obey_signals(
    heard: SignalStreams,
    stop: Stop,
    control: Control,
    member: Option<(Arc<Membership>, Admin)>,
) {
    let SignalStreams {
        mut terminate,
        mut interrupt,
        mut hang_up,
    } = heard;
    loop {
        tokio::select! {
            // The program around the router asks for a stop when it gets the same signal, which must count only once.
            biased;
            _ = terminate.recv() => break,
            _ = interrupt.recv() => break,
            () = stop.asked.notified() => break,
            _ = hang_up.recv() => {
                let control = control.clone();
                // Do not await the reload. It may wait for DNS, and other signals must still be
                // handled.
                tokio::spawn(async move {
                    control.reread_users();
                    control.reread(ReloadMode::Always, ListsInForce::KeepUnlessEdited).await;
                });
            }
        }
    }
    let _ = stop.drained_since.set(clock::now());
    let drained = async {
        if let Some((member, admin)) = member {
            tokio::join!(member.hand_over(), admin::stops::announce(&admin));
        }
        stop.await_lock_holders().await;
        stop.drain();
        std::future::pending::<()>().await;
    };
    tokio::select! {
        _ = tokio::time::timeout(stop.drain_timeout, drained) => {}
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    stop.stop();
}
