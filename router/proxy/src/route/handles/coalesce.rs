//! CoalesceRoute lets concurrent gets of the same key share one request to the server and its reply.
//!
//! A get joins an earlier get only if no write of the key has started through this route in between. A client
//! that has seen a write complete therefore never reads an older value. Meta gets are not coalesced, because
//! they may carry leases.
//!
//! The writes through other routers are not seen here. With a coordinator, a get therefore shares only a value that was
//! asked for after it arrived. The gets that arrive during one request share the next one.

use std::borrow::Cow;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::task::Poll;

use ahash::AHashMap;
use bytes::Bytes;
use servers::server::FailureReply;

use super::Around;
use crate::route::config::check::Checker;
use crate::route::engine::task::TaskWaker;
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
    WorkerContext,
};
use crate::route::state::write_versions::{WriteVersion, WriteVersions};
use crate::wire::failure::UpstreamError;
use crate::wire::reply::Reply;
use crate::wire::request::{Op, OwnedRequest, ReplyFormat, RequestRef};

pub(crate) fn build(Around { target }: Around, checker: &mut Checker<'_>) -> Built {
    let has_other_routers = checker.defaults().setup.has_coordinator;
    let stamps = Arc::new(WriteVersions::new());
    Ok(Blueprint::new(Effect::to(&target), move |builder| {
        Rc::new(CoalesceRoute {
            target: builder.once(&target),
            stamps: Arc::clone(&stamps),
            flushes: Arc::clone(&builder.worker.flushes),
            worker: Rc::clone(&builder.worker),
            under_way: Rc::default(),
            has_other_routers,
        })
    }))
}

/// This worker's in-flight gets, keyed by the request bytes.
type SharedGets = RefCell<AHashMap<Bytes, Rc<SharedGet>>>;

struct CoalesceRoute {
    target: Handle,
    stamps: Arc<WriteVersions>,
    flushes: Arc<AtomicU64>,
    worker: Rc<WorkerContext>,
    under_way: Rc<SharedGets>,
    has_other_routers: bool,
}

/// An in-flight get whose reply other gets can wait for.
struct SharedGet {
    stamp: WriteVersion,
    reply: RefCell<Option<Reply>>,
    waiting: RefCell<Vec<TaskWaker>>,
}

/// A guard for the one get that was really sent to the server. Dropping it wakes the gets that wait to share
/// its reply, with an error if no reply came.
struct Leader {
    shared: Rc<SharedGet>,
    wire: Bytes,
    under_way: Rc<SharedGets>,
}

impl Leader {
    fn answered(&self, reply: &Reply) {
        *self.shared.reply.borrow_mut() = Some(reply.clone());
    }
}

impl Drop for Leader {
    fn drop(&mut self) {
        let mut under_way = self.under_way.borrow_mut();
        // Remove the key's entry only if it is still this get's. After a write, a later get of the same key
        // may have replaced it.
        if under_way
            .get(&self.wire)
            .is_some_and(|shared| Rc::ptr_eq(shared, &self.shared))
        {
            under_way.remove(&self.wire);
        }
        self.shared.reply.borrow_mut().get_or_insert(Reply::Failed {
            error: UpstreamError::Closed,
            gets: FailureReply::Miss,
        });
        for waker in self.shared.waiting.take() {
            waker.wake();
        }
    }
}

impl CoalesceRoute {
    /// The reply to the same get that is under way, if there is one and no write has begun since.
    async fn join(&self, request: &OwnedRequest, cx: &TaskContext) -> Option<Reply> {
        loop {
            let stamp = self.stamps.of(&request.key, &self.flushes);
            let found = self.under_way.borrow().get(&request.wire).cloned();
            let shared = found.filter(|shared| shared.stamp == stamp)?;
            shared.waiting.borrow_mut().push(cx.waker());
            let reply =
                std::future::poll_fn(|_| shared.reply.borrow().clone().map_or(Poll::Pending, Poll::Ready));
            match reply.await {
                // The client of that get has left, and one of the others takes its place.
                Reply::Failed {
                    error: UpstreamError::Shed,
                    ..
                } => {}
                reply => return Some(reply),
            }
        }
    }

    async fn read(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let mut shared = self.join(&request, &cx).await;
        if self.has_other_routers && shared.as_ref().is_some_and(Reply::is_hit) {
            shared = self.join(&request, &cx).await;
        }
        if let Some(reply) = shared {
            self.worker.counters.coalesced.add(1);
            return reply;
        }
        let stamp = self.stamps.of(&request.key, &self.flushes);
        let shared = Rc::new(SharedGet {
            stamp,
            reply: RefCell::new(None),
            waiting: RefCell::default(),
        });
        let leader = Leader {
            shared: Rc::clone(&shared),
            wire: request.wire.clone(),
            under_way: Rc::clone(&self.under_way),
        };
        self.under_way.borrow_mut().insert(request.wire.clone(), shared);
        let reply = cx.ask(&self.target, &request).await;
        leader.answered(&reply);
        reply
    }
}

impl Route for CoalesceRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match cx.request.op {
            Op::Get | Op::Gets if self.worker.reloads.is_under_way() => Step::Forward(&self.target),
            Op::Get | Op::Gets if cx.request.needs_server() => Step::Forward(&self.target),
            Op::Get | Op::Gets if cx.request.expect == ReplyFormat::Retrieval => Step::Task,
            Op::Get | Op::Gets => Step::Forward(&self.target),
            // Bump the key's write version both when a write starts and when it ends.
            _ => {
                if !cx.explains {
                    self.stamps.write(cx.request.key);
                }
                match cx.last {
                    None => Step::Try(&self.target),
                    Some(_) => Step::Accept,
                }
            }
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        Box::pin(self.read(request, cx))
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some("CoalesceRoute".into())
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.target])
    }
}

#[cfg(test)]
mod tests {
    use crate::route::tree::testing::tree;

    const ROUTE: &str = r#"{"type": "CoalesceRoute", "target": {"type": "LatencyInjectionRoute", "child": "PoolRoute|A",
                            "after_latency_ms": 5}}"#;
    const ONE: &str = "VALUE k 0 1~1~END~";

    #[test]
    fn gets_of_one_key_at_once_are_one_request() {
        let story = tree(ROUTE).play_both("get k~", "get k~", &[("a", &[ONE])]);
        assert_eq!(story.matches("a: get k~").count(), 1, "{story}");
        assert_eq!(story.matches(&format!("=> {ONE}")).count(), 2, "{story}");
        let story = tree(ROUTE).play_both("get k~", "get other~", &[("a", &[ONE])]);
        assert_eq!(story.matches("a: get").count(), 2, "{story}");
        let story = tree(ROUTE).play_both("get k~", "gets k~", &[("a", &[ONE])]);
        assert_eq!(story.matches("a: get").count(), 2, "{story}");
    }

    #[test]
    fn an_error_is_shared_as_well_and_then_forgotten() {
        let tree = tree(ROUTE);
        let story = tree.play_both("get k~", "get k~", &[("a", &["timeout"])]);
        assert_eq!(story.matches("=> timeout").count(), 2, "{story}");
        assert!(tree.play("get k~", &[("a", &[ONE])]).contains("a: get k~"));
    }

    #[test]
    fn a_get_behind_a_write_does_not_join_a_get_before_it() {
        let story = tree(ROUTE).play_all(
            &["get k~", "set k 0 0 1~2~", "get k~"],
            &[("a", &[ONE, "STORED~", "VALUE k 0 1~2~END~"])],
        );
        assert_eq!(story.matches("a: get k~").count(), 2, "{story}");
    }
}
