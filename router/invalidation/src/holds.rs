//! A *hold* stops the other routers from reading a key at a replica, and deletes nothing.
//!
//! In a network partition, each side misses the other side's replica. If both recorded a pending delete at once, both
//! replicas would be deleted. So a member's write first holds the replica that it has missed:
//!
//! ```text
//! hold ──▶ all routers know it ──▶ another replica has stayed readable ──▶ pending delete, and the write goes on
//!   └────────────┴─────────────────────────────┴──▶ withdrawn: the write starts again, or fails
//! ```
//! Of two rival writes, at least one sees the other's hold. A hold is not saved, because no command runs before its
//! pending delete is.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use servers::clock;

use crate::ledger::Ledger;
use crate::notices::statement::Text;
use crate::pending::ack::Ack;
use crate::pending::gate::ServerBacklog;

/// A hold, until this is dropped.
#[derive(Debug)]
pub struct KeyHold {
    ledger: Arc<Ledger>,
    server: Arc<ServerBacklog>,
    id: u64,
    key: Text,
}

impl KeyHold {
    pub fn new(ledger: &Arc<Ledger>, server: &Arc<ServerBacklog>, key: &[u8]) -> Self {
        let key = Text(key.into());
        let mut state = ledger.state.lock();
        let id = state.new_id();
        let account = &mut state.accounts[server.number];
        let covered_since = account.outgoing.covers_since();
        account.held_keys.add(id, key.clone(), covered_since);
        if covered_since.is_none() {
            state.wakers.statement_changed();
        }
        Self {
            ledger: Arc::clone(ledger),
            server: Arc::clone(server),
            id,
            key,
        }
    }

    /// Whether no other router reads the key at this server.
    pub fn is_known(&self) -> bool {
        let state = self.ledger.state.lock();
        let announced_in = state.accounts[self.server.number].held_keys.announced_in(self.id);
        let known = state.known(clock::now());
        known.is_none_or(|known| announced_in.is_some_and(|version| version <= known))
    }

    /// Counts a write that fails because this hold has not become known in time.
    pub fn count_overdue(&self) {
        self.ledger.state.lock().overdue += 1;
    }

    /// Records a pending delete for a hold that is known, and finishes `ack` when it is saved.
    pub fn delete(&self, ack: Ack) {
        let mut state = self.ledger.state.lock();
        let account = self.server.number;
        let sequence = state.carry_over(account, &self.key.0);
        state.doubt_key(account, &self.key);
        state.wait_until_saved(ack, (account, sequence), self.ledger.patience());
    }
}

impl Drop for KeyHold {
    fn drop(&mut self) {
        let mut state = self.ledger.state.lock();
        let account = &mut state.accounts[self.server.number];
        account.held_keys.remove(self.id);
        if !account.outgoing.covers_all() {
            state.wakers.statement_changed();
        }
    }
}

/// Whether nothing has blocked any read of the server for longer than a write lasts. It takes no lock.
fn is_calm(server: &ServerBacklog) -> bool {
    !server.is_behind.load(Ordering::Acquire) && !server.may_need_refill()
}

impl Ledger {
    /// Whether `key` is readable at the server, and no other router has blocked it since this time in [`clock::micros`].
    pub fn has_stayed_readable(&self, server: &ServerBacklog, key: &[u8], since_us: u64) -> bool {
        let state = self.state.lock();
        let account = &state.accounts[server.number];
        !state.forbids(account, key) && account.blocked_keys.last_us(key) < since_us
    }

    /// Whether another router has just announced a hold of `key` at the server. An older one is that of a lost router, and
    /// is not worth a wait.
    pub fn is_key_held(&self, server: &ServerBacklog, key: &[u8]) -> bool {
        if is_calm(server) {
            return false;
        }
        let state = self.state.lock();
        let account = &state.accounts[server.number];
        let age = Duration::from_micros(clock::micros().saturating_sub(account.blocked_keys.last_us(key)));
        age < self.patience() && account.foreign.values().any(|foreign| foreign.holds(key))
    }

    /// Whether this member has lacked its read lease at any moment since this time in [`clock::micros`].
    pub fn has_lacked_lease(&self, since_us: u64) -> bool {
        self.state.lock().has_lacked_lease(since_us)
    }

    /// The same for a write that uses `server`. On a good day, it takes no lock.
    pub fn has_write_lacked_lease(&self, server: &ServerBacklog, since_us: u64) -> bool {
        !is_calm(server) && self.has_lacked_lease(since_us)
    }

    /// Has `key` copied to a replica that has lost its item to a write which was then withdrawn.
    pub fn note_lacking(&self, server: &ServerBacklog, key: &[u8]) {
        if let Some(gaps) = &mut self.state.lock().accounts[server.number].gaps {
            gaps.add(key);
        }
    }
}
