//! Prints decimal and floating-point numbers as the database does.

use super::bytes::Bytes;

/// Bytes that a group of decimal digits takes, indexed by the number of digits.
const DIGITS_BYTES: [usize; 10] = [0, 1, 1, 2, 2, 3, 3, 4, 4, 4];
/// The database writes an exponent beyond this many places before or after the point (`MAX_DECPT_FOR_F_FORMAT`).
const PLACES_MAX: i32 = 15;

/// Bytes that the digits on one side of a decimal's point take.
pub(super) const fn decimal_bytes(digits: usize) -> usize {
    digits / 9 * 4 + DIGITS_BYTES[digits % 9]
}

/// Prints a `DECIMAL`, which stores each group of nine digits in four bytes. The highest bit is set unless the
/// number is negative. All bits of a negative number are inverted.
pub(super) fn decimal(raw: &[u8], precision: usize, scale: usize) -> Option<String> {
    let whole = precision.checked_sub(scale)?;
    let mut raw = raw.to_vec();
    let first = raw.first_mut()?;
    let is_negative = *first & 0x80 == 0;
    *first ^= 0x80;
    if is_negative {
        raw.iter_mut().for_each(|byte| *byte = !*byte);
    }
    let mut raw = Bytes(&raw);
    let mut digits = String::new();
    let mut group = |count: usize| {
        let number = raw.big(DIGITS_BYTES[count])?;
        digits.push_str(&format!("{number:0count$}"));
        Some(())
    };
    if whole % 9 > 0 {
        group(whole % 9)?;
    }
    (0..whole / 9 + scale / 9).try_for_each(|_| group(9))?;
    if !scale.is_multiple_of(9) {
        group(scale % 9)?;
    }
    let (before, after) = digits.split_at_checked(whole)?;
    let before = before.trim_start_matches('0');
    let sign = if is_negative { "-" } else { "" };
    let before = if before.is_empty() { "0" } else { before };
    let point = if after.is_empty() { "" } else { "." };
    Some(format!("{sign}{before}{point}{after}"))
}

/// Prints a `FLOAT`, which has six significant digits.
pub(super) fn float(number: f32) -> Option<String> {
    placed(&format!("{number:.5e}"))
}

/// Prints a `DOUBLE` with the fewest digits that identify it.
pub(super) fn double(number: f64) -> Option<String> {
    placed(&format!("{number:e}"))
}

/// Prints a `FLOAT(M,D)` or `DOUBLE(M,D)`. Places beyond the digits that identify the number are zeros.
pub(super) fn fixed(number: f64, places: usize) -> String {
    let shortest = number.to_string();
    match shortest.split_once('.').unwrap_or((&shortest, "")) {
        (whole, fraction) if places > 0 && fraction.len() <= places => {
            format!("{whole}.{fraction:0<places$}")
        }
        (whole, "") => whole.to_owned(),
        _ => format!("{number:.places$}"),
    }
}

/// Places the point in a number such as `1.50e3`, as MySQL's `my_gcvt` does.
fn placed(scientific: &str) -> Option<String> {
    let (digits, exponent) = scientific.split_once('e')?;
    let exponent: i32 = exponent.parse().ok()?;
    let sign = if digits.starts_with('-') { "-" } else { "" };
    let digits = digits.replace(['-', '.'], "");
    let digits = digits.trim_end_matches('0');
    let whole = usize::try_from(exponent + 1).unwrap_or(0);
    let (first, rest) = digits.split_at_checked(1).unwrap_or(("0", ""));
    Some(
        if exponent < -PLACES_MAX || exponent >= PLACES_MAX && digits.len() <= whole {
            let point = if rest.is_empty() { "" } else { "." };
            format!("{sign}{first}{point}{rest}e{exponent}")
        } else if whole == 0 {
            format!(
                "{sign}0.{}{digits}",
                "0".repeat(usize::try_from(-exponent - 1).ok()?)
            )
        } else if digits.len() <= whole {
            format!("{sign}{digits:0<whole$}")
        } else {
            format!("{sign}{}.{}", &digits[..whole], &digits[whole..])
        },
    )
}

#[cfg(test)]
mod tests {
    use super::{double, float};

    /// MySQL 9.6 and MariaDB 10.11 have printed these.
    #[test]
    fn large_and_small_numbers_get_an_exponent() {
        for text in [
            "0",
            "1e15",
            "100000000000000",
            "1234567890123456.8",
            "0.000000000000001",
            "-1.5e-16",
        ] {
            assert_eq!(double(text.parse().expect(text)).as_deref(), Some(text));
        }
        assert_eq!(float(1_234_567.8).as_deref(), Some("1234570"));
    }
}
