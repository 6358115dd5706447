//! Deletes an item, marks it stale, or empties its value.

use miss_reason::Futile;
use protocol::Exptime;

use super::{Context, Failure, Found, Outcome, Status, assigned};
use crate::fetches::Fetched;
use crate::reuse::Touch;
use crate::store::{CasPatch, Change, Item, Lookup, NewItem, Patch, Read, Seconds, Updated};

/// A delete request. Classic commands leave the meta-only fields at their defaults.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Delete<'a> {
    pub(crate) key: &'a [u8],
    /// If set, the item is deleted only if it has this cas unique.
    pub(crate) compare: Option<u64>,
    /// Mark the item stale instead of deleting it (meta flag `I`).
    pub(crate) invalidate: bool,
    /// Empty the item's value instead of deleting the item (meta flag `x`).
    pub(crate) remove_value: bool,
    /// The new exptime for an item that is marked stale or emptied. The next two fields set its client flags
    /// and cas unique.
    pub(crate) exptime: Option<Exptime>,
    pub(crate) flags: Option<u32>,
    pub(crate) assign: Option<u64>,
    /// Whether the client gets no reply. An item on flash is then deleted without reading it.
    pub(crate) is_silent: bool,
}

impl Delete<'_> {
    /// Whether this is an unconditional delete that removes the item.
    pub(crate) fn is_plain(&self) -> bool {
        self.compare.is_none() && !self.invalidate && !self.remove_value
    }
}

pub(crate) fn delete(cx: &mut Context<'_>, request: &Delete<'_>) -> Outcome {
    let expires = request.exptime.map(|exptime| cx.expires(exptime));
    let lookup = cx.store().lookup(request.key);
    let decide = |item: Option<Item<'_>>| {
        let Some(item) = item else {
            return (Change::Keep, Outcome::of_read(None));
        };
        let mut outcome = Outcome::of_read(Some(Found::of(&item)));
        if request.compare.is_some_and(|unique| unique != item.cas()) {
            outcome.status = Status::Exists;
            return (Change::Keep, outcome);
        }
        (change(request, expires, item.cas()), outcome)
    };
    let done = if request.is_plain() {
        remove(cx, lookup, request.is_silent)
    } else {
        cx.update(lookup, Read::Peek, b"", decide)
    };
    let outcome = match done {
        Ok(done) => done.result,
        Err(error) => return cx.failed(error),
    };
    count(cx, lookup, request, &outcome);
    outcome
}

/// Counts a delete, and notes it for the reasons of later misses.
#[inline(always)]
pub(super) fn count(cx: &Context<'_>, lookup: Lookup<'_>, request: &Delete<'_>, outcome: &Outcome) {
    cx.sample(lookup, Touch::Delete);
    // A router removes its empty claims with a condition. That deletes no value.
    let had_value = outcome.found.is_some_and(|found| found.len > 0);
    let keeps_item = request.invalidate || request.remove_value;
    if request.is_plain() || outcome.status == Status::Done && had_value && !keeps_item {
        cx.node
            .miss_reasons
            .deleted(request.key, cx.at, outcome.found.is_some());
    }
    match outcome.status {
        Status::Done if request.invalidate => {}
        Status::Done => cx.counters.delete_hits.add(1),
        _refused => cx.counters.delete_misses.add(1),
    }
}

/// Deletes an item without moving it from flash back into memory. The flash index holds neither the key nor the
/// expiry time, so the reply depends on the item's record on the drive.
fn remove(cx: &Context<'_>, lookup: Lookup<'_>, is_silent: bool) -> Result<Updated<Outcome>, Failure> {
    let store = cx.store();
    let done = store.update(lookup, cx.at, Read::Peek, b"", |item| {
        let fetches = cx.fetches.filter(|_fetches| item.is_none());
        let on_flash = fetches.and_then(|fetches| Some((fetches, store.find_on_flash(lookup.key)?)));
        let found = match on_flash {
            None => item.as_ref().map(Found::of),
            Some(_unread) if is_silent => Some(Found {
                len: 0,
                expires: None,
            }),
            Some((fetches, place)) => match fetches.get(lookup, place) {
                Fetched::NotYet => return (Change::Keep, None),
                Fetched::Unreadable => None,
                Fetched::Record(record) => store.view_of(record, cx.at).as_ref().map(Found::of),
            },
        };
        (Change::Delete, Some(Outcome::of_read(found)))
    });
    let Updated { result, cas } = done.map_err(Failure::Store)?;
    Ok(Updated {
        result: result.ok_or(Failure::OnFlash)?,
        cas,
    })
}

fn change(request: &Delete<'_>, expires: Option<Option<Seconds>>, old_cas: u64) -> Change<'static> {
    if request.remove_value {
        // An emptied item keeps its cas unique, unless it is also marked stale or the client assigns a new
        // one.
        let kept = (!request.invalidate).then_some(old_cas);
        return Change::Put(NewItem {
            flags: request.flags.unwrap_or(0),
            expires: expires.unwrap_or(None),
            cas: assigned(request.assign).or(kept),
            stale: request.invalidate,
            ..NewItem::new(b"")
        });
    }
    if request.invalidate {
        // Clear the win flag, so that the next reader gets the lease to refill the stale item.
        return Change::Patch(Patch {
            expires,
            stale: Some(true),
            win_sent: Some(false),
            fetched: None,
            cas: assigned(request.assign).map_or(CasPatch::New, CasPatch::Set),
        });
    }
    Change::Delete
}

/// Deletes an item whose replacement could not be stored.
pub(crate) fn forget(cx: &Context<'_>, key: &[u8], why: Futile) {
    let lookup = cx.store().lookup(key);
    cx.node.miss_reasons.futile(key, cx.at, why);
    // The result is ignored: a delete allocates no memory, so it cannot fail.
    let _deleted = cx
        .store()
        .update(lookup, cx.at, Read::Peek, b"", |_item| (Change::Delete, ()));
}
