//! Queues deletes and sets for another region. It takes the place of a ModifyKeyRoute whose target is
//! [the pool of that region's routers](crate::route::config::regions).

use std::borrow::Cow;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use invalidation::own_items::is_own_item;
use invalidation::{Ack, Outbox};

use crate::route::engine::{
    Answer, Blueprint, Effect, Explanation, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::wire::reply::Reply;
use crate::wire::request::{FROM_REGION, Op, OwnedRequest, RequestRef};

pub(super) fn blueprint(pool: &str, prefix: &[u8], outbox: &Arc<Outbox>) -> Blueprint {
    let route = OtherRegion {
        pool: pool.to_owned(),
        prefix: prefix.to_vec(),
        outbox: Arc::clone(outbox),
    };
    // The promises concern this cluster, and none of its servers gets the request.
    Blueprint::new(Effect::Nothing, move |_| Rc::new(route.clone()))
}

#[derive(Clone)]
struct OtherRegion {
    pool: String,
    prefix: Vec<u8>,
    outbox: Arc<Outbox>,
}

impl Route for OtherRegion {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        let request = cx.request;
        // Each region has its own markers and claims.
        let is_local = request.from == FROM_REGION || is_own_item(request.key) || request.is_placeholder();
        match request.op {
            Op::Delete | Op::Set if !is_local => Step::Task,
            _ => Step::Reply(request.nothing()),
        }
    }

    fn task(self: Rc<Self>, _tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        let is_kept = Arc::new(AtomicBool::new(false));
        let waker = cx.remote_waker();
        let flag = Arc::clone(&is_kept);
        let ack = Ack::new(move |_| {
            if !flag.swap(true, Ordering::AcqRel) {
                waker.clone().wake();
            }
        });
        let set = (request.op == Op::Set).then(|| request.wire.clone());
        self.outbox
            .send(&self.pool, (&self.prefix, &request.key), set, ack);
        Box::pin(poll_fn(move |_| match is_kept.load(Ordering::Acquire) {
            true => Poll::Ready(Reply::nothing(&request)),
            false => Poll::Pending,
        }))
    }

    fn is_other_region(&self) -> bool {
        true
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        let pool = &self.pool;
        let prefix = self.prefix.escape_ascii();
        Some(format!("another region: queued for a router of pool {pool}, with the prefix {prefix}").into())
    }
}
