//! Lets the routers of a cluster know that a failover pool may hold values.
//!
//! A router knows which keys it has written to a failover pool, and the others do not. So it sets a *mark* before its
//! first such write, and waits until all routers have seen it. While a mark stands, their writes also delete the key in
//! the failover pools. The router removes its mark when it has deleted all its keys there.
//!
//! The mark is a pending delete for a server that does not exist. It is thus saved, announced and taken over like any
//! other, and no task ever applies it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use servers::clock;
use servers::server::Address;

use crate::ledger::Ledger;
use crate::notices::statement::Report;
use crate::pending::account::Account;
use crate::pending::ack::Ack;
use crate::pending::gate::ServerBacklog;
use crate::pending::state::{LedgerState, Need, OnDiskError};

/// No server can listen on port 0.
const ADDRESS: &str = "failover:0";

#[derive(Debug)]
pub struct FailoverMark {
    ledger: Arc<Ledger>,
    gate: Arc<ServerBacklog>,
}

impl FailoverMark {
    /// `None` without a coordinator.
    pub fn of(ledger: &Arc<Ledger>) -> Option<Self> {
        let mut state = ledger.state.lock();
        state.standing.as_ref()?;
        let number = state.number(&Address::written(ADDRESS));
        let ledger = Arc::clone(ledger);
        let gate = Arc::clone(&state.accounts[number].gate);
        Some(Self { ledger, gate })
    }

    /// The key of this router's mark. Its next process knows the same keys if it has the same state directory.
    fn key(&self) -> &[u8] {
        match self.ledger.router_id.as_str() {
            "" => self.ledger.run.as_bytes(),
            id => id.as_bytes(),
        }
    }

    fn has_inherited(&self, account: &Account) -> bool {
        account.backlog.iter().any(|(_, key)| key != self.key())
    }

    /// Whether a failover pool may hold values whose keys this router does not know.
    #[inline]
    pub fn may_hold_any_key(&self) -> bool {
        self.gate.is_behind.load(Ordering::Acquire) && {
            let state = self.ledger.state.lock();
            let account = &state.accounts[self.gate.number];
            account.is_noticed() || self.has_inherited(account) || state.is_blind(clock::now())
        }
    }

    /// Whether this router has taken over the mark of one that has ended.
    pub fn is_inherited(&self) -> bool {
        self.has_inherited(&self.ledger.state.lock().accounts[self.gate.number])
    }

    /// Sets the mark, and finishes `ack` when all routers know it. The key to be written must be recorded already.
    pub fn set(&self, ack: Ack) {
        let mut state = self.ledger.state.lock();
        let account = self.gate.number;
        let standing = state.accounts[account]
            .backlog
            .iter()
            .find(|(_, key)| *key == self.key());
        let sequence = standing.map(|(sequence, _)| sequence);
        let sequence = sequence.unwrap_or_else(|| state.add(account, self.key()));
        let need = Need {
            account,
            sequence,
            id: 0,
        };
        state.wait(ack, vec![need], self.ledger.patience(), OnDiskError::Wait);
    }

    /// Removes the mark if nothing needs it any more. No value stays in a failover pool for longer than `lifetime`.
    pub fn tidy(&self, lifetime: Option<Duration>) {
        if !self.gate.is_behind.load(Ordering::Acquire) {
            return;
        }
        let mut state = self.ledger.state.lock();
        let backlog = &state.accounts[self.gate.number].backlog;
        let has_expired = |(since_unix, lifetime): (u64, Duration)| {
            since_unix + lifetime.as_secs() < clock::unix().as_secs()
        };
        let oldest = backlog
            .iter()
            .next()
            .map(|(sequence, key)| (sequence, key == self.key()));
        match oldest {
            Some((_, true)) if !self.ledger.gutter_keys().is_empty() => {}
            Some((upto, is_own))
                if is_own || backlog.oldest_unix().zip(lifetime).is_some_and(has_expired) =>
            {
                state.remove(self.gate.number, &Report::of_keys(upto));
            }
            _ => {}
        }
    }

    /// Drops the marks of ended routers, on an operator's order. Returns whether there were any.
    pub fn disown(&self) -> bool {
        let mut state = self.ledger.state.lock();
        let had_inherited = self.has_inherited(&state.accounts[self.gate.number]);
        if had_inherited {
            self.keep_only_own(&mut state);
        }
        had_inherited
    }

    fn keep_only_own(&self, state: &mut LedgerState) {
        let upto = state.accounts[self.gate.number].backlog.last();
        state.remove(self.gate.number, &Report::of_keys(upto));
        if !self.ledger.gutter_keys().is_empty() {
            state.carry_over(self.gate.number, self.key());
        }
    }
}
