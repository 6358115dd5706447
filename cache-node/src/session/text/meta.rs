//! The meta commands (protocol.txt, "Meta Commands"). Reply flags follow the order of the request flags, and
//! the item state flags (Z, X, W) come last. Behaviour matches memcached 1.6.45, except for its bugs.

use bytes::BytesMut;
use protocol::encode::meta as encode;
use protocol::meta::{ArithMode, Code, Debug, Flags, KeyScratch, MetaKey, SetMode};
use protocol::{ArithVerb, Exptime, meta as asked};

use super::classic::failure_line;
use crate::execute::{self, Arith, Context, Delete, Lease, Outcome, Put, Status};
use crate::session::Next;
use crate::session::observe::{Action, report};
use crate::store::{Item, Read, Seconds};

/// Executes the meta get command `mg`.
pub(super) fn get(cx: &Context<'_>, request: &asked::Get<'_>, out: &mut BytesMut) -> Option<Next> {
    let mut scratch = KeyScratch::new();
    let returns_cas = request.flags.has(b'c') || request.cas_compare.is_some();
    let former_use = request.flags.opaque().and_then(former_use);
    let lease = Lease {
        key: request.key.decode(&mut scratch).as_bytes(),
        read: match (request.flags.has(b'u') || former_use.is_some(), returns_cas) {
            (false, false) => Read::Plain,
            (false, true) => Read::WithCas,
            (true, false) => Read::Peek,
            (true, true) => Read::PeekWithCas,
        },
        touch: request.touch,
        vivify: request
            .vivify
            .map(|vivify| made_with(request.flags, request.touch, vivify)),
        assign: request.cas_override,
        recache: request.recache,
        recache_after_touch: request
            .flags
            .iter()
            .find(|flag| matches!(flag.letter, b'T' | b'R'))
            .is_some_and(|first| first.letter == b'T'),
        flags: request.flags,
    };
    let before = out.len();
    let outcome = execute::lease(cx, &lease, |item, has_won| {
        hit(cx, out, request, Some(item), 0, has_won);
    });
    if let Some((turns, idle_seconds)) = former_use {
        let store = cx.store();
        store.take_over_use(store.lookup(lease.key), turns, idle_seconds, cx.at);
    }
    // A recording would take the routers' own reads for hits of clients.
    let has_replicas = || cx.node.config.is_member || cx.node.first_hits.was_asked();
    if cx.node.is_observed() && !(has_replicas() && lease.is_routers_own()) {
        report(cx, lease.key, || Action::Get, &outcome);
    }
    match outcome.status {
        // The `N` flag created the item on a miss. If the request also has `T`, the later of the two flags sets
        // the reported TTL.
        Status::Done if outcome.found.is_none() => hit(cx, out, request, None, outcome.cas, true),
        Status::Done => {}
        Status::NotFound if request.flags.quiet() => {}
        Status::NotFound => miss(request, out),
        // memcached replies with a miss if it cannot create the item. An error is more informative and also
        // grants no lease.
        failure => {
            cx.replies.truncate(out, before);
            out.extend_from_slice(failure_line(failure));
        }
    }
    None
}

/// Writes the reply to an `mg` miss.
pub(super) fn miss(request: &asked::Get<'_>, out: &mut BytesMut) {
    encode::begin_reply(out, Code::En);
    for flag in request.flags.iter() {
        match flag.letter {
            b'O' => encode::flag_bytes(out, b'O', flag.arg),
            b'k' => encode::flag_key(out, request.key),
            _ => {}
        }
    }
    encode::end(out);
}

/// Reads the opaque token `hearth.use.TURNS` or `hearth.use.TURNS.IDLE_SECONDS`. With it, a router passes the use of an item on
/// to its copy. Other servers take such an `mg` for an ordinary read, which protects the copy too.
fn former_use(token: &[u8]) -> Option<(u8, Option<u32>)> {
    let mut numbers = str::from_utf8(token.strip_prefix(b"hearth.use.")?)
        .ok()?
        .split('.');
    let turns = numbers.next()?.parse().ok()?;
    Some((turns, numbers.next().and_then(|seconds| seconds.parse().ok())))
}

