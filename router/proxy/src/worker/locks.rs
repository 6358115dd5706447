//! Lets a router that stops serve the clients that hold a lock, until they have released it.
//!
//! Clients such as PHP take a lock with `add`, and release it with a delete on the same connection. If the router closed
//! that connection in between, the lock would stay until it expires. Other clients use `add` only to fill the cache, so
//! the router waits only if it has seen such a pair since its start, and not for a client that keeps adding without one.
//!
//! A stop first waits for a moment without holders, and serves all clients meanwhile. If none comes, it closes the
//! other connections, and serves only the holders.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use servers::clock::Micros;

use super::core::Core;
use super::sessions::Client;
use super::sessions::lock::Lock;
use crate::wire::ids::ClientId;
use crate::wire::request::Op;

/// A client counts as one that fills the cache after it has not released this many locks in a row. One can be an `add`
/// that has failed.
const UNRELEASED_MAX: u8 = 2;

impl Core {
    /// Notes a client's `add` or delete of the key with this hash.
    pub(super) fn note_lock(&mut self, id: ClientId, op: Op, key: u64) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        match client.lock {
            Some(held) if op == Op::Delete && held.key == key => {
                client.lock = None;
                client.unreleased_locks = 0;
                if !self.common.has_seen_lock.load(Relaxed) {
                    self.common.has_seen_lock.store(true, Relaxed);
                }
            }
            // The holder of a lock may add other keys.
            Some(held) if held.key != key && held.is_held(self.now) => {}
            former if op == Op::Add => {
                let is_unreleased = former.is_some_and(|former| former.key != key);
                client.unreleased_locks = client.unreleased_locks.saturating_add(is_unreleased.into());
                client.lock = Some(Lock::new(key, self.now));
            }
            _ => {}
        }
    }

    /// Whether a worker that began to stop at `since` goes on reading from this client.
    pub(super) fn awaits_release(&self, client: &Client, since: Micros) -> bool {
        self.common.has_seen_lock.load(Relaxed)
            && client.unreleased_locks < UNRELEASED_MAX
            && client.lock.is_some_and(|lock| lock.delays_stop(since, self.now))
    }

    /// Whether a stop that has `waited` so long must go on waiting for a client.
    pub(super) fn has_lock_holder(&self, waited: Duration) -> bool {
        let waited_us = u64::try_from(waited.as_micros()).unwrap_or(u64::MAX);
        let since = Micros(self.now.0.saturating_sub(waited_us));
        (self.sessions.clients.iter()).any(|(_, client)| self.awaits_release(client, since))
    }
}
