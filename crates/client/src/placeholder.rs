//! Placeholders are items that a router stores under a key while it copies the key's value. Readers see them
//! as misses.

use bytes::BytesMut;
use protocol::encode::response::{END, value};
use protocol::meta::Code;
use protocol::{Response, encode, responses};

use crate::reply::{ReplyFormat, ReplyKind};

/// The client flags that mark a placeholder item, whose value is empty.
pub const PLACEHOLDER_FLAGS: u32 = protocol::CLAIM_FLAGS;
/// The placeholder flags in decimal, as they appear in a meta reply.
const WRITTEN_FLAGS: &[u8] = b"1213355080";

/// Whether `response` contains a placeholder that must be hidden from this kind of request.
#[inline(always)]
pub(crate) fn is_placeholder(response: &Response<'_>, expect: ReplyFormat) -> bool {
    match (response, expect) {
        (Response::Value { flags, data, .. }, ReplyFormat::Retrieval) => {
            data.is_empty() && *flags == PLACEHOLDER_FLAGS
        }
        (Response::Meta(reply), ReplyFormat::MetaGet) => {
            // Check the value first: most hits have one, so their flags need not be parsed.
            reply.data.is_none_or(<[u8]>::is_empty)
                && matches!(reply.code, Code::Va | Code::Hd)
                && reply.flag(b'f') == Some(WRITTEN_FLAGS)
                && reply.flag(b's').is_none_or(|size| size == b"0")
        }
        _ => false,
    }
}

/// Rewrites the reply `body` so that each placeholder becomes a miss.
#[must_use]
pub fn without_placeholders(body: &[u8], expect: ReplyFormat) -> (ReplyKind, BytesMut) {
    let mut out = BytesMut::new();
    let mut kind = ReplyKind::Miss;
    for response in responses(body) {
        match response {
            Response::Value { .. } | Response::Meta(_) if !is_placeholder(&response, expect) => {
                kind = ReplyKind::Hit;
                match response {
                    Response::Value {
                        key,
                        flags,
                        cas,
                        data,
                    } => value(&mut out, key, flags, data, cas),
                    Response::Meta(reply) => encode::meta::response(&mut out, &reply),
                    _ => {}
                }
            }
            // The miss that replaces a meta reply must still return the key and the opaque token.
            Response::Meta(reply) => {
                encode::meta::begin_reply(&mut out, Code::En);
                for flag in reply
                    .iter()
                    .filter(|flag| matches!(flag.letter, b'k' | b'b' | b'O'))
                {
                    encode::meta::flag_bytes(&mut out, flag.letter, flag.arg);
                }
                encode::meta::end(&mut out);
            }
            _ => {}
        }
    }
    if expect == ReplyFormat::Retrieval {
        out.extend_from_slice(END);
    }
    (kind, out)
}

#[cfg(test)]
mod tests {
    use super::{PLACEHOLDER_FLAGS, ReplyFormat, WRITTEN_FLAGS, without_placeholders};

    #[test]
    fn a_placeholder_reads_as_a_miss() {
        assert_eq!(PLACEHOLDER_FLAGS.to_string().as_bytes(), WRITTEN_FLAGS);
        for (expect, found, shown) in [
            (ReplyFormat::Retrieval, "VALUE k 1213355080 0~~END~", "END~"),
            (ReplyFormat::Retrieval, "VALUE k 1213355080 0 92~~END~", "END~"),
            (
                ReplyFormat::Retrieval,
                "VALUE a 0 1~x~VALUE k 1213355080 0~~VALUE b 0 0~~END~",
                "VALUE a 0 1~x~VALUE b 0 0~~END~",
            ),
            (
                ReplyFormat::MetaGet,
                "VA 0 f1213355080 kabc O12~~",
                "EN kabc O12~",
            ),
            (ReplyFormat::MetaGet, "HD f1213355080 t4~", "EN~"),
            (ReplyFormat::MetaGet, "HD f1213355080 s9~", "HD f1213355080 s9~"),
            (ReplyFormat::MetaGet, "VA 0 f0~~", "VA 0 f0~~"),
            (ReplyFormat::MetaPeek, "HD f1213355080~", "HD f1213355080~"),
        ] {
            let body = found.replace('~', "\r\n");
            let (_, reply) = without_placeholders(body.as_bytes(), expect);
            assert_eq!(
                String::from_utf8_lossy(&reply).replace("\r\n", "~"),
                shown,
                "{found}"
            );
        }
    }
}
