//! The [steps](Step) of a staged write. Each carries a client's command or its key, and most answers carry a reply.

use bytes::BytesMut;
use protocol::encode::response as reply;
use protocol::meta::{self as asked, KeyScratch};
use protocol::stage::{Answer, LEASE_TTL, StagedItem, Step};
use protocol::token::Token;
use protocol::{CLAIM_FLAGS, Exptime, Request};
use smallvec::SmallVec;

use super::classic::{arith_of, put_of, status_line};
use super::{meta, retrieve};
use crate::execute::stage::{self, KeyLease, Staged, Write};
use crate::execute::{Context, Outcome, Put, Status};
use crate::session::observe::{Action, report};
use crate::staged_command::StagedCommand;
use crate::store::{Adoption, Item, Needs, Read, Sight, Unstaged};

/// Executes the step that `request` carries.
pub(super) fn answer(cx: &mut Context<'_>, request: &asked::Set<'_>, out: &mut BytesMut) {
    let name = request.key.wire();
    let lease = |id| KeyLease { name, id };
    match Step::decode(request.data) {
        Some(Step::Prepare { token, command }) => {
            // The answer begins with the length of the reply, so that is written first, and moved.
            let start = out.len();
            let staged = match protocol::request(command) {
                Some(command) => prepare(cx, (name, token), &command, out),
                None => Err(Unstaged::Declined),
            };
            let reply = SmallVec::<[u8; 64]>::from_slice(&out[start..]);
            out.truncate(start);
            let answer = match staged {
                Ok(staged) => Answer::Staged {
                    had_item: staged.outcome.found.is_some(),
                    ttl: staged.ttl,
                    reply: &reply,
                },
                Err(unstaged) => refusal(unstaged),
            };
            answer.encode(out);
        }
        Some(Step::Take { token, floor }) => match stage::take(cx, name, token, floor) {
            Ok(()) => {
                report_lease(cx, name);
                Answer::Taken.encode(out);
            }
            Err(untaken) => refusal(untaken).encode(out),
        },
        Some(Step::Commit { id, ttl, key }) => {
            if let Some((command, outcome)) = stage::commit(cx, lease(id), key, ttl) {
                report(cx, key, || action_of(cx, command), &outcome);
            }
            Answer::Ended.encode(out);
        }
        Some(Step::Abort { id, key }) if stage::abort(cx, lease(id), key) => Answer::Ended.encode(out),
        Some(Step::Abort { .. }) => Answer::Lost.encode(out),
        Some(Step::Adopt { id, lease: cas, key }) => adopt(cx, lease(cas), key, id, out),
        Some(Step::Read { seen, command }) => match protocol::request(command) {
            Some(command) => read(cx, name, seen, &command, out),
            None => Answer::Declined.encode(out),
        },
        None => Answer::Declined.encode(out),
    }
}

/// Reports a granted lease to `watch` clients as an `add`, which is how a router takes one on memcached. `hearth record`
/// needs that event to separate the router's requests for the key from those of clients.
fn report_lease(cx: &Context<'_>, name: &[u8]) {
    let add = || Action::Store {
        command: "add",
        exptime: Exptime(LEASE_TTL.as_secs().cast_signed()),
        len: 0,
    };
    let stored = Outcome {
        status: Status::Done,
        found: None,
        cas: 0,
    };
    report(cx, name, add, &stored);
}

const fn refusal(unstaged: Unstaged) -> Answer<'static> {
    match unstaged {
        Unstaged::Busy => Answer::Busy,
        Unstaged::Refused => Answer::Refused,
        Unstaged::Declined => Answer::Declined,
        Unstaged::Floor(floor) => Answer::Floor(floor),
    }
}

