//! Storage commands: set, add, replace, cas, append and prepend.

use miss_reason::Futile;
use protocol::Exptime;
use protocol::meta::SetMode;

use super::{Context, Failure, Found, Outcome, Status, assigned, forget};
use crate::reuse::Touch;
use crate::store::{Change, End, Item, Lookup, NewItem, NewValue, Read, Seconds, StoreError, Updated};

/// A storage request. Classic commands leave the meta-only fields at their defaults.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Put<'a> {
    pub(crate) key: &'a [u8],
    /// The storage mode: set, add, replace, append or prepend.
    pub(crate) mode: SetMode,
    pub(crate) flags: u32,
    pub(crate) exptime: Exptime,
    pub(crate) data: &'a [u8],
    /// If set, store only if the item has this cas unique. `Add` ignores it.
    pub(crate) compare: Option<u64>,
    /// Whether the reply includes the new cas unique.
    pub(crate) returns_cas: bool,
    /// The cas unique that the client wants to assign to the item (meta flag `E`).
    pub(crate) assign: Option<u64>,
    /// If set, `Append` and `Prepend` create a missing item with this exptime (meta flag `N`).
    pub(crate) vivify: Option<Exptime>,
    /// If `compare` is lower than the item's cas unique, store the value anyway and mark it stale (meta flag
    /// `I`).
    pub(crate) invalidate: bool,
}

impl Put<'_> {
    /// Whether this is a plain set without a cas check.
    #[inline(always)]
    pub(super) fn is_unconditional(&self) -> bool {
        self.mode == SetMode::Set && self.compare.is_none()
    }

    /// Whether this is an append or prepend.
    pub(super) fn extends(&self) -> bool {
        matches!(self.mode, SetMode::Append | SetMode::Prepend)
    }

    /// The size of the key and this request's data.
    fn len_bytes(&self) -> u64 {
        (self.key.len() + self.data.len()) as u64
    }
}

#[inline]
pub(crate) fn put(cx: &mut Context<'_>, request: &Put<'_>) -> Outcome {
    // Two instances, so that small values pay nothing for uploads.
    match cx.upload {
        None => put_from::<false>(cx, request),
        Some(_) => put_from::<true>(cx, request),
    }
}

/// The expiry of the item that the request stores. Only a plain set gets jitter.
#[inline(always)]
pub(super) fn expiry(cx: &mut Context<'_>, request: &Put<'_>) -> Option<Seconds> {
    if request.is_unconditional() {
        cx.expires_with_jitter(request.exptime)
    } else {
        cx.expires(request.vivify.unwrap_or(request.exptime))
    }
}

fn put_from<const IS_UPLOAD: bool>(cx: &mut Context<'_>, request: &Put<'_>) -> Outcome {
    let expires = expiry(cx, request);
    // An `add` that finds an existing item must not count as a read of that item.
    let read = match (request.mode, request.returns_cas) {
        (SetMode::Add, false) => Read::Peek,
        (SetMode::Add, true) => Read::PeekWithCas,
        (_, false) => Read::Plain,
        (_, true) => Read::WithCas,
    };
    let lookup = cx.store().lookup(request.key);
    let decide = |item: Option<Item<'_>>| {
        let (change, status) = decide(request, expires, item.as_ref());
        (change, (status, item.as_ref().map(Found::of)))
    };
    let done = match request.mode {
        _whole if IS_UPLOAD => put_upload(cx, request, lookup, read, expires),
        // Fast path: a plain set has no condition to check.
        SetMode::Set if request.compare.is_none() => {
            let done = cx.store().update(lookup, cx.at, read, request.data, |item| {
                let change = Change::Put(whole(request, expires));
                (change, (Status::Done, item.as_ref().map(Found::of)))
            });
            done.map_err(Failure::Store)
        }
        SetMode::Append | SetMode::Prepend => {
            let end = if request.mode == SetMode::Append {
                End::Back
            } else {
                End::Front
            };
            cx.update_with(lookup, decide, |decide| {
                cx.store().extend(lookup, cx.at, read, request.data, end, decide)
            })
        }
        SetMode::Set | SetMode::Add | SetMode::Replace => cx.update(lookup, read, request.data, decide),
    };
    let outcome = match done {
        Ok(done) => Outcome {
            status: done.result.0,
            found: done.result.1,
            cas: done.cas,
        },
        // If only the combined value exceeds the size limit, keep the item unchanged (memcached,
        // do_store_item).
        Err(Failure::Store(StoreError::TooLarge))
            if request.extends() && request.len_bytes() <= cx.node.config.item_size_max_bytes =>
        {
            Outcome {
                status: Status::NotStored,
                found: None,
                cas: 0,
            }
        }
        Err(error) => {
            let outcome = cx.failed(error);
            // A failed set deletes the old value, so that clients do not read stale data.
            if request.is_unconditional() && outcome.status != Status::Deferred {
                let why = match outcome.status {
                    Status::TooLarge => Futile::TooLarge,
                    _ => Futile::NoMemory,
                };
                forget(cx, request.key, why);
            }
            return outcome;
        }
    };
    count(cx, lookup, request, expires, &outcome);
    outcome
}