/// Returns the exptime for an item that is created on a miss. If both the `T` and `N` flags are given, the
/// later one wins, because memcached executes flags in order.
fn made_with(flags: Flags<'_>, touch: Option<Exptime>, vivify: Exptime) -> Exptime {
    let order = flags.iter().filter_map(|flag| match flag.letter {
        b'T' => touch,
        b'N' => Some(vivify),
        _ => None,
    });
    order.last().unwrap_or(vivify)
}

/// Bytes reserved in the output buffer for a meta reply line with all its flags.
const LINE_ROOM: usize = 512;

/// Writes the reply to an `mg` hit. If the request created the item, `item` is `None` and `made_cas` is its
/// cas unique.
pub(super) fn hit(
    cx: &Context<'_>,
    out: &mut BytesMut,
    request: &asked::Get<'_>,
    item: Option<&Item<'_>>,
    made_cas: u64,
    has_won: bool,
) {
    let cas = || item.map_or(made_cas, Item::cas);
    let len = item.map_or(0, |item| item.value.len());
    let with_value = request.flags.has(b'v') && request.cas_compare.is_none_or(|unique| unique != cas());
    if with_value {
        // A value in pieces may stay in the store.
        let inline = item.and_then(|item| item.value.as_slice());
        out.reserve(inline.map_or(0, <[u8]>::len) + LINE_ROOM);
        encode::begin_value(out, len);
    } else {
        encode::begin_reply(out, Code::Hd);
    }
    let mut expires = item.and_then(|item| item.expires);
    for flag in request.flags.iter() {
        match flag.letter {
            b'T' => expires = request.touch.map_or(expires, |exptime| cx.expires(exptime)),
            // The `N` flag (create on a miss) sets the TTL only of a new item, not of an existing one.
            b'N' if item.is_none() => expires = request.vivify.map_or(expires, |exptime| cx.expires(exptime)),
            b's' => encode::flag_number(out, b's', len as u64),
            b't' => encode::flag_signed(out, b't', seconds_left(expires, cx.at)),
            b'c' => encode::flag_number(out, b'c', cas()),
            b'f' => encode::flag_number(out, b'f', item.map_or(0, |item| u64::from(item.flags))),
            b'l' => encode::flag_number(out, b'l', item.map_or(0, |item| idle(item, cx.at))),
            b'h' => encode::flag_number(out, b'h', item.map_or(0, |item| u64::from(item.fetched))),
            // A router asks for the use of an item that it copies without a key list.
            b'O' if flag.arg == b"hearth.turns"
                && let Some(turns) = item.and_then(Item::turns_left) =>
            {
                encode::flag_number(out, b'O', turns.into());
            }
            b'O' => encode::flag_bytes(out, b'O', flag.arg),
            b'k' => encode::flag_key(out, request.key),
            _ => {}
        }
    }
    for (letter, is_so) in [
        (b'Z', item.is_some_and(|item| item.win_sent)),
        (b'X', item.is_some_and(|item| item.stale)),
        (b'W', has_won),
    ] {
        if is_so {
            encode::flag(out, letter);
        }
    }
    encode::end(out);
    if with_value {
        if let Some(item) = item {
            cx.append_value(item, out);
        }
        encode::end(out);
    }
}

/// Executes the meta set command `ms`.
pub(super) fn set(cx: &mut Context<'_>, request: &asked::Set<'_>, out: &mut BytesMut) -> Option<Next> {
    let mut scratch = KeyScratch::new();
    let put = put_of(request, &mut scratch);
    let outcome = execute::put(cx, &put);
    report(cx, put.key, || Action::of_put(cx, &put), &outcome);
    reply_to_set(cx, request, &outcome, out);
    None
}

const fn extends(request: &asked::Set<'_>) -> bool {
    matches!(request.mode, SetMode::Append | SetMode::Prepend)
}

#[inline(always)]
pub(super) fn put_of<'a>(request: &'a asked::Set<'_>, scratch: &'a mut KeyScratch) -> Put<'a> {
    Put {
        key: request.key.decode(scratch).as_bytes(),
        mode: request.mode,
        flags: request.client_flags,
        exptime: request.exptime,
        data: request.data,
        compare: request.cas_compare,
        returns_cas: request.flags.has(b'c'),
        assign: request.cas_override,
        vivify: if extends(request) { request.vivify } else { None },
        invalidate: request.invalidate,
    }
}

