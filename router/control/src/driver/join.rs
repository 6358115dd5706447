//! Carries out the decisions of [`crate::other_routers`] for a router that starts or returns.

use std::sync::Arc;

use servers::clock;

use super::state::Driver;
use crate::error::ChangeError;
use crate::other_routers::OtherRouters;

impl Driver {
    /// The names of the running routers of 0.5.0 or older. An earlier process of this router has ended, even if its
    /// session has not.
    pub(super) fn routers_too_old(&self) -> Vec<String> {
        let own = &self.place.settings.router;
        let others = self.view.too_old().filter(|(id, _)| !id.starts_with(own));
        others.map(|(_, router)| router.name.clone()).collect()
    }

    /// Fails while this router may not serve beside the others. It may change `layout` to fit theirs.
    pub(super) fn join(&mut self) -> Result<(), ChangeError> {
        if self.seen.is_joining()
            && !self.has_served
            && let Some(router) = self.routers_too_old().pop()
        {
            return Err(ChangeError::RouterTooOld(router));
        }
        let view = Arc::clone(&self.view);
        let peers = self.peers.clone();
        let others = OtherRouters::new(&view, &peers);
        if self.serving.was_unlisted() || self.seen.is_joining() {
            let identity = self.layout.identity();
            if self.seen.rests_until.is_some_and(|until| clock::now() < until)
                && !self.layout.places_like(&self.own.layout)
                && others.show_earlier_routes(&identity, &self.seen.routes.abandoned)
            {
                return Err(ChangeError::RoutesMayBeRestored);
            }
            if others.have_switched_from(&self.layout.shape) || others.have_abandoned(&identity) {
                self.layout = self.own.layout.clone();
                self.set_has_records(false);
            }
            others.expect_no_switch(&self.seen.routes)?;
        } else if self.serving.has_records() {
            return Ok(());
        }
        if !self.serving.has_records() {
            others.fit(&mut self.layout.shape, &self.own.layout)?;
            if others.have_abandoned(&self.layout.identity()) {
                return Err(ChangeError::RoutesAbandoned);
            }
        }
        // Copy the list of abandoned routes, so that it survives the replacement of the routers that switched.
        let identity = self.layout.identity();
        let alike = others.routes_in_use().filter(|routes| routes.is(&identity));
        let left = alike
            .flat_map(|routes| routes.abandoned.clone())
            .collect::<Vec<_>>();
        self.seen.routes.abandon(left, &identity);
        self.learn_bypassed_keys();
        Ok(())
    }
}