/// Stages a command, and writes the reply that it has after the commit.
fn prepare(
    cx: &mut Context<'_>,
    lease: (&[u8], Token),
    command: &Request<'_>,
    out: &mut BytesMut,
) -> Result<Staged, Unstaged> {
    let mut scratch = KeyScratch::new();
    let write = write_of(command, &mut scratch).ok_or(Unstaged::Declined)?;
    let staged = stage::prepare(cx, lease, &write, |cx, item| write_hit(cx, command, item, out))?;
    let Staged { outcome, number, .. } = &staged;
    let is_done = outcome.status == Status::Done;
    match command {
        Request::Store(_) => out.extend_from_slice(status_line(outcome.status, reply::STORED)),
        Request::Delete(_) => out.extend_from_slice(status_line(outcome.status, reply::DELETED)),
        Request::Touch(_) => out.extend_from_slice(status_line(outcome.status, reply::TOUCHED)),
        Request::Arith(_) if is_done => reply::number(out, *number),
        Request::Arith(_) => out.extend_from_slice(reply::NOT_FOUND),
        Request::MetaSet(set) => meta::reply_to_set(cx, set, outcome, out),
        Request::MetaDelete(delete) => meta::reply_to_delete(delete, outcome, out),
        Request::MetaArith(arith) => meta::reply_to_arith(cx, arith, (outcome, *number), out),
        _get if is_done => {}
        _get => write_miss(command, out),
    }
    Ok(staged)
}

/// The write that a command makes, unless it needs the leader path.
fn write_of<'a>(command: &'a Request<'_>, scratch: &'a mut KeyScratch) -> Option<Write<'a>> {
    let write = match command {
        Request::Store(store) => Write::Put(put_of(store)),
        Request::MetaSet(set) => Write::Put(meta::put_of(set, scratch)),
        Request::Arith(arith) => Write::Arith(arith_of(arith)),
        Request::MetaArith(arith) => Write::Arith(meta::arith_of(arith, scratch)),
        Request::Delete(delete) => Write::Delete {
            key: delete.key.as_bytes(),
            name: "delete",
        },
        Request::MetaDelete(delete) if meta::delete_of(delete, &mut KeyScratch::new()).is_plain() => {
            Write::Delete {
                key: delete.key.decode(scratch).as_bytes(),
                name: "md",
            }
        }
        Request::Touch(touch) => Write::Touch {
            key: touch.key.as_bytes(),
            exptime: touch.exptime,
            is_get: false,
            returns_cas: false,
            needs: Needs::Item,
        },
        Request::Get(get) if get.keys.len() == 1 => Write::Touch {
            key: get.keys.first().as_bytes(),
            exptime: get.touch?,
            is_get: true,
            returns_cas: get.with_cas,
            needs: Needs::Value,
        },
        Request::MetaGet(get) if is_plain_get(get) && !get.flags.has(b'u') => Write::Touch {
            key: get.key.decode(scratch).as_bytes(),
            exptime: get.touch?,
            is_get: true,
            returns_cas: returns_cas(get),
            needs: if get.flags.has(b'v') {
                Needs::Value
            } else {
                Needs::Item
            },
        },
        _ => return None,
    };
    let is_plain = match &write {
        Write::Put(put) => stage::is_plain(put),
        Write::Arith(arith) => arith.compare.is_none() && arith.assign.is_none(),
        Write::Delete { .. } | Write::Touch { .. } => true,
    };
    is_plain.then_some(write)
}

/// Whether an `mg` neither creates an item nor wins the right to refill one.
const fn is_plain_get(get: &asked::Get<'_>) -> bool {
    get.vivify.is_none() && get.recache.is_none()
}

fn returns_cas(get: &asked::Get<'_>) -> bool {
    get.flags.has(b'c') || get.cas_compare.is_some()
}

/// Writes the reply of a get that has found `item`, whose value is in one slice if the get returns it. Other commands write nothing.
fn write_hit(cx: &Context<'_>, command: &Request<'_>, item: &Item<'_>, out: &mut BytesMut) {
    match command {
        Request::Get(get) => {
            retrieve::value(cx, out, get.keys.first().as_bytes(), item, get.with_cas);
            out.extend_from_slice(reply::END);
        }
        Request::MetaGet(get) => meta::hit(cx, out, get, Some(item), 0, false),
        _ => {}
    }
}

