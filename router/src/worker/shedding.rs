//! Keeps the stores that follow [shed gets](super::shed_gets) from erasing the cache.
//!
//! | store after a shed get | what happens |
//! |---|---|
//! | its client sees errors | it is refused at once. The item stays, as the client knows that nothing was written |
//! | `noreply`, quiet, or `--set-errors miss` | a server with a queue gets a pending delete instead, so no old value stays |

use protocol::meta::KeyScratch;
use servers::server::FailureReply;

use super::core::Core;
use crate::route::engine::Handle;
use crate::route::engine::walk::{self, RequestSink as _};
use crate::route::pool::fixed;
use crate::upstream::PendingRequest;
use crate::wire::failure::UpstreamError;
use crate::wire::ids::{PoolId, ReplyTo, ServerId};
use crate::wire::reply::Reply;
use crate::wire::request::{KeyRequest, RequestRef};

impl Core {
    const fn now_us(&self) -> u64 {
        self.began_micros + self.now.0
    }

    pub(super) fn note_overload(&self) {
        self.common.shed_gets.note_overload(self.now_us());
    }

    /// Notes a get whose failure goes to `to`, if that is a client. A key with a pending delete counts too: its miss
    /// costs the server nothing, so nothing else limits the stores that follow.
    #[cold]
    pub(super) fn note_failed_get(&self, to: ReplyTo, key: &[u8], error: UpstreamError) {
        use UpstreamError::{Enqueued, Late, Overtaken, Shed, Skipped};
        let is_shed = matches!(error, Shed | Late | Skipped | Overtaken | Enqueued);
        let is_final = matches!(
            to,
            ReplyTo::Client { .. } | ReplyTo::Frame(_) | ReplyTo::Key { .. } | ReplyTo::Line { .. }
        );
        if is_shed
            && is_final
            && let Some(client) = self.client(to).and_then(|id| self.sessions.clients.get(id))
        {
            self.common.shed_gets.note(client.from, key, self.now_us());
        }
    }

    /// Notes the requests that have waited in vain for a server. Call it before their senders get the failures.
    pub(super) fn note_expired(&mut self, server: ServerId) {
        let expired = self
            .servers
            .get_mut(server)
            .map(|upstream| upstream.take_expired());
        for (asked, wire) in expired.into_iter().flatten() {
            self.note_overload();
            // The route of a pool with copies gets the failure, and may still find the item.
            if asked.op.is_get() && asked.attempt.pool == PoolId::NONE {
                self.note_expired_get(asked, &wire);
            }
        }
    }

    fn note_expired_get(&self, asked: PendingRequest, wire: &[u8]) {
        let is_clients = |place: usize| match asked.to {
            ReplyTo::Line { id, part } => {
                (self.sessions.multigets.get(id)).is_some_and(|get| !get.has_call(part, place))
            }
            _ => true,
        };
        match protocol::request(wire) {
            Some(protocol::Request::Get(get)) => {
                for (_, key) in get
                    .keys
                    .into_iter()
                    .enumerate()
                    .filter(|(place, _)| is_clients(*place))
                {
                    self.note_failed_get(asked.to, key.as_bytes(), UpstreamError::Shed);
                }
            }
            request => {
                if let Some(single) = request.as_ref().and_then(KeyRequest::of) {
                    self.note_failed_get(asked.to, single.key(&mut KeyScratch::new()), UpstreamError::Shed);
                }
            }
        }
    }

    /// Routes a client's `set` or `add` if it follows a shed get. Returns false for any other.
    #[cold]
    pub(super) fn sheds_store(
        &mut self,
        root: &Handle,
        request: &RequestRef<'_>,
        (to, quiet): (ReplyTo, bool),
    ) -> bool {
        if !self
            .common
            .shed_gets
            .take(request.from, request.key, self.now_us())
        {
            return false;
        }
        let is_silent = match to {
            ReplyTo::Client { .. } => quiet,
            ReplyTo::Frame(id) => self
                .sessions
                .awaited
                .get(id)
                .is_none_or(|frame| frame.tag.is_quiet()),
            _ => true,
        };
        if is_silent || self.hides_set_errors {
            self.sheds_writes = true;
            walk::begin(self, root, request, to, quiet);
            self.sheds_writes = false;
        } else {
            let (error, gets) = (UpstreamError::Shed, FailureReply::Error);
            walk::begin(
                self,
                &fixed::route(Reply::Failed { error, gets }),
                request,
                to,
                quiet,
            );
        }
        true
    }
}
