//! Sends a multiget as one `get` per server, whatever the order of the keys.
//!
//! A multiget that exceeds its client's share is sent in [portions](crate::worker::sessions::portion), each after
//! the client has read the previous one. It then does not block other clients' requests to those servers, and
//! the router buffers only one portion.

use std::rc::Rc;

use bytes::BufMut;
use invalidation::own_items::is_own_name;
use protocol::{Get, Key, encode};

use super::{admin_gets, screening};
use crate::upstream::connection::OpenLine;
use crate::upstream::{PendingRequest, ServerConnection};
use crate::wire::ids::{Attempt, CallId, ClientId, MultigetId, ReplyTo, ServerId, Watcher};
use crate::wire::request::{Op, ReplyFormat, RequestRef, one_key, retrieval_op};
use crate::worker::Core;
use crate::worker::sessions::Multiget;
use crate::worker::sessions::flight::Room;
use crate::worker::sessions::multiget_keys::{Batch, Earlier, Rest};
use crate::worker::sessions::portion::{Fill, LATER_KEYS_MAX, Portion, UNSEEN_VALUE_BYTES, share_keys};
use crate::worker::sessions::typical_size::TypicalSize;

/// A line of a portion has at most this many keys. The router buffers the whole reply to a line before it can
/// drop any value.
const PORTION_LINE_KEYS_MAX: usize = 16;
/// Large values are requested ahead only while the clients hold less than their memory limit divided by this
/// number.
const AHEAD_MEMORY_PART: u64 = 4;
/// Maximum line length for `gat` and `gats`. memcached closes the connection on a longer line, which it
/// allows only for `get` and `gets`.
const TOUCH_LINE_LEN_BYTES: usize = 2048;
/// Bytes to reserve on a `gat` line for the command, the exptime and one more key.
const TOUCH_LINE_ROOM_BYTES: usize = "gats -9223372036854775808 \r\n".len() + Key::MAX_LEN + 1;

/// Starts handling a client's get of several keys.
pub(crate) fn multiget(core: &mut Core, id: ClientId, get: &Get<'_>, cost: usize) {
    let client = core.sessions.clients.get(id);
    if get.touch.is_none() && client.is_none_or(|client| client.hung_up) {
        return;
    }
    let value = usual_value(core, id);
    let expected = share_bytes(value, get.keys.len());
    let is_its_turn = core.sessions.flight.takes(expected);
    if is_its_turn && get.keys.len() <= share_keys(value) {
        return ask_for_all(core, id, get, (cost, expected), None);
    }
    if let Some(client) = core.sessions.clients.get_mut(id) {
        client.rest = Some(Rest {
            with_cas: get.with_cas,
            touch: get.touch,
            keys: get.keys.into(),
            earlier: None,
            asked: None,
        });
    }
    go_on(core, id);
}

/// Sends the next portion of a client's large multiget. If too many large replies are in flight, the client
/// is queued instead.
pub(crate) fn go_on(core: &mut Core, id: ClientId) {
    let value = usual_value(core, id);
    let Some(client) = core.sessions.clients.get_mut(id) else {
        return;
    };
    client.shrink_output();
    let Some(rest) = client.rest.take() else {
        return;
    };
    let expected = share_bytes(value, rest.keys.as_keys().len());
    if !core.sessions.flight.takes(expected) {
        client.rest = Some(rest);
        client.awaits_turn = true;
        return core.sessions.flight.wait(id, expected);
    }
    ask_for_rest(core, id, rest, value);
}

/// Estimates the size of the values that a client will get, from its earlier values or else from those of
/// other clients.
pub(super) fn usual_value(core: &Core, id: ClientId) -> TypicalSize {
    let others = core.sessions.usual_value.at_least(UNSEEN_VALUE_BYTES);
    let client = core.sessions.clients.get(id);
    client.map_or(others, |client| client.value.or(others))
}

/// The expected size of the values in a client's share of `keys` keys.
fn share_bytes(value: TypicalSize, keys: usize) -> usize {
    value.times(keys.min(share_keys(value)))
}

