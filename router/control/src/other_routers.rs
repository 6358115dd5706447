//! Compares a router's routes with those of the other routers, to decide whether it may serve beside them. This module
//! does no I/O and reads no clock.

use coordination::records::{Routes, Shape, View, serving};
use invalidation::Peers;
use placement::transition::addresses;

use super::error::ChangeError;
use super::layout::{Layout, REPLICATED, SHARDED};

#[derive(Clone, Copy)]
pub(super) struct OtherRouters<'o> {
    /// What they say at the coordinator.
    view: &'o View,
    /// What they say in items on the cache servers, which also works without the coordinator.
    peers: &'o Peers,
}

impl<'o> OtherRouters<'o> {
    pub(super) const fn new(view: &'o View, peers: &'o Peers) -> Self {
        Self { view, peers }
    }

    /// The routes of the routers that serve and have a session.
    pub(super) fn routes_in_use(self) -> impl Iterator<Item = &'o Routes> {
        serving(self.view).filter_map(|router| router.routes.as_ref())
    }

    /// Whether a router has routes that this one has `left`. That is no switch back from `identity`, or the router would
    /// list those routes as abandoned. So the coordinator may have returned from a backup.
    pub(super) fn show_earlier_routes(self, identity: &str, left: &[String]) -> bool {
        self.routes_in_use().any(|routes| {
            left.iter().any(|left| routes.is(left))
                && !routes.abandoned.iter().any(|abandoned| abandoned == identity)
        })
    }

    /// Whether other routers have left the routes `identity` in a switch, and none uses them any more.
    pub(super) fn have_abandoned(self, identity: &str) -> bool {
        let on_servers = self.peers.in_force.iter().map(|other| &other.abandoned);
        let mut lists = self
            .routes_in_use()
            .map(|routes| &routes.abandoned)
            .chain(on_servers);
        lists.any(|left| left.iter().any(|departed| departed == identity))
            && !self.routes_in_use().any(|routes| routes.is(identity))
    }

    /// Fails while routers with the same routes have paused for a switch that this one does not offer. They may
    /// have decided it before they saw this router.
    pub(super) fn expect_no_switch(self, own: &Routes) -> Result<(), ChangeError> {
        let is_switching =
            |routes: &Routes| routes.paused != 0 && routes.switch_with(own) && !routes.offer_like(own);
        let mut alive = self.view.routers().filter(|router| self.view.is_alive(router));
        match alive.find(|router| router.routes.as_ref().is_some_and(is_switching)) {
            Some(router) => Err(ChangeError::OthersSwitch(router.name.clone())),
            None => Ok(()),
        }
    }

    /// Whether the cluster's other routers have switched to routes with a different key placement while this
    /// router was absent.
    pub(super) fn have_switched_from(self, own: &Shape) -> bool {
        let shapes = Vec::from_iter(self.routes_in_use().map(|routes| &routes.shape));
        let mut pools = shapes.iter().flat_map(|shape| &shape.0);
        // After an outage of the coordinator, the others have no sessions yet. They show their routes on the servers.
        let mut kinds = self.peers.in_force.iter().flat_map(|other| &other.kinds);
        !shapes.contains(&own)
            && (pools.any(|(pool, theirs)| own.0.get(pool).is_some_and(|ours| ours != theirs))
                || kinds.any(|(pool, kind)| own.0.get(pool).is_some_and(|ours| ours.kind != *kind)))
    }

    /// Sets `shape` for a router that joins without saved state, and whose configuration has `layout`. It then places
    /// keys like the routers that are already serving.
    pub(super) fn fit(self, shape: &mut Shape, layout: &Layout) -> Result<(), ChangeError> {
        let own = &layout.shape;
        let handles = &layout.handles;
        let serving = serving(self.view).filter_map(|router| Some((router, router.routes.as_ref()?)));
        let serving = Vec::from_iter(serving);
        shape.clone_from(own);
        let mut alike = serving.iter().filter(|(_, routes)| routes.shape == *own);
        if alike.clone().all(|(_, routes)| routes.handles != *handles)
            && let Some((router, _)) =
                alike.find(|(_, routes)| routes.offers.is_some() && routes.offered_handles == *handles)
        {
            return Err(ChangeError::RoutesAreChanging(router.name.clone()));
        }
        if serving.iter().any(|(_, routes)| routes.shape == *own) {
            return Ok(());
        }
        for (router, routes) in &serving {
            for (name, ours) in &mut shape.0 {
                let Some(theirs) = routes.shape.0.get(name) else {
                    continue;
                };
                // Its saved routes give the pool no record. It keeps them until all routers switch together.
                let offers_own = routes.offers == Some(own.fingerprint());
                if offers_own && routes.handles == *handles && layout.had_no_record(name, theirs) {
                    ours.clone_from(theirs);
                }
                let kinds = [ours.kind.as_str(), theirs.kind.as_str()];
                if kinds.contains(&SHARDED) && kinds.contains(&REPLICATED) {
                    if offers_own {
                        return Err(ChangeError::RoutesAreChanging(router.name.clone()));
                    }
                    return Err(ChangeError::OtherKind {
                        pool: name.clone(),
                        router: router.name.clone(),
                        theirs: theirs.kind.clone(),
                        ours: ours.kind.clone(),
                    });
                }
                if ours.kind == theirs.kind
                    && !addresses(&ours.servers).is_disjoint(&addresses(&theirs.servers))
                {
                    ours.servers.clone_from(&theirs.servers);
                }
            }
        }
        // A router that has lost its session still serves, and says so on the servers.
        for (pool, theirs) in self.peers.in_force.iter().flat_map(|other| &other.kinds) {
            if own
                .0
                .get(pool)
                .is_some_and(|ours| (ours.kind == REPLICATED) != (theirs == REPLICATED))
            {
                return Err(ChangeError::OtherKindOnServers(pool.clone()));
            }
        }
        let is_ahead =
            |(_, routes): &&(_, &Routes)| routes.offers == Some(own.fingerprint()) && routes.shape != *shape;
        match serving.iter().find(is_ahead) {
            Some((router, _)) => Err(ChangeError::RoutesAreChanging(router.name.clone())),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use coordination::records::Seen;
    use coordination::store::SessionId;
    use serde_json::{Value, json};

    use super::*;

    fn routes(kind: &str, more: &Value) -> Routes {
        let mut routes = json!({"shape": {"p": {"kind": kind}}});
        (routes.as_object_mut().unwrap()).extend(more.as_object().cloned().unwrap_or_default());
        serde_json::from_value(routes).unwrap()
    }

    /// A view of one other router.
    fn view(routes: &Routes, (applied_revision, is_alive): (u64, bool)) -> View {
        let record = json!({"name": "r:1", "session": 1, "heard": applied_revision, "confirmed": 0,
            "on_partition": "miss", "routes": routes});
        let revision = 1;
        let record = serde_json::from_value(record).unwrap();
        View {
            routers: [("r".to_owned(), Seen { revision, record })].into(),
            alive: is_alive.then_some(SessionId(1)).into_iter().collect(),
            ..View::default()
        }
    }

    #[test]
    fn only_a_router_that_serves_shows_that_the_routes_have_changed() {
        let own = routes(SHARDED, &Value::Null);
        let peers = Peers::default();
        let identity = Routes::identity(&own.shape, None);
        let switched = routes(REPLICATED, &json!({"abandoned": [identity]}));
        for (theirs, standing, expected) in [
            (&switched, (1, true), true),
            (&switched, (0, true), false),
            (&switched, (1, false), false),
            (&own, (1, true), false),
        ] {
            let view = view(theirs, standing);
            let others = OtherRouters::new(&view, &peers);
            assert_eq!(
                others.have_switched_from(&own.shape),
                expected,
                "{theirs:?} {standing:?}"
            );
            assert_eq!(
                others.have_abandoned(&identity),
                expected,
                "{theirs:?} {standing:?}"
            );
        }
    }

    #[test]
    fn a_router_does_not_join_while_the_others_pause_for_routes_that_it_lacks() {
        let peers = Peers::default();
        for (own, theirs, may_join) in [
            (json!({}), json!({"offers": "x", "paused": 3}), false),
            (json!({}), json!({"offers": "x"}), true),
            (json!({"offers": "x"}), json!({"offers": "x", "paused": 3}), true),
        ] {
            let view = view(&routes(SHARDED, &theirs), (1, true));
            let joined = OtherRouters::new(&view, &peers).expect_no_switch(&routes(SHARDED, &own));
            assert_eq!(joined.is_ok(), may_join, "{own} {theirs}");
        }
    }
}
