//! The steps of a staged write. `prepare` decides a command as usual, but changes nothing that a client can see. The
//! write counts in the statistics at its commit.
//!
//! Routers take the same lease on the leader path. It is taken before the stage, and released
//! after it, so no write on that path meets a stage that is still running.

use std::time::Duration;

use protocol::meta::SetMode;
use protocol::stage::LEASE_MIN;
use protocol::token::Token;
use protocol::{CLAIM_FLAGS, Exptime};

use super::arith::{self, Arith, DIGITS_MAX};
use super::delete::{self, Delete};
use super::put::{self, Put};
use super::{Context, Found, Outcome, Status, get};
use crate::staged_command::StagedCommand;
use crate::store::{Adoption, Change, Item, Needs, Patch, Read, Ticket, Unstaged};

/// A command that can be staged.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Write<'a> {
    Put(Put<'a>),
    Arith(Arith<'a>),
    Delete {
        key: &'a [u8],
        name: &'static str,
    },
    Touch {
        key: &'a [u8],
        exptime: Exptime,
        is_get: bool,
        returns_cas: bool,
        needs: Needs,
    },
}

/// A write that has been staged.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Staged {
    /// What the command will have done after the commit.
    pub(crate) outcome: Outcome,
    /// The result of an `incr` or `decr`.
    pub(crate) number: u64,
    /// The TTL of a plain `set`, with its jitter.
    pub(crate) ttl: Option<u32>,
}

/// The lease of a key, and the write that wants or has it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyLease<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) id: u64,
}

impl KeyLease<'_> {
    fn release(self, cx: &Context<'_>) {
        cx.store().release_lease(cx.store().lookup(self.name), self.id);
    }
}

/// The cas unique of the lease with this name, if it is taken.
fn holder(cx: &Context<'_>, name: &[u8]) -> Option<u64> {
    let store = cx.store();
    store.get(store.lookup(name), cx.at, Read::Peek, |item| Some(item?.cas()))
}

/// Takes the lease with this name, and breaks an idle token below `floor`.
pub(crate) fn take(cx: &Context<'_>, name: &[u8], token: Token, floor: u64) -> Result<(), Unstaged> {
    let store = cx.store();
    Ok(store.take_lease(store.lookup(name), cx.at, token, floor)?)
}

/// Takes the lease and stages the write, or does neither. `visit` gets the item of a touch.
pub(crate) fn prepare(
    cx: &mut Context<'_>,
    (name, token): (&[u8], Token),
    write: &Write<'_>,
    visit: impl FnOnce(&Context<'_>, &Item<'_>),
) -> Result<Staged, Unstaged> {
    if !cx.node.takes_stages() {
        return Err(Unstaged::Declined);
    }
    take(cx, name, token, 0)?;
    let lease = KeyLease { name, id: token.id };
    let staged = stage(cx, lease.id, write, visit);
    if staged.is_err() {
        lease.release(cx);
    }
    staged
}

fn stage(
    cx: &mut Context<'_>,
    id: u64,
    write: &Write<'_>,
    visit: impl FnOnce(&Context<'_>, &Item<'_>),
) -> Result<Staged, Unstaged> {
    let node = cx.node;
    let store = &node.store;
    let ticket = |command, returns_cas| Ticket {
        id,
        since: node.precise_time(),
        command,
        returns_cas,
    };
    let mut ttl = None;
    let staged = match *write {
        Write::Put(request) => {
            let expires = put::expiry(cx, &request);
            if request.is_unconditional() {
                ttl = expires.map(|expires| expires.0.saturating_sub(cx.at.0));
            }
            let command = StagedCommand::Put {
                mode: request.mode,
                is_cas: request.compare.is_some(),
                exptime: request.exptime,
                len: request.data.len(),
            };
            let needs = if request.extends() {
                Needs::Value
            } else {
                Needs::Nothing
            };
            let terms = (ticket(command, request.returns_cas), needs);
            store.stage(store.lookup(request.key), cx.at, terms, |item| {
                let (change, status) = put::decide(&request, expires, item.as_ref());
                let found = item.as_ref().map(Found::of);
                (
                    change,
                    (
                        Outcome {
                            status,
                            found,
                            cas: 0,
                        },
                        0,
                    ),
                )
            })
        }
        Write::Arith(request) => {
            let command = StagedCommand::Arith {
                verb: request.verb,
                touches: request.touch.is_some(),
            };
            let terms = (ticket(command, request.returns_cas), Needs::Value);
            let mut text = [b' '; DIGITS_MAX];
            let room = &mut text;
            let staged = store.stage(store.lookup(request.key), cx.at, terms, |item| {
                arith::decide(cx, &request, item, room)
            });
            // The leader path words the error for a value that is no number.
            staged.map_err(|why| {
                if why == Unstaged::Refused {
                    Unstaged::Declined
                } else {
                    why
                }
            })
        }
        Write::Delete { key, name } => {
            let terms = (ticket(StagedCommand::Delete { name }, false), Needs::Nothing);
            store.stage(store.lookup(key), cx.at, terms, |item| {
                (
                    Change::Delete,
                    (Outcome::of_read(item.as_ref().map(Found::of)), 0),
                )
            })
        }
        Write::Touch {
            key,
            exptime,
            is_get,
            returns_cas,
            needs,
        } => {
            let terms = (
                ticket(StagedCommand::Touch { exptime, is_get }, returns_cas),
                needs,
            );
            let patch = Patch {
                expires: Some(cx.expires(exptime)),
                ..Patch::default()
            };
            store.stage(store.lookup(key), cx.at, terms, |item| {
                let outcome = Outcome::of_read(item.as_ref().map(Found::of));
                let Some(item) = item else {
                    return (Change::Keep, (outcome, 0));
                };
                visit(cx, &item);
                (Change::Patch(patch), (outcome, 0))
            })
        }
    }?;
    let (outcome, number) = staged.result;
    Ok(Staged {
        outcome: Outcome {
            cas: staged.cas,
            ..outcome
        },
        number,
        ttl,
    })
}