/// Requests the keys that a multiget has left, or the next portion of them.
fn ask_for_rest(core: &mut Core, client: ClientId, rest: Rest, value: TypicalSize) {
    let get = Get {
        with_cas: rest.with_cas,
        touch: rest.touch,
        keys: rest.keys.as_keys(),
    };
    let expected = share_bytes(value, get.keys.len());
    if get.keys.len() <= share_keys(value) {
        return ask_for_all(core, client, &get, (0, expected), rest.earlier);
    }
    let own_value = core
        .sessions
        .clients
        .get(client)
        .map_or(value, |client| client.value);
    let previous_bytes = rest.earlier.map(|earlier| earlier.key_bytes);
    let mut portion = Portion::new(own_value, previous_bytes, room(core, &rest));
    let op = retrieval_op(get.with_cas, get.touch.is_some());
    let Some(opened @ Opened { id, .. }) = open(core, client, op, 0) else {
        return;
    };
    if let Some(retrieval) = core.sessions.multigets.get_mut(id) {
        retrieval.earlier = rest.earlier;
        retrieval.line_keys_max = PORTION_LINE_KEYS_MAX;
    }
    let held = core.calls.worker.misses_held.get();
    let (keys, _) = get.keys.split(LATER_KEYS_MAX);
    route(core, opened, &Get { keys, ..get }, |core| {
        let Some(retrieval) = core.sessions.multigets.get_mut(id) else {
            return Fill::Full;
        };
        // A route handle may send the key later, so that its pool is not known.
        let fill = portion.add(retrieval.server_value_bytes.take().unwrap_or(value.len_bytes()));
        // A near cache answers at once.
        match retrieval.len_bytes() < portion.kept_max_bytes() {
            true => fill,
            false => Fill::Full,
        }
    });
    count_keys(core, op, portion.keys(), rest.earlier);
    let Some(retrieval) = core.sessions.multigets.get_mut(id) else {
        return;
    };
    retrieval.continues = portion.keys() < get.keys.len();
    if rest.only_reads() {
        retrieval.kept_max_bytes = portion.kept_max_bytes();
    }
    // The keys of a server that is down may already wait for the miss limiter.
    if core.calls.worker.misses_held.get() == held {
        retrieval.expected = core.sessions.flight.begin(expected);
        retrieval.ahead = core.sessions.flight.begin_ahead(portion.ahead_bytes());
    }
    if let Some(client) = core.sessions.clients.get_mut(client) {
        let asked = Some((id, portion));
        client.rest = Some(Rest { asked, ..rest });
    }
    close(core, id);
}

/// Returns how much the next portion may request ahead.
fn room(core: &Core, rest: &Rest) -> Room {
    // A `gat` cannot be repeated for a dropped value, because it may have made the item expire.
    if !rest.only_reads() {
        return Room::NONE;
    }
    let held = core.sessions.counters.client_memory.get();
    let free = (core.settings.client_memory / AHEAD_MEMORY_PART).saturating_sub(held);
    core.sessions
        .flight
        .room(usize::try_from(free).unwrap_or(usize::MAX))
}

/// Counts the keys of a portion as requests, except those that an earlier portion has counted.
fn count_keys(core: &Core, op: Op, keys: usize, earlier: Option<Earlier>) {
    let new = keys.saturating_sub(earlier.map_or(0, |earlier| earlier.repeated_keys));
    core.sessions.counters.requests.count(op, new as u64);
}

/// Requests a whole multiget, or its last keys, within the client's share. The client's next request may follow
/// at once. `cost` is the length of the request, and `expected` that of its values, in bytes.
fn ask_for_all(
    core: &mut Core,
    client: ClientId,
    get: &Get<'_>,
    (cost, expected): (usize, usize),
    earlier: Option<Earlier>,
) {
    let op = retrieval_op(get.with_cas, get.touch.is_some());
    let Some(opened) = open(core, client, op, cost) else {
        return;
    };
    let Opened { id, seq, .. } = opened;
    if let Some(retrieval) = core.sessions.multigets.get_mut(id) {
        retrieval.earlier = earlier;
    }
    let held = core.calls.worker.misses_held.get();
    count_keys(core, op, get.keys.len(), earlier);
    route(core, opened, get, |_| Fill::Open);
    let Some(retrieval) = core.sessions.multigets.get_mut(id) else {
        return;
    };
    // The keys of a server that is down may already wait for the miss limiter.
    if core.calls.worker.misses_held.get() == held {
        retrieval.expected = core.sessions.flight.begin(expected);
    }
    let watcher = core.calls.worker.watching(retrieval.watcher);
    let is_held_back = watcher.is_some_and(|watcher| watcher.holds_back());
    if let [only] = *core.lines
        && !is_held_back
        && earlier.is_none()
        && retrieval.expected == 0
        && retrieval.is_one_line()
        && let Some(line) = core.servers.get(only).and_then(|upstream| upstream.open_line)
        && line.attempt == Attempt::NONE
    {
        core.lines.clear();
        core.end_line(only, ReplyTo::Client { id: client, seq });
        if let Some(retrieval) = core.sessions.multigets.remove(id) {
            core.sessions.spare_multigets.push(retrieval);
        }
        return;
    }
    close(core, id);
}

