//! Router startup: sockets, workers, embedded nodes and the admin server.

pub(crate) mod background;
mod cluster;
mod configuration;
mod error;
mod ledger;
pub(crate) mod running;
mod sockets;
pub(crate) mod takeover;
mod workers;

use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use arc_swap::ArcSwap;
use background::Background;
use invalidation::SyncPolicy;
use invalidation::key_set::KeySet;
use login::Users;
use parking_lot::Mutex;
use running::{Running, Signals, Stop, Vital};
use servers::server::SetErrors;
use service::admin::{Access, Token};
use tracing::{info, warn};

use crate::args::Options;
use crate::control::{Change, ConfigFile, ControlPlane};
use crate::database::Database;
use crate::old_values::{OldValues, OwnKeys};
use crate::route::config::live_state::LiveState;
use crate::route::engine::gutter_writes::GutterWrites;
use crate::route::tree::Config;
use crate::server_lists::ServerLists;
use crate::server_lists::config_history::ConfigHistory;
use crate::settings::Settings;
use crate::shared::{ChangeStatus, Shared};
use crate::worker::common::Common;
pub(crate) use error::StartError;

/// Deletes stale values from the servers, based on this router's earlier configurations. Returns the
/// configuration to start with, and any server change that the previous process left unfinished.
fn clean_servers(shared: &Shared) -> Result<(Arc<Config>, Option<Change>), StartError> {
    let config = shared.config.load_full();
    let live = LiveState {
        names: shared.names.table(),
        ..shared.live.clone()
    };
    let before = |saved: serde_json::Value| Config::check(saved, &shared.settings.defaults, &live, 0).ok();
    shared.server_lists.publish(&config);
    // Use a new thread, because the caller may be inside a runtime, where blocking on another runtime panics.
    let cleaned = std::thread::scope(|threads| {
        let clean = || shared.old_values.start(&config, before, &shared.settings.tls);
        threads.spawn(clean).join()
    });
    let before_last = cleaned
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        .map_err(StartError::Clean)?;
    let change = before_last.and_then(|old| Change::left_behind(old, &config, &shared.change.moving));
    if let Some(change) = &change {
        let live = LiveState {
            transitions: Arc::new(change.transitions()),
            ..shared.live.clone()
        };
        let config = Config::check_with_names(
            &config.definition,
            &shared.settings.defaults,
            &live,
            &shared.names,
            1,
        )?;
        shared.config.store(Arc::new(config));
        *shared.change.phase.lock() = change.phase();
    }
    let config = shared.config.load_full();
    shared.drained.lock().extend(shared.old_values.lost(&config));
    Ok((config, change))
}

/// Loads and checks the configuration that the command line names. Opens only files.
pub(crate) fn configuration(options: &Options) -> Result<Config, StartError> {
    users(options)?;
    configuration::check(options)
}

/// Starts the router with all its threads. The router is accepting clients when this returns.
pub(crate) fn start(mut options: Options, signals: Signals) -> Result<Running, StartError> {
    let warn_of_file_limit = sockets::raise_file_limit(&mut options);
    options.notes.iter().for_each(|note| info!("{note}"));
    if options.set_errors == SetErrors::NotStored && options.spool.is_none() && options.coordinator.is_none()
    {
        warn!(
            "--set-errors not-stored has no effect, because the router cannot save pending deletes: add --state DIR"
        );
    }
    let threads = workers::count(&options);
    let nodes = embedded_nodes(&options)?;
    let settings = Arc::new(Settings::new(&options, threads, options.load_tls()?));
    let live = LiveState::new(&options, &settings.tls);
    let database = Database::new(&options, live.positions.clone())?;
    let users = users(&options)?;
    let etcd = cluster::etcd(&options, &settings.tls)?;
    let names = cluster::resolver(&options, &live, etcd.clone())?;
    let name_changes = names.changes();
    let (origin, config, status) = configuration::find(&options, &settings, &live, &names, &nodes)?;

    let access = Access {
        token: options.admin_token.as_deref().map(Token::new).transpose()?,
        hosts: options.admin_host.clone(),
    };
    let sockets = sockets::listen(&options, threads)?;
    // From here on, clients that the old router no longer accepts wait in our accept queues.
    let patience = leave_of_predecessor(&options, &access)?;
    let disk = host::disk::Disk::start().map_err(StartError::Thread)?;
    let invalidations = takeover::patiently(patience, || ledger::open(&options, &settings.tls, &disk))?;
    let strays = strays(&options).map_err(StartError::Gutter)?;
    let bind = |addr: &str| takeover::patiently(patience, || sockets::bind_admin(addr));
    let admin = options.admin.as_deref().map(bind).transpose()?;
    let admin_addr = admin.as_ref().and_then(|listener| listener.local_addr().ok());

    let own = admin_addr.unwrap_or(sockets.addr);
    let joining = cluster::joining(&options, own, etcd, &access, &invalidations);
    // In a cluster, the coordinator tracks earlier server lists, so no local history is needed.
    let folder = options.spool.as_deref().filter(|_| joining.is_none());
    let history = folder.map(|folder| Arc::new(ConfigHistory::open(folder)));
    let own_keys = OwnKeys::beginning_with(options.own_keys.clone());
    let shared = Arc::new(Shared {
        settings,
        live,
        registry: Arc::default(),
        users,
        config: ArcSwap::from(Arc::new(config)),
        status: Mutex::new(status),
        drained: Mutex::default(),
        invalidations: Arc::clone(&invalidations),
        ejected: ArcSwap::default(),
        ejections: AtomicU64::new(0),
        change: ChangeStatus::default(),
        old_values: OldValues::new(history.clone(), own_keys),
        server_lists: ServerLists::new(history, options.rollout_time),
        cluster: joining.as_ref().map(|joining| Arc::clone(&joining.cluster)),
        names,
        database,
    });
    let common = Arc::new(Common::start(strays).map_err(StartError::Thread)?);
    let (config, change) = clean_servers(&shared)?;
    let vital = Vital::default();
    let _ = invalidations.troubles.set(Arc::clone(&shared.registry) as _);
    invalidations.configure(config.recipients());
    let ledger = ledger::start(
        &invalidations,
        joining.as_ref().map(|joining| joining.membership()),
        &vital,
    )?;
    let (workers, handles) = workers::start(sockets.listeners, &config, &shared, &common, &vital)?;
    let stop = Stop::new(handles.clone(), options.drain_timeout);
    vital.end_with(&stop);
    let file = origin.file.map(|file| ConfigFile::new(file, origin.files));
    let control = ControlPlane::new(Arc::clone(&shared), handles, file, change);
    let background = Background {
        joining,
        admin,
        access,
        name_changes,
        control: Arc::new(control),
        shared,
        workers: common,
        stop: stop.clone(),
        signals,
        config_poll: (!options.disable_reload_configs).then_some(options.config_poll),
    };
    let background = start_background(background, &vital)?;
    warn_of_file_limit();
    let servers = config.servers().count();
    info!(addr = %sockets.addr, threads, servers, "router started");
    Ok(Running {
        addr: sockets.addr,
        tls_addr: sockets.tls_addr,
        unix: options.unix_socket.clone(),
        admin_addr,
        stop,
        vital,
        workers,
        background: Some(background),
        ledger: Some(ledger),
        nodes,
    })
}

