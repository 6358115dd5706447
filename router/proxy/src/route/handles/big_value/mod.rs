//! BigValueRoute stores values above a threshold in chunks, `key:0:SUFFIX`, `key:1:SUFFIX` and so on. An
//! index under the original key points to them.
//!
//! Chunks are written before their index and deleted after it, so a reader gets a whole value or a miss. A
//! delete or a large store first reads the old index and afterwards deletes the old chunks. A small store
//! skips that read, so old chunks may remain until they expire. mcrouter never deletes chunks.

mod index;
mod read;
mod write;

use std::borrow::Cow;
use std::rc::Rc;

use crate::route::config::big_values::{BigValues, THRESHOLD_MIN};
use crate::route::config::check::Checker;
use crate::route::engine::task::join_all;
use crate::route::engine::{
    Answer, Blueprint, Built, Effect, Explanation, Handle, Route, RouteContext, Step, TaskContext, Tried,
};
use crate::route::pool::amounts::Count;
use crate::route::pool::copy::fetch;
use crate::wire::reply::Reply;
use crate::wire::request::{KeyRequest, Op, OwnedRequest, ReplyFormat, RequestRef};
use index::{BIG, Index};

/// By default, this many chunks of a large value are requested at a time (`batch_size`), as in mcrouter.
const BATCH: usize = 10;

#[derive(serde::Deserialize, schemars::JsonSchema)]
pub(crate) struct BigValue {
    target: Blueprint,
    /// Size in bytes. Larger values are stored in pieces of this size.
    split_threshold: Count<THRESHOLD_MIN, { usize::MAX }>,
    /// Number of pieces that are requested at once. Default: 10.
    batch_size: Option<usize>,
}

pub(crate) fn build(settings: BigValue, _: &mut Checker<'_>) -> Built {
    let terms = BigValues {
        threshold: settings.split_threshold.0,
        batch: settings.batch_size.unwrap_or(BATCH).max(1),
    };
    Ok(blueprint(settings.target, terms))
}

/// Wraps `target` so that large values are stored in chunks.
pub(crate) fn blueprint(target: Blueprint, terms: BigValues) -> Blueprint {
    Blueprint::new(Effect::to(&target).with_own_keys(), move |builder| {
        Rc::new(BigValueRoute {
            target: builder.once(&target),
            terms,
        })
    })
}

struct BigValueRoute {
    target: Handle,
    terms: BigValues,
}

impl BigValueRoute {
    async fn ask(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Reply {
        cx.ask(&self.target, request).await
    }

    /// Reads the item that lists the chunks of a large value. Returns `None` if the key does not hold a value
    /// that was split.
    async fn index(&self, request: &Rc<OwnedRequest>, cx: &TaskContext) -> Option<Index> {
        let peek = request.peek()?;
        let reply = self.ask(&Rc::new(peek), cx).await;
        let marked = match reply.meta_flag(b'f') {
            Some(flags) => flags & u64::from(BIG) != 0,
            // A server without `mg` cannot return only the flags, so the whole item must be read.
            None => !reply.is_miss(),
        };
        if !marked {
            return None;
        }
        let item = fetch(&self.target, request, cx).await.ok()?.item;
        Index::read(item.flags, &item.data)
    }

    /// Builds one request for each chunk of a large value.
    fn chunks(
        request: &OwnedRequest,
        index: Index,
        make: impl Fn(&OwnedRequest, usize) -> Option<OwnedRequest>,
    ) -> Option<Vec<Rc<OwnedRequest>>> {
        let get = request.get()?;
        (0..index.chunks)
            .map(|chunk| {
                let named = get.with_key(&index.chunk_key(&request.key, chunk))?;
                make(&named, chunk).map(Rc::new)
            })
            .collect()
    }

    /// Sends the chunk requests in batches. Stops at the first reply that `good` rejects and returns it as
    /// the error.
    async fn in_batches(
        &self,
        requests: Vec<Rc<OwnedRequest>>,
        cx: &TaskContext,
        good: impl Fn(&Reply) -> bool,
    ) -> Result<Vec<Reply>, Reply> {
        let mut replies = Vec::with_capacity(requests.len());
        for batch in requests.chunks(self.terms.batch) {
            let asked = batch.iter().map(|chunk| cx.ask(&self.target, chunk)).collect();
            for reply in join_all(asked).await {
                if !good(&reply) {
                    return Err(reply);
                }
                replies.push(reply);
            }
        }
        Ok(replies)
    }

    /// Deletes the chunks of a value in the background.
    fn forget(&self, request: &OwnedRequest, index: Index, cx: &TaskContext) {
        let deletes = Self::chunks(request, index, |named, _| named.delete());
        for delete in deletes.into_iter().flatten() {
            cx.detach(&self.target, &delete);
        }
    }
}

impl BigValueRoute {
    /// Routes a store by its value. A small value passes through, and a large one is split into chunks. A
    /// value that looks like the index of a split value is rejected.
    fn store_step(&self, request: &RequestRef<'_>) -> Step<'_> {
        let (could_be_index, is_small) = request
            .read(|single| {
                let (flags, data) = match single {
                    KeyRequest::Store(store) => (store.flags, store.data),
                    KeyRequest::MetaSet(set) => (set.client_flags, set.data),
                    _ => (0, &[][..]),
                };
                (
                    Index::read(flags, data).is_some(),
                    data.len() <= self.terms.threshold,
                )
            })
            .unwrap_or((false, true));
        if could_be_index {
            Step::Reply(Reply::server_error(
                "this value could not be told from the index of a split one",
            ))
        } else if is_small {
            Step::Forward(&self.target)
        } else {
            Step::Task
        }
    }
}

impl Route for BigValueRoute {
    fn step<'r>(&'r self, cx: &mut RouteContext<'_>) -> Step<'r> {
        match (cx.request.op, cx.request.expect) {
            (_, ReplyFormat::MetaDebug) => Step::Forward(&self.target),
            (_, ReplyFormat::MetaGet) => Step::Task,
            (op, _) if op.is_get() => match cx.last {
                None => Step::Try(&self.target),
                Some(reply) if reply.client_flags().is_some_and(|flags| flags & BIG != 0) => Step::Task,
                Some(_) => Step::Accept,
            },
            (Op::Set | Op::Add | Op::Replace | Op::Cas, _) => self.store_step(cx.request),
            _ => Step::Task,
        }
    }

    fn task(self: Rc<Self>, tried: Tried, request: Rc<OwnedRequest>, cx: TaskContext) -> Answer {
        match (request.op, request.expect) {
            (_, ReplyFormat::MetaGet) => Box::pin(self.meta_get(request, cx)),
            (op, _) if op.is_get() => Box::pin(self.get(tried.last, request, cx)),
            (Op::Set | Op::Add | Op::Replace | Op::Cas, _) => Box::pin(self.store(request, cx)),
            (Op::Delete, _) => Box::pin(self.delete(request, cx)),
            (Op::Touch, _) => Box::pin(self.touch(request, cx)),
            _ => Box::pin(self.change(request, cx)),
        }
    }

    fn about(&self, _request: &RequestRef<'_>, _into: &mut Explanation) -> Option<Cow<'static, str>> {
        Some(format!("BigValueRoute: in pieces above {} bytes", self.terms.threshold).into())
    }

    fn possible_children(&self, _request: &RequestRef<'_>) -> Option<Vec<&Handle>> {
        Some(vec![&self.target])
    }
}

#[cfg(test)]
mod tests;
