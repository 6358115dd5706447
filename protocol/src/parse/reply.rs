//! Parses one complete reply line. Servers are trusted, so parsing is lenient. Only lines that announce a
//! data block must be valid, because their length determines where the next reply starts.

use super::number::{digits, strict_u32};
use super::token::trim;
use crate::meta;
use crate::response::Response;
use crate::scan;

/// The result of parsing a reply line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reply<'a> {
    /// The line is a complete reply, without a data block.
    Line(Response<'a>),
    /// A reply line that is followed by `block_len` bytes of data and CR LF.
    Block {
        response: Response<'a>,
        block_len: usize,
    },
    /// A VALUE or VA line that cannot be parsed, so the length of its data block is unknown.
    Malformed,
}

/// Parses one reply line, given without its line ending.
pub(crate) fn reply(line: &[u8]) -> Reply<'_> {
    match line {
        [b'V', b'A', b'L', b'U', b'E', b' ', rest @ ..] => value(rest).unwrap_or(Reply::Malformed),
        [b'V', b'A', b' ', rest @ ..] => meta_value(rest).unwrap_or(Reply::Malformed),
        _ => Reply::Line(without_block(line)),
    }
}

/// Parses the rest of a `VALUE` line: `key flags n [cas]`.
fn value(rest: &[u8]) -> Option<Reply<'_>> {
    let (key, rest) = scan::token(rest);
    let (flags, rest) = scan::token(rest.strip_prefix(b" ")?);
    let (len, rest) = scan::token(rest.strip_prefix(b" ")?);
    let cas = match scan::trim_end(rest) {
        [] => None,
        [b' ', cas @ ..] => Some(digits(cas)?),
        _ => return None,
    };
    if key.is_empty() {
        return None;
    }
    let response = Response::Value {
        key,
        flags: u32::try_from(digits(flags)?).ok()?,
        cas,
        data: &[],
    };
    Some(Reply::Block {
        response,
        block_len: block_len(len)?,
    })
}

/// Parses the rest of a `VA` line: `n flag*`.
fn meta_value(rest: &[u8]) -> Option<Reply<'_>> {
    let (len, flags) = scan::token(rest);
    let response = meta::Response {
        code: meta::Code::Va,
        data: Some(&[]),
        flags: trim(flags),
    };
    Some(Reply::Block {
        response: Response::Meta(response),
        block_len: block_len(len)?,
    })
}

/// Parses a data length of up to 4 GiB. The decoder applies the actual size limit.
fn block_len(token: &[u8]) -> Option<usize> {
    usize::try_from(strict_u32(token)?).ok()
}

/// Parses a reply that has no data block.
fn without_block(line: &[u8]) -> Response<'_> {
    let (word, rest) = scan::token(line);
    let rest = rest.strip_prefix(b" ").unwrap_or(rest);
    let meta = |code| {
        Response::Meta(meta::Response {
            code,
            data: None,
            flags: trim(rest),
        })
    };
    match word {
        b"END" if rest.is_empty() => Response::End,
        b"STORED" if rest.is_empty() => Response::Stored,
        b"NOT_STORED" if rest.is_empty() => Response::NotStored,
        b"NOT_FOUND" if rest.is_empty() => Response::NotFound,
        b"DELETED" if rest.is_empty() => Response::Deleted,
        b"EXISTS" if rest.is_empty() => Response::Exists,
        b"TOUCHED" if rest.is_empty() => Response::Touched,
        b"OK" if rest.is_empty() => Response::Ok,
        b"RESET" if rest.is_empty() => Response::Reset,
        b"HD" => meta(meta::Code::Hd),
        b"EN" => meta(meta::Code::En),
        b"NS" => meta(meta::Code::Ns),
        b"EX" => meta(meta::Code::Ex),
        b"NF" => meta(meta::Code::Nf),
        b"MN" => meta(meta::Code::Mn),
        b"ME" => meta(meta::Code::Me),
        b"VERSION" => Response::Version(rest),
        b"STAT" => {
            let (name, value) = scan::token(rest);
            Response::Stat {
                name,
                value: value.strip_prefix(b" ").unwrap_or(value),
            }
        }
        b"ERROR" => Response::Error,
        b"CLIENT_ERROR" => Response::ClientError(rest),
        // Accept a colon after the keyword, because memcached sends "SERVER_ERROR: shutdown not enabled".
        b"SERVER_ERROR" | b"SERVER_ERROR:" => Response::ServerError(rest),
        _ => match digits(scan::trim_end(line)) {
            Some(number) => Response::Number(number),
            None => Response::Line(line),
        },
    }
}

/// Attaches the data block to a VALUE or VA reply.
pub(crate) fn with_data<'a>(response: Response<'a>, data: &'a [u8]) -> Response<'a> {
    match response {
        Response::Value { key, flags, cas, .. } => Response::Value {
            key,
            flags,
            cas,
            data,
        },
        Response::Meta(meta) => Response::Meta(meta::Response {
            data: Some(data),
            ..meta
        }),
        other => other,
    }
}
