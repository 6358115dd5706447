//! `--announce`: serves no clients, but represents a local memcached in the cluster while that server
//! responds. The announcer can restart without a healthy server losing its place.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use gossip::{GossipConfig, Membership, Role};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::{StartError, stop_signal};
use crate::config::Gossip;
use crate::node::{NodeError, cluster_key};

/// Interval and timeout of the health probe.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive failed probes after which the server leaves the cluster.
const SILENT_MAX: u32 = 3;

/// Announces `server` until a stop signal arrives. `ready` is called once the signal handlers are installed.
pub(super) fn run(gossip: &Gossip, server: SocketAddr, ready: impl FnOnce()) -> Result<(), StartError> {
    // Other members cannot reach a loopback address, so announce only the port.
    let role = match server.ip().is_loopback() {
        true => Role::Server((Ipv4Addr::UNSPECIFIED, server.port()).into()),
        false => Role::Server(server),
    };
    let gossip_config = GossipConfig {
        cluster: gossip.cluster.clone(),
        key: cluster_key(gossip).map_err(NodeError::from)?,
        seeds: gossip.seeds.clone(),
        role,
    };
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| StartError::system("start a runtime", error))?;
    runtime.block_on(async {
        let stop = stop_signal(|| Ok(()));
        ready();
        let mut joined = None;
        tokio::select! {
            () = stop => info!("stopping: received a signal"),
            () = speak_for(server, &gossip_config, &mut joined) => {}
        }
        let Some(membership) = joined else { return };
        if !gossip.leave_timeout.is_zero() {
            membership.leave().await;
            tokio::select! {
                () = sleep(gossip.leave_timeout) => {}
                () = stop_signal(|| Ok(())) => {}
            }
        }
        membership.end().await;
    });
    Ok(())
}

/// Probes the announced server in a loop. Joins the cluster for it while it replies, and leaves the cluster
/// when it stops replying.
async fn speak_for(server: SocketAddr, gossip_config: &GossipConfig, joined: &mut Option<Membership>) {
    let mut silent = 0;
    loop {
        match answers(server).await {
            true => {
                silent = 0;
                if joined.is_none() {
                    let (membership, part) = gossip::join(gossip_config.clone());
                    tokio::spawn(part);
                    *joined = Some(membership);
                }
            }
            false => {
                silent += 1;
                if silent == SILENT_MAX {
                    warn!(%server, "the server is down: it leaves the cluster until it is up again");
                    if let Some(membership) = joined.take() {
                        membership.end().await;
                    }
                }
            }
        }
        sleep(PROBE_INTERVAL).await;
    }
}

/// Whether the server replies to `version`. Any reply counts, including an authentication error.
async fn answers(server: SocketAddr) -> bool {
    let ask = async {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(b"version\r\n").await?;
        stream.read_u8().await
    };
    timeout(PROBE_INTERVAL, ask)
        .await
        .is_ok_and(|answer| answer.is_ok())
}
