//! Parses `mg`, `ms`, `md`, `ma` and `me` (protocol.txt, "Meta Commands"). Checks run in the same order as in
//! memcached, so that a line with several errors gets the same error reply.

use nom::Parser;
use nom::combinator::rest;
use nom::sequence::pair;

use super::Command;
use super::number::{strict_i32, strict_u32, strict_u64};
use super::storage::block_len;
use super::token::{error_of, token, tokens, trim};
use super::usual::plain_number;
use crate::error::ProtocolError;
use crate::exptime::Exptime;
use crate::key::Key;
use crate::limits::{META_TOKENS_MAX, OPAQUE_TOKEN_MAX, TOKENS_MAX};
use crate::meta::{Arith, ArithMode, Debug, Delete, Flags, Get, MetaKey, Set, SetMode};
use crate::request::Request;
use crate::scan;

/// Parses a meta get, `mg key flag*`.
pub(super) fn get(args: &[u8]) -> Result<Command<'_>, ProtocolError> {
    let (key, flags) = key_and_flags(args)?;
    let options = Options::read(key, flags, 2)?;
    options.check_opaque()?;
    Ok(Command::Request(Request::MetaGet(options.get())))
}

/// Parses `ms key n flag*`. If an error is found after the length `n` and the flags' first bytes are checked,
/// the data block is discarded.
pub(super) fn set(args: &[u8], value_len_bytes: usize) -> Result<Command<'_>, ProtocolError> {
    let (_, (key, block_len, flags)) = (token, block_len, rest).parse(args).map_err(error_of)?;
    check_letters(flags, 3)?;
    let reject = |error, oversized| Command::RejectBlock {
        error,
        reply: true,
        block_len,
        oversized,
    };
    let options = match Options::read(key, flags, 3) {
        Ok(options) => options,
        Err(error) => return Ok(reject(error, None)),
    };
    let Some(set) = options.set() else {
        return Ok(reject(ProtocolError::InvalidSetMode, None));
    };
    if block_len > value_len_bytes {
        return Ok(reject(ProtocolError::ValueTooLarge, Some(options.key)));
    }
    if let Err(error) = options.check_opaque() {
        return Ok(reject(error, None));
    }
    Ok(Command::Block {
        request: Request::MetaSet(set),
        block_len,
    })
}

/// Parses a meta delete, `md key flag*`.
pub(super) fn delete(args: &[u8]) -> Result<Command<'_>, ProtocolError> {
    let (key, flags) = key_and_flags(args)?;
    let options = Options::read(key, flags, 2)?;
    options.check_opaque()?;
    Ok(Command::Request(Request::MetaDelete(options.delete())))
}

/// Parses `ma key flag*`. All flag parsing errors get the same reply.
pub(super) fn arith(args: &[u8]) -> Result<Command<'_>, ProtocolError> {
    let (key, flags) = key_and_flags(args)?;
    let options = Options::read(key, flags, 2).map_err(|_which| ProtocolError::InvalidOrDuplicateFlag)?;
    let arith = options.arith().ok_or(ProtocolError::InvalidArithMode)?;
    options.check_opaque()?;
    Ok(Command::Request(Request::MetaArith(arith)))
}

/// Parses a meta debug command, `me key [b]`. Other flags are ignored.
pub(super) fn debug(args: &[u8]) -> Result<Command<'_>, ProtocolError> {
    let (key, flags) = key_and_flags(args)?;
    let is_base64 = tokens(flags).next() == Some(b"b");
    let key = if is_base64 {
        MetaKey::base64(key)
    } else {
        Key::new(key).map(|_| MetaKey::checked(key, false))
    }
    .map_err(|_not_a_key| ProtocolError::BadCommandLine)?;
    let present = tokens(flags)
        .filter_map(|token| token.first())
        .fold(0, |bits, &letter| bits | Flags::bit(letter));
    Ok(Command::Request(Request::MetaDebug(Debug {
        key,
        flags: Flags::from_parts(trim(flags), present),
    })))
}

fn key_and_flags(args: &[u8]) -> Result<(&[u8], &[u8]), ProtocolError> {
    let (_, (key, flags)) = pair(token, rest).parse(args).map_err(error_of)?;
    check_letters(flags, 2)?;
    Ok((key, flags))
}

/// Checks that each flag starts with a byte from `A` to `z` or a digit. Any other byte is a bad command line.
/// Digits are rejected later, with a different error.
fn check_letters(flags: &[u8], before: usize) -> Result<(), ProtocolError> {
    let mut letters = tokens(flags)
        .take(TOKENS_MAX - before)
        .filter_map(|token| token.first());
    if letters.all(|letter| matches!(letter, b'A'..=b'z' | b'0'..=b'9')) {
        Ok(())
    } else {
        Err(ProtocolError::BadCommandLine)
    }
}

const fn set_mode(mode: Option<u8>) -> Option<SetMode> {
    match mode {
        None | Some(b'S') => Some(SetMode::Set),
        Some(b'E') => Some(SetMode::Add),
        Some(b'A') => Some(SetMode::Append),
        Some(b'P') => Some(SetMode::Prepend),
        Some(b'R') => Some(SetMode::Replace),
        Some(_) => None,
    }
}

