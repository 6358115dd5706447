//! Reads from many clients in one system call, and writes to them in another (io_uring). Such a batch is a round.
//!
//! A round only makes the first attempt for plain TCP clients. Whatever it leaves, such as the rest of a large value
//! or the end of the stream, is read or written by ordinary system calls. So is everything without io_uring.

use std::io;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::task::Context;

use arrayvec::ArrayVec;
use socket_ring::TRANSFERS_MAX;

use super::core::Core;
use crate::net::ready::Token;
use crate::net::socket::{Read, Socket};
use crate::wire::ids::ClientId;
use crate::worker::sessions::Client;

/// The most bytes that a round reads from one client.
const READ_BYTES: usize = 16 << 10;
/// The distance between the read buffers. The extra bytes keep them out of the same sets of the CPU's cache.
const ROOM_BYTES: usize = READ_BYTES + 192;

type Round = ArrayVec<ClientId, TRANSFERS_MAX>;

/// Returns the client's socket if its next bytes can be parsed where a round has read them.
#[inline]
fn readable(client: &Client) -> Option<BorrowedFd<'_>> {
    let awaits_requests = !client.closing && !client.flow.is_paused() && client.relay().is_none();
    plain(client).filter(|_socket| awaits_requests && client.input.is_empty())
}

/// Returns the client's socket and its replies, if it may get them and has got no part of them yet.
#[inline]
fn writable(client: &Client) -> Option<(BorrowedFd<'_>, &[u8])> {
    let awaits_replies = client.flow.gives_replies() && !client.hung_up && client.relay().is_none();
    let socket = plain(client).filter(|_socket| awaits_replies && client.sent == 0 && !client.out.is_empty());
    Some((socket?, &client.out))
}

#[inline]
fn plain(client: &Client) -> Option<BorrowedFd<'_>> {
    match &client.socket {
        Socket::Tcp(stream) => Some(stream.as_fd()),
        _other => None,
    }
}

/// The clients that are ready in this iteration, and the buffers for their requests.
#[derive(Default)]
pub(super) struct Readers {
    ready: ArrayVec<u32, TRANSFERS_MAX>,
    rooms: Vec<u8>,
}

impl Readers {
    /// Adds a ready client to the round, and serves the round if it is full.
    #[inline]
    pub(super) fn add(&mut self, core: &mut Core, index: u32, scratch: &mut [u8]) {
        // An index is queued twice if a new client has taken it over from a closed one.
        if !self.ready.contains(&index) {
            self.ready.push(index);
        }
        if self.ready.is_full() {
            self.serve(core, scratch);
        }
    }

    /// Reads from the ready clients, and dispatches their requests.
    #[inline]
    pub(super) fn serve(&mut self, core: &mut Core, scratch: &mut [u8]) {
        if self.ready.len() > 1 {
            self.serve_round(core, scratch);
        }
        for index in &self.ready {
            core.serve(Token::Client(*index), scratch);
        }
        self.ready.clear();
    }

    /// Serves the ready clients that a round can read, and removes them from the list.
    fn serve_round(&mut self, core: &mut Core, scratch: &mut [u8]) {
        let read_bytes = match core.lacks_room_for_requests() {
            true => core.sessions.meter.allowance().short_read_bytes().min(READ_BYTES),
            false => READ_BYTES,
        };
        let Some(ring) = &mut core.ring else { return };
        if self.rooms.is_empty() {
            self.rooms = vec![0; TRANSFERS_MAX * ROOM_BYTES];
        }
        let (rooms, _nothing) = self.rooms.as_chunks_mut::<ROOM_BYTES>();
        let mut round = Round::new();
        let mut transfers = ArrayVec::<_, TRANSFERS_MAX>::new();
        let clients = &core.sessions.clients;
        let mut free = rooms.iter_mut();
        let mut left = 0;
        for place in 0..self.ready.len() {
            let index = self.ready[place];
            let client = clients.id_at(index).and_then(|id| clients.get(id));
            if let Some((id, socket)) = client.and_then(|client| Some((client.id, readable(client)?)))
                && let Some(room) = free.next()
            {
                round.push(id);
                transfers.push((socket, &mut room[..read_bytes]));
            } else {
                self.ready[left] = index;
                left += 1;
            }
        }
        self.ready.truncate(left);
        let received = ring.receive(&mut transfers);
        drop(transfers);
        for (number, &id) in round.iter().enumerate() {
            let bytes = received.of(number).map(|length| &rooms[number][..length]);
            let taken = core.contain(|core| core.take_received(id, bytes, read_bytes, scratch));
            if taken.is_err() {
                core.close_client_for_bug(id);
            }
        }
    }
}

impl Core {
    /// Dispatches the requests that a round has read from a client.
    #[inline]
    fn take_received(
        &mut self,
        id: ClientId,
        received: io::Result<&[u8]>,
        asked_bytes: usize,
        scratch: &mut [u8],
    ) {
        let bytes = match received {
            Ok(bytes @ [_, ..]) => bytes,
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return self.client_gone(id, &error),
            _nothing => return self.client_ready(id.index(), scratch),
        };
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        // Only a client's own requests pause it, so the requests of the others in the round have not.
        invariant!(readable(client).is_some());
        client.ready.taken();
        self.batch_delay.sent(&mut client.sent_in);
        let is_drained = bytes.len() < asked_bytes && {
            let mut cx = Context::from_waker(&client.waker);
            matches!(
                client.socket.note_drained(&mut cx, bytes.len()),
                Ok(Read::Drained(_))
            )
        };
        if client.out.len() > client.sent {
            self.sessions.mark(id);
        }
        self.sessions.counters.bytes_read.add(bytes.len() as u64);
        self.take_scratch(id, bytes);
        if !is_drained {
            self.client_ready(id.index(), scratch);
        }
    }

    /// Sends the replies of the `dirty` clients in rounds. The caller must still flush each client: that sends the
    /// rest, and notices errors.
    pub(super) fn send_in_rounds(&mut self, dirty: &[ClientId]) {
        let Some(ring) = &mut self.ring else { return };
        let clients = &mut self.sessions.clients;
        for ids in dirty.chunks(TRANSFERS_MAX).filter(|ids| ids.len() > 1) {
            let mut round = Round::new();
            let mut transfers = ArrayVec::<_, TRANSFERS_MAX>::new();
            for &id in ids {
                if let Some(transfer) = clients.get(id).and_then(writable) {
                    round.push(id);
                    transfers.push(transfer);
                }
            }
            let sent = ring.send(&transfers);
            drop(transfers);
            for (number, &id) in round.iter().enumerate() {
                if let (Some(client), Some(bytes)) = (clients.get_mut(id), sent.bytes(number)) {
                    client.sent = bytes;
                    self.sessions.counters.bytes_written.add(bytes as u64);
                }
            }
        }
    }
}
