//! Decides whether a value that has arrived for a client is kept or [dropped](super::dropped).

use protocol::encode::response::END;
use protocol::meta::KeyScratch;
use servers::clock;

use super::allowance::ALWAYS_KEPT_BYTES;
use super::dropped::{Gap, Lacking};
use super::multiget_reply::{Room, key_in};
use super::reservations::Reservation;
use super::{Client, Multiget, Sessions};
use crate::counters::large_keys::LARGE_BYTES;
use crate::wire::ids::{ClientId, MultigetId, ReplyTo};
use crate::wire::reply::{Kind, ReplyRef};
use crate::wire::request::{KeyRequest, Op};

/// A multiget that holds less is passed on as a whole.
const PASSED_ON_MIN_BYTES: usize = 2 << 20;

impl Client {
    /// Whether the client may get `len_bytes` more, whatever the other clients hold.
    #[inline]
    pub(super) fn takes_anyway(&self, len_bytes: usize) -> bool {
        self.out.len() + self.queue.stashed() + self.memory.gathered_bytes() + len_bytes <= ALWAYS_KEPT_BYTES
            && self.dropped.gaps().is_empty()
    }

    /// The request that repeats the one which has got `reply`, unless it would now have another effect.
    fn repetition(&self, seq: u32, op: Op, reply: &[u8]) -> Option<Vec<u8>> {
        let line = match (self.dropped.line_of(seq), op) {
            (Some(line), _) => line.to_vec(),
            (None, Op::Get) => [b"get ", key_in(reply)?, b"\r\n"].concat(),
            (None, Op::Gets) => [b"gets ", key_in(reply)?, b"\r\n"].concat(),
            (None, _) => return None,
        };
        let request = protocol::request(&line)?;
        let single = KeyRequest::of(&request)?;
        let has_won = !reply.ends_with(END)
            && ReplyRef::encoded(Kind::Hit, reply)
                .to_reply()
                .meta_flag_is_there(b'W');
        let is_fixed = has_won
            || self
                .dropped
                .is_written_after(seq, single.key(&mut KeyScratch::new()));
        (!is_fixed).then_some(line)
    }
}

impl Sessions {
    /// How many more bytes the reply in the slot `seq` may get. The last value may exceed that.
    pub(super) fn room_for(&self, client: &Client, seq: u32) -> usize {
        match client.dropped.find(seq) {
            _ if client.hung_up => usize::MAX,
            Ok(_) if matches!(client.dropped.reservation, Reservation::Admitted { .. }) => {
                client.dropped.room_bytes
            }
            Ok(_) | Err(1..) => 0,
            Err(0) => (self.meter.allowance()).room_of(client.unread() + client.memory.gathered_bytes()),
        }
    }

    /// Books a reply of `len_bytes` that the client gets.
    pub(super) fn count_kept(&mut self, id: ClientId, len_bytes: usize) {
        if let Some(client) = self.clients.get_mut(id) {
            client.dropped.room_bytes = client.dropped.room_bytes.saturating_sub(len_bytes);
            self.meter.add_reply(&mut client.memory, len_bytes);
            self.mark(id);
        }
    }

    /// Returns true if the value of a single key was dropped.
    #[inline(never)]
    pub(super) fn drops(
        &mut self,
        (id, seq): (ClientId, u32),
        (to, op): (ReplyTo, Op),
        reply: &[u8],
    ) -> bool {
        let Some(client) = self.clients.get(id) else {
            return false;
        };
        if reply.len() >= LARGE_BYTES
            && let Some(line) = client
                .dropped
                .line_of(seq)
                .filter(|line| line.starts_with(b"mg "))
        {
            (self.counters.large_keys).count_request(line, reply.len(), clock::micros());
        }
        let line = (self.room_for(client, seq) == 0).then(|| client.repetition(seq, op, reply));
        let (Some(line), Some(client)) = (line.flatten(), self.clients.get_mut(id)) else {
            self.count_kept(id, reply.len());
            return false;
        };
        let lacks = Lacking::One {
            to,
            line,
            len_bytes: reply.len(),
        };
        let gap = Gap {
            seq,
            lacks,
            is_asked: false,
        };
        client.dropped.record(gap, &mut client.flow);
        self.counters.values_dropped.add(1);
        self.mark(id);
        true
    }

    /// Passes on the first values of a long multiget while the others are still arriving.
    #[cold]
    pub(crate) fn pass_on_first_values(&mut self, id: MultigetId) {
        let is_long = |retrieval: &&mut Multiget| retrieval.len_bytes() >= PASSED_ON_MIN_BYTES;
        let Some(retrieval) = self.multigets.get_mut(id).filter(is_long) else {
            return;
        };
        let is_next = |client: &&mut Client| client.queue.first() == retrieval.seq && !client.hung_up;
        if let Some(client) = self.clients.get_mut(retrieval.client).filter(is_next) {
            retrieval.take_first_hits(&mut client.out);
            let len_bytes = retrieval.len_bytes();
            client.memory.gather(&mut retrieval.gathered, len_bytes);
            let client = retrieval.client;
            self.mark(client);
        }
    }

    /// Lets a multiget take values of `len_bytes` in all. `take` gets the room that there is, and a test whether the
    /// value of a key may be dropped.
    #[inline]
    pub(crate) fn gather(
        &mut self,
        id: MultigetId,
        len_bytes: usize,
        take: impl FnOnce(&mut Multiget, Room<'_>),
    ) {
        let Some(client) = self.multigets.get(id).and_then(|retrieval| {
            self.clients
                .get(retrieval.client)
                .map(|client| (client, retrieval.seq))
        }) else {
            if let Some(retrieval) = self.multigets.get_mut(id) {
                take(retrieval, Room::ANY);
                retrieval.discard();
            }
            return;
        };
        let (client, seq) = client;
        let is_small = len_bytes == 0 || client.takes_anyway(len_bytes);
        let len_bytes = if is_small {
            usize::MAX
        } else {
            self.room_for(client, seq)
        };
        let Some(retrieval) = self.multigets.get_mut(id) else {
            return;
        };
        let client_id = client.id;
        let before = retrieval.len_bytes();
        let lacked = retrieval.dropped_keys();
        let may_drop = |key: &[u8]| !client.dropped.is_written_after(seq, key);
        take(
            retrieval,
            Room {
                len_bytes,
                may_drop: &may_drop,
            },
        );
        let kept_bytes = retrieval.len_bytes() - before;
        let dropped = retrieval.dropped_keys() - lacked;
        let Some(client) = self.clients.get_mut(client_id) else {
            return;
        };
        let gathered_bytes = retrieval.gathered.len_bytes() + kept_bytes;
        client.memory.gather(&mut retrieval.gathered, gathered_bytes);
        if dropped > 0 {
            let gap = Gap {
                seq,
                lacks: Lacking::Some(id),
                is_asked: true,
            };
            client.dropped.record(gap, &mut client.flow);
            self.counters.values_dropped.add(dropped as u64);
        }
        if !is_small {
            self.count_kept(client_id, kept_bytes);
        }
    }
}
