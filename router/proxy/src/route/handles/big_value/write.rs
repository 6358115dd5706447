//! The write operations of BigValueRoute, for values that may be split into chunks.

use std::rc::Rc;

use protocol::StoreVerb;

use super::BigValueRoute;
use super::index::{BIG, CHUNKS_MAX, Index};
use crate::route::engine::TaskContext;
use crate::route::pool::copy::refuse_missing;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{KeyRequest, Op, OwnedRequest};

/// How often an append is tried while other clients change the same value.
const APPEND_TRIES: usize = 1000;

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
            // As in memcached, a failed set deletes the old value.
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

    /// Deletes the old value's chunks if `reply` shows that the value was replaced or deleted.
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
        // `md` with the `I` flag only marks the item stale, so its chunks must stay.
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
            // Touch the chunks first, because the index item must not expire later than they do.
            if let Err(lost) = self
                .in_batches(touches, &cx, |reply| reply.kind() == Kind::Touched)
                .await
            {
                return lost;
            }
        }
        self.ask(&request, &cx).await
    }

    /// Handles `append`, `incr` and similar commands, which are rejected for split values.
    pub(super) async fn change(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let refusal = || Reply::server_error("a split value cannot be appended to or counted with");
        // An index is no number, so the server refuses to count with one that has been stored since the look.
        if !matches!(request.op, Op::Append | Op::Prepend) {
            return match self.index(&request, &cx).await {
                Some(_) => refusal(),
                None => self.ask(&request, &cx).await,
            };
        }
        let creates =
            request.read(|single| matches!(single, KeyRequest::MetaSet(set) if set.flags.has(b'N')));
        let creates = creates == Some(true);
        let mut has_missed = false;
        // An index that is stored between the look and the append must not be appended to.
        for _ in 0..APPEND_TRIES {
            let Some(look) = request.read_metadata() else {
                break;
            };
            let seen = self.ask(&Rc::new(look), &cx).await;
            let may_be_index = seen
                .meta_client_flags()
                .map_or(!seen.is_miss(), |flags| flags & BIG != 0);
            if may_be_index && self.index(&request, &cx).await.is_some() {
                return refusal();
            }
            if seen.is_miss() && !creates {
                match refuse_missing(&self.target, &request, &cx).await {
                    Some(refusal) => return refusal,
                    // Only some of the servers have the item, so each further look would miss too.
                    None if has_missed => return Reply::plain(Kind::NotStored, &request),
                    None => {
                        has_missed = true;
                        continue;
                    }
                }
            }
            let cas = seen.meta_flag(b'c').filter(|cas| *cas != 0);
            let Some(append) = cas.and_then(|cas| request.change_under(cas)) else {
                // The server has no cas uniques, or the command creates the item.
                return self.ask(&request, &cx).await;
            };
            let reply = self.ask(&Rc::new(append), &cx).await;
            match reply.kind() {
                Kind::Exists | Kind::NotFound => {}
                Kind::Stored | Kind::NotStored if !request.expect.is_meta() => {
                    return Reply::plain(reply.kind(), &request);
                }
                _ => return reply,
            }
        }
        Reply::server_error("the value is changed too often: try again")
    }
}
