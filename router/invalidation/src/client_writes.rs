//! What the writes of clients mean for the ledger while they are under way.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use servers::clock;
use servers::server::Server;

use crate::ledger::Ledger;
use crate::notices::statement::{ConnectionName, LateWrites, Report, Text};
use crate::pending::contents::Kind;
use crate::pending::unanswered::{LATE_MAX, Link, Unanswered};

impl Ledger {
    /// Whether the other routers would learn at once of a pending delete of `key`. A write that can choose should not wait
    /// for room in a full notice.
    pub fn has_room_for(&self, server: &Server, key: &[u8]) -> bool {
        let state = self.state.lock();
        (state.find(&server.address))
            .is_none_or(|account| !account.outgoing.is_long() || account.backlog.has(key))
    }

    /// Whether some router has a pending delete of this very key.
    pub fn has_pending_delete(&self, server: &Server, key: &[u8]) -> bool {
        let state = self.state.lock();
        state.find(&server.address).is_some_and(|account| {
            account.backlog.has(key) || account.foreign.values().any(|foreign| foreign.deletes(key))
        })
    }

    /// Up to `most` of this router's pending deletes of single keys that the other routers have never learned of, each
    /// with the address of its server.
    pub fn unannounced_keys(&self, most: usize) -> Vec<(Vec<u8>, String)> {
        let state = self.state.lock();
        let all = state.accounts.iter().flat_map(|account| {
            let keys = account.backlog.iter().filter(|(sequence, key)| {
                !key.is_empty()
                    && (!account.outgoing.was_known(*sequence) || host::without(host::Rule::KnownDeletesStay))
            });
            keys.map(|(_, key)| (key.to_vec(), account.name.clone()))
        });
        all.take(most).collect()
    }
}

/// A write that replaces the whole item of a key with a pending delete. It does the work of that delete.
///
/// A write that the server misses meanwhile gets a new pending delete, and a write in doubt gets one when it has ended.
#[derive(Debug)]
pub struct Overwrite {
    server: Arc<Server>,
    sequence: u64,
}

impl Overwrite {
    /// Call this before the write is sent. Returns `None` if this router has no pending delete of the key.
    pub fn begin(ledger: &Ledger, server: &Arc<Server>, key: &[u8]) -> Option<Self> {
        let mut state = ledger.state.lock();
        let number = state.find(&server.address)?.gate.number;
        let sequence = state.accounts[number].backlog.hand_out_key(key)?;
        let server = Arc::clone(server);
        Some(Self { server, sequence })
    }

    /// Gives `key` a pending delete for a delete that has timed out. Returns `None` if the key has one already, which stands
    /// for another write too.
    pub fn of_late_delete(ledger: &Ledger, server: &Arc<Server>, key: &[u8]) -> Option<Self> {
        let mut state = ledger.state.lock();
        let number = state.number(&server.address);
        let was_pending = state.accounts[number].backlog.has(key);
        state.add(number, key);
        if was_pending {
            return None;
        }
        let account = &mut state.accounts[number];
        let sequence = account.backlog.hand_out_key(key)?;
        account.gate.owes_late_delete.store(true, Ordering::Relaxed);
        let server = Arc::clone(server);
        Some(Self { server, sequence })
    }

    /// Ends the pending delete, because the server has carried out the write.
    pub fn stored(self, ledger: &Ledger) {
        let mut state = ledger.state.lock();
        // The address may lead to another machine by now.
        let account = state.find(&self.server.address).filter(|account| {
            account.server.as_ref() == Some(&self.server) && !account.contents.is_disputed()
        });
        if let Some(number) = account.map(|account| account.gate.number)
            && state.accounts[number].backlog.end(self.sequence)
        {
            state.carried_out(number, &None, &Report::of_keys(0));
            state.refresh(number);
            state.wakers.statement_changed();
        }
    }
}

/// Keys of one server whose stores are under way, and have held up a newer write. No router reads them there. They become pending deletes
/// when this is dropped.
pub struct Doubt {
    ledger: Arc<Ledger>,
    server: Arc<Server>,
    id: u64,
    keys: BTreeSet<Text>,
}

impl std::fmt::Debug for Doubt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} keys at {}", self.keys.len(), self.server.name)
    }
}

impl Doubt {
    /// One doubt for each server among `places`.
    pub fn of_all(ledger: &Arc<Ledger>, places: Vec<(Arc<Server>, Vec<u8>)>) -> Vec<Self> {
        let mut by_server = BTreeMap::new();
        let mut state = ledger.state.lock();
        for (server, key) in places {
            let known = by_server.entry(state.number(&server.address));
            known
                .or_insert((server, BTreeSet::new()))
                .1
                .insert(Text(key.into()));
        }
        let now = clock::now();
        let doubts = by_server.into_iter().map(|(number, (server, keys))| {
            let id = state.new_id();
            // No connection has the number 0. Its fence cuts nobody off, but lets any router end the doubt if this one dies.
            let connection = state.accounts[number]
                .kind
                .is_some_and(Kind::is_greeted)
                .then(|| ConnectionName {
                    router: ledger.run.clone(),
                    run: ledger.run.clone(),
                    number: 0,
                });
            let doubt = Unanswered {
                writes: LateWrites {
                    connection,
                    keys: keys.clone(),
                    is_hold: false,
                },
                sent_to: None,
                place: Some((id, 1)),
                in_order: Vec::new(),
                server_answered_at: None,
                link: Link::Open,
                since: now,
                since_unix: clock::unix().as_secs(),
                until: now + LATE_MAX,
                announced_in: None,
            };
            state.add_doubt(number, doubt);
            let ledger = Arc::clone(ledger);
            Self {
                ledger,
                server,
                id,
                keys,
            }
        });
        doubts.collect()
    }
}

impl Drop for Doubt {
    fn drop(&mut self) {
        let mut state = self.ledger.state.lock();
        let number = state.number(&self.server.address);
        state.end_doubts(number, |doubt| doubt.place == Some((self.id, 1)));
        // A fence may have ended the doubt before the write has.
        for key in &self.keys {
            state.add(number, &key.0);
        }
    }
}
