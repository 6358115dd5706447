//! Lets requests wait while the router renews the leases that have ended during a pause of its own, or in a member's
//! network outage. Without a lease, gets would miss although nothing has changed.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use invalidation::{Ledger, ServerBacklog};
use servers::clock::{self, Micros};

use super::gate::Gate;
use crate::route::engine::renewal::{MEMBER_CHECKS_EVERY, abandoned};
use crate::route::engine::{Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried};
use crate::wire::request::{OwnedRequest, RequestRef};

const CHECK_EVERY: Duration = Duration::from_millis(1);

/// The route that replaces a worker's route tree meanwhile.
pub(crate) struct Recovery {
    /// Takes the requests afterwards.
    pub routes: Handle,
    pub gate: Arc<Gate>,
    pub ledger: Arc<Ledger>,
    /// The servers whose read leases have ended.
    pub servers: Vec<Arc<ServerBacklog>>,
    pub deadline: Micros,
}

impl Recovery {
    pub(crate) fn is_over(&self, now: Micros) -> bool {
        let has_ended = |server: &Arc<ServerBacklog>| (1..=clock::micros()).contains(&server.lease_end_us());
        now >= self.deadline
            || self.gate.is_open()
                && !self.servers.iter().any(has_ended)
                && !self.ledger.check_lease().is_zero()
    }
}

impl Route for Recovery {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if cx.explains {
            Step::Forward(&self.routes)
        } else {
            Step::Task
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            let pause = if cx.worker().needs_half {
                MEMBER_CHECKS_EVERY
            } else {
                CHECK_EVERY
            };
            while !self.is_over(cx.now()) {
                cx.sleep(pause).await;
            }
            match abandoned(&request, &cx) {
                Some(error) => error,
                None => cx.pass_on(&self.routes, &request).await,
            }
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        None
    }
}
