//! Translates binary protocol requests into text requests. Gets of text keys become `gets` or `gats`.
//! Everything else becomes a meta command, which supports binary keys and returns the cas unique that the
//! reply frame needs.

use bytes::BytesMut;
use protocol::binary::{Command, Request};
use protocol::encode::meta as encode;
use protocol::meta::{self, Base64Scratch, MetaKey, SetMode};
use protocol::{ArithVerb, Exptime, Key, RequestDecoder, RequestLimits, Step};

use crate::wire::request::KeyRequest;

/// The largest exptime in text commands, which use 31 bits. Binary frames use 32.
const EXPTIME_MAX: i64 = i32::MAX as i64;

/// A reusable buffer for the translated request line.
#[derive(Debug, Default)]
pub(crate) struct Spelling(BytesMut);

impl Spelling {
    /// Translates a frame into a single-key request. Returns `None` if the frame has no key, or a binary key
    /// that is too long for base64.
    pub(crate) fn translate<'a>(&'a mut self, request: &Request<'a>) -> Option<KeyRequest<'a>> {
        self.of(request.command, request.cas)
    }

    /// Builds an `md` of `key`. Returns `None` for a binary key that is too long for base64.
    pub(crate) fn delete<'a>(&'a mut self, key: Key<'a>) -> Option<KeyRequest<'a>> {
        self.of(Command::Delete { key }, None)
    }

    #[inline]
    fn of<'a>(&'a mut self, command: Command<'a>, cas: Option<u64>) -> Option<KeyRequest<'a>> {
        let key = command.key()?;
        let (with_cas, touch) = match command {
            Command::Get { .. } => (true, None),
            Command::GetAndTouch { exptime, .. } => (true, Some(sendable(exptime))),
            _ => (false, None),
        };
        if with_cas && key.is_text() {
            return Some(KeyRequest::Get { with_cas, touch, key });
        }
        self.0.clear();
        spell(
            &mut self.0,
            command,
            cas,
            MetaKey::sendable(key, &mut Base64Scratch::new()).ok()?,
        );
        let Step::Request { request: line, .. } = RequestDecoder::new(RequestLimits::default()).next(&self.0)
        else {
            invariant!(false, "what we spell is a request");
            return None;
        };
        match (KeyRequest::of(&line)?, command) {
            (KeyRequest::MetaSet(set), Command::Store(store)) => Some(KeyRequest::MetaSet(meta::Set {
                data: store.data,
                ..set
            })),
            (single, _) => Some(single),
        }
    }
}

/// Writes the meta command for a frame. A store is written without its data, which avoids a copy.
fn spell(line: &mut BytesMut, command: Command<'_>, cas: Option<u64>, key: MetaKey<'_>) {
    match command {
        Command::Store(_) => encode::begin_set(line, key, 0),
        Command::Delete { .. } => encode::begin_delete(line, key),
        Command::Arith(_) => encode::begin_arith(line, key),
        _ => encode::begin_get(line, key),
    }
    match command {
        Command::Delete { .. } => {}
        Command::Store(store) => {
            encode::flag(line, b'c');
            if store.flags != 0 {
                encode::flag_number(line, b'F', u64::from(store.flags));
            }
            if store.exptime != Exptime::NEVER {
                encode::flag_signed(line, b'T', sendable(store.exptime).0);
            }
            match store.mode {
                SetMode::Append => encode::flag_bytes(line, b'M', b"A"),
                SetMode::Prepend => encode::flag_bytes(line, b'M', b"P"),
                // If a binary request has a cas unique, set, add and replace all mean the same
                // compare-and-swap.
                SetMode::Add if cas.is_none() => encode::flag_bytes(line, b'M', b"E"),
                SetMode::Replace if cas.is_none() => encode::flag_bytes(line, b'M', b"R"),
                SetMode::Set | SetMode::Add | SetMode::Replace => {}
            }
        }
        Command::Arith(arith) => {
            encode::flag(line, b'c');
            encode::flag(line, b'v');
            encode::flag_number(line, b'D', arith.delta);
            if arith.verb == ArithVerb::Decr {
                encode::flag_bytes(line, b'M', b"D");
            }
            if let Some((initial, exptime)) = arith.initial {
                encode::flag_signed(line, b'N', sendable(exptime).0);
                encode::flag_number(line, b'J', initial);
            }
        }
        Command::Touch { exptime, .. } => {
            encode::flag(line, b'c');
            encode::flag(line, b'f');
            encode::flag_signed(line, b'T', sendable(exptime).0);
        }
        command => {
            for letter in *b"cfv" {
                encode::flag(line, letter);
            }
            if let Command::GetAndTouch { exptime, .. } = command {
                encode::flag_signed(line, b'T', sendable(exptime).0);
            }
        }
    }
    if let Some(cas) = cas
        && !matches!(
            command,
            Command::Get { .. } | Command::GetAndTouch { .. } | Command::Touch { .. }
        )
    {
        encode::flag_number(line, b'C', cas);
    }
    encode::end(line);
    if matches!(command, Command::Store(_)) {
        encode::end(line);
    }
}

