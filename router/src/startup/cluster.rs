//! Sets up the coordinator and server discovery at startup.

use std::path::PathBuf;
use std::sync::Arc;

use coordination::etcd::{Etcd, Login};
use coordination::http::Secured;
use coordination::kubernetes::Kubernetes;
use coordination::kubernetes::api::{Api, own_namespace};
use coordination::own::served;
use coordination::store::Store;
use discovery::members::Gossip;
use discovery::{Resolver, Sources};
use host::disk::Disk;
use invalidation::Ledger;
use servers::tls::{ServerFiles, Tls};
use service::admin::{Access, Token};

use super::error::StartError;
use crate::args::{Coordinator, Options};
use control::role::{Http, Network, Role, Setup};
use proxy::route::config::live_state::LiveState;
use proxy::settings::Settings;

/// Creates the resolver for host names and discovery sources.
pub(super) fn resolver(
    options: &Options,
    live: &LiveState,
    etcd: Option<Arc<Etcd>>,
) -> Result<Resolver, StartError> {
    Ok(Resolver::new(Sources {
        dns: options.resolver,
        kubernetes: options.kubernetes_api.clone(),
        etcd,
        gossip: Gossip {
            seeds: options.join.clone(),
            key: cluster_key(options)?,
            port: options.port,
            round_trips: live.round_trips.clone(),
        },
        tls: live.secure.clone(),
    }))
}

/// A router's way to the records of its cluster.
#[derive(Default)]
pub struct Coordination {
    /// `None` without a coordinator.
    pub store: Option<Arc<dyn Store>>,
    pub role: Option<Arc<Role>>,
}

/// Returns the way to the coordinator, and the HTTP endpoints through which other routers can use this one as theirs.
pub(super) fn coordinator(
    (options, router): (&Options, &Settings),
    etcd: Option<Arc<Etcd>>,
    access: &Access,
    identity: (&Arc<Ledger>, &decisions::Settings),
) -> Result<(Coordination, axum::Router), StartError> {
    let fixed = |store: Arc<dyn Store>| Coordination {
        store: Some(store),
        role: None,
    };
    match (&options.coordinator, etcd) {
        (None, _) => Ok(Default::default()),
        (Some(Coordinator::Kubernetes { namespace, name }), _) => {
            // The store does not share the servers' TLS state, which drops unused certificates at each change.
            let api = Api::new(options.kubernetes_api.as_deref(), &Tls::default());
            let api = api.map_err(StartError::Kubernetes)?;
            let namespace = namespace.clone().or_else(own_namespace).ok_or_else(|| {
                StartError::Kubernetes(
                    "the namespace is unknown: write kubernetes://NAMESPACE/NAME".to_owned(),
                )
            })?;
            let store = Kubernetes::open(api, &namespace, name).map_err(StartError::Thread)?;
            let routes = served::routes(Arc::new(store.for_other_routers()));
            Ok((fixed(Arc::new(store)), routes))
        }
        (_, Some(etcd)) => Ok((fixed(etcd), axum::Router::new())),
        (_, None) => {
            let token = access.token.clone();
            let moving = among_routers(
                (options, router),
                (token.clone(), Arc::new(Http(token))),
                identity,
            )?;
            let served = moving
                .role
                .clone()
                .map(|role| served::routes_by_term(Arc::new(move |term| role.served(term))));
            Ok((moving, served.unwrap_or_default()))
        }
    }
}

/// The way to a coordinator that is one of the routers. The caller must [run](Role::run) the role.
pub fn among_routers(
    (options, router): (&Options, &Settings),
    (token, network): (Option<Token>, Arc<dyn Network>),
    (ledger, settings): (&Arc<Ledger>, &decisions::Settings),
) -> Result<Coordination, StartError> {
    let named = match &options.coordinator {
        Some(Coordinator::Router(listed)) => listed.split(',').map(str::to_owned).collect(),
        _ => Vec::new(),
    };
    let role = Role::open(Setup {
        cluster: options.cluster.clone(),
        prefix: settings.prefix.clone(),
        router: settings.router.trim_end_matches('-').to_owned(),
        name: settings.name.clone(),
        address: settings.addresses.admin.map(|address| address.to_string()),
        named,
        member: router.member.clone(),
        token,
        network,
        ledger: Arc::downgrade(ledger),
        // With a thread of their own, the records do not wait for the pending deletes.
        disk: Disk::start().map_err(StartError::Thread)?,
        directory: options.spool.clone(),
    });
    ledger.set_bulletin(Arc::clone(&role) as _);
    Ok(Coordination {
        store: Some(role.store()),
        role: Some(role),
    })
}

/// The etcd client, if etcd is the coordinator.
pub(super) fn etcd(options: &Options, tls: &Tls) -> Result<Option<Arc<Etcd>>, StartError> {
    let Some(Coordinator::Etcd { members, over_tls }) = &options.coordinator else {
        return Ok(None);
    };
    let known = tls.server_files();
    let ca = options.coordinator_ca.clone().or(known.ca);
    if *over_tls && ca.is_none() {
        return Err(StartError::NobodyVouches);
    }
    let secured = over_tls.then(|| Secured {
        tls: tls.clone(),
        files: ServerFiles { ca, ..known },
    });
    let login = options.coordinator_login.as_ref().map(|path| {
        Login::read(path).map_err(|source| StartError::CoordinatorLogin {
            path: path.clone(),
            source,
        })
    });
    let login = login.transpose()?;
    Ok(Some(Arc::new(Etcd::new(members.clone(), secured, login))))
}

/// Reads the gossip cluster's shared secret from `--cluster-key`. It is empty without that option.
fn cluster_key(options: &Options) -> Result<Vec<u8>, StartError> {
    let secret = |file: &PathBuf| Token::new(file)?.secret();
    let secret = options.cluster_key.as_ref().map(secret).transpose();
    Ok(secret
        .map_err(StartError::ClusterKey)?
        .unwrap_or_default()
        .into_bytes())
}
