//! Reads items: plain gets, get-and-touch, and `mg` with leases. The item is passed to a callback.

use protocol::meta::Flags;
use protocol::{Expiry, Exptime};

use super::{Context, Found, Outcome, Status, assigned};
use crate::reuse::Touch;
use crate::store::{CasPatch, Change, Item, Lookup, NewItem, Patch, Read, Seconds};

/// Looks up an item, passes it to `visit` on a hit, and counts the get.
#[inline]
pub(crate) fn get(cx: &Context<'_>, key: &[u8], read: Read, visit: impl FnOnce(&Item<'_>)) -> Outcome {
    let lookup = cx.store().lookup(key);
    let found = cx.read(lookup, read, |item| {
        let item = item?;
        cx.note_hit(key, &item);
        visit(&item);
        Some(Found::of(&item))
    });
    let found = match found {
        Ok(found) => found,
        Err(failure) => return cx.failed(failure),
    };
    cx.sample(lookup, Touch::Get);
    cx.count_reads(&[lookup]);
    if found.is_none() {
        cx.missed(key);
    }
    count_gets(cx, 1, u64::from(found.is_some()));
    Outcome::of_read(found)
}

pub(crate) fn count_gets(cx: &Context<'_>, keys: usize, hits: u64) {
    let keys = keys as u64;
    cx.counters.cmd_get.add(keys);
    cx.counters.get_hits.add(hits);
    cx.counters.get_misses.add(keys - hits);
}

/// Sets an item's new expiry and passes the item to `visit`. If the store runs out of memory, the caller must
/// discard what `visit` produced.
pub(crate) fn touch(
    cx: &Context<'_>,
    key: &[u8],
    exptime: Exptime,
    read: Read,
    visit: impl FnOnce(&Item<'_>),
) -> Outcome {
    let expires = cx.expires(exptime);
    let lookup = cx.store().lookup(key);
    let done = cx.update(lookup, read, b"", |item| {
        let Some(item) = item else {
            return (Change::Keep, None);
        };
        visit(&item);
        let patch = Patch {
            expires: Some(expires),
            fetched: Some(true),
            cas: CasPatch::Keep,
            ..Patch::default()
        };
        (Change::Patch(patch), Some(Found::of(&item)))
    });
    cx.counters.cmd_touch.add(u64::from(!cx.must_wait()));
    match done {
        Ok(done) => {
            let outcome = Outcome::of_read(done.result);
            count_touch(cx, key, (exptime, expires), &outcome);
            outcome
        }
        Err(error) => cx.failed(error),
    }
}

/// Counts the hit or miss of a touch, and notes it for the reasons of later misses.
pub(super) fn count_touch(
    cx: &Context<'_>,
    key: &[u8],
    (exptime, expires): (Exptime, Option<Seconds>),
    outcome: &Outcome,
) {
    if outcome.found.is_some() {
        cx.stored_for(key, exptime, expires);
        cx.counters.touch_hits.add(1);
    } else {
        cx.node.miss_reasons.examine(key, cx.at);
        cx.counters.touch_misses.add(1);
    }
}

/// The `mg` options beyond a read: a new expiry, and a lease to fill an item that is missing, stale or about
/// to expire.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lease<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) read: Read,
    /// A new exptime for the item (meta flag `T`).
    pub(crate) touch: Option<Exptime>,
    /// On a miss, create an empty item with this exptime (meta flag `N`).
    pub(crate) vivify: Option<Exptime>,
    /// The cas unique for an item created by `vivify`.
    pub(crate) assign: Option<u64>,
    /// The client can win a lease if the item expires within this many seconds.
    pub(crate) recache: Option<i64>,
    /// Whether `recache` is compared with the new expiry instead of the old one.
    pub(crate) recache_after_touch: bool,
    pub(crate) flags: Flags<'a>,
}

impl Lease<'_> {
    /// Whether these are the flags with which a router examines a replica, keeps it alive, or reads it for a repair.
    #[cold]
    pub(crate) fn is_routers_own(&self) -> bool {
        let letters = self.flags.iter().map(|flag| flag.letter);
        let letters = letters.filter(|letter| !matches!(letter, b'b' | b'u'));
        matches!(
            &Vec::from_iter(letters)[..],
            b"f" | b"cfs" | b"cfsO" | b"cfst" | b"tfcv" | b"tfcvhO" | b"fh"
        )
    }

    /// Whether this is a client's read that counts as a use. A router sends one with a new exptime to all replicas.
    fn is_use_of_one_replica(&self) -> bool {
        matches!(self.read, Read::Plain | Read::WithCas) && self.touch.is_none() && !self.is_routers_own()
    }
}

