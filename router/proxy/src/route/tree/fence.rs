//! Holds back the requests for pools whose servers change without a single ring.
//!
//! The router cannot work out which keys of such a pool move. So it must not use the old list of servers while another
//! router uses the new one. In the phase `fence`, each request that could reach the pool waits for the next
//! configuration, and fails if that does not come in time.

use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ahash::AHashSet;
use placement::transition::FENCE_MAX;
use servers::clock;
use servers::server::{Address, FailureReply};

use crate::route::engine::{
    Answer, Blueprint, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, RequestRef};

/// Requests fail at once when the fence has lasted this long. The coordinator must then be away.
const TIMEOUT: Duration = FENCE_MAX.saturating_add(Duration::from_millis(500));
const POLL: Duration = Duration::from_millis(1);
/// The name under which a worker keeps its newest routes. Those of changing pools are addresses, and never 0.
const ROUTES: usize = 0;

/// `fenced` has the servers of the pools in the phase `fence`.
pub(super) fn blueprint(routes: Blueprint, fenced: AHashSet<Address>) -> Blueprint {
    let fenced = Arc::new(fenced);
    Blueprint::new(Effect::to(&routes), move |builder| {
        let mut route = builder.once(&routes);
        if !fenced.is_empty() && !host::without(host::Rule::ScatteredPoolsAreFenced) {
            let fenced = Arc::clone(&fenced);
            let until = clock::now() + TIMEOUT;
            route = Rc::new(FenceRoute {
                routes: route,
                fenced,
                until,
            });
        }
        builder.worker.enter_phase(ROUTES, &route);
        route
    })
}

struct FenceRoute {
    routes: Handle,
    fenced: Arc<AHashSet<Address>>,
    until: Instant,
}

impl Route for FenceRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let explanation = Explanation::of(&self.routes, cx.request);
        match !cx.explains
            && explanation
                .servers()
                .iter()
                .any(|server| self.fenced.contains(&server.address))
        {
            true => Step::Task,
            false => Step::Forward(&self.routes),
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            loop {
                if let Some(next) = cx.worker().in_next_phase(ROUTES, &*self) {
                    return cx.ask(&next, &request).await;
                }
                if clock::now() >= self.until {
                    return match request.op.is_get() {
                        true => Reply::Failed {
                            error: UpstreamError::Closed,
                            gets: FailureReply::Miss,
                        },
                        false => Reply::server_error("servers are being changed: try again"),
                    };
                }
                cx.sleep(POLL).await;
            }
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("servers change (fence): requests for their pools wait".into())
    }
}
