//! Executes commands independently of the protocol: takes a command, the store and the time, and returns an
//! [`Outcome`]. Items are passed to the caller in place, under their shard's lock. This module must not
//! depend on wire formats, sockets, tasks or clocks. `Context` has all it needs.

mod arith;
mod delete;
mod get;
mod put;
pub(crate) mod stage;
mod tiers;

use std::cell::Cell;

use bytes::BytesMut;
use miss_reason::Futile;
use protocol::{Expiry, Exptime, UnixSeconds};
use rand::Rng;
use rand::rngs::SmallRng;

pub(crate) use arith::{Arith, arith};
pub(crate) use delete::{Delete, delete, forget};
pub(crate) use get::{Lease, count_gets, get, lease, touch};
pub(crate) use put::{Put, put};
use tiers::Failure;

use crate::clients::ReplyLimit;
use crate::counters::Counters;
use crate::fetches::Fetches;
use crate::node::Node;
use crate::reuse::{Held, Touch};
use crate::store::{Item, Lookup, Read, Seconds, Store, StoreError, Upload};

/// The execution context for one batch of requests from one connection.
pub(crate) struct Context<'n> {
    pub(crate) node: &'n Node,
    /// The current worker's counters.
    pub(crate) counters: &'n Counters,
    /// The current Unix time, read once per batch of requests.
    pub(crate) now: UnixSeconds,
    /// The current time on the store's clock.
    pub(crate) at: Seconds,
    /// The client id shown to operators.
    pub(crate) client: i32,
    /// Random numbers for TTL jitter.
    pub(crate) rng: &'n mut SmallRng,
    /// Collects the items that requests need from flash. `None` if the node has no flash tier.
    pub(crate) fetches: Option<&'n Fetches>,
    /// Ends the batch when its replies are long enough.
    pub(crate) replies: &'n ReplyLimit,
    /// The value of the request, if it has gone straight into the store. The batch then has only this request.
    pub(crate) upload: Option<&'n Upload<'n>>,
    /// Whether the last command must wait until readers have freed memory of the store.
    pub(crate) awaits_memory: Cell<bool>,
}

/// The result of a single-key command. Replies, counters and watch events are derived from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) status: Status,
    /// The state of the item before the command ran, or `None` if there was no item.
    pub(crate) found: Option<Found>,
    /// The item's cas unique after the command if the client asked for it, otherwise zero.
    pub(crate) cas: u64,
}

/// The state of an item before the command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Found {
    /// The length of the item's value in bytes.
    pub(crate) len: usize,
    /// The item's expiry.
    pub(crate) expires: Option<Seconds>,
}

/// The protocol-independent result status of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    /// The command succeeded. For a read, this is a hit.
    Done,
    /// The item to read, change or compare does not exist.
    NotFound,
    /// The item's cas unique differs from the one in the request.
    Exists,
    /// The item was not stored because the command's condition failed, such as `add` on an existing key or
    /// `replace` on a missing one.
    NotStored,
    /// The value to increment or decrement is not a number.
    NonNumeric,
    /// The item would be over the size limit.
    TooLarge,
    /// The store has no memory left for the item.
    OutOfMemory,
    /// The item is on flash, or readers hold the memory for it. Nothing has happened: the request must wait, and be
    /// executed again.
    Deferred,
}

impl Found {
    #[inline(always)]
    fn of(item: &Item<'_>) -> Self {
        Self {
            len: item.value.len(),
            expires: item.expires,
        }
    }
}

impl Outcome {
    /// The outcome of a read: a hit or a miss.
    fn of_read(found: Option<Found>) -> Self {
        let status = if found.is_some() {
            Status::Done
        } else {
            Status::NotFound
        };
        Self {
            status,
            found,
            cas: 0,
        }
    }
}