#[inline(always)]
pub(super) fn reply_to_set(
    cx: &Context<'_>,
    request: &asked::Set<'_>,
    outcome: &Outcome,
    out: &mut BytesMut,
) {
    answer(
        out,
        outcome,
        request.key,
        request.flags,
        |out, letter| match letter {
            b'c' if outcome.status != Status::Done => encode::flag_number(out, b'c', 0),
            b'c' => {
                encode::flag_number(out, b'c', outcome.cas);
                if request.client_flags == protocol::CLAIM_FLAGS
                    && let Some(replaced) = outcome.found
                    && let Some(expires) = replaced.expires
                    && request.cas_compare.is_some()
                {
                    let at = cx.node.store.unix_seconds(expires);
                    encode::flag_number(out, protocol::REPLACED_EXPIRY_FLAG, at.0);
                }
            }
            b's' => {
                let before = match outcome.found {
                    Some(found) if extends(request) && outcome.status == Status::Done => found.len,
                    _ => 0,
                };
                encode::flag_number(out, b's', (before + cx.value_len(request.data)) as u64);
            }
            _ => {}
        },
    );
}

/// Executes the meta delete command `md`.
pub(super) fn delete(cx: &mut Context<'_>, request: &asked::Delete<'_>, out: &mut BytesMut) -> Option<Next> {
    let mut scratch = KeyScratch::new();
    let delete = delete_of(request, &mut scratch);
    let outcome = execute::delete(cx, &delete);
    // An item that is marked stale or emptied still exists, so report a change instead of a delete.
    let stays = request.invalidate || request.remove_value;
    let action = || {
        if stays {
            Action::Change
        } else {
            Action::Delete { command: "md" }
        }
    };
    report(cx, delete.key, action, &outcome);
    reply_to_delete(request, &outcome, out);
    None
}

pub(super) fn delete_of<'a>(request: &'a asked::Delete<'_>, scratch: &'a mut KeyScratch) -> Delete<'a> {
    Delete {
        is_silent: false,
        key: request.key.decode(scratch).as_bytes(),
        compare: request.cas_compare,
        invalidate: request.invalidate,
        remove_value: request.remove_value,
        exptime: request.exptime,
        flags: request.client_flags,
        assign: request.cas_override,
    }
}

pub(super) fn reply_to_delete(request: &asked::Delete<'_>, outcome: &Outcome, out: &mut BytesMut) {
    answer(out, outcome, request.key, request.flags, |_out, _letter| {});
}

/// Executes the meta arithmetic command `ma`.
pub(super) fn arith(cx: &mut Context<'_>, request: &asked::Arith<'_>, out: &mut BytesMut) -> Option<Next> {
    let mut scratch = KeyScratch::new();
    let arith = arith_of(request, &mut scratch);
    let (outcome, number) = execute::arith(cx, &arith);
    report(cx, arith.key, || Action::Change, &outcome);
    reply_to_arith(cx, request, (&outcome, number), out);
    None
}

pub(super) fn arith_of<'a>(request: &'a asked::Arith<'_>, scratch: &'a mut KeyScratch) -> Arith<'a> {
    let initial = request
        .vivify
        .map(|vivify| (request.initial, made_with(request.flags, request.exptime, vivify)));
    Arith {
        key: request.key.decode(scratch).as_bytes(),
        verb: match request.mode {
            ArithMode::Incr => ArithVerb::Incr,
            ArithMode::Decr => ArithVerb::Decr,
        },
        delta: request.delta,
        compare: request.cas_compare,
        initial,
        returns_cas: request.flags.has(b'c'),
        touch: request.exptime,
        assign: request.cas_override,
    }
}

