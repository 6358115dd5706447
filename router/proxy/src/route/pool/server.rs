//! The route to one server, which is the leaf of every tree. If a worker has several connections to the
//! server, each key always uses the same one. Requests for a key therefore stay in order.
//!
//! Every request to a server passes through here, and only this module knows which commands the server
//! supports: see [`super::dialect`].

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use servers::server::Server;

use super::dialect::Lane;
use crate::route::engine::{
    Answer, Blueprint, Effect, Explanation, FailureDomain, Handle, Route, RouteContext, Step, TaskContext,
    Tried,
};
use crate::wire::ids::ServerId;
use crate::wire::request::{OwnedRequest, RequestRef};

struct ServerRoute {
    connections: Box<[Lane]>,
    destination: Arc<Server>,
    domain: Option<FailureDomain>,
}

/// Returns the route to the server `destination`, which belongs to the failure domain `domain`.
pub(crate) fn blueprint(destination: Arc<Server>, domain: Option<FailureDomain>) -> Blueprint {
    Blueprint::new(Effect::Server, move |builder| {
        let connect = |number| Lane::new((builder.connect)(&destination, number));
        Rc::new(ServerRoute {
            connections: (0..destination.connections.max(1)).map(connect).collect(),
            destination: Arc::clone(&destination),
            domain: domain.clone(),
        })
    })
}

/// Returns a route that uses one existing connection.
pub(crate) fn over(connection: ServerId, destination: &Arc<Server>) -> Handle {
    Rc::new(ServerRoute {
        connections: Box::new([Lane::new(connection)]),
        destination: Arc::clone(destination),
        domain: None,
    })
}

impl ServerRoute {
    fn lane(&self, hashed: &[u8]) -> &Lane {
        if let [only] = &*self.connections {
            return only;
        }
        // Use a different hash than server selection does, so that one server's keys spread over all its
        // connections.
        let hash = u128::from(placement::spooky64(hashed));
        let place = (hash * self.connections.len() as u128) >> 64;
        &self.connections[usize::try_from(place).expect("less than there are")]
    }
}

impl Route for ServerRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let lane = self.lane(cx.request.hashed);
        if cx.request.expect.is_meta() && !cx.explains && !lane.takes(cx.request, cx.worker) {
            return Step::Task;
        }
        Step::Send(lane.connection)
    }

    /// Handles a meta request that the server may not support in its current form.
    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let lane = self.lane(&request.hashed);
            lane.ask(&self.destination, &request, &cx).await
        })
    }

    fn is_server(&self) -> bool {
        true
    }

    fn server(&self) -> Option<ServerId> {
        match &*self.connections {
            [only] => Some(only.connection),
            _ => None,
        }
    }

    fn about(&self, request: &RequestRef<'_>, into: &mut Explanation) -> Option<Cow<'static, str>> {
        into.server(&self.destination, request.key);
        into.in_domain(self.domain.as_ref());
        None
    }
}