/// Maps an exptime beyond the year 2038 to "never".
fn sendable(exptime: Exptime) -> Exptime {
    if exptime.0 > EXPTIME_MAX {
        Exptime::NEVER
    } else {
        exptime
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use protocol::RequestLimits;
    use protocol::binary::{RequestDecoder, Step};

    use super::Spelling;

    /// Returns the text request that a server receives for a binary request frame.
    fn sent(opcode: u8, cas: u8, extras: &[u8], key: &[u8], value: &[u8]) -> String {
        let len = |part: &[u8]| u8::try_from(part.len()).expect("short");
        let mut frame = vec![0x80, opcode, 0, len(key), len(extras), 0, 0, 0, 0, 0, 0];
        frame.push(len(extras) + len(key) + len(value));
        frame.extend([0; 11]);
        frame.push(cas);
        let frame = [&frame, extras, key, value].concat();
        let Step::Request { request, .. } = RequestDecoder::new(RequestLimits::default()).next(&frame) else {
            panic!("no request: {}", frame.escape_ascii());
        };
        let mut line = BytesMut::new();
        match Spelling::default().translate(&request) {
            None => return "nothing".to_owned(),
            Some(single) => single.encode(&mut line),
        }
        String::from_utf8_lossy(&line).replace("\r\n", "~")
    }

    #[test]
    fn each_frame_has_its_command() {
        let minute = [0, 0, 0, 60];
        let flags_and_minute = [0, 0, 0, 5, 0, 0, 0, 60];
        let by_3_from_9 = |exptime: u8| {
            let mut extras = [0; 20];
            (extras[7], extras[15]) = (3, 9);
            extras[16..].fill(exptime);
            extras
        };
        for (opcode, cas, extras, value, line) in [
            (0x00, 0, &[][..], "", "gets k~"),
            (0x1d, 0, &minute, "", "gats 60 k~"),
            // An exptime of -1 from a binary client is read as unsigned, which is a time in the year 2106.
            (0x1d, 0, &[0xff; 4], "", "gats 0 k~"),
            (0x1c, 0, &minute, "", "mg k c f T60~"),
            (0x01, 0, &flags_and_minute, "ab", "ms k 2 c F5 T60~ab~"),
            (0x01, 0, &[0; 8], "", "ms k 0 c~~"),
            (0x02, 0, &[0; 8], "ab", "ms k 2 c ME~ab~"),
            (0x03, 0, &[0; 8], "ab", "ms k 2 c MR~ab~"),
            (0x03, 7, &[0; 8], "ab", "ms k 2 c C7~ab~"),
            (0x0e, 0, &[], "ab", "ms k 2 c MA~ab~"),
            (0x0f, 7, &[], "ab", "ms k 2 c MP C7~ab~"),
            (0x04, 0, &[], "", "md k~"),
            (0x14, 7, &[], "", "md k C7~"),
            (0x05, 0, &by_3_from_9(0), "", "ma k c v D3 N0 J9~"),
            (0x06, 7, &by_3_from_9(0xff), "", "ma k c v D3 MD C7~"),
        ] {
            assert_eq!(sent(opcode, cas, extras, b"k", value.as_bytes()), line);
        }
    }

    #[test]
    fn a_key_that_is_no_text_goes_as_base64_if_that_is_short_enough() {
        assert_eq!(sent(0x00, 0, b"", b"a b", b""), "mg YSBi b c f v~");
        assert_eq!(sent(0x01, 0, &[0; 8], b"a\r\nb", b"x"), "ms YQ0KYg== 1 b c~x~");
        assert_eq!(sent(0x04, 0, b"", &[b' '; 187], b""), "nothing");
    }
}
