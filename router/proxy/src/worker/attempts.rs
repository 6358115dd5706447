//! Continues a get on other replicas after the first [attempt](crate::route::engine::Step::Attempt) did not
//! find its key. Hits never get here, so replicas add no cost to them.

use std::sync::Arc;

use client::ValueAt;
use protocol::Key;

use super::core::Core;
use super::sessions::multiget_keys::Batch;
use crate::route::engine::walk;
use crate::upstream::PendingRequest;
use crate::wire::ids::{ReplyTo, ServerId};
use crate::wire::reply::ReplyRef;
use crate::wire::request::{KeyRequest, Op, RequestRef};

impl Core {
    /// Passes the keys of a get that are not in `found` back to their pool's route, with the server's
    /// `reply`, so that it can ask other replicas.
    ///
    /// Returns false if no route takes the keys. Otherwise the caller must still finish this server's part of
    /// a multiget, but must not answer a single-key get.
    pub(super) fn try_elsewhere(
        &mut self,
        (server, asked): (ServerId, PendingRequest),
        (keys, found): (&[u8], &[ValueAt]),
        reply: ReplyRef<'_>,
    ) -> bool {
        let account = self
            .servers
            .get(server)
            .map(|upstream| Arc::clone(&upstream.account));
        let Some((route, account)) = self.calls.worker.pool(asked.attempt.pool).zip(account) else {
            return false;
        };
        let memo = route.after_attempt(&account);
        let resume = |core: &mut Self, key: &[u8], to: ReplyTo| {
            let key = Key::new(key).expect("the key was sent to a server");
            let with_cas = asked.op == Op::Gets;
            let touch = None;
            let single = KeyRequest::Get { with_cas, touch, key };
            let request = RequestRef::new(&single, key.as_bytes(), 0);
            walk::resume_attempt(core, (&route, memo), reply, &request, (to, asked.quiet));
        };
        let ReplyTo::Line { id, part } = asked.to else {
            resume(self, keys, asked.to);
            return true;
        };
        let Some(retrieval) = self.sessions.multigets.get_mut(id) else {
            return false;
        };
        let missing = retrieval.ask_again(part, found, keys);
        for (key, bytes) in missing {
            let op = asked.op;
            let touch = None;
            self.batch = Some(Batch { id, op, touch, key });
            resume(self, bytes, ReplyTo::Key { id, key });
        }
        self.batch = None;
        while let Some(server) = self.lines.pop() {
            self.close_line(server);
        }
        true
    }
}
