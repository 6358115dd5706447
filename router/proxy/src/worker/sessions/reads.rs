//! Tracks a client's gets that take several steps. Such a get can ask one server after another, so the client's later
//! requests for its key must wait. They would otherwise change what it finds, or find something older than it does.
//! This module does no I/O.

use std::cell::{Cell, OnceCell};
use std::rc::Rc;

use ahash::{AHashMap, RandomState};

use super::replies::ReplyQueue;
use crate::route::engine::task::TaskWaker;
use crate::wire::reply::Reply;
use crate::wire::request::Op;

/// The lists keep at most this capacity while no get is open.
const KEPT: usize = 64;
/// Two keys with the same hash only wait for each other.
const HASH: RandomState = RandomState::with_seeds(1, 2, 3, 4);

/// A get that waits for an earlier one. The same gets behind it take its reply, so that a pipeline with a popular key
/// needs two round trips, and not one for each get.
#[derive(Debug)]
pub(crate) struct SharedGet {
    pub key: Box<[u8]>,
    pub op: Op,
    pub has_begun: Cell<bool>,
    pub reply: OnceCell<Reply>,
}

/// The last get of a key.
#[derive(Debug, Clone)]
pub(crate) struct LastGet {
    /// Its place in the client's queue of replies.
    pub seq: u32,
    pub shared: Option<Rc<SharedGet>>,
}

/// A request whose task begins when the gets with these places have their replies, or the client is gone.
pub(crate) struct HeldRequest {
    pub gets: Vec<u32>,
    pub task: TaskWaker,
}

impl Drop for HeldRequest {
    fn drop(&mut self) {
        self.task.wake();
    }
}

impl std::fmt::Debug for HeldRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("HeldRequest").field(&self.gets).finish()
    }
}

#[derive(Debug, Default)]
pub(crate) struct OpenGets {
    /// The hash of each key of the newest request, which has the place `newest_seq`. A client that waits for each
    /// reply needs nothing more.
    newest: Vec<(u64, Option<Rc<SharedGet>>)>,
    newest_seq: u32,
    /// The keys of earlier requests. Some of these have their replies already.
    earlier: AHashMap<u64, LastGet>,
    /// The size of `earlier` at which the answered gets are removed.
    tidy_at: usize,
    pub held: Vec<HeldRequest>,
}

impl OpenGets {
    /// True if no get is open. False does not prove that one is.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.newest.is_empty() && self.earlier.is_empty()
    }

    /// Prepares for the request with the place `seq`, or for one without a reply. Returns whether it may have to wait.
    #[inline]
    pub(crate) fn begin_request(&mut self, seq: Option<u32>, queue: &ReplyQueue) -> bool {
        if !self.is_empty() && seq != Some(self.newest_seq) {
            self.file_newest(queue, usize::from(seq.is_some()));
        }
        !self.earlier.is_empty()
    }

    fn file_newest(&mut self, queue: &ReplyQueue, own_places: usize) {
        if queue.len() <= own_places {
            self.earlier.clear();
            self.earlier.shrink_to(KEPT);
        } else if queue.is_open(self.newest_seq) {
            let seq = self.newest_seq;
            self.earlier.extend(
                self.newest
                    .drain(..)
                    .map(|(hash, shared)| (hash, LastGet { seq, shared })),
            );
        }
        self.newest.clear();
        self.newest.shrink_to(KEPT);
        if self.earlier.len() > self.tidy_at {
            self.earlier.retain(|_, get| queue.is_open(get.seq));
            self.tidy_at = KEPT + 2 * self.earlier.len();
        }
    }

    #[inline]
    pub(crate) fn note(&mut self, seq: u32, key: &[u8], shared: Option<Rc<SharedGet>>) {
        self.newest_seq = seq;
        self.newest.push((HASH.hash_one(key), shared));
    }

    /// The open get of `key` that an earlier request has sent last.
    pub(crate) fn last_of(&self, key: &[u8], queue: &ReplyQueue) -> Option<&LastGet> {
        self.earlier
            .get(&HASH.hash_one(key))
            .filter(|get| queue.is_open(get.seq))
    }

    /// The places of all open gets of earlier requests.
    pub(crate) fn all(&self, queue: &ReplyQueue) -> Vec<u32> {
        let mut open = Vec::from_iter(
            self.earlier
                .values()
                .map(|get| get.seq)
                .filter(|seq| queue.is_open(*seq)),
        );
        open.sort_unstable();
        open.dedup();
        open
    }

    /// Begins the requests that have waited only for the get `answered`.
    #[cold]
    pub(crate) fn release(&mut self, answered: u32) {
        self.held.retain_mut(|request| {
            request.gets.retain(|get| *get != answered);
            !request.gets.is_empty()
        });
    }
}