/// A multiget to which keys can still be added.
#[derive(Debug, Clone, Copy)]
pub(super) struct Opened {
    pub id: MultigetId,
    client: ClientId,
    seq: u32,
    /// Whether an earlier get of the client may still be open.
    may_wait: bool,
    /// The hash of the requesting client's [address](super::Client::from).
    from: u64,
}

/// Creates an empty multi-get for a client and reserves its reply slot. Keys are added later.
pub(super) fn open(core: &mut Core, client: ClientId, op: Op, cost: usize) -> Option<Opened> {
    let session = core.sessions.clients.get_mut(client)?;
    let (seq, from) = (session.queue.reserve_reply_slot(cost), session.from);
    let may_wait = session.gets.begin_request(Some(seq), &session.queue);
    let retrieval = match core.sessions.spare_multigets.pop() {
        Some(mut retrieval) => {
            retrieval.renew(client, seq, op);
            retrieval
        }
        None => Multiget::new(client, seq, op),
    };
    let id = core.sessions.multigets.insert_with(|_| retrieval);
    Some(Opened {
        id,
        client,
        seq,
        may_wait,
        from,
    })
}

/// Counts and routes all keys of `get`.
pub(super) fn ask(core: &mut Core, opened: Opened, get: &Get<'_>) {
    let op = retrieval_op(get.with_cas, get.touch.is_some());
    count_keys(core, op, get.keys.len(), None);
    route(core, opened, get, |_| Fill::Open);
}

/// Routes the keys of a multiget until `after_key` finds it full. Keys for the same server are appended to one
/// unfinished `get` line.
fn route(
    core: &mut Core,
    Opened {
        id,
        client,
        seq,
        from,
        may_wait,
    }: Opened,
    get: &Get<'_>,
    mut after_key: impl FnMut(&mut Core) -> Fill,
) {
    let op = retrieval_op(get.with_cas, get.touch.is_some());
    let root = Rc::clone(&core.root);
    core.batch = Some(Batch {
        id,
        op,
        touch: get.touch,
        key: 0,
    });
    let has_nul = screening::has_nul(get.keys.as_wire());
    for key in get.keys {
        let Some(number) = core.sessions.multigets.get_mut(id).map(Multiget::key) else {
            break;
        };
        if let Some(batch) = &mut core.batch {
            batch.key = number;
        }
        let bytes = key.as_bytes();
        if admin_gets::is_question(bytes) {
            let block = admin_gets::block(core, bytes, get.with_cas);
            if let Some(retrieval) = core.sessions.multigets.get_mut(id) {
                retrieval.answered_one(number, &block);
            }
        } else if is_own_name(bytes) || has_nul && screening::has_nul(bytes) {
            if let Some(retrieval) = core.sessions.multigets.get_mut(id) {
                retrieval.answered_one(number, &[]);
            }
        } else {
            if core.calls.worker.hot_keys.seen(bytes) {
                core.sessions
                    .sample(ReplyTo::Key { id, key: number }, op, bytes, 0);
            }
            if get.touch.is_some() || !core.sessions.tally.follower.lets_get_pass() {
                let to = ReplyTo::Key { id, key: number };
                core.sessions.look_at(to, &one_key(get, key), bytes, core.now);
            }
            let single = one_key(get, key);
            let request = RequestRef::new(&single, bytes, from);
            let to = ReplyTo::Key { id, key: number };
            core.route_in_order((client, Some(seq), may_wait), &root, &request, (to, false));
        }
        if after_key(core) == Fill::Full {
            break;
        }
    }
    core.batch = None;
}

/// Closes a multiget to new keys and completes its unfinished request lines.
pub(super) fn close(core: &mut Core, id: MultigetId) {
    if let Some(retrieval) = core.sessions.multigets.get_mut(id) {
        retrieval.close();
    }
    while let Some(server) = core.lines.pop() {
        core.close_line(server);
    }
    core.sessions.finish_multiget(id);
}

