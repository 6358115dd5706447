//! A hand-written fast path for the most frequent commands. The full grammar takes three to ten times as many
//! instructions (`cargo bench -p protocol --bench instructions`).
//!
//! These functions parse in a single pass, without first searching for the LF. They accept only the usual
//! form: CR LF, single spaces between tokens, no control characters in keys, plain decimals, and values
//! within limits. Any other or incomplete input falls back to the grammar, so error handling exists in one
//! place. `testing::check_requests` checks that the two agree.

use super::meta::Options;
use super::usual::{Read, number, word};
use crate::exptime::Exptime;
use crate::key::Key;
use crate::meta;
use crate::request::{Delete, Keys, Store, StoreVerb};
use crate::scan;

/// A frequent command that the fast path recognizes, with the input that follows its name.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Verb<'a> {
    Get(&'a [u8]),
    Gets(&'a [u8]),
    Set(&'a [u8]),
    Delete(&'a [u8]),
    MetaGet(&'a [u8]),
    MetaSet(&'a [u8]),
    MetaDelete(&'a [u8]),
    /// A complete `mn` line.
    MetaNoop,
    /// A command without a fast path. The full parser handles it.
    Seldom,
}

const GET: u32 = word(*b"get ");
const GETS: u32 = word(*b"gets");
const SET: u32 = word(*b"set ");
const DELE: u32 = word(*b"dele");
const META_NOOP: u32 = word(*b"mn\r\n");
const META_GET: u32 = word(*b"mg \0");
const META_SET: u32 = word(*b"ms \0");
const META_DELETE: u32 = word(*b"md \0");
/// A mask for the first three bytes of a four-byte word.
const THREE: u32 = word([0xff, 0xff, 0xff, 0]);

/// Identifies a frequent command from the first bytes of `input`.
#[inline]
pub(crate) fn verb(input: &[u8]) -> Verb<'_> {
    let Some((head, rest)) = input.split_first_chunk::<4>() else {
        return Verb::Seldom;
    };
    let head = word(*head);
    match head {
        GET => return Verb::Get(rest),
        SET => return Verb::Set(rest),
        GETS => return rest.strip_prefix(b" ").map_or(Verb::Seldom, Verb::Gets),
        DELE => return rest.strip_prefix(b"te ").map_or(Verb::Seldom, Verb::Delete),
        META_NOOP => return Verb::MetaNoop,
        _ => {}
    }
    let Some((_, rest)) = input.split_first_chunk::<3>() else {
        return Verb::Seldom;
    };
    match head & THREE {
        META_GET => Verb::MetaGet(rest),
        META_SET => Verb::MetaSet(rest),
        META_DELETE => Verb::MetaDelete(rest),
        _ => Verb::Seldom,
    }
}

/// Parses the keys of `get` or `gets`, and the line ending.
#[inline]
pub(crate) fn keys(args: &[u8]) -> Read<'_, Keys<'_>> {
    let mut start = 0;
    let mut count = 0;
    for end in scan::positions::<scan::NoText>(args) {
        if !(1..=Key::MAX_LEN).contains(&(end - start)) {
            return None;
        }
        count += 1;
        match args.get(end..)? {
            [b' ', ..] => start = end + 1,
            [b'\r', b'\n', after @ ..] => return Some((Keys::from_parts(args.get(..end)?, count), after)),
            _ => return None,
        }
    }
    None
}

/// Parses the arguments of `set`: `k flags exptime n [noreply]`. Also returns the data length `n`.
#[inline]
pub(crate) fn set(args: &[u8], value_len_bytes: usize) -> Read<'_, (Store<'_>, usize)> {
    let (key, rest) = key(args)?;
    let (flags, rest) = number(rest)?;
    let (exptime, rest) = number(rest)?;
    let (len, rest) = number(rest)?;
    let (noreply, rest) = end(rest)?;
    let block_len = usize::try_from(len).ok().filter(|len| *len <= value_len_bytes)?;
    let flags = u32::try_from(flags).ok()?;
    let exptime = Exptime(i64::from(i32::try_from(exptime).ok()?));
    Some((
        (
            Store {
                verb: StoreVerb::Set,
                key,
                flags,
                exptime,
                data: &[],
                noreply,
            },
            block_len,
        ),
        rest,
    ))
}

/// Parses the arguments of `delete`: `k [noreply]`.
#[inline]
pub(crate) fn delete(args: &[u8]) -> Read<'_, Delete<'_>> {
    let (key, rest) = key(args)?;
    let (noreply, rest) = end(rest)?;
    // In `delete noreply`, the word is both the key and the option. Leave that case to the full parser.
    if key.as_bytes() == b"noreply" {
        return None;
    }
    Some((Delete { key, noreply }, rest))
}

/// Parses the arguments of `mg`: `key flag*`.
#[inline]
pub(crate) fn meta_get(args: &[u8]) -> Read<'_, meta::Get<'_>> {
    let (key, rest) = key(args)?;
    let (options, rest) = Options::read_usual(key, rest)?;
    Some((options.get(), rest))
}

/// Parses the arguments of `ms`: `key n flag*`. Also returns the data length `n`.
#[inline]
pub(crate) fn meta_set(args: &[u8], value_len_bytes: usize) -> Read<'_, (meta::Set<'_>, usize)> {
    let (key, rest) = key(args)?;
    let (len, rest) = number(rest)?;
    let block_len = usize::try_from(len).ok().filter(|len| *len <= value_len_bytes)?;
    let (options, rest) = Options::read_usual(key, rest)?;
    Some(((options.set()?, block_len), rest))
}

/// Parses the arguments of `md`: `key flag*`.
#[inline]
pub(crate) fn meta_delete(args: &[u8]) -> Read<'_, meta::Delete<'_>> {
    let (key, rest) = key(args)?;
    let (options, rest) = Options::read_usual(key, rest)?;
    Some((options.delete(), rest))
}

/// Parses one key.
#[inline]
fn key(input: &[u8]) -> Read<'_, Key<'_>> {
    let (key, rest) = input.split_at_checked(scan::text_len(input))?;
    Some((Key::new(key).ok()?, rest))
}

/// Parses an optional `noreply` and the line ending.
#[inline]
fn end(input: &[u8]) -> Read<'_, bool> {
    match input {
        [b'\r', b'\n', rest @ ..] => Some((false, rest)),
        _ => input.strip_prefix(b" noreply\r\n").map(|rest| (true, rest)),
    }
}
