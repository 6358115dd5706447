//! Parses the numbers on a command line as memcached does. Most are parsed strictly (mcmc.c, `mcmc_tokto*`).
//! For old clients, the flags and exptime of storage commands are parsed leniently, as by C's `strtol`.
//!
//! Two of memcached's quirks are not copied: C stops at any white space, so `7\tx` is 7, and its strict
//! parser reads a lone `-` as 0.

/// The maximum length of a strictly parsed 32-bit number, including leading zeros and sign (memcached's
/// `MCMC_TOKTO32_MAX`).
const LEN_MAX_32: usize = 11;
/// The maximum length of a strictly parsed 64-bit number (memcached's `MCMC_TOKTO64_MAX`).
const LEN_MAX_64: usize = 22;

/// Parses one or more decimal digits. Returns `None` for any other byte or on overflow.
#[inline]
pub(crate) fn digits(token: &[u8]) -> Option<u64> {
    if token.is_empty() {
        return None;
    }
    let mut number: u64 = 0;
    // A number of up to 19 digits always fits into 64 bits, so only longer ones need an overflow check.
    let checked = token.len() > 19;
    for &byte in token {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        number = if checked {
            number.checked_mul(10)?.checked_add(u64::from(digit))?
        } else {
            number * 10 + u64::from(digit)
        };
    }
    Some(number)
}

/// Parses an unsigned 64-bit number that consists only of digits, at most 22 of them.
#[inline]
pub(crate) fn strict_u64(token: &[u8]) -> Option<u64> {
    if token.len() > LEN_MAX_64 {
        return None;
    }
    digits(token)
}

/// Parses an unsigned 32-bit number that consists only of digits, at most 11 of them.
#[inline]
pub(crate) fn strict_u32(token: &[u8]) -> Option<u32> {
    if token.len() > LEN_MAX_32 {
        return None;
    }
    u32::try_from(digits(token)?).ok()
}

/// Parses a signed 32-bit number: an optional minus sign and digits, at most 11 characters in total.
#[inline]
pub(crate) fn strict_i32(token: &[u8]) -> Option<i32> {
    if token.len() > LEN_MAX_32 {
        return None;
    }
    match token {
        [b'-', digits_only @ ..] => i32::try_from(-i64::try_from(digits(digits_only)?).ok()?).ok(),
        _ => i32::try_from(digits(token)?).ok(),
    }
}

/// Parses a storage command's flags like C's `strtoul`, allowing a plus sign and leading zeros. The result is
/// truncated to 32 bits. A number beyond 64 bits is rejected.
#[inline]
pub(crate) fn lenient_u32(token: &[u8]) -> Option<u32> {
    let number = digits(token.strip_prefix(b"+").unwrap_or(token))?;
    Some(low_half(number))
}

/// Parses a storage command's exptime like C's `strtol`, allowing a sign and leading zeros. The result is
/// truncated to 32 bits. A number beyond 64 bits is rejected.
#[inline]
pub(crate) fn lenient_i32(token: &[u8]) -> Option<i32> {
    let number = match token {
        [b'-', magnitude @ ..] => 0_i64.checked_sub_unsigned(digits(magnitude)?)?,
        [b'+', magnitude @ ..] => i64::try_from(digits(magnitude)?).ok()?,
        _ => i64::try_from(digits(token)?).ok()?,
    };
    Some(low_half(number.cast_unsigned()).cast_signed())
}

/// Truncates a number to its lower 32 bits.
#[inline]
fn low_half(number: u64) -> u32 {
    let [a, b, c, d, ..] = number.to_le_bytes();
    u32::from_le_bytes([a, b, c, d])
}
