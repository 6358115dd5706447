//! Keeps a write from landing last after its client has given up on it. That client goes on with another connection, and
//! two connections have no order.
//!
//! | the client closes | what happens to a write that waits for its reply |
//! |---|---|
//! | at once | nothing. It has probably closed only its sending side |
//! | later | its key is in doubt until the write has ended, and is then deleted. The reply is still sent |
//! | while the router stands still, before it has read the write | the write is [refused](super::shedding) |
//!
//! Writes with `noreply` are always carried out. An `add` to a pool with copies is never in doubt: its key may be the lock
//! of another client, and copies must keep a lock through a stall.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use invalidation::internal::Doubt;

use super::core::Core;
use crate::route::engine::walk::RequestSink as _;
use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::request::{Op, OwnedRequest};

/// A client that closes sooner after its last request has not waited for the reply.
const AT_ONCE: Duration = Duration::from_millis(50);

impl Core {
    /// Whether a write has waited in its socket while the router stood still, and its client has closed meanwhile.
    pub(super) fn was_abandoned_in_pause(&mut self, id: ClientId, op: Op, to: ReplyTo) -> bool {
        let is_awaited = match to {
            ReplyTo::Frame(id) => (self.sessions.awaited.get(id)).is_some_and(|frame| !frame.tag.is_quiet()),
            to => !matches!(to, ReplyTo::Discard),
        };
        self.now < self.catches_up_until
            && is_awaited
            && op.may_land_late()
            && (self.sessions.clients.get_mut(id))
                .is_some_and(|client| client.socket.has_peer_closed(&client.waker))
    }

    /// Puts the keys of a client's unanswered writes in doubt, because it has closed its connection. Returns whether there
    /// are any. The doubts end with the client's session.
    #[cold]
    pub(super) fn abandon_writes(&mut self, id: ClientId) -> bool {
        let client = (self.sessions.clients.get(id)).filter(|_| !host::without("AbandonedWritesAreInDoubt"));
        if !client
            .is_some_and(|client| client.awaits_write_reply() && client.asked_at.after(AT_ONCE) <= self.now)
        {
            return false;
        }
        let writes = self.calls.awaited_writes(id);
        let writes = writes.filter(|(op, key)| *op != Op::Add || !self.has_copies(key));
        let mut keys = BTreeSet::from_iter(writes.map(|(_, key)| key));
        let mut places = Vec::new();
        for server in Vec::from_iter(self.servers.iter().map(|(server, _)| server)) {
            let Some(upstream) = self.servers.get_mut(server) else {
                continue;
            };
            let (destination, writes) = (Arc::clone(&upstream.destination), upstream.late_writes());
            for (to, key) in writes {
                let is_for_client = matches!(self.calls.end(to), ReplyTo::Client { .. } | ReplyTo::Frame(_));
                if is_for_client && self.client(to) == Some(id) {
                    // A handle that waits for the reply may send the write to another server.
                    if matches!(to, ReplyTo::Call(_)) {
                        keys.insert(
                            self.calls
                                .original_key(to)
                                .cloned()
                                .unwrap_or_else(|| Bytes::from(key.clone())),
                        );
                    }
                    places.push((Arc::clone(&destination), key));
                }
            }
        }
        for key in &keys {
            let write = Rc::new(OwnedRequest::sample(Op::Set, key));
            places.extend_from_slice(self.clean_up.way_of(&(&write).into()).places());
        }
        let doubts = Doubt::of_all(&self.shared.invalidations, places);
        let has_any = !doubts.is_empty() || !keys.is_empty();
        if let Some(client) = self.sessions.clients.get_mut(id) {
            client.abandoned.extend(doubts);
            client.abandoned_keys.extend(keys);
        }
        has_any
    }

    /// Whether a write of this key reaches a pool with copies.
    fn has_copies(&self, key: &Bytes) -> bool {
        let write = Rc::new(OwnedRequest::sample(Op::Add, key));
        let (way, config) = (self.clean_up.way_of(&(&write).into()), self.shared.config.load());
        let mut pools = config.pools.iter().filter(|view| view.copies() > 1);
        pools.any(|view| {
            way.servers()
                .iter()
                .any(|server| view.pool.servers.contains(server))
        })
    }

    /// Deletes the keys of abandoned writes that have ended. They may have taken other routes than their doubts cover.
    pub(super) fn end_abandoned(&mut self, keys: &[Bytes]) {
        for key in keys {
            let write = Rc::new(OwnedRequest::sample(Op::Replace, key));
            self.clean_up_later(&(&write).into());
        }
    }
}
