//! Splits a command line into tokens. As in memcached's tokenizer, only a space separates tokens. TAB, CR,
//! NUL and bytes above 0x7f are ordinary characters. protocol.txt does not specify this.

use nom::Parser;
use nom::combinator::map_res;
use nom::error::{ErrorKind, FromExternalError, ParseError};

use crate::error::ProtocolError;
use crate::key::{Key, KeyError};
use crate::limits::TOKENS_MAX;
use crate::scan;

/// The result type of the nom parsers.
pub(super) type Parsed<'a, T> = nom::IResult<&'a [u8], T, ProtocolError>;

impl<'a> ParseError<&'a [u8]> for ProtocolError {
    /// Any generic nom error becomes "bad command line format".
    fn from_error_kind(_input: &'a [u8], _kind: ErrorKind) -> Self {
        Self::BadCommandLine
    }

    fn append(_input: &'a [u8], _kind: ErrorKind, other: Self) -> Self {
        other
    }
}

impl<'a> FromExternalError<&'a [u8], KeyError> for ProtocolError {
    fn from_external_error(_input: &'a [u8], _kind: ErrorKind, _error: KeyError) -> Self {
        Self::BadCommandLine
    }
}

impl<'a> FromExternalError<&'a [u8], Self> for ProtocolError {
    fn from_external_error(_input: &'a [u8], _kind: ErrorKind, error: Self) -> Self {
        error
    }
}

/// Extracts the protocol error from a nom error.
pub(super) fn error_of(error: nom::Err<ProtocolError>) -> ProtocolError {
    match error {
        nom::Err::Error(error) | nom::Err::Failure(error) => error,
        // nom never reports incomplete input here, because all parsers are its `complete` variants.
        nom::Err::Incomplete(_) => ProtocolError::BadCommandLine,
    }
}

/// Skips spaces and parses one non-empty token, which ends at the next space.
#[inline]
pub(super) fn token(input: &[u8]) -> Parsed<'_, &[u8]> {
    match scan::token(scan::skip_blanks(input)) {
        ([], _) => Err(nom::Err::Error(ProtocolError::from_error_kind(
            input,
            ErrorKind::TakeWhile1,
        ))),
        (token, rest) => Ok((rest, token)),
    }
}

/// Parses the next token as a key.
pub(super) fn key(input: &[u8]) -> Parsed<'_, Key<'_>> {
    map_res(token, Key::new).parse(input)
}

/// Splits a command line, or the rest of one, into its space-separated tokens.
pub(super) fn tokens(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = line;
    std::iter::from_fn(move || {
        let (left, found) = token(rest).ok()?;
        rest = left;
        Some(found)
    })
}

/// Whether the last token is `noreply`. Only the first 23 tokens of a line count, and `before` of them
/// precede `args`.
pub(super) fn noreply(args: &[u8], before: usize) -> bool {
    let count_max = TOKENS_MAX - before;
    let args = scan::trim_end(args);
    // Fast path: input this short cannot exceed the token limit, so just check its end.
    if args.len() < 2 * count_max {
        return matches!(args.strip_suffix(b"noreply"), Some([] | [.., b' ']));
    }
    tokens(args).take(count_max).last() == Some(b"noreply")
}

/// Removes leading and trailing spaces.
pub(super) fn trim(bytes: &[u8]) -> &[u8] {
    scan::trim_end(scan::skip_blanks(bytes))
}