const fn arith_mode(mode: Option<u8>) -> Option<ArithMode> {
    match mode {
        None | Some(b'I' | b'+') => Some(ArithMode::Incr),
        Some(b'D' | b'-') => Some(ArithMode::Decr),
        Some(_) => None,
    }
}

/// A bitmap of the meta flags without an argument that the fast parser accepts. It leaves out `b` (base64
/// key), which needs the full parser.
const USUAL_PLAIN: u64 = {
    let mut letters = 0;
    let mut plain: &[u8] = b"cfhklqstuvxI";
    while let [letter, rest @ ..] = plain {
        letters |= Flags::bit(*letter);
        plain = rest;
    }
    letters
};

/// Meta commands with this many flags or more go to the full parser instead of the fast one.
const USUAL_FLAGS_MAX: usize = 16;

/// The parsed flags of any meta command.
pub(super) struct Options<'a> {
    key: MetaKey<'a>,
    flags: Flags<'a>,
    /// The mode letter after `M`. An `M` without a letter is stored as a space, which is an invalid mode.
    mode: Option<u8>,
    exptime: Option<Exptime>,
    vivify: Option<Exptime>,
    recache: Option<i64>,
    client_flags: Option<u32>,
    cas_compare: Option<u64>,
    cas_override: Option<u64>,
    delta: Option<u64>,
    initial: Option<u64>,
}

impl<'a> Options<'a> {
    #[inline]
    const fn none(key: MetaKey<'a>) -> Self {
        Self {
            key,
            flags: Flags::from_parts(&[], 0),
            mode: None,
            exptime: None,
            vivify: None,
            recache: None,
            client_flags: None,
            cas_compare: None,
            cas_override: None,
            delta: None,
            initial: None,
        }
    }

    /// Fast path: parses flags separated by single spaces, and the line ending. Also returns the remaining
    /// input. On `None`, fall back to [`Options::read`].
    #[inline(always)]
    pub(super) fn read_usual(key: Key<'a>, flags: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let mut options = Self::none(MetaKey::checked(key.as_bytes(), false));
        let mut present = 0;
        let mut rest = flags;
        let mut room = USUAL_FLAGS_MAX;
        while let [b' ', letter @ b'A'..=b'z', after @ ..] = rest {
            let bit = Flags::bit(*letter);
            room -= 1;
            if present & bit != 0 || room == 0 {
                return None;
            }
            present |= bit;
            rest = if USUAL_PLAIN & bit != 0 {
                after
            } else {
                options.take_usual(*letter, after)?
            };
        }
        let after = rest.strip_prefix(b"\r\n")?;
        let wire = flags.get(..flags.len() - rest.len())?;
        options.flags = Flags::from_parts(wire.strip_prefix(b" ").unwrap_or(wire), present);
        Some((options, after))
    }

    /// Parses one flag's argument. Returns the remaining input, which starts with a space or the line ending.
    #[inline(always)]
    fn take_usual(&mut self, letter: u8, after: &'a [u8]) -> Option<&'a [u8]> {
        match letter {
            b'O' => {
                let (opaque, rest) = after.split_at_checked(scan::text_len(after))?;
                (opaque.len() < OPAQUE_TOKEN_MAX).then_some(rest)
            }
            b'T' | b'N' | b'R' | b'F' => {
                let (number, rest) = plain_number::<10>(after)?;
                if letter == b'F' {
                    self.client_flags = Some(u32::try_from(number).ok()?);
                    return Some(rest);
                }
                let seconds = i64::from(i32::try_from(number).ok()?);
                match letter {
                    b'T' => self.exptime = Some(Exptime(seconds)),
                    b'N' => self.vivify = Some(Exptime(seconds)),
                    _ => self.recache = Some(seconds),
                }
                Some(rest)
            }
            b'C' | b'E' => {
                let (number, rest) = plain_number::<19>(after)?;
                *(if letter == b'C' {
                    &mut self.cas_compare
                } else {
                    &mut self.cas_override
                }) = Some(number);
                Some(rest)
            }
            b'M' => {
                let (mode, rest) = after.split_first()?;
                self.mode = Some(*mode);
                Some(rest)
            }
            _ => None,
        }
    }

    /// Builds an `mg` request from these flags.
    #[inline]
    pub(super) const fn get(&self) -> Get<'a> {
        Get {
            key: self.key,
            flags: self.flags,
            touch: self.exptime,
            vivify: self.vivify,
            recache: self.recache,
            cas_compare: self.cas_compare,
            cas_override: self.cas_override,
        }
    }

