//! Sends a multiget as one `get` per server, whatever the order of the keys.
//!
//! A multiget that exceeds its client's share is sent in *portions*, each after the client has read the previous one.
//! A portion ends where the values that its servers expect would fill the share, or take them long.

use std::rc::Rc;

use bytes::BufMut;
use invalidation::own_items::is_own_name;
use protocol::{Get, Key, encode};

use super::{admin_gets, screening};
use crate::route::engine::walk;
use crate::upstream::connection::OpenLine;
use crate::upstream::queue::TURN_BYTES;
use crate::upstream::{PendingRequest, ServerConnection};
use crate::wire::ids::{Attempt, CallId, ClientId, MultigetId, ReplyTo, ServerId, Watcher};
use crate::wire::request::{KeyRequest, Op, ReplyFormat, RequestRef, one_key, retrieval_op};
use crate::worker::Core;
use crate::worker::sessions::Multiget;
use crate::worker::sessions::multiget_keys::{Batch, Earlier, Expected, Rest};
use crate::worker::sessions::multiget_reply::{Room, expires_soon};

/// The most keys in the first portion of a multiget, and in a later one. They limit the traffic that a wrong estimate
/// causes.
pub(super) const FIRST_KEYS_MAX: usize = 256;
const LATER_KEYS_MAX: usize = 1024;
/// The same for a `gat` whose values cannot be requested again.
const UNREPEATABLE_KEYS_MAX: usize = 16;
/// A portion fills the window of a server at most this often, so that its last line does not wait long. A small window
/// counts as one turn in the queue, because each portion waits there anew.
const WINDOWS_MAX: usize = 4;
/// Maximum line length for `gat` and `gats`. memcached closes the connection on a longer line, which it
/// allows only for `get` and `gets`. From 1.6.14 on, it allows twice as much.
const TOUCH_LINE_LEN_BYTES: usize = 1024;
/// Bytes to reserve on a `gat` line for the command, the exptime and one more key.
const TOUCH_LINE_ROOM_BYTES: usize = "gats -9223372036854775808 \r\n".len() + Key::MAX_LEN + 1;

/// Starts handling a client's get of several keys.
pub(crate) fn multiget(core: &mut Core, id: ClientId, get: &Get<'_>, cost: usize) {
    let Some(client) = core
        .sessions
        .clients
        .get_mut(id)
        .filter(|client| get.touch.is_some() || !client.hung_up)
    else {
        return;
    };
    for key in get.keys.into_iter().take_while(|_| get.touch.is_some()) {
        client.note_write(key.as_bytes(), false);
    }
    ask_for_portion(core, id, get, cost, None);
}

/// Sends the next portion of a client's long multiget.
pub(crate) fn go_on(core: &mut Core, id: ClientId) {
    let Some(client) = core.sessions.clients.get_mut(id) else {
        return;
    };
    client.shrink_output();
    if let Some(Rest {
        with_cas,
        touch,
        keys,
        earlier,
    }) = client.take_rest()
    {
        let keys = keys.as_keys();
        core.expected = Expected {
            ignores_windows: earlier.is_some_and(|earlier| earlier.has_failures),
            ..Expected::default()
        };
        ask_for_portion(
            core,
            id,
            &Get {
                with_cas,
                touch,
                keys,
            },
            0,
            earlier,
        );
    }
}

impl Core {
    /// Whether the multiget that is being routed should get no more keys for now.
    #[inline]
    pub(super) fn expects_enough(&self) -> bool {
        self.expected.is_enough && !self.expected.ignores_windows
            || self.expected.len_bytes >= self.sessions.meter.allowance().share_bytes()
    }
}

/// Requests the first keys of `get`, and leaves the others with the client. `cost` is the length of the request.
fn ask_for_portion(core: &mut Core, client: ClientId, get: &Get<'_>, cost: usize, earlier: Option<Earlier>) {
    let op = retrieval_op(get.with_cas, get.touch.is_some());
    let Some(opened @ Opened { id, .. }) = open(core, client, op, cost) else {
        return;
    };
    if let Some(retrieval) = core.sessions.multigets.get_mut(id) {
        retrieval.earlier = earlier;
        retrieval.touch = get.touch;
    }
    let keys_max = match earlier {
        _ if get.touch.is_some_and(expires_soon) => UNREPEATABLE_KEYS_MAX,
        None => FIRST_KEYS_MAX,
        Some(_) => LATER_KEYS_MAX,
    };
    let asked = ask(core, opened, get, keys_max);
    if asked < get.keys.len()
        && let Some(keys) = get.keys.split(asked).1
        && let Some((retrieval, client)) = core
            .sessions
            .multigets
            .get_mut(id)
            .zip(core.sessions.clients.get_mut(client))
    {
        let with_cas = get.with_cas;
        let touch = get.touch;
        let keys = keys.into();
        retrieval.continues = true;
        client.keep_rest(Rest {
            with_cas,
            touch,
            keys,
            earlier,
        });
    }
    close(core, id);
}

