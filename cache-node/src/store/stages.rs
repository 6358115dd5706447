//! The store's interface to the leases and stages of replicated writes. `shard::leases` and `shard::stages` have
//! their rules.

use std::time::Duration;

use protocol::token::Token;

use super::Store;
use super::api::{Change, Lookup, Read, Seconds, Updated};
use super::shard::{Adoption, Committed, Item, Needs, Sight, Ticket, Unstaged, Untaken};

/// Keeps a lease with its token until it is dropped.
pub(crate) struct LeaseInUse<'a> {
    store: &'a Store,
    name: Lookup<'a>,
    id: u64,
}

impl Drop for LeaseInUse<'_> {
    fn drop(&mut self) {
        let mut shard = self.store.shard(self.name.hash).lock();
        shard.leases().end_use(self.name, self.id);
    }
}

impl Store {
    /// Takes the lease with this name, unless a router has it in any way. It breaks an idle token below `floor`.
    pub(crate) fn take_lease(
        &self,
        name: Lookup<'_>,
        now: Seconds,
        token: Token,
        floor: u64,
    ) -> Result<(), Untaken> {
        self.shard(name.hash).lock().take_lease(name, now, token, floor)
    }

    /// Returns `None` unless the token `id` holds the lease with this name.
    pub(crate) fn use_lease<'a>(&'a self, name: &'a [u8], now: Seconds, id: u64) -> Option<LeaseInUse<'a>> {
        let name = self.lookup(name);
        let is_held = self.shard(name.hash).lock().leases().begin_use(name, now, id);
        is_held.then(|| LeaseInUse {
            store: self,
            name,
            id,
        })
    }

    /// Releases the lease with this name if the token `id` has it.
    pub(crate) fn release_lease(&self, name: Lookup<'_>, id: u64) {
        self.shard(name.hash).lock().leases().release(name, id);
    }

    /// How many tokens were broken.
    pub(crate) fn broken_tokens(&self) -> u64 {
        let broken = self.shards.iter().map(|shard| shard.0.lock().leases().broken());
        broken.sum()
    }

    /// Keeps the change that `decide` returns as the key's stage, which hides the item.
    pub(crate) fn stage<'c, R>(
        &self,
        key: Lookup<'_>,
        now: Seconds,
        terms: (Ticket, Needs),
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, Unstaged> {
        let mut shard = self.shard(key.hash).lock();
        shard.stage(key, now, terms, decide)
    }

    /// Applies the key's stage if it has this id. If there is no memory for its item, the key has none afterwards.
    pub(crate) fn commit(
        &self,
        key: Lookup<'_>,
        now: Seconds,
        id: u64,
        ttl: Option<u32>,
    ) -> Option<Committed> {
        self.shard(key.hash).lock().commit(key, now, id, ttl)
    }

    /// Drops the key's stage if it has this id. Returns false if a recovery has adopted it.
    pub(crate) fn abort(&self, key: Lookup<'_>, id: u64) -> bool {
        let mut shard = self.shard(key.hash).lock();
        shard.abort(key, id);
        !shard.was_adopted(id)
    }

    /// Gives the key's stage this id. `time` is that of the node's clock.
    pub(crate) fn adopt(&self, key: Lookup<'_>, now: Seconds, id: u64, time: Duration) -> Adoption {
        self.shard(key.hash).lock().adopt(key, now, id, time)
    }

    /// Reads the key for a get that may have `seen` a stage before. `visit` must not call the store.
    pub(crate) fn read_past_stage<R>(
        &self,
        key: Lookup<'_>,
        now: Seconds,
        (read, seen): (Read, Option<u64>),
        visit: impl FnOnce(Sight<'_>) -> R,
    ) -> R {
        let mut shard = self.shard(key.hash).lock();
        shard.read_past_stage(key, now, (read, seen), visit)
    }

    /// The keys of the stages, each with the time at which it was prepared.
    pub(crate) fn stages(&self, now: Seconds) -> Vec<(Vec<u8>, Duration)> {
        let mut stages = Vec::new();
        for shard in &self.shards {
            let mut shard = shard.0.lock();
            shard.for_each_stage(now, |key, since| stages.push((key.to_vec(), since)));
        }
        stages
    }

    /// Deletes the keys that have a stage. A saved store has no stages, and their items may be stale.
    pub(crate) fn delete_staged_keys(&self, now: Seconds) {
        for (key, _since) in self.stages(now) {
            // A delete needs no memory, so it cannot fail.
            let _deleted = self.update(self.lookup(&key), now, Read::Peek, b"", |_item| {
                (Change::Delete, ())
            });
        }
    }
}