    /// Builds an `ms` request from these flags. `None` if the mode is invalid for `ms`.
    #[inline]
    pub(super) fn set(&self) -> Option<Set<'a>> {
        Some(Set {
            key: self.key,
            flags: self.flags,
            data: &[],
            client_flags: self.client_flags.unwrap_or(0),
            exptime: self.exptime.unwrap_or(Exptime::NEVER),
            mode: set_mode(self.mode)?,
            cas_compare: self.cas_compare,
            cas_override: self.cas_override,
            vivify: self.vivify,
            invalidate: self.flags.has(b'I'),
        })
    }

    /// Builds an `md` request from these flags.
    #[inline]
    pub(super) const fn delete(&self) -> Delete<'a> {
        Delete {
            key: self.key,
            flags: self.flags,
            cas_compare: self.cas_compare,
            cas_override: self.cas_override,
            exptime: self.exptime,
            client_flags: self.client_flags,
            invalidate: self.flags.has(b'I'),
            remove_value: self.flags.has(b'x'),
        }
    }

    /// Builds an `ma` request from these flags. `None` if the mode is invalid for `ma`.
    fn arith(&self) -> Option<Arith<'a>> {
        Some(Arith {
            key: self.key,
            flags: self.flags,
            mode: arith_mode(self.mode)?,
            delta: self.delta.unwrap_or(1),
            initial: self.initial.unwrap_or(0),
            vivify: self.vivify,
            cas_compare: self.cas_compare,
            cas_override: self.cas_override,
            exptime: self.exptime,
        })
    }

    /// Parses the flags in order. `before` is the number of tokens that precede them on the line. An unknown
    /// or repeated flag fails immediately. After a bad argument parsing continues, and the last such error is
    /// reported.
    fn read(key: &'a [u8], flags: &'a [u8], before: usize) -> Result<Self, ProtocolError> {
        Key::new(key).map_err(|_too_long| ProtocolError::BadCommandLine)?;
        if tokens(flags).nth(META_TOKENS_MAX - before).is_some() {
            return Err(ProtocolError::TooManyFlags);
        }
        let mut options = Self::none(MetaKey::checked(key, false));
        let mut present = 0;
        // The error to report if only the `F` flag is invalid.
        let mut message = ProtocolError::BadCommandLine;
        let mut is_bad = false;
        for (letter, arg) in tokens(flags).filter_map(<[u8]>::split_first) {
            let bit = Flags::bit(*letter);
            if present & bit != 0 {
                return Err(ProtocolError::DuplicateFlag);
            }
            present |= bit;
            if let Err(error) = options.take(*letter, arg) {
                is_bad = true;
                match error {
                    ProtocolError::InvalidFlag => return Err(error),
                    // memcached has no error message of its own for an invalid `F` flag, so keep the message
                    // of an earlier error.
                    ProtocolError::BadCommandLine => {}
                    other => message = other,
                }
            }
        }
        if is_bad {
            return Err(message);
        }
        options.flags = Flags::from_parts(trim(flags), present);
        Ok(options)
    }

    fn take(&mut self, letter: u8, arg: &'a [u8]) -> Result<(), ProtocolError> {
        let exptime = |arg| match strict_i32(arg) {
            Some(exptime) => Ok(Some(Exptime(i64::from(exptime)))),
            None => Err(ProtocolError::BadToken),
        };
        let number = |arg, error| strict_u64(arg).map(Some).ok_or(error);
        match letter {
            b'b' => {
                self.key =
                    MetaKey::base64(self.key.wire()).map_err(|_not_base64| ProtocolError::KeyDecoding)?;
            }
            b'N' => self.vivify = exptime(arg)?,
            b'T' => self.exptime = exptime(arg)?,
            b'R' => self.recache = exptime(arg)?.map(|Exptime(seconds)| seconds),
            b'F' => self.client_flags = Some(strict_u32(arg).ok_or(ProtocolError::BadCommandLine)?),
            b'C' => self.cas_compare = number(arg, ProtocolError::BadToken)?,
            b'E' => self.cas_override = number(arg, ProtocolError::BadToken)?,
            b'J' => self.initial = number(arg, ProtocolError::InvalidInitial)?,
            b'D' => self.delta = number(arg, ProtocolError::InvalidMetaDelta)?,
            b'M' => self.mode = Some(arg.first().copied().unwrap_or(b' ')),
            b'O' | b'P' | b'L' | b'k' | b's' | b't' | b'c' | b'f' | b'l' | b'v' | b'h' | b'u' | b'q'
            | b'x' | b'I' => {}
            _ => return Err(ProtocolError::InvalidFlag),
        }
        Ok(())
    }

    /// Checks that the opaque token has at most 31 bytes after the `O`. memcached's `ma` checks this only
    /// after changing the item. Here the request is rejected first.
    fn check_opaque(&self) -> Result<(), ProtocolError> {
        match self.flags.opaque() {
            Some(opaque) if opaque.len() + 1 > OPAQUE_TOKEN_MAX => Err(ProtocolError::OpaqueTooLong),
            _ => Ok(()),
        }
    }
}

impl<'a> Flags<'a> {
    /// Parses space-separated meta flags.
    ///
    /// # Errors
    /// Returns the error that a server would reply with if the flags are invalid.
    pub fn parse(wire: &'a [u8]) -> Result<Self, ProtocolError> {
        check_letters(wire, 2)?;
        let options = Options::read(b"key0", wire, 2)?;
        options.check_opaque()?;
        Ok(options.flags)
    }
}
