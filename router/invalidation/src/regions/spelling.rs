//! Writes the requests for another region's router, and reads its replies. This module does no I/O.
//!
//! ```text
//! config region /other/region/     OK          the prefix of the following requests, which must not leave the region
//! delete user:1                    DELETED
//! ```
//! mcrouter lacks the first command. It gets the prefix inside each key, if it fits.

use std::collections::VecDeque;

use bytes::{BufMut as _, BytesMut};
use protocol::meta::{Base64Scratch, MetaKey};
use protocol::{Delete, Key, encode};

/// How the other router learns the routing prefix of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Prefixes {
    Apart,
    InKeys,
}

/// What a line of the other router means for the oldest request that was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Heard {
    Confirmed,
    Refused,
    /// The line answers a command without a key.
    Nothing,
    OutOfStep,
}

#[derive(Debug, Clone, Copy)]
enum Asked {
    Write,
    Prefix,
    Version,
}

/// The requests of one connection.
#[derive(Debug)]
pub(super) struct Spelling {
    prefixes: Prefixes,
    prefix: Option<Vec<u8>>,
    asked: VecDeque<Asked>,
    pub out: BytesMut,
}

impl Spelling {
    pub(super) fn new(prefixes: Prefixes) -> Self {
        Self {
            prefixes,
            prefix: None,
            asked: VecDeque::new(),
            out: BytesMut::new(),
        }
    }

    /// Appends a delete of `key`, or the encoded `set` of it. Returns false if the key is too long for this router.
    pub(super) fn write(&mut self, prefix: &[u8], key: &[u8], set: Option<&[u8]>) -> bool {
        let inside = match self.prefixes {
            Prefixes::InKeys => prefix,
            Prefixes::Apart => {
                self.announce(prefix);
                &[]
            }
        };
        let whole = [inside, key].concat();
        let mut scratch = Base64Scratch::new();
        let Ok(whole) = Key::new(&whole) else { return false };
        // A key in base64 cannot take a prefix in place.
        let parts = set.and_then(|set| Some(set.split_at(memchr::memchr(b' ', set)? + 1)));
        let is_plain = |rest: &[u8]| rest.strip_prefix(key).is_some_and(|rest| rest.starts_with(b" "));
        if let Some((verb, rest)) = parts.filter(|(_, rest)| inside.is_empty() || is_plain(rest)) {
            [verb, inside, rest]
                .iter()
                .for_each(|part| self.out.put_slice(part));
        } else if whole.is_text() {
            let key = whole;
            let noreply = false;
            encode::request::delete(&mut self.out, &Delete { key, noreply });
        } else if let Ok(key) = MetaKey::sendable(whole, &mut scratch) {
            encode::meta::begin_delete(&mut self.out, key);
            encode::meta::end(&mut self.out);
        } else {
            return false;
        }
        self.asked.push_back(Asked::Write);
        true
    }

    fn announce(&mut self, prefix: &[u8]) {
        if self.prefix.as_deref() != Some(prefix) {
            self.out
                .put_slice(&[b"config region ", prefix, encode::CRLF].concat());
            self.asked.push_back(Asked::Prefix);
            self.prefix = Some(prefix.to_vec());
        }
    }

    pub(super) fn ping(&mut self) {
        self.out.put_slice(encode::request::VERSION);
        self.asked.push_back(Asked::Version);
    }

    pub(super) fn awaits_replies(&self) -> bool {
        !self.asked.is_empty()
    }

    /// Takes one line without its end.
    pub(super) fn hear(&mut self, line: &[u8]) -> Heard {
        let word = line.split(|byte| *byte == b' ').next().unwrap_or_default();
        match (self.asked.pop_front(), word) {
            (Some(Asked::Write), b"DELETED" | b"NOT_FOUND" | b"STORED" | b"HD" | b"NF") => Heard::Confirmed,
            (Some(Asked::Write), b"NOT_STORED" | b"NS" | b"SERVER_ERROR" | b"CLIENT_ERROR" | b"ERROR") => {
                Heard::Refused
            }
            (Some(Asked::Prefix), b"OK") | (Some(Asked::Version), b"VERSION") => Heard::Nothing,
            _ => Heard::OutOfStep,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Heard, Prefixes, Spelling};

    #[test]
    fn a_prefix_goes_into_the_key_only_for_a_router_that_needs_it_there() {
        let long = "k".repeat(250);
        for (key, set, apart, in_key) in [
            ("k", None, "delete k~", Some("delete /a/b/k~")),
            (
                "k",
                Some("set k 0 9 1~x~"),
                "set k 0 9 1~x~",
                Some("set /a/b/k 0 9 1~x~"),
            ),
            ("a b", None, "md YSBi b~", Some("md L2EvYi9hIGI= b~")),
            (
                "a b",
                Some("ms YSBi 1 b~x~"),
                "ms YSBi 1 b~x~",
                Some("md L2EvYi9hIGI= b~"),
            ),
            (&long, None, &format!("delete {long}~"), None),
        ] {
            let set = set.map(|set| set.replace('~', "\r\n"));
            let written = |prefixes| {
                let mut spelling = Spelling::new(prefixes);
                let fits = spelling.write(b"/a/b/", key.as_bytes(), set.as_ref().map(String::as_bytes));
                fits.then(|| String::from_utf8_lossy(&spelling.out).replace("\r\n", "~"))
            };
            assert_eq!(
                written(Prefixes::Apart),
                Some(format!("config region /a/b/~{apart}"))
            );
            assert_eq!(written(Prefixes::InKeys).as_deref(), in_key);
        }
    }

    #[test]
    fn only_the_reply_to_a_write_confirms_it() {
        let mut spelling = Spelling::new(Prefixes::Apart);
        for prefix in [b"/a/b/", b"/a/b/", b"/c/d/"] {
            spelling.write(prefix, b"k", None);
        }
        for (line, heard) in [
            ("OK", Heard::Nothing),
            ("NOT_FOUND", Heard::Confirmed),
            ("SERVER_ERROR timeout", Heard::Refused),
            ("OK", Heard::Nothing),
            ("OK", Heard::OutOfStep),
            ("DELETED", Heard::OutOfStep),
        ] {
            assert_eq!(spelling.hear(line.as_bytes()), heard, "{line}");
        }
    }
}
