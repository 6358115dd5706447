//! Converts text protocol replies into binary protocol frames.

use protocol::binary::{Operation, Status, Tag, encode};
use protocol::encode::CRLF;
use protocol::meta::SetMode;
use protocol::{Response, ResponseDecoder, ResponseStep};
use servers::server::FailureReply;

use super::conversation::PendingFrame;
use crate::wire::reply::{Kind, ReplyRef};
use crate::worker::sessions::Multiget;

/// Whether a request is a read, whose failure may be returned as a miss.
pub(crate) const fn reads(tag: Tag) -> bool {
    matches!(
        Operation::from_opcode(tag.opcode),
        Some(Operation::Get | Operation::GetAndTouch)
    )
}

pub(crate) fn is_touch(tag: Tag) -> bool {
    Operation::from_opcode(tag.opcode) == Some(Operation::Touch)
}

/// Appends the reply frame for a request. A quiet write gets none on success, and a quiet get none on a miss.
pub(crate) fn answer(out: &mut Vec<u8>, awaited: &PendingFrame, reply: ReplyRef<'_>) {
    let PendingFrame { tag, ref key, .. } = *awaited;
    match reply {
        ReplyRef::Failed { .. } if awaited.touch_misses => encode::error(out, tag, Status::NotFound),
        _ => write(out, tag, key, reply),
    }
}

/// Appends the replies to quiet gets that were routed as one multiget.
pub(crate) fn quiet_gets(out: &mut Vec<u8>, retrieval: &Multiget) {
    let failure = retrieval.failure();
    for (number, block) in retrieval.blocks() {
        let Some(tag) = retrieval.tags.get(number) else {
            break;
        };
        if !block.is_empty() {
            item(out, *tag, b"", block);
        } else if let Some(failure) = failure {
            write(out, *tag, b"", failure);
        }
    }
}

fn write(out: &mut Vec<u8>, tag: Tag, key: &[u8], reply: ReplyRef<'_>) {
    let (kind, bytes) = match reply {
        ReplyRef::Encoded { kind, bytes, .. } => (kind, bytes),
        ReplyRef::Failed {
            gets: FailureReply::Miss,
            ..
        } if reads(tag) => (Kind::Miss, &[][..]),
        ReplyRef::Failed { error, .. } => (Kind::ServerError, error.line()),
    };
    let operation = Operation::from_opcode(tag.opcode);
    let status = match (kind, operation) {
        (Kind::Hit, _) => return item(out, tag, key, bytes),
        (Kind::Miss, _) if tag.is_quiet() => return,
        (Kind::Miss, _) => return encode::miss(out, tag, key),
        (Kind::Ok, Some(Operation::Stats)) => return statistics(out, tag, bytes),
        (Kind::Stored | Kind::Deleted | Kind::Touched | Kind::Number | Kind::Ok | Kind::Version, _)
            if tag.is_quiet() =>
        {
            return;
        }
        (Kind::Number, _) => return number(out, tag, bytes),
        (Kind::Stored | Kind::Deleted | Kind::Touched | Kind::Ok | Kind::Version, _) => {
            return encode::done(out, tag, cas_unique(bytes));
        }
        (Kind::Exists, _) | (Kind::NotStored, Some(Operation::Store(SetMode::Add))) => Status::Exists,
        (Kind::NotFound, Some(Operation::Store(SetMode::Append | SetMode::Prepend))) => Status::NotStored,
        (Kind::NotFound, _) | (Kind::NotStored, Some(Operation::Store(SetMode::Replace))) => Status::NotFound,
        (Kind::NotStored, _) => Status::NotStored,
        (Kind::UnknownCommand, _) => Status::UnknownCommand,
        (Kind::ClientError | Kind::ServerError, _) => return refused(out, tag, kind, bytes),
    };
    encode::error(out, tag, status);
}

/// Appends an error frame. Known memcached errors map to their status codes, and others carry their message
/// text.
#[cold]
fn refused(out: &mut Vec<u8>, tag: Tag, kind: Kind, line: &[u8]) {
    let line = line.strip_suffix(CRLF).unwrap_or(line);
    let words = line.iter().position(|byte| *byte == b' ');
    let words = words.map_or(line, |blank| &line[blank + 1..]);
    let has = |part: &[u8]| memchr::memmem::find(words, part).is_some();
    let status = match kind {
        Kind::ClientError if has(b"non-numeric") => Status::NonNumeric,
        Kind::ClientError => return encode::text(out, tag, Status::InvalidArguments, words),
        _ if has(b"too large") => Status::TooLarge,
        _ if has(b"ut of memory") => Status::OutOfMemory,
        _ => return encode::text(out, tag, Status::TemporaryFailure, words),
    };
    encode::error(out, tag, status);
}

fn response(bytes: &[u8]) -> Option<Response<'_>> {
    match ResponseDecoder::new(bytes.len()).next(bytes) {
        ResponseStep::Response { response, .. } => Some(response),
        ResponseStep::NeedMore { .. } | ResponseStep::Broken(_) => None,
    }
}

/// The numeric argument of a flag in a meta reply.
fn flag<T: std::str::FromStr>(reply: &protocol::meta::Response<'_>, letter: u8) -> Option<T> {
    std::str::from_utf8(reply.flag(letter)?).ok()?.parse().ok()
}

/// Appends the frame for a hit. `key` is used if the text reply does not include the key.
pub(crate) fn item(out: &mut Vec<u8>, tag: Tag, key: &[u8], hit: &[u8]) {
    match response(hit) {
        Some(Response::Value {
            key,
            flags,
            cas,
            data,
        }) => encode::value(out, tag, cas.unwrap_or(0), flags, key, data),
        Some(Response::Meta(reply)) => {
            let cas = flag(&reply, b'c');
            let flags = flag(&reply, b'f');
            let data = reply.data.unwrap_or_default();
            encode::value(out, tag, cas.unwrap_or(0), flags.unwrap_or(0), key, data);
        }
        _ => encode::error(out, tag, Status::TemporaryFailure),
    }
}

