//! The routers that `config get cluster` lists. A client that got the servers instead would go around the routers,
//! and its deletes would miss the items that they copy.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use coordination::records::{Addresses, View};

/// The routers for a client that has connected to the address `reached`, as `HOST:PORT`. `own` are this router's
/// addresses.
pub(crate) fn routers(reached: Option<SocketAddr>, own: &Addresses, view: Option<&View>) -> Vec<String> {
    let reached = reached.map(|reached| SocketAddr::new(reached.ip().to_canonical(), reached.port()));
    let has_tls = own
        .tls
        .is_some_and(|tls| reached.is_some_and(|reached| reached.port() == tls.port()));
    let address_of = |addresses: &Addresses| if has_tls { addresses.tls } else { addresses.clients };
    let is_local = reached.is_none_or(|reached| reached.ip().is_loopback());
    let alive = view
        .into_iter()
        .flat_map(|view| view.routers().filter(|router| view.is_alive(router)));
    let others = alive
        .filter(|router| router.addresses != *own)
        .filter_map(|router| address_of(&router.addresses));
    let usable = others.filter(|address| is_local || !address.ip().is_loopback());
    let all: BTreeSet<SocketAddr> = usable.chain(reached.or(address_of(own))).collect();
    all.iter().map(SocketAddr::to_string).collect()
}
