//! Decides what becomes of a write that does not simply get its server's reply. This module does no I/O.
//!
//! Items are also sessions, locks and rate limits, so the router removes one only if it may be stale.
//! `docs/how-it-works/removed-items.md` has the same rules for users.

use invalidation::is_routers_item;
use servers::server::{FailureReply, Server};

use super::failure::UpstreamError;
use super::request::Op;

/// What the client learns if its write fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Errors {
    Shown,
    /// It gets "not stored" or "not found", because of `--set-errors`.
    Hidden,
    /// It has sent the write with `noreply`, or as a quiet one.
    Unread,
}

/// What has happened to a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    /// Its client has left while the router was paused, before the router had read it.
    LeftInPause(Errors),
    /// Its client has waited in vain, has closed its connection, and may send it again. No server has carried it out.
    GivenUp,
    /// It follows a shed get, and would take the place of another get at a busy server.
    DisplacesGet(Errors),
    /// It has waited in vain for an earlier write of its key, which could still bring back a stale value.
    StuckBehindStore,
    /// The routes have answered with an error, and no server has a pending delete for it.
    RefusedByRoutes,
    /// It has failed before its server got it.
    Unsent(Errors),
    /// Its server has got it, and has not answered in time.
    Unanswered(Errors),
    /// That server has answered afterwards, and has stored nothing.
    NotStoredLate,
    /// Its server is a proxy that has answered with an error.
    FailedAtProxy,
}

/// What follows for the write and its item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The write is carried out all the same.
    Sent,
    /// The write fails, and the item stays.
    Forgotten,
    /// The router reads the item later, and deletes it if it may be older than the write.
    Checked,
    /// The key gets a pending delete.
    Deleted,
    /// The key is not read until the write has ended. It is then deleted, unless the write has changed nothing.
    InDoubt,
    /// The key gets a pending delete, and another one when no store can arrive any more.
    DeletedAndInDoubt,
}

impl Fate {
    pub(crate) const fn of(op: Op, event: Event) -> Self {
        use Errors::{Hidden, Shown, Unread};
        use Op::{Add, Append, Cas, Decr, Delete, Gat, Gats, Get, Gets, Incr, Prepend, Replace, Set};
        match (event, op) {
            // Clients that never send a command again invalidate with a `set` or a `delete`, and ignore its error.
            (
                Event::GivenUp | Event::LeftInPause(Shown | Hidden),
                Add | Append | Prepend | Cas | Incr | Decr,
            )
            | (Event::LeftInPause(Shown | Hidden), Set | Replace)
            | (Event::DisplacesGet(Shown | Unread), Add) => Self::Forgotten,
            (Event::DisplacesGet(Shown), Set) | (Event::RefusedByRoutes, Set | Delete) => Self::Checked,
            (Event::DisplacesGet(_), Set) => Self::Deleted,
            (Event::GivenUp | Event::LeftInPause(_) | Event::DisplacesGet(_), _) => Self::Sent,
            (Event::RefusedByRoutes, _) | (_, Get | Gets | Gat | Gats) => Self::Forgotten,
            // An `add` cannot make an item old. Only the value that it stores itself can be.
            (Event::Unanswered(_), Add) => Self::InDoubt,
            (Event::FailedAtProxy, Add) => Self::Deleted,
            (_, Add) => Self::Forgotten,
            (Event::Unanswered(_) | Event::StuckBehindStore, Set | Replace | Append | Prepend)
            | (Event::StuckBehindStore, Delete) => Self::DeletedAndInDoubt,
            // A client that gets "not found" relies on that.
            (_, Set | Replace | Append | Prepend | Delete)
            | (Event::Unsent(Hidden) | Event::Unanswered(Hidden), _) => Self::Deleted,
            _ => Self::Forgotten,
        }
    }

    /// The fate of a request for `key` that has failed at `server`.
    pub(crate) fn at(server: &Server, (op, key): (Op, &[u8]), error: UpstreamError) -> Self {
        let is_hidden = op.failure_at(server) == FailureReply::NotStored
            && (error.leaves_pending() || error == UpstreamError::Enqueued)
            && !key.is_empty()
            && !is_routers_item(key)
            && !host::without(host::Rule::HiddenErrorsDelete);
        Self::after(op, error, if is_hidden { Errors::Hidden } else { Errors::Shown })
    }

    pub(crate) const fn after(op: Op, error: UpstreamError, errors: Errors) -> Self {
        match error.may_have_been_done() {
            true => Self::of(op, Event::Unanswered(errors)),
            false => Self::of(op, Event::Unsent(errors)),
        }
    }