/// In a takeover, asks the old router to drain. Returns how long to wait for it to release the state folder
/// and the admin port.
fn leave_of_predecessor(options: &Options, access: &Access) -> Result<Duration, StartError> {
    let Some(predecessor) = &options.take_over else {
        return Ok(Duration::ZERO);
    };
    takeover::ask_to_leave(predecessor, access.token.as_ref()).map_err(StartError::TakeOver)?;
    Ok(options.drain_timeout + takeover::GRACE)
}

/// Starts the background thread. The signal handlers are installed when this returns.
fn start_background(background: Background, vital: &Vital) -> Result<JoinHandle<()>, StartError> {
    let (hears, heard) = mpsc::channel();
    // The thread is essential, because it handles signals.
    let runs = vital.clone();
    let thread = std::thread::Builder::new()
        .name("router-side".to_owned())
        .spawn(move || runs.run(|| background.run(hears)))
        .map_err(StartError::Thread)?;
    // The thread drops the sender when it is ready, or after it has logged a failure.
    let _ = heard.recv();
    Ok(thread)
}

/// Loads the users that may log in, if a login is required.
fn users(options: &Options) -> Result<Option<Users>, StartError> {
    let memcacheds = || options.enable_sasl.then(Users::memcacheds_file).flatten();
    match options.auth_file.clone().or_else(memcacheds) {
        Some(path) => match Users::load(&path) {
            Ok(users) => Ok(Some(users)),
            Err(source) => Err(StartError::Users { path, source }),
        },
        None if options.enable_sasl && !options.accept_any_login => Err(StartError::NobodyMayLogIn),
        None => Ok(None),
    }
}

/// Creates the set of keys written to failover pools, and loads it from the state folder if there is one. The
/// folder must already be locked.
fn strays(options: &Options) -> io::Result<Arc<GutterWrites>> {
    let strays = GutterWrites::default();
    if let Some(folder) = &options.spool {
        let syncs = options.spool_sync == SyncPolicy::Each;
        let (file, found) = KeySet::open(folder, "gutter", syncs)?;
        strays.keep_in(file, found);
    }
    Ok(Arc::new(strays))
}

fn embedded_nodes(options: &Options) -> Result<Vec<cache_node::embedded::Handle>, StartError> {
    let Some(count) = options.embedded else {
        return Ok(Vec::new());
    };
    if !(1..=64).contains(&count) {
        return Err(StartError::EmbeddedCount { given: count });
    }
    (0..count)
        .map(|_| {
            let mut config = cache_node::embedded::Config::embedded();
            config.memory_limit_bytes = options.embedded_memory.saturating_mul(1024 * 1024);
            config.ttl_jitter.permille = options.ttl_jitter_permille;
            cache_node::embedded::start(config).map_err(|error| StartError::Embedded(error.to_string()))
        })
        .collect()
}

#[cfg(test)]
mod bugs;