/// Cleans up after a panic while routing a multiget, and closes the client. Unfinished lines are still sent,
/// because handles may wait for their keys.
pub(crate) fn abandon(core: &mut Core, batch: Batch) {
    close(core, batch.id);
    core.abandon_retrieval(batch.id);
}

impl Core {
    /// Resumes the clients that were waiting because too many large replies were in flight, as far as there
    /// is room now.
    pub(crate) fn take_turns(&mut self) {
        while let Some(id) = self.sessions.flight.next() {
            if let Some(client) = self.sessions.clients.get_mut(id) {
                client.awaits_turn = false;
                if let Some(rest) = client.rest.take() {
                    let value = usual_value(self, id);
                    ask_for_rest(self, id, rest, value);
                } else {
                    client.has_turn = true;
                    self.go_on_reading(id);
                }
            }
        }
    }

    /// Adds a key of a multiget to the `get` line for its server, and starts such a line if there is none.
    pub(crate) fn add_to_line(&mut self, server: ServerId, key: &[u8], batch: Batch, call: Option<CallId>) {
        let attempt = self.calls.worker.attempt.get();
        let (Some(retrieval), Some(upstream)) = (
            self.sessions.multigets.get_mut(batch.id),
            self.servers.get_mut(server),
        ) else {
            return;
        };
        let line = match upstream.open_line {
            Some(line) if line.attempt == attempt => line,
            Some(_) => {
                self.close_line(server);
                return self.add_to_line(server, key, batch, call);
            }
            None => {
                let part = retrieval.open_part();
                self.lines.push(server);
                begin_line(upstream, batch, (part, attempt))
            }
        };
        retrieval.add(line.part, batch.key, call);
        let watcher = self.calls.worker.watcher.get();
        if watcher != Watcher::NONE {
            retrieval.watcher = watcher;
        }
        retrieval.server_value_bytes = Some(upstream.value_sizes.expected_bytes());
        let is_full = retrieval.keys_of(line.part) >= retrieval.line_keys_max;
        let out = upstream.out();
        out.extend_from_slice(b" ");
        out.extend_from_slice(key);
        if is_full
            || batch.touch.is_some()
                && out.len() - line.keys_at + TOUCH_LINE_ROOM_BYTES > TOUCH_LINE_LEN_BYTES
        {
            self.close_line(server);
        }
    }

    /// Completes a server's unfinished multiget line, if any, so that another request can follow.
    pub(crate) fn close_line(&mut self, server: ServerId) {
        let open = self.servers.get(server).and_then(|upstream| upstream.open_line);
        if let Some(OpenLine { of: id, part, .. }) = open {
            self.lines.retain(|open| *open != server);
            self.end_line(server, ReplyTo::Line { id, part });
        }
    }

    fn end_line(&mut self, server: ServerId, to: ReplyTo) {
        let Some(upstream) = self.servers.get_mut(server) else {
            return;
        };
        let Some(line) = upstream.open_line.take() else {
            return;
        };
        let retrieval = self.sessions.multigets.get(line.of);
        let op = retrieval.map_or(Op::Get, |retrieval| retrieval.op);
        let watcher = retrieval.map_or(Watcher::NONE, |retrieval| retrieval.watcher);
        let keys = retrieval.map_or(0, |retrieval| retrieval.keys_of(line.part));
        upstream.note_keys(line.keys_at);
        upstream.out().put_slice(encode::CRLF);
        let asked = PendingRequest {
            to,
            op,
            expect: ReplyFormat::Retrieval,
            quiet: false,
            watcher,
            attempt: line.attempt,
            keys: u16::try_from(keys).unwrap_or(u16::MAX),
        };
        upstream.commit(asked, self.now);
        self.mark_server(server);
    }
}

/// Writes the start of a get line, up to its first key, for one server's part of a multi-get.
fn begin_line(upstream: &mut ServerConnection, batch: Batch, (part, attempt): (u32, Attempt)) -> OpenLine {
    let verb: &[u8] = match batch.op {
        Op::Gats => b"gats",
        Op::Gat => b"gat",
        Op::Gets => b"gets",
        _ => b"get",
    };
    let out = upstream.out();
    out.put_slice(verb);
    if let Some(touch) = batch.touch {
        out.put_u8(b' ');
        encode::signed(out, touch.0);
    }
    let line = OpenLine {
        of: batch.id,
        part,
        keys_at: out.len() + b" ".len(),
        attempt,
    };
    upstream.open_line = Some(line);
    line
}