pub(super) fn reply_to_arith(
    cx: &Context<'_>,
    request: &asked::Arith<'_>,
    (outcome, number): (&Outcome, u64),
    out: &mut BytesMut,
) {
    let mut digits = itoa::Buffer::new();
    let value = request.flags.has(b'v').then(|| digits.format(number).as_bytes());
    let mut expires = outcome.found.and_then(|found| found.expires);
    let at_sign = |exptime: Option<Exptime>| exptime.map(|exptime| cx.expires(exptime));
    answer_with(
        out,
        outcome,
        request.key,
        request.flags,
        value,
        |out, letter| match letter {
            // memcached returns only the key and the opaque token with `NF`, `NS` and `EX`.
            _ if outcome.status != Status::Done => {}
            b'T' => expires = at_sign(request.exptime).unwrap_or(expires),
            b'N' if outcome.found.is_none() => expires = at_sign(request.vivify).unwrap_or(expires),
            b't' => encode::flag_signed(out, b't', seconds_left(expires, cx.at)),
            b'c' => encode::flag_number(out, b'c', outcome.cas),
            _ => {}
        },
    );
}

/// Executes the meta debug command `me`, which returns an item's metadata in human-readable form.
pub(super) fn debug(cx: &Context<'_>, request: &Debug<'_>, out: &mut BytesMut) -> Option<Next> {
    let mut scratch = KeyScratch::new();
    let lookup = cx.store().lookup(request.key.decode(&mut scratch).as_bytes());
    let answered = cx.read(lookup, Read::PeekWithCas, |item| {
        let Some(item) = item else {
            out.extend_from_slice(b"EN\r\n");
            return;
        };
        encode::begin_reply(out, Code::Me);
        out.extend_from_slice(b" ");
        out.extend_from_slice(request.key.wire());
        out.extend_from_slice(b" exp=");
        protocol::encode::signed(out, seconds_left(item.expires, cx.at));
        out.extend_from_slice(b" la=");
        protocol::encode::number(out, idle(&item, cx.at));
        out.extend_from_slice(b" cas=");
        protocol::encode::number(out, item.cas());
        out.extend_from_slice(if item.fetched { b" fetch=yes" } else { b" fetch=no" });
        // Hearth has no slab classes, but tools expect the `cls` field.
        out.extend_from_slice(b" cls=1 size=");
        protocol::encode::number(out, u64::from(item.size_bytes()));
        encode::end(out);
    });
    cx.counters.cmd_meta.add(u64::from(answered.is_ok()));
    None
}

/// Returns the remaining TTL in seconds, or -1 if the item never expires.
fn seconds_left(expires: Option<Seconds>, at: Seconds) -> i64 {
    expires.map_or(-1, |expires| i64::from(expires.0.saturating_sub(at.0)))
}

/// Seconds since the item was last read or written.
fn idle(item: &Item<'_>, at: Seconds) -> u64 {
    u64::from(at.0.saturating_sub(item.last_access.0))
}

/// Writes the reply to a meta write command. `add_flag` appends the command-specific flags.
fn answer(
    out: &mut BytesMut,
    outcome: &Outcome,
    key: MetaKey<'_>,
    flags: Flags<'_>,
    add_flag: impl FnMut(&mut BytesMut, u8),
) {
    answer_with(out, outcome, key, flags, None, add_flag);
}

/// Like `answer`, but includes `value` on success.
fn answer_with(
    out: &mut BytesMut,
    outcome: &Outcome,
    key: MetaKey<'_>,
    flags: Flags<'_>,
    value: Option<&[u8]>,
    mut add_flag: impl FnMut(&mut BytesMut, u8),
) {
    let code = match outcome.status {
        Status::Done if flags.quiet() => return,
        Status::Done => Code::Hd,
        Status::NotFound => Code::Nf,
        Status::Exists => Code::Ex,
        Status::NotStored => Code::Ns,
        failure => return out.extend_from_slice(failure_line(failure)),
    };
    let value = if code == Code::Hd { value } else { None };
    match value {
        Some(value) => encode::begin_value(out, value.len()),
        None => encode::begin_reply(out, code),
    }
    for flag in flags.iter() {
        match flag.letter {
            b'O' => encode::flag_bytes(out, b'O', flag.arg),
            b'k' => encode::flag_key(out, key),
            letter => add_flag(out, letter),
        }
    }
    match value {
        Some(value) => encode::end_with_data(out, value),
        None => encode::end(out),
    }
}
