//! OutstandingLimitRoute limits each worker's in-flight requests to its target. Further requests wait in a
//! FIFO queue, and are rejected when the queue is full.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Poll;

use servers::server::FailureReply;

use crate::route::config::check::Checker;
use crate::route::engine::task::TaskWaker;
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::route::pool::amounts::Count;
use crate::wire::failure::UpstreamError;
use crate::wire::reply::Reply;
use crate::wire::request::{OwnedRequest, RequestRef};

/// At most this many requests may wait for an OutstandingLimitRoute. Further ones are rejected.
const WAITING_MAX: usize = 65_536;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct OutstandingLimit {
    target: Blueprint,
    /// Number of requests of each thread that may wait for a reply. 0 means no limit.
    max_outstanding: Outstanding,
}

/// A valid value of the setting `max_outstanding`: from 0 to one million, which is mcrouter's limit.
pub(crate) type Outstanding = Count<0, 1_000_000>;

pub(crate) fn build(settings: OutstandingLimit, _: &mut Checker<'_>) -> Built {
    Ok(blueprint(settings.target, settings.max_outstanding))
}

/// Wraps `target` so that at most `most` requests are in flight. 0 means no limit.
pub(crate) fn blueprint(target: Blueprint, Count(most): Outstanding) -> Blueprint {
    if most == 0 {
        return target;
    }
    Blueprint::new(Effect::to(&target), move |builder| {
        Rc::new(OutstandingLimitRoute {
            target: builder.once(&target),
            gate: Semaphore {
                most,
                inside: Cell::new(0),
                waiting: RefCell::new(VecDeque::new()),
            },
        })
    })
}

/// A single-threaded semaphore with a FIFO queue of waiting tasks.
struct Semaphore {
    most: usize,
    inside: Cell<usize>,
    waiting: RefCell<VecDeque<Rc<Waiter>>>,
}

struct Waiter {
    let_in: Cell<bool>,
    waker: TaskWaker,
}

impl Semaphore {
    /// Takes one of the permits for in-flight requests, if one is free. Returns whether it did.
    fn enter(&self) -> bool {
        let free = self.inside.get() < self.most;
        self.inside.set(self.inside.get() + usize::from(free));
        free
    }

    /// Releases a permit, handing it to the first waiting task if there is one.
    fn leave(&self) {
        match self.waiting.borrow_mut().pop_front() {
            Some(next) => {
                next.let_in.set(true);
                next.waker.wake();
            }
            None => self.inside.set(self.inside.get() - 1),
        }
    }

    /// Waits until the limit on in-flight requests allows another one. Returns false if too many requests are
    /// already waiting.
    async fn wait(&self, cx: &TaskContext) -> bool {
        if self.enter() {
            return true;
        }
        if self.waiting.borrow().len() >= WAITING_MAX {
            return false;
        }
        let waiter = Rc::new(Waiter {
            let_in: Cell::new(false),
            waker: cx.waker(),
        });
        self.waiting.borrow_mut().push_back(Rc::clone(&waiter));
        std::future::poll_fn(|_| {
            if waiter.let_in.get() {
                Poll::Ready(true)
            } else {
                Poll::Pending
            }
        })
        .await
    }
}

struct OutstandingLimitRoute {
    target: Handle,
    gate: Semaphore,
}

impl Route for OutstandingLimitRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        if cx.explains {
            Step::Forward(&self.target)
        } else if cx.last.is_some() {
            self.gate.leave();
            Step::Accept
        } else if self.gate.enter() {
            Step::Try(&self.target)
        } else {
            Step::Task
        }
    }

    /// Waits for a permit, then sends the request to the target.
    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(async move {
            if !self.gate.wait(&cx).await {
                return Reply::Failed {
                    error: UpstreamError::Busy,
                    gets: FailureReply::Error,
                };
            }
            let reply = cx.ask(&self.target, &request).await;
            self.gate.leave();
            reply
        })
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(format!("OutstandingLimitRoute: {} at a time", self.gate.most).into())
    }

    fn holders(&self, _key: &[u8]) -> Option<Vec<&Handle>> {
        Some(vec![&self.target])
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    #[test]
    fn requests_over_the_limit_wait_for_those_in_flight() {
        // All three children are the same `OutstandingLimitRoute`, so only one of the three requests is in
        // flight at a time.
        let route = r#"{"type": "AllSyncRoute", "children": ["limited", "limited", "limited"]}"#;
        let limited = r#"{"type": "OutstandingLimitRoute", "name": "limited", "target": {"type": "LatencyInjectionRoute",
                          "child": "PoolRoute|A", "after_latency_ms": 5}, "max_outstanding": 1}"#;
        let route = route.replacen("\"limited\"", limited, 1);
        let story = tree(&route).play("get k~", &[("a", &["END~"])]);
        assert_eq!(
            story,
            "a: get k~\n(time passes)\na: get k~\n(time passes)\na: get k~\n(time passes)\n=> END~"
        );
    }
}