/// Applies the stage and counts its command. Returns `None` if the key has no such stage.
pub(crate) fn commit(
    cx: &Context<'_>,
    lease: KeyLease<'_>,
    key: &[u8],
    ttl: Option<u32>,
) -> Option<(StagedCommand, Outcome)> {
    let lookup = cx.store().lookup(key);
    let committed = cx.store().commit(lookup, cx.at, lease.id, ttl);
    lease.release(cx);
    let committed = committed?;
    // The item may have been evicted since the command has found it.
    let (len, expires) = committed.replaced.unwrap_or_default();
    let mut outcome = Outcome::of_read(committed.had_item.then_some(Found { len, expires }));
    if committed.has_item {
        outcome.status = Status::Done;
    }
    match committed.command {
        StagedCommand::Put {
            mode,
            is_cas,
            exptime,
            ..
        } => {
            if !committed.has_item && !is_cas {
                outcome.status = Status::NotStored;
            }
            let request = Put {
                key,
                mode,
                exptime,
                compare: is_cas.then_some(lease.id),
                ..Put::default()
            };
            put::count(cx, lookup, &request, committed.expires, &outcome);
        }
        StagedCommand::Arith { verb, touches } => {
            if committed.has_item && (touches || !committed.had_item) {
                cx.stored(key, committed.expires);
            }
            arith::count(cx, verb, &outcome);
        }
        StagedCommand::Delete { .. } => {
            let request = Delete {
                key,
                ..Delete::default()
            };
            delete::count(cx, lookup, &request, &outcome);
        }
        StagedCommand::Touch { exptime, .. } => {
            cx.counters.cmd_touch.add(1);
            get::count_touch(cx, key, (exptime, committed.expires), &outcome);
        }
    }
    Some((committed.command, outcome))
}

/// Drops the stage, and releases the lease. Returns false if a recovery has adopted the stage.
pub(crate) fn abort(cx: &Context<'_>, lease: KeyLease<'_>, key: &[u8]) -> bool {
    let is_undone = cx.store().abort(cx.store().lookup(key), lease.id);
    lease.release(cx);
    is_undone
}

/// Gives the key's stage the id `new_id`, if the router still has the lease.
pub(crate) fn adopt(cx: &Context<'_>, lease: KeyLease<'_>, key: &[u8], new_id: u64) -> Adoption {
    let store = cx.store();
    let in_use = store.use_lease(lease.name, cx.at, lease.id);
    if in_use.is_none() && holder(cx, lease.name) != Some(lease.id) {
        return Adoption::Occupied;
    }
    store.adopt(store.lookup(key), cx.at, new_id, cx.node.precise_time())
}

/// Whether a stage that was prepared at this time has lost its lease, and can be adopted.
pub(crate) fn is_abandoned(cx: &Context<'_>, lease: &[u8], since: Duration) -> bool {
    since + LEASE_MIN <= cx.node.precise_time() && holder(cx, lease).is_none()
}

/// Whether a store can be staged. The others create placeholders or stale items, or choose their cas unique.
pub(crate) fn is_plain(request: &Put<'_>) -> bool {
    let has_other_condition =
        request.compare.is_some() && !matches!(request.mode, SetMode::Set | SetMode::Replace);
    request.flags != CLAIM_FLAGS
        && request.assign.is_none()
        && request.vivify.is_none()
        && !request.invalidate
        && !has_other_condition
}