/// Counts a store that has reached the item, and notes it for the reasons of later misses.
#[inline(always)]
pub(super) fn count(
    cx: &Context<'_>,
    lookup: Lookup<'_>,
    request: &Put<'_>,
    expires: Option<Seconds>,
    outcome: &Outcome,
) {
    cx.sample(lookup, Touch::Put);
    match outcome.found {
        _ if outcome.status != Status::Done => {}
        // A router's placeholder is no value. It takes the place of one when a key with replicas is deleted.
        found if request.flags == protocol::CLAIM_FLAGS => {
            if found.is_some_and(|found| found.len > 0) {
                cx.node.miss_reasons.deleted(request.key, cx.at, true);
            }
        }
        // The key's note still holds. Threads that store a popular key then do not compete for it.
        Some(found) if found.expires == expires || request.extends() => {}
        _ => cx.stored_for(request.key, request.exptime, expires),
    }
    cx.counters.cmd_set.add(1);
    if request.compare.is_some() && matches!(request.mode, SetMode::Set | SetMode::Replace) {
        let counter = match outcome.status {
            Status::Exists => &cx.counters.cas_badval,
            Status::NotFound => &cx.counters.cas_misses,
            _stored => &cx.counters.cas_hits,
        };
        counter.add(1);
    }
}

/// Stores the value of `cx.upload`.
#[cold]
fn put_upload(
    cx: &Context<'_>,
    request: &Put<'_>,
    lookup: Lookup<'_>,
    read: Read,
    expires: Option<Seconds>,
) -> Result<Updated<(Status, Option<Found>)>, Failure> {
    let upload = cx.upload.ok_or(Failure::Store(StoreError::OutOfMemory))?;
    let decide = |item: Option<Item<'_>>| {
        let (change, status) = decide(request, expires, item.as_ref());
        (change, (status, item.as_ref().map(Found::of)))
    };
    if request.is_unconditional() {
        // An old item on flash need not be read.
        return upload.update(lookup, cx.at, read, decide).map_err(Failure::Store);
    }
    cx.update_with(lookup, decide, |decide| {
        upload.update(lookup, cx.at, read, decide)
    })
}

/// Builds the new item from the request's value, flags and expiry.
#[inline(always)]
fn whole<'a>(request: &Put<'a>, expires: Option<Seconds>) -> NewItem<'a> {
    NewItem {
        flags: request.flags,
        expires,
        cas: assigned(request.assign),
        ..NewItem::new(request.data)
    }
}

pub(super) fn decide<'a>(
    request: &Put<'a>,
    expires: Option<Seconds>,
    item: Option<&Item<'_>>,
) -> (Change<'a>, Status) {
    let whole = whole(request, expires);
    // Anything that is added to a router's placeholder would turn it into a value.
    let is_placeholder = |item: &Item<'_>| item.flags == protocol::CLAIM_FLAGS && item.value.is_empty();
    let item = item.filter(|item| !(request.extends() && is_placeholder(item)));
    match (request.mode, request.compare, item) {
        (SetMode::Add, _, None) => (Change::Put(whole), Status::Done),
        (SetMode::Add, _, Some(_)) => (Change::Keep, Status::NotStored),
        (SetMode::Set | SetMode::Replace, Some(_), None) => (Change::Keep, Status::NotFound),
        (SetMode::Set | SetMode::Replace, Some(unique), Some(item)) => compared(request, unique, item, whole),
        (SetMode::Replace, None, None) => (Change::Keep, Status::NotStored),
        (SetMode::Set | SetMode::Replace, None, _) => (Change::Put(whole), Status::Done),
        (SetMode::Append | SetMode::Prepend, _, None) if request.vivify.is_none() => {
            (Change::Keep, Status::NotStored)
        }
        (SetMode::Append | SetMode::Prepend, _, None) => (Change::Put(whole), Status::Done),
        (SetMode::Append, _, Some(item)) => extended(request, item, NewValue::Append(request.data)),
        (SetMode::Prepend, _, Some(item)) => extended(request, item, NewValue::Prepend(request.data)),
    }
}

fn compared<'a>(request: &Put<'a>, unique: u64, item: &Item<'_>, whole: NewItem<'a>) -> (Change<'a>, Status) {
    if unique == 0 {
        return (Change::Keep, Status::Exists);
    }
    if unique == item.cas() {
        return (Change::Put(whole), Status::Done);
    }
    if request.invalidate && unique < item.cas() {
        // The request has the `I` flag and an older cas unique than the item. Store the value anyway, marked
        // stale and with the old expiry.
        let stale = NewItem {
            expires: item.expires,
            stale: true,
            win_sent: item.win_sent,
            ..whole
        };
        return (Change::Put(stale), Status::Done);
    }
    (Change::Keep, Status::Exists)
}

/// Appends or prepends. Flags and expiry are kept, and the stale, win and fetched bits are cleared.
fn extended<'a>(request: &Put<'a>, item: &Item<'_>, body: NewValue<'a>) -> (Change<'a>, Status) {
    let compared = request.compare.filter(|unique| *unique != 0);
    if compared.is_some_and(|unique| unique != item.cas()) {
        return (Change::Keep, Status::Exists);
    }
    let longer = NewItem {
        flags: item.flags,
        expires: item.expires,
        body,
        cas: assigned(request.assign),
        ..NewItem::new(b"")
    };
    (Change::Put(longer), Status::Done)
}
