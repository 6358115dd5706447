//! Lets requests use a key while a memcached works off a delete by pattern. A `cache-node` needs none of this, because it
//! forgets all keys at once.
//!
//! 1. [`Ledger::publish_patterns`] tells the workers which keys are affected.
//! 2. A request for such a key calls [`Ledger::clear`], and waits.
//! 3. [`Ledger::clear_keys`] deletes the old values of all waiting keys, ahead of the others. It leaves
//!    [receipts](super::receipts), so that no router deletes a key again after it has got a new value.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use servers::clock;
use servers::plain::Connection;
use servers::server::Server;
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::ledger::Ledger;
use crate::notices::statement::Text;
use crate::pending::ack::{Ack, AckOutcome};
use crate::pending::gate::ServerBacklog;
use crate::pending::state::LedgerState;
use crate::tasks::receipts::Receipts;

/// The longest time for clearing one batch of keys. Their clients send nothing meanwhile.
const BATCH_MAX: Duration = Duration::from_millis(500);
/// After a failure, requests for the server do not wait for this long.
const REST: Duration = Duration::from_secs(3);
/// How long the task keeps its connection without work.
const LINGER: Duration = Duration::from_secs(1);
/// How long a confirmation waits until its delete is open on the servers, and how often it polls.
const OPENING_MAX: Duration = Duration::from_millis(200);
const OPENING_TICK: Duration = Duration::from_millis(2);

impl Ledger {
    /// Whether a memcached has a pending delete by pattern. It takes no lock.
    #[inline]
    pub fn has_keys_to_clear(&self) -> bool {
        self.has_keys_to_clear.load(Ordering::Acquire)
    }

    /// Whether such a delete covers the key that a server would get.
    pub fn may_need_clearing(&self, key: &[u8]) -> bool {
        self.to_clear.read().iter().any(|pattern| pattern.matches(key))
    }

    /// Has the old value of `key` deleted ahead of a pending delete by pattern. Returns whether there is anything to
    /// wait for. The `ack` then finishes when [`Self::may_read`] has the result.
    pub fn clear(&self, server: &Server, key: &[u8], ack: impl FnOnce() -> Ack) -> bool {
        let mut state = self.state.lock();
        let account = state.find(&server.address);
        let Some(number) = account
            .filter(|account| account.can_clear(key, clock::now()))
            .map(|account| account.gate.number)
        else {
            return false;
        };
        let waiting = &mut state.accounts[number].cleared.waiting;
        waiting.push((Text(key.into()), ack()));
        if waiting.len() == 1 {
            self.wakers.supervisor.notify_one();
        }
        true
    }

    /// Gives the workers the patterns of all pending deletes on memcached. A request for a matching key then waits
    /// until the router has deleted the key's old value.
    pub(crate) fn publish_patterns(&self, state: &LedgerState) {
        let accounts = state.accounts.iter().filter(|account| account.takes_receipts());
        let deletes = accounts.flat_map(|account| account.patterns());
        let patterns = BTreeSet::from_iter(deletes.flat_map(|(.., patterns)| patterns));
        if !self.to_clear.read().iter().eq(patterns.iter().copied()) {
            let has_any = !patterns.is_empty();
            *self.to_clear.write() = Vec::from_iter(patterns.into_iter().cloned());
            self.has_keys_to_clear.store(has_any, Ordering::Release);
        }
    }

    /// Waits briefly until all routers can clear the keys of this router's deletes.
    pub(crate) async fn await_opening(&self) {
        let is_due = || {
            let state = self.state.lock();
            let now = clock::now();
            let known = state.known(now);
            let mut accounts = state.accounts.iter();
            accounts.any(|account| !account.to_open(known, now).is_empty())
        };
        let until = clock::now() + OPENING_MAX;
        while is_due() && clock::now() < until {
            sleep(OPENING_TICK).await;
        }
    }

    /// The task that opens the deletes of one server and clears its keys.
    pub(crate) async fn clear_keys(self: Arc<Self>, gate: Arc<ServerBacklog>) {
        let mut connection = None;
        loop {
            let waiting = std::mem::take(&mut self.state.lock().accounts[gate.number].cleared.waiting);
            let keys = BTreeSet::from_iter(waiting.iter().map(|(key, _)| &*key.0));
            let work = self.clear_batch(&gate, &mut connection, Vec::from_iter(keys));
            let done = timeout(BATCH_MAX, work).await;
            let mut given_up = Vec::new();
            if let Err(error) = done.unwrap_or_else(|late| Err(late.into())) {
                debug!(server = %gate.address, %error, "cannot clear keys");
                connection = None;
                let cleared = &mut self.state.lock().accounts[gate.number].cleared;
                cleared.rests_until = Some(clock::now() + REST);
                given_up = std::mem::take(&mut cleared.waiting);
            }
            let has_failed = self.state.lock().accounts[gate.number]
                .cleared
                .is_resting(clock::now());
            for (_, ack) in waiting.into_iter().chain(given_up) {
                ack.finish(AckOutcome::InMemory);
            }
            if has_failed {
                sleep(REST).await;
            } else if timeout(LINGER, gate.clearing.notified()).await.is_err() {
                // Work that has just come finds this task still running.
                return self.wakers.supervisor.notify_one();
            }
        }
    }

    async fn clear_batch(
        self: &Arc<Self>,
        gate: &ServerBacklog,
        connection: &mut Option<(Arc<Server>, Connection)>,
        keys: Vec<&[u8]>,
    ) -> io::Result<()> {
        let (server, own_process, to_open, mut deletes) = {
            let state = self.state.lock();
            let now = clock::now();
            let account = &state.accounts[gate.number];
            let to_open = account.to_open(state.known(now), now);
            let process = state.process.clone();
            (
                account.server.clone(),
                process,
                to_open,
                account.pattern_deletes(),
            )
        };
        deletes.retain(|delete| keys.iter().any(|key| delete.matches(key)));
        if to_open.is_empty() && deletes.is_empty() {
            return Ok(());
        }
        let Some(server) = server else {
            return Ok(());
        };
        let (_, connection) = match connection.take().filter(|(to, _)| *to == server) {
            Some(open) => connection.insert(open),
            None => connection.insert((Arc::clone(&server), self.connect(&server, None).await?)),
        };
        let receipts = |deletes| Receipts {
            deletes,
            own_process: &own_process,
        };
        if let Some(last) = to_open.last() {
            receipts(&to_open).open(connection).await?;
            self.state.lock().accounts[gate.number].cleared.opened_upto = last.id;
        }
        let keys = receipts(&deletes).clear(connection, keys).await?;
        let cleared = &mut self.state.lock().accounts[gate.number].cleared;
        for key in keys {
            let matching = deletes.iter().filter(|delete| delete.matches(key));
            matching.for_each(|delete| cleared.add(delete, key));
        }
        Ok(())
    }
}
