//! Converts the reply to a classic command into a meta reply.

use bytes::BytesMut;
use protocol::encode::{meta as encode, response as lines};
use protocol::meta::Code;
use protocol::{Response, responses};

use super::{Kind, Reply};
use crate::wire::request::{OwnedRequest, ReplyFormat};

impl Reply {
    /// Builds a reply without a value, such as `STORED` or `NOT_FOUND`, for a store, delete, `incr` or
    /// `touch`. A meta request gets the equivalent meta reply.
    pub(crate) fn plain(kind: Kind, request: &OwnedRequest) -> Self {
        let line = match kind {
            Kind::Stored => lines::STORED,
            Kind::NotStored => lines::NOT_STORED,
            Kind::Exists => lines::EXISTS,
            Kind::Deleted => lines::DELETED,
            _ => lines::NOT_FOUND,
        };
        match request.expect.is_meta() {
            true => Self::said(kind, line).in_meta(request),
            false => Self::said(kind, line),
        }
    }

    /// Converts a classic reply into the meta reply to `original`, a meta request that was [sent as a classic
    /// command](OwnedRequest::in_classic). A missing cas unique becomes 0, as from a memcached with cas
    /// uniques disabled.
    pub(crate) fn in_meta(self, original: &OwnedRequest) -> Self {
        let Self::Encoded { kind, bytes, .. } = &self else {
            return self;
        };
        let response = responses(bytes).next();
        let (code, data, flags, cas) = match (kind, &response) {
            (Kind::Hit, Some(Response::Value { flags, cas, data, .. })) => {
                (Code::Hd, Some(*data), *flags, cas.unwrap_or(0))
            }
            (Kind::Miss, _) => return Self::nothing(&std::rc::Rc::new(original.clone())),
            (Kind::Stored | Kind::Deleted, _) => (Code::Hd, None, 0, 0),
            (Kind::NotStored, _) => (Code::Ns, None, 0, 0),
            (Kind::Exists, _) => (Code::Ex, None, 0, 0),
            (Kind::NotFound, _) => (Code::Nf, None, 0, 0),
            (Kind::Number, _) => {
                let digits = bytes.strip_suffix(b"\r\n").unwrap_or(bytes);
                (Code::Hd, Some(digits), 0, 0)
            }
            _ => return self,
        };
        let line = original
            .wire
            .split(|byte| *byte == b'\r')
            .next()
            .unwrap_or_default();
        // Skip the tokens before the flags: the command, the key and, for a store, the length.
        let before = if original.expect == ReplyFormat::MetaSet {
            3
        } else {
            2
        };
        let asked: Vec<&[u8]> = line.split(|byte| *byte == b' ').skip(before).collect();
        let returned = if asked.contains(&&b"v"[..]) { data } else { None };
        let size = || match data {
            Some(data) => data.len(),
            None => original.value().map_or(0, |(_, _, data)| data.len()),
        };
        let mut out = BytesMut::new();
        match returned {
            Some(data) => encode::begin_value(&mut out, data.len()),
            None => encode::begin_reply(&mut out, code),
        }
        for flag in asked {
            match flag.first() {
                Some(b'f') => encode::flag_number(&mut out, b'f', flags.into()),
                Some(b'c') if data.is_none() && original.expect == ReplyFormat::MetaArith => {}
                Some(b'c') => encode::flag_number(&mut out, b'c', cas),
                Some(b's') => encode::flag_number(&mut out, b's', size() as u64),
                Some(b'O') => encode::flag_bytes(&mut out, b'O', &flag[1..]),
                Some(b'k') => {
                    let (key, is_base64) = original.written_key();
                    encode::flag_bytes(&mut out, b'k', &key);
                    if is_base64 {
                        encode::flag(&mut out, b'b');
                    }
                }
                _ => {}
            }
        }
        match returned {
            Some(data) => encode::end_with_data(&mut out, data),
            None => encode::end(&mut out),
        }
        Self::encoded(*kind, out.freeze())
    }
}

#[cfg(test)]
mod tests {
    use crate::wire::reply::{Kind, Reply};
    use crate::wire::request::OwnedRequest;

    #[test]
    fn a_classic_reply_becomes_the_meta_reply_that_the_client_asked_for() {
        for (asked, kind, classic, returned) in [
            (
                "mg k v f c k~",
                Kind::Hit,
                "VALUE k 7 1 9~x~END~",
                "VA 1 f7 c9 kk~x~",
            ),
            ("mg k s~", Kind::Hit, "VALUE k 7 1~x~END~", "HD s1~"),
            (
                "mg YWJj b v k~",
                Kind::Hit,
                "VALUE abc 7 1~x~END~",
                "VA 1 kYWJj b~x~",
            ),
            ("mg k v O12~", Kind::Miss, "END~", "EN O12~"),
            ("ms k 1 c O7~x~", Kind::Stored, "STORED~", "HD c0 O7~"),
            ("ms k 1 ME~x~", Kind::NotStored, "NOT_STORED~", "NS~"),
            ("ms k 1 C9~x~", Kind::Exists, "EXISTS~", "EX~"),
            ("md k~", Kind::Deleted, "DELETED~", "HD~"),
            ("md k~", Kind::NotFound, "NOT_FOUND~", "NF~"),
            ("ma k v~", Kind::Number, "12~", "VA 2~12~"),
            ("ma k~", Kind::Number, "12~", "HD~"),
            (
                "ms k 1~x~",
                Kind::ServerError,
                "SERVER_ERROR no~",
                "SERVER_ERROR no~",
            ),
        ] {
            let bytes = classic.replace('~', "\r\n").into();
            let reply = Reply::encoded(kind, bytes).in_meta(&OwnedRequest::spelled(asked));
            let line = String::from_utf8_lossy(reply.bytes().expect("said")).replace("\r\n", "~");
            assert_eq!(line, returned, "{asked}");
        }
    }
}
