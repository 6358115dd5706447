//! Changing a value that may be split.

use std::rc::Rc;

use protocol::StoreVerb;

use super::BigValueRoute;
use super::index::{BIG, CHUNKS_MAX, Index};
use crate::route::engine::TaskContext;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{KeyRequest, Op, OwnedRequest};

impl BigValueRoute {
    pub(super) async fn store(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let Some((flags, exptime, data)) = request.value() else {
            return self.ask(&request, &cx).await;
        };
        let old = self.index(&request, &cx).await;
        let chunks = data.len().div_ceil(self.terms.threshold);
        let index = Index {
            chunks,
            suffix: rand::random(),
        };
        let split = (chunks <= CHUNKS_MAX).then(|| {
            Self::chunks(&request, index, |named, chunk| {
                let start = chunk * self.terms.threshold;
                let end = (start + self.terms.threshold).min(data.len());
                named.store(StoreVerb::Set, 0, exptime, &data[start..end])
            })
        });
        let Some(split) = split.flatten() else {
            let reply = self.ask(&request, &cx).await;
            self.replaced(&request, old, &reply, &cx);
            return reply;
        };
        let stored = |reply: &Reply| reply.kind() == Kind::Stored;
        if let Err(failed) = self.in_batches(split, &cx, stored).await {
            self.forget(&request, index, &cx);
            // As memcached has it: what a set could not replace is gone.
            if request.op == Op::Set
                && let Some(delete) = request.delete()
            {
                self.ask(&Rc::new(delete), &cx).await;
                if let Some(old) = old {
                    self.forget(&request, old, &cx);
                }
            }
            return failed;
        }
        let Some(marked) = request.with_value(flags | BIG, index.text().as_bytes()) else {
            return Reply::server_error("the value cannot be split");
        };
        let reply = self.ask(&Rc::new(marked), &cx).await;
        if stored(&reply) {
            self.replaced(&request, old, &reply, &cx);
        } else {
            self.forget(&request, index, &cx);
        }
        reply
    }

    /// The chunks of the old value go with it.
    fn replaced(&self, request: &OwnedRequest, old: Option<Index>, reply: &Reply, cx: &TaskContext) {
        if let Some(old) = old
            && matches!(reply.kind(), Kind::Stored | Kind::Deleted)
        {
            self.forget(request, old, cx);
        }
    }

    pub(super) async fn delete(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let old = self.index(&request, &cx).await;
        let reply = self.ask(&request, &cx).await;
        // `md` may only have marked it stale.
        let gone = request.read(|single| match single {
            KeyRequest::MetaDelete(delete) => !delete.invalidate,
            _ => true,
        });
        if gone.unwrap_or(true) {
            self.replaced(&request, old, &reply, &cx);
        }
        reply
    }

    pub(super) async fn touch(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let exptime = request.read(|single| match single {
            KeyRequest::Touch(touch) => Some(touch.exptime),
            _ => None,
        });
        if let Some(exptime) = exptime.flatten()
            && let Some(index) = self.index(&request, &cx).await
            && let Some(touches) = Self::chunks(&request, index, |named, _| named.touch(exptime))
        {
            // Chunks first: an index must not outlive them.
            if let Err(lost) = self
                .in_batches(touches, &cx, |reply| reply.kind() == Kind::Touched)
                .await
            {
                return lost;
            }
        }
        self.ask(&request, &cx).await
    }

    /// `append`, `incr` and their like work on values that are whole.
    pub(super) async fn change(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        if self.index(&request, &cx).await.is_some() {
            return Reply::server_error("a split value cannot be appended to or counted with");
        }
        self.ask(&request, &cx).await
    }
}