/// Reads an item for `mg` and passes it to `visit`, with whether this client won the lease. `visit` is not
/// called for a newly created item. Out of memory is handled as in [`touch`].
pub(crate) fn lease(
    cx: &Context<'_>,
    request: &Lease<'_>,
    mut visit: impl FnMut(&Item<'_>, bool),
) -> Outcome {
    let mut visit = |item: &Item<'_>, has_won| {
        if cx.node.first_hits.wants(item, cx.at) && request.is_use_of_one_replica() {
            cx.node.first_hits.add(request.key);
        }
        visit(item, has_won);
    };
    let lookup = cx.store().lookup(request.key);
    let may_change = request.touch.is_some() || request.vivify.is_some() || request.recache.is_some();
    let first_look = if may_change {
        None
    } else {
        let look = cx.read(lookup, request.read, |item| {
            let Some(item) = item else {
                return FirstLookup::Done(None);
            };
            if item.stale && !item.win_sent {
                return FirstLookup::Stale {
                    fetched: item.fetched,
                    last_access: item.last_access,
                };
            }
            visit(&item, false);
            FirstLookup::Done(Some(Found::of(&item)))
        });
        match look {
            Ok(look) => Some(look),
            Err(failure) => return cx.failed(failure),
        }
    };
    let outcome = match first_look {
        Some(FirstLookup::Done(found)) => Outcome::of_read(found),
        // Granting a lease modifies the item, so look it up again for update.
        look => lease_with_update(cx, request, lookup, look.as_ref(), visit),
    };
    if outcome.status != Status::Deferred {
        if cx.node.reuse.wants(lookup.hash) && !request.is_routers_own() {
            cx.sample(lookup, Touch::Get);
        }
        cx.count_reads(&[lookup]);
    }
    match outcome.status {
        Status::Done if request.touch.is_some() => {
            cx.counters.cmd_touch.add(1);
            cx.counters.touch_hits.add(1);
        }
        Status::Done => count_gets(cx, 1, 1),
        Status::NotFound => {
            cx.missed(request.key);
            count_gets(cx, 1, 0);
        }
        _no_memory => {}
    }
    outcome
}

/// The result of the read-only first lookup.
enum FirstLookup {
    Done(Option<Found>),
    /// The item is stale and needs a lease. The fields hold its state before this lookup updated it.
    Stale {
        fetched: bool,
        last_access: Seconds,
    },
}

/// The `mg` path that may modify the item: sets an expiry, creates the item, or grants a lease.
fn lease_with_update(
    cx: &Context<'_>,
    request: &Lease<'_>,
    lookup: Lookup<'_>,
    earlier: Option<&FirstLookup>,
    mut visit: impl FnMut(&Item<'_>, bool),
) -> Outcome {
    let touch = request.touch.map(|exptime| cx.expires(exptime));
    let vivify = request.vivify.map(|exptime| cx.expires(exptime));
    let due_before = request
        .recache
        .and_then(|seconds| match Exptime(seconds).expiry(cx.now) {
            Expiry::At(at) => Some(cx.store().seconds(at)),
            Expiry::Never | Expiry::Immediately => None,
        });
    let leaves_trace = matches!(request.read, Read::Plain | Read::WithCas);
    let done = cx.update(lookup, request.read, b"", |item| {
        let Some(mut item) = item else {
            let Some(expires) = vivify else {
                return (Change::Keep, Outcome::of_read(None));
            };
            let made = NewItem {
                expires,
                cas: assigned(request.assign),
                win_sent: true,
                fetched: leaves_trace,
                ..NewItem::new(b"")
            };
            let mut outcome = Outcome::of_read(None);
            outcome.status = Status::Done;
            return (Change::Put(made), outcome);
        };
        let counts_from = match touch {
            Some(touched) if request.recache_after_touch => touched,
            _ => item.expires,
        };
        let is_due = due_before.is_some_and(|before| counts_from.is_some_and(|expires| expires < before));
        let has_won = !item.win_sent && (item.stale || is_due);
        if let Some(FirstLookup::Stale { fetched, last_access }) = earlier {
            item.fetched = *fetched;
            item.last_access = *last_access;
        }
        visit(&item, has_won);
        // Mark the item as fetched even if nothing else changes.
        let patch = Patch {
            expires: touch,
            win_sent: has_won.then_some(true),
            fetched: leaves_trace.then_some(true),
            stale: None,
            cas: CasPatch::Keep,
        };
        (Change::Patch(patch), Outcome::of_read(Some(Found::of(&item))))
    });
    match done {
        Ok(done) => {
            let expires = if done.result.found.is_some() {
                touch
            } else {
                vivify
            };
            expires
                .into_iter()
                .for_each(|expires| cx.stored(request.key, expires));
            Outcome {
                cas: done.cas,
                ..done.result
            }
        }
        Err(error) => cx.failed(error),
    }
}
