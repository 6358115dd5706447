//! A retrieval of several keys: one `get` per server, whatever the order of the keys.
//!
//! One of very many keys, or of large values, goes in portions, the next when the client has read the one before. So
//! it does not hold up what others ask of the same servers, and no more waits here than a portion.

use std::rc::Rc;

use bytes::BufMut;
use protocol::{Get, Key, encode};

use super::multiget_keys::{Batch, Rest};
use super::session::TypicalSize;
use super::{Multiget, admin_gets};
use crate::route::engine::walk;
use crate::upstream::connection::OpenLine;
use crate::upstream::{PendingRequest, ServerConnection};
use crate::wire::ids::{CallId, ClientId, MultigetId, ReplyTo, ServerId, Watcher};
use crate::wire::request::{Op, ReplyFormat, RequestRef, one_key, retrieval_op};
use crate::worker::Core;

/// Keys of a portion, at most.
const PORTION_KEYS_MAX: usize = 256;
/// What the values of a portion come to, in bytes, if they are as usual.
const PORTION_LEN_BYTES: usize = 512 * 1024;
/// What a value is taken for, at least, that a client asks for which has not had any yet.
const NEW_CLIENTS_VALUE_LEN_BYTES: usize = 16 * 1024;
/// The longest line of a `gat` or `gats`: memcached hangs up on a longer one. (Only for `get` and `gets` it waits.)
const TOUCH_LINE_LEN_BYTES: usize = 2048;
/// What stands on such a line beside its keys, and one more key.
const TOUCH_LINE_ROOM_BYTES: usize = "gats -9223372036854775808 \r\n".len() + Key::MAX_LEN + 1;

/// Begins a retrieval of several keys.
pub(crate) fn multiget(core: &mut Core, id: ClientId, get: &Get<'_>, cost: usize) {
    let client = core.sessions.clients.get(id);
    if get.touch.is_none() && client.is_none_or(|client| client.hung_up) {
        return;
    }
    let value = usual_value(core, id);
    let (keys, rest) = get.keys.split(portion_keys(value));
    let expected = value.times(keys.len());
    let is_its_turn = core.sessions.flight.takes(expected);
    let rest = if is_its_turn { rest } else { Some(get.keys) };
    let Some(client) = core.sessions.clients.get_mut(id) else {
        return;
    };
    if let Some(rest) = rest {
        client.rest = Some(Rest {
            with_cas: get.with_cas,
            touch: get.touch,
            keys: rest.into(),
        });
    }
    if is_its_turn {
        let portion = Portion {
            cost,
            expected,
            continues: rest.is_some(),
        };
        ask_for(core, id, &Get { keys, ..*get }, portion);
    } else {
        client.awaits_turn = true;
        core.sessions.flight.wait(id, expected);
    }
}

/// Asks for the next portion, or has it wait for its turn.
pub(crate) fn go_on(core: &mut Core, id: ClientId) {
    let value = usual_value(core, id);
    let Some(client) = core.sessions.clients.get_mut(id) else {
        return;
    };
    let Some(rest) = client.rest.take() else {
        return;
    };
    let most = portion_keys(value);
    let expected = value.times(most.min(rest.keys.as_keys().len()));
    if !core.sessions.flight.takes(expected) {
        client.rest = Some(rest);
        client.awaits_turn = true;
        return core.sessions.flight.wait(id, expected);
    }
    portion(core, id, rest, value);
}

/// Asks for as much of the rest of a retrieval as may be on its way at a time.
fn portion(core: &mut Core, id: ClientId, rest: Rest, value: TypicalSize) {
    let Rest {
        with_cas,
        touch,
        keys,
    } = rest;
    let (keys, rest) = keys.split(portion_keys(value));
    let continues = rest.is_some();
    let Some(client) = core.sessions.clients.get_mut(id) else {
        return;
    };
    client.rest = rest.map(|keys| Rest {
        with_cas,
        touch,
        keys,
    });
    let get = Get {
        with_cas,
        touch,
        keys: keys.as_keys(),
    };
    let portion = Portion {
        cost: 0,
        expected: value.times(get.keys.len()),
        continues,
    };
    ask_for(core, id, &get, portion);
}

/// The size of the values that a client may be expected to get.
pub(super) fn usual_value(core: &Core, id: ClientId) -> TypicalSize {
    let others = core.sessions.usual_value.at_least(NEW_CLIENTS_VALUE_LEN_BYTES);
    let client = core.sessions.clients.get(id);
    client.map_or(others, |client| client.value.or(others))
}

/// Keys that a retrieval may have on their ways at a time, if its values are of this size.
pub(super) fn portion_keys(value: TypicalSize) -> usize {
    value.fitting(PORTION_LEN_BYTES).clamp(1, PORTION_KEYS_MAX)
}

/// What there is to know of a portion beside its keys.
#[derive(Debug, Clone, Copy)]
struct Portion {
    /// The length of its request, in bytes.
    cost: usize,
    /// What its values may come to, in bytes.
    expected: usize,
    /// Another follows.
    continues: bool,
}

