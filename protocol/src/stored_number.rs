//! The number that `incr` and `decr` find in an item.

/// Whether the byte is whitespace, as defined by C's `isspace`.
fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// Parses a stored value for `incr` or `decr` as memcached does. It accepts leading whitespace and a `+`,
/// then an unsigned decimal that ends at whitespace, a NUL or the end of the value.
pub fn stored_number(value: &[u8]) -> Option<u64> {
    let start = value.iter().position(|byte| !is_blank(*byte))?;
    let rest = value.get(start..)?;
    let rest = rest.strip_prefix(b"+").unwrap_or(rest);
    let digits = rest
        .iter()
        .position(|byte| !byte.is_ascii_digit())
        .unwrap_or(rest.len());
    if digits == 0
        || rest
            .get(digits)
            .is_some_and(|byte| *byte != 0 && !is_blank(*byte))
    {
        return None;
    }
    rest.iter().take(digits).try_fold(0_u64, |number, digit| {
        number.checked_mul(10)?.checked_add(u64::from(digit - b'0'))
    })
}
