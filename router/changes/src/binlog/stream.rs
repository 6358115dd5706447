//! Decodes events while their pieces arrive, in bounded memory. A compressed transaction can have any size.

use std::fmt;

use super::compressed::{CHECKSUM_BYTES, EVENT_MAX_BYTES, Payload, Step};
use super::event::{Event, HEADER_BYTES, Header, Held, Parser, implied};

/// How much is kept of an event that is too large. It is enough to find the table of its rows.
const START_BYTES: usize = 1 << 17;

/// Whether more pieces of an event follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Piece {
    /// The event goes on in the next piece.
    More,
    /// The event ends with this piece.
    Last,
}

/// What [`Decoder::pull`] has found.
#[derive(Debug)]
pub enum Next {
    /// The next event. Those of a compressed transaction all have the position of its end.
    Event(Header, Event),
    /// An event that is damaged, unknown or too large. It may have changed any table.
    Unreadable(Option<Header>),
    /// A block was decompressed, and completed no event. The caller can do other work before it pulls again.
    Busy,
}

/// A compressed transaction that is being read.
struct Transaction {
    header: Header,
    payload: Payload,
    /// Decompressed events. Those before `taken_bytes` are decoded.
    events: Vec<u8>,
    taken_bytes: usize,
    /// How much is still to come of an event that is too large.
    skipped_bytes: usize,
}

#[derive(Default)]
enum State {
    #[default]
    Between,
    /// The pieces of an event so far.
    Collecting(Vec<u8>, Held),
    Unpacking(Transaction),
    /// The remaining pieces of an unreadable event are ignored.
    Skipping,
}

/// Decodes binlog events in order, and remembers the table maps that row events refer to.
#[derive(Default)]
pub struct Decoder {
    parser: Parser,
    state: State,
    has_more_pieces: bool,
    /// Up to two results, the next one last.
    ready: Vec<Next>,
}

impl fmt::Debug for Decoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decoder").finish_non_exhaustive()
    }
}

impl Decoder {
    /// Decodes a binlog event. A compressed transaction yields all the events inside it, so the result can be of
    /// any size. Returns `None` if the event is unreadable.
    pub fn events(&mut self, event: &[u8]) -> Option<Vec<(Header, Event)>> {
        self.push(event, Piece::Last);
        let mut events = Some(Vec::new());
        while let Some(next) = self.pull() {
            match (next, &mut events) {
                (Next::Event(header, event), Some(events)) => events.push((header, event)),
                (Next::Unreadable(_), _) => events = None,
                _ => {}
            }
        }
        events
    }

    /// Takes the next piece of an event. The first piece must hold the headers. Call [`Decoder::pull`] until it
    /// returns `None` before you push the next one.
    pub fn push(&mut self, bytes: &[u8], piece: Piece) {
        if !std::mem::replace(&mut self.has_more_pieces, piece == Piece::More) {
            self.state = match Header::read(bytes) {
                Some(header) if header.holds_transaction() => self.unpack(header, bytes),
                _ if piece == Piece::More => State::Collecting(bytes.to_vec(), Held::Whole),
                _ => return self.decode(bytes, Held::Whole),
            };
        } else {
            match &mut self.state {
                State::Collecting(event, held) if event.len() + bytes.len() > EVENT_MAX_BYTES => {
                    *event = event[..event.len().min(START_BYTES)].to_vec();
                    *held = Held::Start;
                }
                State::Collecting(event, Held::Whole) => event.extend_from_slice(bytes),
                State::Unpacking(transaction) => transaction.payload.push(bytes),
                State::Between | State::Skipping | State::Collecting(_, Held::Start) => {}
            }
        }
        if piece == Piece::Last {
            match std::mem::take(&mut self.state) {
                State::Collecting(event, held) => self.decode(&event, held),
                State::Unpacking(mut transaction) => {
                    transaction.payload.complete();
                    self.state = State::Unpacking(transaction);
                }
                State::Between | State::Skipping => {}
            }
        }
    }

    fn unpack(&mut self, header: Header, event: &[u8]) -> State {
        let Some(payload) = event.get(HEADER_BYTES..).and_then(Payload::new) else {
            self.ready.push(Next::Unreadable(Some(header)));
            return State::Skipping;
        };
        State::Unpacking(Transaction {
            header,
            payload,
            events: Vec::new(),
            taken_bytes: 0,
            skipped_bytes: 0,
        })
    }

