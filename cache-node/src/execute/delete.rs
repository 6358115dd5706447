//! Deletes an item, marks it stale, or empties its value.

use protocol::Exptime;

use super::{Context, Found, Outcome, Status, assigned};
use crate::reuse::Touch;
use crate::store::{CasPatch, Change, NewItem, Patch, Read, Seconds};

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
    let done = cx.store().update(lookup, cx.at, Read::Peek, b"", |item| {
        let Some(item) = item else {
            // An item on flash can be deleted without reading it.
            let mut outcome = Outcome::of_read(None);
            if request.is_plain() && cx.store().find_on_flash(request.key).is_some() {
                outcome.status = Status::Done;
            }
            return (Change::Delete, outcome);
        };
        let mut outcome = Outcome::of_read(Some(Found::of(&item)));
        if request.compare.is_some_and(|unique| unique != item.cas()) {
            outcome.status = Status::Exists;
            return (Change::Keep, outcome);
        }
        (change(request, expires, item.cas()), outcome)
    });
    let outcome = match done {
        Ok(done) => done.result,
        Err(error) => return cx.failed(error),
    };
    cx.sample(lookup, Touch::Delete);
    match outcome.status {
        Status::Done if request.invalidate => {}
        Status::Done => cx.counters.delete_hits.add(1),
        _refused => cx.counters.delete_misses.add(1),
    }
    outcome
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
pub(crate) fn forget(cx: &Context<'_>, key: &[u8]) {
    let lookup = cx.store().lookup(key);
    // The result is ignored: a delete allocates no memory, so it cannot fail.
    let _deleted = cx
        .store()
        .update(lookup, cx.at, Read::Peek, b"", |_item| (Change::Delete, ()));
}
