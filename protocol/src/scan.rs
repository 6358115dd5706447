//! Finds token boundaries in short lines, eight bytes at a time and without function calls.

use std::marker::PhantomData;

/// A class of byte values to search for.
pub(crate) trait Class {
    /// Tests all eight bytes of `word` at once for membership in this byte class. In the result, the top bit
    /// of each matching byte is set, and all other bits are clear.
    fn marks(word: u64) -> u64;

    /// Finds the first of the eight bytes in `word` that belongs to the class, more cheaply than `marks`.
    /// Only the lowest set bit of the result is reliable, because subtraction borrows into the higher bytes.
    fn first_mark(word: u64) -> u64;

    /// Whether this byte is one of the values that are searched for.
    fn has(byte: u8) -> bool;
}

/// The byte class that contains only the space character.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Blank;

/// The byte class of the space and all control characters below it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NoText;

impl Class for Blank {
    #[inline]
    fn marks(word: u64) -> u64 {
        let differing = word ^ repeat(b' ');
        !((differing & repeat(0x7f)).wrapping_add(repeat(0x7f)) | differing) & repeat(0x80)
    }

    #[inline]
    fn first_mark(word: u64) -> u64 {
        let differing = word ^ repeat(b' ');
        differing.wrapping_sub(repeat(1)) & !differing & repeat(0x80)
    }

    #[inline]
    fn has(byte: u8) -> bool {
        byte == b' '
    }
}

impl Class for NoText {
    #[inline]
    fn marks(word: u64) -> u64 {
        !((word & repeat(0x7f)).wrapping_add(repeat(0x7f - b' ')) | word) & repeat(0x80)
    }

    #[inline]
    fn first_mark(word: u64) -> u64 {
        word.wrapping_sub(repeat(b' ' + 1)) & !word & repeat(0x80)
    }

    #[inline]
    fn has(byte: u8) -> bool {
        byte <= b' '
    }
}

/// Returns a 64-bit word that has this byte in all eight positions.
const fn repeat(byte: u8) -> u64 {
    u64::from_le_bytes([byte; 8])
}

/// An iterator over the positions of the bytes that belong to a class.
#[derive(Debug, Clone)]
pub(crate) struct Positions<'a, C> {
    /// The input that has not been scanned yet.
    rest: &'a [u8],
    /// The input offset just after the 8-byte word that is being scanned.
    loaded: usize,
    /// The matches in the current 8-byte word that have not been returned yet.
    marks: u64,
    class: PhantomData<C>,
}

/// Iterates over the positions of the bytes of class `C`.
#[inline]
pub(crate) const fn positions<C: Class>(bytes: &[u8]) -> Positions<'_, C> {
    Positions {
        rest: bytes,
        loaded: 0,
        marks: 0,
        class: PhantomData,
    }
}

impl<C: Class> Iterator for Positions<'_, C> {
    type Item = usize;

    #[inline]
    fn next(&mut self) -> Option<usize> {
        while self.marks == 0 {
            let word = match self.rest.split_first_chunk::<8>() {
                Some((word, after)) => {
                    self.rest = after;
                    u64::from_le_bytes(*word)
                }
                None if self.rest.is_empty() => return None,
                None => {
                    let word = self
                        .rest
                        .iter()
                        .rev()
                        .fold(!0, |word, byte| word << 8 | u64::from(*byte));
                    self.rest = &[];
                    word
                }
            };
            self.loaded += 8;
            self.marks = C::marks(word);
        }
        let position = self.loaded - 8 + self.marks.trailing_zeros() as usize / 8;
        self.marks &= self.marks - 1;
        Some(position)
    }
}

/// Returns the number of bytes before the first space or control character.
#[inline]
pub(crate) fn text_len(bytes: &[u8]) -> usize {
    first::<NoText>(bytes)
}

/// Splits the input at its first space. The second part starts with that space.
#[inline]
pub(crate) fn token(bytes: &[u8]) -> (&[u8], &[u8]) {
    bytes
        .split_at_checked(first::<Blank>(bytes))
        .unwrap_or((bytes, &[]))
}

/// Returns the position of the first byte of class `C`, or the input's length if there is none. This takes
/// fewer instructions than the iterator [`positions`].
#[inline]
fn first<C: Class>(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    while let Some((word, after)) = rest.split_first_chunk::<8>() {
        let marks = C::first_mark(u64::from_le_bytes(*word));
        if marks != 0 {
            return bytes.len() - rest.len() + marks.trailing_zeros() as usize / 8;
        }
        rest = after;
    }
    bytes.len() - rest.len() + rest.iter().take_while(|byte| !C::has(**byte)).count()
}

/// Removes leading spaces.
#[inline]
pub(crate) fn skip_blanks(mut bytes: &[u8]) -> &[u8] {
    while let [b' ', rest @ ..] = bytes {
        bytes = rest;
    }
    bytes
}

/// Removes trailing spaces.
#[inline]
pub(crate) fn trim_end(mut bytes: &[u8]) -> &[u8] {
    while let [rest @ .., b' '] = bytes {
        bytes = rest;
    }
    bytes
}

#[cfg(test)]
#[expect(clippy::indexing_slicing, reason = "tests may panic")]
mod tests {
    use super::{Blank, Class, NoText, first, positions};

    fn check<C: Class>(bytes: &[u8]) {
        let plain: Vec<usize> = (0..bytes.len()).filter(|at| C::has(bytes[*at])).collect();
        assert_eq!(
            first::<C>(bytes),
            plain.first().copied().unwrap_or(bytes.len()),
            "{}",
            bytes.escape_ascii()
        );
        assert_eq!(
            positions::<C>(bytes).collect::<Vec<_>>(),
            plain,
            "{}",
            bytes.escape_ascii()
        );
    }

    #[test]
    fn bytes_are_found_where_a_plain_search_finds_them() {
        for len in 0..20 {
            for at in 0..len {
                for byte in 0..=u8::MAX {
                    for other in [b'!', b' ', 0x1f, 0, 0x7f, 0x80, 0xff] {
                        let mut bytes = vec![other; len];
                        bytes[at] = byte;
                        check::<Blank>(&bytes);
                        check::<NoText>(&bytes);
                    }
                }
            }
        }
    }
}