    /// Whether the key needs a pending delete now.
    pub(crate) const fn deletes(self) -> bool {
        matches!(self, Self::Deleted | Self::DeletedAndInDoubt)
    }

    pub(crate) const fn is_in_doubt(self) -> bool {
        matches!(self, Self::InDoubt | Self::DeletedAndInDoubt)
    }
}

impl Op {
    /// Whether the operation can bring back a stale value if it reaches the server after a newer write. A delete
    /// cannot: arriving late, it only causes a miss.
    pub(crate) const fn may_land_late(self) -> bool {
        Fate::of(self, Event::Unanswered(Errors::Shown)).is_in_doubt()
    }

    /// Whether a server that misses the operation may hold a stale value.
    pub(crate) const fn leaves_old(self) -> bool {
        Fate::of(self, Event::Unsent(Errors::Shown)).deletes()
    }
}

#[cfg(test)]
mod tests {
    use super::Errors::{Hidden, Shown, Unread};
    use super::Fate::{Checked, Deleted, DeletedAndInDoubt as Both, Forgotten as Stays, InDoubt, Sent};
    use super::{Event, Fate, Op};

    #[test]
    fn an_item_is_removed_only_if_it_may_be_old() {
        let columns: [&[Op]; 8] = [
            &[Op::Set],
            &[Op::Add],
            &[Op::Replace],
            &[Op::Append, Op::Prepend],
            &[Op::Delete],
            &[Op::Cas, Op::Incr, Op::Decr],
            &[Op::Touch],
            &[Op::Get, Op::Gets, Op::Gat, Op::Gats],
        ];
        assert_eq!(columns.concat().len(), Op::ALL.len());
        #[rustfmt::skip]
        let table = [
            //                             set      add      replace  append   delete   incr     touch    get
            (Event::LeftInPause(Shown),   [Stays,   Stays,   Stays,   Stays,   Sent,    Stays,   Sent,    Sent]),
            (Event::LeftInPause(Hidden),  [Stays,   Stays,   Stays,   Stays,   Sent,    Stays,   Sent,    Sent]),
            (Event::LeftInPause(Unread),  [Sent,    Sent,    Sent,    Sent,    Sent,    Sent,    Sent,    Sent]),
            (Event::GivenUp,              [Sent,    Stays,   Sent,    Stays,   Sent,    Stays,   Sent,    Sent]),
            (Event::DisplacesGet(Shown),  [Checked, Stays,   Sent,    Sent,    Sent,    Sent,    Sent,    Sent]),
            (Event::DisplacesGet(Hidden), [Deleted, Sent,    Sent,    Sent,    Sent,    Sent,    Sent,    Sent]),
            (Event::DisplacesGet(Unread), [Deleted, Stays,   Sent,    Sent,    Sent,    Sent,    Sent,    Sent]),
            (Event::StuckBehindStore,     [Both,    Stays,   Both,    Both,    Both,    Stays,   Stays,   Stays]),
            (Event::RefusedByRoutes,      [Checked, Stays,   Stays,   Stays,   Checked, Stays,   Stays,   Stays]),
            (Event::Unsent(Shown),        [Deleted, Stays,   Deleted, Deleted, Deleted, Stays,   Stays,   Stays]),
            (Event::Unsent(Unread),       [Deleted, Stays,   Deleted, Deleted, Deleted, Stays,   Stays,   Stays]),
            (Event::Unsent(Hidden),       [Deleted, Stays,   Deleted, Deleted, Deleted, Deleted, Deleted, Stays]),
            (Event::Unanswered(Shown),    [Both,    InDoubt, Both,    Both,    Deleted, Stays,   Stays,   Stays]),
            (Event::Unanswered(Unread),   [Both,    InDoubt, Both,    Both,    Deleted, Stays,   Stays,   Stays]),
            (Event::Unanswered(Hidden),   [Both,    InDoubt, Both,    Both,    Deleted, Deleted, Deleted, Stays]),
            (Event::NotStoredLate,        [Deleted, Stays,   Deleted, Deleted, Deleted, Stays,   Stays,   Stays]),
            (Event::FailedAtProxy,        [Deleted, Deleted, Deleted, Deleted, Deleted, Stays,   Stays,   Stays]),
        ];
        for (event, fates) in table {
            for (ops, fate) in columns.into_iter().zip(fates) {
                for op in ops {
                    assert_eq!(Fate::of(*op, event), fate, "{op:?}, {event:?}");
                }
            }
        }
    }
}