fn write_miss(command: &Request<'_>, out: &mut BytesMut) {
    match command {
        Request::MetaGet(get) => meta::miss(get, out),
        _ => out.extend_from_slice(reply::END),
    }
}

fn action_of(cx: &Context<'_>, command: StagedCommand) -> Action {
    match command {
        StagedCommand::Put {
            mode,
            is_cas,
            exptime,
            len,
        } => {
            let put = Put {
                mode,
                exptime,
                compare: is_cas.then_some(0),
                ..Put::default()
            };
            Action::of_put(cx, &put).with_len(len)
        }
        StagedCommand::Delete { name } => Action::Delete { command: name },
        StagedCommand::Touch { is_get: true, .. } => Action::Get,
        StagedCommand::Touch { .. } | StagedCommand::Arith { .. } => Action::Change,
    }
}

fn adopt(cx: &Context<'_>, lease: KeyLease<'_>, key: &[u8], id: u64, out: &mut BytesMut) {
    match stage::adopt(cx, lease, key, id) {
        Adoption::Stage {
            age,
            had_item,
            outcome,
        } => {
            let item = outcome.as_ref().map(|outcome| StagedItem {
                flags: outcome.flags,
                ttl: outcome.expires.map(|expires| expires.0.saturating_sub(cx.at.0)),
                data: &outcome.data,
            });
            Answer::Adopted { age, had_item, item }.encode(out);
        }
        Adoption::Empty => Answer::Empty.encode(out),
        Adoption::Occupied => Answer::Busy.encode(out),
    }
}

/// Runs a get that has met a placeholder before. The server has counted it then.
fn read(cx: &Context<'_>, lease: &[u8], seen: Option<u64>, command: &Request<'_>, out: &mut BytesMut) {
    let mut scratch = KeyScratch::new();
    let (key, is_use, with_cas) = match command {
        Request::Get(get) if get.keys.len() == 1 && get.touch.is_none() => {
            (get.keys.first().as_bytes(), true, get.with_cas)
        }
        Request::MetaGet(get) if get.touch.is_none() => {
            let key = get.key.decode(&mut scratch).as_bytes();
            (key, !get.flags.has(b'u'), returns_cas(get))
        }
        _ => return Answer::Declined.encode(out),
    };
    let read = match (is_use, with_cas) {
        (true, false) => Read::Plain,
        (true, true) => Read::WithCas,
        (false, false) => Read::Peek,
        (false, true) => Read::PeekWithCas,
    };
    let may_win = matches!(command, Request::MetaGet(get) if !is_plain_get(get));
    let reply_for = |item: Option<Item<'_>>| {
        let mut reply = BytesMut::new();
        match item {
            Some(item) => {
                if is_use {
                    cx.note_hit(key, &item);
                }
                write_hit(cx, command, &item, &mut reply);
            }
            None => write_miss(command, &mut reply),
        }
        reply
    };
    let store = cx.store();
    let hidden = store.read_past_stage(store.lookup(key), cx.at, (read, seen), |sight| {
        match sight {
            Sight::Hidden { id, since } => return Some((id, since)),
            Sight::Visible(Some(item)) if item.flags == CLAIM_FLAGS && item.value.is_empty() => {
                Answer::Placeholder.encode(out);
            }
            Sight::Visible(_) if may_win => Answer::Declined.encode(out),
            Sight::Visible(item) => Answer::Visible(&reply_for(item)).encode(out),
            Sight::Beneath(item) => Answer::Beneath(&reply_for(item)).encode(out),
            Sight::Unusual => Answer::Declined.encode(out),
        }
        None
    });
    if let Some((id, since)) = hidden {
        let is_abandoned = stage::is_abandoned(cx, lease, since);
        Answer::Hidden { id, is_abandoned }.encode(out);
    }
}