impl Context<'_> {
    #[inline]
    pub(crate) fn store(&self) -> &Store {
        &self.node.store
    }

    /// Appends an item's value to the replies. A large value stays in the store until it is sent.
    #[inline(always)]
    pub(crate) fn append_value(&self, item: &Item<'_>, out: &mut BytesMut) {
        self.replies.append(&item.value, out);
    }

    /// The length of the value that a storage request has sent as `data`.
    pub(crate) fn value_len(&self, data: &[u8]) -> usize {
        self.upload.map_or(data.len(), Upload::len)
    }

    /// Whether the last command must be executed again: once its item has been read from flash, or once there is
    /// memory.
    #[inline]
    pub(crate) fn must_wait(&self) -> bool {
        self.awaits_memory.get() || self.fetches.is_some_and(Fetches::is_waiting)
    }

    /// Records the request for the hit rate forecast, if its key is sampled.
    #[inline]
    pub(crate) fn sample(&self, lookup: Lookup<'_>, touch: Touch) {
        if self.node.reuse.wants(lookup.hash) {
            self.record_sample(lookup, touch);
        }
    }

    #[cold]
    fn record_sample(&self, lookup: Lookup<'_>, touch: Touch) {
        // The routers' own items are no part of the clients' traffic.
        if lookup.key.starts_with(b"hearth.") {
            return;
        }
        let held = self.store().get(lookup, self.at, Read::Peek, |item| {
            item.map(|item| Held {
                bytes: item.size_bytes(),
                expires: item.expires,
            })
        });
        let reuse = &self.node.reuse;
        let key = lookup.key;
        if held.is_none() {
            reuse.forget_if(lookup.hash, |used| {
                self.node.miss_reasons.was_removed(key, used, self.at)
            });
        }
        reuse.note(lookup.hash, key, touch, held, self.at);
    }

    /// Counts gets, so that the popular keys keep their notes.
    #[inline(always)]
    pub(crate) fn count_reads(&self, lookups: &[Lookup<'_>]) {
        if !self.counters.looks.let_pass(lookups.len()) {
            self.look_at_one(lookups);
        }
    }

    #[cold]
    fn look_at_one(&self, lookups: &[Lookup<'_>]) {
        let counters = self.counters;
        let lookup = counters.looks.choose(lookups, self.now.0, counters.cmd_get.get());
        let held = || {
            (self.store()).get(lookup, self.at, Read::Peek, |item| {
                item.filter(|item| item.flags != protocol::CLAIM_FLAGS)
                    .map(|item| item.expires)
            })
        };
        self.node.miss_reasons.read(lookup.key, self.at, held);
    }

    /// Lists the key for the routers if this is a [first hit](crate::first_hits) of a client's get.
    #[inline(always)]
    pub(crate) fn note_hit(&self, key: &[u8], item: &Item<'_>) {
        if self.node.first_hits.wants(item, self.at) {
            self.node.first_hits.add(key);
        }
    }

    /// Finds out why a get of `key` has missed.
    #[inline]
    pub(crate) fn missed(&self, key: &[u8]) {
        self.node.miss_reasons.missed(key, self.at, self.counters);
    }

    /// Notes that `key` has an item with this expiry, for the reasons of later misses.
    #[inline(always)]
    fn stored(&self, key: &[u8], expires: Option<Seconds>) {
        self.node.miss_reasons.stored(key, self.at, expires);
    }

    /// Like [`Self::stored`], for an expiry that comes from a client's `exptime`.
    #[inline(always)]
    fn stored_for(&self, key: &[u8], exptime: Exptime, expires: Option<Seconds>) {
        match Futile::is_past_date(exptime.0) {
            true => self.node.miss_reasons.futile(key, self.at, Futile::PastDate),
            false => self.stored(key, expires),
        }
    }

    /// Converts an exptime to store time. A result at or before now means already expired.
    #[inline]
    pub(crate) fn expires(&self, exptime: Exptime) -> Option<Seconds> {
        match exptime.expiry(self.now) {
            Expiry::Never => None,
            Expiry::Immediately => Some(self.at),
            Expiry::At(at) => Some(self.node.store.seconds(at)),
        }
    }

    /// Converts an exptime to store time with TTL jitter. Use it for cache fills, not for items that act as
    /// locks or need an exact TTL.
    #[inline]
    fn expires_with_jitter(&mut self, exptime: Exptime) -> Option<Seconds> {
        let jitter = self.node.config.ttl_jitter;
        // Skip the random number if jitter cannot apply.
        if exptime.0 <= 0 || jitter.permille == 0 {
            return self.expires(exptime);
        }
        let draw = self.rng.next_u32();
        let moved = match exptime.0 > Exptime::RELATIVE_MAX && self.node.config.jitters_unix_times {
            true => jitter.advance(exptime, self.now, draw),
            false => jitter.apply(exptime, draw),
        };
        if moved != exptime {
            self.counters.ttls_moved.add(1);
            self.counters.ttl_moved_seconds.add(moved.0.abs_diff(exptime.0));
        }
        self.expires(moved)
    }

    /// Counts a failed store operation and converts its error to an outcome.
    #[cold]
    fn failed(&self, failure: Failure) -> Outcome {
        let status = match failure {
            Failure::Store(StoreError::TooLarge) => {
                self.counters.store_too_large.add(1);
                Status::TooLarge
            }
            Failure::Store(StoreError::OutOfMemory)
                if self.store().waits().for_readers.lasts(self.at)
                    && !self.upload.is_some_and(Upload::is_given_up) =>
            {
                self.awaits_memory.set(true);
                Status::Deferred
            }
            Failure::Store(StoreError::OutOfMemory) => {
                self.counters.store_no_memory.add(1);
                Status::OutOfMemory
            }
            Failure::OnFlash => Status::Deferred,
        };
        Outcome {
            status,
            found: None,
            cas: 0,
        }
    }
}

/// Flushes all items, now or after a delay. Returns `false` if `flush_all` is disabled.
pub(crate) fn flush_all(cx: &Context<'_>, delay: Option<Exptime>) -> bool {
    cx.counters.cmd_flush.add(1);
    if !cx.node.config.flush_enabled {
        return false;
    }
    let at = match delay.map(|delay| delay.expiry(cx.now)) {
        // For `flush_all`, a delay of zero means "now", unlike an exptime of zero.
        None | Some(Expiry::Never | Expiry::Immediately) => cx.at,
        Some(Expiry::At(at)) => cx.store().seconds(at),
    };
    cx.store().flush(at, cx.at);
    cx.node.needs_maintenance.notify_one();
    cx.node.reuse.flushed();
    cx.node.miss_reasons.flushed(cx.at, at);
    true
}

/// The cas unique that the client wants to assign. Zero means none, because items without a cas unique report
/// zero.
fn assigned(unique: Option<u64>) -> Option<u64> {
    unique.filter(|unique| *unique != 0)
}
