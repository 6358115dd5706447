//! Builds a router from its options, without threads for clients and without listening sockets. The program and the
//! simulation both start from here.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use arc_swap::ArcSwap;
use cache_node::embedded::Handle;
use coordination::etcd::Etcd;
use coordination::own::Own;
use coordination::records::Addresses;
use coordination::status::Cluster;
use decisions::Mode;
use decisions::membership::Reach;
use discovery::Resolver;
use host::disk::Disk;
use invalidation::{Ledger, Membership};
use login::Users;
use parking_lot::Mutex;
use servers::clock;
use tokio::sync::watch;

use super::cluster::Coordination;
use super::error::StartError;
use super::{cluster, configuration, settings};
use crate::args::Options;
use control::change_status::ChangeStatus;
use control::role;
use control::shared::Shared;
use control::{ConfigFile, CopyLimit, Driver, Place, Saved};
use proxy::database::Database;
use proxy::route::config::live_state::LiveState;
use proxy::route::tree::Config;
use proxy::server_lists::ServerLists;
use proxy::settings::Settings;
use proxy::shared::{ConfigStatus, DelayedFlush};
use proxy::worker::common::Common;

/// A router whose options and configuration are valid. It has not touched its state directory yet.
pub struct Checked {
    pub settings: Arc<Settings>,
    /// The client of etcd, if that is the coordinator.
    pub etcd: Option<Arc<Etcd>>,
    live: LiveState,
    database: Option<Arc<Database>>,
    users: Option<Users>,
    names: Resolver,
    file: Option<ConfigFile>,
    pub config: Config,
    status: ConfigStatus,
}

/// The components of a router before it starts. The caller runs the pending-delete ledger with `membership`,
/// starts the workers, and passes `driver` to `Control::new`.
pub struct Assembled {
    pub shared: Arc<Shared>,
    pub common: Arc<Common>,
    pub driver: Driver,
    pub membership: Option<Membership>,
    pub file: Option<ConfigFile>,
}

impl Checked {
    /// Reads the files that the options name. It uses the embedded `nodes` if no other servers are given.
    pub fn new(options: &Options, threads: usize, nodes: &[Handle], disk: &Disk) -> Result<Self, StartError> {
        let settings = Arc::new(settings::settings(options, threads, options.load_tls()?));
        let live = settings::live_state(options, &settings.tls);
        let database = settings::database(options, &live)?;
        let users = users(options)?;
        let etcd = cluster::etcd(options, &settings.tls)?;
        let names = cluster::resolver(options, &live, etcd.clone())?;
        let (origin, config, status) = configuration::find(options, &settings, &live, &names, nodes, disk)?;
        Ok(Self {
            file: origin.file.map(|file| ConfigFile::new(file, origin.files)),
            settings,
            etcd,
            live,
            database,
            users,
            names,
            config,
            status,
        })
    }

    /// Builds the router's components from the saved state in the state directory, which `ledger` has locked.
    pub fn assemble(
        self,
        options: &Options,
        ledger: Arc<Ledger>,
        disk: Disk,
        Coordination {
            store: coordinator,
            role,
        }: Coordination,
        control_settings: decisions::Settings,
    ) -> Result<Assembled, StartError> {
        let saved = Saved::load(disk.files(), options.spool.as_deref());
        if let (None, Some(directory)) = (&role, &options.spool) {
            role::forget(disk.files(), directory);
        }
        let membership = coordinator.clone().map(|store| Membership {
            store,
            prefix: control_settings.prefix.clone(),
            process: control_settings.id.clone(),
            on_partition: control_settings.on_partition,
            lost_router_after: control_settings.lost_router_after,
        });
        let cluster = coordinator.as_ref().map(|_| Cluster {
            name: options.cluster.clone(),
            place: options
                .coordinator
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default(),
            ..Cluster::default()
        });
        // No worker uses this configuration directly. The control loop builds the workers' first
        // configuration from it.
        let mut config = self.config;
        config.epoch = 0;
        let reach = match self.settings.needs_half {
            true => Reach::Unknown,
            false => Reach::Enough,
        };
        let proxy = Arc::new(proxy::shared::Shared {
            settings: self.settings,
            addresses: control_settings.addresses,
            live: self.live,
            registry: Arc::default(),
            users: self.users,
            config: ArcSwap::from_pointee(config),
            status: Mutex::new(self.status),
            gate: Arc::default(),
            drained: Mutex::default(),
            server_lists: ServerLists::new(saved.published.clone(), options.rollout_time, &ledger.router_id),
            invalidations: ledger,
            cluster: cluster.map(Arc::new),
            uncleaned: Mutex::default(),
            delayed_flush: DelayedFlush::default(),
        });
        let shared = Arc::new(Shared {
            proxy,
            control_settings: control_settings.clone(),
            pool_sums: Mutex::default(),
            ejected: ArcSwap::default(),
            ejections: AtomicU64::new(0),
            role,
            reach: watch::Sender::new(reach),
            twin: Mutex::default(),
            change: ChangeStatus::default(),
            names: self.names,
            database: self.database,
        });
        let place = Place {
            settings: control_settings,
            store: coordinator.unwrap_or_else(|| Arc::new(Own::open(None))),
            disk,
            directory: options.spool.clone(),
        };
        Ok(Assembled {
            driver: Driver::new(Arc::clone(&shared), place, saved)?,
            common: Arc::new(Common::start().map_err(StartError::Thread)?),
            file: self.file,
            shared,
            membership,
        })
    }
}

/// `name` identifies this router to the others.
pub fn control_settings(
    options: &Options,
    ledger: &Ledger,
    name: String,
    addresses: Addresses,
) -> decisions::Settings {
    // Without a state directory, the router gets a new ID at each start.
    let router = match ledger.router_id.as_str() {
        "" => format!("{:016x}-", host::random::u64()),
        kept => format!("{kept}-"),
    };
    decisions::Settings {
        mode: options
            .coordinator
            .as_ref()
            .map_or(Mode::Alone, |_| Mode::Cluster),
        id: format!("{router}{:08x}", host::random::u64() >> 32),
        router,
        name,
        addresses,
        prefix: format!("/hearth/{}/", options.cluster),
        first_epoch: clock::unix().as_secs(),
        on_partition: options.on_partition,
        lost_router_after: options.lost_router_after,
        copy_timeout: CopyLimit::new(options.warm_for).allowed(),
        rollout_time: options.rollout_time,
    }
}

/// Loads the users that may log in, if a login is required.
pub(super) fn users(options: &Options) -> Result<Option<Users>, StartError> {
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
