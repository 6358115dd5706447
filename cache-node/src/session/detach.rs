//! Separates a large value from its request while the value is still arriving, so that it can go straight into the
//! store. The request is then executed with an empty value, and `Context::upload` stands in for it.

use std::ops::Range;

use protocol::binary::{self, HEADER_LEN};
use protocol::meta::{KeyScratch, SetMode};
use protocol::{Request, RequestLimits, StoreVerb};

/// Where a binary request has the length of its key, of its extras and of its whole body.
const KEY_LEN_AT: usize = 2;
const EXTRAS_LEN_AT: usize = 4;
const BODY_LEN: Range<usize> = 8..12;
const CRLF: &[u8] = b"\r\n";

/// A request that stores a whole value, without that value.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Detached {
    /// The bytes before the value, changed to announce an empty one.
    pub(crate) head: Vec<u8>,
    pub(crate) key: Vec<u8>,
    /// The place of the value in the original request.
    pub(crate) value: Range<usize>,
}

/// Detaches the value of a text request that begins with `input` and lacks `missing` bytes.
pub(super) fn text(input: &[u8], missing: usize) -> Option<Detached> {
    let start = input.iter().position(|byte| *byte == b'\n')? + 1;
    let len = (input.len() + missing).checked_sub(start + CRLF.len())?;
    let mut words = input[..start]
        .trim_ascii_end()
        .split(|byte| *byte == b' ')
        .scan(0, |at, word| {
            Some((std::mem::replace(at, *at + word.len() + 1), word))
        })
        .filter(|(_at, word)| !word.is_empty());
    let words_between = if words.next()?.1 == b"ms" { 1 } else { 3 };
    let (at, word) = words.nth(words_between)?;
    if word != itoa::Buffer::new().format(len).as_bytes() {
        return None;
    }
    let mut head = [&input[..at], b"0", &input[at + word.len()..start], CRLF].concat();
    let key = match protocol::request(&head)? {
        Request::Store(store) if !matches!(store.verb, StoreVerb::Append | StoreVerb::Prepend) => {
            store.key.as_bytes().to_vec()
        }
        Request::MetaSet(set) if is_whole(set.mode) && !protocol::stage::is_step(&set) => {
            set.key.decode(&mut KeyScratch::new()).as_bytes().to_vec()
        }
        _other => return None,
    };
    head.truncate(head.len() - CRLF.len());
    let value = start..start + len;
    Some(Detached { head, key, value })
}

/// The same for a binary request.
pub(super) fn binary(input: &[u8], missing: usize) -> Option<Detached> {
    let header = input.first_chunk::<HEADER_LEN>()?;
    let key_len = u16::from_be_bytes([header[KEY_LEN_AT], header[KEY_LEN_AT + 1]]);
    let body_len = u32::from(key_len) + u32::from(header[EXTRAS_LEN_AT]);
    let mut head = input.get(..HEADER_LEN + body_len as usize)?.to_vec();
    head[BODY_LEN].copy_from_slice(&body_len.to_be_bytes());
    let binary::Step::Request { request, .. } =
        binary::RequestDecoder::new(RequestLimits::default()).next(&head)
    else {
        return None;
    };
    let key = match request.command {
        binary::Command::Store(store) if is_whole(store.mode) => store.key.as_bytes().to_vec(),
        _other => return None,
    };
    let value = head.len()..input.len() + missing;
    Some(Detached { head, key, value })
}

fn is_whole(mode: SetMode) -> bool {
    matches!(mode, SetMode::Set | SetMode::Add | SetMode::Replace)
}

#[cfg(test)]
mod tests {
    use super::text;

    #[test]
    fn only_the_length_of_a_request_that_stores_a_whole_value_changes() {
        for (line, expected) in [
            ("set k 500 500 500\r\n", Some(("set k 500 500 0\r\n", "k"))),
            (
                "cas  500 1 2  500 500 noreply \n",
                Some(("cas  500 1 2  0 500 noreply \n", "500")),
            ),
            (
                "ms a2V5 500 b T500 MR\r\n",
                Some(("ms a2V5 0 b T500 MR\r\n", "key")),
            ),
            ("ms k 500 MA\r\n", None),
            ("prepend k 0 0 500\r\n", None),
            ("set k 0 0 +500\r\n", None),
            ("get a b c 500\r\n", None),
        ] {
            let expected =
                expected.map(|(head, key)| (head.into(), key.into(), line.len()..line.len() + 500));
            let detached = text(format!("{line}a\nb").as_bytes(), 499);
            assert_eq!(
                detached.map(|got| (got.head, got.key, got.value)),
                expected,
                "{line}"
            );
        }
    }
}
