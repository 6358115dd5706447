//! Looks past a request that has long waited for its client's earlier writes.
//!
//! Such a client is paused, so the router would otherwise not know of its further writes, and a later write on another
//! connection would overtake them. Nor would it see that the client has given up. A pipeline that flows is never searched.

use std::task::Context;

use protocol::meta::KeyScratch;
use protocol::{RequestDecoder, RequestLimits, Step, binary};

use super::SCRATCH_BYTES;
use super::core::{Core, nearer};
use super::sessions::Client;
use super::sessions::binary::request::Spelling;
use super::sessions::flow::Hold;
use super::sessions::reservations::Reservation;
use super::sessions::session::ClientProtocol;
use super::writes::open_writes::Arrival;
use super::writes::unparsed::UnparsedWrite;
use crate::net::socket::Read;
use crate::route::engine::reloads::ConfigId;
use crate::timeouts::READ_AHEAD_AFTER;
use crate::wire::ids::ClientId;
use crate::wire::reply::Kind;
use crate::wire::request::{KeyRequest, Op};

/// The most unparsed writes of one client that have a place.
const WRITES_MAX: usize = 1024;
const READ_BYTES: usize = 2048;

fn awaits_own_writes(client: &Client) -> bool {
    client.flow.is_held_by(Hold::Write) || client.flow.is_held_by(Hold::AllWrites)
}

/// Appends what the socket holds to the input, up to `max_bytes` in all. Returns whether the client has closed.
fn read_on(client: &mut Client, max_bytes: usize) -> bool {
    let mut buffer = [0; READ_BYTES];
    while client.input.len() < max_bytes && client.upload() == Reservation::None {
        match (client.socket).read(&mut Context::from_waker(&client.waker), &mut buffer) {
            Ok(Read::Pending) => return false,
            Ok(Read::Full(length) | Read::Drained(length)) => {
                client.input.extend_from_slice(&buffer[..length])
            }
            Ok(Read::Eof) | Err(_) => return true,
        }
    }
    !client.queue.is_empty() && client.socket.has_peer_closed(&client.waker)
}

/// Passes the operation and the key of each write at the start of `input` to `found`, until that returns false. Returns the
/// length of the requests before that one, or before the first that is incomplete or invalid.
fn find_writes(
    input: &[u8],
    (speaks, limits): (&ClientProtocol, RequestLimits),
    mut found: impl FnMut(Op, &[u8]) -> bool,
) -> usize {
    let mut goes_on = |request: Option<KeyRequest<'_>>| match request {
        Some(write) if !write.op().is_get() => found(write.op(), write.key(&mut KeyScratch::new())),
        _ => true,
    };
    let mut used = 0;
    if let ClientProtocol::Binary(_) = speaks {
        let mut decoder = binary::RequestDecoder::new(limits);
        let mut spelling = Spelling::default();
        while let binary::Step::Request { request, consumed } = decoder.next(&input[used..])
            && goes_on(spelling.translate(&request))
        {
            used += consumed;
        }
    } else {
        let mut decoder = RequestDecoder::new(limits);
        while let Step::Request { request, consumed } = decoder.next(&input[used..])
            && goes_on(KeyRequest::of(&request))
        {
            used += consumed;
        }
    }
    used
}

impl Core {
    /// Call this when a client is paused.
    pub(super) fn note_pause(&mut self, id: ClientId) {
        if self.sessions.clients.get(id).is_some_and(awaits_own_writes)
            && !host::without(host::Rule::UnparsedWritesKeepTheirOrder)
        {
            self.held_inputs.hold(id, self.now);
            self.plan_read_ahead();
        } else {
            self.forget_unparsed(id);
        }
    }

    fn plan_read_ahead(&mut self) {
        let at = (self.held_inputs.check_at).get_or_insert(self.now.after(READ_AHEAD_AFTER));
        self.nearest = nearer(self.nearest, Some(*at));
    }

    /// Notes that the first `used_bytes` of a client's input were dispatched.
    pub(super) fn note_parsed(&mut self, id: ClientId, used_bytes: usize) {
        if let Some(input) = self.held_inputs.of(id) {
            input.searched_bytes = input.searched_bytes.saturating_sub(used_bytes);
            if input.searched_bytes == 0 {
                self.forget_unparsed(id);
            }
        }
    }

    /// Gives up the places of a client's unparsed writes.
    pub(super) fn forget_unparsed(&mut self, id: ClientId) {
        let input = self.held_inputs.by_client.remove(&id.bits());
        for write in input.into_iter().flat_map(|input| input.writes) {
            (self.common.writes.open).end(write.ticket, Kind::ServerError, self.now_us());
        }
    }

