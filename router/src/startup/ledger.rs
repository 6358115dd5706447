//! Opens the ledger of what servers must forget, and runs it on a thread of its own.

use std::sync::{Arc, mpsc};

use host::disk::Disk;
use invalidation::{BacklogConfig, Ledger, LedgerConfig, Lifetime, Marks, Membership, OwnKeys};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::watch;

use super::error::StartError;
use super::running::{LedgerThread, Vital};
use crate::args::{Coordinator, Options};
use control::role::Role;
use proxy::settings::Settings;
use proxy::settings::StateSource;

/// Opens the ledger of pending deletes. With a state directory, it locks the directory and loads the saved entries.
/// In a cluster, a directory that comes from another `home` gets a new router id.
pub fn open(
    options: &Options,
    settings: &Settings,
    disk: &Disk,
    home: &str,
) -> Result<Arc<Ledger>, StartError> {
    let limits = BacklogConfig {
        limit_bytes: options.spool_limit as u64,
        replay_rate: options.replay_rate,
        quiet_period: options.replay_quiet_period,
        lease: Some(options.read_lease).filter(|lease| !lease.is_zero() && options.coordinator.is_none()),
        marks: options.coordinator.as_ref().map(|coordinator| match coordinator {
            Coordinator::Own if options.spool.is_none() => Marks::InMemory,
            _ => Marks::Durable,
        }),
    };
    let config = LedgerConfig {
        limits,
        own_keys: OwnKeys::beginning_with(options.own_keys.clone()),
        tls: settings.tls.clone(),
        folder: options.spool.clone(),
        disk: disk.clone(),
    };
    let is_in_cluster = options.coordinator.is_some();
    let lifetime = match settings.state {
        StateSource::Throwaway => Lifetime::Throwaway,
        _ => Lifetime::Lasting,
    };
    Ok(Ledger::open_at(config, is_in_cluster.then_some(home), lifetime)?)
}

/// Starts the thread that handles pending deletes, and waits until it has checked once for pending deletes
/// announced by other routers. That needs the coordinator, so the thread also runs the role.
pub(crate) fn start(
    ledger: &Arc<Ledger>,
    (cluster, role): (Option<Membership>, Option<Arc<Role>>),
    vital: &Vital,
) -> Result<LedgerThread, StartError> {
    let (ended, has_ended) = watch::channel(false);
    let (tell, told) = mpsc::channel();
    let ledger = Arc::clone(ledger);
    let vital = vital.clone();
    let work = move || {
        // Create the Tokio runtime on the new thread. The caller may itself run inside a runtime, where
        // dropping another runtime would panic.
        let runtime = match Builder::new_current_thread()
            .enable_all()
            .build_local(LocalOptions::default())
        {
            Ok(runtime) => runtime,
            Err(error) => return drop(tell.send(Err(error))),
        };
        let first_poll = async {
            ledger.first_poll().await;
            let _ = tell.send(Ok(()));
        };
        let run = async {
            let role = async {
                match role {
                    Some(role) => role.run().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = Arc::clone(&ledger).run(cluster, has_ended) => {}
                () = role => {}
            }
        };
        vital.run(|| runtime.block_on(async { tokio::join!(biased; run, first_poll).0 }));
    };
    let thread = std::thread::Builder::new().name("router-ledger".to_owned());
    let thread = thread.spawn(work).map_err(StartError::Thread)?;
    let started = told
        .recv()
        .unwrap_or_else(|_| Err(std::io::Error::other("the thread ended at once")));
    started.map_err(StartError::Thread)?;
    Ok(LedgerThread { ended, thread })
}
