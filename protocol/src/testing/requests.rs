//! Invariant checks for the text protocol's request decoder.

use bytes::BytesMut;

use super::Cut;
use crate::decoder::{RequestDecoder, Step};
use crate::encode;
use crate::error::ProtocolError;
use crate::limits::RequestLimits;

/// An owned copy of a decoder step. Skipped data is omitted, because the number of such steps depends on how
/// the input was split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A valid request.
    Request {
        /// Its canonical form.
        plain: Vec<u8>,
        /// Its bytes as received.
        wire: Vec<u8>,
    },
    /// A rejected request.
    Reject {
        /// The cause.
        error: ProtocolError,
        /// Whether the error is sent to the client.
        reply: bool,
    },
    /// An oversized value.
    Oversized {
        /// The key that must be deleted.
        key: Vec<u8>,
    },
    /// The decoder asks to close the connection.
    Close {
        /// The error to send first.
        error: Option<ProtocolError>,
    },
}

/// Size limits for values and command lines that are so small that short test inputs exceed them.
const SMALL: RequestLimits = RequestLimits {
    value_len_bytes: 40,
    line_len_bytes: 100,
    get_line_len_bytes: 200,
};

/// Decodes `input`, split according to `cut`, and checks each step's contract. Also returns whether the input
/// ends inside a message.
///
/// # Panics
/// Panics if a decoder step violates its contract.
#[must_use]
pub fn requests(input: &[u8], limits: RequestLimits, cut: Cut) -> (Vec<Event>, bool) {
    events(input, limits, cut, RequestDecoder::next)
}

/// The decoding method under test, with or without the fast path.
type Next = for<'a> fn(&mut RequestDecoder, &'a [u8]) -> Step<'a>;

fn events(input: &[u8], limits: RequestLimits, cut: Cut, next: Next) -> (Vec<Event>, bool) {
    let mut decoder = RequestDecoder::new(limits);
    let mut events = Vec::new();
    let mut start = 0;
    let mut awaited = 0;
    let mut is_inside = false;
    for end in cut.ends(input.len()) {
        loop {
            let bytes = &input[start..end];
            let step = next(&mut decoder, bytes);
            let consumed = match step {
                Step::NeedMore { additional } => {
                    assert!(additional > 0, "asked for nothing more at {start}");
                    assert!(
                        additional <= (limits.value_len_bytes + 2).max(16 * 1024),
                        "asked for {additional}"
                    );
                    awaited = end + additional;
                    break;
                }
                Step::Close { error } => {
                    events.push(Event::Close { error });
                    return (events, false);
                }
                Step::Skipped { consumed } => consumed,
                Step::Request { consumed, .. }
                | Step::Reject { consumed, .. }
                | Step::Oversized { consumed, .. } => {
                    assert!(
                        end >= awaited,
                        "a message at {end} although {awaited} was awaited"
                    );
                    consumed
                }
            };
            assert!(
                consumed > 0 && consumed <= bytes.len(),
                "consumed {consumed} of {}",
                bytes.len()
            );
            is_inside = matches!(step, Step::Skipped { .. } | Step::Oversized { .. });
            match step {
                Step::Request { request, .. } => {
                    let mut plain = BytesMut::new();
                    encode::request::request(&mut plain, &request);
                    events.push(Event::Request {
                        plain: plain.to_vec(),
                        wire: bytes[..consumed].to_vec(),
                    });
                }
                Step::Reject { error, reply, .. } => events.push(Event::Reject { error, reply }),
                Step::Oversized { key, .. } => events.push(Event::Oversized {
                    key: key.wire().to_vec(),
                }),
                Step::Skipped { .. } | Step::NeedMore { .. } | Step::Close { .. } => {}
            }
            start += consumed;
        }
    }
    (events, is_inside || start < input.len())
}

/// Checks that the request decoder does not panic on `input` and gives the same events however the input is
/// split. Also checks that each re-encoded request decodes unchanged, and that the fast path agrees with the
/// grammar.
///
/// # Panics
/// Panics if a check fails.
pub fn check_requests(input: &[u8]) {
    for limits in [RequestLimits::default(), SMALL] {
        let whole = requests(input, limits, Cut::Whole);
        assert_eq!(
            whole,
            requests(input, limits, Cut::Bytes),
            "byte by byte, {limits:?}"
        );
        let by_grammar = events(input, limits, Cut::Whole, RequestDecoder::next_by_grammar);
        assert_eq!(whole, by_grammar, "by hand and by the grammar, {limits:?}");
        let seed = input.iter().fold(input.len() as u64, |seed, byte| {
            seed.rotate_left(5) ^ u64::from(*byte)
        });
        assert_eq!(
            whole,
            requests(input, limits, Cut::Random(seed)),
            "cut by {seed}, {limits:?}"
        );
        for event in &whole.0 {
            let Event::Request { plain, .. } = event else {
                continue;
            };
            let again = requests(plain, RequestLimits::default(), Cut::Whole);
            let expected = Event::Request {
                plain: plain.clone(),
                wire: plain.clone(),
            };
            assert_eq!(
                again,
                (vec![expected], false),
                "spelled plainly: {}",
                plain.escape_ascii()
            );
        }
    }
}
