//! A retrieval of several keys, put together from the answers of several servers. Sans-io.
//!
//! Each server is asked once for all its keys: a *part*. Values come in whatever order servers answer and leave in
//! the order the client asked. A part that fails is so many misses, or an error, as its pool says; keys that handles wait
//! for have their own ways on.

use client::ValueAt;
use protocol::binary::Tag;
use servers::server::FailureReply;

use crate::wire::failure::UpstreamError;
use crate::wire::ids::{CallId, ClientId, Watcher};
use crate::wire::reply::{Kind, ReplyRef};
use crate::wire::request::Op;

/// Room a used one keeps for the next.
const DATA_KEPT_BYTES: usize = 64 * 1024;

/// A retrieval under way.
#[derive(Debug)]
pub(crate) struct Multiget {
    pub client: ClientId,
    pub seq: u32,
    pub op: Op,
    /// For a client of the binary protocol, whose frame each key came in.
    pub tags: Vec<Tag>,
    /// The VALUE blocks that have come, one behind the other.
    data: Vec<u8>,
    /// Per key of the client, where its VALUE block is: start and length; length 0 is a miss.
    blocks: Vec<(usize, usize)>,
    /// What each line asks for. Kept for reuse beyond `parts_used`.
    parts: Vec<Part>,
    parts_used: usize,
    /// Keys without an answer.
    waiting: usize,
    /// More keys may come.
    open: bool,
    /// Nobody waits for it any more, and not all of its keys will be answered.
    abandoned: bool,
    pub hits: usize,
    /// Whether another portion of the same retrieval follows.
    pub continues: bool,
    /// What its client was counted to hold for it, in bytes.
    pub counted: usize,
    /// What it counts for in [`Flight`](super::flight::Flight).
    pub expected: usize,
    /// Who wants to know of its misses.
    pub watcher: Watcher,
    missing: Missing,
    error: Option<Failure>,
}

/// Watched keys that are missing.
#[derive(Debug, Default)]
pub(crate) struct Missing {
    /// The client's number of each key, and where it ends in `keys`.
    places: Vec<(u32, usize)>,
    keys: Vec<u8>,
}

impl Missing {
    fn add(&mut self, number: u32, key: &[u8]) {
        self.keys.extend_from_slice(key);
        self.places.push((number, self.keys.len()));
    }

    fn clear(&mut self) {
        self.places.clear();
        self.keys.clear();
    }

    /// The client's number of the first, if there is one.
    pub(crate) fn first(&self) -> Option<u32> {
        self.places.first().map(|(number, _)| *number)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(0).chain(self.places.iter().map(|(_, end)| *end));
        self.places
            .iter()
            .zip(starts)
            .map(|((_, end), start)| &self.keys[start..*end])
    }
}

#[derive(Debug, Default)]
struct Part {
    /// The client's keys, in the order of the line.
    keys: Vec<u32>,
    /// Those for which handles wait, by their place on the line.
    calls: Vec<(u32, CallId)>,
}

/// Why the whole retrieval fails.
#[derive(Debug, Clone)]
enum Failure {
    ServerConnection(UpstreamError),
    Line(Vec<u8>),
}

impl Multiget {
    pub(crate) const fn new(client: ClientId, seq: u32, op: Op) -> Self {
        Self {
            client,
            seq,
            op,
            tags: Vec::new(),
            data: Vec::new(),
            blocks: Vec::new(),
            parts: Vec::new(),
            parts_used: 0,
            waiting: 0,
            open: true,
            abandoned: false,
            hits: 0,
            continues: false,
            counted: 0,
            expected: 0,
            watcher: Watcher::NOBODY,
            missing: Missing {
                places: Vec::new(),
                keys: Vec::new(),
            },
            error: None,
        }
    }

    /// Makes a used one ready for another retrieval; its room is used again.
    pub(crate) fn renew(&mut self, client: ClientId, seq: u32, op: Op) {
        self.client = client;
        self.seq = seq;
        self.op = op;
        self.tags.clear();
        self.data.clear();
        if self.data.capacity() > DATA_KEPT_BYTES {
            self.data = Vec::new();
        }
        self.blocks.clear();
        self.parts_used = 0;
        self.waiting = 0;
        self.open = true;
        self.abandoned = false;
        self.hits = 0;
        self.continues = false;
        self.counted = 0;
        self.expected = 0;
        self.watcher = Watcher::NOBODY;
        self.missing.clear();
        self.error = None;
    }

