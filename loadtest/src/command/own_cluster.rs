//! Examines the user's router before a run: finds both of its addresses, and refuses events that would change
//! nothing.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use admin_api::topology::Topology;
use servers::ServerStats;
use service::admin::Token;

use super::refuse;
use crate::access::Access;
use crate::cluster::{Pool, changes_pool, http};
use crate::exit::Exit;
use crate::scenario::{ClusterSpec, Nodes, RouterSpec, Scenario};

/// How long a running router may take to answer before the run.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The most other addresses of a router's process that are tried.
const ADDRESSES_MAX: usize = 8;

/// Returns the scenario with the router's address for clients, and its admin address if that can be found.
pub(super) async fn examined(scenario: &Scenario, access: &Access) -> Result<Scenario, Exit> {
    let mut scenario = scenario.clone();
    let Some(RouterSpec::Running(router)) = scenario.cluster.router.clone() else {
        return Ok(scenario);
    };
    let token = scenario
        .cluster
        .admin_token
        .as_deref()
        .map(Token::new)
        .transpose();
    let token = token
        .map_err(|why| refuse(&why, Exit::BadInput))?
        .or_else(Token::usual);
    find_addresses(&mut scenario.cluster, &router, access, token.as_ref())
        .await
        .map_err(|why| refuse(&why, Exit::RunError))?;
    if let Some(admin) = &scenario.cluster.admin
        && scenario.events.iter().any(|event| changes_pool(&event.action))
    {
        let pool = Pool::read(&scenario.cluster, admin, token.as_ref()).await;
        let pool = pool.map_err(|why| refuse(&why, Exit::RunError))?;
        pool.check(&scenario, admin)
            .map_err(|why| refuse(&why, Exit::BadInput))?;
    }
    Ok(scenario)
}

/// `written` is either address of the router. The admin address reports the one for clients. Otherwise, the kernel
/// of this machine lists the sockets of the router's process.
async fn find_addresses(
    spec: &mut ClusterSpec,
    written: &str,
    access: &Access,
    token: Option<&Token>,
) -> Result<(), String> {
    let silent = |error: io::Error| format!("no router answers at {written}: {error}");
    let found = service::look_up_in_thread(written).await.map_err(silent)?;
    let address = found
        .into_iter()
        .next()
        .ok_or_else(|| silent(io::ErrorKind::NotFound.into()))?;
    let others = || {
        service::system::other_addresses(address)
            .into_iter()
            .flatten()
            .take(ADDRESSES_MAX)
    };
    let Err(error) = greet(address, written, access).await else {
        for other in others().map(|other| other.to_string()) {
            if spec.admin.is_none() && is_admin(&other, token).await {
                spec.admin = Some(other);
            }
        }
        return Ok(());
    };
    if error.kind() == io::ErrorKind::ConnectionRefused || !is_admin(written, token).await {
        return Err(silent(error));
    }
    for other in listeners(written, address, token)
        .await
        .into_iter()
        .chain(others())
    {
        // The name of the host stays, because a certificate is checked against it.
        let host = if other.ip() == address.ip() {
            written.rsplit_once(':')
        } else {
            None
        };
        let name = host.map_or_else(
            || other.to_string(),
            |(host, _)| format!("{host}:{}", other.port()),
        );
        if is_router(other, &name, access).await {
            if spec.has_only_router() {
                spec.nodes = Nodes::Running(vec![name.clone()]);
            }
            spec.router = Some(RouterSpec::Running(name));
            spec.admin = Some(written.to_owned());
            return Ok(());
        }
    }
    Err(format!(
        "{written} is the admin address of a router, and its address for clients was not found. Give both: \
         --router HOST:PORT --set cluster.admin={written}"
    ))
}

/// The addresses for clients that the admin address reports, as seen from here. An earlier release reports none.
async fn listeners(written: &str, admin: SocketAddr, token: Option<&Token>) -> Vec<SocketAddr> {
    let answer = http::request("GET", written, "/listeners", "", token).await;
    answer.map_or_else(|_unknown_path| Vec::new(), |text| on_host_of(admin, &text))
}

/// The user has allowed requests to the host of `admin` only, so each port is tried there.
fn on_host_of(admin: SocketAddr, listeners: &str) -> Vec<SocketAddr> {
    let listeners: serde_json::Value = serde_json::from_str(listeners).unwrap_or_default();
    let port = |name: &str| Some(listeners[name].as_str()?.parse::<SocketAddr>().ok()?.port());
    let ports = ["clients", "tls"].into_iter().filter_map(port);
    ports.map(|port| SocketAddr::new(admin.ip(), port)).collect()
}

/// Checks that an address answers in memcached's protocol.
async fn greet(address: SocketAddr, written: &str, access: &Access) -> io::Result<()> {
    access
        .to(address, written)
        .connect(TIMEOUT)
        .await?
        .version()
        .await
        .map(drop)
}

/// A process may hold servers too, as the playground does.
async fn is_router(address: SocketAddr, written: &str, access: &Access) -> bool {
    let stats = async { access.to(address, written).connect(TIMEOUT).await?.stats().await };
    stats
        .await
        .is_ok_and(|stats| ServerStats::of(stats).counts_servers)
}

async fn is_admin(address: &str, token: Option<&Token>) -> bool {
    let answer = http::request("GET", address, "/topology", "", token).await;
    answer.is_ok_and(|text| {
        serde_json::from_str::<Topology>(&text).is_ok_and(|topology| !topology.pools.is_empty())
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_ports_for_clients_are_taken_on_the_host_of_the_admin_address() {
        let found = |text| super::on_host_of("192.0.2.9:9311".parse().unwrap(), text);
        let expected = ["192.0.2.9:11311", "192.0.2.9:11312"].map(|address| address.parse().unwrap());
        assert_eq!(
            found(r#"{"clients": "0.0.0.0:11311", "tls": "[::]:11312"}"#),
            expected
        );
        assert_eq!(
            found(r#"{"clients": null, "tls": "192.0.2.1:11312"}"#),
            expected[1..]
        );
        assert_eq!(found("<html>"), []);
    }
}
