//! Lists why a running router does not keep the promises. Besides its routes and options, that can be the other routers
//! and the servers.

use admin_api::build;
use admin_api::promises::Unkept;
use coordination::records::View;

use crate::route::tree::Config;
use crate::shared::Shared;

/// The reasons, if the router uses `config`.
pub(super) fn promises(shared: &Shared, config: &Config) -> Vec<Unkept> {
    let other_routes = (shared.cluster.as_ref()).and_then(|cluster| other_routes(&cluster.view.lock()));
    let reasons = (shared.server_lists.strangers().into_iter())
        .chain(other_routes)
        .chain(uncleaned_server(shared));
    let mut unkept = config.promises().unkept();
    unkept.extend(reasons.map(|(why, instead)| {
        build!(Unkept {
            promise: "fresh".to_owned(),
            why,
            instead: instead.to_owned(),
        })
    }));
    unkept
}

/// Each router checks only its own routes, so none knows whether its writes reach all that the other reads.
fn other_routes(view: &View) -> Option<(String, &'static str)> {
    let serving = view
        .routers()
        .filter(|router| router.heard > 0 && view.is_alive(router));
    let mut serving = serving.filter_map(|router| Some((&router.name, router.routes.as_ref()?)));
    let (one, routes) = serving.next()?;
    let (other, _) =
        serving.find(|(_, its)| (&its.shape, &its.handles) != (&routes.shape, &routes.handles))?;
    Some((
        format!(
            "the routers {one} and {other} have different routes, which may send a key to different servers"
        ),
        "give all routers the same routes",
    ))
}

fn uncleaned_server(shared: &Shared) -> Option<(String, &'static str)> {
    let uncleaned = shared.change.uncleaned.lock().clone();
    let (name, noted) = shared.pending().into_iter().find_map(|status| {
        let noted = *uncleaned.get(&status.server)?;
        let has_restarted = status.started_unix.is_some_and(|started| started >= noted.unix);
        (!has_restarted).then_some((status.server, noted))
    })?;
    Some(match noted.is_proxy {
        true => (
            format!("the server {name} has got keys back, and is a proxy that the router cannot clean"),
            "list the servers behind it, or send flush_all through this router",
        ),
        false => (
            format!("the server {name} has got keys back, and has refused to delete their old values"),
            "restart it, and allow `lru_crawler metadump` or `flush_all` there",
        ),
    })
}
