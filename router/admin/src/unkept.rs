//! Lists why a running router does not keep the promises. Besides its routes and options, that can be the other routers
//! and the servers.

use admin_api::promises::Unkept;
use coordination::records::{Routes, View};

use control::shared::Shared;
use proxy::route::tree::Config;

/// The reasons, if the router uses `config`.
pub(super) fn promises(shared: &Shared, config: &Config) -> Vec<Unkept> {
    let other_routes = (shared.proxy.cluster.as_ref()).and_then(|cluster| other_routes(&cluster.view.lock()));
    let reasons = (shared.proxy.server_lists.strangers().into_iter())
        .chain(other_routes)
        .chain(uncleaned_server(shared));
    let mut unkept = config.promises().unkept();
    unkept.extend(reasons.map(|(why, instead)| Unkept {
        promise: "fresh".to_owned(),
        why,
        instead: instead.to_owned(),
    }));
    unkept
}

/// Each router checks only its own routes, so none knows whether its writes reach all that the other reads.
fn other_routes(view: &View) -> Option<(String, &'static str)> {
    let serving = coordination::records::serving(view);
    let mut serving = serving
        .filter_map(|router| Some((&router.name, router.routes.as_ref()?)))
        .filter(|(_, routes)| !are_left(view, routes));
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

/// Whether a router has paused for a switch that is decided. It sends no more requests by the routes in its record.
fn are_left(view: &View, routes: &Routes) -> bool {
    let switch = view.switches.get(&routes.switch_name());
    routes.paused != 0 && switch.is_some_and(|switch| switch.record.is_decided)
}

fn uncleaned_server(shared: &Shared) -> Option<(String, &'static str)> {
    let uncleaned = shared.proxy.uncleaned.lock().clone();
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
            format!("the server {name} has got keys back, and has refused to delete their stale values"),
            "restart it, and allow `lru_crawler metadump` or `flush_all` there",
        ),
    })
}

#[cfg(test)]
mod tests {
    use coordination::records::{OnPartition, Router, Seen, Switch};
    use serde_json::json;

    use super::*;

    fn routes(kind: &str) -> Routes {
        serde_json::from_value(json!({"shape": {"A": {"kind": kind}}})).unwrap()
    }

    fn seen<T>(record: T) -> Seen<T> {
        Seen { revision: 1, record }
    }

    /// Whether routers with these routes differ, while the switch from sharded to replicated is in this state.
    fn differ(routers: &[&Routes], is_decided: bool) -> bool {
        let mut view = View::default();
        let to = routes("replicated").shape.fingerprint();
        let switch = seen(Switch { to, is_decided });
        view.switches.insert(routes("sharded").switch_name(), switch);
        for (number, routes) in routers.iter().enumerate() {
            let record = json!({"name": number.to_string(), "session": number, "heard": 1, "confirmed": 1,
                "on_partition": OnPartition::Serve, "routes": routes});
            let router: Router = serde_json::from_value(record).unwrap();
            view.alive.insert(router.session);
            view.routers.insert(router.name.clone(), seen(router));
        }
        other_routes(&view).is_some()
    }

    #[test]
    fn only_routers_that_may_serve_by_their_routes_can_differ() {
        let (old, new) = (routes("sharded"), routes("replicated"));
        let paused = Routes {
            offers: Some(new.shape.fingerprint()),
            paused: 1,
            ..old.clone()
        };
        assert!(!differ(&[&paused, &new], true));
        assert!(!differ(&[&new, &paused], true));
        assert!(differ(&[&paused, &new], false), "the attempt may fail");
        assert!(differ(&[&old, &new], true), "a router has not paused");
        assert!(differ(&[&paused, &new, &old], true));
    }
}
