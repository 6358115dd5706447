//! The keys that a process holds, and which connections outlast a change of them. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::key::Key;

/// The current key, and three former ones of rotations that have not ended.
const KEYS_MAX: usize = 4;
/// The most addresses whose last answer is remembered.
const ANSWERS_MAX: usize = 4096;

/// Why a peer has refused a handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// So it seems too if another port or member has got the connection.
    #[error("it has another admin token")]
    OtherToken,
    #[error("it runs 0.6.0 or older and needs an upgrade, or it is no member")]
    NoLink,
}

#[derive(Debug)]
struct Held {
    /// The current one is first.
    keys: Vec<Arc<Key>>,
    keeps_former: bool,
    /// The machines whose connections outlast the keys that were forgotten.
    staying: BTreeSet<IpAddr>,
}

/// The keys of a process, for all its connections.
#[derive(Debug)]
pub struct Keyring {
    held: Mutex<Held>,
    /// How often keys were forgotten.
    generation: AtomicU64,
    answers: Mutex<BTreeMap<SocketAddr, Result<(), Refusal>>>,
}

impl Keyring {
    #[must_use]
    pub fn new(key: Key) -> Arc<Self> {
        Arc::new(Self {
            held: Mutex::new(Held {
                keys: vec![Arc::new(key)],
                keeps_former: false,
                staying: BTreeSet::new(),
            }),
            generation: AtomicU64::new(0),
            answers: Mutex::default(),
        })
    }

    /// All keys, the current one first.
    pub fn keys(&self) -> Vec<Arc<Key>> {
        self.held.lock().keys.clone()
    }

    pub fn current(&self) -> Arc<Key> {
        Arc::clone(&self.held.lock().keys[0])
    }

    /// Adds `former` keys. From now on, a key that is replaced stays until [`Self::forget_former`].
    pub fn keep_former(&self, former: impl IntoIterator<Item = Key>) {
        let mut held = self.held.lock();
        held.keeps_former = true;
        for key in former {
            if held.keys.len() < KEYS_MAX && held.keys.iter().all(|known| known.id() != key.id()) {
                held.keys.push(Arc::new(key));
            }
        }
    }

    /// Makes `key` the current one.
    pub fn replace(&self, key: Key) {
        let mut held = self.held.lock();
        held.keys.retain(|known| known.id() != key.id());
        held.keys.insert(0, Arc::new(key));
        let most = if held.keeps_former { KEYS_MAX } else { 1 };
        if held.keys.len() > most {
            // The oldest key is the one that all peers have, so the one that was just replaced goes.
            held.keys.remove(1);
            self.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// Ends a rotation to `current`, unless another has begun. Connections with former keys end at their next use, except
    /// those from the `staying` machines, which have shown the current key. So a rotation fails none of their requests.
    pub fn forget_former(&self, current: &Key, staying: BTreeSet<IpAddr>) {
        let mut held = self.held.lock();
        if held.keys[0].id() == current.id() {
            held.keys.truncate(1);
            held.staying = staying;
            self.generation.fetch_add(1, Ordering::Release);
        }
    }

    /// How the last handshake with `peer` has ended, among those that it has answered.
    pub fn last_answer(&self, peer: SocketAddr) -> Option<Result<(), Refusal>> {
        self.answers.lock().get(&peer).copied()
    }

    pub(crate) fn note_answer(&self, peer: SocketAddr, answer: Result<(), Refusal>) {
        let mut answers = self.answers.lock();
        if answers.len() >= ANSWERS_MAX {
            answers.pop_first();
        }
        answers.insert(peer, answer);
    }
}

/// The right of one accepted connection.
#[derive(Debug)]
pub struct Admission {
    keyring: Arc<Keyring>,
    key: Arc<Key>,
    peer: IpAddr,
    /// The generation in which it was last found valid.
    checked: AtomicU64,
}

impl Admission {
    pub(crate) fn new(keyring: &Arc<Keyring>, key: Arc<Key>, peer: IpAddr) -> Self {
        Self {
            keyring: Arc::clone(keyring),
            key,
            peer: peer.to_canonical(),
            // The key may have been forgotten during the handshake.
            checked: AtomicU64::new(u64::MAX),
        }
    }

    /// Whether the connection may still be served. This is cheap enough for each read.
    #[inline]
    pub fn is_valid(&self) -> bool {
        let generation = self.keyring.generation.load(Ordering::Acquire);
        generation == self.checked.load(Ordering::Relaxed) || self.check(generation)
    }

    #[cold]
    fn check(&self, generation: u64) -> bool {
        let held = self.keyring.held.lock();
        let is_valid =
            held.staying.contains(&self.peer) || held.keys.iter().any(|key| key.id() == self.key.id());
        if is_valid {
            self.checked.store(generation, Ordering::Relaxed);
        }
        is_valid
    }
}
