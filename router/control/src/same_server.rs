//! Finds out whether two addresses lead to one running server.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use coordination::contents::Run;
use futures_util::future::join_all;
use servers::ServerStats;
use servers::plain::connection;
use servers::server::Server;
use tracing::warn;

use crate::shared::Shared;

/// The least time that a probe waits for a server, in addition to the connect timeout.
pub(super) const PROBE_MIN: Duration = Duration::from_secs(1);
/// Begins the key of the item that proves two addresses to be one server. Clients cannot use such a key.
const PROOF: &str = "hearth.notices.same.";

/// `None` if the server does not answer. The result is empty if it has no `stats`, as some proxies.
pub(super) async fn stats_of(shared: &Shared, server: &Server) -> Option<ServerStats> {
    let timeout = server.server_timeout.max(PROBE_MIN);
    let mut connection = connection(server, &shared.proxy.settings.tls, timeout)
        .await
        .ok()?;
    match ServerStats::ask(&mut connection).await {
        Ok(stats) => Some(stats),
        Err(error) => (error.kind() != io::ErrorKind::TimedOut).then(ServerStats::default),
    }
}

const fn is_cache(stats: &ServerStats) -> bool {
    stats.process.contents_id.is_some() || stats.process.is_memcached
}

/// Whether the cache `own` also answers as `other`. Two servers in containers can have equal `stats`, so an item that is
/// stored in `own` decides.
async fn are_one(shared: &Shared, own: (&Server, &ServerStats), other: (&Server, &ServerStats)) -> bool {
    let prove = async {
        let tls = &shared.proxy.settings.tls;
        let timeout = own.0.server_timeout.max(PROBE_MIN);
        let mut own = connection(own.0, tls, timeout).await?;
        let mut other = connection(other.0, tls, timeout).await?;
        let key = format!("{PROOF}{:016x}", host::random::u64());
        let store = format!("set {key} 0 10 0\r\n\r\n");
        own.ask_for_lines(store.as_bytes()).await?;
        own.line().await?;
        let delete = format!("delete {key}\r\n");
        other.ask_for_lines(delete.as_bytes()).await?;
        io::Result::Ok(other.line().await? == b"DELETED"[..])
    };
    Run::from(own.1).is_same(&Run::from(other.1)) && prove.await.unwrap_or(false)
}

/// Fails if `new` is one of the `members` at another IP address. It would be emptied as a stranger.
pub async fn expect_no_member(shared: &Shared, new: &Server, members: &[Arc<Server>]) -> Result<(), String> {
    let Some(stats) = stats_of(shared, new).await.filter(is_cache) else {
        return Ok(());
    };
    let elsewhere = members
        .iter()
        .filter(|member| !member.at.iter().any(|at| new.at.contains(at)));
    let compared = elsewhere.map(async |member| {
        let own = stats_of(shared, member).await?;
        are_one(shared, (member, &own), (new, &stats))
            .await
            .then_some(member)
    });
    match join_all(Vec::from_iter(compared))
        .await
        .into_iter()
        .flatten()
        .next()
        .map(Arc::as_ref)
    {
        Some(Server { name, address, .. }) => Err(format!(
            "{} is another address of the server {name} at {address}: the router uses that server already",
            new.address
        )),
        None => Ok(()),
    }
}

/// Those IP addresses of `server` that lead to the first cache that answers. A proxy keeps all of them. `None` if
/// nothing answers.
pub(super) async fn one_machine(shared: &Shared, server: &Server) -> Option<Vec<IpAddr>> {
    let at = |at: &SocketAddr| Server {
        at: vec![*at],
        ..server.clone()
    };
    let each = Vec::from_iter(server.at.iter().map(at));
    let asked = each
        .iter()
        .map(async |server| Some((server, stats_of(shared, server).await?)));
    let mut answering = join_all(Vec::from_iter(asked)).await.into_iter().flatten();
    let (first, stats) = answering.next()?;
    if !is_cache(&stats) {
        return Some(server.at.iter().map(SocketAddr::ip).collect());
    }
    let mut ips = vec![first.at[0].ip()];
    for (other, of_other) in answering {
        match are_one(shared, (first, &stats), (other, &of_other)).await {
            true => ips.push(other.at[0].ip()),
            false => warn!(
                server = server.name,
                used = %first.at[0],
                unused = %other.at[0],
                "the name of a server leads to several servers, and only one is used: write dns+ before the name to use all"
            ),
        }
    }
    Some(ips)
}