    /// Runs the timer.
    pub(super) fn check_held_inputs(&mut self) {
        if self.held_inputs.check_at.take_if(|at| *at <= self.now).is_none() {
            return;
        }
        let mut held = Vec::from_iter(
            self.held_inputs
                .by_client
                .values()
                .map(|input| (input.held_at, input.client)),
        );
        held.sort_by_key(|(held_at, _)| *held_at);
        for (_, id) in held {
            // A client that does not read its replies must not hold up the writes of others.
            let goes_on_soon =
                |client: &Client| awaits_own_writes(client) || client.dirty || !client.flow.gives_replies();
            if self.sessions.clients.get(id).is_some_and(goes_on_soon) {
                self.read_ahead(id);
            } else {
                self.forget_unparsed(id);
            }
        }
        if !self.held_inputs.by_client.is_empty() {
            self.plan_read_ahead();
        }
    }

    /// Reads on from a client that has waited for long, and gives the writes in its input their places.
    #[cold]
    pub(super) fn read_ahead(&mut self, id: ClientId) {
        let is_due = |held_at: servers::clock::Micros| held_at.after(READ_AHEAD_AFTER) <= self.now;
        if !(self.held_inputs.by_client.get(&id.bits())).is_some_and(|input| is_due(input.held_at)) {
            return;
        }
        let max_bytes = match self.lacks_room_for_requests() {
            true => self.sessions.meter.allowance().short_read_bytes(),
            false => SCRATCH_BYTES,
        };
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let len_before = client.input.len();
        let has_closed = !client.closing && !client.departure.has_happened() && read_on(client, max_bytes);
        let read_bytes = client.input.len() - len_before;
        self.sessions.counters.bytes_read.add(read_bytes as u64);
        self.place_unparsed(id);
        if has_closed {
            self.leave_writes(id);
        }
        if read_bytes > 0 {
            self.enforce_client_memory(id);
        }
    }

    fn place_unparsed(&mut self, id: ClientId) {
        let now_us = self.now_us();
        let (Some(client), Some(input)) = (self.sessions.clients.get(id), self.held_inputs.of(id)) else {
            return;
        };
        let open = &self.common.writes.open;
        let rest = &client.input[input.searched_bytes..];
        let searched_bytes = find_writes(rest, (&client.speaks, self.settings.limits), |op, key| {
            let arrival = Arrival {
                key: open.hash(self.clean_up.bare(key)),
                op,
                sender: (self.number, id),
                routes: ConfigId::of(&self.config),
                at_us: now_us,
            };
            if input.writes.len() < WRITES_MAX
                && let Some(ticket) = open.reserve(arrival)
            {
                input.writes.push_back(UnparsedWrite {
                    ticket,
                    since_us: now_us,
                });
                return true;
            }
            false
        });
        input.searched_bytes += searched_bytes;
    }
}

#[cfg(test)]
mod tests {
    use protocol::{RequestDecoder, RequestLimits};

    use super::{ClientProtocol, Op, find_writes};
    use crate::worker::sessions::binary::conversation::Conversation;

    fn frame(opcode: u8, key: u8) -> Vec<u8> {
        let mut frame = vec![0; 24];
        frame[..4].copy_from_slice(&[0x80, opcode, 0, 1]);
        frame[11] = 1;
        frame.push(key);
        frame
    }

    #[test]
    fn the_writes_before_an_incomplete_request_are_found_in_both_protocols() {
        let limits = RequestLimits::default();
        let text = b"delete a noreply\r\nget b\r\nms c 1 MA\r\nx\r\n".to_vec();
        let (delete, get, quiet_append) = (0x04, 0x00, 0x19);
        let binary = [frame(delete, b'a'), frame(get, b'b'), frame(quiet_append, b'c')].concat();
        for (speaks, whole) in [
            (ClientProtocol::Text(RequestDecoder::new(limits)), text),
            (
                ClientProtocol::Binary(Box::new(Conversation::new(limits, false))),
                binary,
            ),
        ] {
            let input = [&whole[..], &whole[..10]].concat();
            let mut writes = Vec::new();
            let used = find_writes(&input, (&speaks, limits), |op, key| {
                writes.push((op, key[0]));
                true
            });
            assert_eq!(used, whole.len());
            assert_eq!(writes, [(Op::Delete, b'a'), (Op::Append, b'c')]);
        }
    }
}