/// Requests the first dropped values of a multiget again, which had `len_bytes` together.
pub(crate) fn ask_again(core: &mut Core, id: MultigetId, len_bytes: usize, from: u64) {
    let Some(retrieval) = core.sessions.multigets.get_mut(id) else {
        return;
    };
    let op = retrieval.op;
    let touch = retrieval.touch;
    let root = Rc::clone(&core.root);
    for value in retrieval.reopen(len_bytes) {
        let with_cas = matches!(op, Op::Gets | Op::Gats);
        let key = Key::new(&value.key).expect("a server has returned the key");
        core.batch = Some(Batch {
            id,
            op,
            touch,
            key: value.number,
        });
        let single = KeyRequest::Get { with_cas, touch, key };
        let to = ReplyTo::Key {
            id,
            key: value.number,
        };
        walk::begin(
            core,
            &root,
            &RequestRef::new(&single, &value.key, from),
            to,
            false,
        );
    }
    core.batch = None;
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
    let seq = session.queue.reserve_reply_slot(cost);
    let from = session.from;
    session.has_read = true;
    let may_wait = session.gets.begin_request(Some(seq), &session.queue);
    let retrieval = match core.sessions.spare_multigets.pop() {
        Some(mut retrieval) => {
            retrieval.renew(client, seq, op);
            retrieval
        }
        None => Multiget::new(client, seq, op),
    };
    let id = core.sessions.multigets.insert_with(|_| retrieval);
    core.multigets_routed += 1;
    Some(Opened {
        id,
        client,
        seq,
        may_wait,
        from,
    })
}

/// Counts and routes the keys of `get` until the multiget has enough, and returns their number. Keys for the same
/// server are appended to one unfinished `get` line.
pub(super) fn ask(
    core: &mut Core,
    Opened {
        id,
        client,
        seq,
        from,
        may_wait,
    }: Opened,
    get: &Get<'_>,
    keys_max: usize,
) -> usize {
    let op = retrieval_op(get.with_cas, get.touch.is_some());
    let root = Rc::clone(&core.root);
    core.batch = Some(Batch {
        id,
        op,
        touch: get.touch,
        key: 0,
    });
    core.calls.worker.multiget.set(Some(core.multigets_routed));
    core.calls.worker.multiget_keys.set(get.keys.len());
    let has_nul = screening::has_nul(get.keys.as_wire());
    let mut asked = 0;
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
                retrieval.answered_one(number, &block, Room::ANY);
            }
        } else if is_own_name(bytes) || has_nul && screening::has_nul(bytes) {
            if let Some(retrieval) = core.sessions.multigets.get_mut(id) {
                retrieval.answered_one(number, &[], Room::ANY);
            }
        } else {
            if core.calls.worker.hot_keys.seen(bytes) {
                core.sessions
                    .sample(ReplyTo::Key { id, key: number }, op, bytes, 0);
            }
            if core.sessions.is_tapped(bytes) {
                (core.sessions).tap(ReplyTo::Key { id, key: number }, &one_key(get, key), bytes);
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
        asked += 1;
        if asked == keys_max || core.expects_enough() {
            break;
        }
    }
    core.batch = None;
    core.calls.worker.multiget.set(None);
    core.sessions.counters.requests.count(op, asked as u64);
    asked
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
    core.calls.worker.multiget.set(None);
    close(core, batch.id);
    core.abandon_retrieval(batch.id);
}

impl Core {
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
        let value_bytes = upstream.window.value_bytes();
        let window_bytes = upstream.window.limit_bytes();
        self.expected.len_bytes += value_bytes;
        self.expected.is_enough |= self.expected.len_bytes >= WINDOWS_MAX * window_bytes.max(TURN_BYTES);
        // Other clients are served between the lines.
        let is_full = 2 * retrieval.keys_of(line.part) * value_bytes >= window_bytes;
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
        if open.is_some() {
            self.lines.retain(|open| *open != server);
            self.end_line(server);
        }
    }

    fn end_line(&mut self, server: ServerId) {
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
        let to = ReplyTo::Line {
            id: line.of,
            part: line.part,
        };
        let asked = PendingRequest {
            watcher,
            attempt: line.attempt,
            keys: u16::try_from(keys).unwrap_or(u16::MAX),
            ..PendingRequest::new(to, op, ReplyFormat::Retrieval)
        };
        if !upstream.commit(asked, line.start, self.now) {
            self.let_wait(server, asked, line.start);
        }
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
    let start = out.len();
    out.put_slice(verb);
    if let Some(touch) = batch.touch {
        out.put_u8(b' ');
        encode::signed(out, touch.0);
    }
    let line = OpenLine {
        of: batch.id,
        part,
        start,
        keys_at: out.len() + b" ".len(),
        attempt,
    };
    upstream.open_line = Some(line);
    line
}
