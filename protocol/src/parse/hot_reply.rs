//! A single-pass fast path for the most frequent replies, like `hot.rs` for requests. Unusual input falls
//! back to `reply.rs`. `testing::check_replies` checks that the two agree.

use super::token::trim;
use super::usual::{Read, number, plain_number, word};
use crate::meta::{Code, Response as Meta};
use crate::response::Response;
use crate::scan;

/// A frequent reply that the fast path of the parser recognizes.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Hot<'a> {
    /// A complete one-line reply and its length in bytes.
    Line(Response<'a>, usize),
    /// A `VALUE` reply. It holds the input after `VALUE` and the space.
    Value(&'a [u8]),
    /// A meta `VA` reply. It holds the input after `VA` and the space.
    MetaValue(&'a [u8]),
    /// Any other reply, which goes to the full parser.
    Seldom,
}

const VALUE: u32 = word(*b"VALU");
const END: u32 = word(*b"END\r");
const META_MISS: u32 = word(*b"EN\r\n");
const META_DONE: u32 = word(*b"HD\r\n");
const META_NOOP: u32 = word(*b"MN\r\n");
const STORED: u32 = word(*b"STOR");
const DELETED: u32 = word(*b"DELE");
const NOT_FOUND: u32 = word(*b"NOT_");

/// Identifies a frequent reply from the first bytes of `input`.
#[inline]
pub(crate) fn reply(input: &[u8]) -> Hot<'_> {
    const fn meta(code: Code) -> Response<'static> {
        Response::Meta(Meta {
            code,
            data: None,
            flags: &[],
        })
    }
    let Some((head, rest)) = input.split_first_chunk::<4>() else {
        return Hot::Seldom;
    };
    match (word(*head), rest) {
        (VALUE, [b'E', b' ', rest @ ..]) => Hot::Value(rest),
        (END, [b'\n', ..]) => Hot::Line(Response::End, 5),
        (STORED, [b'E', b'D', b'\r', b'\n', ..]) => Hot::Line(Response::Stored, 8),
        (DELETED, [b'T', b'E', b'D', b'\r', b'\n', ..]) => Hot::Line(Response::Deleted, 9),
        (NOT_FOUND, [b'F', b'O', b'U', b'N', b'D', b'\r', b'\n', ..]) => Hot::Line(Response::NotFound, 11),
        (META_MISS, _) => Hot::Line(meta(Code::En), 4),
        (META_DONE, _) => Hot::Line(meta(Code::Hd), 4),
        (META_NOOP, _) => Hot::Line(meta(Code::Mn), 4),
        _ => match input {
            [b'V', b'A', b' ', rest @ ..] => Hot::MetaValue(rest),
            _ => Hot::Seldom,
        },
    }
}

/// The fields of a `VALUE` line: key, client flags, data length and optional cas unique.
type Value<'a> = (&'a [u8], u32, usize, Option<u64>);

/// Parses the rest of a VALUE line: `key flags n [cas]` and the line ending.
#[inline]
pub(crate) fn value(rest: &[u8]) -> Read<'_, Value<'_>> {
    let (key, rest) = rest.split_at_checked(scan::text_len(rest))?;
    if key.is_empty() {
        return None;
    }
    let (flags, rest) = number(rest)?;
    let (len, rest) = number(rest)?;
    let (cas, rest) = match rest {
        [b' ', cas @ ..] => {
            let (cas, rest) = plain_number::<19>(cas)?;
            (Some(cas), rest)
        }
        _ => (None, rest),
    };
    let [b'\r', b'\n', rest @ ..] = rest else {
        return None;
    };
    Some((
        (
            key,
            u32::try_from(flags).ok()?,
            u32::try_from(len).ok()? as usize,
            cas,
        ),
        rest,
    ))
}

/// Parses the rest of a VA line: `n flag*` and the line ending. Returns the data length and the flags.
#[inline]
pub(crate) fn meta_value(rest: &[u8]) -> Read<'_, (usize, &[u8])> {
    let (len, rest) = plain_number::<10>(rest)?;
    let len = u32::try_from(len).ok()? as usize;
    match rest {
        [b'\r', b'\n', rest @ ..] => Some(((len, &[]), rest)),
        [b' ', ..] => {
            let (flags, rest) = rest.split_at_checked(memchr::memchr(b'\n', rest)?)?;
            Some(((len, trim(flags.strip_suffix(b"\r")?)), rest.strip_prefix(b"\n")?))
        }
        _ => None,
    }
}
