//! Helpers shared by the fast-path parsers for requests, meta flags and replies. They accept only the usual
//! syntax and return `None` for anything else.

/// A parsed value and the remaining input.
pub(super) type Read<'a, T> = Option<(T, &'a [u8])>;

/// Packs the first four bytes of a line into one integer, so that a command or reply can be recognized with few
/// comparisons.
pub(super) const fn word(bytes: [u8; 4]) -> u32 {
    u32::from_le_bytes(bytes)
}

/// Parses a space followed by a number of 1 to 10 digits.
#[inline]
pub(super) fn number(input: &[u8]) -> Read<'_, u64> {
    match input {
        [b' ', digits @ ..] => plain_number::<10>(digits),
        _ => None,
    }
}

/// Parses a number of 1 to `MAX` digits that is followed by a space or CR. `MAX` must be at most 19, so the
/// number cannot overflow.
#[inline(always)]
pub(super) fn plain_number<const MAX: usize>(digits: &[u8]) -> Read<'_, u64> {
    let mut rest = digits;
    let mut number: u64 = 0;
    while let [byte @ b'0'..=b'9', after @ ..] = rest {
        number = number.wrapping_mul(10).wrapping_add(u64::from(byte - b'0'));
        rest = after;
    }
    let count = digits.len() - rest.len();
    if count == 0 || count > MAX || !matches!(rest, [b' ' | b'\r', ..]) {
        return None;
    }
    Some((number, rest))
}