/// Sends each server its part of a portion. The answer is put together by [`Multiget`].
fn ask_for(core: &mut Core, client: ClientId, get: &Get<'_>, portion: Portion) {
    let Portion {
        cost,
        expected,
        continues,
    } = portion;
    let op = retrieval_op(get.with_cas, get.touch.is_some());
    let Some(opened) = open(core, client, op, cost) else {
        return;
    };
    ask(core, opened, get);
    let Opened { id, seq, .. } = opened;
    let Some(retrieval) = core.sessions.multigets.get_mut(id) else {
        return;
    };
    retrieval.continues = continues;
    retrieval.expected = core.sessions.flight.begin(expected);
    let watcher = core.calls.worker.watching(retrieval.watcher);
    let is_held_back = watcher.is_some_and(|watcher| watcher.holds_back());
    if let [only] = *core.lines
        && !is_held_back
        && !continues
        && retrieval.expected == 0
        && retrieval.is_one_line()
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

/// A retrieval that takes more keys.
#[derive(Debug, Clone, Copy)]
pub(super) struct Opened {
    pub id: MultigetId,
    seq: u32,
    /// Its client's [address](super::Client::from).
    from: u64,
}

/// Begins a retrieval without keys.
pub(super) fn open(core: &mut Core, client: ClientId, op: Op, cost: usize) -> Option<Opened> {
    let seq = core.sessions.reserve_reply_slot(client, cost)?;
    let from = core.sessions.clients.get(client).map_or(0, |client| client.from);
    let retrieval = match core.sessions.spare_multigets.pop() {
        Some(mut retrieval) => {
            retrieval.renew(client, seq, op);
            retrieval
        }
        None => Multiget::new(client, seq, op),
    };
    let id = core.sessions.multigets.insert_with(|_| retrieval);
    Some(Opened { id, seq, from })
}

/// Sends keys on their ways: those for one server share a line, which stands open.
pub(super) fn ask(core: &mut Core, Opened { id, from, .. }: Opened, get: &Get<'_>) {
    let op = retrieval_op(get.with_cas, get.touch.is_some());
    core.sessions.counters.requests.count(op, get.keys.len() as u64);
    let root = Rc::clone(&core.root);
    core.batch = Some(Batch {
        id,
        op,
        touch: get.touch,
        key: 0,
    });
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
            continue;
        }
        core.calls.worker.hot_keys.seen(bytes);
        let single = one_key(get, key);
        let request = RequestRef::new(&single, bytes, from);
        walk::begin(core, &root, &request, ReplyTo::Key { id, key: number }, false);
    }
    core.batch = None;
}

/// No more keys come: what stands open is sent.
pub(super) fn close(core: &mut Core, id: MultigetId) {
    if let Some(retrieval) = core.sessions.multigets.get_mut(id) {
        retrieval.close();
    }
    while let Some(server) = core.lines.pop() {
        core.close_line(server);
    }
    core.sessions.finish_multiget(id);
}

/// A bug has ended the asking for a retrieval. The lines that stand open are sent, as servers may have been asked for keys that
/// handles wait for; the client is closed.
pub(crate) fn abandon(core: &mut Core, batch: Batch) {
    close(core, batch.id);
    core.abandon_retrieval(batch.id);
}

impl Core {
    /// Has the clients go on whose turn it is.
    pub(crate) fn take_turns(&mut self) {
        while let Some(id) = self.sessions.flight.next() {
            // It may have left.
            if let Some(client) = self.sessions.clients.get_mut(id) {
                client.awaits_turn = false;
                if let Some(rest) = client.rest.take() {
                    let value = usual_value(self, id);
                    portion(self, id, rest, value);
                } else {
                    client.has_turn = true;
                    self.go_on_reading(id);
                }
            }
        }
    }

    /// Adds the key at hand to its server's line, beginning one if there is none.
    pub(crate) fn add_to_line(&mut self, server: ServerId, key: &[u8], batch: Batch, call: Option<CallId>) {
        let (Some(retrieval), Some(upstream)) = (
            self.sessions.multigets.get_mut(batch.id),
            self.servers.get_mut(server),
        ) else {
            return;
        };
        let line = match upstream.open_line {
            Some(line) => line,
            None => {
                let part = retrieval.open_part();
                self.lines.push(server);
                begin_line(upstream, batch, part)
            }
        };
        retrieval.add(line.part, batch.key, call);
        let watcher = self.calls.worker.watcher.get();
        if watcher != Watcher::NOBODY {
            retrieval.watcher = watcher;
        }
        let out = upstream.out();
        out.extend_from_slice(b" ");
        out.extend_from_slice(key);
        if batch.touch.is_some() && out.len() - line.keys_at + TOUCH_LINE_ROOM_BYTES > TOUCH_LINE_LEN_BYTES {
            self.close_line(server);
        }
    }

    /// Ends the line that stands open at the end of what is queued for a server, if one does: something else follows.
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
        let watcher = retrieval.map_or(Watcher::NOBODY, |retrieval| retrieval.watcher);
        let keys = retrieval.map_or(0, |retrieval| retrieval.keys_of(line.part));
        upstream.note_keys(line.keys_at);
        upstream.out().put_slice(encode::CRLF);
        let asked = PendingRequest {
            to,
            op,
            expect: ReplyFormat::Retrieval,
            quiet: false,
            watcher,
            keys: u16::try_from(keys).unwrap_or(u16::MAX),
        };
        upstream.commit(asked, self.now);
        self.mark_server(server);
    }
}

/// Begins a line for a part of a retrieval, up to its first key.
fn begin_line(upstream: &mut ServerConnection, batch: Batch, part: u32) -> OpenLine {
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
    };
    upstream.open_line = Some(line);
    line
}
