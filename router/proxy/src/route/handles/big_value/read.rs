//! The read operations of BigValueRoute, which reassemble a value that was split into chunks.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use protocol::{Exptime, encode};

use super::BigValueRoute;
use super::index::{BIG, Index};
use crate::route::engine::TaskContext;
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{KeyRequest, OwnedRequest};

impl BigValueRoute {
    /// Reads and joins all chunks of a large value. Returns `Err` if a chunk misses or fails.
    async fn whole(
        &self,
        request: &Rc<OwnedRequest>,
        index: Index,
        touch: Option<Exptime>,
        cx: &TaskContext,
    ) -> Result<Bytes, Reply> {
        let asked = Self::chunks(request, index, |named, _| match touch {
            Some(exptime) => named.get_and_touch(exptime),
            None => Some(named.clone()),
        });
        let Some(asked) = asked else {
            return Err(Reply::nothing(request));
        };
        let replies = self.in_batches(asked, cx, Reply::is_hit).await?;
        let mut data = BytesMut::new();
        for reply in replies {
            data.extend_from_slice(&reply.item().ok_or_else(|| Reply::nothing(request))?.data);
        }
        Ok(data.freeze())
    }

    /// Returns the client's reply for an unreadable chunk: the chunk's error if it failed, otherwise a miss.
    fn lost(request: &Rc<OwnedRequest>, chunk: Reply) -> Reply {
        if chunk.failed() {
            chunk
        } else {
            Reply::nothing(request)
        }
    }

    /// Continues a get whose reply, `found`, is probably the index of a value that was split into chunks.
    pub(super) async fn get(
        self: Rc<Self>,
        found: Option<Reply>,
        request: Rc<OwnedRequest>,
        cx: TaskContext,
    ) -> Reply {
        let reply = found.unwrap_or_else(|| Reply::nothing(&request));
        let Some(item) = reply.item() else { return reply };
        let Some(index) = Index::read(item.flags, &item.data) else {
            return reply;
        };
        let touch = request.read(|single| match single {
            KeyRequest::Get { touch, .. } => touch,
            _ => None,
        });
        match self.whole(&request, index, touch.flatten(), &cx).await {
            Ok(data) => {
                let flags = item.flags & !BIG;
                let mut bytes = BytesMut::with_capacity(data.len() + request.key.len() + 64);
                encode::response::value(&mut bytes, &request.key, flags, &data, reply.cas());
                bytes.extend_from_slice(encode::response::END);
                Reply::encoded(Kind::Hit, bytes.freeze())
            }
            Err(chunk) => Self::lost(&request, chunk),
        }
    }

    /// Handles `mg`. For a split value, all returned metadata except size and flags comes from the index item. One
    /// request reads both, so a write cannot come between them.
    pub(super) async fn meta_get(self: Rc<Self>, request: Rc<OwnedRequest>, cx: TaskContext) -> Reply {
        let asked = request.read(|single| match single {
            KeyRequest::MetaGet(get) => (get.touch, get.flags.has(b'v') || get.flags.has(b's')),
            _ => (None, false),
        });
        let (touch, is_about_value) = asked.unwrap_or_default();
        let needs_chunks = is_about_value || touch.is_some();
        // Always read the flags and the value. A client may set the split flag itself, so only the value shows
        // whether the item is an index of chunks.
        let Some((read, added)) = request.also_asking_for(b"fv") else {
            return Reply::nothing(&request);
        };
        let reply = self.ask(&Rc::new(read), &cx).await;
        let flags = reply.meta_client_flags().unwrap_or(0);
        let Some(index) = reply.as_ref().value().and_then(|data| Index::read(flags, data)) else {
            return reply.without_added(&added);
        };
        let data = match needs_chunks {
            true => self.whole(&request, index, touch, &cx).await,
            false => Ok(Bytes::new()),
        };
        match data {
            Ok(data) => reply.with_value((flags & !BIG, &data), &added),
            Err(chunk) => Self::lost(&request, chunk),
        }
    }
}
