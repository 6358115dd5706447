//! The one list of a router's background tasks. The program and the simulation both start it, and the admin server adds
//! nothing to it that clients rely on.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use servers::clock;
use tokio::sync::watch;

use crate::member::{Identity, Membership};
use crate::observer::Observer;
use crate::shared::Shared;
use crate::{ConfigFile, Control, Driver};
use proxy::counters::recent::SAMPLE_EVERY;
use proxy::server_lists::COMPARISON_TICK;
use proxy::stats::results::Figures;
use proxy::worker::WorkerHandle;

/// What the tasks work with.
pub struct Tasks {
    pub shared: Arc<Shared>,
    pub workers: Vec<WorkerHandle>,
    pub driver: Driver,
    pub file: Option<ConfigFile>,
    /// Poll interval for the configuration and certificate files. `None` turns polling off.
    pub config_poll: Option<Duration>,
    /// Set if the router is a part of `hearth serve`.
    pub member: Option<Identity>,
    pub ending: Ending,
}

/// How far the router has got with its stop.
pub struct Ending {
    pub draining: Arc<AtomicBool>,
    pub drained_since: Arc<OnceLock<Instant>>,
    pub drain_timeout: Duration,
    pub ended: watch::Receiver<bool>,
}

/// The handles of the running tasks.
pub struct Started {
    pub control: Control,
    pub member: Option<Arc<Membership>>,
    pub observer: Arc<Observer>,
}

impl Tasks {
    /// Starts the tasks on this thread. A member that must stop calls `stop`.
    ///
    /// The future runs the control loop until the router has ended. The caller awaits it, so that a panic stops the router.
    pub fn start<F: FnOnce() + 'static>(self, stop: F) -> (Started, impl Future<Output = ()> + use<F>) {
        let Self { shared, ending, .. } = self;
        let first_worker = self.workers.first().cloned();
        let ended = ending.ended.clone();
        let (control, control_loop) =
            Control::new(Arc::clone(&shared), self.driver, self.workers, self.file, ended);
        if let Some(worker) = first_worker {
            let draining = Arc::clone(&ending.draining);
            let connect = move || match draining.load(Ordering::Relaxed) {
                true => Err(io::ErrorKind::NotConnected.into()),
                false => worker.connect(),
            };
            host::spawn(Arc::clone(&shared).run_database(Arc::new(connect)));
        }
        let regions = host::spawn(send_to_regions(Arc::clone(&shared), ending));
        let member =
            (self.member).map(|identity| Membership::new(identity, Arc::clone(&shared), control.clone()));
        if let Some(member) = member.clone() {
            host::spawn(async move {
                member.run().await;
                stop();
            });
        }
        let observer = Observer::new(&shared);
        host::spawn(Arc::clone(&observer).run());
        host::spawn(compare_lists(Arc::clone(&shared)));
        host::spawn(sample_rates(shared));
        if let Some(pause) = self.config_poll {
            host::spawn(control.clone().watch_files(pause.max(POLL_MIN)));
        }
        let until_end = async {
            control_loop.await;
            let _panicked = regions.await;
        };
        (
            Started {
                control,
                member,
                observer,
            },
            until_end,
        )
    }
}

/// What a stopping router keeps of its drain timeout, to save and report the last deletes for other regions.
const LAST_SAVE: Duration = Duration::from_millis(500);

async fn send_to_regions(shared: Arc<Shared>, mut ending: Ending) {
    let stopped = async {
        let _ = ending.ended.wait_for(|ended| *ended).await;
        let used = ending.drained_since.get().map(|since| clock::now() - *since);
        (ending.drain_timeout).saturating_sub(used.unwrap_or_default() + LAST_SAVE)
    };
    let regions = || shared.proxy.config.load().regions.clone();
    (Arc::clone(&shared.proxy.live.outbox).run(&shared.proxy.invalidations, regions, stopped)).await;
}

/// Minimum poll interval for the configuration file.
const POLL_MIN: Duration = Duration::from_millis(10);

/// Delay until a member or a router on port 0 first compares its server list with other routers.
const FIRST_COMPARISON: Duration = Duration::from_secs(30);

async fn compare_lists(shared: Arc<Shared>) {
    // Tests may set a short `--rollout-time`, so no pause is longer than a quarter of it.
    let pause = |usual: Duration| usual.min(shared.proxy.server_lists.rollout / 4);
    // Any other router announces itself at once, so that no router beside it accepts a resize unaware of it.
    if !shared.proxy.settings.announces_at_once {
        tokio::time::sleep(pause(FIRST_COMPARISON)).await;
    }
    loop {
        shared.compare_lists().await;
        // Jitter, so that routers do not always compare in the same order.
        let share = 0.7 + 0.6 * host::random::unit();
        tokio::time::sleep(pause(COMPARISON_TICK).mul_f64(share)).await;
    }
}

async fn sample_rates(shared: Arc<Shared>) {
    loop {
        shared.next_beat(SAMPLE_EVERY).await;
        Figures::read(&shared.proxy);
    }
}
