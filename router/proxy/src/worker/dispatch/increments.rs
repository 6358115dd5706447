//! Sends a client's pipelined `incr` of one key as a single one, if they would each wait for the one before.
//!
//! Servers add modulo 2^64, so the replies to all of them follow from the last.

use std::rc::Rc;

use protocol::{Arith, ArithVerb, Request};

use crate::wire::ids::{ClientId, ReplyTo};
use crate::wire::request::{KeyRequest, Op, RequestRef};
use crate::worker::Core;

/// The most increments that go as one.
const JOINED_MAX: usize = 1024;
/// No `incr` has a longer line, unless it has extra spaces.
const LINE_MAX_BYTES: usize = 300;

/// The deltas of the increments at the start of `input` that are like `first`, and their length in bytes.
fn following(first: &Arith<'_>, input: &[u8]) -> (Vec<u64>, usize) {
    let mut deltas = Vec::new();
    let mut used = 0;
    while deltas.len() + 1 < JOINED_MAX
        && let Some(end) = input[used..]
            .iter()
            .take(LINE_MAX_BYTES)
            .position(|byte| *byte == b'\n')
        && let Some(Request::Arith(next)) = protocol::request(&input[used..=used + end])
        && (next.verb, next.key, next.noreply) == (first.verb, first.key, first.noreply)
    {
        deltas.push(next.delta);
        used += end + 1;
    }
    (deltas, used)
}

impl Core {
    /// Dispatches `first` together with the increments that follow it in `input`. Returns their length in bytes, or
    /// `None` if there are none.
    #[cold]
    pub(super) fn join_increments(&mut self, id: ClientId, first: &Arith<'_>, input: &[u8]) -> Option<usize> {
        let key = first.key.as_bytes();
        if first.verb != ArithVerb::Incr || super::screening::is_suspect(&KeyRequest::Arith(*first), key) {
            return None;
        }
        let (later, used) = Some(following(first, input)).filter(|(later, _)| !later.is_empty())?;
        let client = self.sessions.clients.get_mut(id)?;
        let delta = later.iter().copied().fold(first.delta, u64::wrapping_add);
        client.note_write(key, false);
        let from = client.from;
        let count = later.len() as u64 + 1;
        let to = if first.noreply {
            ReplyTo::Discard
        } else {
            let seq = client.queue.reserve_reply_slot(used);
            self.sessions.increments.insert((id, seq), later);
            ReplyTo::Client { id, seq }
        };
        self.sessions.counters.requests.count(Op::Incr, count);
        self.serving = first.noreply.then_some(id);
        let all = KeyRequest::Arith(Arith { delta, ..*first });
        // It has waited for an earlier write of its key, which came after all gets.
        let root = Rc::clone(&self.root);
        self.begin_write((id, false), &root, &RequestRef::new(&all, key, from), (to, false));
        self.serving = None;
        Some(used)
    }
}
