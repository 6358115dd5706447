//! Sets up the coordinator and server discovery at startup.

use std::path::PathBuf;
use std::sync::Arc;

use coordination::etcd::{Etcd, Login};
use coordination::http::Secured;
use coordination::kubernetes::Kubernetes;
use coordination::kubernetes::api::{Api, own_namespace};
use coordination::own::{Own, served};
use coordination::peer::Peer;
use coordination::store::Store;
use discovery::members::Gossip;
use discovery::{Resolver, Sources};
use host::disk::Disk;
use servers::tls::{ServerFiles, Tls};
use service::admin::{Access, Token};

use super::error::StartError;
use crate::args::{Coordinator, Options};
use crate::route::config::live_state::LiveState;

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

/// Returns the coordinator's record store. If other routers can use this one as their coordinator, also returns the
/// HTTP endpoints that serve the store to them.
pub(super) fn coordinator(
    options: &Options,
    etcd: Option<Arc<Etcd>>,
    access: &Access,
) -> Result<(Option<Arc<dyn Store>>, axum::Router), StartError> {
    let store: Arc<dyn Store> = match (&options.coordinator, etcd) {
        (None, _) => return Ok((None, axum::Router::new())),
        (Some(Coordinator::Router(address)), _) => Arc::new(Peer::new(address.clone(), access.token.clone())),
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
            return Ok((Some(Arc::new(store)), routes));
        }
        (_, Some(etcd)) => etcd,
        (_, None) => {
            // With a thread of their own, the records do not wait for the pending deletes.
            let disk = Disk::start().map_err(StartError::Thread)?;
            let own = Arc::new(Own::open(options.spool.as_deref().map(|folder| (&disk, folder))));
            return Ok((Some(Arc::clone(&own) as _), served::routes(own)));
        }
    };
    Ok((Some(store), axum::Router::new()))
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