/// Appends the frame with a counter's new value.
fn number(out: &mut Vec<u8>, tag: Tag, text: &[u8]) {
    let Some(Response::Meta(reply)) = response(text) else {
        return encode::error(out, tag, Status::TemporaryFailure);
    };
    let digits = reply.data.unwrap_or_default().trim_ascii_end();
    let number = std::str::from_utf8(digits)
        .ok()
        .and_then(|digits| digits.parse().ok());
    encode::number(out, tag, flag(&reply, b'c').unwrap_or(0), number.unwrap_or(0));
}

/// The cas unique in a meta reply, or 0 if there is none.
fn cas_unique(text: &[u8]) -> u64 {
    match response(text) {
        Some(Response::Meta(reply)) => flag(&reply, b'c').unwrap_or(0),
        _ => 0,
    }
}

/// Appends one frame per `stats` line, and an empty frame that ends the list.
pub(crate) fn statistics(out: &mut Vec<u8>, tag: Tag, text: &[u8]) {
    let mut rest = text;
    let mut decoder = ResponseDecoder::new(text.len());
    while let ResponseStep::Response { response, consumed } = decoder.next(rest) {
        match response {
            Response::Stat { name, value } => encode::stat(out, tag, name, value),
            Response::Error => return encode::error(out, tag, Status::NotFound),
            _ => {}
        }
        rest = &rest[consumed..];
    }
    encode::done(out, tag, 0);
}

#[cfg(test)]
mod tests {
    use protocol::binary::Tag;
    use servers::server::FailureReply;

    use super::write;
    use crate::wire::failure::UpstreamError;
    use crate::wire::reply::{Kind, ReplyRef};

    /// Encodes a binary reply and returns its status, cas unique and body as text. The text is empty if no
    /// reply is sent.
    fn frame_of(opcode: u8, reply: ReplyRef<'_>) -> String {
        let mut out = Vec::new();
        let tag = Tag {
            opcode,
            opaque: *b"tag!",
        };
        write(&mut out, tag, b"k", reply);
        let Some((head, body)) = out.split_first_chunk::<24>() else {
            return String::new();
        };
        assert_eq!((head[1], &head[12..16]), (opcode, &b"tag!"[..]));
        assert_eq!(usize::from(head[11]), body.len());
        format!("{:x} c{} {}", head[7], head[23], body.escape_ascii())
    }

    #[test]
    fn replies_of_servers_become_frames() {
        let not_found = "1 c0 Not found";
        for (opcode, kind, sent, frame) in [
            (
                0x00,
                Kind::Hit,
                "VALUE k 5 2 9~ab~END~",
                r"0 c9 \x00\x00\x00\x05ab",
            ),
            (
                0x0c,
                Kind::Hit,
                "VALUE k 5 2 9~ab~END~",
                r"0 c9 \x00\x00\x00\x05kab",
            ),
            (0x0c, Kind::Hit, "VA 2 f5 c9~ab~", r"0 c9 \x00\x00\x00\x05kab"),
            (0x1c, Kind::Hit, "HD f5 c9~", r"0 c9 \x00\x00\x00\x05"),
            (0x00, Kind::Miss, "END~", not_found),
            (0x0c, Kind::Miss, "END~", "1 c0 k"),
            (0x0d, Kind::Miss, "END~", ""),
            (0x01, Kind::Stored, "HD c9~", "0 c9 "),
            (0x11, Kind::Stored, "HD c9~", ""),
            (0x12, Kind::NotStored, "NS~", "2 c0 Data exists for key."),
            (0x03, Kind::NotStored, "NS~", not_found),
            (0x03, Kind::NotFound, "NF~", not_found),
            (0x0e, Kind::NotStored, "NS~", "5 c0 Not stored."),
            (0x0e, Kind::NotFound, "NF~", "5 c0 Not stored."),
            (0x14, Kind::NotFound, "NF~", not_found),
            (
                0x05,
                Kind::Number,
                "VA 2 c9~7 ~",
                r"0 c9 \x00\x00\x00\x00\x00\x00\x00\x07",
            ),
            (0x15, Kind::Number, "VA 1 c9~7~", ""),
            (
                0x01,
                Kind::ServerError,
                "SERVER_ERROR object too large for cache~",
                "3 c0 Too large.",
            ),
            (
                0x01,
                Kind::ServerError,
                "SERVER_ERROR no such luck~",
                "86 c0 no such luck",
            ),
        ] {
            let bytes = sent.replace('~', "\r\n");
            let reply = ReplyRef::encoded(kind, bytes.as_bytes());
            assert_eq!(frame_of(opcode, reply), frame, "{opcode:#x} {sent}");
        }
    }

    #[test]
    fn a_lost_get_is_a_miss_where_the_pool_says_so_and_a_lost_write_never() {
        let lost = |gets| ReplyRef::Failed {
            error: UpstreamError::Timeout,
            gets,
        };
        assert_eq!(frame_of(0x00, lost(FailureReply::Miss)), "1 c0 Not found");
        assert_eq!(frame_of(0x09, lost(FailureReply::Miss)), "");
        assert_eq!(frame_of(0x09, lost(FailureReply::Error)), "86 c0 Reply timeout");
        assert_eq!(frame_of(0x11, lost(FailureReply::Miss)), "86 c0 Reply timeout");
    }
}