    /// The next key of the client.
    pub(crate) fn key(&mut self) -> u32 {
        self.blocks.push((0, 0));
        self.waiting += 1;
        u32::try_from(self.blocks.len() - 1).expect("a line has fewer than four thousand million keys")
    }

    /// All keys have come.
    pub(crate) fn close(&mut self) {
        self.open = false;
    }

    /// Another part, which will have to answer.
    pub(crate) fn open_part(&mut self) -> u32 {
        if self.parts_used == self.parts.len() {
            self.parts.push(Part::default());
        }
        let part = &mut self.parts[self.parts_used];
        part.keys.clear();
        part.calls.clear();
        self.parts_used += 1;
        u32::try_from(self.parts_used - 1).expect("fewer parts than keys")
    }

    /// Adds a key to a part, and whoever waits for it.
    pub(crate) fn add(&mut self, part: u32, key: u32, call: Option<CallId>) {
        let part = &mut self.parts[part as usize];
        if let Some(call) = call {
            let place = u32::try_from(part.keys.len()).expect("a line is shorter than that");
            part.calls.push((place, call));
        }
        part.keys.push(key);
    }

    /// Whether one line asks for all there is, and nobody waits but the client.
    pub(crate) fn is_one_line(&self) -> bool {
        self.parts_used == 1 && self.waiting == self.parts[0].keys.len() && self.parts[0].calls.is_empty()
    }

    /// A part is over: whoever waits for keys of it, by their places on the line. The others have no answer yet.
    pub(crate) fn take_calls(&mut self, part: u32) -> Vec<(u32, CallId)> {
        std::mem::take(&mut self.parts[part as usize].calls)
    }

    /// A part has answered with these VALUE blocks of `body`. Keys that handles wait for are passed over.
    pub(crate) fn answered(&mut self, part: u32, values: &[ValueAt], body: &[u8]) {
        let part = &self.parts[part as usize];
        if let (Some(first), Some(last)) = (values.first(), values.last()) {
            let base = self.data.len();
            let (start, end) = (first.start as usize, last.end as usize);
            self.data.extend_from_slice(&body[start..end]);
            for value in values {
                if !part.calls.is_empty() && part.calls.iter().any(|(place, _)| *place == value.key) {
                    continue;
                }
                if let Some(key) = part.keys.get(value.key as usize) {
                    self.hits += 1;
                    self.blocks[*key as usize] = (
                        base + value.start as usize - start,
                        (value.end - value.start) as usize,
                    );
                }
            }
        }
        self.waiting -= part.keys.len() - part.calls.len();
    }

    /// How many keys a part asks for.
    pub(crate) fn keys_of(&self, part: u32) -> usize {
        self.parts[part as usize].keys.len()
    }

    /// Notes which of the `keys` on the line of a part have none of the `values`. Only the client waits for them.
    pub(crate) fn note_missing(&mut self, part: u32, values: &[ValueAt], keys: &[u8]) {
        let part = &self.parts[part as usize];
        let mut values = values.iter().map(|value| value.key).peekable();
        for ((place, number), key) in (0_u32..).zip(&part.keys).zip(keys.split(|byte| *byte == b' ')) {
            let is_there = values.next_if_eq(&place).is_some();
            if !is_there && part.calls.iter().all(|(called, _)| *called != place) {
                self.missing.add(*number, key);
            }
        }
    }

    /// The missing keys, if all keys have been answered and somebody watches them.
    pub(crate) fn take_missing(&mut self) -> Option<Missing> {
        let is_told = self.waiting == 0 && !self.open && !self.abandoned && self.error.is_none();
        (is_told && !self.missing.places.is_empty()).then(|| std::mem::take(&mut self.missing))
    }

    /// Waits for one more answer about a missing key.
    pub(crate) fn wait_again(&mut self) {
        self.waiting += 1;
    }

    /// One key has its answer: its VALUE block, or nothing.
    pub(crate) fn answered_one(&mut self, key: u32, block: &[u8]) {
        if !block.is_empty() {
            self.blocks[key as usize] = (self.data.len(), block.len());
            self.data.extend_from_slice(block);
            self.hits += 1;
        }
        self.waiting -= 1;
    }

    /// How many keys of a part only the client waits for.
    pub(crate) fn misses_of(&self, part: u32) -> usize {
        let part = &self.parts[part as usize];
        part.keys.len() - part.calls.len()
    }

    /// A part has failed: the keys that only the client waits for are misses.
    pub(crate) fn missed(&mut self, part: u32) {
        self.waiting -= self.misses_of(part);
    }

