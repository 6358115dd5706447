//! The background thread: the [tasks](control::tasks), the admin server and signals. It is never on the request path.

use std::io;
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
use admin::{self, Admin, journal};
use control::member::{Identity, Membership};
use control::shared::Shared;
use control::tasks::{Ending, Started, Tasks};
use control::{ConfigFile, Control, Driver, ListsInForce};
use proxy::worker::common::Common;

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
        let tasks = Tasks {
            shared: Arc::clone(&self.shared),
            workers: self.stop.workers.clone(),
            driver: self.driver,
            file: self.file,
            config_poll: self.config_poll,
            member: self.member,
            ending: Ending {
                draining: Arc::clone(&self.stop.draining),
                drained_since: Arc::clone(&self.stop.drained_since),
                drain_timeout: self.stop.drain_timeout,
                ended: self.stop.ended.subscribe(),
            },
        };
        let asked = Arc::clone(&self.stop.asked);
        let (
            Started {
                control,
                member,
                observer,
            },
            until_end,
        ) = tasks.start(move || asked.notify_one());
        host::spawn(journal::write(Arc::clone(&self.shared)));
        let mut announcer = None;
        if !self.admin.is_empty() {
            let stop = self.stop.clone();
            let waiting = self.stop.clone();
            let admin = Admin {
                shared: Arc::clone(&self.shared),
                control: control.clone(),
                observer,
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
        until_end.await;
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
