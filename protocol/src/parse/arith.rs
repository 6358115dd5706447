//! Parses the single-key commands without a data block: `delete`, `incr`, `decr` and `touch`.

use nom::Parser;
use nom::sequence::pair;

use super::Command;
use super::number::{strict_i32, strict_u64};
use super::token::{error_of, noreply, token, tokens};
use crate::error::ProtocolError;
use crate::exptime::Exptime;
use crate::key::Key;
use crate::request::{Arith, ArithVerb, Delete, Request, Touch};

/// Parses `delete k [0] [noreply]`. Other arguments are rejected as in memcached 1.6.18, although 1.6.45
/// ignores them. A non-zero time once meant a delayed delete, and libmemcached's tests expect the error.
pub(super) fn delete(args: &[u8]) -> Result<Command<'_>, ProtocolError> {
    let (rest, key) = token(args).map_err(error_of)?;
    let noreply = noreply(args, 1);
    let mut further = tokens(rest);
    let known = match (further.next(), further.next(), further.next()) {
        (None, ..) | (Some(b"0" | b"noreply"), None, _) | (Some(b"0"), Some(b"noreply"), None) => Ok(()),
        _ => Err(ProtocolError::DeleteUsage),
    };
    let request = Key::new(key)
        .map_err(|_too_long| ProtocolError::BadCommandLine)
        .and_then(|key| known.map(|()| Request::Delete(Delete { key, noreply })));
    Ok(accept_or_reject(request, noreply))
}

/// Parses `incr key delta [noreply]`.
pub(super) fn incr(args: &[u8]) -> Result<Command<'_>, ProtocolError> {
    arith(args, ArithVerb::Incr)
}

/// Parses `decr key delta [noreply]`.
pub(super) fn decr(args: &[u8]) -> Result<Command<'_>, ProtocolError> {
    arith(args, ArithVerb::Decr)
}

fn arith(args: &[u8], verb: ArithVerb) -> Result<Command<'_>, ProtocolError> {
    key_and_number(args, |key, delta, noreply| {
        let delta = strict_u64(delta).ok_or(ProtocolError::InvalidDelta)?;
        Ok(Request::Arith(Arith {
            verb,
            key,
            delta,
            noreply,
        }))
    })
}

/// Parses `touch key exptime [noreply]`.
pub(super) fn touch(args: &[u8]) -> Result<Command<'_>, ProtocolError> {
    key_and_number(args, |key, exptime, noreply| {
        let exptime = strict_i32(exptime).ok_or(ProtocolError::InvalidExptime)?;
        Ok(Request::Touch(Touch {
            key,
            exptime: Exptime(i64::from(exptime)),
            noreply,
        }))
    })
}

/// Parses a key and a number. A missing token is always reported, but `noreply` suppresses the error for an
/// invalid one.
fn key_and_number<'a>(
    args: &'a [u8],
    request: impl FnOnce(Key<'a>, &'a [u8], bool) -> Result<Request<'a>, ProtocolError>,
) -> Result<Command<'a>, ProtocolError> {
    let (_, (key, number)) = pair(token, token).parse(args).map_err(error_of)?;
    let noreply = noreply(args, 1);
    let request = Key::new(key)
        .map_err(|_too_long| ProtocolError::BadCommandLine)
        .and_then(|key| request(key, number, noreply));
    Ok(accept_or_reject(request, noreply))
}

/// Converts a parse result into a request or a rejection. With `noreply`, a rejection sends no error reply.
pub(super) fn accept_or_reject(request: Result<Request<'_>, ProtocolError>, noreply: bool) -> Command<'_> {
    match request {
        Ok(request) => Command::Request(request),
        Err(error) => Command::Reject {
            error,
            reply: !noreply,
        },
    }
}
