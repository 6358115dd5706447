//! Lists the servers that hold a pool's items.

use std::sync::Arc;

use admin_api::checks::Server;
use control::shared::Shared;
use proxy::route::pool::checked::PoolView;

use super::change;

/// The servers of a pool and those that leave it, without figures. Each comes with the means to ask it.
pub(super) fn listed(
    view: &PoolView,
    shared: &Shared,
) -> Vec<(Server, Option<Arc<servers::server::Server>>)> {
    let staying = super::pool(view, shared)
        .servers
        .into_iter()
        .zip(&view.pool.servers)
        .map(|(listed, used)| {
            let server = Server {
                name: listed.name,
                address: listed.address,
                zone: listed.zone,
                more: listed.more,
                ..Default::default()
            };
            (server, Some(Arc::clone(used)))
        });
    let leaving = change::leaving(shared, view).into_iter().map(|(old, used)| {
        let server = Server {
            name: old.name,
            address: old.address,
            leaves: true,
            ..Default::default()
        };
        (server, used)
    });
    staying.chain(leaving).collect()
}
