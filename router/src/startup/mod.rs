//! Router startup: sockets, workers, embedded nodes and the admin server.

mod addresses;
pub mod assemble;
pub(crate) mod background;
pub mod cluster;
mod configuration;
mod container;
mod default_state;
mod error;
pub mod ledger;
pub(crate) mod member_sockets;
mod own_address;
pub(crate) mod running;
pub(crate) mod settings;
pub(crate) mod sockets;
pub(crate) mod state;
pub(crate) mod takeover;
pub(crate) mod workers;

use std::sync::mpsc;
use std::thread::JoinHandle;
use std::time::Duration;

use assemble::{Assembled, Checked};
use background::Background;
use coordination::records::Addresses;
use host::disk::Disk;
use running::{Running, Signals, Stop, Vital};
use service::admin::Access;
use tracing::{info, warn};

use crate::args::{Options, warnings};
use control::member::Identity;
pub use error::StartError;
use proxy::net::inherited::Inherited;
use proxy::net::service_manager::{self, KeptSockets};
use proxy::route::tree::Config;

/// Loads and checks the configuration that the command line names. Opens only files.
pub(crate) fn configuration(options: &Options) -> Result<Config, StartError> {
    assemble::users(options)?;
    configuration::check(options)
}

/// Starts the router with all its threads. The router is accepting clients when this returns.
pub(crate) fn start(
    mut options: Options,
    signals: Signals,
    member: Option<(Identity, KeptSockets)>,
) -> Result<Running, StartError> {
    let (member, kept) = member.unzip();
    let warn_of_file_limit = sockets::raise_file_limit(&mut options, 0);
    let mut warn_of_memory_limit = None;
    match options.host.as_ref().map(|host| host.other_bytes) {
        Some(other_bytes @ 1..) => container::fit_member(&mut options, other_bytes),
        _without_a_server => warn_of_memory_limit = Some(container::fit_memory(&mut options)),
    }
    options.notes.iter().for_each(|note| info!("{note}"));
    let inherited = match options.host {
        Some(_) => Inherited::default(),
        None => sockets::inherit(&options)?,
    };
    let default_state = state::choose(&mut options, &inherited);
    let threads = workers::count(&options);
    let nodes = embedded_nodes(&options)?;
    let disk = Disk::start().map_err(StartError::Thread)?;
    let checked = Checked::new(&options, threads, &nodes, &disk)?;
    let around = options.host.take();
    own_address::check(&options, &checked.config)?;

    let access = Access {
        token: options.token()?,
        audience: options
            .secrets
            .as_ref()
            .map(|secrets| secrets.audience)
            .unwrap_or_default(),
        hosts: options.admin_host.clone(),
    };
    if let Some(predecessor) = &options.take_over {
        takeover::prepare(predecessor, access.token.as_ref());
    }
    let sockets = match &around {
        Some(around) => member_sockets::listen(&options, &around.clients, kept.unwrap_or_default(), threads)?,
        None => sockets::listen(&options, inherited, threads)?,
    };
    // The listening sockets are open now. During a takeover, new clients wait in their accept queues while
    // the old router drains.
    let timeout = leave_of_predecessor(&options, &access)?;
    let host = match &around {
        Some(around) => around.presence.borrow().member.name.clone(),
        None => rustix::system::uname().nodename().to_string_lossy().into_owned(),
    };
    if let Some(directory) = &default_state {
        state::enter(directory, &options, &checked.config, &disk)?;
    }
    state::adopt_former(&options, &checked.config, &disk)?;
    if let Some(directory) = &options.spool {
        default_state::tighten(directory);
    }
    let home = addresses::home(&options, &checked.config, &host);
    let ledger = takeover::patiently(timeout, || {
        ledger::open(&options, &checked.settings, &disk, &home)
    })?;
    let bind = |addr: &str| takeover::patiently(timeout, || sockets::bind_admin(addr));
    let admin = options.admin.as_deref().map(bind).transpose()?;
    let admin_addr = admin.as_ref().and_then(|listener| listener.local_addr().ok());
    let local_admin = around.as_ref().and_then(|around| around.local_admin);
    let local_admin = local_admin.map(|addr| bind(&addr.to_string())).transpose()?;

    let name = format!(
        "{host}:{}",
        admin_addr
            .or(sockets.addr)
            .or(sockets.tls_addr)
            .map_or(0, |addr| addr.port())
    );
    let bound = Addresses {
        admin: admin_addr,
        clients: sockets.addr.filter(|addr| addr.port() != 0),
        tls: sockets.tls_addr,
    };
    let addresses = match options.coordinator {
        Some(_) => addresses::reachable(bound, &checked.config, &host),
        None => bound,
    };
    let identity = assemble::control_settings(&options, &ledger, name, addresses);
    let (coordinator, store_routes) = cluster::coordinator(
        (&options, &checked.settings),
        checked.etcd.clone(),
        &access,
        (&ledger, &identity),
    )?;
    let Assembled {
        shared,
        common,
        driver,
        membership,
        file,
    } = checked.assemble(&options, ledger, disk, coordinator, identity)?;
    let state = options
        .spool
        .as_deref()
        .zip(shared.proxy.invalidations.state_disk());
    (shared.proxy.live.outbox).open(options.spool_limit as u64, state)?;
    if admin.is_some() {
        shared.proxy.registry.misses.get_or_init(Default::default);
    }
    let config = shared.proxy.config.load_full();
    let vital = Vital::default();
    let ledger = ledger::start(
        &shared.proxy.invalidations,
        (membership, shared.role.clone()),
        &vital,
    )?;
    let (workers, handles) = workers::start(sockets.listeners, &config, &shared.proxy, &common, &vital)?;
    let stop = Stop::new(handles, options.drain_timeout);
    vital.end_with(&stop);
    let background = Background {
        driver,
        file,
        store_routes,
        admin: admin.into_iter().chain(local_admin).collect(),
        member,
        access,
        listeners: [sockets.addr, sockets.tls_addr],
        shared,
        workers: common,
        stop: stop.clone(),
        signals,
        config_poll: (!options.disable_reload_configs).then_some(options.config_poll),
    };
    let background = start_background(background, &vital)?;
    service_manager::store(&sockets.to_store);
    state::log(&options.state_source, default_state.as_ref());
    warn_of_file_limit();
    warnings::of(&options)
        .iter()
        .for_each(|warning| warn!("{warning}"));
    if let Some(warn) = warn_of_memory_limit {
        warn();
    }
    let servers = config.servers().count();
    info!(
        addr = sockets.addr.map(tracing::field::display),
        threads, servers, "router started"
    );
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
        default_state,
    })
}

/// In a takeover, asks the old router to drain. Returns how long to wait for it to release the state directory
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
    // A panic in the background thread stops the router, because that thread handles the signals.
    let runs = vital.clone();
    let thread = std::thread::Builder::new()
        .name("router-side".to_owned())
        .spawn(move || runs.run(|| background.run(hears)))
        .map_err(StartError::Thread)?;
    // Wait until the background thread drops the channel's sender, which it does when it is ready or has
    // logged a failure.
    let _ = heard.recv();
    Ok(thread)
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
