//! Whether the router may send requests to servers. It may do so only while it knows the cluster's current
//! server lists, so `control` closes this gate while they are unknown or may be outdated. The gate also
//! closes by itself at a deadline, so that a process that was suspended for long does not serve by outdated
//! lists.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use decisions::serving::Gate as GateState;
use servers::clock::{self, Micros};

use crate::route::engine::{
    Answer, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried, WorkerContext,
};
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, RequestRef};

/// The longest time that a request waits while routing is paused, and the interval at which it checks whether
/// the pause has ended.
pub const PAUSE_MAX: Duration = Duration::from_millis(2500);
const PAUSE_TICK: Duration = Duration::from_millis(2);
/// How long after its start a router lets requests wait while it checks its records. Without the coordinator, that takes
/// about 3 s.
pub const START_MAX: Duration = Duration::from_secs(5);

/// The switch that decides whether the router may send requests to servers. It starts closed.
#[derive(Debug, Default)]
pub struct Gate {
    /// The time until which requests may go to servers, in the microseconds of [`clock::micros`].
    open_until: AtomicU64,
    is_paused: AtomicBool,
    /// The end of the start period, in microseconds. Before it, requests wait at a closed gate instead of failing.
    starts_until: AtomicU64,
}

impl Gate {
    pub fn set(&self, state: GateState) {
        let until = match state {
            GateState::Open => u64::MAX,
            GateState::OpenUntil(until) => {
                let micros = clock::micros();
                let left = until.saturating_duration_since(clock::now()).as_micros();
                micros.saturating_add(u64::try_from(left).unwrap_or(u64::MAX))
            }
            _ => 0,
        };
        // Keep the paused flag set when routing resumes. A worker may notice that a moment late, and its
        // requests must then wait, not fail.
        self.is_paused.store(
            state != GateState::Closed && self.may_pause(state),
            Ordering::Release,
        );
        self.open_until.store(until, Ordering::Release);
    }

    /// Lets requests wait until `end`, although the router is not ready: it should be in a moment.
    pub fn set_start_end(&self, end: Option<Instant>) {
        let left = end.map(|end| end.saturating_duration_since(clock::now()));
        let until = left.map_or(0, |left| Micros(clock::micros()).after(left).0);
        self.starts_until.store(until, Ordering::Release);
    }

    /// Whether requests go to servers now or in a moment.
    pub(crate) fn takes_requests(&self) -> bool {
        clock::micros() < self.starts_until.load(Ordering::Acquire) || self.is_ready()
    }

    fn may_pause(&self, state: GateState) -> bool {
        state == GateState::Paused || self.is_paused.load(Ordering::Acquire) && !self.is_open()
    }

    #[inline]
    pub(crate) fn is_open_at(&self, micros: u64) -> bool {
        micros < self.open_until.load(Ordering::Acquire)
    }

    pub fn is_open(&self) -> bool {
        self.is_open_at(clock::micros())
    }

    /// Whether the router is ready for clients: it sends requests to servers, or has only paused briefly.
    pub fn is_ready(&self) -> bool {
        self.is_open() || self.is_paused.load(Ordering::Acquire)
    }
}

/// The route that replaces a worker's route tree while the router may not send requests to servers.
pub(crate) struct ClosedRoute {
    gate: Arc<Gate>,
    /// The worker's latest route tree, which is used again when routing resumes.
    pub routes: RefCell<Handle>,
    /// After a request has waited in vain, none waits before this time. The parts of a multiget would otherwise
    /// wait one after the other.
    waits_from: Cell<Micros>,
}

impl ClosedRoute {
    pub(crate) fn new(gate: Arc<Gate>, routes: Handle) -> Rc<Self> {
        let routes = RefCell::new(routes);
        Rc::new(Self {
            gate,
            routes,
            waits_from: Cell::new(Micros(0)),
        })
    }

    async fn wait(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let deadline = cx.now().after(PAUSE_MAX);
        while self.gate.takes_requests() {
            if self.gate.is_open() {
                let routes = Rc::clone(&self.routes.borrow());
                return cx.pass_on(&routes, &request).await;
            }
            if cx.now() >= deadline && cx.now().0 >= self.gate.starts_until.load(Ordering::Acquire) {
                self.waits_from.set(cx.now().after(PAUSE_MAX));
            }
            if cx.now() < self.waits_from.get() {
                break;
            }
            cx.sleep(PAUSE_TICK).await;
        }
        match request.op.is_get() {
            true => {
                count_refused_get(&(&request).into(), cx.worker());
                Reply::nothing(&request)
            }
            false => refusal(),
        }
    }
}

/// Its client sees a miss, but no server was asked.
fn count_refused_get(request: &RequestRef<'_>, worker: &WorkerContext) {
    worker.counters.refused_gets.add(request.counts_as_get().into());
}

fn refusal() -> Reply {
    Reply::server_error(
        "this router does not reach its coordinator or half of its servers, or has no cluster yet, or its routes differ from the other routers'",
    )
}

impl Route for ClosedRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if self.gate.takes_requests() && !cx.explains {
            Step::Task
        } else if cx.request.op.is_get() {
            if !cx.explains {
                count_refused_get(cx.request, cx.worker);
            }
            Step::Nothing
        } else {
            Step::Reply(refusal())
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(self.wait(request, cx))
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("no server: the coordinator cannot be reached".into())
    }
}
