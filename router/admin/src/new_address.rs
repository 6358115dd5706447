//! Refuses a new address that leads to a part of the cluster, perhaps under another name.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use coordination::records::Addresses;
use futures_util::future::join_all;
use servers::server::Server;
use tokio::net::UdpSocket;

use super::probe::{is_proxy, socket_addresses};
use super::{Admin, peers};
use control::expect_no_member;
use proxy::route::pool::checked::PoolView;

/// Checks the servers that join a pool. A server of the pool, such as `localhost` for `127.0.0.1`, would be emptied
/// as a stranger. A router would send requests in a circle.
pub(super) async fn check(admin: &Admin, before: &PoolView, after: &PoolView) -> Result<(), String> {
    let is_new = |server: &Server| {
        before
            .pool
            .servers
            .iter()
            .all(|old| old.address != server.address)
    };
    let servers = &after.pool.servers;
    if !servers.iter().any(|server| is_new(server)) {
        return Ok(());
    }
    let resolved = join_all(servers.iter().map(|server| socket_addresses(server))).await;
    for (new, addresses) in servers.iter().zip(&resolved) {
        if !is_new(new) {
            continue;
        }
        let address = &new.address;
        let mut all = servers.iter().zip(&resolved);
        if let Some((same, _)) =
            all.find(|(other, theirs)| other.name != new.name && !theirs.is_disjoint(addresses))
        {
            return Err(format!("{address} is the address of the server {}", same.name));
        }
        // The server would be emptied, and the operator would be advised to switch it off. If the old name leads
        // nowhere, its IP address may have gone to a new server.
        let is_there = |old: &&Arc<Server>| old.at.iter().any(|at| addresses.contains(at));
        for old in before.pool.servers.iter().filter(is_there) {
            if !socket_addresses(old).await.is_disjoint(addresses) {
                return Err(format!(
                    "{address} is another way to write {}, the address of the server {}: it needs no replacement",
                    old.address, old.name
                ));
            }
        }
        expect_no_member(&admin.shared, new, &before.pool.servers).await?;
        if let Some(router) = router_at(admin, new, addresses).await {
            return Err(format!(
                "{address} is an address of the router {router}. Name a cache server, such as `hearth cache-node` or memcached"
            ));
        }
    }
    Ok(())
}

/// The name of the router of this cluster that listens at one of the `addresses` of `server`.
async fn router_at(admin: &Admin, server: &Server, addresses: &BTreeSet<SocketAddr>) -> Option<String> {
    let own = &admin.shared.control_settings;
    let others = peers::others(admin).into_iter().filter(|other| other.has_session);
    let mut routers = Vec::from_iter(others.map(|other| (other.record.name, other.record.addresses)));
    routers.push((own.name.clone(), own.addresses));
    for (
        name,
        Addresses {
            admin: page,
            clients,
            tls,
        },
    ) in routers
    {
        for listed in [page, clients, tls].into_iter().flatten() {
            for address in addresses {
                // A router that listens on all addresses of this machine lists only one of them.
                let may_be_alias = address.port() == listed.port() && peers::share_machine(&name, &own.name);
                if *address == listed
                    || may_be_alias && is_local(*address).await && is_proxy(&admin.shared, server).await
                {
                    return Some(name);
                }
            }
        }
    }
    None
}

async fn is_local(address: SocketAddr) -> bool {
    UdpSocket::bind((address.ip(), 0)).await.is_ok()
}