    fn decode(&mut self, bytes: &[u8], held: Held) {
        let Some((header, event)) = self.parser.event(bytes, held) else {
            return self.ready.push(Next::Unreadable(Header::read(bytes)));
        };
        let implied = implied(&header, bytes).map(|event| Next::Event(header, event));
        self.ready.extend(implied);
        self.ready.push(Next::Event(header, event));
    }

    /// Returns the next result, or `None` if the decoder needs another piece.
    pub fn pull(&mut self) -> Option<Next> {
        let State::Unpacking(transaction) = &mut self.state else {
            return self.ready.pop();
        };
        let header = transaction.header;
        match transaction.pull(&mut self.parser) {
            Some(Pulled::Next(next)) => return Some(next),
            Some(Pulled::NeedsInput) => return None,
            Some(Pulled::Ended) => {}
            None => self.ready.push(Next::Unreadable(Some(header))),
        }
        self.state = State::Skipping;
        self.ready.pop()
    }
}

enum Pulled {
    Next(Next),
    NeedsInput,
    Ended,
}

impl Transaction {
    /// Returns `None` if the rest of the transaction is unreadable.
    fn pull(&mut self, parser: &mut Parser) -> Option<Pulled> {
        let skipped = self.skipped_bytes.min(self.events.len() - self.taken_bytes);
        self.taken_bytes += skipped;
        self.skipped_bytes -= skipped;
        let rest = &self.events[self.taken_bytes..];
        if let Some(header) = Header::read(rest) {
            let length = usize::try_from(header.length_bytes).ok()?;
            let (needed, held) = match length > EVENT_MAX_BYTES {
                true => (START_BYTES, Held::Start),
                false => (length, Held::Whole),
            };
            if let Some(event) = rest.get(..needed) {
                let (mut header, event) = parser.event(event, held)?;
                header.next_position = self.header.next_position;
                self.skipped_bytes = length;
                return Some(Pulled::Next(Next::Event(header, event)));
            }
        }
        self.events.drain(..std::mem::take(&mut self.taken_bytes));
        match self.payload.step(&mut self.events)? {
            Step::GoesOn => Some(Pulled::Next(Next::Busy)),
            Step::NeedsInput => Some(Pulled::NeedsInput),
            Step::Ended => {
                (self.events.len() <= CHECKSUM_BYTES && self.skipped_bytes == 0).then_some(Pulled::Ended)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::{Decoder, EVENT_MAX_BYTES, Event, HEADER_BYTES, Next, Piece, State};

    const ID: [u8; 8] = [18, 0, 0, 0, 0, 0, 1, 0];

    fn header(kind: u8, body_bytes: usize) -> Vec<u8> {
        let mut header = vec![0; HEADER_BYTES];
        header[4] = kind;
        let length = u32::try_from(HEADER_BYTES + body_bytes).expect("short");
        header[9..13].copy_from_slice(&length.to_le_bytes());
        header
    }

    fn event(kind: u8, body: &[u8]) -> Vec<u8> {
        [&header(kind, body.len()), body].concat()
    }

    /// The table `s.t` with one `LONGBLOB`.
    fn table() -> Vec<u8> {
        event(19, &[&ID[..], b"\x01s\0\x01t\0\x01\xFC\x01\x04\0"].concat())
    }

    /// An insert into that table, without the `length` bytes of its value.
    fn insert(length: usize) -> Vec<u8> {
        let size = u32::try_from(length).expect("short").to_le_bytes();
        let start = [&ID[..], &[1, 1, 0], &size].concat();
        [header(23, start.len() + length), start].concat()
    }

    fn compressed(frame: &[u8]) -> Vec<u8> {
        event(40, &[&[2, 1, 0, 0], frame].concat())
    }

    /// A zstd frame with the parts as raw blocks, each followed by a number of zeros.
    fn frame(parts: &[(Vec<u8>, usize)]) -> Vec<u8> {
        let block = |kind: usize, length: usize| (length << 3 | kind << 1).to_le_bytes()[..3].to_vec();
        let mut frame = vec![0x28, 0xB5, 0x2F, 0xFD, 0, 0x38];
        for (raw, zeros) in parts {
            frame.extend([block(0, raw.len()), raw.clone()].concat());
            for from in (0..*zeros).step_by(1 << 17) {
                frame.extend([block(1, (zeros - from).min(1 << 17)), vec![0]].concat());
            }
        }
        [frame, vec![1, 0, 0]].concat()
    }

    /// Pushes each event in pieces. Returns a letter for each result, and the most bytes of events that were held.
    fn read(events: &[Vec<u8>], piece_bytes: usize) -> (String, usize) {
        let mut decoder = Decoder::default();
        let mut letters = String::new();
        let mut most = 0;
        for event in events {
            let mut pieces = event.chunks(piece_bytes).peekable();
            while let Some(bytes) = pieces.next() {
                decoder.push(bytes, pieces.peek().map_or(Piece::Last, |_| Piece::More));
                while let Some(next) = decoder.pull() {
                    if let State::Unpacking(transaction) = &decoder.state {
                        most = most.max(transaction.events.len());
                    }
                    letters += match next {
                        Next::Event(_, Event::Rows(rows)) => rows.changes(&[]).map_or("r", |_| "R"),
                        Next::Event(_, Event::Commit) => "C",
                        Next::Event(..) => ".",
                        Next::Unreadable(_) => "!",
                        Next::Busy => "",
                    };
                }
            }
        }
        (letters, most)
    }

    #[test]
    fn a_transaction_is_read_from_pieces_of_any_size() {
        let row = [insert(100_000), vec![7; 100_000]].concat();
        let events = [table(), row.repeat(5), event(16, &[0; 8])].concat();
        let packed = compress_to_vec(&events[..], CompressionLevel::Uncompressed);
        let plain = event(40, &[&[0], &events[..]].concat());
        for payload in [compressed(&packed), plain] {
            for (piece_bytes, checksum) in [(1000, &[][..]), (200_000, &[9; 4]), (usize::MAX, &[9; 4])] {
                let payload = [&payload, checksum].concat();
                assert_eq!(read(&[payload], piece_bytes).0, ".RRRRRC", "{piece_bytes}");
            }
        }
    }

    #[test]
    fn a_transaction_of_more_than_a_gibibyte_takes_little_memory() {
        let mut parts = vec![(table(), 0), (insert(1 << 30), 1 << 30)];
        parts.extend([(insert(10), 10), (event(16, &[0; 8]), 0)]);
        let (letters, most_bytes) = read(&[compressed(&frame(&parts))], usize::MAX);
        assert_eq!(letters, ".rRC");
        assert!(most_bytes < 1 << 20, "{most_bytes}");
    }

    #[test]
    fn rows_that_are_too_large_still_name_their_table() {
        let large = [insert(EVENT_MAX_BYTES), vec![0; EVENT_MAX_BYTES]].concat();
        assert_eq!(read(&[table(), large, insert(0)], 0xFF_FFFF).0, ".rR");
    }

    #[test]
    fn the_decoder_goes_on_after_an_unreadable_event() {
        let mut ignorable = event(200, &[]);
        ignorable[17] = 0x80;
        let whole = frame(&[(table(), 0), (insert(9), 9)]);
        for (event, expected, why) in [
            (event(200, &[]), "!", "an unknown type"),
            (ignorable, ".", "an unknown type that may be skipped"),
            (vec![0; 5], "!", "no header"),
            (insert(0), "!", "rows without a table"),
            (event(40, &[2, 1, 7, 0]), "!", "an unknown compression"),
            (compressed(&whole[..whole.len() - 3]), "!", "half a frame"),
            (
                compressed(&frame(&[(table(), 0), (insert(9), 1)])),
                ".!",
                "half an event",
            ),
        ] {
            let (letters, _) = read(&[event, table(), insert(0)], usize::MAX);
            assert_eq!(letters, format!("{expected}.R"), "{why}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_damaged_transaction_does_not_stop_the_decoder(at: prop::sample::Index, byte: u8) {
            let events = [table(), insert(40), vec![7; 40], event(16, &[0; 8])].concat();
            let mut damaged = compressed(&compress_to_vec(&events[..], CompressionLevel::Fastest));
            *at.get_mut(&mut damaged) = byte;
            prop_assert!(read(&[damaged, table(), insert(0)], 40).0.ends_with(".R"));
        }
    }
}
