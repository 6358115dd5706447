//! The threads that serve clients.

use std::io;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;

use tokio::runtime::Builder;

use super::error::StartError;
use super::running::Vital;
use crate::args::Options;
use proxy::route::tree::Config;
use proxy::shared::Shared;
use proxy::worker::common::Common;
use proxy::worker::listener::Listeners;
use proxy::worker::{Worker, WorkerHandle};

/// Starts one worker thread for each entry of `listeners`.
pub(super) fn start(
    listeners: Vec<Listeners>,
    config: &Arc<Config>,
    shared: &Arc<Shared>,
    common: &Arc<Common>,
    vital: &Vital,
) -> Result<(Vec<JoinHandle<()>>, Vec<WorkerHandle>), StartError> {
    let threads = listeners.into_iter().enumerate();
    let started =
        threads.map(|(number, listeners)| worker_thread(number, listeners, config, shared, common, vital));
    let started: Vec<_> = started.collect::<Result<_, _>>()?;
    Ok(started.into_iter().unzip())
}

fn worker_thread(
    number: usize,
    listeners: Listeners,
    config: &Arc<Config>,
    shared: &Arc<Shared>,
    common: &Arc<Common>,
    vital: &Vital,
) -> Result<(JoinHandle<()>, WorkerHandle), StartError> {
    let config = Arc::clone(config);
    let shared = Arc::clone(shared);
    let vital = vital.clone();
    let common = Arc::clone(common);
    let (tell, told) = mpsc::channel();
    let thread = std::thread::Builder::new()
        .name(format!("router-{number}"))
        .spawn(move || {
            // Linux adds 50 microseconds of timer slack by default, which lengthens short waits.
            #[cfg(target_os = "linux")]
            let _ = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1));
            // Tokio's timers are not enabled, because workers use the timer thread of `net::timer`.
            let runtime = match Builder::new_current_thread().enable_io().build() {
                Ok(runtime) => runtime,
                Err(error) => {
                    let _ = tell.send(Err(error));
                    return;
                }
            };
            let work = async move {
                let worker = match Worker::new(number, listeners, config, shared, common) {
                    Ok((worker, worker_handle)) => {
                        let _ = tell.send(Ok(worker_handle));
                        worker
                    }
                    Err(error) => {
                        let _ = tell.send(Err(error));
                        return;
                    }
                };
                worker.await;
            };
            vital.run(|| runtime.block_on(work));
        })
        .map_err(StartError::Thread)?;
    match told.recv() {
        Ok(Ok(worker_handle)) => Ok((thread, worker_handle)),
        Ok(Err(error)) => Err(StartError::Thread(error)),
        Err(_) => Err(StartError::Thread(io::Error::other("the worker ended at once"))),
    }
}

/// The number of worker threads: one per core, unless the command line sets it.
pub(crate) fn count(options: &Options) -> usize {
    match options.threads {
        0 => std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
        threads => threads,
    }
}
