//! Makes sure that a router which starts or returns places keys like the routers that are serving.

use std::sync::Arc;

use cluster::transition::addresses;
use coordination::records::Routes;
use coordination::records::internal::FeatureLevel;
use servers::clock;

use super::state::Driver;
use crate::control::error::ChangeError;
use crate::control::layout::{REPLICATED, SHARDED};

impl Driver {
    /// Fails while this router may not serve beside the others. It may change `layout` to fit theirs.
    pub(super) fn join(&mut self) -> Result<(), ChangeError> {
        if self.serving.was_unlisted() || self.seen.is_joining() {
            if self.may_see_restored_routes() {
                return Err(ChangeError::RoutesMayBeRestored);
            }
            if self.has_missed_a_switch() || self.are_routes_abandoned() {
                self.layout = self.own.layout.clone();
                self.set_has_records(false);
            }
            self.expect_no_switch()?;
        } else if self.serving.has_records() {
            return Ok(());
        }
        if !self.serving.has_records() {
            self.join_routes()?;
            if self.are_routes_abandoned() {
                return Err(ChangeError::RoutesAbandoned);
            }
        }
        // Copy the list of abandoned routes, so that it survives the replacement of the routers that switched.
        let identity = self.layout.identity();
        let alike = self.routes_in_use().filter(|routes| routes.is(&identity));
        let left = alike
            .flat_map(|routes| routes.abandoned.clone())
            .collect::<Vec<_>>();
        self.seen.routes.abandon(left, &identity);
        self.hear_of_bypassed_keys();
        Ok(())
    }

    /// The routes of the routers that serve and have a session.
    pub(super) fn routes_in_use(&self) -> impl Iterator<Item = &Routes> {
        let serving = coordination::records::internal::serving(&self.view);
        serving.filter_map(|router| router.routes.as_ref())
    }

    /// Whether a coordinator that may have returned from a backup shows a router from before the last switch. That is
    /// no switch back, or the router would list this one's routes as abandoned.
    fn may_see_restored_routes(&self) -> bool {
        let (identity, left) = (self.layout.identity(), &self.seen.routes.abandoned);
        let is_earlier = |routes: &Routes| {
            left.iter().any(|left| routes.is(left)) && !routes.abandoned.contains(&identity)
        };
        self.seen.rests_until.is_some_and(|until| clock::now() < until)
            && !self.layout.places_like(&self.own.layout)
            && self.routes_in_use().any(is_earlier)
    }

    /// Whether other routers have left the routes of `layout` in a switch, and none uses them any more.
    fn are_routes_abandoned(&self) -> bool {
        let identity = self.layout.identity();
        let on_servers = self.peers.in_force.iter().map(|other| &other.abandoned);
        let mut lists = self
            .routes_in_use()
            .map(|routes| &routes.abandoned)
            .chain(on_servers);
        lists.any(|left| left.contains(&identity)) && !self.routes_in_use().any(|routes| routes.is(&identity))
    }

    /// Fails while routers with the same routes have paused for a switch that this one does not offer. They may
    /// have decided it before they saw this router.
    fn expect_no_switch(&self) -> Result<(), ChangeError> {
        let own = &self.seen.routes;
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
    fn has_missed_a_switch(&self) -> bool {
        let own = &self.layout.shape;
        let shapes = Vec::from_iter(self.routes_in_use().map(|routes| &routes.shape));
        let mut pools = shapes.iter().flat_map(|shape| &shape.0);
        // After an outage of the coordinator, the others have no sessions yet. They show their routes on the servers.
        let mut kinds = self.peers.in_force.iter().flat_map(|other| &other.kinds);
        !shapes.contains(&own)
            && (pools.any(|(pool, theirs)| own.0.get(pool).is_some_and(|ours| ours != theirs))
                || kinds.any(|(pool, kind)| own.0.get(pool).is_some_and(|ours| ours.kind != *kind)))
    }

    /// Makes a router that joins a cluster without saved state place keys like the routers that are already
    /// serving.
    fn join_routes(&mut self) -> Result<(), ChangeError> {
        let (view, own) = (Arc::clone(&self.view), self.own.layout.shape.clone());
        let serving = coordination::records::internal::serving(&view);
        let serving: Vec<_> = serving
            .filter_map(|router| Some((router, router.routes.as_ref()?)))
            .collect();
        self.layout.shape.clone_from(&own);
        let handles = &self.own.layout.handles;
        let mut alike = serving.iter().filter(|(_, routes)| routes.shape == own);
        if alike.clone().all(|(_, routes)| routes.handles != *handles)
            && let Some((router, _)) =
                alike.find(|(_, routes)| routes.offers.is_some() && routes.offered_handles == *handles)
        {
            return Err(ChangeError::RoutesAreChanging(router.name.clone()));
        }
        if serving.iter().any(|(_, routes)| routes.shape == own) {
            return Ok(());
        }
        for (router, routes) in &serving {
            for (name, ours) in &mut self.layout.shape.0 {
                let Some(theirs) = routes.shape.0.get(name) else {
                    continue;
                };
                // Earlier releases have records for fewer pools. All routers switch when the last of those has gone.
                let is_earlier = FeatureLevel::of(router) < FeatureLevel::EVERY_POOL
                    || routes.offers == Some(own.fingerprint());
                if is_earlier && routes.handles == *handles && self.own.layout.had_no_record(name, theirs) {
                    ours.clone_from(theirs);
                }
                let kinds = [ours.kind.as_str(), theirs.kind.as_str()];
                if kinds.contains(&SHARDED) && kinds.contains(&REPLICATED) {
                    if routes.offers == Some(own.fingerprint()) {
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
        let is_ahead = |(_, routes): &&(_, &Routes)| {
            routes.offers == Some(own.fingerprint()) && routes.shape != self.layout.shape
        };
        match serving.iter().find(is_ahead) {
            Some((router, _)) => Err(ChangeError::RoutesAreChanging(router.name.clone())),
            None => Ok(()),
        }
    }
}
