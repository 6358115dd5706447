//! Requests [dropped values](super::sessions::dropped) again, when their client has read its earlier replies and there
//! is memory for them.

use std::rc::Rc;

use protocol::meta::KeyScratch;

use super::core::Core;
use super::dispatch::multiget_send;
use super::sessions::dropped::{Gap, Lacking};
use super::sessions::reservations::Reservation;
use crate::route::engine::walk::{self, ReplyTarget, RequestSink as _};
use crate::wire::ids::ClientId;
use crate::wire::request::{KeyRequest, RequestRef};

/// How much a client requests again in one round trip, unless one value is larger.
const ROUND_MAX_BYTES: usize = 2 << 20;

impl Core {
    /// Takes the next step for a client that has dropped values, or has just got the last of them.
    #[cold]
    pub(super) fn request_dropped(&mut self, id: ClientId) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return;
        };
        let dropped = &mut client.dropped;
        let downloads = &mut self.sessions.downloads;
        if dropped.gaps().front().is_some_and(|gap| gap.is_asked)
            || dropped.reservation == Reservation::Waiting
        {
            return;
        }
        downloads.end(std::mem::replace(&mut dropped.reservation, Reservation::None));
        if dropped.gaps().is_empty() {
            return self.sessions.mark(id);
        }
        if client.hung_up {
            let gaps = dropped.close_all(&mut client.flow);
            return self.give_up_dropped(gaps);
        }
        if dropped.gaps()[0].seq != client.queue.first() || !client.has_caught_up() {
            return;
        }
        client.shrink_output();
        // The client's buffer may take twice its contents, and must not get the client closed.
        let round_bytes =
            ROUND_MAX_BYTES.min(usize::try_from(self.settings.client_memory / 4).unwrap_or(usize::MAX));
        let mut sum_bytes = 0;
        let mut next = client.queue.first();
        for gap in client.dropped.gaps().iter().take_while(|gap| !gap.is_asked) {
            // The slots between the gaps must not hold these values back.
            while next != gap.seq && !client.queue.is_open(next) {
                next = next.wrapping_add(1);
            }
            let len_bytes = match &gap.lacks {
                Lacking::One { len_bytes, .. } => *len_bytes,
                Lacking::Some(id) => self
                    .sessions
                    .multigets
                    .get(*id)
                    .map_or(0, |retrieval| retrieval.dropped_bytes(round_bytes)),
            };
            if next != gap.seq || sum_bytes > 0 && sum_bytes + len_bytes > round_bytes {
                break;
            }
            sum_bytes += len_bytes;
            next = next.wrapping_add(1);
            if matches!(gap.lacks, Lacking::Some(_)) {
                break;
            }
        }
        let room = self.room_for_dropped();
        let reservation = self.sessions.downloads.reserve(id, sum_bytes, room);
        self.download(id, reservation);
    }

    /// Requests as many of a client's dropped values as it has reserved memory for.
    pub(super) fn download(&mut self, id: ClientId, reservation: Reservation) {
        let Some(client) = self.sessions.clients.get_mut(id) else {
            return self.sessions.downloads.end(reservation);
        };
        client.dropped.reservation = reservation;
        let Reservation::Admitted { bytes } = reservation else {
            return;
        };
        client.dropped.room_bytes = bytes;
        client.memory.note_progress(self.now);
        let mut left_bytes = bytes;
        let mut asked = Vec::new();
        let from = client.from;
        for gap in client.dropped.unasked() {
            gap.is_asked = true;
            asked.push((gap.lacks.clone(), left_bytes));
            match gap.lacks {
                Lacking::One { len_bytes, .. } if len_bytes < left_bytes => left_bytes -= len_bytes,
                _ => break,
            }
        }
        self.sessions.mark(id);
        let root = Rc::clone(&self.root);
        for (lacks, len_bytes) in asked {
            match lacks {
                Lacking::Some(id) => multiget_send::ask_again(self, id, len_bytes, from),
                Lacking::One { to, line, .. } => with_request(&line, from, |request, quiet| {
                    walk::begin(self, &root, request, to, quiet);
                }),
            }
        }
    }

    /// Answers the dropped values of a client that is gone as misses.
    pub(super) fn give_up_dropped(&mut self, gaps: impl IntoIterator<Item = Gap>) {
        for gap in gaps.into_iter().filter(|gap| !gap.is_asked) {
            match gap.lacks {
                Lacking::Some(id) => self.sessions.finish_multiget(id),
                Lacking::One { to, line, .. } => with_request(&line, 0, |request, quiet| {
                    let op = request.op;
                    let expect = request.expect;
                    let note = &[][..];
                    let miss = request.nothing();
                    self.answer(
                        &ReplyTarget {
                            to,
                            op,
                            expect,
                            quiet,
                            note,
                        },
                        miss.as_ref(),
                    );
                }),
            }
        }
    }
}

/// Calls `then` with the request in `line`, and with whether it is quiet.
fn with_request(line: &[u8], from: u64, then: impl FnOnce(&RequestRef<'_>, bool)) {
    let request = protocol::request(line);
    let single = request
        .as_ref()
        .and_then(KeyRequest::of)
        .expect("the line was read before");
    then(
        &RequestRef::new(&single, single.key(&mut KeyScratch::new()), from),
        single.quiet(),
    );
}