    /// The whole retrieval fails.
    pub(crate) fn fail(&mut self, error: UpstreamError) {
        self.error.get_or_insert(Failure::ServerConnection(error));
    }

    /// The same, with a line that a server or route gave.
    pub(crate) fn fail_with_line(&mut self, line: &[u8]) {
        self.error.get_or_insert_with(|| Failure::Line(line.to_vec()));
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.waiting == 0 && !self.open || self.abandoned && !self.has_calls()
    }

    /// Nobody waits for it any more but handles, for keys of theirs.
    pub(crate) fn abandon(&mut self) {
        self.abandoned = true;
        self.open = false;
        self.discard();
    }

    fn has_calls(&self) -> bool {
        let parts = self.parts.iter().take(self.parts_used);
        parts.into_iter().any(|part| !part.calls.is_empty())
    }

    /// Forgets the values that have come.
    pub(crate) fn discard(&mut self) {
        self.data = Vec::new();
        self.blocks.fill((0, 0));
    }

    /// The values that have come, in bytes.
    pub(crate) fn len_bytes(&self) -> usize {
        self.data.len()
    }

    pub(crate) fn misses(&self) -> u64 {
        (self.blocks.len() - self.hits) as u64
    }

    pub(crate) fn failed(&self) -> bool {
        self.error.is_some()
    }

    /// Why the whole retrieval fails, if it does.
    pub(crate) fn failure(&self) -> Option<ReplyRef<'_>> {
        self.error.as_ref().map(|error| match error {
            Failure::ServerConnection(error) => ReplyRef::Failed {
                error: *error,
                gets: FailureReply::Error,
            },
            Failure::Line(bytes) => ReplyRef::Said {
                kind: Kind::ServerError,
                bytes,
            },
        })
    }

    /// The VALUE block of each key in the order asked; an empty one is a miss.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = &[u8]> {
        let blocks = self.blocks.iter();
        blocks.map(|&(start, length)| &self.data[start..start + length])
    }

    /// Appends the answer: the values in the order asked, and END if they are the last; or why not.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        match &self.error {
            Some(Failure::ServerConnection(error)) => out.extend_from_slice(error.line()),
            Some(Failure::Line(line)) => out.extend_from_slice(line),
            None => {
                out.reserve(self.data.len() + 5);
                for block in self.blocks() {
                    out.extend_from_slice(block);
                }
                if !self.continues {
                    out.extend_from_slice(protocol::encode::response::END);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use client::ValueAt;

    use super::Multiget;
    use crate::wire::arena::Id;
    use crate::wire::request::Op;

    /// Asks for keys 0.. in parts given as digits, answers the parts in `order` with the keys that hit.
    fn gathered(parts: &[&str], order: &[(usize, &str)]) -> String {
        let mut retrieval = Multiget::new(Id::nobody(), 0, Op::Get);
        let keys = parts.iter().map(|part| part.len()).sum::<usize>();
        for _ in 0..keys {
            retrieval.key();
        }
        for part in parts {
            let opened = retrieval.open_part();
            for key in part.chars() {
                retrieval.add(opened, key.to_digit(10).expect("a digit"), None);
            }
        }
        retrieval.close();
        for (part, hits) in order {
            assert!(!retrieval.is_complete());
            let mut body = String::new();
            let mut values = Vec::new();
            for hit in hits.chars() {
                let start = u32::try_from(body.len()).expect("short");
                body.push_str(&format!("<{hit}>"));
                values.push(ValueAt {
                    key: u32::try_from(parts[*part].find(hit).expect("asked for")).expect("short"),
                    start,
                    end: u32::try_from(body.len()).expect("short"),
                });
            }
            body.push_str("END\r\n");
            retrieval.answered(u32::try_from(*part).expect("short"), &values, body.as_bytes());
        }
        assert!(retrieval.is_complete());
        let mut out = Vec::new();
        retrieval.write(&mut out);
        String::from_utf8(out).expect("ascii")
    }

    #[test]
    fn values_leave_in_the_order_asked_whoever_answers_first() {
        for (parts, order, expected) in [
            (
                &["02", "13"][..],
                &[(1, "13"), (0, "02")][..],
                "<0><1><2><3>END\r\n",
            ),
            (&["02", "13"], &[(0, "2"), (1, "")], "<2>END\r\n"),
            (&["0", "1", "2"], &[(2, "2"), (0, ""), (1, "1")], "<1><2>END\r\n"),
            (&["01"], &[(0, "")], "END\r\n"),
        ] {
            assert_eq!(gathered(parts, order), expected);
        }
    }
}
