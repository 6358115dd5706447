//! Lets a router that stops serve the clients that hold a lock, until they have released it.
//!
//! Clients such as PHP take a lock with `add`, and release it with a delete on the same connection. If the router closed
//! that connection in between, the lock would stay until it expires. Other clients use `add` only to fill the cache, so
//! the router waits only if it has seen such a pair since its start.

use std::sync::atomic::Ordering::Relaxed;

use servers::clock::Micros;

use super::core::Core;
use super::sessions::Client;
use super::sessions::lock::Lock;
use crate::wire::ids::ClientId;
use crate::wire::request::Op;

impl Core {
    /// Notes a client's `add` or delete of the key with this hash.
    pub(super) fn note_lock(&mut self, id: ClientId, op: Op, key: u64) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        match client.lock {
            Some(held) if op == Op::Delete && held.key == key => {
                client.lock = None;
                if !self.common.has_seen_lock.load(Relaxed) {
                    self.common.has_seen_lock.store(true, Relaxed);
                }
            }
            // The holder of a lock may add other keys.
            Some(held) if held.key != key && held.is_held(self.now) => {}
            _ if op == Op::Add => client.lock = Some(Lock::new(key, self.now)),
            _ => {}
        }
    }

    /// Whether a worker that began to stop at `since` goes on reading from this client.
    pub(super) fn awaits_release(&self, client: &Client, since: Micros) -> bool {
        self.common.has_seen_lock.load(Relaxed)
            && client.lock.is_some_and(|lock| lock.delays_stop(since, self.now))
    }
}
