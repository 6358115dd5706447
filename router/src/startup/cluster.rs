//! Sets up the coordinator and server discovery at startup.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use coordination::etcd::{Etcd, Login};
use coordination::http::Secured;
use coordination::link::Cluster;
use discovery::members::Gossip;
use discovery::{Resolver, Sources};
use invalidation::Ledger;
use servers::clock;
use servers::tls::{ServerFiles, Tls};
use service::admin::{Access, Token};

use super::error::StartError;
use crate::args::{Coordinator, Options};
use crate::control::cluster_loop::{Joining, Keeper};
use crate::control::participant::ClusterConfig;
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

/// The settings for joining the cluster, if there is a coordinator. Other routers know this one by its host
/// name and the port of `own`.
pub(super) fn joining(
    options: &Options,
    own: SocketAddr,
    etcd: Option<Arc<Etcd>>,
    access: &Access,
    invalidations: &Arc<Ledger>,
) -> Option<Joining> {
    let keeper = match (options.coordinator.as_ref()?, etcd) {
        (Coordinator::Router(address), _) => Keeper::Other(Arc::new(coordination::peer::Peer::new(
            address.clone(),
            access.token.clone(),
        ))),
        (_, Some(etcd)) => Keeper::Other(etcd),
        (_, None) => Keeper::Own(Arc::new(coordination::own::Own::open(options.spool.as_deref()))),
    };
    let (cluster, events) = Cluster::new(options.cluster.clone());
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let name = format!("{host}:{}", own.port());
    // Without a state folder, the router gets a new ID at each start.
    let router = match invalidations.router_id.as_str() {
        "" => format!("{:016x}-", rand::random::<u64>()),
        kept => format!("{kept}-"),
    };
    Some(Joining {
        keeper,
        terms: ClusterConfig {
            id: format!("{router}{:08x}", rand::random::<u32>()),
            router,
            first_epoch: clock::unix().as_secs(),
            name,
            prefix: format!("/hearth/{}/", options.cluster),
            on_partition: options.on_partition,
            lost_router_after: options.lost_router_after,
        },
        cluster: Arc::new(cluster),
        events,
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
